/**
 * Declares the part of a store for cluster-wide limits. The worker uses it for admissions, which are claims of
 * jobs that need a permit from a limit. `RatchetLimits` uses it to list and change limits.
 */
import { ratchetError } from '../../errors/catalogue.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { areSameLimit, type BreakerNumbers, type LimitDefinition } from '../../jobs/definition/limits.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import { type QueueRule, queueRuleOf, sharedKeysOf, type Permit } from '../../jobs/rules/permits.js';
import type { ClaimedJob, ClaimRef, CostCharge, HandlerFilter, StreamCursor } from '../queue/exchange.js';
import type { BucketRef } from '../nodes/membership.js';

/** The concurrency and the rate of a limit. */
export interface LimitNumbers {
  /** The maximum number of jobs that run at the same time. If the limit has keys, the maximum applies to each key. */
  readonly concurrency?: number | undefined;
  /**
   * Allows at most `max` starts within any period of `durationMs`, or costs that add up to `max` if the limit has costs. If
   * the limit has keys, the maximum applies to each key.
   */
  readonly rateLimit?: { readonly max: number; readonly durationMs: number } | undefined;
}

/** A limit as the code of one node declares it. */
export interface DeclaredLimit extends LimitNumbers {
  readonly name: string;
  /** True if the limit is separate for each tenant. */
  readonly perTenant?: boolean | undefined;
  /** True if the rate adds up the costs of jobs instead of counting their starts, by the rules in `rules/budgets.ts`. */
  readonly hasCost?: boolean | undefined;
  /** Whether the concurrency and the rate are counted per key, using a key function. */
  readonly keyed: { readonly concurrency: boolean; readonly rateLimit: boolean };
  /**
   * The jobs that use the limit, by name. `shared.key` is true if jobs with that name never have a concurrency key, so
   * they are all counted together. `shared.rateKey` is true if they never have a key for the rate limit.
   */
  readonly jobs: readonly {
    readonly name: string;
    readonly shared: { readonly key: boolean; readonly rateKey: boolean };
    /** The `expiresIn` of the job's definition, if the rate has a cost. */
    readonly expiresInMs?: number;
  }[];
  /**
   * The jobs that wait in the ordered queues of this limit, each with its name. A store may use these rules to queue the
   * jobs that are enqueued with `orderKey`. Otherwise such a job joins its queue at its first claim.
   */
  readonly queues?: readonly (QueueRule & { readonly job: string })[];
  readonly breaker?: DeclaredBreaker | undefined;
}

export interface DeclaredBreaker extends BreakerNumbers {
  /** Whether all jobs share one breaker, or there is one for each concurrency key, or one for each rate key. */
  readonly scope: 'all' | 'key' | 'rateKey';
}

/** Reports the outcome of one execution to one breaker. */
export interface BreakerReport {
  readonly limit: string;
  /** The key of the breaker, which is empty if all jobs share the breaker. */
  readonly key: string;
  readonly breaker: BreakerNumbers;
  readonly claim: ClaimRef;
  readonly claimedAt: Date;
  /** `none` means that a trial ended without showing whether the service works, for example with a snooze. */
  readonly verdict: 'failed' | 'succeeded' | 'none';
}

/** The effect of a report on its breaker. `freed` means that the breaker stays open, and the next trial may start. */
export interface BreakerChange {
  readonly report: BreakerReport;
  readonly change: 'opened' | 'reopened' | 'closed' | 'freed';
}

/** The state of one circuit breaker. */
export interface BreakerState {
  /**
   * - `closed`: jobs start as usual.
   * - `open`: no job starts before `heldUntil`.
   * - `half-open`: the hold is over, and one trial job is running or may start.
   */
  readonly state: 'closed' | 'open' | 'half-open';
  /** When the breaker opened. Undefined while it is closed. */
  readonly openedAt: Date | undefined;
}

/** The settings of a limit's circuit breaker. `state` describes the breaker that holds all jobs of the limit. */
export interface BreakerInfo extends BreakerNumbers, BreakerState {
  /** The number of keys whose own breaker is open or half-open. */
  readonly openKeys: number;
}

