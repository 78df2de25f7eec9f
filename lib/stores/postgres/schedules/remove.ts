/** The end of schedules, with their jobs and occurrences: the statements, and `ScheduleRemoval`, which sends them. */
import { RECURRENCE_KEYS } from '../../../jobs/recurrence.js';
import type { StoreTransaction } from '../../../store/sql-transaction.js';
import type { DeletedSchedule } from '../../../store/schedule-store.js';
import { writeInside } from '../callers-transaction.js';
import { canceling } from '../control/one-job.js';
import { RETENTION_CHUNK } from '../history/retention.js';
import { ownTransaction, type PostgresSession, retriedRollback } from '../session.js';
import { type MakeStatement, type Row, storeClock } from '../sql.js';
import { nextRevision } from './write.js';
import { STATUS, UNDO } from '../job-codes.js';

/** Occurrences that one statement deletes at most. */
const DELETE_CHUNK = 20_000;

/** `$1` ids: nothing is made of a schedule whose row is held. */
export const lockSchedules: MakeStatement = (schema) => ({
  text: `select s.id from ${schema}.schedule s where s.id = any ($1::text[]) order by s.id for update of s`,
});

/** `$1` ids. */
export const deleteOccurrencesOf: MakeStatement = (schema) => ({
  text: `
with gone as (
  delete from ${schema}.occurrence
   where ctid = any (array(select ctid from ${schema}.occurrence where schedule_id = any ($1::text[]) limit ${String(DELETE_CHUNK)}))
  returning 1
)
select count(*)::text as deleted from gone`,
});

/** `$1` ids. */
const deleteSchedules: MakeStatement = (schema) => ({
  text: `delete from ${schema}.schedule where id = any ($1::text[])`,
});

/** Jobs that one statement cancels at most: locked for some ten milliseconds. */
const CANCEL_CHUNK = 500;

const ofSchedule = `j.metadata ->> '${RECURRENCE_KEYS.schedule}'`;

/**
 * Cancels pending and paused jobs as `cancel` does, of schedules that `condition` still means. The order of the candidates is that of
 * their index: with another one, or none, a plan may look for them in the whole table. Returns the canceled ones, and a row without an
 * id: how many candidates there were.
 */
const cancelText = (schema: string, condition: string, locking: string): string => `
with clock as materialized (select ${storeClock('$1')} as now),
candidates as materialized (
  select j.id from ${schema}.job j
   where ${ofSchedule} = any ($2::text[]) and j.status <> ${STATUS.running} and j.undo is distinct from ${UNDO.begun} ${condition}
   order by ${ofSchedule} limit ${String(CANCEL_CHUNK)}
),
taken as materialized (
  select j.* from ${schema}.job j where j.id = any (array(select id from candidates)) and j.status <> ${STATUS.running}
   order by j.id for update of j ${locking}
),${canceling(schema)}
select o.id::text as id, o.metadata ->> '${RECURRENCE_KEYS.schedule}' as schedule, null as candidates from owned o
union all select null, null, count(*)::text from candidates`;

/** What one of these statements did. `complete`: there were no more candidates. */
interface CanceledJobs {
  readonly jobs: readonly { readonly id: string; readonly schedule: string }[];
  readonly complete: boolean;
}

function decodeCanceledJobs(rows: readonly Row[]): CanceledJobs {
  const end = rows.find((row) => row['id'] === null);
  const jobs = rows.filter((row) => row !== end);
  return {
    jobs: jobs.map((row) => ({ id: row['id'] as string, schedule: row['schedule'] as string })),
    complete: Number(end?.['candidates']) < CANCEL_CHUNK,
  };
}

/** `$1` offset, `$2` schedules, whose rows the caller's transaction holds: waits for whoever holds a job. */
export const cancelJobsOf: MakeStatement = (schema) => ({ text: cancelText(schema, '', '') });

/**
 * The same of schedules that are removed, on its own: a job that somebody holds is about to run or is dealt with by another hand, and is
 * left.
 */
const cancelJobsOfRemoved: MakeStatement = (schema) => ({
  text: cancelText(
    schema,
    `and exists (select from ${schema}.schedule s where s.id = ${ofSchedule} and s.removed_at is not null)`,
    'skip locked',
  ),
});

/**
 * `$1` offset, `$2` convergence window in ms: marks annotated schedules that no node has as orphaned, unmarks those that one has
 * again, and removes those that have been orphaned for longer. What the snapshot says of a row is looked at again under its lock,
 * which a node that registers takes too (nodes.ts).
 *
 * Returns those that were `removed`, and those `left` by an earlier sweep: removed, and still with `orphaned_at`, because their jobs
 * have not been dealt with.
 */
