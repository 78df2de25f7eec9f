/** The port for limits of the whole cluster: admitting jobs under them, and what people see of them and do to them. */
import { DuplicateLimitError } from '../errors/limit-errors.js';
import type { RegisteredHandler } from '../jobs/handler-registry.js';
import { areSameLimit, type LimitDefinition } from '../jobs/limits.js';
import type { PriorityRank } from '../jobs/priority.js';
import { sharedKeysOf } from '../jobs/turns.js';
import type { ClaimedJob, ClaimRef, HandlerFilter, StreamPlace } from './exchange.js';
import type { BucketRef } from './membership.js';

/** The numbers of a limit. */
export interface LimitNumbers {
  /** Jobs at once; of a limit by key, for each key. */
  readonly concurrency?: number | undefined;
  /** Starts within any stretch of that length; of a limit by key, for each key. */
  readonly rateLimit?: { readonly max: number; readonly durationMs: number } | undefined;
}

/** A limit as the code of one node has it. */
export interface DeclaredLimit extends LimitNumbers {
  readonly name: string;
  /** Whether its concurrency, and its rate, go by a key function. */
  readonly keyed: { readonly concurrency: boolean; readonly rateLimit: boolean };
  /** The jobs under it. `shared`: which of its keys are the empty one for all jobs of that name. */
  readonly jobs: readonly {
    readonly name: string;
    readonly shared: { readonly key: boolean; readonly rateKey: boolean };
  }[];
}

/** A claim among the jobs that wait for limits. */
export interface AdmissionRequest {
  readonly bucket: BucketRef;
  /** As in an exchange. Both may be 0. Only jobs whose limits are all by key, and have no rate, are claimed ahead. */
  readonly want: number;
  readonly wantAhead: number;
  readonly handlers: readonly HandlerFilter[];
  /** Those of the handlers. A limit of a job that is not among them does not hold that job back. */
  readonly limits: readonly DeclaredLimit[];
  /** Leaves no slots to jobs without limits that come first in claim order. */
  readonly alone?: boolean;
  /** The rest is as in an exchange. */
  readonly floors: Partial<Record<PriorityRank, StreamPlace>>;
  readonly suspect: boolean;
  readonly priorityBoostMs: number;
  readonly only?: readonly string[];
}

export interface AdmissionAnswer {
  /** As in an exchange. */
  readonly owned: boolean;
  readonly completing: boolean;
  readonly paused: boolean;
  readonly claimed: readonly ClaimedJob[];
  /** It ended before a job that needs a free slot, or that would make the answer too large. */
  readonly cutOff: boolean;
  /**
   * It counted starts for a rate. They count for some seconds longer, unless the next admission of the bucket follows at once: that one
   * says that their handlers have been called, and counts them from then.
   */
  readonly counted: boolean;
  /** Another admission did not end in time, so this one did nothing. */
  readonly busy: boolean;
  /** When to ask again. 0: there may be more now. Undefined: nothing waits. */
  readonly nextDueInMs: number | undefined;
  /** When the first job without limits is due; 0 or less: now. Undefined: there is none. */
  readonly pendingInMs: number | undefined;
}

/** How a limit stands, or one key of it. */
export interface LimitUse {
  /** Jobs that hold a permit. That includes handlers that go on after a timeout or cancel, for up to `permitGrace`. */
  readonly running: number;
  /** Jobs that are due and have none. */
  readonly waiting: number;
  /** There are more than were counted: `waiting` is a lower bound or an estimate. */
  readonly approximate: boolean;
  /** Nothing starts before this, by a hold. */
  readonly heldUntil: Date | undefined;
  /** When rate and hold allow the next start. Undefined: they do now. */
  readonly nextFreeAt: Date | undefined;
}

/** A limit as it stands. Its numbers are those in force. */
export interface LimitInfo extends LimitNumbers, LimitUse {
  readonly name: string;
  /** Names of the jobs under it. */
  readonly jobs: readonly string[];
  readonly keyed: DeclaredLimit['keyed'];
  /** What the code says. */
  readonly declared: LimitNumbers;
  /** What was set at run time, and beats the code. */
  readonly changed: LimitNumbers | undefined;
  readonly pausedAt: Date | undefined;
}

