/**
 * Deletes schedules, cancels their jobs and cleans up old occurrences. The PostgreSQL schedule store calls
 * `ScheduleRemoval`, which is at the end of this file. The work is done in chunks, so that no statement holds its locks
 * for long.
 */
import { RECURRENCE_KEYS } from '../../../jobs/definition/recurrence.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { DeletedSchedule } from '../../../store/schedules/schedule-store.js';
import { writeInside } from '../callers-transaction.js';
import { canceling } from '../control/one-job.js';
import { RETENTION_CHUNK } from '../history/retention.js';
import { ownTransaction, type PostgresSession, retryOnRollback } from '../session.js';
import { hasLiveJob } from '../sql/next-due.js';
import { type MakeStatement, type Row, storeClock } from '../sql/statements.js';
import { updateDormancy } from './dormancy.js';
import { cancelLeftJobs, holdingLeftJobs } from './left-jobs.js';
import { isDormant } from './read.js';
import { nextRevision } from './write.js';
import { HOLD_KEY } from '../sql/job-columns.js';
import { STATUS, UNDO } from '../sql/job-codes.js';

/** The maximum number of occurrences (the stored runs of a schedule) that one statement deletes. */
const DELETE_CHUNK = 20_000;

/** Locks the schedules with the ids in `$1`. A schedule cannot create jobs or occurrences while its row is locked. */
export const lockSchedules: MakeStatement = (schema) => ({
  text: `select s.id, s.origin from ${schema}.schedule s where s.id = any ($1::text[]) order by s.id for update of s`,
});

/**
 * Selects those of the schedules in `$2` that a live node declares. `$1` is the clock offset. The statement follows
 * `lockSchedules`, so it sees a node whose registration has held one of the rows (see cluster/nodes.ts).
 */
const selectDeclared: MakeStatement = (schema) => ({
  text: `
select s.id from ${schema}.schedule s
 where s.id = any ($2::text[]) and s.origin = 'annotation' and s.removed_at is null and not ${isDormant(schema, storeClock('$1'))}`,
});

/**
 * Deletes one chunk of the occurrences of the schedules with the ids in `$1`. With the last chunk, it deletes the schedules
 * and their noted successes, because an id may name a tenant. It holds their remaining jobs, except those in `$2`.
 *
 * `$3` is true if the caller has locked the schedules and canceled their jobs. Otherwise the statement changes nothing
 * unless all schedules are idle: none comes from `@Recurring`, has a live job, or is locked by another session. As in
 * fire.ts, an unchanged `job_seq` shows that the statement's snapshot has all jobs and occurrences of a schedule.
 *
 * Returns no rows if the deletion is incomplete. Otherwise returns the deleted ids, and an extra row with a null id.
 */
export const deleteSchedules: MakeStatement = (schema) => ({
  text: `
with seen as materialized (
  select s.id, s.revision, s.job_seq, s.origin from ${schema}.schedule s where s.id = any ($1::text[])
),
idle as materialized (
  select s.id from seen n join ${schema}.schedule s on s.id = any (array[n.id])
   where s.revision = n.revision and s.job_seq = n.job_seq and n.origin <> 'annotation'
     for update of s skip locked
),
ready as materialized (
  select unnest($1::text[]) as id
   where $3::boolean or ((select count(*) from idle) = (select count(*) from seen) and not ${hasLiveJob(schema, 'any ($1::text[])')})
),
gone as (
  delete from ${schema}.occurrence where ctid = any (array(
    select ctid from ${schema}.occurrence where schedule_id = any (array(select id from ready)) limit ${String(DELETE_CHUNK)}))
  returning 1
),
ending as materialized (select id from ready where (select count(*) from gone) < ${String(DELETE_CHUNK)}),
notes as (delete from ${schema}.schedule_success where schedule_id = any (array(select id from ending))),
held as (${holdingLeftJobs(schema, 'array(select id from ending)', 'j.id <> all ($2::uuid[])')}),
deleted as (delete from ${schema}.schedule where id = any (array(select id from ending)) returning id)
select id from deleted union all select null where exists (select from ending)`,
});

/**
 * The maximum number of jobs that one statement cancels. At this size, the jobs stay locked for some tens of
 * milliseconds.
 */
const CANCEL_CHUNK = 500;

