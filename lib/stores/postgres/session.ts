/**
 * Sends the statements of all parts of the PostgreSQL store. This file chooses the connection and the transaction,
 * retries where that is safe, and checks that the database's encoding can store the strings.
 * There are two groups of connections: the app's DataSource or pool (`client`), and the worker's dedicated connections
 * (`engine`). The service connection is the dedicated connection for background work that may have to wait.
 */
import type { ClientConfig } from 'pg';
import { isRatchetError } from '../../errors/catalogue.js';
import { endedTransactionError } from '../../errors/inactive-transaction.js';
import { showValue } from '../../errors/wording.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { at } from '../../support/input/shapes.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import type { StoreTransaction } from '../../store/transactions/sql-transaction.js';
import { faultKindOf, isReadOnlyFault, StoreError } from '../../store/faults/store-fault.js';
import { realTime } from '../../support/timing/clock.js';
import { listedDelayMs, retry } from '../../support/timing/retry.js';
import { toStoreError } from './connections/classify-fault.js';
import { timeLimitSql, withPlainNames } from './connections/driver.js';
import { EngineConnections } from './connections/engine-connections.js';
import { forGeneration } from './sql/generation.js';
import { type AcknowledgedBeat, RecentWrites } from './recent-writes.js';
import { HandlerRoles } from './handler-role.js';
import { ensurePartitions } from './sql/partitions.js';
import {
  KEY_LOCK_TIMEOUT,
  type MakeStatement,
  type MarkableStatement,
  quoteSchema,
  type Row,
  selectNow,
  type SetUp,
  type SqlClient,
  type Statement,
} from './sql/statements.js';

export interface PostgresSessionOptions {
  readonly schema: string;
  /**
   * Returns the settings for the worker's dedicated connections. This function is called again for each new connection.
   */
  readonly engine: () => Promise<ClientConfig>;
  /** The client for calls that the app makes. It uses the app's DataSource, or Ratchet's own pool. */
  readonly client: SqlClient;
  readonly exchangeConnections: number;
  readonly nodeLabel: string;
  readonly logger: EngineLogger;
}

/** Holds the state that all parts of the PostgreSQL store share: the schema, the connections and the clock offset. */
export class PostgresSession {
  /** The schema name, quoted for use in SQL. */
  readonly schema: string;
  readonly schemaName: string;
  /** The client for calls that the app makes. It uses the app's DataSource, or Ratchet's own pool. */
  readonly client: SqlClient;
  readonly engine: EngineConnections;
  readonly engineConfig: () => Promise<ClientConfig>;
  readonly logger: EngineLogger;
  readonly roles: HandlerRoles;
  readonly encoding: DatabaseEncoding;
  /** The clock offset, which statements add to the database's time. It is 0 unless a test uses time travel. */
  offsetMs = 0;
  readonly recentWrites = new RecentWrites();
  /** A listener that is called for each acknowledged heartbeat. It must not throw. */
  onBeat: ((beat: AcknowledgedBeat) => void) | undefined;
  /**
   * Builds the wakeup that the insert of a job can send. This function is only set while the app uses LISTEN and
   * NOTIFY.
   */
  wakeupOf: ((job: NewJob) => [channel: string, nodeId: string, message: string] | undefined) | undefined;
  readonly #statements = new Map<MakeStatement, Statement>();
  #generation = '0';

  constructor(options: PostgresSessionOptions) {
    this.schema = quoteSchema(options.schema);
    this.schemaName = options.schema;
    this.roles = new HandlerRoles(options.schema, this.schema);
    this.logger = options.logger.named('RatchetStore');
    this.encoding = new DatabaseEncoding(this.schema, this.logger);
    this.client = options.client;
    this.engineConfig = options.engine;
    this.engine = new EngineConnections(
      options.engine,
      options.exchangeConnections,
      options.nodeLabel,
      this.logger,
    );
  }

  /**
   * The database's generation when this process last checked it. The generation is a value that changes after each
   * failover or crash of the database (see sql/generation.ts).
   */
  get generation(): string {
    return this.#generation;
  }

  /** True once any connection of this store has detected a pooler. */
  get isPooled(): boolean {
    return this.engine.pooled || this.client.isPooled === true;
  }

