/**
 * Deletes expired data: history, executions, dead letters, idempotency keys, signals and batches. The worker's
 * maintenance runs one round every hour, through `JobRecords.retain`. Retention must not block running jobs or readers, so
 * rows are deleted in small chunks, and no request for an exclusive lock waits long.
 * The class comes first in this file, and its SQL statements follow.
 */
import { describeError } from '../../../errors/describe-error.js';
import { SIGNAL_RETENTION_MS } from '../../../jobs/definition/steps.js';
import { type ArchiveSource, deletableBeforeMs } from '../../../store/upkeep/archive-store.js';
import type { RetentionReport, RetentionRequest } from '../../../store/upkeep/upkeep.js';
import { faultKindOf, inHalves, mayBeOneRow } from '../../../store/faults/store-fault.js';
import { DISCARD_NOTE_MS } from '../../../store/jobs/watched-jobs.js';
import { PatientClient } from '../connections/patient-client.js';
import { isInBatch, batchOf } from '../sql/derived-ids.js';
import { INBOX } from '../sql/job-codes.js';
import type { PostgresSession } from '../session.js';
import { estimatedBytes, FIRST_ID, type MakeStatement, type Row, storeClock } from '../sql/statements.js';
import { findExpiredDays, type Partition, spanOf } from './expired-days.js';
import { LOG_ROWS, STEP_ROWS, STREAM_ROWS } from './job-rows.js';
import { needInDeadLetter, needInHistory, oldestJob } from './needed.js';
import { readArchiveState } from './postgres-archive.js';

/**
 * The maximum number of rows that one delete statement removes. Small chunks keep retention from blocking other work.
 */
export const RETENTION_CHUNK = 1_000;

/**
 * Notices, which inform a node that a running job was canceled, are deleted at this age. A node reads its notices every
 * few seconds while running jobs, so an older notice will never be read.
 */
const NOTICE_AGE_MS = 86_400_000;

/**
 * Each run of retention scans this many pages of a table for rows whose job no longer exists. The tables of payloads,
 * logs, steps and waits each get this many pages.
 */
const ORPHAN_PAGES = 5;

/** After finding this many dead letters that cannot be deleted, retention stops and leaves the rest to its next run. */
const MAX_UNDELETABLE = 100;

/** A partition is only rewritten if that frees about half of its size, and this many bytes. */
const MIN_FREED_BYTES = 1_000_000;
/** Readers queue behind a request for an exclusive lock, so such a request gives up after about this time. */
const MAX_LOCK_WAIT_MS = 200;
/** A rewrite blocks the readers of the history, so it gives up early. The index leads it past the empty pages. */
const REWRITE_SETTINGS = `set local lock_timeout = ${MAX_LOCK_WAIT_MS}; set local statement_timeout = 1500; set local enable_sort = off;`;

const ROWS_OF_JOBS = [LOG_ROWS, STEP_ROWS, STREAM_ROWS];

/** Collects the results and the failures of one run of retention. */
class Round {
  readonly report = {
    partitionsDropped: [] as string[],
    droppedForSize: [] as string[],
    deadLettersDeleted: 0,
    payloadsDeleted: 0,
    idempotencyKeysDeleted: 0,
    refused: [] as string[],
  };
  readonly failed: { what: string; error: unknown }[] = [];
  /** The expired partitions that have needed jobs, and so cannot be dropped. */
  readonly keptDays: Partition[] = [];

  constructor(readonly signal: AbortSignal | undefined) {}

  /**
   * Runs one part of the cleanup. A database error is recorded, and the other parts still run. Any other error, such as
   * an abort or a closed store, ends the whole cleanup.
   */
  async step(what: string, work: () => Promise<unknown>): Promise<void> {
    this.signal?.throwIfAborted();
    try {
      await work();
    } catch (error) {
      if (describeError(error).code !== 'STORE_FAULT') throw error;
      this.failed.push({ what, error });
    }
  }
}

