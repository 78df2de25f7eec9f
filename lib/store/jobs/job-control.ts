/**
 * Declares the queries, actions and results of `JobRecords`, which `client/` uses to read and change jobs.
 */
import type { BatchProgress } from '../../jobs/definition/batches.js';
import type { ShownAttributes } from '../../jobs/definition/job-attributes.js';
import type { ExecutionOutcome, JobStatus, TerminalJobStatus } from '../../jobs/job-status.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type { StepRecord } from '../steps/step-store.js';

/** A job as the store returns it. The job may be live, in the history or in the dead letter. */
export interface JobView extends ShownAttributes {
  readonly id: string;
  readonly name: string;
  readonly version: number;
  readonly status: JobStatus;
  readonly lane: string;
  readonly priority: PriorityRank;
  readonly payload: unknown;
  readonly result: unknown;
  /** What `resultGapsOf` finds in the text of the result. Parsing that text loses it. */
  readonly resultGaps?: string | undefined;
  readonly error: string | undefined;
  /** The last value of `ctx.progress`. The dashboard draws a bar for `{ done, total }`, or for a number up to 100. */
  readonly progress: unknown;
  /** The due time. For a workflow that waits, this is its earliest timer, or a date in the year 9999 if it has none. */
  readonly scheduledAt: Date;
  readonly createdAt: Date;
  /**
   * When the execution started. If a node prefetched the job, the store does not learn when it starts. This field then
   * stays undefined, and `executions` stays 0, until the outcome is saved.
   */
  readonly begunAt: Date | undefined;
  readonly endedAt: Date | undefined;
  /** The node that is running the job, or that ran it last. */
  readonly node: string | undefined;
  readonly executions: number;
  readonly failures: number;
  readonly crashes: number;
  readonly claimSeq: string;
  /**
   * True if a pause was requested while the job is running. The job is paused after the current execution, unless that
   * execution ends the job.
   */
  readonly pauseRequested: boolean;
  /** Only `StatisticsStore.search` must set this, because it leaves out the metadata that holds the tenant. */
  readonly tenant?: string;
  /** Why the job is waiting. Set for the status `waiting`, unless the job ended while it was being read. */
  readonly waitingFor?: WaitingFor | undefined;
  /**
   * Set if the job was canceled or has failed permanently, but must still run the compensations of its steps before it
   * ends.
   */
  readonly undoing?: true;
  /** Set if the job is held, because its handler does not fit its recorded steps. `error` names the step. */
  readonly held?: true;
  /** Says why some values are only placeholders. Ratchet's encryption sets this field, and stores never do. */
  readonly unreadable?: Error;
}

/** The reason why a job is `waiting`. Check `reason` first, because later releases may add more reasons. */
export type WaitingFor = WaitingForLimit | WaitingAtStep;

/**
 * The job's handler is suspended, for example in a sleep or until a signal arrives. It continues as soon as one entry
 * of `waits` ends. The fields of {@link WaitingForLimit} are `undefined` here.
 */
export interface WaitingAtStep extends Partial<Record<Exclude<keyof WaitingForLimit, 'reason'>, undefined>> {
  readonly reason: 'step';
  /**
   * Up to 100 things that the job is waiting for, oldest first. A call that can end in several ways, such as by a
   * signal or by a timeout, has one entry for each way.
   */
  readonly waits: readonly StepWait[];
}

/** One thing that a job waits for: a signal, a time, or the end of a batch. */
export interface StepWait {
  /**
   * The name that the handler gave to the wait, step or batch. For the retry of a compensation, the name is
   * `@undo <step>`.
   */
  readonly step: string;
  readonly signal?: string;
  /** The key of the signal, if it has one. */
  readonly key?: string;
  /** The tenant that must send the signal, if the signal is `perTenant`. */
  readonly tenant?: string;
  readonly until?: Date;
  readonly batchId?: string;
  /** Set if the step has failed and waits for a retry. `until` is the time of the next attempt. */
  readonly retry?: true;
}