/** A sweep looks for a held job among this many paused jobs. Any other held job is found when the nodes next change. */
const MAX_CHECKED_PAUSED = 5_000;

const SCHEDULE_ID_OF_JOB = `j.metadata ->> '${RECURRENCE_KEYS.schedule}'`;

/**
 * Builds a statement that cancels one chunk of the schedules' jobs, as `JobScheduler.cancel` would. It skips jobs that
 * are running, have started their compensations, or do not match `condition`. The statement returns one row per
 * canceled job. An extra row with a null id says how many jobs were selected for canceling.
 *
 * The jobs are selected in index order. With any other order, or none, the planner might scan the whole table.
 */
const cancelText = (schema: string, condition: string, locking: string): string => `
with clock as materialized (select ${storeClock('$1')} as now),
candidates as materialized (
  select j.id from ${schema}.job j
   where ${SCHEDULE_ID_OF_JOB} = any ($2::text[]) and j.status <> ${STATUS.running} and j.undo is distinct from ${UNDO.begun} ${condition}
   order by ${SCHEDULE_ID_OF_JOB} limit ${String(CANCEL_CHUNK)}
),
taken as materialized (
  select j.* from ${schema}.job j where j.id = any (array(select id from candidates)) and j.status <> ${STATUS.running}
   order by j.id for update of j ${locking}
),${canceling(schema)}
select o.id::text as id, o.metadata ->> '${RECURRENCE_KEYS.schedule}' as schedule, null as candidates from owned o
union all select null, null, count(*)::text from candidates`;

/** The result of canceling one chunk of jobs. `complete` is true if this was the last chunk. */
interface CanceledJobs {
  readonly jobs: readonly { readonly id: string; readonly schedule: string }[];
  readonly complete: boolean;
  /** True if a selected job was not canceled, because the job was locked or had changed since it was selected. */
  readonly hasSkippedJobs: boolean;
}

function decodeCanceledJobs(rows: readonly Row[]): CanceledJobs {
  const end = rows.find((row) => row['id'] === null);
  const jobs = rows.filter((row) => row !== end);
  const selected = Number(end?.['candidates']);
  return {
    jobs: jobs.map((row) => ({ id: row['id'] as string, schedule: row['schedule'] as string })),
    complete: selected < CANCEL_CHUNK,
    hasSkippedJobs: jobs.length < selected,
  };
}

/**
 * Cancels jobs of the schedules in `$2`, except the jobs in `$3`, and waits for jobs that are locked. `$1` is the clock
 * offset. The caller's transaction must have locked the schedules.
 */
export const cancelJobsOf: MakeStatement = (schema) => ({
  text: cancelText(schema, 'and j.id <> all ($3::uuid[])', ''),
});

/**
 * Cancels jobs of removed schedules, and needs no surrounding transaction. A locked job is skipped, because it is about
 * to run, or another session is already changing it.
 */
const cancelJobsOfRemoved: MakeStatement = (schema) => ({
  text: cancelText(
    schema,
    `and exists (select from ${schema}.schedule s where s.id = ${SCHEDULE_ID_OF_JOB} and s.removed_at is not null)`,
    'skip locked',
  ),
});

/**
 * Marks the schedules that have been dormant for `$2` ms as removed, unless some node lists them. `$1` is the clock
 * offset. A trigger gives them an `orphaned_at`, which stays until their jobs are canceled.
 *
 * The update locks each row and then checks it again. A node that is starting locks the same row (see
 * cluster/nodes.ts).
 *
 * Newly removed schedules are returned with the tag `removed`. Schedules that were removed earlier, but whose jobs
 * still have to be canceled, are returned with the tag `left`. A row with the tag `held` says that some schedule is
 * dormant or some job is held. Without that row, an idle cluster needs no further statement.
 */