/**
 * Deletes data whose retention period has passed. Daily partitions are detached without blocking inserts, and then
 * dropped. Other tables are cleaned in small chunks. Only the owner of a partition can drop it. If the database role is
 * not the owner, the report contains the SQL for the owner to run.
 *
 * Logs, steps and large payloads are deleted before the history partition of their jobs, because afterwards the ids of
 * those jobs are unknown. This also applies to partitions that the role may not drop. A slow sweep finds rows that were
 * left behind anyway, for example after a partition was dropped by hand.
 */
export class Retention {
  readonly #patient: PatientClient;
  /**
   * The expired partitions that could not be dropped yet, but whose payloads are already deleted. This set keeps
   * retention from reading those partitions again every hour.
   */
  #emptied: ReadonlySet<string> = new Set();
  /**
   * Several tables are scanned for rows that deleted jobs have left behind. This maps each scan's statement to the last
   * job id that it reached, so that the next scan continues there.
   */
  readonly #sweepCursors = new Map<MakeStatement, string>();
  /** The id after which the search for deletable dead letters continues. */
  #deadLetterCursor = FIRST_ID;

  constructor(private readonly session: PostgresSession) {
    this.#patient = new PatientClient(session.engineConfig);
  }

  /** Interrupts a statement that is still waiting to detach or drop a partition. */
  stop(): void {
    this.#patient.abandon();
  }