export const sweepSchedules: MakeStatement = (schema) => {
  const isPast = `s.orphaned_at <= c.now - $2::float8 * interval '1 millisecond'`;
  return {
    name: 'ratchet-schedules-sweep',
    text: `
with clock as materialized (select date_trunc('milliseconds', ${storeClock('$1')}) as now),
looked as materialized (
  select s.id, s.orphaned_at, s.id in (select unnest(n.schedules) from ${schema}.node n) as is_had
    from ${schema}.schedule s where s.origin = 'annotation' and s.removed_at is null order by s.id
),
left_over as materialized (
  select id from ${schema}.schedule where removed_at is not null and orphaned_at is not null
),
swept as (
  update ${schema}.schedule s
     set orphaned_at = case when l.is_had then null else coalesce(s.orphaned_at, c.now) end,
         removed_at = case when not l.is_had and ${isPast} then c.now end,
         next_at = case when l.is_had or not coalesce(${isPast}, false) then s.next_at end,
         revision = case when not l.is_had and ${isPast} then ${nextRevision(schema)} else s.revision end
    from looked l cross join clock c
   where s.id = any (array[l.id]) and s.removed_at is null
     and case when l.is_had then s.orphaned_at is not null else s.orphaned_at is null or ${isPast} end
  returning s.id, s.removed_at
)
select 'removed' as tag, id from swept where removed_at is not null
union all select 'left', id from left_over`,
  };
};

/** `$1` offset, `$2` ids: what waited does not run any more, and with that a removal is complete. */
const completeRemoval: MakeStatement = (schema) => ({
  text: `
with completed as (
  update ${schema}.schedule set orphaned_at = null where id = any ($2::text[]) and removed_at is not null returning id
)
update ${schema}.occurrence o set outcome = 'skipped', job_id = null, payload = null, decided_at = ${storeClock('$1')}
  from completed c where o.schedule_id = c.id and o.outcome = 'waiting'`,
});

/** `$1` offset, `$2` age in ms: occurrences that were decided longer ago, the oldest first. Those that wait are not decided yet. */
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

/** `$1` offset, `$2` age in ms: schedules that were removed longer ago, and of which no job is left to be dealt with. */
const forgetSchedules: MakeStatement = (schema) => ({
  text: `
delete from ${schema}.schedule
 where removed_at < ${storeClock('$1')} - $2::float8 * interval '1 millisecond' and orphaned_at is null`,
});

/** What one transaction of a deletion did. */
interface DeleteStep {
  readonly found: readonly string[];
  readonly jobs: CanceledJobs['jobs'];
  /** Nothing is left. */
  readonly complete: boolean;
}

/** How schedules come to their end: deleted by hand, removed because their annotation is gone, forgotten. */
export class ScheduleRemoval {
  constructor(private readonly session: PostgresSession) {}

  /**
   * Each transaction deals with so many jobs and occurrences that it stays short; the one that finds no more of them deletes the
   * schedules. They hold the schedules' rows, so that no job can come after the last look. In a caller's `transaction` all steps are part of that.
   */
  async delete(ids: readonly string[], transaction?: StoreTransaction): Promise<readonly DeletedSchedule[]> {
    const canceled = new Map<string, string[]>();
    for (let complete = ids.length === 0; !complete;) {
      const step = await this.session.withPartitions(
        () =>
          transaction
            ? this.#deleteStep(ids, transaction)
            : ownTransaction(this.session, (inside) => this.#deleteStep(ids, inside)),
        transaction,
      );
      for (const id of step.found) if (!canceled.has(id)) canceled.set(id, []);
      for (const { id, schedule } of step.jobs) canceled.get(schedule)?.push(id);
      complete = step.complete;
    }
    return [...canceled].map(([id, jobs]) => ({ id, canceled: jobs }));
  }

  async #deleteStep(ids: readonly string[], inside: StoreTransaction): Promise<DeleteStep> {
    const { session } = this;
    const found = await writeInside(session, lockSchedules, [ids], 1, inside);
    const canceled = decodeCanceledJobs(
      await writeInside(session, cancelJobsOf, [session.offsetMs, ids], 2, inside),
    );
    const [occurrences] = await writeInside(session, deleteOccurrencesOf, [ids], 1, inside);
    const complete = canceled.complete && Number(occurrences?.['deleted']) < DELETE_CHUNK;
    if (complete) await writeInside(session, deleteSchedules, [ids], 1, inside);
    return { found: found.map((row) => row['id'] as string), jobs: canceled.jobs, complete };
  }

  async sweep(windowMs: number): Promise<readonly string[]> {
    const { session } = this;
    const rows = await retriedRollback(() => session.service(sweepSchedules, [session.offsetMs, windowMs]));
    const ids = rows.map((row) => row['id'] as string);
    if (ids.length > 0) await this.#complete(ids);
    return rows.filter((row) => row['tag'] === 'removed').map((row) => row['id'] as string);
  }

  /** Jobs that somebody holds are left to the next sweep, and the removal with them. */
  async #complete(ids: readonly string[]): Promise<void> {
    const { session } = this;
    const cancelSome = async (): Promise<CanceledJobs> =>
      decodeCanceledJobs(await session.service(cancelJobsOfRemoved, [session.offsetMs, ids]));
    for (;;) {
      const { jobs, complete } = await session.withPartitions(() => retriedRollback(cancelSome));
      if (complete) break;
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
      // Also when occurrences cannot be deleted.
      if (!signal?.aborted) await session.service(forgetSchedules, [session.offsetMs, ageMs]);
    }
    return deleted;
  }
}