/** Describes which limit keeps a job from starting, and which jobs are ahead of it. */
export interface WaitingForLimit {
  readonly reason: 'limit';
  /**
   * The name of the limit that holds the job back. If several limits do, this is the one that is expected to hold it
   * longest.
   */
  readonly limit: string;
  /** The tenant that `key` belongs to. Under a `perTenant` limit without keys, `key` is the tenant itself. */
  readonly tenant?: string;
  /** The job's key under this limit, or `undefined` if the setting that holds the job back has no keys. */
  readonly key: string | undefined;
  /**
   * Why the limit holds the job back:
   * - `paused`: the limit is paused until someone resumes it.
   * - `hold`: the limit or the key is on hold until the time in `until`.
   * - `breaker`: the circuit breaker is open. A trial job may start at `until`, or is running and listed in `behind`.
   * - `blocked`: a failed or paused job blocks the jobs of this key, because of `onFailure: 'hold'`.
   * - `rate`: the rate limit allows no more starts before `until`.
   * - `order`: earlier jobs of the same key are waiting too. If the first of them is not due yet, `until` is its due
   *   time.
   * - `concurrency`: all permits are taken. With `keptBy`, the first of those permits becomes free at `until` at the
   *   latest.
   * - `claim`: the limits allow the job to start, but no node has claimed it yet.
   *
   * If several causes apply, a paused limit comes first, then a blocked key, and then the cause whose `until` is latest.
   */
  readonly cause: 'paused' | 'hold' | 'breaker' | 'blocked' | 'rate' | 'order' | 'concurrency' | 'claim';
  /**
   * The ids of up to five jobs that this job waits for. They are either using the limit's capacity, or are queued ahead
   * of this job under the same key.
   */
  readonly behind: readonly string[];
  /**
   * The ids of up to five jobs that timed out or were canceled, but keep a permit because their handlers are still
   * running.
   */
  readonly keptBy?: readonly string[] | undefined;
  /**
   * Set for the cause `rate` if the rate has a `cost`. `needed` is this job's cost, and `used` is how much of `max` the recent
   * jobs have used. `until` is then the earliest time at which the job can start, unless a handler reports a lower cost.
   */
  readonly cost?: { readonly needed: number; readonly used: number; readonly max: number } | undefined;
  /** When the cause is expected to end, if that is known. See `cause`. */
  readonly until: Date | undefined;
}

/** One execution of a job, either running or finished. */
export interface ExecutionView {
  readonly jobId: string;
  readonly claimSeq: string;
  readonly number: number;
  readonly node: string | undefined;
  readonly outcome: ExecutionOutcome | 'running';
  readonly error: string | undefined;
  /**
   * When the execution started. Undefined if the node died while the job was claimed ahead (buffered), so that the job
   * may or may not have started.
   */
  readonly beganAt: Date | undefined;
  readonly endedAt: Date | undefined;
  /** The outcome that the worker reported after this execution had already been closed, for example by a timeout. */
  readonly lateOutcome: string | undefined;
  readonly lateError: string | undefined;
  readonly lateAt: Date | undefined;
  /** Set if an error cannot be decrypted, and is the placeholder `"[encrypted]"`. See `JobInfo.unreadable`. */
  readonly unreadable?: Error;
}

/** The result of canceling one job. */
export type Canceled =
  /** The job was not running. `limited` is set if the job had limits, so another job may be able to start now. */
  | {
      readonly outcome: 'canceled';
      readonly tenant?: string;
      readonly lane: string;
      readonly name: string;
      readonly limited?: true;
      /** Set if the job must first run the compensations of its steps. It then ends as canceled. */
      readonly undoing?: true;
    }
  /**
   * The job was running, so its node must be notified. The store also reports the cancel in the reply to that node's
   * next heartbeat. `claimSeq` identifies the canceled claim.
   */
  | {
      readonly outcome: 'canceled_running';
      readonly tenant?: string;
      readonly lane: string;
      readonly name: string;
      readonly claimSeq: string;
      readonly node: string | undefined;
      readonly limited?: true;
      /** Set if the job must first run the compensations of its steps. It then ends as canceled. */
      readonly undoing?: true;
    }
  | { readonly outcome: 'ended'; readonly status: JobStatus }
  | { readonly outcome: 'not_found' };

