/**
 * A short-lived connection without a lock timeout. `history/retention.ts` uses it to remove old history partitions,
 * because `DETACH … CONCURRENTLY` waits for every reader and would exceed the lock timeout of the engine's connections.
 * Such a wait for transactions blocks nobody. A statement that also takes an exclusive lock needs `mustGiveWay`, or its own lock timeout.
 */
import pg from 'pg';
import { ratchetError } from '../../../errors/catalogue.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { realTime, within } from '../../../support/timing/clock.js';
import { toConnectError, toStoreError } from './classify-fault.js';
import { cancelStatement, destroySocket, guarded, NO_TRANSACTION_TIMEOUT, plainTypes } from './driver.js';
import { meetSession, type ServerSession } from './server-session.js';

/**
 * The maximum time for one statement. Removing a partition can take longer if another query is still reading it. The
 * next hourly cleanup of old history then finishes the removal.
 */
const STATEMENT_TIMEOUT_MS = 5 * 60_000;
const SETTINGS = { lock_timeout: '0', statement_timeout: String(STATEMENT_TIMEOUT_MS) };
const CLOSE_TIMEOUT_MS = 2_000;
const GIVE_WAY_CHECK_MS = 250;
const MAX_CHECK_MS = 1_000;
const TABLE_IN_USE = 'STORE_FAULT: Another session, such as a backup, is using the table.';

/** Sends a statement. While the statement runs, `mustGiveWay` is called again and again, and can cancel the statement. */
type Send = (text: string, mustGiveWay?: () => Promise<boolean>) => Promise<void>;

export interface PatientClientLimits {
  /**
   * The time limit for connecting and setting up the session, in milliseconds.
   *
   * @defaultValue `15_000`
   */
  readonly connectMs?: number;
  /**
   * The time limit for the reply to one statement, in milliseconds. It must be longer than the server's statement
   * timeout.
   *
   * @defaultValue `330_000`
   */
  readonly replyMs?: number;
}

/**
 * Runs statements that may wait a long time for locks. Every wait still has a limit, so the work fails if the server
 * stops responding. `abandon` closes the connection, and makes all later calls fail.
 */
export class PatientClient {
  readonly #config: () => Promise<pg.ClientConfig>;
  readonly #connectMs: number;
  readonly #replyMs: number;
  #client: pg.Client | undefined;
  #abandoned = false;

  constructor(config: () => Promise<pg.ClientConfig>, limits: PatientClientLimits = {}) {
    this.#config = config;
    this.#connectMs = limits.connectMs ?? 15_000;
    this.#replyMs = limits.replyMs ?? STATEMENT_TIMEOUT_MS + 30_000;
  }

  /**
   * Opens a connection, runs `work`, and closes the connection. Each statement that `work` passes to `send` commits on
   * its own.
   */
  async use(work: (send: Send) => Promise<void>): Promise<void> {
    const client = new pg.Client({
      ...(await this.#config()),
      types: plainTypes,
      application_name: 'ratchet/retention',
      keepAlive: true,
    });
    client.on('error', () => undefined);
    if (this.#abandoned) throw ratchetError('STORE_CLOSED');
    this.#client = client;
    try {
      const session = await guarded(client, this.#connectMs, this.#open(client));
      await work(async (text, mustGiveWay) => {
        const reply = guarded(client, this.#replyMs, send(client, session, text));
        const gaveWay = mustGiveWay && (await giveWay(client, reply, mustGiveWay));
        await reply.catch((cause: unknown) => {
          throw gaveWay
            ? new StoreError('unavailable', TABLE_IN_USE, undefined, { cause })
            : toStoreError(cause);
        });
      });
    } finally {
      this.#client = undefined;
      const ended = await within(realTime, CLOSE_TIMEOUT_MS, client.end());
      if (!ended) destroySocket(client);
    }
  }

  abandon(): void {
    this.#abandoned = true;
    destroySocket(this.#client);
  }

  async #open(client: pg.Client): Promise<ServerSession> {
    try {
      await client.connect();
      const session = await meetSession(client, SETTINGS);
      if (!session.pooled) await client.query(NO_TRANSACTION_TIMEOUT, [false]);
      return session;
    } catch (error) {
      throw toConnectError(error);
    }
  }
}

/** Waits for the reply, and returns true if the statement was canceled. A check that fails or hangs cancels it too. */
async function giveWay(
  client: pg.Client,
  reply: Promise<unknown>,
  mustGiveWay: () => Promise<boolean>,
): Promise<boolean> {
  while (!(await within(realTime, GIVE_WAY_CHECK_MS, reply))) {
    const check = mustGiveWay().catch(() => true);
    if ((await within(realTime, MAX_CHECK_MS, check)) && !(await check)) continue;
    await cancelStatement(client);
    return true;
  }
  return false;
}

/**
 * Sends one statement. Behind a pooler, `SETTINGS` can only be applied inside a transaction, and `CONCURRENTLY` cannot
 * run in a transaction. Such a statement therefore runs with the timeouts of the database role, and is canceled after
 * `STATEMENT_TIMEOUT_MS`. If a timeout or the cancel interrupts the statement, the next run of retention finishes the
 * work. The same applies to `VACUUM`, and to a script that begins with its own settings.
 */
async function send(client: pg.Client, session: ServerSession, text: string): Promise<unknown> {
  if (!session.pooled || !/^(vacuum|set local) | concurrently;?$/.test(text)) return session.query({ text });
  const reply = client.query(text);
  if (!(await within(realTime, STATEMENT_TIMEOUT_MS, reply))) await cancelStatement(client);
  return reply;
}
