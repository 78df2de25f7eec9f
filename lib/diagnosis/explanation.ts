/**
 * The types that `JobScheduler.explain` and `JobScheduler.diagnose` return.
 * Reasons, codes and data are stable, so programs can rely on them. Sentences are written for people and may change.
 */
import type { RowHolder } from '../errors/control-errors.js';
import type { JobStatus } from '../jobs/job-status.js';
import type { JobPriority } from '../jobs/definition/priority.js';
import type { StepWait, WaitingForLimit } from '../store/jobs/job-control.js';
import type { WaitCycle } from '../store/steps/wait-graph.js';

/**
 * The last node that had the job's handler. Both fields are absent if no node has had the handler in the last 30 days.
 */
interface LastHandler {
  readonly lastNode?: string | undefined;
  readonly lastSeenAt?: Date | undefined;
}

interface Delay {
  readonly dueAt: Date;
  readonly dueInMs: number;
  /** The reason that would keep the job from running if it were due now. */
  readonly obstacle?: keyof ObstacleData | undefined;
}

interface AtStep extends Pick<Delay, 'obstacle'> {
  /**
   * The name of the step at which the job is waiting. If there are several, this is the one that `sentence` describes.
   * The reason names a retry first, then a batch, a signal and a time.
   */
  readonly step: string;
  /** When the job started to wait at `step`, if the store knows the time. */
  readonly since?: Date | undefined;
  /**
   * Everything that the job is currently waiting for, such as signals and timers. The same list is in the job's
   * `waitingFor`.
   */
  readonly waits: readonly StepWait[];
}

interface InStep {
  /** The step that is running, once it has run for about a second. Of several parallel steps, this is the oldest. */
  readonly step?: string | undefined;
  /** When the first attempt of `step` began. */
  readonly stepBeganAt?: Date | undefined;
}

interface End {
  readonly endedAt: Date;
  readonly node?: string | undefined;
  readonly executions: number;
}

/**
 * The reasons that block all jobs with the same name, version, lane and priority, such as a missing handler. `diagnose`
 * also uses these names as the codes of its findings.
 */
export interface ObstacleData {
  lane_paused: { lane: string; pausedAt: Date };
  no_node: LastHandler;
  no_handler: LastHandler & { name: string };
  /**
   * No live node has a handler for the job's version. With `lacksFeatures`, the version is supported, but the
   * nodes lack a module option: `context-option` stands for `context`, and `tenant-option` for `context.tenant`.
   */
  version_too_new: {
    name: string;
    version: number;
    newestVersion: number;
    lacksFeatures?: readonly string[];
  };
  node_drained: { lane: string; nodes: readonly string[] };
  priority_disabled: { lane: string; priority: JobPriority; nodes: readonly string[] };
  lane_unserved: { lane: string };
}

/**
 * Maps each reason to the data that comes with it. Later releases may add reasons.
 *
 * @inline
 */