export const sweepSchedules: MakeStatement = (schema) => ({
  name: 'ratchet-schedules-sweep',
  text: `
with clock as materialized (select date_trunc('milliseconds', ${storeClock('$1')}) as now),
undeclared as materialized (
  select s.id from ${schema}.schedule s
   where s.origin = 'annotation' and s.removed_at is null and s.id not in (select unnest(n.schedules) from ${schema}.node n)
   order by s.id
),
left_over as materialized (
  select id from ${schema}.schedule where removed_at is not null and orphaned_at is not null
),
swept as (
  update ${schema}.schedule s set removed_at = c.now, dormant_at = null, revision = ${nextRevision(schema)}
    from undeclared u cross join clock c
   where s.id = any (array[u.id]) and s.dormant_at <= c.now - $2::float8 * interval '1 millisecond'
  returning s.id
)
select 'removed' as tag, id from swept
union all select 'left', id from left_over
union all select 'held', null from clock c
 where exists (select from ${schema}.schedule s
                where s.origin = 'annotation' and s.removed_at is null and (s.dormant_at is not null or ${isDormant(schema, 'c.now')}))
    or exists (select from (select metadata from ${schema}.job where status = ${STATUS.paused} order by lane, id limit ${MAX_CHECKED_PAUSED}) j
                where j.metadata ->> '${HOLD_KEY}' is not null)`,
});

/**
 * Completes the removal of schedules: skips their waiting occurrences, holds their running jobs and clears
 * `orphaned_at`. `$1` is the clock offset, and `$2` lists the schedule ids.
 */
const completeRemoval: MakeStatement = (schema) => ({
  text: `
with completed as (
  update ${schema}.schedule set orphaned_at = null where id = any ($2::text[]) and removed_at is not null returning id
),
held as (${holdingLeftJobs(schema, 'array(select id from completed)')})
update ${schema}.occurrence o set outcome = 'skipped', job_id = null, payload = null, decided_at = ${storeClock('$1')}
  from completed c where o.schedule_id = c.id and o.outcome = 'waiting'`,
});

/**
 * Deletes one chunk of old occurrences (the stored runs of a schedule), oldest first. An occurrence is old if it became
 * a job or was skipped more than `$2` ms ago. Occurrences that are still queued are kept. `$1` is the clock offset.
 */
const forgetOccurrences: MakeStatement = (schema) => ({
  text: `
with old as materialized (
  select o.schedule_id, o.due_at from (select ${storeClock('$1')} - $2::float8 * interval '1 millisecond' as bound) b
   cross join lateral (
     select schedule_id, due_at from ${schema}.occurrence
      where decided_at < b.bound and outcome <> 'waiting' order by decided_at limit ${String(RETENTION_CHUNK)}
   ) o
),
gone as (
  delete from ${schema}.occurrence o using old where o.schedule_id = any (array[old.schedule_id]) and o.due_at = old.due_at
     and o.outcome <> 'waiting'
  returning 1
)
select (select count(*) from gone)::text as deleted, (select count(*) from old)::text as read`,
});

/**
 * Deletes the schedules that were removed more than `$2` ms ago, and whose removal is complete, and the noted successes
 * of schedules that no longer exist. `$1` is the clock offset.
 */
const forgetSchedules: MakeStatement = (schema) => ({
  text: `
with notes as (delete from ${schema}.schedule_success n where not exists (select from ${schema}.schedule s where s.id = n.schedule_id))
delete from ${schema}.schedule
 where removed_at < ${storeClock('$1')} - $2::float8 * interval '1 millisecond' and orphaned_at is null`,
});

const idsOf = (rows: readonly Row[]): string[] => rows.flatMap((row) => (row['id'] as string | null) ?? []);

/** The result of one transaction of `ScheduleRemoval.delete`. */
interface DeleteStep {
  readonly found: readonly string[];
  /** The schedules that stay, because a live node declares them. */
  readonly kept: readonly string[];
  readonly jobs: CanceledJobs['jobs'];
  /** True if no jobs or occurrences were left, so the schedules were deleted. */
  readonly complete: boolean;
}

/**
 * Ends schedules in three ways. `delete` deletes schedules on request, `sweep` removes schedules that have long
 * been dormant, and `forget` deletes old occurrences and removed schedules.
 */
export class ScheduleRemoval {
  constructor(private readonly session: PostgresSession) {}