  enterGeneration(generation: string): void {
    this.#generation = generation;
    this.#statements.clear();
  }

  /**
   * Builds a statement for this schema, and caches it until the database fails over or crashes (a new `generation`).
   */
  statement(make: MakeStatement): Statement {
    const made = this.#statements.get(make) ?? forGeneration(make(this.schema), this.#generation);
    this.#statements.set(make, made);
    return made;
  }

  /** Sends a statement on the dedicated heartbeat connection, where no other statement can delay it. */
  beat(make: MakeStatement, parameters: readonly unknown[]): Promise<Row[]> {
    return this.engine.heartbeat.query(this.statement(make), parameters);
  }

  /** Sends a statement on the service connection, which is for background work that may have to wait. */
  service(make: MakeStatement, parameters: readonly unknown[] = []): Promise<Row[]> {
    return this.engine.service.query(this.statement(make), parameters);
  }

  /** Sends a statement on the worker's connection for outcomes. */
  record(make: MakeStatement, parameters: readonly unknown[]): Promise<Row[]> {
    return this.engine.loops.record(() => [{ statement: this.statement(make), parameters }]);
  }

  /**
   * Sends a statement in the caller's transaction if there is one, and otherwise on the app's connections. If the SQL
   * is built for a single query, pass a `Statement` instead of a function, so that it is not cached.
   */
  app(
    make: MakeStatement | Statement,
    parameters: readonly unknown[] = [],
    transaction?: StoreTransaction,
  ): Promise<Row[]> {
    return this.#send(make, parameters, transaction);
  }

  /**
   * Like `app`, for a statement that finds its few rows by an index, whatever its parameters are. Outside a transaction, each
   * connection plans it only once. Planning would otherwise take most of its time, above all with the history's partitions.
   * The statement is also repeated after a rollback, which any race can cause if the app's default isolation is stricter.
   */
  planned(
    make: MakeStatement | Statement,
    parameters: readonly unknown[],
    transaction?: StoreTransaction,
  ): Promise<Row[]> {
    const send = () => this.#send(make, parameters, transaction, PLANNED_ONCE);
    return transaction ? send() : retryOnRollback(send);
  }