/** The result of redriving one job. `held` means that a live job (`holder`) has the same business key. */
export type Redriven =
  | {
      readonly outcome: 'redriven';
      readonly lane: string;
      readonly priority: PriorityRank;
      readonly limited?: true;
    }
  | { readonly outcome: 'not_failed'; readonly status: JobStatus }
  | { readonly outcome: 'held'; readonly holder: string | undefined; readonly businessKey: string }
  | { readonly outcome: 'not_found' };

/**
 * A filter for jobs. A job must match all conditions, and an empty query matches every job. A list matches if any of
 * its values matches, except for `tags`: a job must have all of the tags.
 */
export interface JobQuery {
  readonly ids?: readonly string[];
  readonly statuses?: readonly JobStatus[];
  /** Matches the jobs whose `executions` is 0. Only sent with `statuses`, and to stores with the feature `started`. */
  readonly started?: false;
  /** Matches the jobs whose view has `held`. Only sent with `statuses`. */
  readonly held?: true;
  /** Matches the jobs whose error contains this text, which names a step. Only sent with `held`. */
  readonly heldText?: string;
  readonly names?: readonly string[];
  /** `version` and `nodes` match the fields `version` and `node` of the job's view. */
  readonly version?: number;
  readonly nodes?: readonly string[];
  readonly lanes?: readonly string[];
  readonly priorities?: readonly PriorityRank[];
  /** Matches the jobs whose extras have this `tenant`. Only sent to stores with the feature `tenants`. */
  readonly tenant?: string;
  readonly tags?: readonly string[];
  /**
   * Matches the jobs whose extras have no `inheritedTags`, and that have one of the `names` if those are given. With `tags`,
   * a job must match only one of the two conditions. Only sent in reads, and only to stores with `addTags`.
   */
  readonly untagged?: Pick<JobQuery, 'names'>;
  readonly businessKeys?: readonly string[];
  /** Makes `businessKeys` also match the keys of `perTenant` jobs, whatever their tenant. The condition `tenant` implies this. */
  readonly hasScopedKeys?: true;
  readonly parentId?: string;
  /** Matches the jobs of this batch. Only sent to stores with the feature `steps`. */
  readonly batchId?: string;
  /** Matches failed jobs in these error groups. Only sent to stores with the feature `errorGroups`. */
  readonly errorGroups?: readonly string[];
  /**
   * Matches live and failed jobs that are under the limit with this name. Jobs in the history never match, because
   * their limits are not stored. Only sent to stores with the feature `limits`.
   */
  readonly limit?: string;
  /** Matches jobs with this concurrency key or rate key. Only used together with `limit`. */
  readonly limitKey?: string;
  /** The time ranges include `from` and exclude `until`. A live job never matches `ended`. */
  readonly created?: TimeRange;
  readonly scheduled?: TimeRange;
  readonly ended?: TimeRange;
}

/** Narrows a query to the caller's tenant, if there is one. A query that names another tenant then matches no job. */
export function ofTenant(tenant: string | undefined, query: JobQuery): JobQuery {
  if (tenant === undefined) return query;
  return (query.tenant ?? tenant) === tenant ? { ...query, tenant } : { ...query, tenant, ids: [] };
}

/** Makes the condition `businessKeys` match the keys of every tenant. */
export function inAnyScope(query: JobQuery): JobQuery {
  return query.businessKeys ? { ...query, hasScopedKeys: true } : query;
}

export interface TimeRange {
  readonly from?: Date;
  readonly until?: Date;
}

/** Selects one page of `JobRecords.find`, which returns the newest ids first. */
export interface PageRequest {
  /** The maximum number of jobs to return. */
  readonly limit: number;
  /** The last id of the previous page. */
  readonly before?: string;
}

/**
 * One page of jobs. If the jobs are large, the page may be shorter than requested, but it has at least one job if any
 * is left.
 */
