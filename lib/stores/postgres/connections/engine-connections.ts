/**
 * Manages the database connections that a node opens for itself. `session.ts` creates them. `EngineConnections` is the
 * set of all connections, and `EngineConnection` is a single one. `LoopConnections` shares connections between the
 * worker's two loops: the *claimer*, which claims jobs, and the *recorder*, which writes their outcomes. A request must
 * never keep a transaction open across a round trip, because a frozen process would keep its locks.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import type { RequestUse } from '../../../store/store.js';
import type { Writable } from 'node:stream';
import pg, { type ClientConfig } from 'pg';
import { describeError } from '../../../errors/describe-error.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { Alarm, realTime, Waiters, within } from '../../../support/timing/clock.js';
import type { Row, Statement } from '../sql/statements.js';
import { toConnectError, toStoreError } from './classify-fault.js';
import {
  destroySocket,
  guarded,
  PINNED,
  pinnedOptions,
  plainRows,
  plainTypes,
  READ_ONLY_LIFETIME_MS,
  STATEMENT_GUARD_MS,
} from './driver.js';
import { meetSession, refusesOptions, type ServerSession } from './server-session.js';

/**
 * The connections of a worker node. Background statements that may be slow or wait for locks, such as rescues and
 * maintenance, use the separate `service` connection, so that they cannot delay claims and outcomes.
 */
export class EngineConnections {
  readonly loops: LoopConnections;
  readonly service: EngineConnection;
  /** This connection is only opened if heartbeats are not sent from a worker thread. */
  readonly heartbeat: EngineConnection;
  readonly applicationName: string;
  /** True once any of the connections has detected a pooler. */
  pooled = false;
  /** Called at the start of each database request, to collect metrics. Must not throw. */
  watcher: ((use: RequestUse, reply: Promise<unknown>) => void) | undefined;
  /** Called with the error of each failed statement and of each lost connection. Must not throw. */
  onFault: ((fault: StoreError) => void) | undefined;
  /**
   * Called when a new connection reaches a different server than the previous connection did, or finds that the server
   * has become read-only or writable.
   */
  onServerChange: (() => void) | undefined;
  #newest: { readonly connection: EngineConnection; readonly found: string } | undefined;

