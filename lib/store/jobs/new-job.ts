/** Declares the input and the result of `JobRecords.insert`. `client/` builds a `NewJob` for each enqueue. */
import type { ResolvedBackoff } from '../../jobs/definition/backoff.js';
import type { DebounceTimes } from '../../jobs/definition/debounce.js';
import { reservedFor } from '../../jobs/rules/features.js';
import type { PlainAttributes } from '../../jobs/definition/job-attributes.js';
import { DEBOUNCE_SUFFIX } from '../../jobs/rules/job-rules.js';
import type { JobStatus } from '../../jobs/job-status.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import {
  type JobPermits,
  placedPermits,
  type QueueRule,
  shownKey,
  statedKeyOf,
} from '../../jobs/rules/permits.js';
import { scopedKey } from '../../jobs/rules/tenants.js';
import { tenantInText } from '../../jobs/values/job-extras.js';
import type { ControlledJob } from './job-control.js';
import type { CopiedSteps } from '../steps/step-store.js';

/** A validated job that is ready to be inserted. */
export interface NewJob extends Readonly<PlainAttributes> {
  /** The job's id, a UUIDv7. */
  readonly id: string;
  readonly name: string;
  readonly version: number;
  readonly lane: string;
  readonly priority: PriorityRank;
  /** The payload as JSON text. It has already been validated. */
  readonly payload: string;
  /**
   * The job is due this long after the insert, by the database's clock. 0 means immediately. Ignored if `runAt` is set.
   */
  readonly delayMs: number;
  /** An absolute due time, which takes precedence over `delayMs`. */
  readonly runAt?: Date;
  readonly maxRetries?: number;
  readonly backoff?: ResolvedBackoff;
  readonly timeoutMs?: number;
  readonly businessKey?: string;
  /** Decides what happens if a live job already holds the business key. The default is `reject`. */
  readonly onConflict?: 'reject' | 'return' | 'replace' | 'interrupt';
  /** A store must give the job's handler `handlerKeyOf(key)`, and must save that value with the job. */
  readonly idempotencyKey?: {
    readonly key: string;
    readonly expiresInMs: number;
    /** Set if the key has the default period, which does not end while the key's job is live. */
    readonly lastsWhileLive?: true;
  };
  /**
   * Set with an idempotency key. Asks the store for the `status` of a result, and for the outcome `held` if the key was taken
   * under another job name. Spool entries of 0.4.0 and earlier can have another string here, which means the same.
   */
  readonly keyCheck?: 'strict' | undefined;
  /**
   * Set if the job has a key, and was enqueued without its definition. The store then scopes the keys to the job's
   * tenant, or answers `tenantFault: 'missing'`, as `inDeclaredScopes` says.
   */
  readonly isScopeUnknown?: true;
  /** The store itself sets this, if the job has no tenant although its declared scope needs one. */
  readonly lacksTenant?: true;
  /**
   * The option `context.tenant`, for a job with a key. If the job that has this job's key has no tenant, this field of its
   * context counts.
   */
  readonly tenantField?: string;
  /** Answers the `unread` of earlier results. Maps the id of a key's job to its tenant, or to `''` if it has none. */
  readonly owners?: Readonly<Record<string, string>>;
  readonly tags: readonly string[];
  /** The metadata as JSON text. */
  readonly metadata?: string;
  /**
   * The trace context of the enqueue, in ASCII. The store must return it with each claim, or the execution is not
   * linked to the trace of the enqueue.
   */
  readonly trace?: string;
  /**
   * The permits that the job needs. Such a job is inserted as `waiting`, and only `LimitStore.admit` claims it. Only
   * sent to stores with the feature `limits`.
   */
  readonly limits?: JobPermits;
  /**
   * The `limitKey` that the caller passed. It is stored because a node may have to compute the job's permits later.
   * Only sent to stores with the feature `limits`.
   */
  readonly limitKey?: string;
  /**
   * Set if the job is debounced. Its key is the first permit in `limits`. If the last job in the queue of that permit has
   * never started, the store merges this job into that job instead of inserting it: the stored job keeps its id, creation
   * time and parent, takes over everything else, and is due as `dueAfterMerge` says. Only sent to stores with the feature
   * `limits`.
   */
  readonly debounce?: DebounceTimes;
  /**
   * Set if the job's `debounce` key belongs to its tenant, and a job without a tenant takes that key for all tenants. The store
   * must answer `tenantFault: 'missing'` for such a job while a tenant's live job has the key, also under concurrent calls.
   */
  readonly followsTenant?: true;
  /**
   * Set if the insert may be sent again, and the job may be merged, which leaves no row with its id. The store must treat
   * the receipt like an idempotency key, but must not save it as the job's key. A job never has both, and a job in
   * the caller's transaction has no receipt.
   */
  readonly receipt?: NewJob['idempotencyKey'];
  /**
   * Set if the caller waits for a key that an open transaction holds, and says how long it has waited so far. The store
   * may then throw `KeyLockedError` instead of waiting on a connection. All jobs of an insert have the same value. A
   * store may ignore this field, and must ignore it inside a transaction.
   */
  readonly keyWaitedMs?: number | undefined;
  /**
   * The job's batch, and its position in that batch. All jobs of one insert are consecutive jobs of the same batch. The
   * insert is rejected with the outcome `fenced` if these positions are taken, or if the batch accepts no more jobs.
   * Only sent to stores with the feature `steps`.
   */
  readonly batch?: { readonly id: string; readonly index: number };
  /** Set if the job is a fork. Such a job is inserted alone, and can have a business key, but no other key, parent or batch. */
  readonly fork?: CopiedSteps;
  /**
   * The value of `performance.now()` when the enqueue was called. A store with the feature `steps` uses that moment as
   * the job's creation time, so that the job receives all signals that were sent after the call.
   */
  readonly calledAtMs?: number;
  /** Set if the enqueue returned before the job was saved, so the caller may already have sent a signal. */
  readonly isBuffered?: true;
  /** Set if the job may also be in the spool. The insert must fail with the kind `bad_row` if the job has a receipt. */
  readonly mayBeSpooled?: true;
  /**
   * Set if the job's definition has `history: 'drop'` or is unknown. The job may then leave no row after it succeeds.
   */
  readonly mayDropHistory?: true;
  /** Set if the job's definition is known, and has `history: 'drop'`. A store ignores this field. */
  readonly dropsHistory?: true;
  /** Set if the job's definition has `encrypted: false`. A store ignores this field. */
  readonly isPlain?: true;
  /**
   * The claim of the job that enqueues this one. The store inserts the job only while that claim is still held, and
   * records the parent's id.
   */
  readonly parent?: { readonly id: string; readonly claimSeq: string };
}