  /**
   * Deletes schedules with their occurrences, and cancels their jobs. Idle schedules need one statement. Otherwise the
   * work is split into short transactions, and the transaction that handles the last chunk also deletes the schedules.
   * Each transaction locks the schedules, so no job can be created after the last check. If `transaction` is given, all
   * of the work happens inside that transaction.
   */
  async delete(
    ids: readonly string[],
    transaction?: StoreTransaction,
    sparedJobIds: readonly string[] = [],
    keepsDeclared = false,
  ): Promise<readonly DeletedSchedule[]> {
    if (ids.length === 0) return [];
    const parameters = [ids, sparedJobIds, false];
    const rows = transaction
      ? await writeInside(this.session, deleteSchedules, parameters, 1, transaction)
      : await this.session.planned(deleteSchedules, parameters);
    const canceled = new Map<string, string[]>(idsOf(rows).map((id) => [id, []]));
    for (let complete = rows.length > 0; !complete;) {
      const step = await this.session.withPartitions(
        () =>
          transaction
            ? this.#deleteStep(ids, sparedJobIds, keepsDeclared, transaction)
            : ownTransaction(this.session, (inside) =>
                this.#deleteStep(ids, sparedJobIds, keepsDeclared, inside),
              ),
        transaction,
      );
      for (const id of step.kept) canceled.delete(id);
      for (const id of step.found) if (!canceled.has(id)) canceled.set(id, []);
      for (const { id, schedule } of step.jobs) canceled.get(schedule)?.push(id);
      complete = step.complete;
    }
    return [...canceled].map(([id, jobs]) => ({ id, canceled: jobs }));
  }

  async #deleteStep(
    givenIds: readonly string[],
    sparedJobIds: readonly string[],
    keepsDeclared: boolean,
    inside: StoreTransaction,
  ): Promise<DeleteStep> {
    const { session } = this;
    const locked = await writeInside(session, lockSchedules, [givenIds], 1, inside);
    const kept =
      keepsDeclared && locked.some((row) => row['origin'] === 'annotation')
        ? idsOf(await session.app(selectDeclared, [session.offsetMs, givenIds], inside))
        : [];
    const isGoing = (id: string): boolean => !kept.includes(id);
    const ids = givenIds.filter(isGoing);
    if (ids.length === 0) return { found: [], kept, jobs: [], complete: true };
    const canceled = decodeCanceledJobs(
      await writeInside(session, cancelJobsOf, [session.offsetMs, ids, sparedJobIds], 2, inside),
    );
    const complete =
      canceled.complete &&
      (await writeInside(session, deleteSchedules, [ids, sparedJobIds, true], 1, inside)).length > 0;
    return { found: idsOf(locked).filter(isGoing), kept, jobs: canceled.jobs, complete };
  }

  async sweep(windowMs: number): Promise<readonly string[]> {
    const { session } = this;
    const rows = await retryOnRollback(() => session.service(sweepSchedules, [session.offsetMs, windowMs]));
    const ids = idsOf(rows);
    if (ids.length > 0) await this.#complete(ids);
    if (rows.some((row) => row['tag'] === 'held')) {
      await updateDormancy(session, true);
      await cancelLeftJobs(session);
    }
    return rows.filter((row) => row['tag'] === 'removed').map((row) => row['id'] as string);
  }

  /**
   * Cancels the jobs of removed schedules, and then completes the removal. A session that has locked a job may roll
   * back, so the removal is not complete while a job is skipped. If all selected jobs are locked, this method stops,
   * and the next call of `sweep` cancels the remaining jobs.
   */
  async #complete(ids: readonly string[]): Promise<void> {
    const { session } = this;
    const cancelSome = async (): Promise<CanceledJobs> =>
      decodeCanceledJobs(await session.service(cancelJobsOfRemoved, [session.offsetMs, ids]));
    for (;;) {
      const { jobs, complete, hasSkippedJobs } = await session.withPartitions(() =>
        retryOnRollback(cancelSome),
      );
      if (complete && !hasSkippedJobs) break;
      if (jobs.length === 0) return;
    }
    await session.service(completeRemoval, [session.offsetMs, ids]);
  }

  async forget(ageMs: number, signal?: AbortSignal): Promise<number> {
    const { session } = this;
    let deleted = 0;
    try {
      for (;;) {
        signal?.throwIfAborted();
        const [row] = await session.service(forgetOccurrences, [session.offsetMs, ageMs]);
        deleted += Number(row?.['deleted']);
        if (Number(row?.['read']) < RETENTION_CHUNK) break;
      }
    } finally {
      // Delete the old schedules even if deleting the occurrences has failed.
      if (!signal?.aborted) await session.service(forgetSchedules, [session.offsetMs, ageMs]);
    }
    return deleted;
  }
}