  constructor(
    config: () => Promise<ClientConfig>,
    maxRecorders: number,
    nodeLabel: string,
    logger: EngineLogger,
  ) {
    this.applicationName = `ratchet/${nodeLabel}`;
    const onPooler = (): void => {
      this.pooled = true;
      logger.warn('POOLER');
    };
    const onFault = (fault: StoreError): void => this.onFault?.(fault);
    const onConnect = (connection: EngineConnection, { server, isReadOnly }: ServerSession): void => {
      const before = this.#newest?.found;
      this.#newest = { connection, found: `${server} ${String(isReadOnly)}` };
      if (before !== undefined && before !== this.#newest.found) this.onServerChange?.();
    };
    const options = { config, applicationName: this.applicationName, onPooler, onConnect, onFault };
    this.service = new EngineConnection({
      ...options,
      onRequest: (reply) => this.watcher?.('service', reply),
    });
    this.heartbeat = new EngineConnection({
      ...options,
      onRequest: (reply) => this.watcher?.('heartbeat', reply),
    });
    this.loops = new LoopConnections(
      () => new EngineConnection({ ...options, pipeline: true }),
      maxRecorders,
      logger,
      (use, reply) => this.watched(use, reply),
    );
  }

  /**
   * Identifies the database server that the most recently opened connection writes to (see
   * {@link ServerSession.server}). It is `undefined` if the server is not known.
   */
  get primary(): string | undefined {
    return this.#newest?.connection.primary;
  }

  watched<T>(use: RequestUse, reply: Promise<T>): Promise<T> {
    this.watcher?.(use, reply);
    return reply;
  }

  async close(): Promise<void> {
    await Promise.all([this.service.close(), this.heartbeat.close(), this.loops.close()]);
  }
}

const CONNECT_TIMEOUT_MS = 10_000;
const CLOSE_TIMEOUT_MS = 2_000;

/**
 * The SQLSTATEs after which a connection is discarded. They mean that another server may be the primary now, that the
 * prepared statements are stale, or that the session is stuck in a failed transaction.
 */
const DISCARD_AFTER = new Set(['25006', '26000', '0A000', '25P02']);

export interface EngineConnectionOptions {
  /** Returns the `pg` settings. It is called again for each connect. */
  readonly config: () => Promise<pg.ClientConfig>;
  readonly applicationName: string;
  /**
   * The maximum time to wait for the reply to one statement. After this time the socket counts as dead.
   *
   * @defaultValue `30_000`
   */
  readonly guardMs?: number;
  /**
   * True to send simultaneous requests in one socket write. This needs `pg` 8.23 or later, and has no effect behind a
   * pooler.
   */
  readonly pipeline?: boolean;
  /** Called after each connect that detects a pooler between Ratchet and the server. Must not throw. */
  readonly onPooler?: () => void;
  /** Called after each successful connect. Must not throw. */
  readonly onConnect?: (connection: EngineConnection, session: ServerSession) => void;
  /** Called for each request, with the promise of its reply. Must not throw. */
  readonly onRequest?: (reply: Promise<unknown>) => void;
  /** Called when a statement fails or the connection is lost. Must not throw. */
  readonly onFault?: (fault: StoreError) => void;
}

export interface Call {
  readonly statement: Statement;
  readonly parameters: readonly unknown[];
}

/**
 * Returns the statements of one request. It may return more than one only if `pipelined` is true, because they then run
 * as one transaction in a single socket write. If they were sent one by one, a process that freezes in between would
 * leave the transaction open and keep its locks.
 */
type Calls = (pipelined: boolean) => readonly Call[];

const BEGIN: Call = { statement: { text: 'begin' }, parameters: [] };
const COMMIT: Call = { statement: { text: 'commit' }, parameters: [] };

interface Link {
  readonly client: pg.Client;
  readonly session: ServerSession;
  readonly pipelined: boolean;
  readonly openedMs: number;
}

interface Request {
  readonly calls: Calls;
  readonly guardMs: number;
  readonly resolve: (rows: Row[]) => void;
  readonly reject: (error: unknown) => void;
}

/**
 * One database connection of the engine. It opens at first use, reopens after a loss, and applies the `PINNED` server
 * settings. Requests are answered in call order. Losing the connection while idle is reported, but never crashes the
 * process. If a reply does not arrive in time, the statement is rejected as `unknown` and the socket is destroyed.
 */
export class EngineConnection {
  readonly #options: EngineConnectionOptions;
  #link: Link | undefined;
  #connecting: pg.Client | undefined;
  /** The requests that have not been answered yet, whether already sent or still waiting. */
  readonly #requests: Request[] = [];
  readonly #free = new Waiters();
  #closed = false;
  #startUpOptions = true;

  constructor(options: EngineConnectionOptions) {
    this.#options = options;
  }

  /** The number of requests that are running or waiting on this connection. */
  get load(): number {
    return this.#requests.length;
  }

  get isOpen(): boolean {
    return this.#link !== undefined;
  }

  get isPooled(): boolean {
    return this.#link?.session.pooled ?? false;
  }

  /**
   * The id of the server that this connection writes to. It is `undefined` while the connection is closed, behind a
   * pooler, and on a read-only server.
   */
  get primary(): string | undefined {
    const session = this.#link?.session;
    return session && !session.pooled && !session.isReadOnly ? session.server : undefined;
  }

  whenFree(): Promise<void> {
    return this.#free.wait(this.load === 0);
  }

