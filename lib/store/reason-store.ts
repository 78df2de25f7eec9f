/**
 * The port behind `explain` and `diagnose`: facts about nodes and jobs, which the engine judges. Every read is bounded, changes nothing, and may reject.
 * All times are the store's.
 */
import type { RowHolder } from '../errors/control-errors.js';
import type { BatchProgress } from '../jobs/batches.js';
import type { PriorityRank } from '../jobs/priority.js';
import type { ExecutionView, JobView, WaitingForLimit } from './job-control.js';
import type { Finding } from './findings/finding.js';
import type { BacklogView } from './statistics-store.js';
import type { BucketKind, BucketStatus, NodeProfile } from './membership.js';
import type { NodeVitals } from './node-vitals.js';
import type { WaitCycle } from './wait-graph.js';

export { MOST_COUNTED } from './findings/words.js';

export abstract class ReasonStore {
  /** Undefined: there is no such job. */
  abstract job(id: string): Promise<JobFacts | undefined>;
  /** Undefined: this store cannot be examined. */
  abstract readonly examination: Examination | undefined;
}

/** One method for each subject of a diagnosis, so that one that fails leaves the others. */
export interface Examination {
  /** Judges whether the tables are up to date. After any finding, nodes and jobs are not checked. */
  schema(): Promise<readonly Finding[]>;
  /** Judges the server. It needs no table of Ratchet's. */
  server(): Promise<readonly Finding[]>;
  nodes(): Promise<NodesFacts>;
  jobs(): Promise<JobsFacts>;
}

/** What decides which nodes can run a job. */
export type Work = Pick<JobView, 'name' | 'version' | 'lane' | 'priority'> & {
  /** It has recorded some, so that nodes of releases without steps leave it. */
  readonly hasSteps?: boolean;
  /** The version in its row, if that may contain `HASHED_KEYS_MARK`. */
  readonly hashedVersion?: number;
};

export interface JobFacts {
  readonly now: Date;
  readonly job: Work &
    Pick<JobView, 'id' | 'status' | 'error' | 'node' | 'claimSeq' | 'pauseRequested'> &
    Pick<JobView, 'scheduledAt' | 'begunAt' | 'endedAt' | 'executions' | 'failures' | 'crashes'> &
    Pick<JobView, 'waitingFor' | 'undoing'>;
  /** Its undo is complete. */
  readonly isUndone?: boolean | undefined;
  /** Of a job that is at a wait, or being undone. */
  readonly steps?: StepFacts | undefined;
  /** The cycle that it is in, or waits behind. */
  readonly cycle?: WaitCycle | undefined;
  /** Of a pending job. A snooze has an error only when a service was down. */
  readonly lastExecution?:
    (Pick<ExecutionView, 'outcome' | 'node'> & { readonly error?: string | undefined }) | undefined;
  /** The first of the snoozes in a row for a service that is down. */
  readonly outageAt?: Date;
  /** It is running, and the process that claimed it is no longer registered or has lost the bucket. */
  readonly orphaned?: boolean;
  /** Who keeps the row of a due job locked. */
  readonly holder?: RowHolder | undefined;
  /** How to end that lock in this database. */
  readonly holderAdvice?: string | undefined;
  /** Due jobs without limits of its lane that are more urgent, or as urgent and older, up to {@link MOST_COUNTED}. */
  readonly ahead?: number;
  readonly cluster: ClusterFacts;
}

export interface StepFacts {
  /** Those that its `waitingFor` names. */
  readonly records: readonly {
    readonly name: string;
    readonly beganAt: Date;
    readonly error?: string | undefined;
    readonly failures: number;
    /** Of a wait for signals: those count that were sent since then. */
    readonly countsFromAt?: Date;
  }[];
  /** No `error`: a cancel began it. */
  readonly undo?: { readonly beganAt: Date; readonly error?: string };
  /** The first that it waits for. All but `total` stop at {@link MOST_COUNTED}. */
  readonly batch?: Pick<BatchProgress, 'id' | 'name' | 'total' | 'live' | 'failed' | 'canceled'> & {
    /** Its first live job. */
    readonly exampleId?: string;
  };
}