  /**
   * Runs one round of retention. If `signal` is aborted, the round stops before its next statement and rejects with the
   * abort reason.
   */
  async retain(request: RetentionRequest, signal?: AbortSignal): Promise<RetentionReport> {
    const { session } = this;
    const round = new Round(signal);
    const { report, failed } = round;
    await round.step('idempotency keys', async () => {
      const parameters = [session.offsetMs, '-infinity'];
      await this.#inBatches(deleteExpiredKeys, parameters, signal, (row) => {
        report.idempotencyKeysDeleted += row['deleted'] as number;
        parameters[1] = row['last_expiry'] as string;
      });
      await this.#inBatches(deleteOldKeyLocks, [], signal);
    });
    await round.step('notices', () => session.service(deleteOldNotices, [session.offsetMs, NOTICE_AGE_MS]));
    await round.step('notes of discarded jobs', () =>
      session.service(deleteOldDiscardNotes, [session.offsetMs, DISCARD_NOTE_MS]),
    );
    await round.step('dead letters', () => this.#expireDeadLetters(request.deadLetterMs, round));
    await round.step('old days', () => this.#dropOldDays(request, round));
    await round.step('payloads without a job', async () => {
      report.payloadsDeleted += await this.#sweepOrphans(deleteOrphanedPayloads, request.historyMs, signal);
    });
    await round.step('logs without a job', () =>
      this.#sweepOrphans(deleteOrphanedLogs, request.historyMs, signal),
    );
    await round.step('steps without a job', () =>
      this.#sweepOrphans(deleteOrphanedSteps, request.historyMs, signal),
    );
    await round.step('streams without a job', () =>
      this.#sweepOrphans(deleteOrphanedStreams, request.historyMs, signal),
    );
    await round.step('waits without a job', () => this.#sweepOrphans(deleteOrphanedWaits, 0, signal));
    await round.step('signals', () =>
      this.#inBatches(deleteFirstSignals, [session.offsetMs, SIGNAL_RETENTION_MS], signal),
    );
    await round.step('signals in inboxes', () =>
      this.#inBatches(deleteOldPosts, [session.offsetMs, SIGNAL_RETENTION_MS], signal),
    );
    await round.step('notes of received signals', () =>
      this.#inBatches(deleteOldTakes, [session.offsetMs, SIGNAL_RETENTION_MS], signal),
    );
    await round.step('batches', () => this.#deleteSpentBatches(request.historyMs, signal));
    return failed.length > 0 ? { ...report, failed } : report;
  }

  /** Returns the time before which ended jobs may be deleted. While archiving is on, later jobs are not archived yet. */
  async #deletableBeforeMs(source: ArchiveSource): Promise<number> {
    const { session } = this;
    const state = await readArchiveState(session, session.byService);
    return state ? deletableBeforeMs(state, source, await session.now()) : Infinity;
  }

  async #dropOldDays(request: RetentionRequest, round: Round): Promise<void> {
    const { report, signal } = round;
    const { history, forSize, execution } = await findExpiredDays(this.session, request);
    const beforeMs = await this.#deletableBeforeMs('history');
    const expired = [...history.filter((partition) => spanOf(partition).untilMs <= beforeMs), ...execution];
    await this.#deletePayloadsOfDays(expired, round);
    // A day whose check has failed may have needed jobs too.
    const unneeded = expired.filter((day) => !mayKeep(day) || this.#emptied.has(day.name));
    report.refused = unneeded
      .filter((partition) => !partition.ours)
      .map((partition) => this.#dropStatements(partition).join(' '));
    const ours = unneeded.filter((partition) => partition.ours);
    const partitionsDropped = await this.#dropPartitions(ours, signal);
    // Forget the dropped partitions, because a partition with the same name may be created again.
    this.#emptied = new Set([...this.#emptied].filter((name) => !partitionsDropped.includes(name)));
    report.partitionsDropped = partitionsDropped;
    report.droppedForSize = forSize
      .map(({ name }) => name)
      .filter((name) => partitionsDropped.includes(name));
    for (const day of round.keptDays) {
      await round.step(`unneeded jobs of ${day.name}`, async () => {
        const { deleted, keptBytes } = await this.#deleteUnneeded(day, round, 'jobs');
        if (deleted > 0 && forSize.includes(day)) report.droppedForSize.push(day.name);
        if (day.ours && day.bytes > 2 * keptBytes + MIN_FREED_BYTES) await this.#rewrite(day, round);
      });
    }
  }

  /**
   * Deletes the unneeded jobs of a day. With `details`, only their payloads, logs and steps are deleted, because the
   * partition can usually be dropped. That scan stops at the first needed job.
   */
  async #deleteUnneeded(
    day: Partition,
    round: Round,
    what: 'details' | 'jobs',
  ): Promise<{ deleted: number; keptBytes: number }> {
    const { fromMs, untilMs } = spanOf(day);
    const span = [fromMs, untilMs].map((ms) => new Date(ms).toISOString());
    const total = { deleted: 0, keptBytes: 0 };
    for (let after: unknown = FIRST_ID; after && (what === 'jobs' || total.keptBytes === 0);) {
      round.signal?.throwIfAborted();
      const [page] = await this.session.service(deleteUnneededPage, [after, ...span, what === 'jobs']);
      await this.#deleteLogsAndSteps(page, round.signal);
      round.report.payloadsDeleted += page?.['payloads'] as number;
      total.deleted += page?.['deleted'] as number;
      total.keptBytes += Number(page?.['kept_bytes']);
      after = page?.['last'];
    }
    return total;
  }

  /**
   * Frees the disk space of deleted jobs, which no new row of an old day would reuse. Unlike a truncate or a swap of
   * partitions, `cluster` never hides the kept jobs from an open snapshot.
   */
  async #rewrite({ name }: Partition, { failed }: Round): Promise<void> {
    const table = `${this.session.schema}.${name}`;
    await this.#patient
      .use(async (send) => {
        await send(`vacuum (truncate false) ${table}`);
        await send(`${REWRITE_SETTINGS} cluster ${table} using ${name}_id_idx`);
      })
      .catch((error: unknown) => failed.push({ what: `free space in ${name}`, error }));
  }

  /**
   * Detaches and drops the partitions, and returns the names of the dropped ones. If one partition cannot be dropped,
   * the others are still tried.
   */
  async #dropPartitions(partitions: readonly Partition[], signal?: AbortSignal): Promise<string[]> {
    if (partitions.length === 0) return [];
    const dropped: string[] = [];
    await this.#patient.use(async (send) => {
      for (const partition of partitions) {
        signal?.throwIfAborted();
        try {
          for (const step of this.#dropStatements(partition))
            await send(step, () => this.#isContended(partition));
          dropped.push(partition.name);
        } catch (error) {
          this.session.logger.warn('PARTITION_NOT_DROPPED', { name: partition.name, error });
          // The connection is lost. The next run of retention finishes any partition that is only partly detached or
          // dropped.
          if (faultKindOf(error) === 'unknown') break;
        }
      }
    });
    return dropped;
  }

  async #isContended({ name }: Partition): Promise<boolean> {
    return (await this.session.service(selectLockWaiter, [`${this.session.schema}.${name}`])).length > 0;
  }

  #dropStatements({ name, parent, attached, pending }: Partition): string[] {
    const { schema } = this.session;
    const detach = `alter table ${schema}.${parent} detach partition ${schema}.${name}`;
    return [
      ...(pending ? [`${detach} finalize;`] : attached ? [`${detach} concurrently;`] : []),
      `drop table ${schema}.${name};`,
    ];
  }

  async #deletePayloadsOfDays(expired: readonly Partition[], round: Round): Promise<void> {
    const days = expired.filter(({ parent }) => parent === 'job_history');
    const emptied = new Set(days.map(({ name }) => name).filter((name) => this.#emptied.has(name)));
    this.#emptied = emptied;
    for (const day of days) {
      if (emptied.has(day.name)) continue;
      await round.step(`payloads of ${day.name}`, async () => {
        if (!mayKeep(day)) round.report.payloadsDeleted += await this.#deletePayloadsOf(day, round.signal);
        else if ((await this.#deleteUnneeded(day, round, 'details')).keptBytes > 0) round.keptDays.push(day);
        if (!round.keptDays.includes(day)) emptied.add(day.name);
      });
    }
  }

  async #deletePayloadsOf(partition: Partition, signal?: AbortSignal): Promise<number> {
    const statement = deletePayloadPage(this.session.schema, `${this.session.schema}.${partition.name}`);
    let deleted = 0;
    let after = FIRST_ID;
    for (;;) {
      signal?.throwIfAborted();
      const [page] = await this.session.engine.service.query(statement, [after]);
      await this.#deleteLogsAndSteps(page, signal);
      deleted += page?.['deleted'] as number;
      if ((page?.['read'] as number) < RETENTION_CHUNK) return deleted;
      after = page?.['last'] as string;
    }
  }

  async #deleteLogsAndSteps(page: Row | undefined, signal?: AbortSignal): Promise<void> {
    for (const rows of ROWS_OF_JOBS)
      await rows.delete(this.session, JSON.parse(page?.[rows.table] as string) as string[], signal);
  }

  /**
   * Deletes rows whose job no longer exists, and returns their number. Each call scans a few pages, from the oldest job
   * id onwards. Rows of jobs that are younger than `historyMs` are left for a later call.
   */
  async #sweepOrphans(sweep: MakeStatement, historyMs: number, signal?: AbortSignal): Promise<number> {
    let deleted = 0;
    for (let pages = 0; pages < ORPHAN_PAGES; pages += 1) {
      signal?.throwIfAborted();
      const [page] = await this.session.service(sweep, [
        this.#sweepCursors.get(sweep) ?? FIRST_ID,
        this.session.offsetMs,
        historyMs,
      ]);
      deleted += page?.['deleted'] as number;
      const isLast = (page?.['read'] as number) < RETENTION_CHUNK;
      this.#sweepCursors.set(sweep, isLast ? FIRST_ID : (page?.['last'] as string));
      if (isLast) break;
    }
    return deleted;
  }

  async #expireDeadLetters(ageMs: number, round: Round): Promise<void> {
    const beforeMs = await this.#deletableBeforeMs('deadLetter');
    const age = [
      this.session.offsetMs,
      ageMs,
      beforeMs === Infinity ? 'infinity' : new Date(beforeMs).toISOString(),
    ];
    const finish = async (row: Row): Promise<void> => {
      round.report.deadLettersDeleted += row['deleted'] as number;
      round.report.payloadsDeleted += row['payloads'] as number;
      await round.step('logs and steps of dead letters', () => this.#deleteLogsAndSteps(row, round.signal));
    };
    try {
      // Needed jobs stay at the start of the index. Without a cursor, each chunk would check all of them again.
      for (let after: unknown = '-infinity'; after;) {
        round.signal?.throwIfAborted();
        const page = await this.session.service(selectNextDeadLetters, [...age, after]);
        const ids = page.map(({ id }) => id);
        for (const row of await this.session.service(deleteDeadLetters, [...age, ids])) await finish(row);
        after = page.length >= RETENTION_CHUNK && page.at(-1)?.['ended'];
      }
    } catch (error) {
      if (!mayBeOneRow(error)) throw error;
      await this.#deleteAroundUndeletable(age, round, finish);
    }
  }

  /**
   * Deletes the expired dead letters when some of them cannot be deleted, for example because of a foreign key or a
   * trigger. One such row would make the delete of its whole chunk fail every time. So a failing chunk is split in half
   * repeatedly until that row is found, and all other rows are deleted.
   */
  async #deleteAroundUndeletable(
    age: readonly unknown[],
    round: Round,
    finish: (row: Row) => Promise<void>,
  ): Promise<void> {
    const kept: { id: string; error: unknown }[] = [];
    const remove = async (ids: readonly string[]): Promise<void> => {
      if (kept.length >= MAX_UNDELETABLE) return;
      round.signal?.throwIfAborted();
      for (const row of await this.session.service(deleteDeadLetters, [...age, ids])) await finish(row);
      this.#deadLetterCursor = ids.at(-1) as string;
    };
    const keep = (id: string, error: unknown): void => {
      kept.push({ id, error });
      this.#deadLetterCursor = id;
    };
    while (kept.length < MAX_UNDELETABLE) {
      const page = await this.session.service(selectOldDeadLetters, [...age, this.#deadLetterCursor]);
      if (page.length === 0) {
        this.#deadLetterCursor = FIRST_ID;
        break;
      }
      const ids = page.map(({ id }) => id as string);
      await inHalves(ids, remove, keep);
    }
    const [first, ...others] = kept;
    const more = others.length > 0 ? ` and ${String(others.length)} more` : '';
    if (first) round.failed.push({ what: `dead letter ${first.id}${more}`, error: first.error });
  }

  /**
   * Deletes the batches of jobs that ended more than `historyMs` ago. A batch is kept that long even if its jobs have
   * `history: 'drop'`.
   */
  async #deleteSpentBatches(historyMs: number, signal?: AbortSignal): Promise<void> {
    const { session } = this;
    let after = FIRST_ID;
    for (;;) {
      signal?.throwIfAborted();
      const [page] = await session.service(selectSpent, [session.offsetMs, historyMs, after]);
      const spent = JSON.parse(page?.['spent'] as string) as string[];
      if (spent.length > 0) await this.#inBatches(deleteBatches, [spent], signal);
      if ((page?.['read'] as number) < RETENTION_CHUNK) return;
      after = page?.['last'] as string;
    }
  }

  async #inBatches(
    statement: MakeStatement,
    parameters: readonly unknown[],
    signal: AbortSignal | undefined,
    each?: (row: Row) => Promise<void> | void,
  ): Promise<void> {
    for (;;) {
      signal?.throwIfAborted();
      const [row] = await this.session.service(statement, parameters);
      if (!row) return;
      await each?.(row);
      if ((row['deleted'] as number) < RETENTION_CHUNK) return;
    }
  }
}

