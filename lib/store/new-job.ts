/** A job on its way into a store, and what the store answers for it. */
import type { ResolvedBackoff } from '../jobs/backoff.js';
import type { PlainAttributes } from '../jobs/job-attributes.js';
import type { PriorityRank } from '../jobs/priority.js';
import type { JobTurns } from '../jobs/turns.js';

/** A job that enters the live table. */
export interface NewJob extends Readonly<PlainAttributes> {
  /** UUIDv7. */
  readonly id: string;
  readonly name: string;
  readonly version: number;
  readonly lane: string;
  readonly priority: PriorityRank;
  /** The payload as JSON text, already checked by the codec. */
  readonly payload: string;
  /** Due this long after the insert (database clock); 0 is now. Exactly one of `delayMs` and `runAt` counts: `runAt` wins. */
  readonly delayMs: number;
  /** An absolute due time. */
  readonly runAt?: Date;
  readonly maxRetries?: number;
  readonly backoff?: ResolvedBackoff;
  readonly timeoutMs?: number;
  readonly businessKey?: string;
  /** What happens when a live job holds the business key. Default `reject`. */
  readonly onConflict?: 'reject' | 'return' | 'replace';
  readonly idempotencyKey?: { readonly key: string; readonly expiresInMs: number };
  readonly tags: readonly string[];
  /** JSON text. */
  readonly metadata?: string;
  /** The trace context of the enqueue, in ASCII, to be given back with each claim. A store that drops it cuts traces in two. */
  readonly trace?: string;
  /** It enters as `waiting`, and starts by an admission. For stores with the feature `limits`, as is the next. */
  readonly limits?: JobTurns;
  /** As the caller gave it: kept for the node that has to find the job's turns. */
  readonly limitKey?: string;
  /**
   * Its place in a batch. The jobs of one call are the next ones of one batch, and are `fenced` if it has others in these places or
   * takes no more. For stores with the feature `steps`.
   */
  readonly batch?: { readonly id: string; readonly index: number };
  /**
   * `performance.now()` at the call of the enqueue. Signals count from that moment, so a store with the feature `steps` dates the
   * job's creation back to it.
   */
  readonly calledAtMs?: number;
  /** The call has returned before the job is saved, so its caller may already have sent a signal. */
  readonly isBuffered?: true;
  /** Its definition has `history: 'drop'`, or is unknown. So the job may leave no row once it has succeeded. */
  readonly mayDropHistory?: true;
  /** With it the insert is fenced: it happens only while that claim stands, and records the parent. */
  readonly parent?: { readonly id: string; readonly claimSeq: string };
}

/** What became of one {@link NewJob}. */
export type Inserted =
  | { readonly outcome: 'created'; readonly id: string; readonly replaced?: string }
  /** An idempotent repeat, or `onConflict: 'return'`. */
  | { readonly outcome: 'existing'; readonly id: string }
  /** A live job holds the business key (`running`: `replace` refuses to touch it). */
  | { readonly outcome: 'held'; readonly holder?: string; readonly running: boolean }
  /** The parent's claim no longer stands. */
  | { readonly outcome: 'fenced' }
  /** Every live node that serves the lane has switched the priority off: `nodes` are their ids. */
  | { readonly outcome: 'disabled'; readonly nodes: readonly string[] }
  /** Nothing is wrong with it, but another job of the call is `held` or `disabled`. */
  | { readonly outcome: 'left_out' };

/** The answers of one call, of those that its jobs would have had alone: beside one that is `held`, none is created. */
export function allOrNothing(answers: readonly Inserted[]): readonly Inserted[] {
  if (!answers.some(({ outcome }) => outcome === 'held')) return answers;
  const unborn = new Set(answers.flatMap((answer) => (answer.outcome === 'created' ? [answer.id] : [])));
  return answers.map((answer) =>
    'id' in answer && unborn.has(answer.id) ? { outcome: 'left_out' } : answer,
  );
}
