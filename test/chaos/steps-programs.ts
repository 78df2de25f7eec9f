/** Random handlers, as data: steps-worker.mjs does what the program in a job's payload says. */
import { type Random } from './random.js';

export interface StepPart {
  readonly kind: 'step';
  readonly name: string;
  readonly ms: number;
  readonly transactional: boolean;
  readonly compensates: boolean;
  /** So many attempts fail, after their effect; those of its compensation, too. */
  readonly failures: number;
  /** Above a second the job leaves for a retry. */
  readonly backoffMs: number;
  /** It fails for good, and the handler catches that or not. */
  readonly doom?: 'caught' | 'uncaught' | undefined;
}

export interface WaitPart {
  /** A `signal` has one key, a `race` two, a `sleep` none. */
  readonly kind: 'signal' | 'race' | 'sleep';
  readonly name: string;
  readonly keys: readonly string[];
  readonly ms: number | undefined;
}

export interface BatchPart {
  readonly kind: 'all';
  readonly name: string;
  readonly children: readonly Program[];
  readonly onFailure: 'fail' | 'failFast' | 'continue';
}

export type Part =
  | StepPart
  | WaitPart
  | BatchPart
  /** `stumble`: the handler's own code throws, in the job's first two executions. `fail`: always, for good. */
  | { readonly kind: 'commit' | 'stumble' | 'fail'; readonly name: string }
  | { readonly kind: 'parallel'; readonly name: string; readonly branches: readonly (readonly Part[])[] };

export interface Program {
  /** Once in a run. */
  readonly label: string;
  readonly parts: readonly Part[];
}

const PLAIN = ['step', 'step', 'step', 'step', 'step', 'sleep'] as const;
const IN_BRANCH = [...PLAIN, 'signal', 'signal', 'race', 'all'] as const;
const AT_TOP = [...IN_BRANCH, 'parallel', 'parallel', 'commit', 'stumble'] as const;

export function randomProgram(random: Random, label: string, isChild = false): Program {
  let names = 0;
  const chance = (share: number): boolean => random.next() < share;
  const some = <T>(least: number, most: number, make: (index: number) => T): T[] =>
    Array.from({ length: random.integer(least, most) }, (_, index) => make(index));
  const keys = [`${label} a`, `${label} b`];

  function part(kinds: readonly (typeof AT_TOP)[number][]): Part {
    const kind = random.one(kinds);
    const name = `${kind} ${String((names += 1))}`;
    const timeout = chance(0.4) ? random.integer(1, 600) : undefined;
    switch (kind) {
      case 'step':
        return {
          kind,
          name,
          ms: chance(0.5) ? 0 : random.integer(1, 40),
          transactional: chance(0.35),
          compensates: chance(0.6),
          failures: chance(0.15) ? random.integer(1, 2) : 0,
          backoffMs: chance(0.15) ? 1_050 : 5,
          doom: chance(0.07) ? random.one(['caught', 'uncaught'] as const) : undefined,
        };
      case 'sleep':
        return { kind, name, keys: [], ms: random.integer(1, 200) };
      case 'signal':
        return { kind, name, keys: [random.one(keys)], ms: timeout };
      case 'race':
        return { kind, name, keys, ms: timeout };
      case 'all':
        return {
          kind,
          name,
          children: some(0, 4, (index) => randomProgram(random, `${label}/${name}/${String(index)}`, true)),
          onFailure: random.one(['fail', 'failFast', 'continue'] as const),
        };
      case 'parallel':
        return { kind, name, branches: some(2, 3, () => some(1, 4, () => part(IN_BRANCH))) };
      default:
        return { kind, name };
    }
  }

  const parts = isChild ? some(0, 2, () => part(PLAIN)) : some(1, 7, () => part(AT_TOP));
  return { label, parts: chance(isChild ? 0.05 : 0.2) ? [...parts, { kind: 'fail', name: 'fail' }] : parts };
}

/** All parts, each with the names of those that have ended whenever it begins. */
export function partsOf(parts: readonly Part[], before: readonly string[] = []): [Part, readonly string[]][] {
  const all: [Part, readonly string[]][] = [];
  for (const part of parts) {
    const ended = [...before, ...all.map(([{ name }]) => name)];
    all.push([part, ended]);
    if (part.kind === 'parallel') all.push(...part.branches.flatMap((branch) => partsOf(branch, ended)));
  }
  return all;
}

/** Unless it is canceled first. */
export function mustFail({ parts }: Program): boolean {
  return partsOf(parts).some(
    ([part]) =>
      part.kind === 'fail' ||
      (part.kind === 'step' && part.doom === 'uncaught') ||
      (part.kind === 'all' && part.onFailure !== 'continue' && part.children.some(mustFail)),
  );
}

/** What a job does once the cause of its failure is mended, before a redrive. Its children are not mended. */
export function withoutFailure({ label, parts }: Program): Program {
  const mended = (some: readonly Part[]): Part[] =>
    some.flatMap((part): Part | Part[] => {
      if (part.kind === 'parallel') return { ...part, branches: part.branches.map(mended) };
      if (part.kind === 'step' && part.doom === 'uncaught') return { ...part, doom: undefined };
      return part.kind === 'fail' ? [] : part;
    });
  return { label, parts: mended(parts) };
}