  async #send(
    make: MakeStatement | Statement,
    parameters: readonly unknown[],
    transaction: StoreTransaction | undefined,
    setUp?: SetUp,
  ): Promise<Row[]> {
    const statement = typeof make === 'function' ? this.statement(make) : make;
    const sendAlone = () => this.client.query(statement, parameters, setUp);
    try {
      return transaction
        ? withPlainNames(
            await this.engine.watched('app', this.roles.query(transaction, statement.text, parameters)),
          )
        : await this.engine.watched('app', setUp ? retryStalePlan(sendAlone) : sendAlone());
    } catch (error) {
      if (isRatchetError(error, 'TRANSACTION_NOT_ACTIVE')) throw error;
      const fault = toStoreError(error);
      this.engine.onFault?.(fault);
      if (isReadOnlyFault(fault)) transaction?.onReadOnly?.();
      throw fault;
    }
  }

  /** Sends a statement like `service` in a worker, whose handlers may hold the app's whole pool, and otherwise like `app`. */
  byWorker(make: MakeStatement, parameters: readonly unknown[]): Promise<Row[]> {
    return this.engine.service.isOpen ? this.service(make, parameters) : this.app(make, parameters);
  }

  /**
   * Sends a statement that must use index scans. A worker sends it on one of its dedicated connections, which always
   * force index scans. A process without a worker has no such connections, so it forces index scans inside a
   * transaction instead.
   */
  async pinned(
    on: 'service' | 'record',
    make: MakeStatement,
    parameters: readonly unknown[],
  ): Promise<Row[]> {
    return this.engine.service.isOpen ? this[on](make, parameters) : this.indexed(make, parameters);
  }

  /** Sends one statement with its settings, in a single round trip on the app's connections. */
  withSetUp(setUp: SetUp, make: MakeStatement | Statement, parameters: readonly unknown[]): Promise<Row[]> {
    return this.#send(make, parameters, undefined, setUp);
  }

  /** Sends one statement as `ownTransaction` would, but in a single round trip. */
  indexed(
    make: MakeStatement | Statement,
    parameters: readonly unknown[],
    keeps: SetUp['keeps'] = typeof make === 'function' ? 'statement' : undefined,
  ): Promise<Row[]> {
    return retryOnRollback(() => this.withSetUp(indexScans(KEY_LOCK_TIMEOUT, keeps), make, parameters));
  }

  /**
   * Sends a statement on the worker's connection for background work. Pass this function to code that takes a
   * `RunQuery`, such as the encoding checks.
   */
  readonly byService: RunQuery = (statement, parameters) => this.engine.service.query(statement, parameters);

  /**
   * Returns a function that sends a statement like `app` does: in the given transaction, or else on the app's
   * connections.
   */
  byApp(transaction?: StoreTransaction): RunQuery {
    return (statement, parameters) => this.app(statement, parameters, transaction);
  }

  /**
   * Sends a query that looks up a few rows by an index, on the app's connections. The query is retried once if retention
   * drops a partition at the same moment.
   */
  read(make: MakeStatement | Statement, parameters: readonly unknown[]): Promise<Row[]> {
    return retryStalePlan(() => this.app(make, parameters));
  }

  /**
   * Like `read`, for a query whose work grows with a table. The server ends such a query when nobody waits for it any
   * more. That needs a transaction, because a pooler or the app may use the session next.
   */
  scan(make: MakeStatement | Statement, parameters: readonly unknown[]): Promise<Row[]> {
    return this.withSetUp(TIME_LIMIT, make, parameters);
  }

  /**
   * Sends a write like `planned` does, but only once. If the transaction has a `mark` (a unique value that identifies it on its
   * connection), the write only takes effect while that transaction is still open.
   *
   * @throws `TRANSACTION_NOT_ACTIVE` if the transaction has already ended.
   */
  async write(
    { plain, marked }: MarkableStatement,
    parameters: readonly unknown[],
    transaction?: StoreTransaction,
  ): Promise<Row[]> {
    if (transaction?.mark === undefined) return this.#send(plain, parameters, transaction, PLANNED_ONCE);
    const rows = await this.app(marked, [...parameters, transaction.mark], transaction);
    if (rows.some(({ id }) => id === null)) throw endedTransactionError();
    return rows;
  }

  /** Runs `work` in a new transaction on one of the app's connections. */
  async transaction<T>(work: (transaction: StoreTransaction) => Promise<T>, setUp?: SetUp): Promise<T> {
    try {
      return await this.client.transaction(work, { setUp });
    } catch (error) {
      throw toStoreError(error);
    }
  }

  /**
   * Runs `work`, which may write to the history. If the partition for today is missing, it is created and `work` runs
   * again.
   *
   * Inside a caller's transaction, a retry is impossible, because the error aborts the transaction. So in that case the
   * partition is created in advance, but only if a test has moved the clock.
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

  /** Returns the database's time plus the clock offset, rounded down to whole milliseconds. */
  async now(): Promise<Date> {
    const [row] = await this.app(selectNow, [this.offsetMs]);
    return new Date(Math.floor(Number(row?.['ms'])));
  }

  async close(): Promise<void> {
    await Promise.all([this.engine.close(), this.client.close()]);
  }
}

/**
 * Returns true if a statement failed because a history partition was dropped between planning and execution. The
 * statement had no effect, and a retry is planned without that partition. Newer PostgreSQL versions handle this case
 * themselves.
 */
export function isStalePlan(error: unknown): boolean {
  const { sourceCode, cause } = toStoreError(error);
  return sourceCode === '42P01' || (sourceCode === 'XX000' && at(cause, 'routine') === 'relation_open');
}

/** Runs `work`, and repeats it once after the error that `isStalePlan` describes. */
export async function retryStalePlan<T>(work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (!isStalePlan(error)) throw error;
    return work();
  }
}

/** The delays between attempts, before jitter is added. */
const RETRY_DELAYS_MS = [5, 20, 80, 200];

/**
 * Runs `work`, and retries it after errors that guarantee a rollback, such as a deadlock or a serialization failure.
 * Rejects with the last error.
 */
