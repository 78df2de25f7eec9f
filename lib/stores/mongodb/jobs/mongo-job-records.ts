/**
 * Implements `JobRecords` for MongoDB. The client calls these methods to insert and read jobs, and to apply actions such as
 * cancel or redrive. Workers call the methods for job logs and retention.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import type { FoundJobs, JobQuery, PageRequest } from '../../../store/jobs/job-control.js';
import type { JobRecords, KeyedJob } from '../../../store/jobs/job-records.js';
import { hasStatedKey } from '../../../store/jobs/new-job.js';
import type { Database, MongoTransaction } from '../database.js';
import { appendLogs, deleteLogs, readLogs } from '../history/job-logs.js';
import { Retention } from '../history/retention.js';
import { insertJobs } from '../insert/insert-jobs.js';
import { restoredIds, restoreJobs } from '../insert/restore-jobs.js';
import { withQueues } from '../limits/queue-rules.js';
import { progressOfBatches } from '../steps/batches.js';
import {
  countWorkflows,
  failedInBatches,
  failedWorkflows,
  leftOutOfRedrive,
  onlyWaitingAt,
} from '../steps/workflows.js';
import { addTags } from './add-tags.js';
import { deleteRecords, deleteLeftovers, deleteOfTenant } from './delete-jobs.js';
import { discardedAmong, discardStep, keptByDiscard } from './discard.js';
import { cancelJob, cancelWithin, controlStep, redriveJob } from './job-actions.js';
import { VIEW } from './job-document.js';
import { allOf, controllableFilterOf, filterOf, type JobFilter } from './job-filter.js';
import { readBounded, readExecutions, readWatched, viewsOf } from './job-views.js';
import { findIds, inSnapshot } from './scan-jobs.js';
import { declareScopes, needsScopes, withScopes } from '../insert/job-scopes.js';
import { isProduction } from '../../../support/input/environment.js';
import { addExtras } from './add-extras.js';

export function mongoJobRecords(database: Database): JobRecords<MongoTransaction> {
  const app = <T>(work: () => Promise<T>): Promise<T> => database.request('app', work);
  const service = <T>(work: () => Promise<T>): Promise<T> => database.request('service', work);
  const count = (filter: JobFilter): Promise<number> =>
    database.jobs.countDocuments(filter, inSnapshot(database));
  return {
    insert: (jobs, transaction) =>
      app(async () => {
        // A worker cannot wait until the other shards have committed. Only a read of the written documents waits, and
        // Ratchet knows neither those documents nor their shards. So this warning is the only sign that a read may miss them.
        if (transaction && database.isSharded && jobs[0])
          database.logger.warn('SHARDS_COMMIT_LATE', { jobName: jobs[0].name });
        const placed = jobs.some(hasStatedKey) ? await withQueues(database, jobs) : jobs;
        const scoped = placed.some(needsScopes) ? await withScopes(database, placed) : placed;
        return await insertJobs(database, scoped, transaction?.session);
      }),
    restore: (jobs) =>
      app(async () => restoreJobs(database, await withQueues(database, await withScopes(database, jobs)))),
    restoredIds: (ids) => app(() => restoredIds(database, ids)),
    declareScopes: (scopes) => service(() => declareScopes(database, scopes)),

    get: (id) =>
      app(async () => {
        const job = await database.jobs.findOne({ _id: id.toLowerCase() }, { projection: VIEW });
        return job ? (await viewsOf(database, [job], database.now))[0] : undefined;
      }),
    executions: (id, last) => app(() => readExecutions(database, id.toLowerCase(), last)),
    find: (query, page) => app(() => findPage(database, query, page)),
    count: (query) => app(() => count(filterOf(query, database.now))),
    ended: (ids) =>
      app(async () => {
        const { ended, postponed, absent } = await readWatched(database, ids, new Map());
        return { ended, postponed, absent };
      }),
    watched: (ids, everywhere, marks) =>
      app(async () => {
        const answer = await readWatched(database, ids, marks);
        const watched = everywhere ? answer.absent.filter((id) => marks.has(id)) : [];
        const discarded = await discardedAmong(database, watched);
        return { ...answer, ...(discarded.length > 0 && { discarded }) };
      }),
    progressOfBatches: (ids) => app(() => progressOfBatches(database, ids)),

    cancel: (id) => app(() => cancelJob(database, id.toLowerCase())),
    cancelWithin: (query, { session }) => app(() => cancelWithin(database, query, session)),
    holdersWithin(query, { session }) {
      const options = { projection: { _id: 0, id: '$_id', businessKey: 1, tenant: 1, metadata: 1 }, session };
      return app(() =>
        database.jobs
          .find<KeyedJob & { metadata?: string }>(filterOf(query, database.now), options)
          .map((job): KeyedJob => (job.metadata ? { ...job, metadata: JSON.parse(job.metadata) } : job))
          .toArray(),
      );
    },
    removeTenant: (tenant) => deleteOfTenant(database, 'key', tenant),
    redrive: (id) => app(() => redriveJob(database, id.toLowerCase())),
    control: (action, query, cursor) => app(() => controlStep(database, action, query, cursor)),
    countWorkflows: (action, query) =>
      app(async () => {
        const filter = controllableFilterOf(action, query, database.now);
        if (action !== 'reschedule') return await countWorkflows(database, action, filter);
        const leftOut = await count(allOf(filter, onlyWaitingAt(database.now)));
        return leftOut > 0 ? { leftOut } : {};
      }),
    leftOutAmong: (action, ids) =>
      app(async () =>
        action === 'discard'
          ? await keptByDiscard(database, ids)
          : [...(await leftOutOfRedrive(database, ids)).leftOut],
      ),
    failedWorkflows: (query, page) => app(() => failedWorkflows(database, query, page)),
    failedInBatches: (...request) => app(() => failedInBatches(database, ...request)),
    countControllable: (action, query) => app(() => count(controllableFilterOf(action, query, database.now))),
    async discard(query, cursor, signal) {
      const step = await app(() => discardStep(database, query, cursor));
      if (step.next || step.failure || !query.tags?.length) return step;
      return deleteLeftovers(database, signal).then(
        () => step,
        (cause: unknown) => ({ ...step, failure: { cause } }),
      );
    },
    addTags: (jobs, purpose) => (purpose === 'claim' ? service : app)(() => addTags(database, jobs, purpose)),
    pinPayloads: (jobs) => service(() => addExtras(database, jobs, ({ pins }) => ({ pins }))),

    appendLogs: (lines, limits) => service(() => appendLogs(database, lines, limits)),
    logs: (id) => app(() => readLogs(database, id.toLowerCase())),
    deleteLogs: (ids) => service(() => deleteLogs(database, ids)),
    deleteSteps: (ids) => service(() => deleteRecords(database, ids)),
    retain: (request, signal) => new Retention(database, request, signal).run(),

    now: () =>
      app(async () => {
        await database.readClock();
        return database.now;
      }),
    travel(offsetMs) {
      if (isProduction()) throw ratchetError('TRAVEL_REFUSED');
      database.clock.offsetMs = offsetMs;
    },
  };
}

async function findPage(
  database: Database,
  query: JobQuery,
  { limit, before }: PageRequest,
): Promise<FoundJobs> {
  const { now } = database;
  const filter = filterOf(query, now);
  const { ids, next } = await findIds(database, { query, filter, order: -1, cursor: before, limit });
  if (ids.length === 0) return { jobs: [], more: false };
  const { jobs, isCut } = await readBounded(
    database.jobs.find(allOf({ _id: { $in: ids } }, filter), {
      projection: VIEW,
      sort: { _id: -1 },
      hint: '_id_',
      batchSize: limit + 1,
    }),
  );
  // All jobs of the page may have changed between the two reads.
  if (jobs.length === 0 && next !== undefined) return findPage(database, query, { limit, before: next });
  return { jobs: await viewsOf(database, jobs, now), more: isCut || next !== undefined };
}
