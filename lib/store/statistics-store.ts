/** The port for figures and lists that people watch. The work of each call is bounded, however many jobs there are. */
import type { JobAction } from '../jobs/job-status.js';
import type { PriorityRank } from '../jobs/priority.js';
import type { JobQuery, JobView, PageRequest } from './job-control.js';

/** Tallies are kept in steps of each of these lengths, {@link TALLY_SLOTS} of each. */
export const TALLY_STEPS_MS = [5_000, 60_000, 600_000] as const;
export const TALLY_SLOTS = 200;
/** While jobs run, one node of the cluster counts the backlog this often. */
export const BACKLOG_SAMPLE_MS = 30_000;
/** How many groups of the dead letter are listed. */
export const MOST_ERROR_GROUPS = 100;

export abstract class StatisticsStore {
  /** By lane, then the most urgent first. Also kept as a sample, where the role may write. */
  abstract backlog(): Promise<readonly BacklogView[]>;
  /** Every step up to the current one, oldest first. */
  abstract series(request: SeriesRequest): Promise<readonly SeriesPoint[]>;
  abstract deadLetter(): Promise<DeadLetterSummary>;
  abstract search(query: JobQuery, page: PageRequest): Promise<SearchedJobs>;
  /** With an action, only the jobs that it would act on. */
  abstract count(query: JobQuery, action?: JobAction): Promise<JobCount>;
}

/** What a worker writes, on its own connections. */
export interface TallyStore {
  /** Adds to the current step. `sampled`: somebody has counted the backlog within {@link BACKLOG_SAMPLE_MS}. */
  add(tallies: readonly LaneTally[]): Promise<{ readonly sampled: boolean }>;
  /** Counts the backlog and keeps it as a sample. True when jobs are due. */
  sample(): Promise<boolean>;
  /** Deletes the steps that no series shows any more. */
  forget(): Promise<void>;
}

/** What happened in a lane on one node. */
export interface LaneTally {
  readonly lane: string;
  succeeded: number;
  failed: number;
  retried: number;
  /** Executions that began, and the sum of their waits. */
  started: number;
  waitMs: number;
  maxWaitMs: number;
  /** Executions that ended, and the sum of their durations. */
  timed: number;
  durationMs: number;
}

/** The live jobs of one priority of a lane. */
export interface BacklogView {
  readonly lane: string;
  readonly priority: PriorityRank;
  /** Their time has come, and they lack only a slot. Of jobs with limits, as many as their limits would let start now. Also in a paused lane. */
  readonly due: number;
  /** The sum of `heldByLimit` and `atWait`. More slots would not start them: they are not among `due`, and have no part in `oldestDueMs`. */
  readonly waiting: number;
  /** Their time has come, but a concurrency, a rate, their order, a hold or a paused limit keeps them back. Ratchet always sets it. */
  readonly heldByLimit?: number;
  /** Their handlers have left at a wait for a signal, a time or a batch. Ratchet always sets it. */
  readonly atWait?: number;
  /** Pending until a later time, retries and jobs with limits included. */
  readonly delayed: number;
  /** Claimed by a node, also ahead. */
  readonly running: number;
  readonly paused: number;
  /** How long the oldest due job has been due. */
  readonly oldestDueMs?: number | undefined;
  /** There were too many to count, so a number comes from a sample. */
  readonly estimated: boolean;
}

export interface SeriesRequest {
  /** One of {@link TALLY_STEPS_MS}. */
  readonly tallyStepMs: number;
  /** A multiple of it. */
  readonly stepMs: number;
  readonly points: number;
  readonly lane?: string | undefined;
}

/** What all nodes reported within one step. */
export interface SeriesPoint {
  /** When the step begins. */
  readonly at: Date;
  readonly succeeded: number;
  /** Moved to the dead letter. */
  readonly failed: number;
  readonly retried: number;
  /** The mean time from due to start, if anything started. */
  readonly waitMs?: number | undefined;
  readonly maxWaitMs?: number | undefined;
  /** The mean time in the handler, if anything ended. */
  readonly durationMs?: number | undefined;
  /** The most due jobs that were counted. Unknown for times when no job ran and nobody asked. */
  readonly backlog?: number | undefined;
}

/** Failed jobs of one name whose errors differ only in ids and numbers. */
export interface DeadLetterGroup {
  readonly name: string;
  /** Selects these jobs in a filter. */
  readonly errorGroup: string;
  /** The first line of the example's error. */
  readonly error: string;
  readonly exampleId: string;
  readonly count: number;
  readonly firstAt: Date;
  readonly lastAt: Date;
}

export interface DeadLetterSummary {
  readonly total: number;
  /** Older jobs were only sampled: counts and times are approximate, and a small group of old jobs may be missing. */
  readonly estimated: boolean;
  /** The 100 largest, largest first. */
  readonly groups: readonly DeadLetterGroup[];
}

export interface JobCount {
  readonly count: number;
  /** Older jobs were only sampled, so some may match even when `count` is 0. */
  readonly estimated: boolean;
}

export interface SearchedJobs {
  /** Without payload, result, progress and metadata; of an error the first line. */
  readonly jobs: readonly JobView[];
  /** The id below which the next page begins; `undefined` when all jobs have been looked at. */
  readonly before: string | undefined;
  /** It stopped before the page was full. */
  readonly partial: boolean;
}
