/**
 * Ratchet's own connection pool for enqueues and queries. `database.ts` creates it when the app gives no DataSource.
 * This file also has `onPrimary`, which moves work away from the old primary after a failover, and is shared with
 * `data-source-sql-client.ts`.
 */
import pg from 'pg';
import { ratchetError } from '../../../errors/catalogue.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { PoolLoad } from '../../../store/nodes/node-vitals.js';
import { isLockTimeout, isReadOnlyFault } from '../../../store/faults/store-fault.js';
import { realTime, within } from '../../../support/timing/clock.js';
import type { Row, SetUp, SqlClient, Statement, TransactionOptions } from '../sql/statements.js';
import { readOnlyFault, toConnectError, toStoreError } from './classify-fault.js';
import {
  destroySocket,
  guarded,
  plainRows,
  plainTypes,
  READ_ONLY_LIFETIME_MS,
  STATEMENT_GUARD_MS,
} from './driver.js';
import { meetSession, type ServerSession } from './server-session.js';
import { needsSetUp, SetUpConnection } from './set-ups.js';

const CONNECT_TIMEOUT_MS = 10_000;
const CLOSE_TIMEOUT_MS = 2_000;

/**
 * A small pool for the options `connection` and `database: 'embedded'`, opened at first use. If the server stops
 * responding, the statement times out and its connection is closed, so the pool never stays blocked. Closing the pool
 * also takes a limited time.
 */
export class PoolSqlClient implements SqlClient {
  isPooled = false;
  #pool: Promise<pg.Pool> | undefined;
  /** The open connections, each with the time at which it was opened. */
  readonly #open = new Map<pg.PoolClient, number>();
  /** The connections that are still being opened. The pool cannot end these. */
  readonly #connecting = new Set<pg.Client>();
  readonly #sessions = new WeakMap<pg.PoolClient, ServerSession>();
  #createdPool: pg.Pool | undefined;
  #closed = false;

  constructor(
    private readonly config: () => Promise<pg.ClientConfig>,
    private readonly size: number,
    private readonly guardMs = STATEMENT_GUARD_MS,
  ) {}

