/**
 * The connection on which a node receives wakeups with `LISTEN`, used by `postgres-coordinator.ts`. It detects when
 * notifications can no longer arrive, and reconnects. An *echo* is a test notification that the node sends to itself.
 * The main channel must never be listened to in a session that a pooler shares with other clients.
 */
import { randomUUID } from 'node:crypto';
import pg from 'pg';
import { destroySocket, guarded, plainRows, plainTypes } from '../connections/driver.js';
import { meetSession } from '../connections/server-session.js';
import type { Row } from '../sql/statements.js';
import { type Clock, sleep, within } from '../../../support/timing/clock.js';
import {
  type ListenTiming,
  reasonOf,
  reconnectPace,
} from '../../../cluster/coordinators/connection-health.js';

/**
 * The reason that is reported when LISTEN cannot work behind a pooler in transaction mode. Unlike other connection
 * problems, this one does not go away by itself. The text is not a full sentence, because log lines and health checks
 * show it in parentheses.
 */
export const SHARED_SESSIONS =
  'a pooler in transaction mode cannot LISTEN, so Ratchet needs a direct URL or a coordinator for Redis, NATS, AMQP or STOMP';

const READ_ONLY = 'the server is read-only, and may be the old primary after a failover';
const OTHER_SERVER = "the listening connection leads to a different server than the node's other connections";

type Query = (text: string, parameters?: unknown[]) => Promise<Row[]>;

export interface ListenConnectionParts {
  /** Returns the `pg` settings. It is called again for each connect. */
  readonly config: () => Promise<pg.ClientConfig>;
  readonly applicationName: string;
  readonly channel: string;
  readonly clock: Clock;
  readonly timing: ListenTiming;
  readonly onPayload: (payload: string) => void;
  /**
   * Sends a statement on a second connection to the same address. Without this function, `LISTEN` cannot be used behind
   * a connection pooler such as PgBouncer.
   */
  readonly elsewhere?: Query;
  /** Returns the id of the server that the node's other connections write to, or `undefined` if that is not known. */
  readonly primary?: () => string | undefined;
  /** Called when the connection is listening, and a test notification has arrived on it. */
  readonly onUp: () => void;
  /** Called when the connection has stopped listening or could not start. Another attempt follows. */
  readonly onDown: (reason: string) => void;
  /**
   * Creates a client that is not connected yet.
   *
   * @defaultValue a function that creates a `pg.Client`
   */
  readonly createClient?: (config: pg.ClientConfig) => pg.Client;
}

const CLOSE_MS = 500;
/**
 * If a connection pooler shares its server sessions among clients, `LISTEN` cannot work. This is the delay before the
 * next attempt.
 */
const SHARED_RETRY_MS = 10 * 60_000;
/**
 * A busy connection pooler picks a server session at random. So a statement whose effect depends on the session is
 * repeated this many times.
 */
const ROUNDS = 10;

/**
 * A connection that is only used for `LISTEN`. A dead socket looks the same as a quiet channel, so this class regularly
 * asks the server whether the session is still listening. If in doubt, it destroys the socket and opens a new one. It
 * also reconnects if the node now writes to another server, because an old primary stays silent after a failover.
 * Attempts continue until {@link ListenConnection.close} is called, and never throw.
 *
 * A successful LISTEN proves nothing. Behind a pooler in transaction mode, LISTEN succeeds too, but stays in a session
 * that other clients use. So LISTEN is only sent if this connection keeps its session, and is only trusted after a test
 * notification has arrived.
 */
export class ListenConnection {
  readonly #parts: ListenConnectionParts;
  readonly #echoChannel = `ratchet-echo:${randomUUID()}`;
  #client: pg.Client | undefined;
  #running: Promise<void> | undefined;
  #closed = false;
  #endPause: () => void = () => {};
  /** Aborting this controller ends the wait for the next check or the next attempt to connect. */
  #checkSoon = new AbortController();

  constructor(parts: ListenConnectionParts) {
    this.#parts = parts;
  }