export interface ClusterFacts {
  readonly nodes: readonly NodeFacts[];
  readonly pausedLanes: readonly { readonly lane: string; readonly pausedAt: Date }[];
  /** For each name in question, the last node that had its handler and is gone. */
  readonly lastHandlers: readonly (Departure & { readonly name: string })[];
}

export interface Departure {
  readonly node: string;
  readonly seenAt: Date;
}

export interface NodeFacts {
  readonly id: string;
  readonly state: 'running' | 'draining';
  readonly drainedAt?: Date | undefined;
  readonly heartbeatAt: Date;
  /** Its last heartbeat is older than the grace. */
  readonly silent: boolean;
  readonly lanes: readonly string[];
  readonly handlers: readonly string[];
  readonly disabled?: Readonly<Record<string, readonly PriorityRank[]>>;
  readonly buckets: readonly BucketFacts[];
  /** This and the next two: absent for nodes of earlier releases. */
  readonly profile?: NodeProfile;
  readonly vitals?: NodeVitals | undefined;
  /** When the node took them. */
  readonly vitalsAt?: Date;
  /** What the store's own coordinator needs in order to work. */
  readonly coordinatorAdvice?: string;
}

export interface BucketFacts {
  readonly lane: string;
  readonly priority?: PriorityRank;
  readonly kind: BucketKind;
  readonly status: BucketStatus;
  /** Its jobs, counted up to the slots of its node, and only where a job in question is due. */
  readonly claimed?: number;
  /** Those of them that were running in two crashes or more. */
  readonly suspects?: number;
}

export interface NodesFacts {
  readonly now: Date;
  readonly cluster: ClusterFacts;
  /** Nodes that ended within the last hour without finishing a drain, the latest first. */
  readonly crashed: readonly (Departure & { readonly draining: boolean })[];
  /** When a node last found that the database had lost commits, if that was within the last hour. */
  readonly lostCommitsAt?: Date;
  readonly lostBuckets: readonly { readonly id: string; readonly lane: string; readonly node: string }[];
}

/** A lane whose jobs have lacked a slot for so long is reported. Busy and hung look alike at first, but neither means that all is well. */
export const NO_SLOT_MS = 10_000;

export interface JobsFacts {
  readonly now: Date;
  readonly cluster: ClusterFacts;
  /** The first pending and waiting jobs of each lane and priority, in groups: what nobody can run gathers there. */
  readonly waiting: readonly WaitingJobs[];
  /** Read only when jobs with limits are due, and some job has been due for {@link NO_SLOT_MS}. */
  readonly backlog?: readonly BacklogView[] | undefined;
  /** Those for which `count` jobs wait. */
  readonly pausedLimits?: readonly {
    readonly limit: string;
    readonly pausedAt: Date;
    readonly count: number;
    readonly approximate: boolean;
  }[];
  /** Lines in which jobs stand behind a failed one. */
  readonly blockedLines?: readonly (Pick<WaitingForLimit, 'limit' | 'key'> & {
    readonly jobId: string;
    readonly failedAt: Date;
  })[];
  /** Jobs that wait for each other through ordered queues. */
  readonly cycles?: readonly WaitCycle[];
  /** Lanes that sort after this one were left out. */
  readonly cutAfterLane?: string;
  /** Moved to the dead letter within the last hour, up to {@link MOST_COUNTED}. */
  readonly failed: readonly { readonly name: string; readonly count: number }[];
  readonly brokenSchedules: readonly { readonly id: string; readonly fault: string }[];
  /** What the store itself has found about the way it keeps jobs. */
  readonly findings?: readonly Finding[];
}

export interface WaitingJobs extends Work {
  readonly count: number;
  /** The one that is due first, and when. */
  readonly exampleId: string;
  readonly dueAt: Date;
  /** They have limits, and what the first of them waits for, if it is due. */
  readonly limited?: boolean;
  readonly cause?: WaitingForLimit['cause'] | undefined;
}
