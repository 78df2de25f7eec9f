/** Helps `JobScheduler` to read jobs: pages through the matches of `findAll`, and completes the records of `steps`. */
import type { StepInfo } from '../jobs/definition/steps.js';
import type { JobQuery, JobView } from '../store/jobs/job-control.js';
import type { JobRecords } from '../store/jobs/job-records.js';
import { ENQUEUED, NOTES, SENT } from '../store/steps/step-store.js';
import { defined } from '../support/collections/defined.js';
import { type JobInfo, jobInfo } from './job-info.js';

/** The page size of `findAll`. Pages are small, because every job is loaded with its payload. */
const FIND_ALL_PAGE_SIZE = 100;

/**
 * Yields all matching jobs, page by page. Paging goes by job id, so a job that ends meanwhile is not skipped or
 * repeated.
 */
export async function* iterateJobs(
  store: Pick<JobRecords, 'find'>,
  query: JobQuery,
): AsyncGenerator<JobInfo, undefined> {
  for await (const page of iteratePages(store, query)) for (const job of page) yield jobInfo(job);
}

export async function* iteratePages(
  store: Pick<JobRecords, 'find'>,
  query: JobQuery,
  limit = FIND_ALL_PAGE_SIZE,
): AsyncGenerator<readonly JobView[], undefined> {
  let before: string | undefined;
  for (;;) {
    const { jobs, more } = await store.find(query, defined({ limit, before }));
    yield jobs;
    if (!more) return undefined;
    before = jobs.at(-1)?.id;
  }
}

/** Sets `undone` on the steps whose compensation has succeeded. Each compensation is stored as a separate record. */
export function markUndone(records: readonly StepInfo[]): StepInfo[] {
  const succeeded = new Set(records.filter(({ state }) => state === 'succeeded').map(({ name }) => name));
  // The hashes of the children's payloads are only for replays, and would bypass the `redact` hook.
  const shown = records.filter(({ name }) => !name.startsWith(ENQUEUED) && !name.startsWith(SENT));
  return shown.map((record) =>
    succeeded.has(`${NOTES.undo} ${record.name}`) ? { ...record, undone: true } : record,
  );
}
