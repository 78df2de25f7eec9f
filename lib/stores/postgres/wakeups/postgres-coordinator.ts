import { createHash } from 'node:crypto';
import type { Client, ClientConfig } from 'pg';
import { redactSecrets } from '../../../support/logging/redact-secrets.js';
import type { PostgresJobStore } from '../postgres-job-store.js';
import type { PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql.js';
import { realTime } from '../../../support/timing/clock.js';
import type { CoordinatorHealth } from '../../../store/cluster-coordinator.js';
import { BroadcastCoordinator } from '../../../cluster/coordinators/broadcast-coordinator.js';
import { Hearing, LISTEN_TIMING, type ListenTiming } from '../../../cluster/coordinators/hearing.js';
import { ListenConnection, SHARED_SESSIONS } from './listen-connection.js';

export interface PostgresCoordinatorOptions {
  readonly store: PostgresJobStore;
  /** Others are told only where there is a node beside this one. */
  readonly nodeId: string;
  /** A process without a worker tells, but never listens. */
  readonly worker: boolean;
  /** Called when the state changes. */
  readonly onHealth?: (health: CoordinatorHealth) => void;
  readonly timing?: Partial<ListenTiming>;
  readonly createClient?: (config: ClientConfig) => Client;
}

/**
 * `LISTEN` and `NOTIFY`: no service beside the database. Listens on a connection of its own, opened when the engine begins; tells
 * on the service connection, outside any transaction (a process without a worker: on the application's side). A notification
 * within the writers' transactions would make their commits wait for each other.
 */
export class PostgresCoordinator extends BroadcastCoordinator {
  readonly #session: PostgresSession;
  readonly #options: PostgresCoordinatorOptions;
  readonly #channel: string;
  readonly #connection: ListenConnection;
  readonly #hearing: Hearing;

  constructor(options: PostgresCoordinatorOptions) {
    super({ maxBytes: PAYLOAD_BYTES });
    const { session } = options.store;
    this.#session = session;
    this.#options = options;
    this.#channel = channelOf(session.schemaName);
    this.#hearing = new Hearing(options.onHealth);
    this.#connection = new ListenConnection({
      config: session.engineConfig,
      applicationName: `ratchet/${options.nodeId}`,
      channel: this.#channel,
      clock: realTime,
      timing: { ...LISTEN_TIMING, ...options.timing },
      onPayload: (payload) => this.receive(payload),
      elsewhere: (text, parameters) => session.engine.service.query({ text }, parameters),
      primary: () => session.engine.primary,
      onUp: () => this.#up(),
      onDown: (reason) => this.#down(reason),
      createClient: options.createClient,
    });
  }

  override health(): CoordinatorHealth {
    return this.#hearing.health;
  }

  protected override connect(): void {
    if (!this.#options.worker) return;
    this.#hearing.turn({ state: 'connecting' });
    this.#session.engine.onServerChange = () => this.#connection.checkNow();
    this.#connection.start();
  }

  protected override async broadcast(texts: readonly string[]): Promise<void> {
    const parameters = [this.#channel, this.#options.nodeId, texts];
    await (this.#options.worker
      ? this.#session.service(notifyOthers, parameters)
      : this.#session.app(notifyOthers, parameters));
  }

  protected override async disconnect(): Promise<void> {
    await this.#connection.close();
    this.#hearing.turn({ state: 'none', detail: 'closed' });
  }

  #up(): void {
    this.#hearing.up(`listening on channel ${this.#channel}`);
    this.caughtUp();
  }

  #down(reason: string): void {
    const warning = `not listening on channel ${this.#channel} (${redactSecrets(reason)}): work of other nodes is found by polling; trying again`;
    // Of the pooler the store has warned.
    this.#hearing.down(reason, reason === SHARED_SESSIONS ? undefined : warning);
  }
}

/** PostgreSQL cuts longer names, and refuses to notify them. */
const NAME_BYTES = 63;
const PREFIX = 'ratchet:';
const HASH_LENGTH = 8;

/** `NOTIFY` takes no longer payload. */
const PAYLOAD_BYTES = 7_999;

/** The channel on which the nodes of a schema tell each other of work. */
export function channelOf(schemaName: string): string {
  const name = PREFIX + schemaName;
  if (Buffer.byteLength(name) <= NAME_BYTES) return name;
  const hash = createHash('sha256').update(schemaName).digest('hex').slice(0, HASH_LENGTH);
  // Cut by bytes, and without the rest of a character that was cut in two.
  const head = Buffer.from(name)
    .subarray(0, NAME_BYTES - HASH_LENGTH - 1)
    .toString();
  return `${head.replace(/\uFFFD$/, '')}#${hash}`;
}

/**
 * `$1` the channel, the node that speaks, the payloads. Costs nothing where there is nobody else: a commit that notifies waits for
 * all others that do.
 */
const notifyOthers: MakeStatement = (schema) => ({
  name: 'ratchet-notify',
  text: `select pg_notify($1, payload)::text as sent from unnest($3::text[]) as payload
          where exists (select from ${schema}.node where id <> $2)`,
});
