/**
 * Implements `ScheduleStore` for PostgreSQL with the code in this folder. postgres-store.ts calls this file. Methods
 * that only a worker calls use the worker's connection for background work. All other methods use the app's
 * connections.
 */
import type { ScheduleStore, SchedulesWithin } from '../../../store/schedules/schedule-store.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { withCommitGuard } from '../callers-transaction.js';
import { updateDormancy } from './dormancy.js';
import { dueSchedules } from './due.js';
import { fireSchedules } from './fire.js';
import { cancelLeftJobs } from './left-jobs.js';
import { Promotion } from './promote.js';
import { findSchedule, listOccurrences, listSchedules, schedulesByIds, selectLiveJob } from './read.js';
import { ScheduleRemoval } from './remove.js';
import { triggerOccurrence } from './trigger.js';
import { writeMark, writeSchedules } from './write.js';
import type { PostgresSession } from '../session.js';

export function postgresScheduleStore(session: PostgresSession): Required<ScheduleStore> {
  const promotion = new Promotion(session);
  const removal = new ScheduleRemoval(session);
  const readsAndWrites = (transaction?: StoreTransaction): Omit<SchedulesWithin, 'delete'> => ({
    byIds: (ids) => schedulesByIds(session, ids, transaction),
    find: (key) => findSchedule(session, key, transaction),
    list: (request) => listSchedules(session, request, transaction),
    write: (writes) => writeSchedules(session, writes, transaction),
    mark: (id, revision, mark) => writeMark(session, id, revision, mark, transaction),
    trigger: (request) => triggerOccurrence(session, request, transaction),
  });
  return {
    now: () => session.now(),

    ...readsAndWrites(),
    delete: (ids, ...options) => removal.delete(ids, undefined, ...options),
    within: (transaction) =>
      Promise.resolve({
        ...readsAndWrites(transaction),
        delete: (ids, ...options) =>
          withCommitGuard(session, transaction, () => removal.delete(ids, transaction, ...options)),
      }),

    due: (request) => dueSchedules(session, request),
    fire: (firings) => fireSchedules(session, firings),
    promote: (limit, onHeld) => promotion.promote(limit, onHeld),
    occurrences: (request) => listOccurrences(session, request),
    liveJobId: async (id) => (await session.service(selectLiveJob, [id]))[0]?.['id'] as string | undefined,
    updateDormancy: () => updateDormancy(session),
    cancelLeftJobs: (jobIds) => cancelLeftJobs(session, jobIds),
    sweep: (windowMs) => removal.sweep(windowMs),
    forget: (ageMs, signal) => removal.forget(ageMs, signal),
  };
}
