/** Random handlers, as data: steps-worker.mjs does what the program in a job's payload says. */
import { type Random } from '../support/random.js';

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
  /** It fails for good, and the handler catches that or not. `raced`: the {@link Arrival} of its branch gets the failure. */
  readonly doom?: 'caught' | 'uncaught' | 'raced' | undefined;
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

/** The steps after parallel branches that depend on the order in which those branches ended. */
export interface Arrival {
  /**
   * How the handler makes its list of branches. `all`: each branch adds itself when it ends. `race` and `any`: the list has the winner of
   * that function of `Promise`. `failure`: it has the branch whose error `Promise.all` throws.
   */
  readonly by: 'all' | 'race' | 'any' | 'failure';
  /** For each branch, how many promises it awaits before it ends, as code with more or fewer layers does. */
  readonly hops: readonly number[];
  /** A step for each entry of the list, which returns that entry. A sleep follows each step, so that the job is replayed in between. */
  readonly followers: readonly (StepPart | WaitPart)[];
}

export interface ParallelPart {
  readonly kind: 'parallel';
  readonly name: string;
  readonly branches: readonly (readonly Part[])[];
  readonly arrival?: Arrival;
}

export type Part =
  | StepPart
  | WaitPart
  | BatchPart
  /** `stumble`: the handler's own code throws, in the job's first two executions. `fail`: always, for good. */
  | { readonly kind: 'commit' | 'stumble' | 'fail'; readonly name: string }
  | ParallelPart;

export interface Program {
  /** Once in a run. */
  readonly label: string;
  readonly parts: readonly Part[];
}

const PLAIN = ['step', 'step', 'step', 'step', 'step', 'sleep'] as const;
const IN_BRANCH = [...PLAIN, 'signal', 'signal', 'race', 'all'] as const;
const IN_ARRIVAL = [...PLAIN, 'sleep', 'signal', 'race'] as const;
const AT_TOP = [...IN_BRANCH, 'parallel', 'parallel', 'arrival', 'arrival', 'commit', 'stumble'] as const;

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
      case 'arrival':
        return withArrival(name);
      default:
        return { kind, name };
    }
  }

  function withArrival(name: string): ParallelPart {
    const by = random.one(['all', 'all', 'race', 'any', 'failure'] as const);
    const step = (doom?: 'raced'): StepPart => ({ ...(part(['step']) as StepPart), doom });
    const passing = (): Part => {
      const made = part(IN_ARRIVAL);
      return made.kind === 'step' ? { ...made, doom: undefined } : made;
    };
    const failing = { all: 0, race: 0, any: 1, failure: 2 }[by];
    const branches = some(2, 3, (index) =>
      index < failing ? [...some(0, 1, passing), step('raced')] : some(1, 2, passing),
    );
    const entries = by === 'all' ? branches : [undefined];
    const followers = entries.flatMap(() => [step(), part(['sleep']) as WaitPart]);
    const hops = branches.map(() => random.one([0, 0, 3, 30]));
    return { kind: 'parallel', name, branches, arrival: { by, hops, followers } };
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
    if (part.kind !== 'parallel') continue;
    const inBranches = part.branches.flatMap((branch) => partsOf(branch, ended));
    // The branches that lose a race go on beside the followers.
    const awaited = part.arrival?.by === 'all' ? inBranches.map(([{ name }]) => name) : [];
    all.push(...inBranches, ...partsOf(part.arrival?.followers ?? [], [...ended, ...awaited]));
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