/**
 * True if the job is due as soon as it is committed, so that one woken node is enough. All nodes must learn about a job that
 * starts later, because it is not known which node will have a free slot then. They must also learn about a reserved job,
 * because only some of them can take it.
 */
export function isDueAtOnce({ delayMs, runAt, limits }: NewJob): boolean {
  return delayMs === 0 && !runAt && reservedFor(limits?.turns).length === 0;
}

/** Returns the string that all jobs of one `debounce` key share, or undefined if the job is not debounced. */
export function debounceKeyOf({ debounce, limits }: Pick<NewJob, 'debounce' | 'limits'>): string | undefined {
  return debounce && debounceKeyIn(limits);
}

/**
 * Like `debounceKeyOf`, but also for a job that was enqueued without its definition, once it has its permits.
 *
 * @param live - Pass a live job, so that its provisional permit counts too. The job may turn out to be debounced, so a later
 * call must not be merged into an earlier job.
 */
export function debounceKeyIn(
  limits: JobPermits | undefined,
  live?: Pick<NewJob, 'id' | 'name'>,
): string | undefined {
  const { limit = '', key, rateKey } = limits?.turns[0] ?? {};
  if (limit === live?.name && rateKey === live.id) return `${limit}${DEBOUNCE_SUFFIX}\t${key}`;
  return limit.endsWith(DEBOUNCE_SUFFIX) ? `${limit}\t${key}` : undefined;
}

/** Returns the `debounce` key of a job with `followsTenant`, in the form that is the same for all tenants. */
export function bareDebounceKeyOf({ followsTenant, limits, metadata }: NewJob): string | undefined {
  const permit = followsTenant && limits?.turns[0];
  if (!permit) return undefined;
  return `${permit.limit}\t${tenantInText(metadata) ? (shownKey(permit.key, true).key ?? '') : permit.key}`;
}

/**
 * Returns the results of `bareDebounceKeyOf` that a tenant's live job holds. The job may wait in the global queue, so a key
 * that equals the tenant is either that key or the tenant's form of the empty key.
 */
export function heldDebounceKeys(limits: JobPermits | undefined, tenant: string | undefined): string[] {
  const permit = limits?.turns[0];
  if (tenant === undefined || !permit?.limit.endsWith(DEBOUNCE_SUFFIX)) return [];
  const keys = permit.key === tenant ? ['', tenant] : [shownKey(permit.key).key ?? ''];
  return keys.map((key) => `${permit.limit}\t${key}`);
}

/** Tenants can share the queue of a `debounce` key, but jobs merge and supersede only within the group that this returns. */
export function mergeGroup(debounceKey: string | undefined, tenant: string | undefined): string | undefined {
  return debounceKey === undefined || tenant === undefined ? debounceKey : scopedKey(tenant, debounceKey);
}

export function mergeGroupOf(job: NewJob): string | undefined {
  return job.debounce && mergeGroup(debounceKeyOf(job), tenantInText(job.metadata));
}