  /** Starts listening. Calling this again has no effect. */
  start(): void {
    if (!this.#closed) this.#running ??= this.#run();
  }

  /** Runs the next check, or the next attempt to connect, immediately. Call this when the primary may have changed. */
  checkNow(): void {
    this.#checkSoon.abort();
  }

  /** Stops listening and closes the connection. This takes a limited time, and may be called more than once. */
  async close(): Promise<void> {
    this.#closed = true;
    this.#endPause();
    const client = this.#client;
    const { clock } = this.#parts;
    if (client) await within(clock, CLOSE_MS, client.end());
    destroySocket(client);
    await within(clock, CLOSE_MS, this.#running ?? Promise.resolve());
  }

  async #run(): Promise<void> {
    const { clock, timing, onDown } = this.#parts;
    const waitAfter = reconnectPace(timing);
    while (!this.#closed) {
      const beganMs = clock.monotonicMs();
      const reason = await this.#listen();
      if (reason === undefined) return;
      onDown(reason);
      const waitMs = waitAfter(clock.monotonicMs() - beganMs);
      await this.#rest(reason === SHARED_SESSIONS ? SHARED_RETRY_MS : waitMs);
    }
  }

  /** Connects, and listens until something goes wrong. Returns the reason, or `undefined` if `close` was called. */
  async #listen(): Promise<string | undefined> {
    let client: pg.Client | undefined;
    try {
      const lost = new Loss();
      client = await this.#open(lost);
      const query = this.#queryOn(client);
      const session = await guarded(client, this.#parts.timing.replyMs, meetSession(client, LISTEN_SETTINGS));
      const { pooled } = session;
      const isReadOnly = (): boolean => session.isReadOnly;
      if (isReadOnly()) return READ_ONLY;
      // Behind a pooler, the test notification (echo) must be sent on another connection. If this connection sent it,
      // it would arrive with the statement's reply, even if the pooler drops all notifications between statements.
      const sendEcho = pooled ? this.#parts.elsewhere : query;
      if (!sendEcho || (pooled && !(await keepsSession(query, sendEcho)))) throw new Error(SHARED_SESSIONS);
      await this.#subscribe(client, sendEcho, lost);
      this.#parts.onUp();
      for (;;) {
        await this.#rest(this.#parts.timing.probeEveryMs, lost);
        if (this.#closed) return undefined;
        if (lost.reason !== undefined) return lost.reason;
        if (!pooled && (this.#parts.primary?.() ?? session.server) !== session.server) return OTHER_SERVER;
        const [row] = await query(LISTENING_TEXT, [this.#parts.channel]);
        if (isReadOnly()) return READ_ONLY;
        if (row?.['listening'] !== true) return 'the database session is no longer listening';
        // Send another test notification, because a pooler can be switched to transaction mode while it is running.
        if (pooled) await this.#awaitEcho(client, sendEcho, lost);
      }
    } catch (error) {
      return this.#closed ? undefined : reasonOf(error);
    } finally {
      if (!this.#closed) destroySocket(client);
      this.#client = undefined;
    }
  }

  async #open(lost: Loss): Promise<pg.Client> {
    const { applicationName, channel, onPayload, timing } = this.#parts;
    const { createClient = (config) => new pg.Client(config) } = this.#parts;
    const client = createClient({
      ...(await this.#settings()),
      connectionTimeoutMillis: timing.replyMs,
      keepAlive: true,
      keepAliveInitialDelayMillis: 10_000,
      types: plainTypes,
      application_name: applicationName.slice(0, 63),
    });
    client.on('error', (error) => lost.report(reasonOf(error)));
    client.on('end', () => lost.report('the connection ended'));
    client.on('notification', ({ channel: notifiedChannel, payload }) => {
      if (notifiedChannel === channel) onPayload(payload ?? '');
    });
    if (this.#closed) throw new Error('closed');
    this.#client = client;
    // After `end()`, pg never settles `connect()`. The timeout of that call would then keep the process alive.
    const closed = new Promise<never>((_, reject) =>
      client.on('end', () => {
        if (this.#closed) reject(new Error('closed'));
      }),
    );
    try {
      await guarded(client, timing.replyMs, Promise.race([client.connect(), closed]));
      return client;
    } catch (error) {
      destroySocket(client);
      throw error;
    }
  }

  /** Gets the `pg` settings with a time limit, because a password function of the app may hang. */
  async #settings(): Promise<pg.ClientConfig> {
    const { config, timing } = this.#parts;
    const settings = config();
    const limit = this.#pause(timing.replyMs).then(() => {
      throw new Error(
        `the connection settings were not ready within ${timing.replyMs} ms, perhaps because a password function hangs`,
      );
    });
    try {
      return await Promise.race([settings, limit]);
    } finally {
      this.#endPause();
    }
  }

  /**
   * Returns a query function for the client. If the SQL has several statements, the function returns the rows of the
   * first.
   */
  #queryOn(client: pg.Client): Query {
    return async (text, parameters) => {
      const reply = await guarded(client, this.#parts.timing.replyMs, client.query<Row>(text, parameters));
      return plainRows([reply].flat()[0] ?? reply);
    };
  }

  /**
   * Listens to a test channel first, and to the real channel only after a test notification has arrived. If the session
   * turns out to be shared, other clients of the pooler therefore never receive Ratchet's wakeups.
   */
  async #subscribe(client: pg.Client, sendEcho: Query, lost: Loss): Promise<void> {
    const query = this.#queryOn(client);
    const listener = await pidOf(query, listenText('listen', this.#echoChannel));
    try {
      await this.#awaitEcho(client, sendEcho, lost);
    } catch (error) {
      for (let round = 0; round < ROUNDS && lost.reason === undefined; round += 1) {
        if ((await pidOf(query, listenText('unlisten', this.#echoChannel))) === listener) break;
      }
      throw error;
    }
    await query(listenText('listen', this.#parts.channel));
  }

  async #awaitEcho(client: pg.Client, sendEcho: Query, lost: Loss): Promise<void> {
    let received = false;
    const hasReceived = (): boolean => received;
    const onNotification = ({ channel }: pg.Notification): void => {
      if (channel !== this.#echoChannel) return;
      received = true;
      this.#endPause();
    };
    client.on('notification', onNotification);
    try {
      await sendEcho(ECHO_TEXT, [this.#echoChannel]);
      if (!hasReceived()) await this.#pause(this.#parts.timing.replyMs, lost);
    } finally {
      client.off('notification', onNotification);
    }
    if (hasReceived()) return;
    throw new Error(
      lost.reason ??
        'a test notification did not arrive, so Ratchet needs a direct URL if there is a pooler or proxy',
    );
  }

  /**
   * Waits like `#pause`, but {@link ListenConnection.checkNow} also ends the wait, even if it was called before the
   * wait began.
   */
  async #rest(ms: number, lost?: Loss): Promise<void> {
    const { signal } = this.#checkSoon;
    const end = (): void => this.#endPause();
    signal.addEventListener('abort', end);
    if (!signal.aborted) await this.#pause(ms, lost);
    signal.removeEventListener('abort', end);
    this.#checkSoon = new AbortController();
  }

  /** Waits for `ms`, or until the connection is lost or closed. The timer does not keep the process alive. */
  #pause(ms: number, lost?: Loss): Promise<void> {
    if (this.#closed || lost?.reason !== undefined) return Promise.resolve();
    const pause = new AbortController();
    this.#endPause = () => pause.abort();
    if (lost) lost.onLoss = this.#endPause;
    return sleep(this.#parts.clock, ms, pause.signal, { background: true });
  }
}

/**
 * True if the connection pooler always gives `here` the same server session, and never gives that session to
 * `elsewhere`. The check leaves no state in any session.
 */
async function keepsSession(here: Query, elsewhere: Query): Promise<boolean> {
  const first = await pidOf(here);
  for (let round = 0; round < ROUNDS; round += 1) {
    if ((await pidOf(here)) !== first || (await pidOf(elsewhere)) === first) return false;
  }
  return true;
}

async function pidOf(query: Query, text = SESSION_TEXT): Promise<unknown> {
  const [row] = await query(text);
  return row?.['pid'];
}

/** Records why a connection ended. Only the first reason is kept. */
class Loss {
  reason: string | undefined;
  onLoss: () => void = () => {};

  report(reason: string): void {
    if (this.reason !== undefined) return;
    this.reason = reason;
    this.onLoss();
  }
}

/** The listening session is idle most of the time, so the server must not end the session for being idle. */
const LISTEN_SETTINGS = { idle_session_timeout: '0' };

const SESSION_TEXT = 'select pg_backend_pid() as pid';

/** Sends a test notification (the echo). `$1` is a channel to which only one connection listens. */
const ECHO_TEXT = `select pg_notify($1, '')::text as sent`;

/**
 * Builds a LISTEN or UNLISTEN command that also returns the process id of its session. Both statements are in one
 * string, so even a pooler runs them in the same session.
 */
function listenText(command: 'listen' | 'unlisten', channel: string): string {
  return `${SESSION_TEXT}; ${command} "${channel.replaceAll('"', '""')}"`;
}

/** Checks whether the current session listens to the channel `$1`. */
const LISTENING_TEXT =
  'select exists (select from pg_listening_channels() as channel where channel = $1) as listening';
