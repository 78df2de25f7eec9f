/** Questions about jobs, what is done to jobs, and what comes of it: parts of the port `JobStore`. */
import type { ShownAttributes } from '../jobs/job-attributes.js';
import type { ExecutionOutcome, JobStatus, TerminalJobStatus } from '../jobs/job-status.js';
import type { PriorityRank } from '../jobs/priority.js';

/** A job as people ask for it: live, finished, or in the dead letter. */
export interface JobView extends ShownAttributes {
  readonly id: string;
  readonly name: string;
  readonly version: number;
  readonly status: JobStatus;
  readonly lane: string;
  readonly priority: PriorityRank;
  readonly payload: unknown;
  readonly result: unknown;
  readonly error: string | undefined;
  readonly progress: unknown;
  readonly scheduledAt: Date;
  readonly createdAt: Date;
  /** Of a job that was claimed ahead it is known only with its outcome, and `executions` is 0 until then. */
  readonly begunAt: Date | undefined;
  readonly endedAt: Date | undefined;
  /** The node that runs it now, or ran it last. */
  readonly node: string | undefined;
  readonly executions: number;
  readonly failures: number;
  readonly crashes: number;
  readonly claimSeq: string;
  /** It runs, and is paused when this execution ends without ending the job. */
  readonly pauseRequested: boolean;
  /** Of a job that is `waiting`, unless it has ended while it was being read. */
  readonly waitingFor?: WaitingFor | undefined;
  /** It was canceled or has failed for good, and stays live until its steps are undone. */
  readonly undoing?: true;
}

/** What a job waits for. Look at `reason` first: there may be others in later releases. */
export type WaitingFor = WaitingForLimit | WaitingAtStep;

/** Its handler has left at a wait, and goes on with the first of `waits` that ends. It has none of the fields of a limit. */
export interface WaitingAtStep extends Partial<Record<Exclude<keyof WaitingForLimit, 'reason'>, undefined>> {
  readonly reason: 'step';
  /** In the order in which they began, up to 100. A wait for several things, or with a timeout, has an entry for each. */
  readonly waits: readonly StepWait[];
}

/** A signal, a time, or the end of a batch. */
export interface StepWait {
  /** The name that the handler gave to the wait, step or batch; `@undo <step>` for the retry of a compensation. */
  readonly step: string;
  readonly signal?: string;
  /** Of the signal, if it has one. */
  readonly key?: string;
  readonly until?: Date;
  readonly batchId?: string;
  /** The step has failed, and `until` is its next attempt. */
  readonly retry?: true;
}

/** Which limit holds a job back, and behind whom. */
export interface WaitingForLimit {
  readonly reason: 'limit';
  /** The one that holds it back; of several, the one that will for longest, as far as that is known. */
  readonly limit: string;
  /** The job's key there. Undefined: the limit is the same for all jobs. */
  readonly key: string | undefined;
  /**
   * - `paused`, `hold`: somebody has stopped the limit, for good or `until` a time.
   * - `blocked`: a failed or paused job holds its line, by `onFailure: 'hold'`.
   * - `rate`: the starts of the window are used up `until` a time.
   * - `order`: earlier jobs of its key wait too; `until` the first of them is due, if it is not.
   * - `concurrency`: all permits are taken; `until` the first one of `keptBy` ends at the latest.
   * - `claim`: its limits have room, and no node has taken it yet.
   */
  readonly cause: 'paused' | 'hold' | 'blocked' | 'rate' | 'order' | 'concurrency' | 'claim';
  /** Ids of up to five jobs that are in its way: those that hold the turn, or stand first in its line. */
  readonly behind: readonly string[];
  /** Ids of up to five jobs that have timed out or were canceled, and keep a permit because their handlers are still running. */
  readonly keptBy?: readonly string[] | undefined;
  readonly until: Date | undefined;
}

/** One attempt, from the uniting view. */
export interface ExecutionView {
  readonly jobId: string;
  readonly claimSeq: string;
  readonly number: number;
  readonly node: string | undefined;
  readonly outcome: ExecutionOutcome | 'running';
  readonly error: string | undefined;
  /** Undefined: its node died with the job claimed ahead, so that it may or may not have begun. */
  readonly beganAt: Date | undefined;
  readonly endedAt: Date | undefined;
  readonly lateOutcome: string | undefined;
  readonly lateError: string | undefined;
  readonly lateAt: Date | undefined;
}

export type Canceled =
  /** `limited`: it had limits, so that another job may start now. */
  | {
      readonly outcome: 'canceled';
      readonly lane: string;
      readonly name: string;
      readonly limited?: true;
      /** It stays live, and ends as canceled once its steps are undone. */
      readonly undoing?: true;
    }
  /** It was running: its owner must hear of it (a notice row was left too). `claimSeq` is the claim that was cut off. */
  | {
      readonly outcome: 'canceled_running';
      readonly lane: string;
      readonly name: string;
      readonly claimSeq: string;
      readonly node: string | undefined;
      readonly limited?: true;
      /** It stays live, and ends as canceled once its steps are undone. */
      readonly undoing?: true;
    }
  | { readonly outcome: 'ended'; readonly status: JobStatus }
  | { readonly outcome: 'not_found' };

