/** The options that the worker reads, with defaults filled in and durations in milliseconds. */
import type { ResolvedBackoff } from '../jobs/backoff.js';
import type { JobPriority } from '../jobs/priority.js';

/** What the worker needs of the module's options, resolved: milliseconds, no undefined. Made by `resolveOptions`. */
export interface WorkerSettings {
  /** `drain`: it executes nothing, and takes back the work of nodes that stopped. */
  readonly worker: boolean | 'drain';
  /** The lanes that the configuration names. */
  readonly lanes: ReadonlyMap<string, LaneSettings>;
  /** The only lanes that the node serves; absent: the default lane, those of `lanes` and those of its handlers. */
  readonly serveLanes?: readonly string[];
  /** The slots of the node, in all its lanes. */
  readonly concurrency: number;
  readonly maxRetries: number;
  readonly backoff: ResolvedBackoff;
  /** Of jobs that have none of their own. */
  readonly timeoutMs?: number | undefined;
  readonly priorityBoostMs: number;
  readonly poll: PollSettings;
  readonly heartbeat: {
    /** The wait between two, before it is fitted to the cluster. */
    readonly baseMs: number;
    /** It is not the default: somebody expects it. */
    readonly baseIsGiven?: boolean;
    /** A node without one for longer counts as dead. */
    readonly graceMs: number;
    /** It goes on so long after the event loop's last sign of life. */
    readonly stallMs: number;
  };
  /** Due jobs that nobody serves for longer get a fallback bucket. */
  readonly fallbackAfterMs: number;
  readonly maxCrashRedeliveries: number;
  readonly drainTimeoutMs: number;
  /** The longest time for which a handler keeps its permits after a timeout or cancel. */
  readonly permitGraceMs: number;
  /** SIGTERM and SIGINT that nobody else listens to begin a drain. */
  readonly shutdownSignals: boolean;
  readonly recurring: {
    /** An annotated schedule that no live node has had for longer is removed. */
    readonly convergenceMs: number;
  };
  /** Of jobs whose definition does not say. */
  readonly keepLogs?: boolean;
  readonly limits: {
    readonly payloadBytes: number;
    readonly resultBytes: number;
    readonly stepBytes?: number | undefined;
    readonly errorBytes: number;
    readonly logLines: number;
    readonly logBytes: number;
  };
  readonly retention: {
    readonly historyMs: number;
    readonly historyBytes: number;
    readonly executionsMs: number;
    readonly deadLetterMs: number;
  };
}

/** What one lane is given on this node. */
export interface LaneSettings {
  /** The most executions at once. */
  readonly concurrency: number;
  /** Slots of the node that other lanes leave alone. */
  readonly reserved: number;
  /** A number: so many, each for all priorities. By priority: so many for that one alone; with 0 it is switched off. */
  readonly buckets: number | Readonly<Record<JobPriority, number>>;
  /** Jobs that each bucket may claim ahead of its free slots. */
  readonly bufferSize: number;
}

/** How often a bucket looks for work that nobody told it of. Milliseconds; `burst <= min <= max <= deepIdle`. */
export interface PollSettings {
  readonly burstMs: number;
  readonly minMs: number;
  readonly maxMs: number;
  readonly deepIdleMs: number;
  readonly deepIdleAfterMs: number;
}

/** Which of the app's enhancers stand before handlers. */
export interface EnhancerSettings {
  readonly interceptors: boolean;
  readonly guards: boolean;
}
