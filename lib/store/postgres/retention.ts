import { describeError } from '../../errors/describe-error.js';
import { loggerOf } from '../../logging/line-logger.js';
import { type RetentionReport, type RetentionRequest } from '../job-store.js';
import { type Row } from '../sql-client.js';
import { faultKindOf, mayBeOneRow, type StoreError } from '../store-fault.js';
import { PatientClient } from './connections/patient-client.js';
import { type MakeStatement, type PostgresSession } from './postgres-session.js';
import { selectPartitions } from './statements/partitions.js';
import {
  deleteDeadLetters,
  deleteDeadLettersById,
  deleteExpiredKeys,
  deleteOldNotices,
  deleteOrphanedPayloads,
  deletePayloadPage,
  RETENTION_CHUNK,
  selectDays,
  selectOldDeadLetters,
} from './statements/retention.js';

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

const FIRST_ID = '00000000-0000-0000-0000-000000000000';

/** Pages of payloads that one round looks through for those without a job. */
const ORPHAN_PAGES = 5;

/** Dead letters that one round finds to be undeletable before it leaves the rest to the next. */
const MOST_KEPT = 100;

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
 * Payloads that rest in their own table go before their day does: afterwards nothing would say whose they were. That holds for
 * days that only the owner can drop, too. What was left behind all the same (a day that somebody dropped by hand) is found by a slow sweep.
 */
export class Retention {
  static readonly #logger = loggerOf('RatchetStore');
  readonly #patient: PatientClient;
  /** Days that could not be dropped yet, and have no payloads left: not to be read through every hour. */
  #emptied: ReadonlySet<string> = new Set();
  /** How far the sweep has come. */
  #sweptTo = FIRST_ID;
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
      report.payloadsDeleted += await this.#orphanedPayloads(request.historyMs, signal);
    });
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
            `Partition ${partition.name} stays until the next round: ${(error as StoreError).message}`,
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
      deleted += page?.['deleted'] as number;
      if ((page?.['read'] as number) < RETENTION_CHUNK) return deleted;
      after = page?.['last'] as string;
    }
  }

  /** From the oldest on, a few pages a round. Those that are younger than history is kept are left for a later time. */
  async #orphanedPayloads(historyMs: number, signal?: AbortSignal): Promise<number> {
    let deleted = 0;
    for (let pages = 0; pages < ORPHAN_PAGES; pages += 1) {
      signal?.throwIfAborted();
      const [page] = await this.session.service(deleteOrphanedPayloads, [
        this.#sweptTo,
        this.session.offsetMs,
        historyMs,
      ]);
      deleted += page?.['deleted'] as number;
      const isLast = (page?.['read'] as number) < RETENTION_CHUNK;
      this.#sweptTo = isLast ? FIRST_ID : (page?.['last'] as string);
      if (isLast) break;
    }
    return deleted;
  }

  async #deadLetters(ageMs: number, round: Round): Promise<void> {
    const age = [this.session.offsetMs, ageMs];
    const count = (row: Row): void => {
      round.report.deadLettersDeleted += row['deleted'] as number;
      round.report.payloadsDeleted += row['payloads'] as number;
    };
    try {
      await this.#inBatches(deleteDeadLetters, age, round.signal, count);
    } catch (error) {
      if (!mayBeOneRow(error)) throw error;
      await this.#sift(age, round, count);
    }
  }

  /** A dead letter that a foreign key or a trigger keeps would be in the oldest batch for ever: pages are halved until it is alone. */
  async #sift(age: readonly number[], round: Round, count: (row: Row) => void): Promise<void> {
    const kept: { id: string; error: unknown }[] = [];
    const remove = async (ids: readonly string[]): Promise<void> => {
      const last = ids.at(-1);
      if (last === undefined || kept.length >= MOST_KEPT) return;
      round.signal?.throwIfAborted();
      try {
        (await this.session.service(deleteDeadLettersById, [...age, ids])).forEach(count);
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

  async #inBatches(
    statement: MakeStatement,
    parameters: readonly unknown[],
    signal: AbortSignal | undefined,
    each: (row: Row) => void,
  ): Promise<void> {
    for (;;) {
      signal?.throwIfAborted();
      const [row] = await this.session.service(statement, parameters);
      if (!row) return;
      each(row);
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
