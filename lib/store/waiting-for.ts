/** What a waiting job waits for: the rules of an admission as seen from outside, or its open waits. Stores gather the facts, and judge them here. No I/O. */
import type { LimitOrder } from '../jobs/limits.js';
import { holdKeyOf, type Turn } from '../jobs/turns.js';
import type { StepWait, WaitingAtStep, WaitingForLimit } from './job-control.js';
import { BATCH_END, type WaitBranch } from './step-store.js';

/** Jobs that `behind` names at most. */
export const MOST_BEHIND = 5;

/** How a limit stands for one job. Of a limit that no node has declared there is only the turn: it limits nothing. */
export interface TurnFacts extends Turn {
  /** In force. */
  readonly concurrency?: number | undefined;
  readonly paused?: boolean | undefined;
  /** The end of a hold on its key, or on all keys, that is still to come. */
  readonly heldUntil?: Date | undefined;
  /** When the rate allows the next start; it may take holds in. Undefined: now. */
  readonly nextFreeAt?: Date | undefined;
  /** How many jobs hold this turn, and the first of them. */
  readonly running?: number | undefined;
  readonly holders?: readonly string[] | undefined;
  /** The first of the holders that keep the permit after a timeout or cancel, and when the earliest of those loses it. */
  readonly keptBy?: readonly string[] | undefined;
  readonly keptUntil?: Date | undefined;
}

export interface WaitingFacts {
  /** In the job's order; at least one. */
  readonly turns: readonly TurnFacts[];
  readonly order: LimitOrder;
  /** The first jobs of its line that stand before it, the head first. Running jobs stand in no line. */
  readonly ahead: readonly string[];
  /** When the head, if that is another job, will be due. Undefined: it is. */
  readonly headDueAt?: Date | undefined;
  /** With the order `held`: a failed job of its line that was not unblocked, or the head if that is paused. */
  readonly blockedBy?: string | undefined;
}

/** What has no end comes first, then what has the latest, then what ends with other jobs. Undefined: the job has no turns. */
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
    // A job that waits for its retry may hold the permit and stand first in the queue.
    const behind = [...new Set([...(first.holders ?? []), ...ahead])];
    return { ...because('order', first.limit, first.key, behind, headDueAt), ...keptOf(first) };
  }
  const full = turns.find(({ concurrency = Infinity, running = 0 }) => running >= concurrency);
  return full
    ? { ...because('concurrency', full.limit, full.key, full.holders, full.keptUntil), ...keptOf(full) }
    : because('claim', first.limit, first.key || first.rateKey);
}

function keptOf({ keptBy = [] }: TurnFacts): Pick<WaitingForLimit, 'keptBy'> {
  return keptBy.length > 0 ? { keptBy: keptBy.slice(0, MOST_BEHIND) } : {};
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
    behind: behind.slice(0, MOST_BEHIND),
    until,
  };
}

/** Entries that `waits` has at most. */
export const MOST_WAITS = 100;

/** Ratchet's own waits are named after the step that they belong to. */
const OWN_WAIT = /^@(?:(retry) \d+|end) /;

/** @param branches - of the open waits of a job that has left at one, in the order in which they began; timers with their `until`. */
export function waitingAtStep(
  branches: readonly Pick<WaitBranch, 'step' | 'signal' | 'key' | 'until'>[],
): WaitingAtStep {
  const waits = branches.slice(0, MOST_WAITS).map(({ step: name, signal, key, until }): StepWait => {
    const step = name.replace(OWN_WAIT, '');
    if (signal === BATCH_END) return { step, batchId: key };
    if (signal !== undefined) return { step, signal, ...(key && { key }) };
    return { step, until, ...(OWN_WAIT.exec(name)?.[1] && { retry: true }) };
  });
  return { reason: 'step', waits };
}
