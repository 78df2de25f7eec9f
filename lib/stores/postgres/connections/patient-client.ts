import pg from 'pg';
import { StoreClosedError } from '../../../errors/store-errors.js';
import { realTime, within } from '../../../support/timing/clock.js';
import { toConnectError, toStoreError } from './classify-fault.js';
import { cancelStatement, destroySocket, guarded, plainTypes } from './driver.js';
import { meetSession, type ServerSession } from './server-session.js';

/** A retirement that waits behind a reader for longer is finished by the next round. */
const PATIENCE_MS = 5 * 60_000;
const SETTINGS = { lock_timeout: '0', statement_timeout: String(PATIENCE_MS) };
const CLOSE_TIMEOUT_MS = 2_000;

export interface PatientClientLimits {
  /** For everything until the first statement. @defaultValue `15_000` */
  readonly connectMs?: number;
  /** For the reply to one statement: longer than the server lets it run. @defaultValue `330_000` */
  readonly replyMs?: number;
}

/**
 * A short-lived connection for what must not run under the engine's lock timeout: `DETACH … CONCURRENTLY` waits for
 * every reader. It waits for the server only, and no longer than its limits: one that has gone silent ends the work.
 * `abandon` cuts it off for good.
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
    this.#replyMs = limits.replyMs ?? PATIENCE_MS + 30_000;
  }

  /** Runs `work` with a function that sends one statement, which commits by itself. */
  async use(work: (send: (text: string) => Promise<void>) => Promise<void>): Promise<void> {
    const client = new pg.Client({
      ...(await this.#config()),
      types: plainTypes,
      application_name: 'ratchet/retention',
      keepAlive: true,
    });
    client.on('error', () => undefined);
    if (this.#abandoned) throw new StoreClosedError();
    this.#client = client;
    try {
      const session = await guarded(client, this.#connectMs, this.#open(client));
      await work(async (text) => {
        await guarded(client, this.#replyMs, send(client, session, text)).catch((error: unknown) => {
          throw toStoreError(error);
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
      return await meetSession(client, SETTINGS);
    } catch (error) {
      throw toConnectError(error);
    }
  }
}

/**
 * Behind a pooler settings need a transaction, which `CONCURRENTLY` refuses. It runs under the role's own limits and is canceled at
 * ours; the next round finishes what either cuts short.
 */
async function send(client: pg.Client, session: ServerSession, text: string): Promise<unknown> {
  if (!session.pooled || !/ concurrently;?$/.test(text)) return session.query({ text });
  const reply = client.query(text);
  if (!(await within(realTime, PATIENCE_MS, reply))) await cancelStatement(client);
  return reply;
}
