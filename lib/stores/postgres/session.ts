/**
 * How a statement reaches the database: on which connection, in which transaction, when it is sent again, and whether the
 * database's encoding can store its texts.
 */
import type { ClientConfig } from 'pg';
import { TransactionNotActiveError } from '../../errors/enqueue-errors.js';
import { showValue } from '../../errors/wording.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { StoreTransaction } from '../../store/sql-transaction.js';
import { faultKindOf, isReadOnlyFault, StoreError } from '../../store/store-fault.js';
import { realTime } from '../../support/timing/clock.js';
import { listedDelayMs, retry } from '../../support/timing/retry.js';
import { toStoreError } from './connections/classify-fault.js';
import { withPlainNames } from './connections/driver.js';
import { EngineConnections } from './connections/engine-connections.js';
import { forGeneration } from './failover/generation.js';
import { type AcknowledgedBeat, RecentWrites } from './failover/recent-writes.js';
import { HandlerRoles } from './handler-role.js';
import { ensurePartitions } from './history/partitions.js';
import {
  KEY_LOCK_TIMEOUT,
  type MakeStatement,
  type MarkableStatement,
  quoteSchema,
  type Row,
  selectNow,
  type SqlClient,
  type Statement,
} from './sql.js';

export interface PostgresSessionOptions {
  readonly schema: string;
  /** Settings for the engine's own connections; asked for each connect. */
  readonly engine: () => Promise<ClientConfig>;
  /** The application's side. */
  readonly client: SqlClient;
  readonly exchangeConnections: number;
  readonly nodeLabel: string;
}

/** What every part of the PostgreSQL store works with: the schema, the two sides' connections, the clock's offset. */
export class PostgresSession {
  /** Quoted. */
  readonly schema: string;
  readonly schemaName: string;
  /** The application's side. */
  readonly client: SqlClient;
  readonly engine: EngineConnections;
  readonly engineConfig: () => Promise<ClientConfig>;
  readonly roles: HandlerRoles;
  readonly encoding: DatabaseEncoding;
  /** Added to the database's clock in every statement; 0 outside of tests. */
  offsetMs = 0;
  readonly recentWrites = new RecentWrites();
  /** Must not throw. */
  onBeat: ((beat: AcknowledgedBeat) => void) | undefined;
  readonly #statements = new Map<MakeStatement, Statement>();
  #generation = '0';

  constructor(options: PostgresSessionOptions) {
    this.schema = quoteSchema(options.schema);
    this.schemaName = options.schema;
    this.roles = new HandlerRoles(options.schema, this.schema);
    this.encoding = new DatabaseEncoding(this.schema);
    this.client = options.client;
    this.engineConfig = options.engine;
    this.engine = new EngineConnections(options.engine, options.exchangeConnections, options.nodeLabel);
  }

  /** The generation of the database that this process has checked: see failover/generation.ts. */
  get generation(): string {
    return this.#generation;
  }

  enterGeneration(generation: string): void {
    this.#generation = generation;
    this.#statements.clear();
  }

  /** A statement's text for this schema and generation, made once. */
  statement(make: MakeStatement): Statement {
    const made = this.#statements.get(make) ?? forGeneration(make(this.schema), this.#generation);
    this.#statements.set(make, made);
    return made;
  }

  /** A heartbeat: on a connection of its own, which nothing that waits can delay. */
  beat(make: MakeStatement, parameters: readonly unknown[]): Promise<Row[]> {
    return this.engine.heartbeat.query(this.statement(make), parameters);
  }

  service(make: MakeStatement, parameters: readonly unknown[] = []): Promise<Row[]> {
    return this.engine.service.query(this.statement(make), parameters);
  }

  /**
   * On the caller's transaction when there is one, else on the application's side. A text that is put together for one
   * question comes as a statement, and is not kept.
   */
  async app(
    make: MakeStatement | Statement,
    parameters: readonly unknown[] = [],
    transaction?: StoreTransaction,
  ): Promise<Row[]> {
    const statement = typeof make === 'function' ? this.statement(make) : make;
    try {
      return transaction
        ? withPlainNames(
            await this.engine.watched('app', this.roles.query(transaction, statement.text, parameters)),
          )
        : await this.engine.watched('app', this.client.query(statement, parameters));
    } catch (error) {
      if (error instanceof TransactionNotActiveError) throw error;
      const fault = toStoreError(error);
      this.engine.onFault?.(fault);
      if (isReadOnlyFault(fault)) transaction?.onReadOnly?.();
      throw fault;
    }
  }

  /** For a statement that needs pinned plans, in any process: a worker has connections with those, and others must open none. */
  async pinned(
    on: 'service' | 'record',
    make: MakeStatement,
    parameters: readonly unknown[],
  ): Promise<Row[]> {
    const { service, loops } = this.engine;
    if (!service.isOpen) return ownTransaction(this, (inside) => this.app(make, parameters, inside));
    return on === 'service'
      ? this.service(make, parameters)
      : loops.record(() => [{ statement: this.statement(make), parameters }]);
  }

