/**
 * Implements `ScheduleStore` for PostgreSQL by forwarding to the code in schedules/. postgres-store.ts creates this
 * class.
 */
import type { StoreTransaction } from '../../store/transactions/sql-transaction.js';
import {
  type DeletedSchedule,
  type DueAnswer,
  type DueRequest,
  type FiredJob,
  type Firing,
  type FiringOutcome,
  type ListSchedules,
  type OccurrenceOutcome,
  type OccurrenceRow,
  type OccurrencesRequest,
  type OnHeld,
  type ScheduleMark,
  type ScheduleRow,
  ScheduleStore,
  type SchedulesWithin,
  type ScheduleWrite,
  type TriggerRequest,
  type WriteOutcome,
} from '../../store/schedules/schedule-store.js';
import { withCommitGuard } from './callers-transaction.js';
import type { PostgresJobStore } from './postgres-job-store.js';
import { dueSchedules } from './schedules/due.js';
import { fireSchedules } from './schedules/fire.js';
import { Promotion } from './schedules/promote.js';
import { listOccurrences, listSchedules, schedulesByIds } from './schedules/read.js';
import { ScheduleRemoval } from './schedules/remove.js';
import { triggerOccurrence } from './schedules/trigger.js';
import { writeMark, writeSchedules } from './schedules/write.js';
import type { PostgresSession } from './session.js';

/**
 * Stores recurring schedules, and uses the job store's connections and clock. Methods that only a worker calls use the
 * worker's connection for background work. All other methods use the app's connections. The job store opens and closes
 * the connections.
 */
export class PostgresScheduleStore extends ScheduleStore {
  override readonly supportsExtendedSchedules = true;
  readonly #session: PostgresSession;
  readonly #promotion: Promotion;
  readonly #removal: ScheduleRemoval;

  constructor(store: PostgresJobStore) {
    super();
    this.#session = store.session;
    this.#promotion = new Promotion(store.session);
    this.#removal = new ScheduleRemoval(store.session);
  }

  override now(): Promise<Date> {
    return this.#session.now();
  }

  override byIds(
    ids: readonly string[],
  ): Promise<{ readonly now: Date; readonly schedules: readonly ScheduleRow[] }> {
    return schedulesByIds(this.#session, ids);
  }

  override list(request: ListSchedules): Promise<readonly ScheduleRow[]> {
    return listSchedules(this.#session, request);
  }

  override write(writes: readonly ScheduleWrite[]): Promise<readonly WriteOutcome[]> {
    return writeSchedules(this.#session, writes);
  }

  override mark(id: string, revision: string, mark: ScheduleMark): Promise<boolean> {
    return writeMark(this.#session, id, revision, mark);
  }

  override delete(ids: readonly string[]): Promise<readonly DeletedSchedule[]> {
    return this.#removal.delete(ids);
  }

  override within(transaction: StoreTransaction): Promise<SchedulesWithin> {
    const session = this.#session;
    return Promise.resolve({
      byIds: (ids) => schedulesByIds(session, ids, transaction),
      list: (request) => listSchedules(session, request, transaction),
      write: (writes) => writeSchedules(session, writes, transaction),
      mark: (id, revision, mark) => writeMark(session, id, revision, mark, transaction),
      delete: (ids) => withCommitGuard(session, transaction, () => this.#removal.delete(ids, transaction)),
    });
  }

  override due(request: DueRequest): Promise<DueAnswer> {
    return dueSchedules(this.#session, request);
  }

  override fire(firings: readonly Firing[]): Promise<readonly FiringOutcome[]> {
    return fireSchedules(this.#session, firings);
  }

  override promote(limit: number, onHeld?: OnHeld): Promise<readonly FiredJob[]> {
    return this.#promotion.promote(limit, onHeld);
  }

  override trigger(request: TriggerRequest): Promise<OccurrenceOutcome | undefined> {
    return triggerOccurrence(this.#session, request);
  }

  override occurrences(request: OccurrencesRequest): Promise<readonly OccurrenceRow[]> {
    return listOccurrences(this.#session, request);
  }

  override sweep(windowMs: number): Promise<readonly string[]> {
    return this.#removal.sweep(windowMs);
  }

  override forget(ageMs: number, signal?: AbortSignal): Promise<number> {
    return this.#removal.forget(ageMs, signal);
  }
}