export function retryOnRollback<T>(work: () => Promise<T>): Promise<T> {
  return retry(work, {
    clock: realTime,
    delayMs: (error, failures) =>
      faultKindOf(error) === 'rolled_back' ? listedDelayMs(RETRY_DELAYS_MS, failures) : undefined,
  });
}

const PLANNED_ONCE: SetUp = { keeps: 'plan' };
const TIME_LIMIT: SetUp = { settings: { text: `select ${timeLimitSql()}`, values: [] } };

/**
 * Sets `lock_timeout` to `$1`, limits the time of statements, and forces index scans for the current transaction. The app's connections do not force
 * index scans by default. On a table without statistics, PostgreSQL might then sort all rows just to return the next
 * few.
 */
export const FORCE_INDEX_SCANS = `select set_config('lock_timeout', $1::text, true), set_config('enable_seqscan', 'off', true),
  set_config('enable_bitmapscan', 'off', true), set_config('jit', 'off', true), ${timeLimitSql()}`;

/** Returns the set-up that applies `FORCE_INDEX_SCANS`. A `lockTimeout` of `'0'` means no limit. */
export function indexScans(lockTimeout: string, keeps?: SetUp['keeps']): SetUp {
  return { settings: { text: FORCE_INDEX_SCANS, values: [lockTimeout] }, keeps };
}

/**
 * Runs `work` in a new transaction on one of the app's connections, and retries it after a deadlock or serialization
 * failure. The transaction uses READ COMMITTED regardless of the app's default, waits at most two seconds for a lock,
 * and forces index scans.
 */
export function ownTransaction<T>(
  session: PostgresSession,
  work: (inside: StoreTransaction) => Promise<T>,
  keeps?: SetUp['keeps'],
): Promise<T> {
  return retryOnRollback(() => session.transaction(work, indexScans(KEY_LOCK_TIMEOUT, keeps)));
}

/**
 * A function that sends one statement. Pass a function that uses the same connection as the rest of the call, because a
 * caller inside a transaction may not be able to get a second connection.
 */
export type RunQuery = (statement: Statement, parameters: readonly unknown[]) => Promise<Row[]>;

/**
 * The strings that a handler has produced and that must be stored: its result, its error or its progress (`value`).
 * This includes an outcome that arrives late. All fields except `error` contain JSON.
 */
interface HandlerOutput {
  readonly error?: string;
  readonly result?: string;
  readonly progress?: string;
  readonly value?: string;
}

/** The strings of one job or schedule that are to be stored. Each key is the field name to show in an error message. */
type Fields = Readonly<Record<string, string | undefined>>;

const OUTPUT_FIELDS = ['error', 'result', 'progress', 'value'] as const;
const BEYOND_ASCII = /\P{ASCII}/gu;
const UNTRANSLATABLE = '22P05';

/**
 * From this many strings on, querying the database's encoding once is cheaper than scanning all strings for non-ASCII
 * characters.
 */
const MANY_TEXTS = 2_000;

/**
 * Checks strings against the encoding of a database that does not use UTF-8. The server rejects a whole statement
 * because of one character that it cannot store, so strings are checked before they are sent.
 *
 * Output of a handler is escaped, because the outcome must be recorded. Input from a caller is rejected, and never
 * changed.
 *
 * The encoding is queried when the first non-ASCII string appears. If the encoding cannot store everything, each new
 * character is checked once on the server.
 */
class DatabaseEncoding {
  readonly #lacks = new Map<string, boolean>();
  #name: string | undefined;

  /** @param schema - The schema name, quoted for use in SQL. */
  constructor(
    private readonly schema: string,
    private readonly logger: EngineLogger,
  ) {}

  /**
   * True if the encoding is already known, and can store every character. SQL_ASCII counts, because it stores the bytes
   * unchanged.
   */
  get holdsAll(): boolean {
    return this.#name === 'UTF8' || this.#name === 'SQL_ASCII';
  }

  /** True if the database can store the string, and no query is needed to find that out. */
  certainlyHolds(text: string): boolean {
    return this.holdsAll || text.search(BEYOND_ASCII) < 0;
  }

