/** The engine's own connections: which ones a node has, how one of them works, and how the worker's two loops share theirs. */
import type { RequestUse } from '../../../store/store.js';
import type { Writable } from 'node:stream';
import pg, { type ClientConfig } from 'pg';
import { StoreClosedError } from '../../../errors/store-errors.js';
import { type LineLogger, loggerOf } from '../../../support/logging/line-logger.js';
import { redactedMessage } from '../../../support/logging/redact-error.js';
import { Throttle } from '../../../support/logging/throttle.js';
import { StoreError } from '../../../store/store-fault.js';
import { Alarm, realTime, Waiters, within } from '../../../support/timing/clock.js';
import type { Row, Statement } from '../sql.js';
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

const BEHIND_A_POOLER =
  'The database is reached through a pooler, whose sessions may serve others: Ratchet leaves nothing in them, so each of its ' +
  'statements is planned anew, and in transaction mode the work of other processes is found by polling, unless the option ' +
  'coordinator names Redis, NATS or AMQP. ' +
  'For full speed give Ratchet a direct URL (the option connection, or a second DataSource).';

/**
 * The connections of a worker node: those of its two loops, and one for everything that may wait (probe, reconcile, rescue,
 * maintenance), so that nothing of the second kind can delay the first.
 */
export class EngineConnections {
  readonly loops: LoopConnections;
  readonly service: EngineConnection;
  /** Opened only where heartbeats are not sent by a worker thread. */
  readonly heartbeat: EngineConnection;
  readonly applicationName: string;
  /** One of them has met a pooler. */
  pooled = false;
  /** Sees each request of the store as it is made, for metrics. Must not throw. */
  watcher: ((use: RequestUse, reply: Promise<unknown>) => void) | undefined;
  /** Sees the error of each statement that fails, and of each connection that ends. Must not throw. */
  onFault: ((fault: StoreError) => void) | undefined;
  /** Called when a new connection finds another server than the last one did, or finds that it is read-only or no longer so. */
  onServerChange: (() => void) | undefined;
  #newest: { readonly connection: EngineConnection; readonly found: string } | undefined;

  constructor(config: () => Promise<ClientConfig>, mostRecorders: number, nodeLabel: string) {
    this.applicationName = `ratchet/${nodeLabel}`;
    const logger = loggerOf('RatchetStore');
    const warning = new Throttle();
    const onPooler = (): void => {
      this.pooled = true;
      if (warning.allows()) logger.warn(BEHIND_A_POOLER);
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
      mostRecorders,
      logger,
      (use, reply) => this.watched(use, reply),
    );
  }

  /** The server that the newest connection writes to, if that is known. See {@link ServerSession.server}. */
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

/** After these the session is of no more use: another server may be the primary now, or its prepared statements are stale. */
const DISCARD_AFTER = new Set(['25006', '26000', '0A000', '25P02']);

export interface EngineConnectionOptions {
  /** Settings for one connect; asked anew each time. */
  readonly config: () => Promise<pg.ClientConfig>;
  readonly applicationName: string;
  /** The longest that one statement may take before the socket counts as dead. @defaultValue `30_000` */
  readonly guardMs?: number;
  /** What is asked for at the same moment travels in one flush, where `pg` can do that (from 8.23) and no pooler is in the way. */
  readonly pipeline?: boolean;
  /** Told at each connect that finds a pooler between us and the server. Must not throw. */
  readonly onPooler?: () => void;
  /** Must not throw. */
  readonly onConnect?: (connection: EngineConnection, session: ServerSession) => void;
  /** Must not throw. */
  readonly onRequest?: (reply: Promise<unknown>) => void;
  /** Must not throw. */
  readonly onFault?: (fault: StoreError) => void;
}

export interface Call {
  readonly statement: Statement;
  readonly parameters: readonly unknown[];
}

/**
 * The statements of one request. Several are one transaction, and allowed only where the connection is `pipelined`: sent one after
 * the other they would leave it open, with its locks, when the process freezes.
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
 * One connection of the engine: opened at first use and again after a loss, plan settings pinned, requests answered
 * in call order. It never ends the process (an idle loss is only noted) and never answers late: a statement
 * whose reply does not come is rejected as `unknown` and its socket destroyed.
 */
export class EngineConnection {
  readonly #options: EngineConnectionOptions;
  #link: Link | undefined;
  #connecting: pg.Client | undefined;
  /** Sent or waiting, until they are answered. */
  readonly #requests: Request[] = [];
  readonly #free = new Waiters();
  #closed = false;
  #startUpOptions = true;

