/** The `LISTEN` connection of a node, and how it finds out that it has gone deaf. */
import { randomUUID } from 'node:crypto';
import pg from 'pg';
import { destroySocket, guarded, plainRows, plainTypes } from '../connections/driver.js';
import { meetSession } from '../connections/server-session.js';
import type { Row } from '../sql.js';
import { type Clock, sleep, within } from '../../../support/timing/clock.js';
import { type ListenTiming, reasonOf, reconnectPace } from '../../../cluster/coordinators/hearing.js';

/** The reason that does not pass by itself. */
export const SHARED_SESSIONS =
  'a pooler in transaction mode cannot LISTEN; give Ratchet a direct URL, or a coordinator for Redis, NATS or AMQP';

const READ_ONLY = 'its server is read-only, as an old primary is after a failover';
const OTHER_SERVER = "its server is not the one that the node's other connections write to";

type Ask = (text: string, parameters?: unknown[]) => Promise<Row[]>;

export interface ListenConnectionParts {
  /** Settings for one connect; asked anew each time. */
  readonly config: () => Promise<pg.ClientConfig>;
  readonly applicationName: string;
  readonly channel: string;
  readonly clock: Clock;
  readonly timing: ListenTiming;
  readonly onPayload: (payload: string) => void;
  /** Sends a statement on another connection to the same address. Without it, nothing is listened to behind a pooler. */
  readonly elsewhere?: Ask;
  /** The server that the node's other connections write to, where that is known. */
  readonly primary?: () => string | undefined;
  /** The session listens from now on, and has heard itself. */
  readonly onUp: () => void;
  /** It does not, or could not; it is tried again. */
  readonly onDown: (reason: string) => void;
  /** Makes a client that is not connected. @defaultValue one of `pg` */
  readonly createClient?: (config: pg.ClientConfig) => pg.Client;
}

const CLOSE_MS = 500;
/** Until it is tried again whether a pooler still shares its sessions. */
const SHARED_RETRY_MS = 10 * 60_000;
/** Which session a busy pooler lends is a matter of chance: what depends on it is done so many times. */
const ROUNDS = 10;

/**
 * A connection that does nothing but listen. A socket that has died without a word hears nothing, which looks like peace: so it
 * asks the server at intervals whether this session listens, and at any doubt the socket is destroyed and a new one opened.
 * An old primary that stays open after a failover is just as silent, so the connection also leaves a server that nobody writes to.
 * One attempt follows the other until {@link ListenConnection.close}; none of them throws.
 *
 * That LISTEN succeeds proves nothing: behind a pooler in transaction mode it does, and stays in a session that others use. So it is
 * sent only where the session stays with this connection, and believed only when an echo has come back.
 */
export class ListenConnection {
  readonly #parts: ListenConnectionParts;
  readonly #echoChannel = `ratchet-echo:${randomUUID()}`;
  #client: pg.Client | undefined;
  #running: Promise<void> | undefined;
  #closed = false;
  #endPause: () => void = () => {};
  /** Its abort ends the wait for the next check or the next attempt. */
  #checkSoon = new AbortController();

  constructor(parts: ListenConnectionParts) {
    this.#parts = parts;
  }