/** No job can read from a partition whose detach has begun, so such a partition keeps nothing. */
const mayKeep = ({ parent, attached, pending }: Partition): boolean =>
  parent === 'job_history' && attached && !pending;

const owners = (schema: string, jobs: string): string =>
  ROWS_OF_JOBS.map((rows) => rows.owners(schema, jobs)).join(', ');

/** True for a job that is older than `$2` milliseconds, and ended before the time `$3`. `$1` is the clock offset. */
const IS_OLD = `ended_at < least(now() + $1::float8 * interval '1 millisecond' - $2::float8 * interval '1 millisecond', $3::timestamptz)`;

/**
 * Deletes the dead letters with the ids `$4` and their large payloads, if they match `IS_OLD` and are not needed. A
 * failed job is also kept while it belongs to an unfinished batch. When the batch ends, it needs these rows to count its
 * failures.
 */
export const deleteDeadLetters: MakeStatement = (schema) => ({
  text: `
with old as (
  select id from ${schema}.dead_letter d
   -- A batch counts its failures here when it ends.
   where (d.parent_id is null or (select true from ${schema}.batch b where b.id = ${batchOf('d.id')} and b.ended_at is null) is null)
     and ${IS_OLD} and id = any ($4::uuid[]) and ${needInDeadLetter(schema)} is null for update skip locked),
gone as (delete from ${schema}.dead_letter d using old where d.id = old.id returning d.id, d.payload is null as large),
payloads as (delete from ${schema}.job_payload p using gone g where g.large and p.job_id = g.id returning 1)
select (select count(*) from gone)::int as deleted, (select count(*) from payloads)::int as payloads,
       ${owners(schema, 'gone')}`,
});

