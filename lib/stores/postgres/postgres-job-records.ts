/**
 * Implements `JobRecords` for PostgreSQL with the code in insert/, query/, control/ and history/.
 * postgres-job-store.ts calls this file.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { tenantInText } from '../../jobs/values/job-extras.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import { hasStatedKey } from '../../store/jobs/new-job.js';
import type { StoreTransaction } from '../../store/transactions/sql-transaction.js';
import { addTags } from './control/add-tags.js';
import { pinPayloads } from './control/pin-payloads.js';
import { discardStep, keptByDiscard } from './control/discard.js';
import { insertInterrupting } from './control/interrupts.js';
import { BulkStep, cancelWithin, countControllable, holdersWithin } from './control/many-jobs.js';
import { cancel, holderOf, redrive } from './control/one-job.js';
import { failedInBatches, failedWorkflows } from './control/failed-workflows.js';
import { countWorkflows, leftOutOfRedrive } from './control/workflows.js';
import { appendLogs, logsOf } from './history/job-logs.js';
import { LOG_ROWS, STEP_ROWS } from './history/job-rows.js';
import { eraseErrors } from './history/leftovers.js';
import type { Retention } from './history/retention.js';
import { requireStorable } from './insert/insert-jobs.js';
import { JobInserter } from './insert/job-inserter.js';
import { restoredIds, restoreJobs } from './insert/restore.js';
import { declareScopes, removeKeys, withScopes } from './insert/tenant-keys.js';
import { withQueues } from './limits/change-limits.js';
import { endedJobs, executionsOf, getJob, watchedJobs } from './query/by-id.js';
import { countJobs, findPage } from './query/find-jobs.js';
import type { PostgresSession } from './session.js';
import { progressOfBatches } from './steps/batches.js';
import { isProduction } from '../../support/input/environment.js';

/** `retain` also reports the partitions that it has dropped. */
export type PostgresJobRecords = Required<Omit<JobRecords<StoreTransaction>, 'retain'>> &
  Pick<Retention, 'retain'>;

export function postgresJobRecords(session: PostgresSession, retention: Retention): PostgresJobRecords {
  const inserter = new JobInserter(session);
  return {
    async insert(given, transaction) {
      await requireStorable(session, given, transaction);
      // The insert itself checks a job without a tenant, so apps without tenants pay no further statement.
      const scoped = given.some((job) => job.isScopeUnknown && tenantInText(job.metadata))
        ? await withScopes(session, given, transaction)
        : given;
      const jobs = given.some(hasStatedKey) ? await withQueues(session, scoped, transaction) : scoped;
      const insert = jobs.some(({ onConflict }) => onConflict === 'interrupt')
        ? () =>
            insertInterrupting(session, jobs, transaction, (sent, inside) => inserter.insert(sent, inside))
        : () => inserter.insert(jobs, transaction);
      const answers = await session.withPartitions(insert, transaction);
      session.recentWrites.inserted(jobs, answers, !transaction);
      return answers;
    },
    async restore(given) {
      await requireStorable(session, given);
      const jobs = given.some((job) => job.isScopeUnknown) ? await withScopes(session, given) : given;
      const answers = await restoreJobs(session, inserter, await withQueues(session, jobs));
      session.recentWrites.inserted(jobs, answers, true);
      return answers;
    },
    restoredIds: (ids) => restoredIds(session, ids),
    declareScopes: (scopes) => declareScopes(session, scopes),
    removeTenant: (tenant) => removeKeys(session, tenant),

    get: (id) => getJob(session, id),
    executions: (id, last) => executionsOf(session, id, last),
    find: (query, page) => findPage(session, query, page),
    count: (query) => countJobs(session, query),
    ended: (ids, everywhere = false) => endedJobs(session, ids, everywhere),
    watched: (ids, everywhere, marks) => watchedJobs(session, ids, everywhere, marks),
    progressOfBatches: (ids) => progressOfBatches(session, ids),

    cancel: (id) => session.withPartitions(() => cancel(session, id)),
    holdersWithin: (query, transaction) => holdersWithin(session, query, transaction),
    cancelWithin: (query, transaction) =>
      session.withPartitions(() => cancelWithin(session, query, transaction), transaction),
    redrive: (id) => redrive(session, id),
    control: (action, query, cursor) =>
      session.withPartitions(() => new BulkStep(session, action, query, cursor).run()),
    countControllable: (action, query) => countControllable(session, action, query),
    countWorkflows: (action, query) => countWorkflows(session, action, query),
    leftOutAmong: (action, ids) => (action === 'discard' ? keptByDiscard : leftOutOfRedrive)(session, ids),
    failedWorkflows: (query, page) => failedWorkflows(session, query, page),
    failedInBatches: (...request) => failedInBatches(session, ...request),
    discard: (query, cursor, signal) => discardStep(session, query, cursor, signal),
    addTags: (jobs, purpose) => addTags(session, jobs, purpose),
    pinPayloads: (jobs) => pinPayloads(session, jobs),
    holderOf: (id) => holderOf(session, id),

    appendLogs: (lines, limits) => appendLogs(session, lines, limits),
    logs: (id) => logsOf(session, id),
    deleteLogs: (ids) => LOG_ROWS.delete(session, ids),
    async deleteSteps(ids) {
      await STEP_ROWS.delete(session, ids);
      await session.service(eraseErrors, [ids]);
    },
    retain: (request, signal) => retention.retain(request, signal),

    now: () => session.now(),
    travel(offsetMs) {
      if (isProduction()) throw ratchetError('TRAVEL_REFUSED');
      session.offsetMs = offsetMs;
    },
  };
}