  async holds(texts: readonly (string | undefined)[], runQuery: RunQuery): Promise<boolean> {
    return (await this.#lacking(texts, runQuery)).size === 0;
  }

  /**
   * Returns the items with an escape such as `\u{141}` for each character that the database cannot store. Unlike a
   * placeholder, an escape loses no information, and different object keys stay different.
   */
  async clean<T extends HandlerOutput>(all: readonly T[], runQuery: RunQuery): Promise<readonly T[]> {
    if (this.holdsAll || all.every(hasNoOutput)) return all;
    const lacking = await this.#lacking(
      all.flatMap((output) => OUTPUT_FIELDS.map((field) => output[field])),
      runQuery,
    );
    const [first] = lacking;
    if (first === undefined) return all;
    this.logger.warn('CHARACTER_ESCAPED', {
      character: this.#describe(first),
      escape: `\\u{${hexOf(first)}}`,
    });
    return all.map((output) => {
      const cleaned: Partial<Record<keyof HandlerOutput, string>> = {};
      for (const field of OUTPUT_FIELDS) {
        const escape = field === 'error' ? '\\u' : '\\\\u';
        const text = output[field]?.replace(BEYOND_ASCII, (one) =>
          lacking.has(one) ? `${escape}{${hexOf(one)}}` : one,
        );
        if (text !== undefined) cleaned[field] = text;
      }
      return { ...output, ...cleaned };
    });
  }

  /**
   * Checks that the database can store all strings of the given items.
   *
   * @throws StoreError of the kind `bad_row`, which names the field and the character. The caller's transaction stays
   * usable.
   */
  async require<T>(
    all: readonly T[],
    textsOf: (one: T) => [owner: string, fields: Fields],
    runQuery: RunQuery,
  ): Promise<void> {
    if (this.holdsAll) return;
    const given = all.map(textsOf);
    const [first] = await this.#lacking(
      given.flatMap(([, fields]) => Object.values(fields)),
      runQuery,
    );
    if (first === undefined) return;
    for (const [owner, fields] of given) {
      const field = Object.keys(fields).find((name) => fields[name]?.includes(first));
      if (field === undefined) continue;
      throw new StoreError(
        'bad_row',
        `STORE_FAULT: ${owner}: ${field} contains ${this.#describe(first)}. ` +
          'Encode the string, for example with encodeURIComponent, or use a database with the encoding UTF8.',
        UNTRANSLATABLE,
      );
    }
  }

  async #lacking(texts: readonly (string | undefined)[], runQuery: RunQuery): Promise<ReadonlySet<string>> {
    const shouldQueryEncoding = this.#name === undefined && texts.length >= MANY_TEXTS;
    if (!shouldQueryEncoding && !texts.some((text) => text !== undefined && text.search(BEYOND_ASCII) >= 0))
      return new Set();
    if (this.#name === undefined) {
      const [row] = await runQuery({ text: `select current_setting('server_encoding') as name` }, []);
      this.#name = row?.['name'] as string;
    }
    if (this.holdsAll) return new Set();
    const used = new Set<string>();
    for (const text of texts) for (const one of text?.match(BEYOND_ASCII) ?? []) used.add(one);
    const unknown = [...used].filter((one) => !this.#lacks.has(one));
    if (unknown.length > 0) {
      const text = `select code::text from ${this.schema}.unstorable_points($1::int[]) as code`;
      const rows = await runQuery({ text }, [unknown.map((one) => one.codePointAt(0))]);
      for (const one of unknown) this.#lacks.set(one, false);
      for (const { code } of rows) this.#lacks.set(String.fromCodePoint(Number(code)), true);
    }
    return new Set([...used].filter((one) => this.#lacks.get(one)));
  }

  #describe(character: string): string {
    const point = `U+${hexOf(character).padStart(4, '0')}`;
    return `${showValue(character)} (${point}), which the database's encoding ${this.#name ?? ''} cannot store`;
  }
}

function hexOf(character: string): string {
  return (character.codePointAt(0) ?? 0).toString(16).toUpperCase();
}

function hasNoOutput(output: HandlerOutput): boolean {
  for (const field of OUTPUT_FIELDS) if (output[field] !== undefined) return false;
  return true;
}