export interface FoundJobs {
  readonly jobs: readonly JobView[];
  /** True if more matching jobs follow this page. */
  readonly more: boolean;
}

/**
 * The actions that treat jobs with steps differently from other jobs.
 *
 * @inline
 */
export type WorkflowAction = 'cancel' | 'redrive' | 'reschedule';

/**
 * An action that can be applied to many jobs at once. Each action applies only to certain statuses, which `ACTS_ON`
 * lists.
 */
export type ControlAction =
  /**
   * With `abandon`, the jobs end immediately. The compensations of their steps are skipped, or stopped if they have
   * already started.
   */
  | { readonly kind: 'cancel'; readonly abandon?: boolean }
  /** A running job is not interrupted. It is paused after its current execution, unless that execution ends the job. */
  | { readonly kind: 'pause' }
  /** Resumes paused jobs, and withdraws the pause request of running jobs. */
  | { readonly kind: 'resume' }
  | { readonly kind: 'redrive' }
  /**
   * Changes the due time of pending and paused jobs, and of the retries of their steps. `runAt` takes precedence over
   * `delayMs`. A due job keeps its time if the new time is later but not in the future. A suspended job is left out,
   * unless one of its steps waits for a retry.
   */
  | { readonly kind: 'reschedule'; readonly delayMs: number; readonly runAt?: Date }
  /**
   * Sets the lane, the priority or both. A job that already has those values is matched, but not changed. Only sent to
   * stores with the feature `move`.
   */
  | { readonly kind: 'move'; readonly lane?: string; readonly priority?: PriorityRank };

export type Move = Extract<ControlAction, { readonly kind: 'move' }>;

/** True if the job already has the lane and the priority that the move sets. */
export function isMoved(job: Pick<JobView, 'lane' | 'priority'>, { lane, priority }: Move): boolean {
  return job.lane === (lane ?? job.lane) && job.priority === (priority ?? job.priority);
}

/** The cursor of a bulk action. The engine passes it from one call of `JobRecords.control` to the next. */
export interface ControlCursor {
  /** The id of the last job that was scanned. */
  readonly after: string;
  /**
   * The time at which the bulk action began, in the database's own text format. The action ignores jobs that were
   * created after this time, so that it always finishes. A `redrive` ignores jobs that failed after this time. Jobs
   * that the query names by id are never ignored.
   */
  readonly asOf: string;
  /**
   * For `redrive`, the parent jobs that are postponed until their children have been redriven. `depth` orders them: a
   * child has a greater depth than its parent.
   */
  readonly deferred?: readonly { readonly id: string; readonly depth: number }[];
  /** True if the scan is complete, and only the `deferred` jobs are left. */
  readonly isScanned?: boolean;
}

/** A job that a bulk action has changed, with the lane and the priority that it has afterwards. */
export interface ControlledJob {
  readonly id: string;
  readonly tenant?: string;
  readonly name: string;
  readonly lane: string;
  readonly priority: PriorityRank;
  /**
   * Set if the job was running. It identifies the claim that was canceled, or whose pause request was set or withdrawn.
   */
  readonly claimSeq?: string;
  /** Set if the job has limits, so the change may affect when other jobs can start. */
  readonly limited?: true;
  /** Set if the job must first run the compensations of its steps. It then ends as canceled. */
  readonly undoing?: true;
}

/** The result of one call of `JobRecords.control`. */
export interface ControlStep {
  /** The number of jobs in this call that matched the query and had a status to which the action applies. */
  readonly matched: number;
  /**
   * The jobs that were changed. A matched job is missing here if its status changed in the meantime, or if another
   * session kept it locked for too long. For `redrive`, a job is also missing if a live job holds its business key.
   */
  readonly changed: readonly ControlledJob[];
  /**
   * For `redrive`, the number of matched jobs that were skipped, because their parent job's steps have already
   * been reversed by compensations, or because they are `superseded`. For `reschedule`, the number of suspended jobs.
   */
  readonly leftOut?: number;
  /** How many of the jobs in `leftOut` are debounced, owe no undo, and have a later job of their key that is live or has succeeded. */
  readonly superseded?: number;
  /** The cursor for the next call, or `undefined` if the bulk action is complete. */
  readonly next: ControlCursor | undefined;
  /**
   * Set if the call failed after it may have changed some jobs. `changed` then lists the jobs that certainly changed. A
   * call that fails before it changes anything rejects instead.
   */
  readonly failure?: { readonly cause: unknown };
}