  constructor(options: EngineConnectionOptions) {
    this.#options = options;
  }

  /** Requests that run or wait here. */
  get load(): number {
    return this.#requests.length;
  }

  get isOpen(): boolean {
    return this.#link !== undefined;
  }

  get isPooled(): boolean {
    return this.#link?.session.pooled ?? false;
  }

  /** Undefined while it is closed, behind a pooler, and on a read-only server. */
  get primary(): string | undefined {
    const session = this.#link?.session;
    return session && !session.pooled && !session.isReadOnly ? session.server : undefined;
  }

  whenFree(): Promise<void> {
    return this.#free.wait(this.load === 0);
  }

  /** @throws StoreError with its kind; `unavailable` when no connection could be made, so nothing was sent. */
  query(statement: Statement, parameters: readonly unknown[] = []): Promise<Row[]> {
    return this.send(() => [{ statement, parameters }]);
  }

  /** As {@link EngineConnection.query}; the rows are those of the last call. */
  send(calls: Calls, guardMs = this.#options.guardMs ?? STATEMENT_GUARD_MS): Promise<Row[]> {
    const reply = new Promise<Row[]>((resolve, reject) => {
      if (this.#requests.push({ calls, guardMs, resolve, reject }) === 1) void this.#work();
    });
    this.#options.onRequest?.(reply);
    return reply;
  }

  /** Closes the socket, so that the next statement reaches the server that the address names now. Statements in flight fail as `unknown`. */
  disconnect(): void {
    if (this.#link) this.#discard(this.#link.client);
  }

  /** Refuses new statements, waits a moment for the running one, then closes. Idempotent and bounded. */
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

  /** Runs while there are requests. Never rejects. */
  async #work(): Promise<void> {
    const requests = this.#requests;
    while (requests.length > 0) {
      let link: Link;
      try {
        if (this.#closed) throw new StoreClosedError();
        this.#leaveReadOnlyServer();
        // Also lets the other requests of this moment arrive.
        link = await (this.#link ?? this.#connect());
      } catch (error) {
        for (const { reject } of requests.splice(0, this.#options.pipeline ? Infinity : 1)) reject(error);
        continue;
      }
      const wasReadOnly = link.session.isReadOnly;
      for (const { request, reply } of flush(link, requests.slice(0, link.pipelined ? Infinity : 1))) {
        try {
          const rows = await guarded(link.client, request.guardMs, reply);
          // Another server may be the primary by now, so what was read here may be outdated. Every caller copes with a lost reply.
          if (link.session.isReadOnly && !wasReadOnly)
            throw new StoreError('unknown', 'STORE_FAULT: the server has turned read-only (25006)', '25006');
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
    this.#free.tell();
  }

  /** Reads succeed on an old primary, so a connection that only reads would never leave it. */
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
      if (this.#closed) throw new StoreClosedError();
      const fault = toConnectError(error);
      if (!this.#startUpOptions || !refusesOptions(fault)) throw fault;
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
    // Without a listener the loss of an idle connection would end the process; the next statement opens another one.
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
      // An older pg knows no such setting.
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

/** Sends requests by one write. */
function flush(link: Link, requests: readonly Request[]): { request: Request; reply: Promise<Row[]> }[] {
  // A stream that the application gave to pg may have no cork.
  const stream: Partial<Pick<Writable, 'cork' | 'uncork'>> = link.client.connection.stream;
  stream.cork?.();
  const sent = requests.map((request) => ({ request, reply: ask(link, request.calls) }));
  stream.uncork?.();
  // Each is awaited in its turn, and may fail before.
  for (const { reply } of sent) reply.catch(() => undefined);
  return sent;
}

/** Every answer is looked at, since the COMMIT of a failed transaction answers ROLLBACK, without an error. */
async function ask({ session, pipelined }: Link, callsOf: Calls): Promise<Row[]> {
  const calls = callsOf(pipelined);
  if (calls.length === 1) return (await run(session, calls[0] as Call)).rows;
  const answers = await Promise.allSettled([BEGIN, ...calls, COMMIT].map((call) => run(session, call)));
  const results = answers.map((answer, place) => {
    if (answer.status === 'fulfilled') return answer.value;
    if (place > 0) throw answer.reason;
    // Without their BEGIN the others were each committed alone.
    const { message, sourceCode } = toStoreError(answer.reason);
    throw new StoreError('unknown', message, sourceCode, { cause: answer.reason });
  });
  if (results.at(-1)?.command !== 'COMMIT')
    throw new StoreError('rolled_back', 'STORE_FAULT: the database rolled a transaction back', undefined);
  return results.at(-2)?.rows ?? [];
}

async function run(
  session: ServerSession,
  { statement: { name, text }, parameters }: Call,
): Promise<{ command: string; rows: Row[] }> {
  const values = [...parameters];
  const result = await session.query({ name, text, values, types: plainTypes });
  const rows = plainRows(result);
  // A query of pg lives until the next full collection, and would keep the text of every job for so long.
  values.length = 0;
  result.rows = [];
  return { command: result.command, rows };
}

/** Load is counted in stretches of this length. */
const STRETCH_MS = 2_000;
/** So often in a stretch a request must find its connection in use, before another is opened. */
const CLASHES_TO_OPEN = 10;
/** With fewer batches of outcomes in a stretch the recorder's own connections are closed. */
const BATCHES_TO_KEEP = 10;
/** One loop waits for the other no longer than this, before another connection is opened. */
const LONG_WAIT_MS = 100;
/** After a connection did not come. */
const OPEN_AGAIN_MS = 30_000;
/** An enqueue waits so long for the claimer's connection to be free, and so long for its answer: just above `lock_timeout`. */
const ENQUEUE_WAITS_MS = 10;
const ENQUEUE_GUARD_MS = 6_000;

/**
 * The connections of a worker's two loops. The claimer has one, the only one that shares locks on bucket rows: several sharers of one
 * row would make multixacts. A quiet node records its outcomes there too. Under load the recorder gets connections of its own, opened
 * in the background and closed when the load is over; nothing depends on their coming, since a pooler may have no place for them.
 */
class LoopConnections {
  readonly #stretch = new Alarm(realTime, { background: true });
  readonly #warning = new Throttle();
  /** Requests of one loop that wait for those of the other, or for a further connection. */
  readonly #waiting = new Waiters();
  #claimer: EngineConnection;
  #recorders: EngineConnection[] = [];
  readonly #closing = new Set<EngineConnection>();
  #opening: EngineConnection | undefined;
  #openAgainMs = 0;
  #claims = 0;
  #clashes = 0;
  #batches = 0;

  constructor(
    private readonly connection: () => EngineConnection,
    private readonly mostRecorders: number,
    private readonly logger: LineLogger,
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
      if (this.#claims === 0) this.#waiting.tell();
    }
  }

  /** For a caller who waits, and has another way: sends nothing, and returns no row, unless the connection is open and free in a moment. */
  async claimAtOnce(call: Call): Promise<Row[]> {
    const claimer = this.#claimer;
    if (claimer.load > this.#claims) this.#clashed();
    if (claimer.load > 0) await within(realTime, ENQUEUE_WAITS_MS, claimer.whenFree());
    return claimer.isOpen && claimer.load === 0 ? this.claim(() => [call], ENQUEUE_GUARD_MS) : [];
  }

  async record(calls: Calls): Promise<Row[]> {
    this.#batches += 1;
    if (!this.#idlestRecorder() && this.#claims > 0) await this.#wait();
    const own = this.#idlestRecorder();
    if (own && own.load > 0) this.#clashed();
    if (own) return this.watched('record', own.send(calls));
    return this.watched('record', this.#claimer.send(calls)).finally(() => {
      if (this.#claims === 0) this.#waiting.tell();
    });
  }

  disconnect(): void {
    for (const one of [this.#claimer, ...this.#recorders, ...this.#closing]) one.disconnect();
  }

  async close(): Promise<void> {
    this.#openAgainMs = Infinity;
    this.#stretch.clear();
    await Promise.all([
      this.#claimer.close(),
      this.#opening?.close(),
      ...[...this.#recorders, ...this.#closing].map((one) => one.close()),
    ]);
  }

  /** One that was lost is not opened again by its next statement: its place may be taken by now. */
  #idlestRecorder(): EngineConnection | undefined {
    this.#keep((one) => one.isOpen);
    return this.#recorders.toSorted((a, b) => a.load - b.load)[0];
  }

  #keep(stays: (connection: EngineConnection) => boolean): void {
    for (const one of this.#recorders) if (!stays(one)) void this.#closeWhenFree(one);
    this.#recorders = this.#recorders.filter(stays);
  }

  async #closeWhenFree(connection: EngineConnection): Promise<void> {
    this.#closing.add(connection);
    await connection.whenFree();
    await connection.close();
    this.#closing.delete(connection);
  }

  /** False while outcomes hold the claimer's connection. If one of the recorder's is idle by now, the two trade places. */
  #freeClaimer(): boolean {
    if (this.#claims > 0 || this.#claimer.load === 0) return true;
    const idle = this.#idlestRecorder();
    if (idle?.load !== 0) return false;
    this.#recorders = this.#recorders.map((one) => (one === idle ? this.#claimer : one));
    this.#claimer = idle;
    return true;
  }

  async #wait(): Promise<void> {
    this.#clashed();
    const cancel = realTime.timer(LONG_WAIT_MS, () => void this.#open(), true);
    await this.#waiting.wait();
    cancel();
  }

  #clashed(): void {
    if (!this.#stretch.isSet) this.#beginStretch();
    this.#clashes += 1;
    if (this.#clashes >= CLASHES_TO_OPEN) void this.#open();
  }

  #beginStretch(): void {
    this.#clashes = 0;
    this.#batches = 0;
    this.#stretch.set(STRETCH_MS, () => {
      // A place in a pooler is given up after each stretch: somebody may be waiting for it who has no other.
      this.#keep((one) => !one.isPooled && (one.load > 0 || this.#batches >= BATCHES_TO_KEEP));
      if (this.#recorders.length > 0) this.#beginStretch();
    });
  }

  /** Never rejects. */
  async #open(): Promise<void> {
    if (this.#opening || this.#recorders.length + this.#closing.size >= this.mostRecorders) return;
    if (!this.#claimer.isOpen || realTime.monotonicMs() < this.#openAgainMs) return;
    const connection = (this.#opening = this.connection());
    try {
      await connection.query({ text: 'select' });
      this.#recorders.push(connection);
      this.#beginStretch();
      this.#waiting.tell();
    } catch (error) {
      void connection.close();
      this.#didNotCome(error);
    } finally {
      this.#opening = undefined;
    }
  }

  #didNotCome(error: unknown): void {
    // An outage is told by those whose statements fail.
    if (this.#openAgainMs === Infinity || !this.#claimer.isOpen) return;
    this.#openAgainMs = realTime.monotonicMs() + OPEN_AGAIN_MS;
    if (!this.#warning.allows()) return;
    this.logger.warn(
      `a further connection for outcomes did not come: ${redactedMessage(error)}; they share one that is open, which is slower ` +
        'and loses nothing; allow each node the connections that docs/operations.md lists (said once)',
    );
  }
}
