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
  type ScheduleWrite,
  type TriggerRequest,
  type WriteOutcome,
} from '../store/schedule-store.js';
import { type PostgresJobStore } from './postgres-job-store.js';
import { decodeDue, due, dueParameters } from './schedules/due.js';
import { ScheduleFiring } from './schedules/fire.js';
import { Promotion } from './schedules/promote.js';
import {
  decodeOccurrence,
  decodeSchedule,
  listParameters,
  listSchedules,
  occurrencesParameters,
  schedulesByIds,
  selectOccurrences,
} from './schedules/read.js';
import { ScheduleRemoval } from './schedules/remove.js';
import { triggerOccurrence } from './schedules/trigger.js';
import { markParameters, markSchedule, writeSchedules } from './schedules/write.js';
import { type PostgresSession, retriedRollback } from './session.js';
import { selectNow } from './sql.js';

/**
 * Recurring schedules as rows, on the job store's connections and by its clock. What a process without an engine asks for, too, goes by
 * the application's side; the rest by the service connection. Opens and closes nothing itself.
 */
export class PostgresScheduleStore extends ScheduleStore {
  readonly #session: PostgresSession;
  readonly #firing: ScheduleFiring;
  readonly #promotion: Promotion;
  readonly #removal: ScheduleRemoval;

  constructor(store: PostgresJobStore) {
    super();
    this.#session = store.session;
    this.#firing = new ScheduleFiring(store.session);
    this.#promotion = new Promotion(store.session);
    this.#removal = new ScheduleRemoval(store.session);
  }

  override async now(): Promise<Date> {
    const [row] = await this.#session.app(selectNow, [this.#session.offsetMs]);
    return new Date(Math.floor(Number(row?.['ms'])));
  }

  override async byIds(
    ids: readonly string[],
  ): Promise<{ readonly now: Date; readonly schedules: readonly ScheduleRow[] }> {
    const rows = await this.#session.app(schedulesByIds, [this.#session.offsetMs, ids]);
    const now = rows.find((row) => row['id'] === null);
    return {
      now: new Date(Number(now?.['row'])),
      schedules: rows.filter((row) => row !== now).map(decodeSchedule),
    };
  }

  override async list(request: ListSchedules): Promise<readonly ScheduleRow[]> {
    return (await this.#session.app(listSchedules, listParameters(request))).map(decodeSchedule);
  }

  override write(writes: readonly ScheduleWrite[]): Promise<readonly WriteOutcome[]> {
    return writeSchedules(this.#session, writes);
  }

  override async mark(id: string, revision: string, mark: ScheduleMark): Promise<boolean> {
    const { encoding, byService, offsetMs } = this.#session;
    const [said] = mark.kind === 'broken' ? await encoding.clean([{ error: mark.fault }], byService) : [];
    const parameters = markParameters(
      id,
      revision,
      said ? { kind: 'broken', fault: said.error } : mark,
      offsetMs,
    );
    // Only nodes that fire find one broken: an application that has no connection left must not hold up what is due.
    const send = (): Promise<readonly unknown[]> =>
      mark.kind === 'broken'
        ? this.#session.service(markSchedule, parameters)
        : this.#session.app(markSchedule, parameters);
    return (await retriedRollback(send)).length > 0;
  }

  override delete(ids: readonly string[]): Promise<readonly DeletedSchedule[]> {
    return this.#removal.delete(ids);
  }

  override async due(request: DueRequest): Promise<DueAnswer> {
    const parameters = dueParameters(request, this.#session.offsetMs);
    return decodeDue(await retriedRollback(() => this.#session.service(due, parameters)));
  }

  override fire(firings: readonly Firing[]): Promise<readonly FiringOutcome[]> {
    return this.#firing.fire(firings);
  }

  override promote(limit: number, onHeld?: OnHeld): Promise<readonly FiredJob[]> {
    return this.#promotion.promote(limit, onHeld);
  }

  override trigger(request: TriggerRequest): Promise<OccurrenceOutcome | undefined> {
    return triggerOccurrence(this.#session, request);
  }

  override async occurrences(request: OccurrencesRequest): Promise<readonly OccurrenceRow[]> {
    return (await this.#session.read(selectOccurrences, occurrencesParameters(request))).map(
      decodeOccurrence,
    );
  }

  override sweep(windowMs: number): Promise<readonly string[]> {
    return this.#removal.sweep(windowMs);
  }

  override forget(ageMs: number, signal?: AbortSignal): Promise<number> {
    return this.#removal.forget(ageMs, signal);
  }
}
