/**
 * Runs Ratchet's statements on connections that are borrowed from the app's TypeORM pool. `database.ts` creates the
 * client for the option `dataSource`, and transactional handlers get their connections from `borrowRunner`.
 */
import type { ClientBase } from 'pg';
import { ratchetError } from '../../../errors/catalogue.js';
import { DEFAULT_POOL_SIZE } from '../clients/client.js';
import type { DataSource, QueryRunner } from '../../../jobs/definition/transaction-types.js';
import { describeError } from '../../../errors/describe-error.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { PoolLoad } from '../../../store/nodes/node-vitals.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { realTime, within } from '../../../support/timing/clock.js';
import type { Row, SetUp, SqlClient, Statement, TransactionOptions } from '../sql/statements.js';
import { toConnectError } from './classify-fault.js';
import { guarded, STATEMENT_GUARD_MS, withPlainNames } from './driver.js';
import { beginOn, type Borrowed, onPrimary } from './pool-sql-client.js';
import { meetSession, type ServerSession } from './server-session.js';
import { needsSetUp, SetUpConnection } from './set-ups.js';

/**
 * The maximum wait for a connection from the pool. Without a limit, the pool would deadlock when all of its connections
 * are held by code that is waiting for one more connection.
 */
const CONNECT_TIMEOUT_MS = 10_000;

/** A `SqlClient` on the app's own TypeORM DataSource (0.3 or 1.x). Closing the client does not close the DataSource. */
export class DataSourceSqlClient implements SqlClient {
  isPooled = false;
  #closed = false;

  /**
   * @param guardMs - If a statement gets no reply within this time, the statement is rejected and its connection is
   * closed.
   */
  constructor(
    private readonly dataSource: DataSource,
    private readonly connectTimeoutMs = CONNECT_TIMEOUT_MS,
    private readonly guardMs = STATEMENT_GUARD_MS,
  ) {}

  query(statement: Statement, parameters: readonly unknown[] = [], setUp?: SetUp): Promise<Row[]> {
    const hasPipelines = this.#hasPipelines;
    if (setUp?.settings && !hasPipelines)
      return this.transaction((inside) => inside.query(statement.text, parameters), { setUp });
    return this.#use((borrowed) => {
      const { runner, client, session } = borrowed;
      if (hasPipelines && needsSetUp(session, setUp))
        return new SetUpConnection(borrowed, setUp, this.guardMs).query(statement.text, parameters);
      return guarded(client, this.guardMs, run(runner, statement.text, parameters), parameters).catch(
        rethrow,
      );
    }, statement);
  }

  /** TypeORM uses pg-native if that package is installed. Its clients cannot send a pipeline. */
  get #hasPipelines(): boolean {
    const { postgres } = this.dataSource.driver as { postgres?: { Query?: { prototype: object } } };
    return postgres?.Query !== undefined && 'prepare' in postgres.Query.prototype;
  }

  transaction<T>(
    work: (transaction: StoreTransaction) => Promise<T>,
    { patient, setUp }: TransactionOptions = {},
  ): Promise<T> {
    return this.#use(async ({ runner, client, session, release }) => {
      if (setUp && this.#hasPipelines)
        return new SetUpConnection({ client, session }, setUp, this.guardMs).transaction(work, (begin) =>
          beginOn(session, begin),
        );
      const guard = <R>(reply: Promise<R>, parameters?: readonly unknown[]): Promise<R> =>
        (patient ? reply : guarded(client, this.guardMs, reply, parameters)).catch(rethrow);
      await beginOn(session, () => guard(runner.startTransaction()));
      try {
        const query: StoreTransaction['query'] = (text, parameters) =>
          guard(run(runner, text, parameters), parameters);
        if (setUp?.settings) {
          await query('set transaction isolation level read committed', []);
          await query(setUp.settings.text, setUp.settings.values);
        }
        const result = await work({ query });
        await guard(runner.commitTransaction());
        return result;
      } catch (error) {
        // The original error is rethrown. If the rollback fails too, the connection is lost and must be discarded.
        if (runner.isTransactionActive)
          await guard(runner.rollbackTransaction()).catch(() => release('useless'));
        throw error;
      }
    });
  }

  load(): PoolLoad | undefined {
    const { master } = this.dataSource.driver as { master?: Partial<Pool> };
    return master?.options && { size: master.options.max, waiting: master.waitingCount ?? 0 };
  }

  close(): Promise<void> {
    this.#closed = true;
    return Promise.resolve();
  }

  async #use<T>(work: (connection: BorrowedRunner) => Promise<T>, statement?: Statement): Promise<T> {
    if (this.#closed) throw ratchetError('STORE_CLOSED');
    const borrow = async (): Promise<BorrowedRunner> => {
      const borrowed = await borrowRunner(this.dataSource, this.connectTimeoutMs);
      this.isPooled ||= borrowed.session.pooled;
      return borrowed;
    };
    return onPrimary(this.load()?.size ?? DEFAULT_POOL_SIZE, borrow, work, statement);
  }
}

/**
 * TypeORM releases a runner whose connection breaks between two statements, and then only reports the release. No other
 * code releases Ratchet's own runners, so that error means a lost connection.
 */
function rethrow(cause: unknown): never {
  if (!describeError(cause).message.startsWith('Query runner already released')) throw cause;
  throw new StoreError('unknown', 'STORE_FAULT: The connection to the database was lost.', undefined, {
    cause,
  });
}

