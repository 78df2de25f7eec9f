import pg from 'pg';
import { StoreClosedError } from '../../../errors/store-errors.js';
import type { StoreTransaction } from '../../../store/sql-transaction.js';
import type { PoolLoad } from '../../../store/node-vitals.js';
import { isReadOnlyFault } from '../../../store/store-fault.js';
import { realTime, within } from '../../../support/timing/clock.js';
import type { Row, SqlClient, Statement, TransactionOptions } from '../sql.js';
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

const CONNECT_TIMEOUT_MS = 10_000;
const CLOSE_TIMEOUT_MS = 2_000;

/**
 * A small pool of our own, opened at first use: for `connection` and `database: 'embedded'`. A server that falls silent costs
 * a statement its time and the pool one socket, never the pool; closing is bounded in time too.
 */
export class PoolSqlClient implements SqlClient {
  #pool: Promise<pg.Pool> | undefined;
  /** With the time at which each was opened. */
  readonly #open = new Map<pg.PoolClient, number>();
  readonly #sessions = new WeakMap<pg.PoolClient, ServerSession>();
  #made: pg.Pool | undefined;
  #closed = false;

  constructor(
    private readonly config: () => Promise<pg.ClientConfig>,
    private readonly size: number,
    private readonly guardMs = STATEMENT_GUARD_MS,
  ) {}

  query(statement: Statement, parameters: readonly unknown[] = []): Promise<Row[]> {
    const work = async ({ client, session }: BorrowedClient): Promise<Row[]> => {
      const reply = session.query({ ...statement, values: [...parameters] });
      return plainRows(await guarded(client, this.guardMs, reply));
    };
    return onPrimary(this.size, () => this.#borrow(), work, statement);
  }

  transaction<T>(
    work: (transaction: StoreTransaction) => Promise<T>,
    { patient = false }: TransactionOptions = {},
  ): Promise<T> {
    const transact = async ({ client, session }: BorrowedClient): Promise<T> => {
      const send = async (text: string, values: unknown[] = []): Promise<Row[]> => {
        const reply = client.query<Row>({ text, values });
        return plainRows(await (patient ? reply : guarded(client, this.guardMs, reply)));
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
    return { size: this.size, waiting: this.#made?.waitingCount ?? 0 };
  }

  async close(): Promise<void> {
    this.#closed = true;
    const pool = await this.#pool?.catch(() => undefined);
    if (!pool || pool.ending) return;
    // The pool waits for statements in flight, whose server may be gone.
    if (await within(realTime, CLOSE_TIMEOUT_MS, pool.end())) return;
    for (const client of this.#open.keys()) destroySocket(client);
  }

  async #borrow(): Promise<BorrowedClient> {
    const pool = await this.#opened();
    const client = await pool.connect().catch(nothingSent);
    try {
      return {
        client,
        session: this.#sessions.get(client) ?? (await this.#meet(client)),
        openedMs: this.#open.get(client) ?? -Infinity,
        // After any error its session, or what it has prepared, may be of no more use.
        release: (state) => client.release(state !== 'good'),
      };
    } catch (error) {
      client.release(true);
      throw error;
    }
  }

  /** A part of the connect: a pooler lets clients in while its server is away. */
  async #meet(client: pg.PoolClient): Promise<ServerSession> {
    const session = await guarded(client, CONNECT_TIMEOUT_MS, meetSession(client)).catch(nothingSent);
    this.#sessions.set(client, session);
    return session;
  }

  #opened(): Promise<pg.Pool> {
    if (this.#closed) return Promise.reject(new StoreClosedError());
    this.#pool ??= this.#create().catch((error: unknown) => {
      this.#pool = undefined;
      throw error;
    });
    return this.#pool;
  }

  async #create(): Promise<pg.Pool> {
    const config = await this.config();
    const pool = new pg.Pool({
      connectionTimeoutMillis: CONNECT_TIMEOUT_MS,
      keepAlive: true,
      ...config,
      types: plainTypes,
      max: this.size,
    });
    // An idle connection that dies is replaced by the pool; without a listener it would end the process.
    pool.on('error', () => undefined);
    pool.on('connect', (client) => {
      this.#open.set(client, realTime.monotonicMs());
      // The pool listens to idle clients only: a loss between two statements of ours, or in the very packet that ends the
      // connect, would end the process.
      client.on('error', () => undefined);
    });
    pool.on('remove', (client) => this.#open.delete(client));
    this.#made = pool;
    return pool;
  }
}

/** A connection of this pool or of the app's DataSource. */
export interface Borrowed {
  readonly session: ServerSession;
  /** On the monotonic clock. */
  readonly openedMs: number;
  /** `failed`: the work was rejected, and the connection may be fine. `useless`: the pool must close the connection. */
  release(state: 'good' | 'failed' | 'useless'): unknown;
}

type BorrowedClient = Borrowed & { readonly client: pg.PoolClient };

const WRITES = /\b(insert|update|delete)\b/i;

/**
 * Runs `work` on a connection of a pool. After a failover, a pool may keep connections to the old primary, which rejects writes and
 * gives outdated answers. Such connections are closed and the work moves to the next one, until a newly opened connection shows where
 * the address leads now. So reading from a standby still works.
 *
 * @param statement - all that `work` sends, if that is one statement.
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
      // The server has said with this very reply that it is read-only now. A write that has passed must not be repeated.
      else if (mayMove && statement && !WRITES.test(statement.text)) continue;
      return result;
    } catch (error) {
      const fault = toStoreError(error);
      if (!isReadOnlyFault(fault) && fault.kind !== 'unknown') state = 'failed';
      if (!mayMove || !isReadOnlyFault(fault)) throw error;
    } finally {
      await connection.release(state);
    }
  }
}

/** Begins a transaction inside {@link onPrimary}, and makes it move on if the reply says that the server has turned read-only. */
export async function beginOn(session: ServerSession, begin: () => Promise<unknown>): Promise<void> {
  const wasReadOnly = session.isReadOnly;
  await begin();
  if (hasTurnedReadOnly(session, wasReadOnly)) throw readOnlyFault('a connection of the pool');
}

function hasTurnedReadOnly(session: ServerSession, wasReadOnly: boolean): boolean {
  return session.isReadOnly && !wasReadOnly;
}

function nothingSent(error: unknown): never {
  throw toConnectError(error);
}