export type Redriven =
  | { readonly outcome: 'redriven'; readonly lane: string; readonly priority: PriorityRank }
  | { readonly outcome: 'not_failed'; readonly status: JobStatus }
  | { readonly outcome: 'held'; readonly holder: string | undefined; readonly businessKey: string }
  | { readonly outcome: 'not_found' };

/** Conditions on jobs, all of which must hold; none is every job. Lists are alternatives, except `tags`, of which a job has all. */
export interface JobQuery {
  readonly ids?: readonly string[];
  readonly statuses?: readonly JobStatus[];
  readonly names?: readonly string[];
  readonly lanes?: readonly string[];
  readonly priorities?: readonly PriorityRank[];
  readonly tags?: readonly string[];
  readonly businessKeys?: readonly string[];
  readonly parentId?: string;
  /** For stores with the feature `steps`. */
  readonly batchId?: string;
  /** Only failed jobs have one. For stores with the feature of that name. */
  readonly errorGroups?: readonly string[];
  /** Live and failed jobs with a turn at this limit; history keeps no turns. For stores with the feature `limits`. */
  readonly limit?: string;
  /** Only with `limit`: their key there, that of its concurrency or of its rate. */
  readonly limitKey?: string;
  /** Half-open: from ≤ time < until. A live job has not ended. */
  readonly created?: TimeRange;
  readonly scheduled?: TimeRange;
  readonly ended?: TimeRange;
}

export interface TimeRange {
  readonly from?: Date;
  readonly until?: Date;
}

/** A page of {@link JobStore.find}: newest ids first. */
export interface PageRequest {
  /** At most so many jobs. */
  readonly limit: number;
  /** The last id of the page before. */
  readonly before?: string;
}

/** A page. It has fewer jobs than were asked for when they are large, but one at least if any is left. */
export interface FoundJobs {
  readonly jobs: readonly JobView[];
  /** Others come behind these. */
  readonly more: boolean;
}

/** What may be done to many jobs. `ACTS_ON` lists the statuses that each action applies to. */
export type ControlAction =
  /** `abandon`: they end at once, also those that are owed an undo or are in one. */
  | { readonly kind: 'cancel'; readonly abandon?: boolean }
  /** A running job is marked, and paused when its execution gives it back. */
  | { readonly kind: 'pause' }
  /** Also takes back the mark of a running one. */
  | { readonly kind: 'resume' }
  | { readonly kind: 'redrive' }
  /** Pending and paused jobs. `runAt` wins over `delayMs`. */
  | { readonly kind: 'reschedule'; readonly delayMs: number; readonly runAt?: Date };

/** How far a {@link JobStore.control} has come. */
export interface ControlPlace {
  /** The last id that was looked at. */
  readonly after: string;
  /**
   * The database's text of the moment when it began: what came into being (`redrive`: failed) later is left alone, so that it
   * ends. Does not count for jobs that the query names by their ids.
   */
  readonly asOf: string;
  /** `redrive`: parents that come last, after their children. `depth` is greater for a job that is below another. */
  readonly deferred?: readonly { readonly id: string; readonly depth: number }[];
  /** Only the `deferred` jobs are left. */
  readonly isScanned?: boolean;
}

export interface ControlledJob {
  readonly id: string;
  readonly name: string;
  readonly lane: string;
  readonly priority: PriorityRank;
  /** The claim that was cut off (`cancel`) or marked (`pause`, `resume`): the job was running. */
  readonly claimSeq?: string;
  /** It has limits, so that other jobs may depend on what was done to it. */
  readonly limited?: true;
  /** It stays live, and ends as canceled once its steps are undone. */
  readonly undoing?: true;
}

/** What one step of {@link JobStore.control} did. */
export interface ControlStep {
  /** Jobs of this step that the query means and the action could act on. */
  readonly matched: number;
  /**
   * Those that it changed. The others changed before their turn, stayed locked by somebody for longer than a step waits, or
   * (`redrive`) have a business key that a live job holds.
   */
  readonly changed: readonly ControlledJob[];
  /** `redrive`: how many of the matched jobs were not changed because their parent was undone. */
  readonly leftOut?: number;
  /** `undefined`: that was the last step. */
  readonly next: ControlPlace | undefined;
  /**
   * It failed with this after it had changed some, or may have: `changed` are those for certain. A step that fails before that
   * rejects.
   */
  readonly failure?: { readonly cause: unknown };
}

/** How a job ended, for those who await it. */
export interface EndedJob {
  readonly id: string;
  readonly name: string;
  readonly status: TerminalJobStatus;
  /** Of a job that is watched. */
  readonly progress?: unknown;
  /** Parsed JSON; `succeeded` only. */
  readonly result: unknown;
  readonly error: string | undefined;
  readonly executions: number;
  readonly failures: number;
  readonly crashes: number;
}

export interface EndedAnswer {
  readonly ended: readonly EndedJob[];
  /** Ended too, but the answer had no more room for their results: ask again. None, when `ended` is empty. */
  readonly postponed: readonly string[];
  /** Neither live, nor in history, nor in the dead letter: never committed, dropped, or forgotten. */
  readonly absent: readonly string[];
}