/** Lists the next dead letters that match `IS_OLD`, and ended after the time `$4`. */
const selectNextDeadLetters: MakeStatement = (schema) => ({
  text: `select id, to_json(ended_at) #>> '{}' as ended from ${schema}.dead_letter where ${IS_OLD} and ended_at > $4::timestamptz
          order by ended_at fetch first ${RETENTION_CHUNK} rows with ties`,
});

/** Lists one page of the dead letters that match `IS_OLD`, starting after the id `$4`. */
const selectOldDeadLetters: MakeStatement = (schema) => ({
  text: `select id from ${schema}.dead_letter where ${IS_OLD} and id > $4::uuid order by id limit ${String(RETENTION_CHUNK)}`,
});

/**
 * Selects a row if a request for a lock on the table `$1` is waiting. That is either the exclusive lock of retention, behind
 * which all readers would queue, or a reader behind that lock. `lock_timeout` cannot limit only these waits, because it would
 * also end the harmless wait of a detach for older transactions. The wait for a vacuum is left out, because it blocks no reader.
 */
const selectLockWaiter: MakeStatement = () => ({
  text: `
select 1 from pg_locks
 where relation = to_regclass($1::text) and database = (select oid from pg_database where datname = current_database())
   and mode <> 'ShareUpdateExclusiveLock' and waitstart < clock_timestamp() - interval '${MAX_LOCK_WAIT_MS} ms' limit 1`,
});

