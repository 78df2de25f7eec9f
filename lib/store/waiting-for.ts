/**
 * Computes the `waitingFor` field of a waiting job, from the state of its limits or from its open waits. The PostgreSQL
 * store and the memory store read that state and pass it to this file, which does no I/O.
 */
import type { LimitOrder } from '../jobs/limits.js';
import { holdKeyOf, type Turn } from '../jobs/turns.js';
import type { StepWait, WaitingAtStep, WaitingForLimit } from './job-control.js';
import { BATCH_END, type WaitBranch } from './step-store.js';

/** The maximum number of job ids in `behind` and `keptBy`. */
export const MAX_BEHIND = 5;

/**
 * The state of one limit for one job. If no node has declared the limit, only the fields of `Turn` are set, and the
 * limit does not hold the job back.
 */
export interface TurnFacts extends Turn {
  /** The concurrency that currently applies. */
  readonly concurrency?: number | undefined;
  readonly paused?: boolean | undefined;
  /** If the job's key or the whole limit is on hold, the time at which the hold ends. */
  readonly heldUntil?: Date | undefined;
  /**
   * The earliest time at which the rate limit lets the next job start. A store may also take holds into account here.
   * Undefined if a job may start now.
   */
  readonly nextFreeAt?: Date | undefined;
  /** The number of jobs that hold a permit for this key. `holders` lists the ids of the first few. */
  readonly running?: number | undefined;
  readonly holders?: readonly string[] | undefined;
  /**
   * The ids of the first few jobs that keep a permit after a timeout or cancel. `keptUntil` is when the earliest of
   * those permits expires.
   */
  readonly keptBy?: readonly string[] | undefined;
  readonly keptUntil?: Date | undefined;
}

export interface WaitingFacts {
  /** The state of each limit of the job, in the order of the job's limits. The list has at least one entry. */
  readonly turns: readonly TurnFacts[];
  readonly order: LimitOrder;
  /**
   * The ids of the first jobs that are ahead of this job in the queue for its limit key, starting at the front. Running
   * jobs are not in that queue.
   */
  readonly ahead: readonly string[];
  /**
   * If another job is first in the queue for this job's limit key, the time at which that job becomes due. Undefined if
   * that job is already due.
   */
  readonly headDueAt?: Date | undefined;
  /**
   * The id of the job that blocks an ordered queue with `onFailure: 'hold'` (the order `held`). This is a failed job
   * that was not unblocked, or a paused job at the front of the queue.
   */
  readonly blockedBy?: string | undefined;
}

/**
 * Returns the cause that will probably hold the job back longest, or `undefined` if the job has no limits. Causes
 * without an end come first, then the cause with the latest end time, and then causes that end when other jobs finish.
 */
export function waitingForOf(facts: WaitingFacts): WaitingForLimit | undefined {
  const { turns, order, ahead, headDueAt, blockedBy } = facts;
  const [first] = turns;
  if (!first) return undefined;
  const paused = turns.find((turn) => turn.paused);
  if (paused) return because('paused', paused.limit, paused.key || paused.rateKey);
  if (blockedBy !== undefined) return because('blocked', first.limit, first.key, [blockedBy]);

  const freeMs = ({ heldUntil, nextFreeAt }: TurnFacts): number =>
    Math.max(heldUntil?.getTime() ?? 0, nextFreeAt?.getTime() ?? 0);
  const latest = turns.reduce((one, other) => (freeMs(other) > freeMs(one) ? other : one));
  const isInOrder = order !== 'none' && first.concurrency === 1 && ahead.length > 0;
  if (freeMs(latest) > (isInOrder ? (headDueAt?.getTime() ?? 0) : 0)) {
    const until = new Date(freeMs(latest));
    return latest.heldUntil?.getTime() === until.getTime()
      ? because('hold', latest.limit, holdKeyOf(latest), [], until)
      : because('rate', latest.limit, latest.rateKey, ahead, until);
  }

  if (isInOrder) {
    // Remove duplicates, because a job that waits for its retry can both hold the permit and be first in the queue.
    const behind = [...new Set([...(first.holders ?? []), ...ahead])];
    return { ...because('order', first.limit, first.key, behind, headDueAt), ...keptOf(first) };
  }
  const full = turns.find(({ concurrency = Infinity, running = 0 }) => running >= concurrency);
  return full
    ? { ...because('concurrency', full.limit, full.key, full.holders, full.keptUntil), ...keptOf(full) }
    : because('claim', first.limit, first.key || first.rateKey);
}

function keptOf({ keptBy = [] }: TurnFacts): Pick<WaitingForLimit, 'keptBy'> {
  return keptBy.length > 0 ? { keptBy: keptBy.slice(0, MAX_BEHIND) } : {};
}

function because(
  cause: WaitingForLimit['cause'],
  limit: string,
  key: string,
  behind: readonly string[] = [],
  until?: Date,
): WaitingForLimit {
  return {
    reason: 'limit',
    limit,
    key: key || undefined,
    cause,
    behind: behind.slice(0, MAX_BEHIND),
    until,
  };
}

/** The maximum number of entries in `waits`. */
export const MAX_WAITS = 100;

/** Matches the prefix of Ratchet's internal waits. The rest of the name is the step to which the wait belongs. */
const INTERNAL_WAIT_PREFIX = /^@(?:(retry) \d+|end) /;

/**
 * Describes what a suspended job is waiting for.
 *
 * @param branches - The events that can end the job's open waits (signals, timers or the end of a batch), in the order
 * in which the waits began. A timer must have its `until` set.
 */
export function waitingAtStep(
  branches: readonly Pick<WaitBranch, 'step' | 'signal' | 'key' | 'until'>[],
): WaitingAtStep {
  const waits = branches.slice(0, MAX_WAITS).map(({ step: name, signal, key, until }): StepWait => {
    const step = name.replace(INTERNAL_WAIT_PREFIX, '');
    if (signal === BATCH_END) return { step, batchId: key };
    if (signal !== undefined) return { step, signal, ...(key && { key }) };
    return { step, until, ...(INTERNAL_WAIT_PREFIX.exec(name)?.[1] && { retry: true }) };
  });
  return { reason: 'step', waits };
}
