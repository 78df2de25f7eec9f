/**
 * Declares the parts of a store for statistics. `RatchetStatistics` and the dashboard read `StatisticsStore`,
 * and workers write their counters to `TallyStore`.
 */
import type { JobAction } from '../../jobs/job-status.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type { JobQuery, JobView, PageRequest } from '../jobs/job-control.js';

/**
 * Job counters are stored per time interval, in these three resolutions. For each resolution, a store keeps the latest
 * `TALLY_SLOTS` intervals.
 */
export const TALLY_STEPS_MS = [5_000, 60_000, 600_000] as const;
export const TALLY_SLOTS = 200;
/** While jobs are running, one node of the cluster counts the backlog at this interval. */
export const BACKLOG_SAMPLE_MS = 30_000;
/** The maximum number of error groups in the summary of the dead letter. */
export const MAX_ERROR_GROUPS = 100;
/** The number of an error group's messages that users see. */
export const MAX_SHOWN_MESSAGES = 3;
/** The number of failed jobs that are read for the summary of one tenant. */
export const MAX_TENANT_FAILURES = 10_000;

/**
 * Reads the numbers and lists for `RatchetStatistics`, the metrics and the dashboard. Each call must do a bounded
 * amount of work, however many jobs exist.
 */
export abstract class StatisticsStore {
  /**
   * Counts the live jobs for each lane and priority, sorted by lane and then by descending priority. If the database
   * role may write, the counts are also saved for the backlog history that `series` returns.
   */
  abstract backlog(): Promise<readonly BacklogView[]>;
  /**
   * Returns the job statistics as a time series, with one point per interval. The oldest point comes first, and the
   * last point is the current interval.
   */
  abstract series(request: SeriesRequest): Promise<readonly SeriesPoint[]>;
  /**
   * Summarizes the failed jobs, grouped by name and error. With a tenant, only its newest `MAX_TENANT_FAILURES` count.
   * A group must list all `messages` that were read, because equal messages look different while they are encrypted.
   */
  abstract deadLetter(tenant?: string): Promise<DeadLetterSummary>;
  /** Returns one page of matching jobs. The search may stop before the page is full, to keep its work bounded. */
  abstract search(query: JobQuery, page: PageRequest): Promise<SearchedJobs>;
  /** Counts or estimates the matching jobs. With `action`, counts only the jobs to which that action applies. */
  abstract count(query: JobQuery, action?: JobAction): Promise<JobCount>;
  /**
   * Returns the payloads of these jobs, in any order. Unknown jobs are left out, and jobs without a payload may be left
   * out. A payload whose JSON has more than about `maxBytes` is not loaded.
   */
  abstract payloads(ids: readonly string[], maxBytes: number): Promise<readonly ListedPayload[]>;
  /**
   * Returns up to `limit` different names of stored jobs, in any order. A rare name of old jobs may be missing. The dashboard suggests these names.
   */
  abstract jobNames(limit: number): Promise<readonly string[]>;
}

/** One result of `StatisticsStore.payloads`. */
export interface ListedPayload {
  readonly id: string;
  /** The payload, parsed from JSON. Absent if `isTooLarge` is set. */
  readonly payload?: unknown;
  readonly isTooLarge?: true;
}

/** Stores the counters that workers report. A worker calls these methods on its own connections. */
export interface TallyStore {
  /**
   * Adds a node's job counters to the totals of the current time interval. In the result, `sampled` is true if any
   * process has counted the backlog within the last 30 seconds, or is about to count it.
   */
  add(tallies: readonly LaneTally[]): Promise<{ readonly sampled: boolean }>;
  /** Counts the backlog and stores the result as a sample. Returns `true` if any jobs are due. */
  sample(): Promise<boolean>;
  /** Deletes the counters that are too old to appear in any time series. */
  forget(): Promise<void>;
}

/** The counters of one node for one lane. */
export interface LaneTally {
  readonly lane: string;
  succeeded: number;
  failed: number;
  retried: number;
  /** The number of executions that started. `waitMs` is the sum of the times that they waited after becoming due. */
  started: number;
  waitMs: number;
  maxWaitMs: number;
  /** The number of executions that ended. `durationMs` is the sum of their durations. */
  timed: number;
  durationMs: number;
}