/** Returns the keys of a tenant's job as they are stored, unless its definition has `perTenant: false`. */
export function scopedKeysOf({ businessKey, idempotencyKey }: NewJob, tenant: string): Partial<NewJob> {
  return {
    ...(businessKey !== undefined && { businessKey: scopedKey(tenant, businessKey) }),
    ...(idempotencyKey && {
      idempotencyKey: { ...idempotencyKey, key: scopedKey(tenant, idempotencyKey.key) },
    }),
  };
}

/** True if the job was enqueued with `orderKey` instead of its definition. */
export function hasStatedKey({ id, limits }: NewJob): boolean {
  return statedKeyOf(id, limits?.turns) !== undefined;
}

/** Puts the jobs with a stated key into the queues that their handlers have declared. `rules` is keyed by job name. */
export function inDeclaredQueues<Job extends NewJob>(
  jobs: readonly Job[],
  rules: ReadonlyMap<string, QueueRule>,
): Job[] {
  return jobs.map((job) => {
    const rule = rules.get(job.name);
    const { limits, delayMs = 0 } = placedPermits(job, rule) ?? {};
    // A buffered call has already returned, so the store cannot refuse it.
    const scope = rule?.followsTenant && !job.isBuffered && { followsTenant: true };
    const runAt = job.runAt && { runAt: new Date(job.runAt.getTime() + delayMs) };
    return limits ? { ...job, ...runAt, ...scope, limits, delayMs: job.delayMs + delayMs } : job;
  });
}

/** Returns the key by which a store recognizes a repeated insert of this job, if the job has one. */
export function repeatKeyOf({ idempotencyKey, receipt }: NewJob): NewJob['idempotencyKey'] {
  return idempotencyKey ?? receipt;
}

/** The result of inserting one {@link NewJob}. */
export type Inserted =
  /** `announced` is set if the store has already sent the job's wakeup to the other nodes. */
  | {
      readonly outcome: 'created';
      readonly id: string;
      readonly replaced?: string;
      /** Set if the replaced job had limits, so another job may be able to start now. */
      readonly replacedLimited?: true;
      /** The job that `onConflict: 'interrupt'` has taken the key from while that job was running or had steps to undo. */
      readonly waitsFor?: string;
      /** Describes the cancel of that job. Absent if its undo had already begun. */
      readonly interrupted?: ControlledJob;
      readonly announced?: true;
      /** Set if `restore` has put the job into the dead letter, with this error. */
      readonly error?: string;
    }
  /**
   * An existing job is returned instead, because of the same idempotency key, `onConflict: 'return'` or `debounce`.
   * `mergedDueInMs` is set if a debounced job was merged into the existing job, and says when that job is now due.
   */
  | {
      readonly outcome: 'existing';
      readonly id: string;
      readonly mergedDueInMs?: number;
      /** The status of the existing job, unless that job has been deleted. */
      readonly status?: JobStatus;
      /** The name of the existing job, if an older release has bound the idempotency key to a job of another name. */
      readonly holderName?: string;
    }
  /**
   * A live job holds the business key. If `running` is true, only `onConflict: 'interrupt'` can replace that job.
   * With `otherName`, the idempotency key is held instead, under that job name.
   */
  | {
      readonly outcome: 'held';
      readonly holder?: string;
      readonly running: boolean;
      /** Names the key that another tenant holds. With `missing`, the job has no tenant, but needs one or has a tenant's key. */
      readonly tenantFault?: 'idempotencyKey' | 'businessKey' | 'missing';
      /** Set with `tenantFault` if a tenant asks for the key of a job whose tenant can only be in this encrypted metadata. */
      readonly unread?: { readonly id: string; readonly encrypted: string };
      readonly otherName?: string;
      /** The name of the job that holds the business key, if that name differs. No `onConflict` applies to such a job. */
      readonly holderName?: string;
    }
  /** The parent's claim is no longer held. */
  | { readonly outcome: 'fenced' }
  /** All live nodes of the lane have disabled the job's priority. `nodes` lists their ids. */
  | { readonly outcome: 'disabled'; readonly nodes: readonly string[] }
  /** The job is valid, but was not inserted because another job of the same call is `held` or `disabled`. */
  | { readonly outcome: 'left_out' };

/**
 * Takes the result that each job would have had if it were inserted alone, and applies the all-or-nothing rule. If a
 * job's key is taken (`held`), the jobs that would have been created or merged become `left_out`.
 */
export function allOrNothing(answers: readonly Inserted[]): readonly Inserted[] {
  if (!answers.some(({ outcome }) => outcome === 'held')) return answers;
  const createdIds = new Set(answers.flatMap((answer) => (answer.outcome === 'created' ? [answer.id] : [])));
  return answers.map((answer) =>
    'id' in answer && (createdIds.has(answer.id) || 'mergedDueInMs' in answer)
      ? { outcome: 'left_out' }
      : answer,
  );
}