/** A request to claim jobs that are waiting for a concurrency or rate limit. */
export interface AdmissionRequest {
  readonly bucket: BucketRef;
  /**
   * `want` and `wantAhead` mean the same as in {@link ExchangeRequest}, and both may be 0. `wantAhead` claims jobs for
   * the node's buffer. A job may be buffered only if each of its limits is a per-key concurrency limit without a rate
   * limit or a breaker.
   */
  readonly want: number;
  readonly wantAhead: number;
  readonly handlers: readonly HandlerFilter[];
  /**
   * The limits that the handlers declare. A limit that is not in this list does not hold any job back, with two
   * exceptions. A limit whose name ends in `#debounce` always has a concurrency of 1. And a permit of the limit
   * `#feature` goes only to a node that has registered with the permit's key among its features.
   */
  readonly limits: readonly DeclaredLimit[];
  /**
   * True if jobs with limits may fill all free slots. Otherwise the store leaves slots free for jobs without limits
   * that should run earlier.
   */
  readonly alone?: boolean;
  /**
   * The ids of the jobs from the bucket's earlier admissions whose handlers have not been called yet. This call must not
   * confirm their starts. It confirms the other starts, but may leave out those that share both an admission and a rate
   * key with such a job. A store that ignores this field counts such a job from a moment before its handler is called.
   */
  readonly uncalledIds?: readonly string[];
  /** This field and the following ones mean the same as in {@link ExchangeRequest}. */
  readonly cursors: Partial<Record<PriorityRank, StreamCursor>>;
  readonly suspect: boolean;
  readonly priorityBoostMs: number;
  readonly only?: readonly string[];
}

export interface AdmissionAnswer {
  /** `owned`, `completing`, `paused` and `claimed` mean the same as in {@link ExchangeAnswer}. */
  readonly owned: boolean;
  readonly completing: boolean;
  readonly paused: boolean;
  readonly claimed: readonly ClaimedJob[];
  /**
   * True if the store stopped claiming early, because the next job may not wait in the node's buffer or would make the
   * reply too large.
   */
  readonly cutOff: boolean;
  /**
   * True if the claimed jobs were counted against a rate limit. Their handlers have not started yet, so the bucket's
   * next `admit` call confirms the start, unless its `uncalledIds` forbid that. The rate window for these jobs begins at
   * that call. Without a confirmation, the jobs count for a few seconds longer than the window.
   */
  readonly counted: boolean;
  /** True if this `admit` call did nothing, because it waited for another `admit` call that did not finish in time. */
  readonly busy: boolean;
  /**
   * The milliseconds until the worker should ask again. 0 means that more jobs may be ready now, and `undefined` means
   * that no job is waiting.
   */
  readonly nextDueInMs: number | undefined;
  /**
   * The milliseconds until the first job without limits is due. 0 or less means that it is due now, and `undefined`
   * means that there is no such job.
   */
  readonly pendingInMs: number | undefined;
}

/**
 * Corrects what a job was charged. A positive `amount` counts from now. A negative one is taken out of the entry `slotMs`,
 * unless that entry has expired.
 */
export interface CostCorrection extends Pick<CostCharge, 'limit' | 'rateKey' | 'windowMs'> {
  readonly amount: number;
  readonly slotMs?: number | undefined;
}

export interface CorrectedCosts {
  /** The entry that each correction has changed. */
  readonly slotsMs: readonly number[];
  /** True if a cost was lowered under a rate that jobs wait for, so that the nodes must be woken. */
  readonly mayStartJobs: boolean;
}

/** A permit that a job holds. `concurrency` is the value that the code of the job's node declares for the limit. */
export type HeldPermit = Permit & Pick<LimitNumbers, 'concurrency'>;

/** The current usage of a limit, or of one of its keys. */
export interface LimitUse {
  /**
   * The number of jobs that hold a permit. This includes handlers that keep running after a timeout or cancel, for up
   * to `permitGrace`.
   */
  readonly running: number;
  /** The number of jobs that are due, but have no permit yet. */
  readonly waiting: number;
  /** True if there were too many jobs to count, so `waiting` is a lower bound or an estimate. */
  readonly approximate: boolean;
  /** The time until which no job starts, because the limit or the key is on hold. Undefined if there is no hold. */
  readonly heldUntil: Date | undefined;
  /** When the rate limit and any hold allow the next start. Undefined if a job may start now. */
  readonly nextFreeAt: Date | undefined;
  /**
   * The sum of the costs that count against the rate now. Absent if the rate has no `cost`, and for a whole limit whose keys or
   * tenants each have their own rate.
   */
  readonly usedCost?: number | undefined;
}