/** The numbers of live jobs for one priority of a lane. */
export interface BacklogView {
  readonly lane: string;
  readonly priority: PriorityRank;
  /**
   * The number of jobs that are due and only need a free slot, even in a paused lane. Jobs with limits count only as
   * far as their limits would let them start now.
   */
  readonly due: number;
  /**
   * The number of jobs that are blocked by a limit (`heldByLimit`) or suspended (`atWait`). More slots would not start
   * these jobs, so they are not included in `due` or `oldestDueMs`.
   */
  readonly waiting: number;
  /**
   * The number of due jobs that a limit keeps from starting. The limit may be full, paused or on hold, or the job may
   * be queued behind an earlier job with the same key.
   */
  readonly heldByLimit: number;
  /** The number of jobs that are waiting for a signal, a time or a batch. */
  readonly atWait: number;
  /** The number of jobs that are due at a later time, including retries and jobs with limits. */
  readonly delayed: number;
  /** The number of jobs that nodes have claimed, including jobs that still wait in a node's buffer. */
  readonly running: number;
  readonly paused: number;
  /** How long the oldest due job has been due, including any wait for a limit. */
  readonly oldestDueMs?: number | undefined;
  /** True if there were too many jobs to count, so at least one number is estimated from a sample. */
  readonly estimated: boolean;
}

export interface SeriesRequest {
  /** The length of the stored intervals to read: 5 seconds, 1 minute or 10 minutes, in milliseconds. */
  readonly tallyStepMs: number;
  /** The length of the interval that each point covers. It is a multiple of `tallyStepMs`. */
  readonly stepMs: number;
  /** The number of points to return. */
  readonly points: number;
  readonly lane?: string | undefined;
}

/** The totals that all nodes reported within one interval. */
export interface SeriesPoint {
  /** The start of the interval. */
  readonly at: Date;
  readonly succeeded: number;
  /** The number of jobs that moved to the dead letter. */
  readonly failed: number;
  readonly retried: number;
  /** The mean time from a job's due time to its start. Absent if no job started. */
  readonly waitMs?: number | undefined;
  readonly maxWaitMs?: number | undefined;
  /** The mean duration of the executions. Absent if no execution ended. */
  readonly durationMs?: number | undefined;
  /**
   * The highest number of due jobs that was counted in the interval. Absent if no job ran and no one requested the
   * backlog.
   */
  readonly backlog?: number | undefined;
}

/** One of the messages in an error group. */
export interface DeadLetterMessage {
  /** The first line of the error. */
  readonly error: string;
  /** The number of jobs with exactly this line. */
  readonly count: number;
  /** The newest of those jobs. */
  readonly exampleId: string;
}

/** A group of failed jobs that have the same name, and whose errors differ only in ids and numbers other than status and error codes. */
export interface DeadLetterGroup {
  readonly name: string;
  /** The group's id. Pass it as the filter `errorGroup` to select these jobs. */
  readonly errorGroup: string;
  /** The first line of the error of the job `exampleId`. */
  readonly error: string;
  readonly exampleId: string;
  readonly count: number;
  readonly firstAt: Date;
  readonly lastAt: Date;
  /** The group's three most frequent messages, most frequent first. */
  readonly messages: readonly DeadLetterMessage[];
}

export interface DeadLetterSummary {
  readonly total: number;
  /**
   * True if there were too many failed jobs to read, so only a sample of the older jobs was read. Counts and times are
   * then approximate, and a small group of old jobs may be missing. For one tenant, the older jobs are left out.
   */
  readonly estimated: boolean;
  /** The 100 largest groups, largest first. */
  readonly groups: readonly DeadLetterGroup[];
}

export interface JobCount {
  readonly count: number;
  /**
   * True if there were too many jobs to read, so only a sample of the older jobs was read. Some jobs may then match
   * even if `count` is 0.
   */
  readonly estimated: boolean;
}

export interface SearchedJobs {
  /** The jobs, without payload, result, progress and metadata. Only the first line of each error is included. */
  readonly jobs: readonly JobView[];
  /** The cursor for the next page, which contains smaller ids. Undefined if all jobs have been searched. */
  readonly before: string | undefined;
  /** True if the search stopped before the page was full. */
  readonly partial: boolean;
}