  /** The way of {@link service}, for the questions of {@link encoding}. */
  readonly byService: Ask = (statement, parameters) => this.engine.service.query(statement, parameters);

  /** The way of {@link app}, for the same. */
  byApp(transaction?: StoreTransaction): Ask {
    return (statement, parameters) => this.app(statement, parameters, transaction);
  }

  /** As {@link app}, for questions that look into days of history, which retention may drop meanwhile. */
  async read(make: MakeStatement | Statement, parameters: readonly unknown[]): Promise<Row[]> {
    try {
      return await this.app(make, parameters);
    } catch (error) {
      if (!isStalePlan(error)) throw error;
      return this.app(make, parameters);
    }
  }

  /**
   * As {@link app}, for what writes: in a transaction with a mark it writes there or nowhere.
   *
   * @throws TransactionNotActiveError when that transaction is over.
   */
  async write(
    { plain, marked }: MarkableStatement,
    parameters: readonly unknown[],
    transaction?: StoreTransaction,
  ): Promise<Row[]> {
    if (transaction?.mark === undefined) return this.app(plain, parameters, transaction);
    const rows = await this.app(marked, [...parameters, transaction.mark], transaction);
    if (rows.some(({ id }) => id === null)) throw TransactionNotActiveError.ended();
    return rows;
  }

  /** A transaction of our own on the application's side. */
  async transaction<T>(work: (transaction: StoreTransaction) => Promise<T>): Promise<T> {
    try {
      return await this.client.transaction(work);
    } catch (error) {
      throw toStoreError(error);
    }
  }

  /**
   * Runs what may write history. When the day has no partition yet it is made, and the work is done again. That error would break a
   * caller's transaction: there the partition is made beforehand, if the clock was moved.
   */
  async withPartitions<T>(work: () => Promise<T>, transaction?: StoreTransaction): Promise<T> {
    if (transaction && this.offsetMs !== 0) await this.app(ensurePartitions, [0, this.offsetMs]);
    try {
      return await work();
    } catch (error) {
      if (transaction || faultKindOf(error) !== 'missing_partition') throw error;
      await this.app(ensurePartitions, [0, this.offsetMs]);
      return work();
    }
  }

  /** The store's time, in whole milliseconds. */
  async now(): Promise<Date> {
    const [row] = await this.app(selectNow, [this.offsetMs]);
    return new Date(Math.floor(Number(row?.['ms'])));
  }

  async close(): Promise<void> {
    await Promise.all([this.engine.close(), this.client.close()]);
  }
}

/**
 * Whether a statement met a day of history that was dropped between its planning and its execution: it saw nothing and did
 * nothing, and sent again it is planned without that day. Of servers that let this happen: newer ones look again themselves.
 */
export function isStalePlan(error: unknown): boolean {
  const { sourceCode, message } = error as { sourceCode?: unknown; message?: unknown };
  return (
    sourceCode === '42P01' || (sourceCode === 'XX000' && /could not open relation/.test(message as string))
  );
}

/** Waits between the attempts, in milliseconds, before the jitter. */
const RETRY_DELAYS_MS = [5, 20, 80, 200];

/** Runs a statement again that was rolled back for certain: a deadlock, a conflict of serialization. Rejects with the last one. */
export function retriedRollback<T>(work: () => Promise<T>): Promise<T> {
  return retry(work, {
    clock: realTime,
    delayMs: (error, failures) =>
      faultKindOf(error) === 'rolled_back' ? listedDelayMs(RETRY_DELAYS_MS, failures) : undefined,
  });
}

/**
 * `$1` lock_timeout. On a table without statistics the planner would sort all of it for each window; the application's
 * connections do not pin plans.
 */
export const setForStep: MakeStatement = () => ({
  text: `select set_config('lock_timeout', $1::text, true), set_config('enable_seqscan', 'off', true),
                set_config('enable_bitmapscan', 'off', true), set_config('jit', 'off', true)`,
});

const readCommitted: MakeStatement = () => ({ text: 'set transaction isolation level read committed' });

/**
 * A transaction of our own on the application's side, each of whose statements looks anew, whatever the application's default is,
 * waits two seconds for a lock at most, and goes by the indexes: the application's connections pin no plans. What is rolled back is
 * done again.
 */
export function ownTransaction<T>(
  session: PostgresSession,
  work: (inside: StoreTransaction) => Promise<T>,
): Promise<T> {
  return retriedRollback(() =>
    session.transaction(async (inside) => {
      await session.app(readCommitted, [], inside);
      await session.app(setForStep, [KEY_LOCK_TIMEOUT], inside);
      return work(inside);
    }),
  );
}

/** Sends a question the way that the texts are about to go: a caller inside a transaction may get no second connection. */
export type Ask = (statement: Statement, parameters: readonly unknown[]) => Promise<Row[]>;

/** What a handler has to say: a settlement, a progress report (`value`), a late outcome. All but `error` are JSON text. */
interface Said {
  readonly error?: string;
  readonly result?: string;
  readonly progress?: string;
  readonly value?: string;
}

/** The texts of one job or schedule, by the names that the caller gave them. */
type Fields = Readonly<Record<string, string | undefined>>;