  /**
   * Sends one statement and returns its rows.
   *
   * @throws StoreError if the statement fails. If the connect failed, nothing was sent, and the kind is `unavailable`
   * or `fatal`.
   */
  query(statement: Statement, parameters: readonly unknown[] = []): Promise<Row[]> {
    return this.send(() => [{ statement, parameters }]);
  }

  /**
   * Sends the statements of one request, and returns the rows of the last statement. Throws like
   * {@link EngineConnection.query}.
   */
  send(calls: Calls, guardMs = this.#options.guardMs ?? STATEMENT_GUARD_MS): Promise<Row[]> {
    const reply = new Promise<Row[]>((resolve, reject) => {
      if (this.#requests.push({ calls, guardMs, resolve, reject }) === 1) void this.#work();
    });
    this.#options.onRequest?.(reply);
    return reply;
  }

  /**
   * Closes the socket, so that the next statement connects to the server that the address points to now. Statements in
   * flight fail as `unknown`.
   */
  disconnect(): void {
    if (this.#link) this.#discard(this.#link.client);
  }

  /**
   * Rejects new statements, waits briefly for the running ones, and closes the connection. This takes a limited time,
   * and may be called more than once.
   */
  async close(): Promise<void> {
    this.#closed = true;
    destroySocket(this.#connecting);
    await within(realTime, CLOSE_TIMEOUT_MS, this.whenFree());
    const client = this.#link?.client;
    this.#link = undefined;
    if (!client) return;
    const ended = await within(realTime, CLOSE_TIMEOUT_MS, client.end());
    if (!ended) destroySocket(client);
  }

  /** Sends the queued requests until the queue is empty. Never rejects. */
  async #work(): Promise<void> {
    const requests = this.#requests;
    while (requests.length > 0) {
      let link: Link;
      try {
        if (this.#closed) throw ratchetError('STORE_CLOSED');
        this.#leaveReadOnlyServer();
        // This `await` yields even if the connection is already open, so that other requests of the same tick can be
        // sent in the same socket write.
        link = await (this.#link ?? this.#connect());
      } catch (error) {
        for (const { reject } of requests.splice(0, this.#options.pipeline ? Infinity : 1)) reject(error);
        continue;
      }
      const wasReadOnly = link.session.isReadOnly;
      for (const { request, reply } of flush(link, requests.slice(0, link.pipelined ? Infinity : 1))) {
        try {
          const rows = await guarded(link.client, request.guardMs, reply);
          // The server has just become read-only, so another server may be the primary, and these rows may be outdated.
          // The reply is treated as lost, which every caller can handle.
          if (link.session.isReadOnly && !wasReadOnly)
            throw new StoreError(
              'unknown',
              'STORE_FAULT: The database server has become read-only (25006).',
              '25006',
            );
          request.resolve(rows);
        } catch (error) {
          const fault = toStoreError(error);
          if (!fault.refused || DISCARD_AFTER.has(fault.sourceCode ?? '')) this.#discard(link.client);
          this.#options.onFault?.(fault);
          request.reject(fault);
        }
        requests.shift();
      }
    }
    this.#free.notify();
  }

  /**
   * Discards a connection to a read-only server after a short time. Reads still succeed on an old primary, so a
   * connection that only reads would otherwise stay there forever.
   */
  #leaveReadOnlyServer(): void {
    const link = this.#link;
    if (link?.session.isReadOnly && realTime.monotonicMs() - link.openedMs >= READ_ONLY_LIFETIME_MS)
      this.#discard(link.client);
  }

  async #connect(): Promise<Link> {
    try {
      const link = (this.#link = await this.#open(this.#startUpOptions));
      this.#options.onConnect?.(this, link.session);
      return link;
    } catch (error) {
      if (this.#closed) throw ratchetError('STORE_CLOSED');
      if (!this.#startUpOptions || !refusesOptions(describeError(error))) throw toConnectError(error);
      this.#startUpOptions = false;
      return this.#connect();
    }
  }

  async #open(startUpOptions: boolean): Promise<Link> {
    const config = await this.#options.config();
    const client = new pg.Client({
      connectionTimeoutMillis: CONNECT_TIMEOUT_MS,
      keepAlive: true,
      keepAliveInitialDelayMillis: 10_000,
      ...config,
      pipeline: this.#options.pipeline ?? false,
      types: plainTypes,
      application_name: this.#options.applicationName.slice(0, 63),
      ...(startUpOptions ? { options: pinnedOptions(config.options) } : {}),
    });
    // Without a listener, losing an idle connection would crash the process. The next statement opens a new connection.
    client.on('error', (error) => {
      this.#forget(client);
      this.#options.onFault?.(toStoreError(error));
    });
    client.on('end', () => this.#forget(client));
    this.#connecting = client;
    try {
      await client.connect();
      const session = await guarded(client, CONNECT_TIMEOUT_MS, meetSession(client, PINNED));
      if (session.pooled) this.#options.onPooler?.();
      // Older versions of pg do not have the `pipeline` setting.
      const pipelined = 'pipeline' in client && client.pipeline && !session.pooled;
      return { client, session, pipelined, openedMs: realTime.monotonicMs() };
    } catch (error) {
      destroySocket(client);
      throw error;
    } finally {
      this.#connecting = undefined;
    }
  }

  #forget(client: pg.Client): void {
    if (this.#link?.client === client) this.#link = undefined;
  }

  #discard(client: pg.Client): void {
    this.#forget(client);
    destroySocket(client);
  }
}

/** Sends several requests in one socket write. */
function flush(link: Link, requests: readonly Request[]): { request: Request; reply: Promise<Row[]> }[] {
  // A custom stream that the app has given to pg may not support `cork`.
  const stream: Partial<Pick<Writable, 'cork' | 'uncork'>> = link.client.connection.stream;
  stream.cork?.();
  const sent = requests.map((request) => ({ request, reply: runRequest(link, request.calls) }));
  stream.uncork?.();
  // The replies are awaited one by one. A later reply may fail early, and must not cause an unhandled rejection.
  for (const { reply } of sent) reply.catch(() => undefined);
  return sent;
}

/**
 * Runs the statements of one request. In a transaction, every reply is checked, because the COMMIT of a failed
 * transaction returns the command tag ROLLBACK instead of an error.
 */
async function runRequest({ session, pipelined }: Link, callsOf: Calls): Promise<Row[]> {
  const calls = callsOf(pipelined);
  if (calls.length === 1) return (await run(session, calls[0] as Call)).rows;
  const answers = await Promise.allSettled([BEGIN, ...calls, COMMIT].map((call) => run(session, call)));
  const results = answers.map((answer, index) => {
    if (answer.status === 'fulfilled') return answer.value;
    if (index > 0) throw answer.reason;
    // BEGIN failed, so each of the following statements may have been committed on its own.
    const { message, sourceCode } = toStoreError(answer.reason);
    throw new StoreError('unknown', message, sourceCode, { cause: answer.reason });
  });
  if (results.at(-1)?.command !== 'COMMIT')
    throw new StoreError('rolled_back', 'STORE_FAULT: The database rolled back a transaction.', undefined);
  return results.at(-2)?.rows ?? [];
}

async function run(
  session: ServerSession,
  { statement: { name, text }, parameters }: Call,
): Promise<{ command: string; rows: Row[] }> {
  const values = [...parameters];
  const result = await session.query({ name, text, values, types: plainTypes });
  const rows = plainRows(result);
  // pg's query object stays in memory until the next full garbage collection. Clear its values and rows, so that the
  // job data does not stay in memory with it.
  values.length = 0;
  result.rows = [];
  return { command: result.command, rows };
}

/** The load on the connections is measured in windows of this length. */
const LOAD_WINDOW_MS = 2_000;
/** An extra connection is opened when this many requests within `LOAD_WINDOW_MS` find their connection busy. */
const BUSY_REQUESTS_TO_OPEN = 10;
/**
 * The extra connections that record job outcomes are closed if they get fewer requests than this within
 * `LOAD_WINDOW_MS`.
 */
const BATCHES_TO_KEEP = 10;
/**
 * Claiming jobs and recording their outcomes share one connection at first. If one has to wait this long for the other,
 * an extra connection is opened.
 */
const LONG_WAIT_MS = 100;
/** After an extra connection has failed to open, the next attempt waits this long. */
const OPEN_AGAIN_MS = 30_000;
/**
 * An enqueue can insert and claim its job in one statement, on the connection that the worker uses for claims. This is
 * the longest time that it waits for that connection to become free.
 */
const ENQUEUE_WAIT_MS = 10;
/** How long an enqueue that uses the connection for claims waits for its reply. This is just above `lock_timeout`. */
const ENQUEUE_GUARD_MS = 6_000;

/**
 * Manages the connections of two loops: the claimer, which claims jobs, and the recorder, which records their outcomes.
 * The claimer has exactly one connection, and only that connection takes share locks on bucket rows. Several share
 * locks on one row would force PostgreSQL to create costly multixacts.
 *
 * A quiet node also records its outcomes on the claimer's connection. Under load, the recorder gets its own
 * connections, which are opened in the background and closed when the load drops. Everything must also work without
 * those extra connections, because a pooler may have no capacity for them.
 */
class LoopConnections {
  readonly #loadWindow = new Alarm(realTime, { background: true });
  /**
   * The requests that cannot be sent yet, because claims and outcomes share one connection and it is busy. They wait
   * until that connection is free, or until an extra connection is open.
   */
  readonly #waiting = new Waiters();
  #claimer: EngineConnection;
  #recorders: EngineConnection[] = [];
  readonly #closing = new Set<EngineConnection>();
  #opening: EngineConnection | undefined;
  #openAgainMs = 0;
  #claims = 0;
  #busyRequests = 0;
  #batches = 0;

  constructor(
    private readonly connection: () => EngineConnection,
    private readonly maxRecorders: number,
    private readonly logger: EngineLogger,
    private readonly watched: EngineConnections['watched'],
  ) {
    this.#claimer = connection();
  }

  async claim(calls: Calls, guardMs?: number): Promise<Row[]> {
    if (!this.#freeClaimer()) {
      await this.#wait();
      this.#freeClaimer();
    }
    this.#claims += 1;
    try {
      return await this.watched('claim', this.#claimer.send(calls, guardMs));
    } finally {
      this.#claims -= 1;
      if (this.#claims === 0) this.#waiting.notify();
    }
  }

  /**
   * Sends a claim only if the connection for claims is open and becomes free within a moment. Otherwise, this sends
   * nothing and returns no rows. An enqueue uses this to insert and claim in one statement, and can fall back to a
   * plain insert.
   */
  async claimAtOnce(call: Call): Promise<Row[]> {
    const claimer = this.#claimer;
    if (claimer.load > this.#claims) this.#countBusyRequest();
    if (claimer.load > 0) await within(realTime, ENQUEUE_WAIT_MS, claimer.whenFree());
    return claimer.isOpen && claimer.load === 0 ? this.claim(() => [call], ENQUEUE_GUARD_MS) : [];
  }

  async record(calls: Calls): Promise<Row[]> {
    this.#batches += 1;
    if (!this.#idlestRecorder() && this.#claims > 0) await this.#wait();
    const own = this.#idlestRecorder();
    if (own && own.load > 0) this.#countBusyRequest();
    if (own) return this.watched('record', own.send(calls));
    return this.watched('record', this.#claimer.send(calls)).finally(() => {
      if (this.#claims === 0) this.#waiting.notify();
    });
  }

  disconnect(): void {
    for (const candidate of [this.#claimer, ...this.#recorders, ...this.#closing]) candidate.disconnect();
  }

  async close(): Promise<void> {
    this.#openAgainMs = Infinity;
    this.#loadWindow.clear();
    await Promise.all([
      this.#claimer.close(),
      this.#opening?.close(),
      ...[...this.#recorders, ...this.#closing].map((candidate) => candidate.close()),
    ]);
  }

  /**
   * Returns the least busy of the connections that record outcomes. Lost connections are dropped instead of reopened,
   * because the server or pooler may have no capacity for them any more.
   */
  #idlestRecorder(): EngineConnection | undefined {
    this.#keep((candidate) => candidate.isOpen);
    return this.#recorders.toSorted((a, b) => a.load - b.load)[0];
  }

  #keep(shouldKeep: (connection: EngineConnection) => boolean): void {
    for (const candidate of this.#recorders) if (!shouldKeep(candidate)) void this.#closeWhenFree(candidate);
    this.#recorders = this.#recorders.filter(shouldKeep);
  }

  async #closeWhenFree(connection: EngineConnection): Promise<void> {
    this.#closing.add(connection);
    await connection.whenFree();
    await connection.close();
    this.#closing.delete(connection);
  }

  /**
   * Tries to get a free connection for claiming jobs. If the usual connection is busy recording outcomes, it swaps
   * roles with an idle extra connection. Returns `false` if no connection is free.
   */
  #freeClaimer(): boolean {
    if (this.#claims > 0 || this.#claimer.load === 0) return true;
    const idle = this.#idlestRecorder();
    if (idle?.load !== 0) return false;
    this.#recorders = this.#recorders.map((candidate) => (candidate === idle ? this.#claimer : candidate));
    this.#claimer = idle;
    return true;
  }

  async #wait(): Promise<void> {
    this.#countBusyRequest();
    const cancel = realTime.timer(LONG_WAIT_MS, () => void this.#open(), true);
    await this.#waiting.wait();
    cancel();
  }

  #countBusyRequest(): void {
    if (!this.#loadWindow.isSet) this.#startLoadWindow();
    this.#busyRequests += 1;
    if (this.#busyRequests >= BUSY_REQUESTS_TO_OPEN) void this.#open();
  }

  #startLoadWindow(): void {
    this.#busyRequests = 0;
    this.#batches = 0;
    this.#loadWindow.set(LOAD_WINDOW_MS, () => {
      // Behind a pooler, extra connections are closed every `LOAD_WINDOW_MS`, even under load. Another client of the
      // pooler may be waiting for its first connection.
      this.#keep(
        (candidate) => !candidate.isPooled && (candidate.load > 0 || this.#batches >= BATCHES_TO_KEEP),
      );
      if (this.#recorders.length > 0) this.#startLoadWindow();
    });
  }

  /** Opens an extra connection for recording outcomes, if one is allowed now. Never rejects. */
  async #open(): Promise<void> {
    if (this.#opening || this.#recorders.length + this.#closing.size >= this.maxRecorders) return;
    if (!this.#claimer.isOpen || realTime.monotonicMs() < this.#openAgainMs) return;
    const connection = (this.#opening = this.connection());
    try {
      await connection.query({ text: 'select' });
      this.#recorders.push(connection);
      this.#startLoadWindow();
      this.#waiting.notify();
    } catch (error) {
      void connection.close();
      this.#handleOpenFailure(error);
    } finally {
      this.#opening = undefined;
    }
  }

  #handleOpenFailure(error: unknown): void {
    // No warning is needed during shutdown or an outage. An outage is logged by the code whose statements fail.
    if (this.#openAgainMs === Infinity || !this.#claimer.isOpen) return;
    this.#openAgainMs = realTime.monotonicMs() + OPEN_AGAIN_MS;
    this.logger.warn('CONNECTION_SHARED', { error });
  }
}
