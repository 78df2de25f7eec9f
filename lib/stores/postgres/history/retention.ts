/** Retention: one round of it, then the statements that it sends. */
import { describeError } from '../../../errors/describe-error.js';
import { SIGNAL_RETENTION_MS } from '../../../jobs/steps.js';
import { loggerOf } from '../../../support/logging/line-logger.js';
import { redactedMessage } from '../../../support/logging/redact-error.js';
import type { RetentionReport, RetentionRequest } from '../../../store/upkeep.js';
import { faultKindOf, mayBeOneRow } from '../../../store/store-fault.js';
import { PatientClient } from '../connections/patient-client.js';
import { batchOf } from '../migrations/0011-steps.js';
import type { PostgresSession } from '../session.js';
import { FIRST_ID, type MakeStatement, type Row, storeClock } from '../sql.js';
import { isOf } from '../steps/batches.js';
import { LOG_ROWS, STEP_ROWS } from './job-rows.js';
import { selectPartitions } from './partitions.js';

/** Rows of one deleting statement: short enough to be in nobody's way. */
export const RETENTION_CHUNK = 1_000;

interface Partition {
  readonly name: string;
  readonly parent: string;
  readonly attached: boolean;
  readonly pending: boolean;
  readonly ours: boolean;
  /** YYYYMMDD, as all days here: their order is that of the texts. */
  readonly day: string;
  readonly bytes: number;
  readonly empty: boolean;
}

interface Days {
  readonly today: string;
  readonly yesterday: string;
  /** The oldest that are kept. */
  readonly history: string;
  readonly execution: string;
}

/** A node reads its notices every few seconds for as long as anything runs on it. */
const NOTICE_AGE_MS = 86_400_000;

/** Pages of each table of payloads, logs, steps and waits that one round looks through for those without a job. */
const ORPHAN_PAGES = 5;

/** Dead letters that one round finds to be undeletable before it leaves the rest to the next. */
const MOST_KEPT = 100;

const ROWS_OF_JOBS = [LOG_ROWS, STEP_ROWS];

/** What one round has done so far, and what it could not do. */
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

  constructor(readonly signal: AbortSignal | undefined) {}

  /** A step that fails keeps no other from being done. Only an abort and a store that is closed end the round. */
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
 * Forgets what is past its time: whole day partitions by detaching them without a lock that an insert would wait for,
 * plain tables in short batches. Needs the owner's role for partitions; without it the SQL is reported.
 *
 * Logs, steps, and payloads that rest in their own table, go before their day does: afterwards nothing would say whose they were. That holds for
 * days that only the owner can drop, too. What was left behind all the same (a day that somebody dropped by hand) is found by a slow sweep.
 */
export class Retention {
  static readonly #logger = loggerOf('RatchetStore');
  readonly #patient: PatientClient;
  /** Days that could not be dropped yet, and have no payloads left: not to be read through every hour. */
  #emptied: ReadonlySet<string> = new Set();
  /** How far each sweep has come. */
  readonly #sweptTo = new Map<MakeStatement, string>();
  /** How far the search for dead letters that can be deleted has come. */
  #siftedTo = FIRST_ID;

  constructor(private readonly session: PostgresSession) {
    this.#patient = new PatientClient(session.engineConfig);
  }

  /** Cuts off a retirement that waits. */
  stop(): void {
    this.#patient.abandon();
  }