export interface BorrowedRunner extends Borrowed {
  readonly runner: QueryRunner;
  /** The pg client inside the runner. */
  readonly client: ClientBase;
  readonly release: Borrowed['release'];
}

const sessions = new WeakMap<object, ServerSession>();
/**
 * The time at which each connection was opened. Connections that were opened before Ratchet first used the pool have no
 * entry.
 */
const openedMs = new WeakMap<object, number>();

/**
 * Borrows a connected QueryRunner from the pool of a DataSource.
 *
 * @throws StoreError if no connection is available. The error's `kind` is never `unknown` (may have been committed),
 * because no statement was sent.
 */
export async function borrowRunner(
  dataSource: DataSource,
  timeoutMs = CONNECT_TIMEOUT_MS,
): Promise<BorrowedRunner> {
  const runner = await connectedRunner(dataSource, timeoutMs);
  try {
    const client = (await runner.connect()) as ClientBase;
    const session = sessions.get(client) ?? (await guarded(client, CONNECT_TIMEOUT_MS, meetSession(client)));
    sessions.set(client, session);
    return {
      runner,
      client,
      session,
      openedMs: openedMs.get(client) ?? -Infinity,
      release: (state) =>
        state === 'useless'
          ? discardRunner(runner, new Error('Ratchet closed this connection.'))
          : runner.release(),
    };
  } catch (error) {
    await discardRunner(runner, error);
    throw toConnectError(error);
  }
}

/** Releases a runner so that the pool closes the connection instead of reusing it. Never rejects. */
export async function discardRunner(
  runner: { release(): Promise<void>; releasePostgresConnection?: (error: unknown) => Promise<void> },
  error: unknown,
): Promise<void> {
  try {
    if (runner.releasePostgresConnection) await runner.releasePostgresConnection(error);
    else await runner.release();
  } catch {
    // The pool has already dropped this connection.
  }
}

/** The members of pg's `Pool` that this file uses. */
interface Pool {
  readonly options: { readonly max: number };
  readonly waitingCount: number;
  on(event: 'connect', listener: (client: { on(event: 'error', listener: () => void): void }) => void): void;
}

/** The pools to which `listenForConnectionErrors` has already added its listener. */
const watchedPools = new WeakSet<object>();

/**
 * Adds an `error` listener to each new connection of the pool, and records when the connection was opened.
 *
 * The pool listens to idle connections, and TypeORM listens to connections in use. If the server ends a connection in
 * the same packet that completes the connect, neither is listening yet, and the error would crash the process. The
 * listener hides no failure, because statements on such a connection are still rejected.
 */
function listenForConnectionErrors(dataSource: DataSource): void {
  const { master } = dataSource.driver as { master?: Partial<Pool> };
  if (!master || typeof master.on !== 'function' || watchedPools.has(master)) return;
  watchedPools.add(master);
  master.on('connect', (client) => {
    client.on('error', () => undefined);
    openedMs.set(client, realTime.monotonicMs());
  });
}

/**
 * Creates a QueryRunner, and waits until the runner has a connection.
 *
 * @throws StoreError if no connection is available. The error's `kind` is never `unknown` (may have been committed),
 * because no statement was sent.
 */
async function connectedRunner(dataSource: DataSource, timeoutMs: number): Promise<QueryRunner> {
  listenForConnectionErrors(dataSource);
  const runner = dataSource.createQueryRunner();
  const connecting = runner.connect();
  if (!(await within(realTime, timeoutMs, connecting))) {
    // Release the runner only after `connect()` has finished. A runner that is released earlier never returns its
    // connection to the pool.
    const release = (): Promise<void> => runner.release();
    void connecting.then(release, release);
    throw poolExhaustedError(`within ${String(timeoutMs)} ms`);
  }
  try {
    await connecting.catch(rethrowConnectError);
    return runner;
  } catch (error) {
    await runner.release();
    throw error;
  }
}

/**
 * Rethrows a connect error as a `StoreError`. The pool's own timeout gets a clearer message, because pg's wording
 * suggests that the server is unreachable. That timeout has no code, so it is recognized by its message.
 */
function rethrowConnectError(error: unknown): never {
  const { message } = describeError(error);
  throw /timeout exceeded when trying to connect/.test(message)
    ? poolExhaustedError(`in time (${message})`, error)
    : toConnectError(error);
}

/** Creates the error for a pool without a free connection. The kind is `unavailable`, because no statement was sent. */
function poolExhaustedError(when: string, cause?: unknown): StoreError {
  return new StoreError(
    'unavailable',
    `STORE_FAULT: No connection of the DataSource's pool became available ${when}. If the call is inside a ` +
      'transaction, pass its manager as the option "transaction", so that the call does not wait for a connection ' +
      'that your own transactions hold. Otherwise, raise the poolSize of the DataSource.',
    undefined,
    { cause },
  );
}

/**
 * Runs a statement on a runner and returns the rows. TypeORM's structured result is used, because the plain result has
 * different shapes for INSERT and UPDATE.
 */
export async function run(
  runner: Pick<QueryRunner, 'query'>,
  text: string,
  parameters: readonly unknown[],
): Promise<Row[]> {
  const result = await runner.query(text, parameters.length === 0 ? undefined : [...parameters], true);
  return withPlainNames((result.records as Row[] | undefined) ?? []);
}