  query(statement: Statement, parameters: readonly unknown[] = [], setUp?: SetUp): Promise<Row[]> {
    const work = async (borrowed: BorrowedClient): Promise<Row[]> => {
      const { client, session } = borrowed;
      if (needsSetUp(session, setUp))
        return new SetUpConnection(borrowed, setUp, this.guardMs).query(statement.text, parameters);
      const reply = session.query({ ...statement, values: [...parameters] });
      return plainRows(await guarded(client, this.guardMs, reply, parameters));
    };
    return onPrimary(this.size, () => this.#borrow(), work, statement);
  }

  transaction<T>(
    work: (transaction: StoreTransaction) => Promise<T>,
    { patient, setUp }: TransactionOptions = {},
  ): Promise<T> {
    const transact = async ({ client, session }: BorrowedClient): Promise<T> => {
      if (setUp)
        return new SetUpConnection({ client, session }, setUp, this.guardMs).transaction(work, (begin) =>
          beginOn(session, begin),
        );
      const send = async (text: string, values: unknown[] = []): Promise<Row[]> => {
        const reply = client.query<Row>({ text, values });
        return plainRows(await (patient ? reply : guarded(client, this.guardMs, reply, values)));
      };
      await beginOn(session, () => send('begin'));
      try {
        const result = await work({ query: (text, parameters) => send(text, [...parameters]) });
        await send('commit');
        return result;
      } catch (error) {
        await send('rollback').catch(() => undefined);
        throw error;
      }
    };
    return onPrimary(this.size, () => this.#borrow(), transact);
  }

  load(): PoolLoad {
    return { size: this.size, waiting: this.#createdPool?.waitingCount ?? 0 };
  }

  async close(): Promise<void> {
    this.#closed = true;
    const pool = await this.#pool?.catch(() => undefined);
    if (!pool || pool.ending) return;
    for (const client of this.#connecting) destroySocket(client);
    // `pool.end()` waits for statements in flight, which never finish if the server is unreachable.
    if (await within(realTime, CLOSE_TIMEOUT_MS, pool.end())) return;
    for (const client of this.#open.keys()) destroySocket(client);
  }

  async #borrow(): Promise<BorrowedClient> {
    const pool = await this.#opened();
    const client = await pool.connect().catch(throwConnectError);
    try {
      return {
        client,
        session: this.#sessions.get(client) ?? (await this.#inspectSession(client)),
        openedMs: this.#open.get(client) ?? -Infinity,
        // The connection is closed after an error, because its session or its prepared statements may be broken.
        release: (state) => client.release(state !== 'good'),
      };
    } catch (error) {
      client.release(true);
      throw error;
    }
  }

  /**
   * Inspects the session of a new connection. A failure counts as a connect error, because a pooler accepts clients
   * even while its server is unreachable.
   */
  async #inspectSession(client: pg.PoolClient): Promise<ServerSession> {
    const session = await guarded(client, CONNECT_TIMEOUT_MS, meetSession(client)).catch(throwConnectError);
    this.#sessions.set(client, session);
    this.isPooled ||= session.pooled;
    return session;
  }

  #opened(): Promise<pg.Pool> {
    if (this.#closed) return Promise.reject(ratchetError('STORE_CLOSED'));
    this.#pool ??= this.#create().catch((error: unknown) => {
      this.#pool = undefined;
      throw error;
    });
    return this.#pool;
  }

  async #create(): Promise<pg.Pool> {
    const config = await this.config();
    const connecting = this.#connecting;
    class TrackedClient extends pg.Client {
      constructor(settings?: pg.ClientConfig) {
        super(settings);
        connecting.add(this);
        for (const event of ['connect', 'end']) this.once(event, () => connecting.delete(this));
      }
    }
    const pool = new pg.Pool({
      Client: TrackedClient,
      connectionTimeoutMillis: CONNECT_TIMEOUT_MS,
      keepAlive: true,
      ...config,
      types: plainTypes,
      max: this.size,
    });
    // The pool replaces an idle connection that dies. Without this listener, the error would crash the process.
    pool.on('error', () => undefined);
    pool.on('connect', (client) => {
      this.#open.set(client, realTime.monotonicMs());
      // The pool only listens to idle clients. Without this listener, the process would crash if a connection were lost
      // between two statements, or in the same packet that completes the connect.
      client.on('error', () => undefined);
    });
    pool.on('remove', (client) => this.#open.delete(client));
    this.#createdPool = pool;
    return pool;
  }
}

/** A connection that is borrowed from Ratchet's pool or from the app's DataSource. */
export interface Borrowed {
  readonly session: ServerSession;
  /** The time at which the connection was opened, on the monotonic clock. */
  readonly openedMs: number;
  /**
   * Returns the connection to its pool. `failed` means that the work threw an error, but the connection may be fine.
   * `useless` means that the pool must close the connection.
   */
  release(state: 'good' | 'failed' | 'useless'): unknown;
}

type BorrowedClient = Borrowed & { readonly client: pg.PoolClient };

const WRITES = /\b(insert|insert_jobs?|update|delete)\b/i;

/**
 * Runs `work` on a pooled connection. After a failover, a pool may still have connections to the old primary, which
 * rejects writes and returns outdated rows. Such a connection is closed, and `work` is tried on the next connection. A
 * newly opened connection is always accepted, so an app can still read from a standby on purpose.
 *
 * @param statement - The statement that `work` sends, if `work` sends only one.
 */
export async function onPrimary<Connection extends Borrowed, T>(
  poolSize: number,
  borrow: () => Promise<Connection>,
  work: (connection: Connection) => Promise<T>,
  statement?: Statement,
): Promise<T> {
  const startMs = realTime.monotonicMs();
  for (let triesLeft = poolSize; ; triesLeft -= 1) {
    const connection = await borrow();
    const { session, openedMs } = connection;
    const mayMove = triesLeft > 0 && openedMs < startMs;
    const wasReadOnly = session.isReadOnly;
    let state: Parameters<Borrowed['release']>[0] = 'useless';
    try {
      if (wasReadOnly && mayMove && startMs - openedMs >= READ_ONLY_LIFETIME_MS) continue;
      const result = await work(connection);
      if (!hasTurnedReadOnly(session, wasReadOnly)) state = 'good';
      // This reply reported that the server has become read-only. A read is repeated on another connection, but a write
      // that has succeeded must not be repeated.
      else if (mayMove && statement && !WRITES.test(statement.text)) continue;
      return result;
    } catch (error) {
      const fault = toStoreError(error);
      // A call that waits for a key has one lock timeout after another, and must not need a new connection each time.
      if (isLockTimeout(fault)) state = 'good';
      else if (!isReadOnlyFault(fault) && fault.kind !== 'unknown') state = 'failed';
      if (!mayMove || !isReadOnlyFault(fault)) throw error;
    } finally {
      await connection.release(state);
    }
  }
}

/**
 * Begins a transaction inside {@link onPrimary}. If the reply reports that the server has become read-only, this
 * throws, so that `onPrimary` tries another connection.
 */
export async function beginOn(session: ServerSession, begin: () => Promise<unknown>): Promise<void> {
  const wasReadOnly = session.isReadOnly;
  await begin();
  if (hasTurnedReadOnly(session, wasReadOnly)) throw readOnlyFault('a connection of the pool');
}

function hasTurnedReadOnly(session: ServerSession, wasReadOnly: boolean): boolean {
  return session.isReadOnly && !wasReadOnly;
}

function throwConnectError(error: unknown): never {
  throw toConnectError(error);
}
