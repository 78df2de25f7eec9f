/**
 * Implements `ScheduleStore` for MongoDB. `RecurringScheduler` calls this class to manage schedules, and workers fire the
 * due schedules. Each change is one command, one short transaction, or a part of the app's transaction.
 */
import type { ClientSession } from 'mongodb';
import {
  type BrokenSchedule,
  type DeletedSchedule,
  type DueAnswer,
  type DueRequest,
  type DueSchedule,
  type FiredJob,
  type Firing,
  type FiringOutcome,
  type LeftJob,
  type ListSchedules,
  type OccurrenceOutcome,
  type OccurrenceRow,
  type OccurrencesRequest,
  type OnHeld,
  RECURRING_LEASE,
  type ScheduleKey,
  type ScheduleMark,
  type ScheduleRow,
  ScheduleStore,
  type SchedulesWithin,
  type ScheduleWrite,
  type TriggerRequest,
  type WriteOutcome,
} from '../../../store/schedules/schedule-store.js';
import { ageMs, ownerOf } from '../../../store/rules/nodes.js';
import { isLockTimeout } from '../../../store/faults/store-fault.js';
import { leases, takeLease } from '../cluster/mongo-locks.js';
import type { Database, MongoTransaction } from '../database.js';
import { requireFittingJobs } from '../insert/job-size.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { cancelLeftJobs, updateDormancy } from './dormancy.js';
import { dormantSince } from './dormant-document.js';
import { fireSchedules, promoteSchedules, triggerWithin } from './fire-schedules.js';
import { heartbeatStages, nextDueStages, type NextDueRow } from './next-due.js';
import { findStored, listFilterOf, readOccurrences, readRows, rowsOf } from './read-schedules.js';
import { faultOf, occurrencesOf, schedulesOf, specOf } from './schedule-documents.js';
import { markAlone, writeAlone } from './write-alone.js';
import { deleteSchedules, markSchedule, removeDormant, writeSchedules } from './write-schedules.js';

/** The list of due schedules ends after the schedule with which the payloads exceed this length. */
const MAX_PAYLOAD_LENGTH = 8_000_000;
const FORGET_CHUNK = 2_000;

export class MongoSchedules extends ScheduleStore<MongoTransaction> {
  /** @param appSession - Has the app's transaction. It is only set in the object that `within` returns. */
  constructor(
    private readonly database: Database,
    private readonly appSession?: ClientSession,
  ) {
    super();
  }

  override now(): Promise<Date> {
    return this.database.request('app', () => Promise.resolve(this.database.now));
  }

  override byIds(ids: readonly string[]): ReturnType<ScheduleStore['byIds']> {
    const { database, appSession: session } = this;
    return database.request('app', async () => {
      const schedules = await readRows(database, { _id: { $in: ids } }, { session });
      return { now: database.now, schedules };
    });
  }

  override find(key: ScheduleKey): ReturnType<ScheduleStore['find']> {
    const { database, appSession } = this;
    return database.request('app', async () => {
      const row = await findStored(database, key, appSession);
      return { now: database.now, row };
    });
  }

  override list(request: ListSchedules): Promise<readonly ScheduleRow[]> {
    const options = { sort: { _id: 1 }, limit: request.limit, session: this.appSession } as const;
    return this.database.request('app', () => readRows(this.database, listFilterOf(request), options));
  }

  override write(writes: readonly ScheduleWrite[]): Promise<readonly WriteOutcome[]> {
    const { database, appSession } = this;
    return database.request('app', async () => {
      requireFittingJobs(
        writes.map(({ spec: { template } }) => ({ ...template, metadata: template.extras })),
      );
      const only = writes.length === 1 && !appSession ? writes[0] : undefined;
      const written = only && (await writeAlone(database, only));
      if (!written) return this.#inTransaction((session) => writeSchedules(database, session, writes));
      const [row] = only.wantsRow ? await rowsOf(database, [written]) : [];
      return [row ? { now: database.now, row } : 'written'];
    });
  }

  override mark(id: string, revision: string, mark: ScheduleMark): Promise<boolean> {
    const { database, appSession } = this;
    return database.request('app', async () => {
      if (!appSession && (await markAlone(database, id, revision, mark))) return true;
      return this.#inTransaction((session) => markSchedule(database, session, id, revision, mark));
    });
  }

  override delete(
    ids: readonly string[],
    sparedJobIds?: readonly string[],
    keepsDeclared?: boolean,
  ): Promise<readonly DeletedSchedule[]> {
    return deleteSchedules(
      this.database,
      (work) => this.#write(work),
      ids,
      !!this.appSession,
      sparedJobIds,
      keepsDeclared,
    );
  }

  override within(transaction: MongoTransaction): Promise<SchedulesWithin> {
    return Promise.resolve(new MongoSchedules(this.database, transaction.session));
  }

