/** What `JobScheduler.explain` and `JobScheduler.diagnose` answer. Reasons, codes and data are stable; sentences are for people. */
import type { RowHolder } from '../../errors/control-errors.js';
import type { JobStatus } from '../../jobs/job-status.js';
import type { JobPriority } from '../../jobs/priority.js';
import type { StepWait, WaitingForLimit } from '../../store/job-control.js';
import type { WaitCycle } from '../../store/wait-graph.js';

/** Absent when no node has had the handler in the last 30 days. */
interface LastHandler {
  readonly lastNode?: string | undefined;
  readonly lastSeenAt?: Date | undefined;
}

interface Delay {
  readonly dueAt: Date;
  readonly dueInMs: number;
  /** What would keep it from running if it were due now. */
  readonly obstacle?: keyof ObstacleData | undefined;
}

interface AtStep extends Pick<Delay, 'obstacle'> {
  /** The wait that the sentence tells of, and since when, where the store knows it. */
  readonly step: string;
  readonly since?: Date | undefined;
  /** All, as in `waitingFor` of the job. */
  readonly waits: readonly StepWait[];
}

interface End {
  readonly endedAt: Date;
  readonly node?: string | undefined;
  readonly executions: number;
}

/** The reasons that hold for all jobs of one name, version, lane and priority. Each is also the code of a finding. */
export interface ObstacleData {
  lane_paused: { lane: string; pausedAt: Date };
  no_node: LastHandler;
  no_handler: LastHandler & { name: string };
  /** `lacksSteps`: the version would do, but the job has recorded steps that the nodes' release cannot run. */
  version_too_new: { name: string; version: number; newestVersion: number; lacksSteps?: true };
  node_drained: { lane: string; nodes: readonly string[] };
  priority_disabled: { lane: string; priority: JobPriority; nodes: readonly string[] };
  lane_unserved: { lane: string };
}

/** Each reason, with the data that comes with it. Later releases add more. */
export interface ReasonData extends ObstacleData {
  not_found: object;
  succeeded: End;
  failed: End & { error?: string | undefined; failures: number; crashes: number; undoFailed?: true };
  canceled: End;
  paused: { dueAt: Date };
  node_lost: { node?: string | undefined };
  node_silent: { node: string; silentMs: number };
  /** No `runningMs`: it was claimed ahead, and its node has not told yet when it began. */
  running: { node: string; runningMs?: number | undefined; execution: number; pauseRequested: boolean };
  /** `until`: its timeout. `removedBefore`: signals that were sent before then would count, and are no longer kept. */
  signal: AtStep & {
    signal: string;
    key?: string | undefined;
    until?: Date | undefined;
    removedBefore?: Date | undefined;
  };
  sleeping: AtStep & { until: Date };
  step_retry: AtStep & { until: Date; error?: string | undefined; failures?: number | undefined };
  /** All counts but `total` stop at 1000. */
  batch: AtStep & {
    batchId: string;
    counts?: { total: number; live: number; failed: number; canceled: number } | undefined;
    /** The jobs that wait for each other, if this wait can never end because of them. */
    cycle?: WaitCycle | undefined;
  };
  /** `meanwhile`: the reason that it would have otherwise, such as `running` or `step_retry`. `error`: what failed the job. */
  undoing: {
    after?: 'cancel' | 'failure' | undefined;
    error?: string | undefined;
    since?: Date | undefined;
    meanwhile: Reason;
  };
  backoff: Delay & { error?: string | undefined; failures: number };
  crashed: Delay & { node?: string | undefined; crashes: number };
  snoozed: Delay;
  /** Snoozed by an error that says so. `since`: the first of these snoozes in a row, where the store knows it. */
  service_down: Delay & { error?: string | undefined; since?: Date | undefined };
  /** Postponed because the database or the app's client failed. `since`: the first of these pauses in a row, where the store knows it. */
  database_fault: Delay & { error: string; since?: Date | undefined };
  not_due: Delay;
  /** As `waitingFor` of the job. A job whose limits have room has one of the reasons below. */
  limit: Omit<WaitingForLimit, 'reason'> & { cycle?: WaitCycle | undefined };
  row_locked: { holder: RowHolder };
  node_stalled: { nodes: readonly string[] };
  /** `hung`: slots held by handlers that were canceled or timed out. `ahead` stops at 1000. */
  slots_full: { lane: string; nodes: readonly string[]; hung: number; ahead?: number | undefined };
  isolated: { crashes: number };
  queued: { nodes: readonly string[]; waitedMs: number; ahead?: number | undefined };
}

export type Reason = keyof ReasonData;

/** An {@link Explanation} without its job. */
export type Because<R extends Reason = Reason> = {
  [One in R]: Readonly<ReasonData[One]> & {
    readonly reason: One;
    readonly sentence: string;
    /** What to do about it; absent when there is nothing to do. */
    readonly mend?: string | undefined;
  };
}[R];

/** Why a job is where it is. Narrow it by `reason`. */
export type Explanation = Because & { readonly id: string; readonly status?: JobStatus };

export { type Finding, FINDING_CODES, type FindingCode } from '../../store/findings/finding.js';