export interface ReasonData extends ObstacleData {
  not_found: object;
  /**
   * The job is in the spool. With `spool.instance`, `entryId` is the id of the job in that instance that moves this job.
   * `error` is set if the move has failed permanently.
   */
  spooled: { instance?: string; entryId?: string; since?: Date; error?: string };
  succeeded: End;
  failed: End & {
    error?: string | undefined;
    failures: number;
    crashes: number;
    undoFailed?: true;
    /** Set if the job has compensations that have not run. */
    undoOwed?: true;
    /** The failed job above this job of a batch. Redrive that job instead, because its redrive covers this job. */
    failedParentId?: string | undefined;
    /** Set if a batch would fail again after a redrive, for example because some of its jobs were canceled. */
    failsAgain?: true | undefined;
  };
  /** `error` is set if the handler called `ctx.cancel`, and holds the reason. */
  canceled: End & { error?: string | undefined };
  paused: { dueAt: Date };
  /** No live node declares the `@Recurring` schedule that has created the job. */
  schedule_dormant: { schedule: string; dueAt: Date };
  node_lost: { node?: string | undefined };
  node_silent: { node: string; silentMs: number };
  /** `runningMs` is absent if the node claimed the job in advance and has not yet reported that the job started. */
  running: InStep & {
    node: string;
    runningMs?: number | undefined;
    execution: number;
    pauseRequested: boolean;
  };
  /**
   * The job waits for a signal. `until` is when the wait times out. If `removedBefore` is set, signals that were sent
   * before that time have been deleted, so the job may have missed its signal.
   */
  signal: AtStep & {
    signal: string;
    key?: string | undefined;
    until?: Date | undefined;
    removedBefore?: Date | undefined;
    /** A signal that the wait named `step` ignores, because the signal was sent before the job was enqueued. */
    earlySignal?: { step: string; signal: string; key: string; sentAt: Date } | undefined;
  };
  sleeping: AtStep & { until: Date };
  step_retry: AtStep & { until: Date; error?: string | undefined; failures?: number | undefined };
  /** The job waits for a batch of jobs. All counts except `total` are capped at 1000. */
  batch: AtStep & {
    batchId: string;
    /** The job of a `ctx.call`, or the only job of the batch, while that job has not ended. */
    childId?: string | undefined;
    counts?: { total: number; live: number; failed: number; canceled: number } | undefined;
    /** Set if the batch can never finish because of a deadlock. Lists the jobs that are waiting for each other. */
    cycle?: WaitCycle | undefined;
  };
  /**
   * The job is running the compensations of its steps. `error` is the error that failed the job. `meanwhile` says what
   * the compensations are doing now, in the form of another reason, such as `running` or `step_retry`.
   */
  undoing: InStep & {
    after?: 'cancel' | 'failure' | undefined;
    error?: string | undefined;
    since?: Date | undefined;
    meanwhile: Reason;
  };
  backoff: Delay & { error?: string | undefined; failures: number };
  crashed: Delay & { node?: string | undefined; crashes: number };
  snoozed: Delay;
  /**
   * The job was snoozed, because its error asked to try again later. `since` is the time of the first of these
   * consecutive snoozes, if the store knows it.
   */
  service_down: Delay & { error?: string | undefined; since?: Date | undefined };
  /**
   * The job was postponed, because the database or the app's database client failed. `since` is the time of the first
   * of these consecutive delays, if the store knows it.
   */
  database_fault: Delay & { error: string; since?: Date | undefined };
  /**
   * The job was postponed, because its node lacks an encryption key or cannot use the KMS. `since` is the time of the
   * first of these consecutive delays, if the store knows it.
   */
  key_unavailable: Delay & { error: string; since?: Date | undefined };
  /**
   * The job is held, because its handler does not reach the recorded `step`. The job fails 24 hours after `since`.
   */
  steps_changed: Delay & { step: string; error: string; since?: Date | undefined };
  /** `debounceKey` is set if the job is debounced, so that further calls with this key are merged into it. */
  not_due: Delay & { debounceKey?: string };
  /**
   * A limit holds the job back. The data is the same as in the job's `waitingFor`. A job whose limits would let it
   * start gets another reason.
   */
  limit: Omit<WaitingForLimit, 'reason'> & { cycle?: WaitCycle | undefined };
  /**
   * The job waits for the job that it has replaced with `onConflict: 'interrupt'`: for that job's handler until `until` at the
   * latest, or for its undo.
   */
  predecessor: { predecessorId: string; stage: 'handler' | 'undo' | 'undo_failed'; until?: Date | undefined };
  row_locked: { holder: RowHolder };
  node_stalled: { nodes: readonly string[] };
  /** These nodes take no jobs of this name, because too many of its handlers hang. */
  handlers_hung: { name: string; nodes: readonly string[] };
  /**
   * All slots are in use. `hung` is the number of slots held by handlers that still run after a cancel or timeout.
   * `ahead` is the number of due jobs before this job in its lane. It is capped at 1000, and leaves out jobs with limits.
   */
  slots_full: { lane: string; nodes: readonly string[]; hung: number; ahead?: number | undefined };
  isolated: { crashes: number };
  queued: { nodes: readonly string[]; waitedMs: number; ahead?: number | undefined };
}

/** The name of a reason that `JobScheduler.explain` can return. */
export type Reason = keyof ReasonData;

/**
 * An {@link Explanation} without the job's `id` and `status`.
 *
 * @inline
 */
export type Because<R extends Reason = Reason> = {
  [One in R]: Readonly<ReasonData[One]> & {
    readonly reason: One;
    /** The explanation in words. The text may change between releases, so do not parse it. */
    readonly sentence: string;
    /** How to fix the problem. Absent if there is nothing to do. */
    readonly fix?: string | undefined;
  };
}[R];

/** Explains the current state of a job, such as why it is not running. Check `reason` to narrow the type. */
export type Explanation = Because & {
  readonly id: string;
  readonly status?: JobStatus;
  /** The job's tenant. Absent if the job has none. */
  readonly tenant?: string;
  /** For a job with `expiresIn` that waits to start, the time after which it fails instead. */
  readonly expiresAt?: Date;
  /** For a fork, the original and the first step that ran again. */
  readonly forkedFrom?: { readonly id: string; readonly step: string };
  /** The number of signals of `signalOrStart` that no job of this job's business key has received yet. Absent if there are none. */
  readonly unreadSignals?: number;
  /** The id of the job's successor, if the handler has called `ctx.continue`. */
  readonly continuedAs?: string;
};

export {
  type Finding,
  FINDING_CODES,
  type FindingCode,
  type FindingDraft,
} from '../store/findings/finding.js';