  /** Idempotent. */
  start(): void {
    if (!this.#closed) this.#running ??= this.#run();
  }

  /** The primary may have changed. The next check, or the next attempt to connect, is made now. */
  checkNow(): void {
    this.#checkSoon.abort();
  }

  /** Idempotent and bounded. */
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

  /** Listens for as long as that goes well. Returns why it does not any more; undefined at the close. */
  async #listen(): Promise<string | undefined> {
    let client: pg.Client | undefined;
    try {
      const lost = new Loss();
      client = await this.#open(lost);
      const ask = this.#askOn(client);
      const session = await guarded(client, this.#parts.timing.replyMs, meetSession(client, LISTEN_SETTINGS));
      const { pooled } = session;
      const isReadOnly = (): boolean => session.isReadOnly;
      if (isReadOnly()) return READ_ONLY;
      // Through a pooler its own echo would come with the answer, even where it hears nothing between its statements.
      const speak = pooled ? this.#parts.elsewhere : ask;
      if (!speak || (pooled && !(await keepsSession(ask, speak)))) throw new Error(SHARED_SESSIONS);
      await this.#subscribe(client, speak, lost);
      this.#parts.onUp();
      for (;;) {
        await this.#rest(this.#parts.timing.probeEveryMs, lost);
        if (this.#closed) return undefined;
        if (lost.reason !== undefined) return lost.reason;
        if (!pooled && (this.#parts.primary?.() ?? session.server) !== session.server) return OTHER_SERVER;
        const [row] = await ask(LISTENING_TEXT, [this.#parts.channel]);
        if (isReadOnly()) return READ_ONLY;
        if (row?.['listening'] !== true) return 'the session does not listen any more';
        // A pooler's mode can be changed while it runs.
        if (pooled) await this.#hearEcho(client, speak, lost);
      }
    } catch (error) {
      return this.#closed ? undefined : reasonOf(error);
    } finally {
      if (!this.#closed) destroySocket(client);
      this.#client = undefined;
    }
  }

  async #open(lost: Loss): Promise<pg.Client> {
    const { applicationName, channel, createClient, onPayload, timing } = this.#parts;
    const client = (createClient ?? newClient)({
      ...(await this.#settings()),
      connectionTimeoutMillis: timing.replyMs,
      keepAlive: true,
      keepAliveInitialDelayMillis: 10_000,
      types: plainTypes,
      application_name: applicationName.slice(0, 63),
    });
    client.on('error', (error) => lost.tell(reasonOf(error)));
    client.on('end', () => lost.tell('the connection ended'));
    client.on('notification', ({ channel: of, payload }) => {
      if (of === channel) onPayload(payload ?? '');
    });
    if (this.#closed) throw new Error('closed');
    this.#client = client;
    try {
      await guarded(client, timing.replyMs, client.connect());
      return client;
    } catch (error) {
      destroySocket(client);
      throw error;
    }
  }

  /** A password function may hang. */
  async #settings(): Promise<pg.ClientConfig> {
    const { config, timing } = this.#parts;
    const told = config();
    const limit = this.#pause(timing.replyMs).then(() => {
      throw new Error(
        `the connection settings (a password function?) did not come within ${timing.replyMs} ms`,
      );
    });
    try {
      return await Promise.race([told, limit]);
    } finally {
      this.#endPause();
    }
  }

  /** Answers with the rows of a text's first statement. */
  #askOn(client: pg.Client): Ask {
    return async (text, parameters) => {
      const reply = await guarded(client, this.#parts.timing.replyMs, client.query<Row>(text, parameters));
      return plainRows([reply].flat()[0] ?? reply);
    };
  }

  /** To the echo first: should the session be shared after all, nobody else is ever sent our messages. */
  async #subscribe(client: pg.Client, speak: Ask, lost: Loss): Promise<void> {
    const ask = this.#askOn(client);
    const listener = await pidOf(ask, listenText('listen', this.#echoChannel));
    try {
      await this.#hearEcho(client, speak, lost);
    } catch (error) {
      for (let round = 0; round < ROUNDS && lost.reason === undefined; round += 1) {
        if ((await pidOf(ask, listenText('unlisten', this.#echoChannel))) === listener) break;
      }
      throw error;
    }
    await ask(listenText('listen', this.#parts.channel));
  }

  async #hearEcho(client: pg.Client, speak: Ask, lost: Loss): Promise<void> {
    let heard = false;
    const hasHeard = (): boolean => heard;
    const hear = ({ channel }: pg.Notification): void => {
      if (channel !== this.#echoChannel) return;
      heard = true;
      this.#endPause();
    };
    client.on('notification', hear);
    try {
      await speak(ECHO_TEXT, [this.#echoChannel]);
      if (!hasHeard()) await this.#pause(this.#parts.timing.replyMs, lost);
    } finally {
      client.off('notification', hear);
    }
    if (hasHeard()) return;
    throw new Error(
      lost.reason ?? 'it does not hear itself; behind a pooler or proxy give Ratchet a direct URL',
    );
  }

  /** A pause that {@link ListenConnection.checkNow} ends too, even if that call came before the pause. */
  async #rest(ms: number, lost?: Loss): Promise<void> {
    const { signal } = this.#checkSoon;
    const end = (): void => this.#endPause();
    signal.addEventListener('abort', end);
    if (!signal.aborted) await this.#pause(ms, lost);
    signal.removeEventListener('abort', end);
    this.#checkSoon = new AbortController();
  }

  /** Ends early when the connection is lost, or at the close. Keeps no process alive. */
  #pause(ms: number, lost?: Loss): Promise<void> {
    if (this.#closed || lost?.reason !== undefined) return Promise.resolve();
    const pause = new AbortController();
    this.#endPause = () => pause.abort();
    if (lost) lost.onLoss = this.#endPause;
    return sleep(this.#parts.clock, ms, pause.signal, { background: true });
  }
}

/** Whether a pooler gives a connection the same session each time, and lends it to no other in between. Changes nothing. */
async function keepsSession(here: Ask, elsewhere: Ask): Promise<boolean> {
  const first = await pidOf(here);
  for (let round = 0; round < ROUNDS; round += 1) {
    if ((await pidOf(here)) !== first || (await pidOf(elsewhere)) === first) return false;
  }
  return true;
}

async function pidOf(ask: Ask, text = SESSION_TEXT): Promise<unknown> {
  const [row] = await ask(text);
  return row?.['pid'];
}

/** What ended a connection: the first word of it counts. */
class Loss {
  reason: string | undefined;
  onLoss: () => void = () => {};

  tell(reason: string): void {
    if (this.reason !== undefined) return;
    this.reason = reason;
    this.onLoss();
  }
}

function newClient(config: pg.ClientConfig): pg.Client {
  return new pg.Client(config);
}

/** Nothing but listening is done on that connection, so nothing but silence may end its session. */
const LISTEN_SETTINGS = { idle_session_timeout: '0' };

const SESSION_TEXT = 'select pg_backend_pid() as pid';

/** `$1` a channel to which only one connection listens. */
const ECHO_TEXT = `select pg_notify($1, '')::text as sent`;

/** Two statements, which even a pooler gives to one session: the first says which. */
function listenText(command: 'listen' | 'unlisten', channel: string): string {
  return `${SESSION_TEXT}; ${command} "${channel.replaceAll('"', '""')}"`;
}

/** `$1` the channel. Whether this very session listens to it. */
const LISTENING_TEXT =
  'select exists (select from pg_listening_channels() as channel where channel = $1) as listening';