/** The current state of a limit. `concurrency` and `rateLimit` are the values that apply now. */
export interface LimitInfo extends LimitNumbers, LimitUse {
  readonly name: string;
  /** The names of the jobs that use the limit. */
  readonly jobs: readonly string[];
  readonly keyed: DeclaredLimit['keyed'];
  /** True if the limit is separate for each tenant. */
  readonly perTenant?: boolean | undefined;
  /** True if the rate has a `cost`, so that its `max` is a sum of costs. */
  readonly hasCost?: boolean | undefined;
  /** The values that are declared in the code. */
  readonly declared: LimitNumbers;
  /** The values that were set at run time. They override `declared`. */
  readonly changed: LimitNumbers | undefined;
  /** The number of keys that have their own values. Undefined if there are none. */
  readonly changedKeys?: number | undefined;
  readonly pausedAt: Date | undefined;
  /** Undefined if the limit has no circuit breaker. */
  readonly breaker?: BreakerInfo | undefined;
}

/** The current state of one key of a limit. */
export interface LimitKeyInfo extends LimitUse {
  /** The tenant, if the limit is `perTenant`. */
  readonly tenant?: string;
  readonly key: string;
  /** The id of the failed or paused job that blocks the other jobs of this key, because of `onFailure: 'hold'`. */
  readonly heldBy: string | undefined;
  /** The values that were set for this key. They override the values of the whole limit. */
  readonly changed?: LimitNumbers | undefined;
  /** The state of the key's own circuit breaker. Undefined unless that breaker is open or half-open. */
  readonly breaker?: BreakerState | undefined;
}

/** @inline */
export type LimitShape = Pick<LimitInfo, 'name' | 'keyed' | 'jobs' | 'perTenant'>;

/**
 * A job at the front of an ordered key queue.
 *
 * @inline
 */
export interface QueuedEntry {
  /** The name of the limit, a tab and the key. */
  readonly queue: string;
  readonly id: string;
  /** The job's position as a time, which for a running job is its position before the claim. A failed job has 0. */
  readonly atMs: number;
  readonly isRunning: boolean;
  /** True if the job waits, is due, and has been claimed before. */
  readonly isReleased: boolean;
  readonly limitKey?: string | undefined;
  /** The job's parsed metadata. A store must give it if the call names a tenant, and the job is stored without one. */
  readonly metadata?: unknown;
  /** Set by the engine if the metadata cannot be decrypted. */
  readonly unreadable?: Error;
}

/** A change to a limit at run time. */
export type LimitChange =
  | { readonly kind: 'pause' }
  /** Resumes the limit, ends its holds and closes its breakers. With `key`, it only affects that key. */
  | { readonly kind: 'resume'; readonly key?: string | undefined }
  /** Overrides the concurrency, the rate or both. A value that is left out stays unchanged. */
  | { readonly kind: 'set'; readonly numbers: LimitNumbers }
  | { readonly kind: 'clear' }
  /** Stops the failed jobs of this key from blocking the key's other jobs. */
  | { readonly kind: 'unblock'; readonly key: string };

/**
 * Enforces cluster-wide limits, and lists and changes them. Every method may reject with a `StoreError`. All times use
 * the database's clock, plus the offset set by `JobRecords.travel`.
 */
export abstract class LimitStore {
  /**
   * Claims jobs for the requesting bucket. A job is claimed only if every one of its limits allows it to start. Must
   * apply the whole request or nothing.
   */
  abstract admit(request: AdmissionRequest): Promise<AdmissionAnswer>;
  /**
   * A handler that runs on after a timeout or cancel keeps counting against its limits. This method frees the permits
   * of such handlers. Returns `true` if any permit was freed.
   */
  abstract releasePermits(claims: readonly ClaimRef[]): Promise<boolean>;
  /**
   * Stores the limits that a node's code declares, and deletes limits that no node has declared for a long time. The
   * stored limits are only for display and for `queues`, because each `admit` call uses the limits in its own request. The
   * hidden limits of debounced jobs are not stored.
   */
  abstract declare(limits: readonly DeclaredLimit[]): Promise<void>;
  /**
   * Deletes the `queues` that were declared for these job names, whose definitions have neither debounce nor an order.
   * Also deletes what `declareScopes` has saved for `unscopedNames`, so that an app without tenants needs no further request.
   */
  abstract forgetQueues(names: readonly string[], unscopedNames?: readonly string[]): Promise<void>;
  /** Returns the job names from `names` for which at least one job is waiting for a limit. */
  abstract waitingNames(names: readonly string[]): Promise<readonly string[]>;
  /**
   * Stops the jobs with the given key from starting for `forMs`. `key` is compared with a job's rate limit key, or with
   * its concurrency key if it has no rate limit key. An empty `key` stops all jobs of the limit. This method never
   * shortens an existing hold.
   */
  abstract hold(name: string, key: string, forMs: number): Promise<void>;