const SAID = ['error', 'result', 'progress', 'value'] as const;
const BEYOND_ASCII = /\P{ASCII}/gu;
const UNTRANSLATABLE = '22P05';

/** To look through so many, again and again, costs more than to ask for the encoding once. */
const MANY_TEXTS = 2_000;

/**
 * What a database that is not UTF-8 can hold. The server refuses a whole statement for one character, so texts are looked at before they
 * are sent: what a handler says is cleaned, since its outcome must be kept; what a caller gives is refused, and never changed.
 *
 * The server is asked for its encoding with the first text beyond ASCII and, unless that holds everything, once about each character.
 */
class DatabaseEncoding {
  static readonly #logger = loggerOf('RatchetStore');
  readonly #lacks = new Map<string, boolean>();
  #name: string | undefined;
  readonly #once = new Throttle();

  /** @param schema - quoted. */
  constructor(private readonly schema: string) {}

  /** Known to. SQL_ASCII keeps the bytes as they come. */
  get holdsAll(): boolean {
    return this.#name === 'UTF8' || this.#name === 'SQL_ASCII';
  }

  async holds(texts: readonly (string | undefined)[], ask: Ask): Promise<boolean> {
    return (await this.#lacking(texts, ask)).size === 0;
  }

  /** The same, with `\u{141}` for a character that cannot be stored: a reader loses nothing, and keys of objects stay apart. */
  async clean<T extends Said>(all: readonly T[], ask: Ask): Promise<readonly T[]> {
    if (this.holdsAll || all.every(saysNothing)) return all;
    const lacking = await this.#lacking(
      all.flatMap((said) => SAID.map((field) => said[field])),
      ask,
    );
    const [first] = lacking;
    if (first === undefined) return all;
    this.#tell(first);
    return all.map((said) => {
      const cleaned: Partial<Record<keyof Said, string>> = {};
      for (const field of SAID) {
        const escape = field === 'error' ? '\\u' : '\\\\u';
        const text = said[field]?.replace(BEYOND_ASCII, (one) =>
          lacking.has(one) ? `${escape}{${hexOf(one)}}` : one,
        );
        if (text !== undefined) cleaned[field] = text;
      }
      return { ...said, ...cleaned };
    });
  }

  /** @throws StoreError (`bad_row`) that names field and character. A transaction of the caller stays usable. */
  async require<T>(
    all: readonly T[],
    textsOf: (one: T) => [owner: string, fields: Fields],
    ask: Ask,
  ): Promise<void> {
    if (this.holdsAll) return;
    const given = all.map(textsOf);
    const [first] = await this.#lacking(
      given.flatMap(([, fields]) => Object.values(fields)),
      ask,
    );
    if (first === undefined) return;
    for (const [owner, fields] of given) {
      const field = Object.keys(fields).find((name) => fields[name]?.includes(first));
      if (field === undefined) continue;
      throw new StoreError(
        'bad_row',
        `STORE_FAULT: ${owner}: ${field} holds ${this.#describe(first)}; ` +
          'encode the text (encodeURIComponent), or use a database in UTF8',
        UNTRANSLATABLE,
      );
    }
  }

  async #lacking(texts: readonly (string | undefined)[], ask: Ask): Promise<ReadonlySet<string>> {
    const worthAsking = this.#name === undefined && texts.length >= MANY_TEXTS;
    if (!worthAsking && !texts.some((text) => text !== undefined && text.search(BEYOND_ASCII) >= 0))
      return new Set();
    if (this.#name === undefined) {
      const [row] = await ask({ text: `select current_setting('server_encoding') as name` }, []);
      this.#name = row?.['name'] as string;
    }
    if (this.holdsAll) return new Set();
    const used = new Set<string>();
    for (const text of texts) for (const one of text?.match(BEYOND_ASCII) ?? []) used.add(one);
    const unknown = [...used].filter((one) => !this.#lacks.has(one));
    if (unknown.length > 0) {
      const text = `select code::text from ${this.schema}.unstorable_points($1::int[]) as code`;
      const rows = await ask({ text }, [unknown.map((one) => one.codePointAt(0))]);
      for (const one of unknown) this.#lacks.set(one, false);
      for (const { code } of rows) this.#lacks.set(String.fromCodePoint(Number(code)), true);
    }
    return new Set([...used].filter((one) => this.#lacks.get(one)));
  }

  #describe(character: string): string {
    const point = `U+${hexOf(character).padStart(4, '0')}`;
    return `${showValue(character)} (${point}), which the database's encoding ${this.#name ?? ''} cannot store`;
  }

  #tell(character: string): void {
    if (!this.#once.allows()) return;
    DatabaseEncoding.#logger.warn(
      `A result, an error, a log line or a progress report holds ${this.#describe(character)}. Such characters are written like ` +
        `\\u{${hexOf(character)}}; a database in UTF8 keeps them (said once)`,
    );
  }
}

function hexOf(character: string): string {
  return (character.codePointAt(0) ?? 0).toString(16).toUpperCase();
}

function saysNothing(said: Said): boolean {
  for (const field of SAID) if (said[field] !== undefined) return false;
  return true;
}
