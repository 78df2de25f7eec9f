/**
 * The default coordinator of the PostgreSQL store, created by `postgres-store.ts`. It delivers wakeups between nodes
 * with `LISTEN` and `NOTIFY`, so no other service is needed. `NOTIFY` must never be sent in a transaction of the app,
 * because the commits of notifying transactions wait for each other.
 */
import { createHash } from 'node:crypto';
import type { Client, ClientConfig } from 'pg';
import type { PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql/statements.js';
import { realTime } from '../../../support/timing/clock.js';
import type { CoordinatorHealth } from '../../../store/nodes/cluster-coordinator.js';
import { forOneNode } from '../../../cluster/cluster-messages.js';
import { BroadcastCoordinator, TRANSPORT_LOG } from '../../../cluster/coordinators/broadcast-coordinator.js';
import {
  ConnectionHealth,
  LISTEN_TIMING,
  type ListenTiming,
} from '../../../cluster/coordinators/connection-health.js';
import { ListenConnection, SHARED_SESSIONS } from './listen-connection.js';

export interface PostgresCoordinatorOptions {
  readonly session: PostgresSession;
  /** The id of this node. Notifications are only sent if a node with a different id is registered. */
  readonly nodeId: string;
  /** True if this process runs a worker. A process without a worker sends wakeups, but never listens. */
  readonly worker: boolean;
  /** Called when the health state of the coordinator changes. */
  readonly onHealth?: (health: CoordinatorHealth) => void;
  readonly timing?: Partial<ListenTiming>;
  readonly createClient?: (config: ClientConfig) => Client;
}

/**
 * Receives wakeups on a dedicated connection, which is opened when the worker starts. A worker sends wakeups on its
 * connection for background work. A process without a worker sends them through the pool that it uses for enqueues.
 */
export class PostgresCoordinator extends BroadcastCoordinator {
  readonly #session: PostgresSession;
  readonly #options: PostgresCoordinatorOptions;
  readonly #channel: string;
  readonly #connection: ListenConnection;
  readonly #health: ConnectionHealth;

  constructor(options: PostgresCoordinatorOptions) {
    super({ maxBytes: PAYLOAD_BYTES });
    const { session } = options;
    this.#session = session;
    this.#options = options;
    session.wakeupOf = this.#wakeupOf;
    this.#channel = channelOf(session.schemaName);
    this.#health = new ConnectionHealth(this[TRANSPORT_LOG], options.onHealth);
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
    return this.#health.health;
  }

  protected override connect(): void {
    if (!this.#options.worker) return;
    this.#health.setHealth({ state: 'connecting' });
    this.#session.engine.onServerChange = () => this.#connection.checkNow();
    this.#connection.start();
  }

  protected override async broadcast(texts: readonly string[]): Promise<void> {
    const parameters = [this.#channel, this.#options.nodeId, texts];
    await (this.#options.worker
      ? this.#session.service(notifyOthers, parameters)
      : this.#session.app(notifyOthers, parameters));
    // Inserts stop sending wakeups after a failed notification. This notification has worked, so let them send again.
    this.#session.wakeupOf = this.#wakeupOf;
  }

  readonly #wakeupOf: PostgresSession['wakeupOf'] = (job) => {
    const { lane, priority } = job;
    const source = this.#options.nodeId;
    const text = this.encodeAlone({ kind: 'wakeup', lane, priority, source, ...forOneNode([job]) });
    return text === undefined ? undefined : [this.#channel, source, text];
  };

  protected override async disconnect(): Promise<void> {
    this.#session.wakeupOf = undefined;
    await this.#connection.close();
    this.#health.setHealth({ state: 'none', detail: 'closed' });
  }

  #up(): void {
    this.#health.up(`listening on channel ${this.#channel}`);
    this.caughtUp();
  }

  #down(reason: string): void {
    const warning =
      `This node is not listening for wakeups on channel ${this.#channel} (${reason}). ` +
      'It finds jobs from other nodes by polling, and keeps trying to listen again.';
    // If the cause is a connection pooler that shares sessions, the store has already logged a warning, so do not log
    // another.
    this.#health.down(reason, reason === SHARED_SESSIONS ? undefined : warning);
  }
}

/**
 * The maximum length of a channel name. PostgreSQL truncates a longer name in LISTEN, and rejects it in `pg_notify`.
 */
const NAME_BYTES = 63;
const PREFIX = 'ratchet:';
const HASH_LENGTH = 8;

/** The maximum size of a `NOTIFY` payload. */
const PAYLOAD_BYTES = 7_999;

/** Returns the name of the channel on which the nodes of one schema send wakeups to each other. */
export function channelOf(schemaName: string): string {
  const name = PREFIX + schemaName;
  if (Buffer.byteLength(name) <= NAME_BYTES) return name;
  const hash = createHash('sha256').update(schemaName).digest('hex').slice(0, HASH_LENGTH);
  // The name is cut by bytes. A character that the cut splits becomes U+FFFD, and is removed below.
  const head = Buffer.from(name)
    .subarray(0, NAME_BYTES - HASH_LENGTH - 1)
    .toString();
  return `${head.replace(/\uFFFD$/, '')}#${hash}`;
}

/**
 * Sends notifications. `$1` is the channel, `$2` the id of the sending node, and `$3` the payloads. Nothing is sent if
 * no other node exists, because a commit with a notification waits for all other such commits.
 */
const notifyOthers: MakeStatement = (schema) => ({
  name: 'ratchet-notify',
  text: `select pg_notify($1, payload)::text as sent from unnest($3::text[]) as payload
          where exists (select from ${schema}.node where id <> $2)`,
});