  /**
   * Applies corrections of costs. After a negative amount, the next admission must check the jobs that wait for that rate again.
   * Must not use the app's pool.
   */
  abstract correctCosts(corrections: readonly CostCorrection[]): Promise<CorrectedCosts>;

  /** Returns the names of all declared limits. */
  abstract names(): Promise<readonly string[]>;
  /**
   * Lists all limits sorted by name, or only the named limit. Must finish in bounded time, however many jobs are
   * waiting.
   */
  abstract list(name?: string): Promise<readonly LimitInfo[]>;
  /**
   * Lists up to `maxKeys` of the busiest keys of a limit. With `key`, returns only that key, even if it has no jobs.
   * With `tenant`, chooses only among the keys that equal the tenant or are scoped to it.
   */
  abstract keys(
    name: string,
    which: { readonly maxKeys: number; readonly key?: string; readonly tenant?: string },
  ): Promise<readonly LimitKeyInfo[]>;
  /**
   * Returns the names of the jobs in a lane that are only waiting for a free slot, because their limits would let them
   * start. Must finish in bounded time, however many jobs are waiting.
   */
  abstract startableNames(lane: string): Promise<readonly string[]>;
  /**
   * Returns those of the permits whose key has used up its concurrency, taking account of values that were set at run
   * time. A chunk that holds such a permit stops waiting.
   */
  abstract fullPermits(permits: readonly HeldPermit[]): Promise<readonly HeldPermit[]>;
  /**
   * True if a job in any lane needs one of these permits and is due, or waits in the ordered queue of such a permit. The first
   * job of that queue hides the others, so their nodes may not know their due times. The reply must cover every job that was
   * committed before the call. If 100 or more jobs wait for limits, a store may return true without reading them. Must not use the
   * app's pool.
   */
  abstract hasWaitingJobs(permits: readonly Pick<Permit, 'limit' | 'key'>[]): Promise<boolean>;
  /** Applies a change to a declared limit. Returns `false` if the limit was already in that state. */
  abstract change(name: string, change: LimitChange): Promise<boolean>;
  /**
   * Overrides the concurrency, the rate or both for one key of a declared limit. A value that is left out stays
   * unchanged. Without `numbers`, the key's values are removed. Returns `false` if nothing changed.
   */
  abstract changeKey(name: string, key: string, numbers: LimitNumbers | undefined): Promise<boolean>;
  /**
   * Returns the methods that work inside a transaction of the app, which is the store's own `Tx`. The open transaction
   * must not delay `admit` or `declare`. Without this method, `RatchetLimits` rejects a transaction.
   */
  within?(transaction: unknown): Promise<LimitsWithin>;
  /**
   * Applies the reports in order, by the rules in `rules/breaker.ts`, and returns those that changed a breaker. A
   * breaker that opens also puts its key on hold. After that hold, `admit` must claim only one job of the breaker at a
   * time, and mark that job with `isTrial`.
   */
  abstract reportToBreakers(reports: readonly BreakerReport[]): Promise<readonly BreakerChange[]>;
  /**
   * True if the breaker is open or half-open. `key` is the same as in a report. Must not use the app's pool, because
   * handlers may hold all of its connections.
   */
  abstract isBreakerOpen(limit: string, key: string): Promise<boolean>;
  /**
   * Deletes the numbers, holds, rate starts and breakers of a tenant, and what is left of the key queues of deleted jobs.
   * Returns the number of the tenant's entries that were deleted. The call can be repeated.
   */
  abstract removeTenant(tenant: string): Promise<number>;
  /** Returns a declared limit without counting its jobs. */
  abstract declarationOf(name: string): Promise<LimitShape | undefined>;
  /**
   * Returns the running jobs of these ordered queues, and the job that is first in each queue or blocks it, from one
   * snapshot. Must not use the app's pool. This keeps jobs in order during a deploy that changes `perTenant`.
   * With `tenant`, the result is as if the queues had only that tenant's jobs. It also has every job that is stored without a
   * tenant, in any order, because such a job's context may name one. Such a call may read a whole queue.
   */
  abstract queueFronts(
    queues: readonly Pick<Permit, 'limit' | 'key'>[],
    tenant?: string,
  ): Promise<readonly QueuedEntry[]>;
  /**
   * Maps each of these running debounced jobs to a later job of its key and tenant that is live or has succeeded, if there is
   * one. A success does not count against a call that was merged after that job's enqueue. Must not use the app's pool.
   */
  abstract successorsOf(ids: readonly string[]): Promise<ReadonlyMap<string, string>>;
}