/** A row matters only to the transactions that began before it, and an hour is longer than any of them should be. */
const deleteOldKeyLocks: MakeStatement = (schema) => ({
  text: `
with gone as (
  delete from ${schema}.key_lock where ctid = any (array(
    select ctid from ${schema}.key_lock where created_at < now() - interval '1 hour' limit ${String(RETENTION_CHUNK)} for update skip locked))
  returning 1)
select count(*)::int as deleted from gone`,
});

/**
 * Deletes one chunk of expired idempotency keys, except those that their live jobs still hold. `$1` is the clock offset.
 * `$2` is the last expiry of the previous chunk, so that the held keys are read only once.
 */
const deleteExpiredKeys: MakeStatement = (schema) => ({
  text: `
with old as (
  select key, expires_at from ${schema}.idempotency_key k
   where expires_at between $2::timestamptz and now() + $1::float8 * interval '1 millisecond' and not ${schema}.key_is_held(k, 'infinity', true)
   order by expires_at limit ${String(RETENTION_CHUNK)} for update skip locked
),
gone as (delete from ${schema}.idempotency_key k using old where k.key = old.key returning 1)
select count(*)::int as deleted, (select to_json(max(expires_at)) #>> '{}' from old) as last_expiry from gone`,
});

/**
 * Deletes the cancel notices that are older than `$2` milliseconds. Such notices remain if a node stops before reading
 * them. `$1` is the clock offset. The table is small, and no other query reads notices by age, so this delete needs no
 * index.
 */
const deleteOldNotices: MakeStatement = (schema) => ({
  text: `delete from ${schema}.notice where created_at < ${storeClock('$1')} - $2::float8 * interval '1 millisecond'`,
});

/** Deletes the notes of discarded jobs that are older than `$2` milliseconds. `$1` is the clock offset. */
const deleteOldDiscardNotes: MakeStatement = (schema) => ({
  text: `delete from ${schema}.discarded_job where at < ${storeClock('$1')} - $2::float8 * interval '1 millisecond'`,
});

/**
 * Deletes the large payloads of one page of jobs in a history partition, starting after the id `$1`. `partition` must
 * include the quoted schema name.
 */