  override due({ node, leaseMs, limit, except = [] }: DueRequest): Promise<DueAnswer> {
    const { database } = this;
    return database.request('service', async () => {
      const { now } = database;
      const later = { coll: database.nameOf('schedule'), pipeline: nextDueStages(now) };
      const found = await schedulesOf(database)
        .aggregate<NextDueRow>([...heartbeatStages(database), { $unionWith: later }])
        .toArray();
      const times = found.map(({ schedule }) => schedule?.nextAt);
      const nextAt = times.find((time) => time && time > now);
      const idle = {
        now,
        heldForMs: undefined,
        due: [],
        broken: [],
        more: false,
        promotable: times.includes(undefined),
        nextInMs: nextAt && ageMs(now, nextAt),
      };
      if (!times.some((time) => time && time <= now)) return idle;
      if (await takeLease(database, RECURRING_LEASE, ownerOf(node), leaseMs))
        return { ...idle, ...(await this.#readDue(now, limit, except)) };
      const { expiresAt = now } = (await leases(database).findOne({ _id: RECURRING_LEASE })) ?? {};
      return { ...idle, heldForMs: Math.min(leaseMs, ageMs(database.now, expiresAt)) };
    });
  }

  override fire(firings: readonly Firing[]): Promise<readonly FiringOutcome[]> {
    return this.database.request('service', () => fireSchedules(this.database, firings));
  }

  override promote(limit: number, onHeld?: OnHeld): Promise<readonly FiredJob[]> {
    return this.database.request('service', () => promoteSchedules(this.database, limit, onHeld));
  }

  override trigger(request: TriggerRequest): Promise<OccurrenceOutcome | undefined> {
    return this.#write((session) => triggerWithin(this.database, session, request));
  }

  override occurrences(request: OccurrencesRequest): Promise<readonly OccurrenceRow[]> {
    return this.database.request('app', () => readOccurrences(this.database, request));
  }

  override async liveJobId(liveScheduleId: string): Promise<string | undefined> {
    const read = () => this.database.jobs.findOne({ liveScheduleId }, { projection: { _id: 1 } });
    return (await this.database.request('service', read))?._id;
  }

  override updateDormancy(): Promise<void> {
    return this.database.request('service', () => updateDormancy(this.database));
  }

  override cancelLeftJobs(jobIds?: readonly string[]): Promise<readonly LeftJob[]> {
    return this.database.request('service', () => cancelLeftJobs(this.database, jobIds));
  }

  /** A node that starts wakes its schedules, and then reads them. So either the removal is dropped, or that node finds the schedule removed. */
  override sweep(windowMs: number): Promise<readonly string[]> {
    const { database } = this;
    return database.request('service', async () => {
      const projection = { dormantAt: 1, orphanedAt: 1, removedAt: 1 };
      const annotated = await schedulesOf(database)
        .find({ origin: 'annotation' }, { projection, batchSize: 10_000 })
        .toArray();
      await cancelLeftJobs(database);
      if (annotated.length === 0) return [];
      const declared = new Set<unknown>(await database.nodes.distinct('schedules'));
      const removed: string[] = [];
      for (const schedule of annotated) {
        const { _id, orphanedAt, removedAt } = schedule;
        const since = dormantSince(schedule);
        const isExpired = since && !declared.has(_id) && ageMs(since, database.now) >= windowMs;
        if (!(removedAt ? orphanedAt : isExpired)) continue;
        try {
          for (let isDone = false; !isDone;) {
            const step = await database.transaction(
              (session) => removeDormant(database, session, schedule),
              LOCK_WAIT_MS,
            );
            if (step.isNewlyRemoved) removed.push(_id);
            isDone = step.isDone;
          }
        } catch (error) {
          if (!isLockTimeout(error)) throw error;
        }
      }
      await updateDormancy(database, true);
      return removed;
    });
  }

  override async forget(maxAgeMs: number, signal?: AbortSignal): Promise<number> {
    const { database } = this;
    const before = (): Date => new Date(Math.max(0, database.now.getTime() - maxAgeMs));
    const forgetSome = async (): Promise<number> => {
      const old = { decidedAt: { $lt: before() }, run: { $exists: false } };
      const options = {
        projection: { _id: 1 },
        limit: FORGET_CHUNK,
        batchSize: FORGET_CHUNK,
        hint: 'decidedAt',
      };
      const ids = (await occurrencesOf(database).find(old, options).toArray()).map(({ _id }) => _id);
      return ids.length === 0
        ? 0
        : (await occurrencesOf(database).deleteMany({ _id: { $in: ids } })).deletedCount;
    };
    let deleted = 0;
    for (let count = FORGET_CHUNK; count === FORGET_CHUNK; deleted += count) {
      signal?.throwIfAborted();
      count = await database.request('service', forgetSome);
    }
    await database.request('service', () =>
      schedulesOf(database).deleteMany({ removedAt: { $lt: before() }, orphanedAt: { $exists: false } }),
    );
    return deleted;
  }

  #write<Result>(work: (session: ClientSession) => Promise<Result>): Promise<Result> {
    return this.database.request('app', () => this.#inTransaction(work));
  }

  #inTransaction<Result>(work: (session: ClientSession) => Promise<Result>): Promise<Result> {
    return this.appSession ? work(this.appSession) : this.database.transaction(work);
  }

  async #readDue(
    now: Date,
    limit: number,
    except: readonly string[],
  ): Promise<Pick<DueAnswer, 'due' | 'broken' | 'more'>> {
    const cursor = schedulesOf(this.database).find(
      { nextAt: { $lte: now }, _id: { $nin: except } },
      { sort: { nextAt: 1, _id: 1 }, limit: limit + 1, batchSize: limit + 2, hint: 'nextAt' },
    );
    const due: DueSchedule[] = [];
    const broken: BrokenSchedule[] = [];
    let length = 0;
    for await (const schedule of cursor) {
      if (due.length + broken.length === limit || length > MAX_PAYLOAD_LENGTH)
        return { due, broken, more: true };
      const { _id: id, revision, anchor, nextAt = now, lastAt, untold, wokeAt } = schedule;
      const fault = faultOf(schedule);
      if (fault) broken.push({ id, revision, fault });
      else
        due.push({
          ...specOf(schedule),
          revision,
          anchor,
          nextAt,
          lastAt,
          untold,
          ...(wokeAt && { wokeAt }),
        });
      length += fault ? 0 : schedule.template.payload.length;
    }
    return { due, broken, more: false };
  }
}
