/** Which turns a job needs before it may start: one at each of its limits, under the key that its payload gives. No I/O. */
import { describeError } from '../errors/describe-error.js';
import { InvalidLimitKeyError } from '../errors/limit-errors.js';
import type { JobDefinition } from './job-definition.js';
import { KEY_WORDS, keyText, type LimitDefinition, type LimitKey, type LimitOrder } from './limits.js';
import { decodePayload } from './payload-codec.js';

/** Room at one limit. A key is empty where the limit is the same for all jobs. */
export interface Turn {
  readonly limit: string;
  /** Under which it counts as running. */
  readonly key: string;
  /** Under which its start counts. */
  readonly rateKey: string;
}

/** What a job waits for. It takes all of its turns at once or none, so no two jobs can wait for each other. */
export interface JobTurns {
  readonly turns: readonly Turn[];
  /** At the first of them. */
  readonly order: LimitOrder;
}

/** A woken job with so many executions may be waiting in a loop, perhaps for a job behind it. Migration 14 contains this number. */
export const LOOP_EXECUTIONS = 10;

/** In one of so many admissions, woken jobs that could starve the backlog do not go first. Migration 14 contains this number. */
export const FAIR_ROUND_EVERY = 4;

/** The key by which a job is put on hold: that of the rate, or that of the concurrency if all jobs share the rate. */
export function holdKeyOf({ key, rateKey }: Pick<Turn, 'key' | 'rateKey'>): string {
  return rateKey || key;
}

/** Whether the jobs of a definition have keys that come from their payloads. */
export function hasKeyFunction({ limits = [] }: JobDefinition): boolean {
  return limits.some(({ concurrency, rateLimit }) => concurrency?.key ?? rateLimit?.key);
}

/** Whether `limitKey` means something: it stands for what key functions return, and without any it divides the job's own limit. */
export function takesLimitKey(definition: JobDefinition): boolean {
  return hasKeyFunction(definition) || (definition.limits ?? []).some(({ name }) => name === definition.name);
}

/**
 * @param payload - as the handler gets it.
 * @returns undefined for a definition without limits.
 * @throws InvalidLimitKeyError when a key function throws, or returns no key.
 */
export function turnsOf(
  definition: JobDefinition,
  payload: unknown,
  limitKey?: string,
): JobTurns | undefined {
  const { limits, name } = definition;
  if (!limits) return undefined;
  const ownKey = limitKey === undefined || hasKeyFunction(definition) ? '' : limitKey;
  const turns = limits.map((limit): Turn => {
    const [by, rateBy] = keyFunctionsOf(limit);
    const keyBy = (keyOf: LimitKey<unknown> | undefined): string =>
      keyOf ? (limitKey ?? callKey(name, limit.name, keyOf, payload)) : limit.name === name ? ownKey : '';
    const key = keyBy(by);
    return { limit: limit.name, key, rateKey: rateBy === by ? key : keyBy(rateBy) };
  });
  return { turns, order: limits[0]?.concurrency?.order ?? 'none' };
}

/** {@link turnsOf} for a job as it is stored. Rejects as its payload or a key function does. */
export async function turnsOfStored(
  definition: JobDefinition,
  { payload, version, limitKey }: { payload: unknown; version: number; limitKey?: string | undefined },
): Promise<JobTurns | undefined> {
  const needsPayload = limitKey === undefined && hasKeyFunction(definition);
  return turnsOf(
    definition,
    needsPayload ? await decodePayload(definition, payload, version) : undefined,
    limitKey,
  );
}

/** Whether the turns that a job was given are still those that its definition asks for. More of them do no harm. */
export function coversLimits(definition: JobDefinition, turns: readonly Turn[] = []): boolean {
  return (definition.limits ?? []).every((limit) => {
    const turn = turns.find((one) => one.limit === limit.name);
    if (!turn) return false;
    if (mayHaveOwnKey(definition, limit)) return true;
    const [by, rateBy] = keyFunctionsOf(limit);
    return !by === !turn.key && !rateBy === !turn.rateKey;
  });
}

/** Which keys of a limit are the same, empty one for every job of a definition. */
export function sharedKeysOf(
  definition: JobDefinition,
  limit: LimitDefinition,
): { readonly key: boolean; readonly rateKey: boolean } {
  const [by, rateBy] = keyFunctionsOf(limit);
  const isFixed = !mayHaveOwnKey(definition, limit);
  return { key: isFixed && !by, rateKey: isFixed && !rateBy };
}

/** Ordered before others, then keyed before shared, then as given: a job keeps its order at the first of its limits. */
export function inTurnOrder(limits: readonly LimitDefinition[]): LimitDefinition[] {
  const rank = ({ concurrency }: LimitDefinition): number =>
    !concurrency || concurrency.order === 'none' ? 2 : concurrency.key ? 0 : 1;
  return limits.toSorted((a, b) => rank(a) - rank(b));
}

function mayHaveOwnKey(definition: JobDefinition, limit: LimitDefinition): boolean {
  return limit.name === definition.name && !hasKeyFunction(definition);
}

/** A part that the code leaves out goes by the key of the other, so that it can be added at run time. */
function keyFunctionsOf({
  concurrency,
  rateLimit,
}: LimitDefinition): [LimitKey<unknown> | undefined, LimitKey<unknown> | undefined] {
  return [(concurrency ?? rateLimit)?.key, (rateLimit ?? concurrency)?.key];
}

function callKey(jobName: string, limit: string, keyOf: LimitKey<unknown>, payload: unknown): string {
  let value: unknown;
  try {
    value = keyOf(payload);
  } catch (cause) {
    throw InvalidLimitKeyError.threw(jobName, limit, describeError(cause).message, cause);
  }
  const key = keyText(value);
  if (key !== undefined) return key;
  // An async function: nobody else would hear of its failure.
  Promise.resolve(value).catch(() => undefined);
  throw InvalidLimitKeyError.returned(jobName, limit, value, KEY_WORDS);
}
