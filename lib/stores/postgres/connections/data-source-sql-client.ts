/** Statements on connections that are borrowed from the application's TypeORM pool. */
import type { ClientBase } from 'pg';
import { DEFAULT_POOL_SIZE } from '../clients/client.js';
import type { DataSource, QueryRunner } from '../../../jobs/transaction-types.js';
import { describeError } from '../../../errors/describe-error.js';
import { StoreClosedError } from '../../../errors/store-errors.js';
import type { StoreTransaction } from '../../../store/sql-transaction.js';
import type { PoolLoad } from '../../../store/node-vitals.js';
import { StoreError } from '../../../store/store-fault.js';
import { realTime, within } from '../../../support/timing/clock.js';
import type { Row, SqlClient, Statement, TransactionOptions } from '../sql.js';
import { toConnectError } from './classify-fault.js';
import { guarded, STATEMENT_GUARD_MS, withPlainNames } from './driver.js';
import { beginOn, type Borrowed, onPrimary } from './pool-sql-client.js';
import { meetSession, type ServerSession } from './server-session.js';

/** A pool may keep its callers waiting for ever, and does when each of its connections waits for one of them. */
const CONNECT_TIMEOUT_MS = 10_000;

/** The application's own TypeORM DataSource (0.3 and 1.x). Never closes it. */
export class DataSourceSqlClient implements SqlClient {
  #closed = false;

  /** @param guardMs - a statement that gets no reply for so long is rejected, and its connection is closed. */
  constructor(
    private readonly dataSource: DataSource,
    private readonly connectTimeoutMs = CONNECT_TIMEOUT_MS,
    private readonly guardMs = STATEMENT_GUARD_MS,
  ) {}

  query(statement: Statement, parameters: readonly unknown[] = []): Promise<Row[]> {
    return this.#use(
      ({ runner, client }) => guarded(client, this.guardMs, run(runner, statement.text, parameters)),
      statement,
    );
  }

  transaction<T>(
    work: (transaction: StoreTransaction) => Promise<T>,
    { patient = false }: TransactionOptions = {},
  ): Promise<T> {
    return this.#use(async ({ runner, client, session, release }) => {
      const guard = <R>(reply: Promise<R>): Promise<R> =>
        patient ? reply : guarded(client, this.guardMs, reply);
      await beginOn(session, () => guard(runner.startTransaction()));
      try {
        const result = await work({ query: (text, parameters) => guard(run(runner, text, parameters)) });
        await guard(runner.commitTransaction());
        return result;
      } catch (error) {
        // The first error says what happened; a rollback that fails too means that the connection is gone.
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
    if (this.#closed) throw new StoreClosedError();
    const borrow = (): Promise<BorrowedRunner> => borrowRunner(this.dataSource, this.connectTimeoutMs);
    return onPrimary(this.load()?.size ?? DEFAULT_POOL_SIZE, borrow, work, statement);
  }
}

export interface BorrowedRunner extends Borrowed {
  readonly runner: QueryRunner;
  /** The driver's connection inside the runner. */
  readonly client: ClientBase;
  readonly release: Borrowed['release'];
}

const sessions = new WeakMap<object, ServerSession>();
/** When each connection was opened. Those that are older than our first use of their pool are missing. */
const openedMs = new WeakMap<object, number>();

/** @throws StoreError, never of the kind `unknown`. */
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
        state === 'useless' ? giveUp(runner, new Error('closed by Ratchet')) : runner.release(),
    };
  } catch (error) {
    await giveUp(runner, error);
    throw toConnectError(error);
  }
}

/** Makes the pool close the connection of a runner, instead of taking it back. Never rejects. */
export async function giveUp(
  runner: { release(): Promise<void>; releasePostgresConnection?: (error: unknown) => Promise<void> },
  error: unknown,
): Promise<void> {
  try {
    if (runner.releasePostgresConnection) await runner.releasePostgresConnection(error);
    else await runner.release();
  } catch {
    // The pool has nothing of it any more.
  }
}

/** The part of pg's pool that is used of it, by shape. */
interface Pool {
  readonly options: { readonly max: number };
  readonly waitingCount: number;
  on(event: 'connect', listener: (client: { on(event: 'error', listener: () => void): void }) => void): void;
}

/** Whose connections are listened to from their first moment. */
const heard = new WeakSet<object>();

/**
 * The pool listens to connections that are idle, TypeORM to those that it has handed out. One that the server ends in the very
 * packet that ends the connect falls between the two, and would end the process. Nothing is swallowed: what is sent on such a
 * connection is rejected.
 */
function hearLosses(dataSource: DataSource): void {
  const { master } = dataSource.driver as { master?: Partial<Pool> };
  if (!master || typeof master.on !== 'function' || heard.has(master)) return;
  heard.add(master);
  master.on('connect', (client) => {
    client.on('error', () => undefined);
    openedMs.set(client, realTime.monotonicMs());
  });
}

/**
 * A runner that has its connection.
 *
 * @throws StoreError, never of the kind `unknown`.
 */
async function connectedRunner(dataSource: DataSource, timeoutMs: number): Promise<QueryRunner> {
  hearLosses(dataSource);
  const runner = dataSource.createQueryRunner();
  const connecting = runner.connect();
  if (!(await within(realTime, timeoutMs, connecting))) {
    // A runner that is released before it has its connection never gives that connection back.
    const giveBack = (): Promise<void> => runner.release();
    void connecting.then(giveBack, giveBack);
    throw noneFree(`within ${String(timeoutMs)} ms`);
  }
  try {
    await connecting.catch(rethrowNamed);
    return runner;
  } catch (error) {
    await runner.release();
    throw error;
  }
}

/** What the pool says when its own limit strikes sounds like a server that is away. */
function rethrowNamed(error: unknown): never {
  const { message } = describeError(error);
  throw /timeout exceeded when trying to connect/.test(message)
    ? noneFree(`in time (${message})`, error)
    : toConnectError(error);
}

/** Nothing was sent. */
function noneFree(when: string, cause?: unknown): StoreError {
  return new StoreError(
    'unavailable',
    `STORE_FAULT: no connection of the DataSource's pool was to be had ${when}; inside a transaction give its manager as the ` +
      'option "transaction", or the call waits for a connection that your transactions hold; otherwise raise the poolSize',
    undefined,
    { cause },
  );
}

/** With the structured result `records` are rows for every command; the plain one differs between INSERT and UPDATE. */
export async function run(
  runner: Pick<QueryRunner, 'query'>,
  text: string,
  parameters: readonly unknown[],
): Promise<Row[]> {
  const result = await runner.query(text, parameters.length === 0 ? undefined : [...parameters], true);
  return withPlainNames((result.records as Row[] | undefined) ?? []);
}
