/**
 * Lists why examples of the last release's manual no longer compile. Each excuse does to the examples what an upgrade step of the
 * changelog tells users to do. `released-manual.spec.ts` applies the excuses, and then allows no error.
 */

export interface Excuse {
  /** The heading of the step, under "Upgrade steps" in the changelog's first section. */
  readonly step: string;
  /** What the step replaces in an example. A pattern needs the flag `g`. */
  readonly from: string | RegExp;
  readonly to: string;
}

export const EXCUSES: readonly Excuse[] = [
  { step: 'Delete the option `defaults` and its switches', from: /\bdefaults: '0\.4',?/g, to: '' },
  ...withoutExports('Wrap the store instead of setting jobStore, scheduleStore or bucketStore', [
    'JobStore',
    'ScheduleStore',
    'BucketStore',
  ]),
  ...withoutExports('Test a store with `describeStoreContract`', [
    'describeJobStoreContract',
    'describeScheduleStoreContract',
    'describeBucketStoreContract',
  ]),
  {
    step: 'Give a custom store every part',
    from: /^interface Database \{(.*)(name: 'Example',)/gms,
    to: "interface Database extends Omit<import('nestjs-ratchet/store').StoreConnection, 'name' | 'open'> {$1...database, $2",
  },
];

/** Excuses exports that the manual names, and that are gone. */
export function withoutExports(step: string, names: readonly string[]): Excuse[] {
  return names.map((name) => ({
    step,
    from: new RegExp(`^export (type )?\\{ ${name} \\} from .*`, 'gm'),
    to: '',
  }));
}
