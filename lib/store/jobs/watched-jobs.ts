/**
 * Declares the result of `JobRecords.watched`, which `scheduler.watch()` polls. It also has a default implementation,
 * for stores without a query of their own.
 */
import type { EndedAnswer, FoundJobs, JobQuery, JobView, PageRequest } from './job-control.js';
import type { StepRecord } from '../steps/step-store.js';

/** `scheduler.watch()` needs only this many characters from the start of an error. */
export const ERROR_HEAD_LENGTH = 500;

/** For this long, a store remembers that it has discarded a job. By then, every watcher has polled again. */
export const DISCARD_NOTE_MS = 3_600_000;

/** A watched job that has not ended. */
export interface LiveJob extends Pick<JobView, 'id' | 'name' | 'status' | 'progress' | 'error' | 'failures'> {
  /** Any string that changes whenever the job changes. */
  readonly mark?: string;
  /** The ids of the job's batches that have not ended, oldest first. The `mark` must change when this list changes. */
  readonly openBatchIds?: readonly string[] | undefined;
  /**
   * The job's step records with the state `open`, in the order in which they began. Only the kind `batch` has its `value`.
   * The `mark` must change with this list.
   */
  readonly openRecords?: readonly Pick<StepRecord, 'name' | 'kind' | 'value'>[] | undefined;
}

/**
 * Maps the id of each watched job to the last `mark` that the caller has seen. A mark is a string that changes whenever
 * the job changes.
 */
export type WatchMarks = ReadonlyMap<string, string | undefined>;

export interface WatchedAnswer extends EndedAnswer {
  /** The watched jobs that are still live. A job whose `mark` has not changed may be left out. */
  readonly live: readonly LiveJob[];
  /**
   * The watched jobs in `absent` that were discarded. Only needed with `everywhere`, and for jobs that were discarded
   * within `DISCARD_NOTE_MS` of their end.
   */
  readonly discarded?: readonly string[];
}

/**
 * `answer` says which of the watched jobs have ended. This function reads the status and progress of all watched jobs
 * with a second query, and adds them. A job that ends between the two queries is reported neither as ended nor as
 * live. The next poll reports it.
 */
export async function withFoundStates(
  store: { find(query: JobQuery, page: PageRequest): Promise<FoundJobs> },
  answer: EndedAnswer,
  marks: WatchMarks,
): Promise<WatchedAnswer> {
  const ids = [...marks.keys()];
  const found = new Map<string, JobView>();
  let before: string | undefined;
  do {
    const { jobs, more } = await store.find({ ids }, { limit: ids.length, before });
    for (const job of jobs) found.set(job.id, job);
    before = more ? jobs.at(-1)?.id : undefined;
  } while (before !== undefined);
  return {
    ...answer,
    ended: answer.ended.map((job) => ({ ...job, progress: found.get(job.id)?.progress })),
    absent: answer.absent.filter((id) => !found.has(id)),
    live: [...found.values()].filter(({ endedAt }) => endedAt === undefined),
  };
}