/** Sets the numbers of a limit, or of one of its keys. Without `numbers`, the values that were set are removed. */
export interface NumbersOverride {
  readonly limit: string;
  readonly key?: string | undefined;
  readonly numbers?: LimitNumbers | undefined;
}

/** The methods that {@link LimitStore.within} offers inside a transaction. */
export interface LimitsWithin {
  /** Returns a declared limit. Must not need a second connection, because the app's pool may have none left. */
  find(name: string): Promise<LimitShape | undefined>;
  /** Works like `change` or `changeKey`, and takes effect at the commit. Returns `false` if nothing changes. */
  override(override: NumbersOverride): Promise<boolean>;
}

/**
 * True if an override with `numbers` changes anything.
 *
 * @param earlier - The numbers of the earlier overrides, oldest first. `undefined` stands for a removal.
 */
export function changesNumbers(
  earlier: readonly (LimitNumbers | undefined)[],
  numbers: LimitNumbers | undefined,
): boolean {
  const resultOf = (all: typeof earlier): string => {
    const kept = all.slice(all.lastIndexOf(undefined) + 1);
    const rate = kept.findLast((one) => one?.rateLimit)?.rateLimit;
    return [kept.findLast((one) => one?.concurrency)?.concurrency, rate?.max, rate?.durationMs].join();
  };
  return resultOf(earlier) !== resultOf([...earlier, numbers]);
}

/**
 * The lane name that is used in wakeup messages about limits. No job is ever in this lane. Such a wakeup normally means
 * that a limit has room for another job. With the flag `behind`, it means that a limit was changed, for example by an
 * override, a pause or a hold.
 */
export const LIMITS_LANE = '#limits';

/**
 * Collects the limits that the handlers use, with one entry for each limit name.
 *
 * @throws `DUPLICATE_LIMIT` if two different limits have the same name.
 */
export function declaredLimits(
  handlers: readonly Pick<RegisteredHandler, 'definition' | 'owner'>[],
): DeclaredLimit[] {
  const found = new Map<
    string,
    {
      limit: LimitDefinition;
      owner: string;
      breaker: DeclaredBreaker | undefined;
      jobs: DeclaredLimit['jobs'][number][];
      queues: (QueueRule & { job: string })[];
    }
  >();
  for (const { definition, owner } of handlers) {
    for (const limit of definition.limits ?? []) {
      const first = found.get(limit.name) ?? {
        limit,
        owner,
        breaker: declaredBreaker(definition, limit),
        jobs: [],
        queues: [],
      };
      if (!areSameLimit(first.limit, limit))
        throw ratchetError('DUPLICATE_LIMIT', limit.name, first.owner, owner);
      const { name, expiresInMs } = definition;
      const expiry = limit.rateLimit?.cost && expiresInMs !== undefined && { expiresInMs };
      first.jobs.push({ name, shared: sharedKeysOf(definition, limit), ...expiry });
      const queue = queueRuleOf(definition);
      if (queue?.limit === limit.name) first.queues.push({ job: definition.name, ...queue });
      found.set(limit.name, first);
    }
  }
  return [...found.values()].map(({ limit, breaker, jobs, queues }) => {
    const { name, concurrency, rateLimit } = limit;
    return {
      name,
      concurrency: concurrency?.limit,
      rateLimit: rateLimit && { max: rateLimit.max, durationMs: rateLimit.durationMs },
      keyed: {
        concurrency: !!(concurrency ?? rateLimit ?? limit.breaker)?.key,
        rateLimit: !!(rateLimit ?? concurrency ?? limit.breaker)?.key,
      },
      jobs,
      ...(queues.length > 0 && { queues }),
      ...(breaker && { breaker }),
      ...(limit.perTenant && { perTenant: true }),
      ...(rateLimit?.cost && { hasCost: true }),
    };
  });
}

/** Returns the breaker of a job's limit. By default, a breaker stops the same jobs as `ctx.limit().hold()`. */
export function declaredBreaker(
  definition: JobDefinition,
  limit: LimitDefinition,
): DeclaredBreaker | undefined {
  if (!limit.breaker) return undefined;
  const { failures, windowMs, holdMs, scope } = limit.breaker;
  const shared = sharedKeysOf(definition, limit);
  const numbers = { failures, windowMs, holdMs };
  if (limit.perTenant || (scope !== 'all' && !shared.rateKey)) return { ...numbers, scope: 'rateKey' };
  return { ...numbers, scope: scope === 'key' && !shared.key ? 'key' : 'all' };
}