  /** An abort of `signal` ends it between two statements, with its reason. */
  async retain(request: RetentionRequest, signal?: AbortSignal): Promise<RetentionReport> {
    const { session } = this;
    const round = new Round(signal);
    const { report, failed } = round;
    await round.step('idempotency keys', () =>
      this.#inBatches(deleteExpiredKeys, [session.offsetMs], signal, (row) => {
        report.idempotencyKeysDeleted += row['deleted'] as number;
      }),
    );
    await round.step('notices', () => session.service(deleteOldNotices, [session.offsetMs, NOTICE_AGE_MS]));
    await round.step('dead letters', () => this.#deadLetters(request.deadLetterMs, round));
    await round.step('old days', () => this.#days(request, round));
    await round.step('payloads without a job', async () => {
      report.payloadsDeleted += await this.#orphans(deleteOrphanedPayloads, request.historyMs, signal);
    });
    await round.step('logs without a job', () =>
      this.#orphans(deleteOrphanedLogs, request.historyMs, signal),
    );
    await round.step('steps without a job', () =>
      this.#orphans(deleteOrphanedSteps, request.historyMs, signal),
    );
    await round.step('waits without a job', () => this.#orphans(deleteOrphanedWaits, 0, signal));
    await round.step('signals', () =>
      this.#inBatches(deleteFirstSignals, [session.offsetMs, SIGNAL_RETENTION_MS], signal),
    );
    await round.step('batches', () => this.#spentBatches(request.historyMs, signal));
    return failed.length > 0 ? { ...report, failed } : report;
  }

  async #days(request: RetentionRequest, round: Round): Promise<void> {
    const { report, signal } = round;
    const partitions = (await this.session.service(selectPartitions, [
      this.session.schemaName,
    ])) as unknown as Partition[];
    const [row] = await this.session.service(selectDays, [
      this.session.offsetMs,
      request.historyMs,
      request.executionMs,
    ]);
    const days = row as unknown as Days;
    const history = partitions.filter(({ parent }) => parent === 'job_history');
    const execution = partitions.filter(({ parent }) => parent === 'execution');
    const forSize = tooMuch(
      history.filter((partition) => partition.day >= days.history),
      request.historyBytes,
      days,
    );
    const expired = [
      ...past(history, days.history, days),
      ...forSize,
      ...past(execution, days.execution, days),
    ];
    await this.#payloadsOfDays(expired, round);
    report.refused = expired
      .filter((partition) => !partition.ours)
      .map((partition) => this.#steps(partition).join(' '));
    const ours = expired.filter((partition) => partition.ours);
    const partitionsDropped = await this.#retire(ours, signal);
    // One that is dropped may come back under its name.
    this.#emptied = new Set([...this.#emptied].filter((name) => !partitionsDropped.includes(name)));
    report.partitionsDropped = partitionsDropped;
    report.droppedForSize = forSize
      .map(({ name }) => name)
      .filter((name) => partitionsDropped.includes(name));
  }

  /** One partition that cannot be retired now must not keep the others. */
  async #retire(partitions: readonly Partition[], signal?: AbortSignal): Promise<string[]> {
    if (partitions.length === 0) return [];
    const dropped: string[] = [];
    await this.#patient.use(async (send) => {
      for (const partition of partitions) {
        signal?.throwIfAborted();
        try {
          for (const step of this.#steps(partition)) await send(step);
          dropped.push(partition.name);
        } catch (error) {
          Retention.#logger.warn(
            `Partition ${partition.name} stays until the next round: ${redactedMessage(error)}`,
          );
          // The connection is gone; what is half retired is finished by the next round.
          if (faultKindOf(error) === 'unknown') break;
        }
      }
    });
    return dropped;
  }

  #steps({ name, parent, attached, pending }: Partition): string[] {
    const { schema } = this.session;
    const detach = `alter table ${schema}.${parent} detach partition ${schema}.${name}`;
    return [
      ...(pending ? [`${detach} finalize;`] : attached ? [`${detach} concurrently;`] : []),
      `drop table ${schema}.${name};`,
    ];
  }

  async #payloadsOfDays(expired: readonly Partition[], round: Round): Promise<void> {
    const days = expired.filter(({ parent }) => parent === 'job_history');
    const emptied = new Set(days.map(({ name }) => name).filter((name) => this.#emptied.has(name)));
    this.#emptied = emptied;
    for (const day of days) {
      if (emptied.has(day.name)) continue;
      await round.step(`payloads of ${day.name}`, async () => {
        round.report.payloadsDeleted += await this.#payloadsOf(day, round.signal);
        emptied.add(day.name);
      });
    }
  }

  async #payloadsOf(partition: Partition, signal?: AbortSignal): Promise<number> {
    const statement = deletePayloadPage(this.session.schema, `${this.session.schema}.${partition.name}`);
    let deleted = 0;
    let after = FIRST_ID;
    for (;;) {
      signal?.throwIfAborted();
      const [page] = await this.session.engine.service.query(statement, [after]);
      await this.#rowsOf(page, signal);
      deleted += page?.['deleted'] as number;
      if ((page?.['read'] as number) < RETENTION_CHUNK) return deleted;
      after = page?.['last'] as string;
    }
  }

  async #rowsOf(page: Row | undefined, signal?: AbortSignal): Promise<void> {
    for (const rows of ROWS_OF_JOBS)
      await rows.delete(this.session, JSON.parse(page?.[rows.table] as string) as string[], signal);
  }

  /** From the oldest on, a few pages a round. Those that are younger than history is kept are left for a later time. */
  async #orphans(sweep: MakeStatement, historyMs: number, signal?: AbortSignal): Promise<number> {
    let deleted = 0;
    for (let pages = 0; pages < ORPHAN_PAGES; pages += 1) {
      signal?.throwIfAborted();
      const [page] = await this.session.service(sweep, [
        this.#sweptTo.get(sweep) ?? FIRST_ID,
        this.session.offsetMs,
        historyMs,
      ]);
      deleted += page?.['deleted'] as number;
      const isLast = (page?.['read'] as number) < RETENTION_CHUNK;
      this.#sweptTo.set(sweep, isLast ? FIRST_ID : (page?.['last'] as string));
      if (isLast) break;
    }
    return deleted;
  }

  async #deadLetters(ageMs: number, round: Round): Promise<void> {
    const age = [this.session.offsetMs, ageMs];
    const finish = async (row: Row): Promise<void> => {
      round.report.deadLettersDeleted += row['deleted'] as number;
      round.report.payloadsDeleted += row['payloads'] as number;
      await round.step('logs and steps of dead letters', () => this.#rowsOf(row, round.signal));
    };
    try {
      await this.#inBatches(deleteDeadLetters, age, round.signal, finish);
    } catch (error) {
      if (!mayBeOneRow(error)) throw error;
      await this.#sift(age, round, finish);
    }
  }

  /** A dead letter that a foreign key or a trigger keeps would be in the oldest batch for ever: pages are halved until it is alone. */
  async #sift(age: readonly number[], round: Round, finish: (row: Row) => Promise<void>): Promise<void> {
    const kept: { id: string; error: unknown }[] = [];
    const remove = async (ids: readonly string[]): Promise<void> => {
      const last = ids.at(-1);
      if (last === undefined || kept.length >= MOST_KEPT) return;
      round.signal?.throwIfAborted();
      try {
        for (const row of await this.session.service(deleteDeadLettersById, [...age, ids])) await finish(row);
      } catch (error) {
        if (!mayBeOneRow(error)) throw error;
        if (ids.length > 1) {
          const half = Math.ceil(ids.length / 2);
          await remove(ids.slice(0, half));
          return remove(ids.slice(half));
        }
        kept.push({ id: last, error });
      }
      this.#siftedTo = last;
    };
    while (kept.length < MOST_KEPT) {
      const page = await this.session.service(selectOldDeadLetters, [...age, this.#siftedTo]);
      if (page.length === 0) {
        this.#siftedTo = FIRST_ID;
        break;
      }
      await remove(page.map(({ id }) => id as string));
    }
    const [first, ...others] = kept;
    const more = others.length > 0 ? ` and ${String(others.length)} more` : '';
    if (first) round.failed.push({ what: `dead letter ${first.id}${more}`, error: first.error });
  }

  /** Those that ended before `historyMs`, also when their jobs leave no history. */
  async #spentBatches(historyMs: number, signal?: AbortSignal): Promise<void> {
    const { session } = this;
    let after = FIRST_ID;
    for (;;) {
      signal?.throwIfAborted();
      const [page] = await session.service(selectSpent, [session.offsetMs, historyMs, after]);
      const spent = JSON.parse(page?.['spent'] as string) as string[];
      for (let isDone = spent.length === 0; !isDone;) {
        signal?.throwIfAborted();
        const [row] = await session.service(deleteBatches, [spent]);
        isDone = (row?.['notes'] as number) < RETENTION_CHUNK;
      }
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

/** Those before the oldest day that is kept. */
function past(partitions: readonly Partition[], oldest: string, days: Days): Partition[] {
  return partitions.filter((partition) => partition.day < oldest && isWorthIt(partition, days));
}

/** The oldest, until the others are within the bound. Today's is written to and stays, however large it is. */
function tooMuch(partitions: readonly Partition[], bound = Infinity, days: Days): Partition[] {
  const written = partitions
    .filter(({ day }) => day <= days.today)
    .sort((one, other) => (one.day < other.day ? -1 : 1));
  let bytes = written.reduce((sum, partition) => sum + partition.bytes, 0);
  const chosen: Partition[] = [];
  for (const partition of written) {
    if (bytes <= bound || partition.day === days.today) break;
    if (!isWorthIt(partition, days)) continue;
    chosen.push(partition);
    bytes -= partition.bytes;
  }
  return chosen;
}

/** An empty one of yesterday would be made again within the hour, and dropped again. */
function isWorthIt({ empty, day }: Partition, { yesterday }: Days): boolean {
  return !empty || day < yesterday;
}

const day = (time: string): string => `to_char((${time}) at time zone 'UTC', 'YYYYMMDD')`;

/** `$1` offset, `$2` and `$3` ages in ms: today, the day before, and the oldest days that history and executions keep. */
const selectDays: MakeStatement = () => ({
  text: `
select ${day('c.now')} as today, ${day(`c.now - interval '1 day'`)} as yesterday,
       ${day(`c.now - $2::float8 * interval '1 millisecond'`)} as history,
       ${day(`c.now - $3::float8 * interval '1 millisecond'`)} as execution
  from (select ${storeClock('$1')} as now) c`,
});

const owners = (schema: string, jobs: string): string =>
  ROWS_OF_JOBS.map((rows) => rows.owners(schema, jobs)).join(', ');

const IS_OLD = `ended_at < now() + $1::float8 * interval '1 millisecond' - $2::float8 * interval '1 millisecond'`;

const deleteOldDeadLetters =
  (which: string): MakeStatement =>
  (schema) => ({
    text: `
with old as (
  select id from ${schema}.dead_letter d
   -- A batch counts its failures here when it ends.
   where (d.parent_id is null or (select true from ${schema}.batch b where b.id = ${batchOf('d.id')} and b.ended_at is null) is null)
     and ${IS_OLD} ${which} for update skip locked),
gone as (delete from ${schema}.dead_letter d using old where d.id = old.id returning d.id, d.payload is null as large),
payloads as (delete from ${schema}.job_payload p using gone g where g.large and p.job_id = g.id returning 1)
select (select count(*) from gone)::int as deleted, (select count(*) from payloads)::int as payloads,
       ${owners(schema, 'gone')}`,
  });

/** `$1` offset, `$2` age in ms: the oldest. */
export const deleteDeadLetters = deleteOldDeadLetters(`order by ended_at limit ${String(RETENTION_CHUNK)}`);

/** The same, of the ids `$3`. */
const deleteDeadLettersById = deleteOldDeadLetters('and id = any ($3::uuid[])');

/** `$1` offset, `$2` age in ms: one page of those that are past their time, after the id `$3`. */
const selectOldDeadLetters: MakeStatement = (schema) => ({
  text: `select id from ${schema}.dead_letter where ${IS_OLD} and id > $3::uuid order by id limit ${String(RETENTION_CHUNK)}`,
});

/** `$1` offset. */
const deleteExpiredKeys: MakeStatement = (schema) => ({
  text: `
with old as (
  select key from ${schema}.idempotency_key where expires_at <= now() + $1::float8 * interval '1 millisecond'
   order by expires_at limit ${String(RETENTION_CHUNK)} for update skip locked
),
gone as (delete from ${schema}.idempotency_key k using old where k.key = old.key returning 1)
select count(*)::int as deleted from gone`,
});

/** `$1` offset, `$2` age in ms: notices to nodes that did not live to read them. Nobody else reads the table by age, and it is small. */
const deleteOldNotices: MakeStatement = (schema) => ({
  text: `delete from ${schema}.notice where created_at < ${storeClock('$1')} - $2::float8 * interval '1 millisecond'`,
});

/** One page of a history partition (quoted, with schema), by id after `$1`: deletes the payloads that rest in their own table. */
export const deletePayloadPage = (schema: string, partition: string): { text: string } => ({
  text: `
with page as (select id, payload is null as large from ${partition} where id > $1::uuid order by id limit ${String(RETENTION_CHUNK)}),
gone as (delete from ${schema}.job_payload p using page where page.large and p.job_id = page.id returning 1)
select (select count(*) from page)::int as read, (select count(*) from gone)::int as deleted,
       (select id from page order by id desc limit 1) as last, ${owners(schema, 'page')}`,
});

/**
 * `$1` an id, `$2` offset, `$3` age in ms: one page of a table after that id, of jobs older than that age; deletes those that no
 * job has. All statements that move a job, or make or delete a payload, do both at once, so one snapshot says it. Each id is looked
 * up: a join would be planned as scans of all jobs.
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
/** A trigger takes them with the live row, unless somebody has switched triggers off, as a replica or a restore does. */
const deleteOrphanedWaits = deleteOrphans('step_wait', ['job']);

const OLD = `${storeClock('$1')} - $2::float8 * interval '1 millisecond'`;

/** `$1` offset, `$2` age in ms. `no` rises with time, so the oldest are found without an index on `at` that each signal would pay for. */
const deleteFirstSignals: MakeStatement = (schema) => ({
  text: `
with first as materialized (select no, at from ${schema}.signal order by no limit ${RETENTION_CHUNK}),
gone as (delete from ${schema}.signal where no = any (array(select no from first where at < ${OLD})) returning 1)
select count(*)::int as deleted from gone`,
});

/**
 * `$1` offset, `$2` age in ms, `$3` an id: one page of batches after it, and which of them nobody can ask for any more. A failed job
 * may be redriven, and so may a failed parent, whose replay reads its batch.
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
                  (select true from ${schema}.dead_letter d where ${isOf('d.id')} order by d.id limit 1),
                  (select true from ${schema}.job_history h where ${isOf('h.id')} order by h.id limit 1)) is null))::text as spent`,
});

/** `$1` batches. They go with the last of their notes: afterwards nothing would say whose those were. */
const deleteBatches: MakeStatement = (schema) => ({
  text: `
with notes as materialized (
  select c.job_id from ${schema}.batch b cross join lateral (
    select job_id from ${schema}.batch_canceled where ${isOf('job_id')} order by job_id limit ${RETENTION_CHUNK}) c
   where b.id = any ($1::uuid[]) limit ${RETENTION_CHUNK}
),
gone as (delete from ${schema}.batch_canceled where job_id = any (array(select job_id from notes))),
batches as (delete from ${schema}.batch where id = any ($1::uuid[]) and (select count(*) from notes) < ${RETENTION_CHUNK})
select count(*)::int as notes from notes`,
});
