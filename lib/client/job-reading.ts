/** Helps `JobScheduler` to read jobs: pages through the matches of `findAll`, and completes the records of `steps`. */
import type { StepInfo } from '../jobs/definition/steps.js';
import type { JobQuery, JobView } from '../store/jobs/job-control.js';
import type { JobRecords } from '../store/jobs/job-records.js';
import { withRunningSteps } from '../store/rules/shown-steps.js';
import { childId } from '../jobs/definition/batches.js';
import { type CallValue, resultNameOf } from '../store/steps/call-records.js';
import { CALL_RESULT, ENQUEUED, FORMERLY, NOTES, ONCE, SENT, STARTED } from '../store/steps/step-store.js';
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

/**
 * Returns the steps that users see. A compensation and the result of a `ctx.call` are stored as separate records, from which
 * their steps get `undone` and `value`.
 */
export function shownSteps(records: readonly StepInfo[]): StepInfo[] {
  const succeeded = new Set(records.filter(({ state }) => state === 'succeeded').map(({ name }) => name));
  // The hashes of the children's payloads are only for replays, and would bypass the `redact` hook.
  const hidden = [ENQUEUED, SENT, FORMERLY, CALL_RESULT, STARTED, ONCE];
  const results = new Map(
    records.flatMap((record) => (record.name.startsWith(CALL_RESULT) ? [[record.name, record]] : [])),
  );
  const shown = records
    .filter(({ name }) => !hidden.some((prefix) => name.startsWith(prefix)))
    .filter(({ name, copied }) => !copied || !name.startsWith('@'))
    .map((record) => withChild(record, results));
  return withRunningSteps(shown).map((record) =>
    succeeded.has(`${NOTES.undo} ${record.name}`) ? { ...record, undone: true } : record,
  );
}

/** Gives the record of a `ctx.call` its child, and the child's result as its value. */
function withChild(record: StepInfo, results: ReadonlyMap<string, StepInfo>): StepInfo {
  const { batchId, jobName } = (record.kind === 'batch' ? (record.value ?? {}) : {}) as Partial<CallValue>;
  if (batchId === undefined || jobName === undefined) return record;
  const { value, unreadable } = results.get(resultNameOf(batchId)) ?? {};
  return {
    ...record,
    child: { id: childId(batchId, 0), name: jobName },
    value,
    ...(unreadable && { unreadable }),
  };
}
