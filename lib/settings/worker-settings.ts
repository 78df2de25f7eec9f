/**
 * The types of the settings that the worker runs on. `resolveOptions` in lib/nest builds them from the module's
 * options. The types live here so that lower layers can use them without importing lib/nest.
 */
import type { ResolvedBackoff } from '../jobs/definition/backoff.js';
import type { JobContextOptions, JobErrorHook } from '../jobs/definition/job-hooks.js';
import type { JobPriority } from '../jobs/definition/priority.js';

/** The largest value of the option `heartbeat.grace`. Every live node sends several heartbeats in this time. */
export const MAX_HEARTBEAT_GRACE = '1h';

/** The module options that the worker needs, with defaults filled in and durations in milliseconds. */
export interface WorkerSettings {
  /** The name of the instance. Absent for the default instance. */
  readonly instance?: string | undefined;
  /** Whether this process runs jobs. With `'drain'`, it runs no jobs, but still rescues the jobs of stopped nodes. */
  readonly worker: boolean | 'drain';
  /** The settings of the lanes in the `lanes` option, by lane name. */
  readonly lanes: ReadonlyMap<string, LaneSettings>;
  /**
   * The only lanes that the node serves. If absent, the node serves the default lane, the lanes in `lanes`, and the
   * lanes of its handlers.
   */
  readonly serveLanes?: readonly string[];
  /** The number of slots of the node, shared by all lanes. */
  readonly concurrency: number;
  readonly maxRetries: number;
  readonly backoff: ResolvedBackoff;
  /** The timeout for jobs that do not set their own. */
  readonly timeoutMs?: number | undefined;
  readonly priorityBoostMs: number;
  readonly poll: PollSettings;
  readonly heartbeat: {
    /** The configured interval between heartbeats, before it is adjusted to the cluster. */
    readonly baseMs: number;
    /** True if the user set `heartbeat.interval`. The startup log then says if the interval had to be adjusted. */
    readonly baseIsGiven?: boolean;
    /** A node that sends no heartbeat for longer than this counts as dead. */
    readonly graceMs: number;
    /** How long heartbeats continue while the event loop is blocked. */
    readonly stallMs: number;
  };
  /**
   * If no node serves a due job for longer than this, a node that has the job's handler starts to serve its lane as a
   * fallback.
   */
  readonly fallbackAfterMs: number;
  readonly maxCrashRedeliveries: number;
  readonly drainTimeoutMs: number;
  /**
   * The longest time for which a job keeps counting against its limits, if its handler still runs after a timeout or
   * cancel.
   */
  readonly permitGraceMs: number;
  /** The names of the limits that have numbers in the module option `overrides`. */
  readonly overriddenLimits?: readonly string[];
  /** If true, SIGTERM and SIGINT start a drain, unless other code listens to these signals. */
  readonly shutdownSignals: boolean;
  readonly recurring: {
    /** A `@Recurring` schedule is removed when no live node has declared it for longer than this. */
    readonly convergenceMs: number;
  };
  /** Whether log lines are stored for jobs whose definition does not set `keepLogs`. */
  readonly keepLogs?: boolean;
  /** True if the process has the module option `encryption`. */
  readonly encryption?: boolean | undefined;
  /** The module option `context`. Its functions are bound, so they can be passed on alone. */
  readonly context?: JobContextOptions | undefined;
  readonly onError?: JobErrorHook | undefined;
  readonly limits: {
    readonly payloadBytes: number;
    readonly resultBytes: number;
    readonly stepBytes?: number | undefined;
    readonly stepCacheBytes?: number | undefined;
    readonly errorBytes: number;
    readonly logLines: number;
    readonly logBytes: number;
  };
  /** True if the node has the option `retention.archive`. */
  readonly archives?: boolean | undefined;
  readonly retention: {
    readonly historyMs: number;
    readonly historyBytes: number;
    readonly executionsMs: number;
    readonly deadLetterMs: number;
  };
}

/** The settings of one lane on this node. */
export interface LaneSettings {
  /** The maximum number of jobs of this lane that run at the same time on this node. */
  readonly concurrency: number;
  /** The number of slots of the node that only this lane may use. */
  readonly reserved: number;
  /**
   * The number of buckets. With a plain number, each bucket serves all priorities. With an object, each priority gets
   * its own buckets, and 0 turns a priority off.
   */
  readonly buckets: number | Readonly<Record<JobPriority, number>>;
  /** The maximum number of jobs that each bucket may claim beyond its free slots. */
  readonly bufferSize: number;
}

/**
 * The intervals at which a bucket polls for jobs, in case a wakeup was lost. The order is always
 * `burstMs <= minMs <= maxMs <= deepIdleMs`.
 */
export interface PollSettings {
  readonly burstMs: number;
  readonly minMs: number;
  readonly maxMs: number;
  readonly deepIdleMs: number;
  readonly deepIdleAfterMs: number;
}

/** Whether the app's Nest interceptors and guards run for handlers. */
export interface EnhancerSettings {
  readonly interceptors: boolean;
  readonly guards: boolean;
}