export const deletePayloadPage = (schema: string, partition: string): { text: string } => ({
  text: `
with page as (select id, payload is null as large from ${partition} where id > $1::uuid order by id limit ${String(RETENTION_CHUNK)}),
gone as (delete from ${schema}.job_payload p using page where page.large and p.job_id = page.id returning 1)
select (select count(*) from page)::int as read, (select count(*) from gone)::int as deleted,
       (select id from page order by id desc limit 1) as last, ${owners(schema, 'page')}`,
});

const IS_IN_DAY = 'ended_at >= $2::timestamptz and ended_at < $3::timestamptz';
/** The approximate size of a row of the history, with its index entries. */
const ROW_BYTES = [
  '500',
  ...['payload', 'result', 'error', 'progress', 'metadata', 'tags'].map(estimatedBytes),
].join(' + ');

/**
 * Deletes the large payloads of the unneeded jobs in one page of a day, starting after the id `$1`. If `$4` is true,
 * those jobs are deleted too.
 */
const deleteUnneededPage: MakeStatement = (schema) => ({
  text: `
with page as materialized (
  select id, payload is null as large, case when ${needInHistory(schema)} is not null then ${ROW_BYTES} end as kept_bytes
    from (select * from ${schema}.job_history where ${IS_IN_DAY} and id > $1::uuid order by id limit ${RETENTION_CHUNK}) d
),
unneeded as (select id, large from page where kept_bytes is null),
gone as (delete from ${schema}.job_history where $4::boolean and ${IS_IN_DAY} and id = any (array(select id from unneeded)) returning 1),
payloads as (delete from ${schema}.job_payload where job_id = any (array(select id from unneeded where large)) returning 1)
select (select count(*) from gone)::int as deleted, (select count(*) from payloads)::int as payloads,
       (select coalesce(sum(kept_bytes), 0) from page)::text as kept_bytes,
       (select id from page order by id desc limit 1) as last, ${owners(schema, 'unneeded')}`,
});

/**
 * Builds a statement that deletes rows from `table` if their job exists in none of the tables `keptIn`. It scans one
 * page of rows after the job id `$1`, and considers only jobs older than `$3` milliseconds. `$2` is the clock offset.
 *
 * An existing job cannot be missed, because jobs move between tables atomically, and are created and deleted atomically
 * with their payloads. Each id is looked up separately, because the planner would run a join as a scan of all jobs.
 */
const deleteOrphans =
  (table: string, keptIn = ['job', 'dead_letter', 'job_history']): MakeStatement =>
  (schema) => ({
    text: `
with page as materialized (
  select job_id as id from ${schema}.${table}
   where job_id > $1::uuid
     and job_id < (select ${schema}.uuid_at(${storeClock('$2')} - $3::float8 * interval '1 millisecond'))
   order by job_id limit ${String(RETENTION_CHUNK)}
),
orphaned as materialized (
  select g.id from page g
   where coalesce(${keptIn.map((jobs) => `(select true from ${schema}.${jobs} j where j.id = g.id limit 1)`).join(', ')}) is null
),
gone as (delete from ${schema}.${table} p where p.job_id = any (array(select id from orphaned)) returning 1)
select (select count(*) from page)::int as read, (select count(*) from gone)::int as deleted,
       (select id from page order by id desc limit 1) as last`,
  });

const deleteOrphanedPayloads = deleteOrphans('job_payload');
const deleteOrphanedLogs = deleteOrphans('job_log');
const deleteOrphanedSteps = deleteOrphans('step');
const deleteOrphanedStreams = deleteOrphans('stream');
/**
 * Deletes the rows of `step_wait`, which say what a job is waiting for, if the job is no longer live. A trigger
 * normally deletes these rows together with the job, but triggers can be turned off, for example on a replica or during
 * a restore.
 */
const deleteOrphanedWaits = deleteOrphans('step_wait', ['job']);

const OLD = `${storeClock('$1')} - $2::float8 * interval '1 millisecond'`;

/**
 * Deletes one chunk of the signals that are older than `$2` milliseconds. `$1` is the clock offset. The column `no`
 * rises with time, so the oldest signals can be found by `no`. An index on `at` would slow down the insert of every
 * signal. The age counts back from the oldest job that can still receive signals.
 */
