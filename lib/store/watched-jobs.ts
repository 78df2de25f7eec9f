/** The question behind `scheduler.watch()`, a part of the port `JobStore`, and its answer for stores that have none of their own. */
import type { EndedAnswer, FoundJobs, JobQuery, JobView, PageRequest } from './job-control.js';

/** So many characters of an error are enough for those who watch. */
export const ERROR_HEAD_LENGTH = 500;

/** A watched job that has not ended. */
export interface LiveJob extends Pick<JobView, 'id' | 'name' | 'status' | 'progress' | 'error' | 'failures'> {
  /** Any text that changes when the job does. */
  readonly mark?: string;
}

/** The ids of watched jobs, each with the mark of the state that is known already. */
export type WatchMarks = ReadonlyMap<string, string | undefined>;

export interface WatchedAnswer extends EndedAnswer {
  /** Those whose mark has not changed may be left out. */
  readonly live: readonly LiveJob[];
}

/** Completes what `ended` has said. A job that has ended since is in no list, and is told by the next answer. */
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
