/**
 * Reads jobs by their ids, and turns their documents into the views that users get. `mongoJobRecords`, the statistics and
 * the archive call this file. A reply has a bounded size, however large the jobs are.
 */
import type { FindCursor } from 'mongodb';
import type { EndedJob, ExecutionView, JobView } from '../../../store/jobs/job-control.js';
import { parsed } from '../../../store/rules/claims.js';
import { executionOf, isAtWait, isLive, statusAt } from '../../../store/rules/job-state.js';
import { endedJobOf, executionViewOf, jobViewOf } from '../../../store/rules/views.js';
import { waitingAtStep } from '../../../store/jobs/waiting-for.js';
import type { LiveJob, WatchedAnswer, WatchMarks } from '../../../store/jobs/watched-jobs.js';
import type { Database } from '../database.js';
import type { ClosedExecution, ExecutionDocument, JobDocument } from '../documents.js';
import { readWaitingFor } from '../limits/read-limits.js';
import { openBatchIdsOf } from '../steps/batches.js';
import { openRecordsOf } from '../steps/load-steps.js';
import { enqueuedJobOf } from './job-document.js';
import { lowerCase } from './job-filter.js';

/** A list of jobs ends after the job with which its texts exceed this length. */
const MAX_REPLY_LENGTH = 8_000_000;

/** Returns the view of a job without `waitingFor`, which `viewsOf` adds. */
export function viewOf(job: JobDocument, now: Date): JobView {
  return jobViewOf(enqueuedJobOf(job), job, now);
}

export async function viewsOf(
  database: Database,
  jobs: readonly JobDocument[],
  now: Date,
): Promise<JobView[]> {
  const limited = jobs.filter((job) => statusAt(job, now) === 'waiting' && !isAtWait(job, now));
  const reasons = await readWaitingFor(database, limited);
  return jobs.map((job): JobView => {
    const view = viewOf(job, now);
    if (reasons.has(job._id)) return { ...view, waitingFor: reasons.get(job._id) };
    return job.status === 'pending' && isAtWait(job, now)
      ? { ...view, waitingFor: waitingAtStep(job.branches ?? []) }
      : view;
  });
}

/** Reads the jobs of a cursor until the reply is full. `isCut` is true if the cursor had more jobs. */
export async function readBounded(
  cursor: FindCursor<JobDocument>,
): Promise<{ readonly jobs: JobDocument[]; readonly isCut: boolean }> {
  const jobs: JobDocument[] = [];
  let length = 0;
  for await (const job of cursor) {
    if (length > MAX_REPLY_LENGTH) return { jobs, isCut: true };
    jobs.push(job);
    for (const text of [job.payload, job.metadata, job.result, job.progress, job.error])
      length += text?.length ?? 0;
  }
  return { jobs, isCut: false };
}

export async function readExecutions(
  database: Database,
  id: string,
  last?: number,
): Promise<ExecutionView[]> {
  const job = await database.jobs.findOne(
    { _id: id },
    { projection: { payload: 0, metadata: 0, result: 0, stepLog: 0, branches: 0 } },
  );
  if (!job) return [];
  // The job is read first, because an execution is copied to the collection before it leaves the job.
  const { closed = [], status, begunAt, endedAt } = job;
  const copies = await database
    .collection<ExecutionDocument>('execution')
    .find({ jobId: id }, { sort: { number: -1 }, limit: last })
    .toArray();
  const current =
    status === 'succeeded' || (status === 'running' && begunAt) ? [executionOf(job, status, endedAt)] : [];
  // An execution can be in both places, and only one of them may have its late outcome.
  const byClaim = new Map<string, ClosedExecution>();
  for (const one of [...copies, ...closed, ...current])
    byClaim.set(one.claimSeq, { ...byClaim.get(one.claimSeq), ...one });
  return [...byClaim.values()]
    .sort((one, other) => Number(one.claimSeq) - Number(other.claimSeq))
    .slice(last ? -last : 0)
    .map((execution) => executionViewOf(id, execution));
}

/** Says which jobs have ended, and describes the watched jobs that have changed. A mark is the job's revision, its open batches, and whether it is due. */
export async function readWatched(
  database: Database,
  ids: readonly string[],
  marks: WatchMarks,
): Promise<WatchedAnswer> {
  const batchSize = ids.length + marks.size + 1;
  const states = await database.jobs
    .find(
      { _id: { $in: lowerCase([...ids, ...marks.keys()]) } },
      { projection: { endedAt: 1, revision: 1, versionMark: 1, scheduledAt: 1 }, batchSize },
    )
    .toArray();
  const known = new Set(states.map(({ _id }) => _id));
  const absent = ids.filter((id) => !known.has(id.toLowerCase()));
  const parents = states.filter(
    ({ _id, endedAt, versionMark }) => versionMark > 0 && !endedAt && marks.has(_id),
  );
  const batchIds = await openBatchIdsOf(
    database,
    parents.map(({ _id }) => _id),
  );
  // The status `waiting` can begin or end without a write, when the job becomes due.
  const { now } = database;
  const markOf = ({ _id, revision, scheduledAt }: JobDocument): string =>
    [revision, scheduledAt <= now, ...(batchIds.get(_id) ?? [])].join();
  const wanted = states.filter(
    (job) => job.endedAt ?? (marks.has(job._id) && marks.get(job._id) !== markOf(job)),
  );
  if (wanted.length === 0) return { ended: [], postponed: [], absent, live: [] };
  const { jobs, isCut } = await readBounded(
    database.jobs.find(
      { _id: { $in: wanted.map(({ _id }) => _id) } },
      { projection: { payload: 0, metadata: 0, closed: 0, stepLog: 0, branches: 0 }, batchSize },
    ),
  );
  // The records are read after the revision, so a change in between is reported by the next poll.
  const openRecords = await openRecordsOf(
    database,
    jobs.flatMap((job) => (job.versionMark > 0 && isLive(job) && marks.has(job._id) ? job._id : [])),
  );
  const ended: EndedJob[] = [];
  const live: LiveJob[] = [];
  for (const job of jobs) {
    const { _id: id, name, error, failures } = job;
    const watched = {
      mark: markOf(job),
      ...(openRecords.has(id) && { openRecords: openRecords.get(id) }),
      ...(batchIds.has(id) && { openBatchIds: batchIds.get(id) }),
    };
    const progress = marks.has(id) && { progress: parsed(job.progress) ?? undefined };
    if (!isLive(job)) ended.push({ ...endedJobOf(id, name, job), ...progress });
    else if (progress)
      live.push({ id, name, status: statusAt(job, now), error, failures, ...watched, ...progress });
  }
  const read = new Set(jobs.map(({ _id }) => _id));
  const left =
    isCut && ended.length > 0 ? wanted.filter(({ _id, endedAt }) => endedAt && !read.has(_id)) : [];
  return { ended, postponed: left.map(({ _id }) => _id), absent, live };
}