const deleteFirstSignals: MakeStatement = (schema) => ({
  text: `
with first as materialized (select no, at from ${schema}.signal order by no limit ${RETENTION_CHUNK}),
needed as (select "createdAt" - $2::float8 * interval '1 millisecond' as since from (${oldestJob(schema)}) j),
gone as (delete from ${schema}.signal where no = any (array(select no from first where at < least(${OLD}, (select since from needed)))) returning 1)
select count(*)::int as deleted from gone`,
});

/** Deletes old signals of inboxes that have been read, or that were set aside and have no live job. */
const deleteOldPosts: MakeStatement = (schema) => ({
  text: `
with gone as (
  delete from ${schema}.inbox where id = any (array(
    select i.id from ${schema}.inbox i
     where i.at < ${OLD} and i.state >= ${INBOX.aside} and (i.state = ${INBOX.read} or (select true from ${schema}.job j where j.business_key = i.business_key limit 1) is null)
     order by i.at limit ${RETENTION_CHUNK} for update skip locked))
  returning 1
)
select count(*)::int as deleted from gone`,
});

/** Deletes the notes of chains about signals that are no longer stored. A note is younger than its signal. */
const deleteOldTakes: MakeStatement = (schema) => ({
  text: `
with gone as (
  delete from ${schema}.signal_taken where ctid = any (array(
    select t.ctid from ${schema}.signal_taken t where t.at < least(${OLD}, (select s.at from ${schema}.signal s order by s.no limit 1))
     order by t.at limit ${RETENTION_CHUNK}))
  returning 1
)
select count(*)::int as deleted from gone`,
});

/**
 * Finds the batches of jobs that ended more than `$2` milliseconds ago and are no longer needed. It scans one page of
 * batches after the id `$3`. `$1` is the clock offset.
 *
 * A batch is still needed while one of its jobs is in the history or the dead letter. It is also needed while its
 * parent job is live or has failed, because a redriven parent reads the batch again.
 */
const selectSpent: MakeStatement = (schema) => ({
  text: `
with page as materialized (
  select id, parent_id, sent, ended_at from ${schema}.batch
   where id > $3::uuid and id < (select ${schema}.uuid_at(${OLD})) order by id limit ${RETENTION_CHUNK}
)
select (select count(*) from page)::int as read, (select id from page order by id desc limit 1) as last, to_json(array(
  select b.id from page b
   where b.ended_at < ${OLD}
     and coalesce((select true from ${schema}.job p where p.id = b.parent_id),
                  (select true from ${schema}.dead_letter p where p.id = b.parent_id),
                  (select true from ${schema}.dead_letter d where ${isInBatch('d.id')} order by d.id limit 1),
                  (select true from ${schema}.job_history h where ${isInBatch('h.id')} order by h.id limit 1)) is null))::text as spent`,
});

const selectBatchesOfTenant: MakeStatement = (schema) => ({
  text: `select id::text from ${schema}.batch where tenant = $1 limit ${RETENTION_CHUNK}`,
});

/** Implements `StepStore.removeBatches`. */
export async function removeBatches(session: PostgresSession, tenant: string): Promise<number> {
  for (let removed = 0; ;) {
    const ids = (await session.app(selectBatchesOfTenant, [tenant])).map(({ id }) => id);
    if (ids.length === 0) return removed;
    const [row] = await session.app(deleteBatches, [ids]);
    if (Number(row?.['deleted']) < RETENTION_CHUNK) removed += ids.length;
  }
}

/**
 * Deletes the batches with the ids `$1`, and their rows in `batch_canceled`. Each call deletes one chunk of those rows.
 * The batches go last, because the rows can only be found through their batch.
 */
const deleteBatches: MakeStatement = (schema) => ({
  text: `
with notes as materialized (
  select c.job_id from ${schema}.batch b cross join lateral (
    select job_id from ${schema}.batch_canceled where ${isInBatch('job_id')} order by job_id limit ${RETENTION_CHUNK}) c
   where b.id = any ($1::uuid[]) limit ${RETENTION_CHUNK}
),
gone as (delete from ${schema}.batch_canceled where job_id = any (array(select job_id from notes))),
batches as (delete from ${schema}.batch where id = any ($1::uuid[]) and (select count(*) from notes) < ${RETENTION_CHUNK})
select count(*)::int as deleted from notes`,
});