/**
 * A failed job that has steps.
 *
 * @inline
 */
export interface FailedWorkflow {
  readonly id: string;
  /** The key as it is stored. */
  readonly businessKey?: string | undefined;
  /** All records of the job. Only batches and the note `@escaped` need their `value`. */
  readonly records: readonly Pick<StepRecord, 'name' | 'no' | 'kind' | 'state' | 'value' | 'compensates'>[];
  /**
   * The current state of each batch whose record has failed. `maxFailures` is -1 if the batch was stopped before all of
   * its jobs were enqueued, because that batch can never succeed.
   */
  readonly batches: readonly (BatchProgress & { readonly maxFailures?: number | undefined })[];
}

/** @inline */
export interface WorkflowPage {
  /** The `next` of the previous page. */
  readonly after?: string | undefined;
  /** If true, only the jobs are listed that have the record of a failed batch. */
  readonly onlyParents?: boolean | undefined;
  /** If true, `onlyParents` also lists the jobs with the note `@started`, or with a note that starts with `@once `. */
  readonly alsoOnce?: boolean | undefined;
}

/** @inline */
export interface FailedWorkflows {
  readonly workflows: readonly FailedWorkflow[];
  /** Undefined on the last page. An earlier page can be empty. */
  readonly next: string | undefined;
}

/**
 * The jobs of one batch that are failed now.
 *
 * @inline
 */
export interface FailedInBatch {
  readonly batchId: string;
  readonly count: number;
  /** Lists the jobs, unless there are more than `maxIds`. */
  readonly ids?: readonly string[] | undefined;
}

/** The result of one call of `JobRecords.discard`. */
export interface DiscardStep extends Pick<ControlStep, 'next' | 'failure'> {
  /** The number of ended jobs in this call that matched the query. */
  readonly matched: number;
  /** The number of matched jobs that were deleted. A failure job counts only if it matches the query itself. */
  readonly deleted: number;
  /** The number of matched jobs that were kept, because a batch, a parent job or a failure handler needs them. */
  readonly leftOut: number;
  /** Set if a deleted job may have blocked an ordered queue, so that other jobs can start now. */
  readonly limited?: true;
}

/** Describes how a job ended, for callers that await its result. */
export interface EndedJob {
  readonly id: string;
  readonly name: string;
  readonly status: TerminalJobStatus;
  /** The last progress value. Only set for a job that is being watched. */
  readonly progress?: unknown;
  /** The result, parsed from JSON. Only set if the job succeeded. */
  readonly result: unknown;
  /** What `resultGapsOf` finds in the text of the result. Parsing that text loses it. */
  readonly resultGaps?: string | undefined;
  readonly error: string | undefined;
  readonly executions: number;
  readonly failures: number;
  readonly crashes: number;
  /** Says why some values are only placeholders. Ratchet's encryption sets this field, and stores never do. */
  readonly unreadable?: Error;
}

export interface EndedAnswer {
  readonly ended: readonly EndedJob[];
  /**
   * The ids of ended jobs whose results did not fit into this reply. The engine asks for them again. Must be empty if
   * `ended` is empty.
   */
  readonly postponed: readonly string[];
  /**
   * The ids that are not live, not in the history and not in the dead letter. Such a job was never committed, kept no
   * history, or has been deleted.
   */
  readonly absent: readonly string[];
}

/** Narrows a query to the statuses that an action applies to. */
export function narrowedTo(statuses: readonly JobStatus[], query: JobQuery): JobQuery {
  return { ...query, statuses: statuses.filter((status) => query.statuses?.includes(status) ?? true) };
}
