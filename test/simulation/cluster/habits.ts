/** The code for each `Habit` of a workload. `handlers.ts` and `definitions.ts` use it in place of the careful code. */
import { type BatchResult, type JobContext, type SignalWait } from '../../../lib/index.js';
import { type Call } from '../history.js';
import { type DefinitionPlan, type Habit } from '../workload/workload.js';

/** The steps that a workflow starts with `forEach`. Each item has two. */
export const FORGOTTEN_STEPS = [
  ['render a', 'mail a'],
  ['render b', 'mail b'],
] as const;
/** A result with this text is above the default limit. */
export const TOO_MUCH = 'x'.repeat(300_000);

export const has = ({ habits }: DefinitionPlan, habit: Habit): boolean => habits?.includes(habit) === true;

/** Returns a schema that gives a payload without a `nonce` a new one in each validation. */
export function schemaWithDefault<Payload extends object>() {
  let count = 0;
  const validate = (value: unknown) => ({ value: { nonce: (count += 1), ...(value as Payload) } });
  return { '~standard': { version: 1 as const, vendor: 'simulation', validate } };
}

/** Yields one object again and again, and starts at another item in each claim. */
export function* changingList<Item extends object>(
  items: readonly Item[],
  claimSeq: number,
): Generator<Item> {
  const reused = {} as Item;
  for (const index of items.keys()) yield Object.assign(reused, items[(index + claimSeq) % items.length]);
}

export function raceAgainstSleep(
  ctx: JobContext,
  name: string,
  signal: SignalWait,
  forMs: number,
): Promise<unknown> {
  return Promise.race([ctx.waitForSignal(name, signal), ctx.sleep(`${name} timer`, forMs).then(() => null)]);
}

export function forgetSteps(ctx: JobContext, call: Call): void {
  for (const names of FORGOTTEN_STEPS) {
    const run = async (): Promise<void> => {
      for (const name of names) await ctx.step(name, () => void call.forgottenSteps.push(name));
    };
    // An abort rejects the steps, and Jest would fail for an unhandled rejection.
    run().catch(() => undefined);
  }
}

/** Adds members that JSON cannot store. */
export function withLostMembers<Result extends object>(result: Result): Result {
  const members = {
    get gross(): number {
      return 119;
    },
  };
  return Object.assign(Object.create(members) as object, result, { rate: NaN });
}

export function readLostMembers(result: unknown, call: Call): void {
  for (const [member, expected] of [
    ['gross', 119],
    ['rate', NaN],
  ] as const) {
    try {
      if (!Object.is((result as Record<string, unknown>)[member], expected)) call.wrongReads.push(member);
    } catch {
      // An error is as good as the value.
    }
  }
}

export async function readChildren(batch: BatchResult, call: Call): Promise<void> {
  try {
    for await (const { status, result } of batch)
      if (status === 'succeeded' && result === undefined) call.wrongReads.push('the result of a child');
  } catch {
    // An error is as good as the value, and the network may fail too.
  }
}