/** One key of a limit. */
export interface LimitKeyInfo extends LimitUse {
  readonly key: string;
  /** The failed or paused job that stops its line, with `onFailure: 'hold'`. */
  readonly heldBy: string | undefined;
}

/** What is done to a limit at run time. */
export type LimitChange =
  | { readonly kind: 'pause' }
  /** Also ends its holds. With a `key`, it ends only the hold of that key. */
  | { readonly kind: 'resume'; readonly key?: string | undefined }
  /** A part that is left out stays as it is. */
  | { readonly kind: 'set'; readonly numbers: LimitNumbers }
  | { readonly kind: 'clear' }
  /** The jobs of that key in the dead letter hold its line no more. */
  | { readonly kind: 'unblock'; readonly key: string };

/** All methods may reject with `StoreError`. Times are the database's, plus the offset of `JobStore.travel`. */
export abstract class LimitStore {
  /** Takes jobs that have a turn at all of their limits, as claims of the bucket. All or nothing. */
  abstract admit(request: AdmissionRequest): Promise<AdmissionAnswer>;
  /** Frees the permits that these claims have kept after a timeout or cancel. Returns whether there were any. */
  abstract releasePermits(claims: readonly ClaimRef[]): Promise<boolean>;
  /** Writes down what the code of a node says, for people; admissions go by their request. Forgets what no node has said for long. */
  abstract declare(limits: readonly DeclaredLimit[]): Promise<void>;
  /** Those of these names of which jobs wait for limits. */
  abstract waitingNames(names: readonly string[]): Promise<readonly string[]>;
  /** No job of that key (see `holdKeyOf`) starts for so long; with the empty key, no job at all. Never shortens a hold. */
  abstract hold(name: string, key: string, forMs: number): Promise<void>;

  /** The names of those that were declared. */
  abstract names(): Promise<readonly string[]>;
  /** By name; all, or the one. Bounded in time, however many jobs wait. */
  abstract list(name?: string): Promise<readonly LimitInfo[]>;
  /** The busiest keys of a limit, or the one that is asked for, which is there also when it has no job. */
  abstract keys(
    name: string,
    which: { readonly most: number; readonly key?: string },
  ): Promise<readonly LimitKeyInfo[]>;
  /** The names of the jobs with limits in a lane that lack only a slot. Bounded in time, however many jobs wait. */
  // eslint-disable-next-line @typescript-eslint/no-unused-vars -- named for those who override it
  startableNames(_lane: string): Promise<readonly string[]> {
    return Promise.resolve([]);
  }
  /** Of one that was declared. False: it was so already. */
  abstract change(name: string, change: LimitChange): Promise<boolean>;
}

/** Wakeups of this lane are about limits: a turn is free or, with `behind`, a limit was changed. No job is in it. */
export const LIMITS_LANE = '#limits';

/**
 * The limits that some handlers are under, by name.
 *
 * @throws DuplicateLimitError when two of one name differ.
 */
export function declaredLimits(
  handlers: readonly Pick<RegisteredHandler, 'definition' | 'owner'>[],
): DeclaredLimit[] {
  const found = new Map<
    string,
    { limit: LimitDefinition; owner: string; jobs: DeclaredLimit['jobs'][number][] }
  >();
  for (const { definition, owner } of handlers) {
    for (const limit of definition.limits ?? []) {
      const first = found.get(limit.name) ?? { limit, owner, jobs: [] };
      if (!areSameLimit(first.limit, limit)) throw new DuplicateLimitError(limit.name, first.owner, owner);
      first.jobs.push({ name: definition.name, shared: sharedKeysOf(definition, limit) });
      found.set(limit.name, first);
    }
  }
  return [...found.values()].map(({ limit: { name, concurrency, rateLimit }, jobs }) => ({
    name,
    concurrency: concurrency?.limit,
    rateLimit: rateLimit && { max: rateLimit.max, durationMs: rateLimit.durationMs },
    keyed: { concurrency: !!(concurrency ?? rateLimit)?.key, rateLimit: !!(rateLimit ?? concurrency)?.key },
    jobs,
  }));
}
