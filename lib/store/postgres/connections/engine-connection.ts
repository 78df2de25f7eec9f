import pg from 'pg';
import { type Writable } from 'node:stream';
import { StoreClosedError } from '../../../errors/store-errors.js';
import { Waiters } from '../../../timing/waits.js';
import { type Row, type Statement } from '../../sql-client.js';
import { StoreError } from '../../store-fault.js';
import { toConnectError, toStoreError } from './classify-fault.js';
import { PINNED, pinnedOptions, STATEMENT_GUARD_MS } from './pinned-settings.js';
import { plainRows, plainTypes } from './plain-rows.js';
import { meetSession, refusesOptions, type ServerSession } from './server-session.js';
import { destroySocket, guarded, within } from './sockets.js';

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
}

export interface Call {
  readonly statement: Statement;
  readonly parameters: readonly unknown[];
}

/**
 * The statements of one request. Several are one transaction, and allowed only where the connection is `pipelined`: sent one after
 * the other they would leave it open, with its locks, when the process freezes.
 */
export type Calls = (pipelined: boolean) => readonly Call[];

const BEGIN: Call = { statement: { text: 'begin' }, parameters: [] };
const COMMIT: Call = { statement: { text: 'commit' }, parameters: [] };

interface Link {
  readonly client: pg.Client;
  readonly session: ServerSession;
  readonly pipelined: boolean;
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

  whenFree(): Promise<void> {
    return this.#free.wait(this.load === 0);
  }

  /** @throws StoreError with its kind; `unavailable` when no connection could be made, so nothing was sent. */
  query(statement: Statement, parameters: readonly unknown[] = []): Promise<Row[]> {
    return this.send(() => [{ statement, parameters }]);
  }

  /** As {@link EngineConnection.query}; the rows are those of the last call. */
  send(calls: Calls, guardMs = this.#options.guardMs ?? STATEMENT_GUARD_MS): Promise<Row[]> {
    return new Promise((resolve, reject) => {
      if (this.#requests.push({ calls, guardMs, resolve, reject }) === 1) void this.#work();
    });
  }

  /** Refuses new statements, waits a moment for the running one, then closes. Idempotent and bounded. */
  async close(): Promise<void> {
    this.#closed = true;
    destroySocket(this.#connecting);
    await within(CLOSE_TIMEOUT_MS, this.whenFree());
    const client = this.#link?.client;
    this.#link = undefined;
    if (!client) return;
    const ended = await within(
      CLOSE_TIMEOUT_MS,
      client.end().catch(() => undefined),
    );
    if (!ended) destroySocket(client);
  }

  /** Runs while there are requests. Never rejects. */
  async #work(): Promise<void> {
    const requests = this.#requests;
    while (requests.length > 0) {
      let link: Link;
      try {
        if (this.#closed) throw new StoreClosedError();
        // Also lets the other requests of this moment arrive.
        link = await (this.#link ?? this.#connect());
      } catch (error) {
        for (const { reject } of requests.splice(0, this.#options.pipeline ? Infinity : 1)) reject(error);
        continue;
      }
      for (const { request, reply } of flush(link, requests.slice(0, link.pipelined ? Infinity : 1))) {
        try {
          request.resolve(await guarded(link.client, request.guardMs, reply));
        } catch (error) {
          const fault = toStoreError(error);
          if (!fault.refused || DISCARD_AFTER.has(fault.sourceCode ?? '')) this.#discard(link.client);
          request.reject(fault);
        }
        requests.shift();
      }
    }
    this.#free.tell();
  }

  async #connect(): Promise<Link> {
    try {
      return (this.#link = await this.#open(this.#startUpOptions));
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
    client.on('error', () => this.#forget(client));
    client.on('end', () => this.#forget(client));
    this.#connecting = client;
    try {
      await client.connect();
      const session = await guarded(client, CONNECT_TIMEOUT_MS, meetSession(client, PINNED));
      if (session.pooled) this.#options.onPooler?.();
      // An older pg knows no such setting.
      return { client, session, pipelined: 'pipeline' in client && client.pipeline && !session.pooled };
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
