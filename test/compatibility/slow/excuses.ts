/**
 * Lists why examples of the last release's manual no longer compile. Each excuse does to the examples what a step of
 * docs/upgrading.md tells users to do. `released-manual.spec.ts` applies the excuses, and then allows no error.
 */

export interface Excuse {
  /** The step in the first section of docs/upgrading.md: the bold start of a list item, or a whole cell under "You had". */
  readonly step: string;
  /** What the step replaces in an example. A pattern needs the flag `g`. */
  readonly from: string | RegExp;
  readonly to: string;
}

export const EXCUSES: readonly Excuse[] = [
  { step: 'Delete the option `defaults`', from: /\bdefaults: '0\.4',?/g, to: '' },
  ...withoutExports('An injected `JobStore`, `ScheduleStore` or `BucketStore`', [
    'JobStore',
    'ScheduleStore',
    'BucketStore',
  ]),
  ...withoutExports(
    '`describeJobStoreContract`, `describeScheduleStoreContract`, `describeBucketStoreContract`',
    ['describeJobStoreContract', 'describeScheduleStoreContract', 'describeBucketStoreContract'],
  ),
  {
    step: 'A store without some parts or methods',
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
