/**
 * The default coordinator of the MongoDB store, created by `mongo-store.ts`. Every process inserts its messages into the
 * capped collection `wakeup`, and every worker follows that collection with a tailable cursor. A cursor that fails is
 * never resumed. The worker opens a new one at the end of the collection, and checks the database for what it missed.
 */
import type { Collection } from 'mongodb';
import type { BrokerLink, BrokerSend } from '../../../cluster/brokers/broker.js';
import { Link } from '../../../cluster/brokers/link.js';
import { BroadcastCoordinator } from '../../../cluster/coordinators/broadcast-coordinator.js';
import {
  ConnectionHealth,
  healthToEvents,
  LISTEN_TIMING,
  reasonOf,
  reconnectPace,
} from '../../../cluster/coordinators/connection-health.js';
import type { CoordinatorHealth } from '../../../store/nodes/cluster-coordinator.js';
import { at } from '../../../support/input/shapes.js';
import { redactSecrets } from '../../../support/logging/redact-secrets.js';
import { newId } from '../../../support/randomness.js';
import { realTime, sleep } from '../../../support/timing/clock.js';
import type { Database } from '../database.js';

/** Messages are only hints, so they do not wait for a majority of the members. */
const WRITE_OPTIONS = { writeConcern: { w: 1 } } as const;
/** How long the server keeps one request of the cursor waiting for a message. */
const MAX_AWAIT_MS = 10_000;

interface WakeupDocument {
  readonly _id: string;
  /** Absent in the document that marks where a new cursor begins. */
  readonly text?: string;
}

export class MongoCoordinator extends BroadcastCoordinator {
  readonly #wakeups: Collection<WakeupDocument>;
  readonly #health: ConnectionHealth;
  readonly #closed = new AbortController();
  #link: Link | undefined;

  /** @param whenOpen - Resolves after the migrations. An earlier insert would create a collection that is not capped. */
  constructor(
    private readonly database: Database,
    private readonly whenOpen: Promise<void>,
    private readonly timing = LISTEN_TIMING,
  ) {
    super();
    this.#wakeups = database.collection('wakeup');
    this.#health = new ConnectionHealth(healthToEvents(database.context.events));
  }

  override health(): CoordinatorHealth {
    return this.#health.health;
  }

  protected override connect(): void {
    if (this.database.context.worker === false) return;
    if (this.database.client.options.maxPoolSize === 1) {
      const reason = 'maxPoolSize is 1, and listening would occupy that connection';
      this.#health.down(reason, this.#warning(reason, '. Raise maxPoolSize.'));
      return;
    }
    this.#health.setHealth({ state: 'connecting' });
    void this.whenOpen.then(() => this.#run());
  }

  protected override async broadcast(texts: readonly string[]): Promise<void> {
    await this.whenOpen;
    const documents = texts.map((text) => ({ _id: newId(), text }));
    const use = this.database.context.worker === false ? 'app' : 'service';
    await this.database.request(
      use,
      () => this.#wakeups.insertMany(documents, WRITE_OPTIONS),
      this.timing.replyMs,
    );
  }

  protected override async disconnect(): Promise<void> {
    this.#closed.abort();
    this.#health.setHealth({ state: 'none', detail: 'closed' });
    await this.#link?.close();
  }

  async #run(): Promise<void> {
    const { signal } = this.#closed;
    const waitAfter = reconnectPace(this.timing);
    while (!signal.aborted) {
      const startedMs = realTime.monotonicMs();
      await this.#listen();
      await sleep(realTime, waitAfter(realTime.monotonicMs() - startedMs), signal, { background: true });
    }
  }

  /** Returns when the cursor is lost. Test messages reveal a cursor that is silent, such as one on a former primary. */
  async #listen(): Promise<void> {
    const channel = this.database.nameOf('wakeup');
    const link = new Link({ channel, timeoutMs: this.timing.replyMs, onText: (text) => this.receive(text) });
    this.#link = link;
    try {
      await link.open({ name: 'MongoDB', open: () => this.#openCursor(link) });
      await link.ping();
      this.#closed.signal.throwIfAborted();
      this.#health.up(`listening on the collection ${channel}`);
      this.caughtUp();
      for (;;) {
        await link.wait(this.timing.probeEveryMs);
        await link.ping();
      }
    } catch (error) {
      const reason = redactSecrets(reasonOf(error));
      if (!this.#closed.signal.aborted)
        this.#health.down(reason, this.#warning(reason, ', and keeps trying to listen again.'));
    }
    await link.close();
  }

  /** A first, empty message separates old messages from new ones without a clock. It also keeps the collection from being empty, which would end the cursor. */
  async #openCursor(link: BrokerLink): Promise<BrokerSend> {
    const { client } = this.database;
    const startId = newId();
    await this.database.request('service', () => this.#wakeups.insertOne({ _id: startId }, WRITE_OPTIONS));
    // The wait must end before the client's limit for a silent socket. A limit of 0 means none.
    const limitMs = Math.ceil(client.options.socketTimeoutMS / 2) || Infinity;
    const cursor = this.#wakeups.find(
      {},
      {
        tailable: true,
        awaitData: true,
        maxAwaitTimeMS: Math.min(MAX_AWAIT_MS, limitMs),
        batchSize: 100_000,
        readConcern: { level: 'local' },
      },
    );
    link.onClose(() => cursor.close());
    // The cursor reports a broken connection only after the driver has tried to kill the cursor, which waits for the server.
    const onCleared = ({ address }: { address: string }): void => {
      if (address === at(cursor, 'server', 'description', 'address'))
        link.lose(`the connection to ${address} was lost`);
    };
    client.on('connectionPoolCleared', onCleared);
    link.onClose(() => client.off('connectionPoolCleared', onCleared));
    const follow = async (): Promise<void> => {
      let isNew = false;
      while (!cursor.closed) {
        const { _id, text } = (await cursor.tryNext()) ?? {};
        if (isNew && text !== undefined) link.receive(text);
        isNew ||= _id === startId;
      }
    };
    follow().then(link.lose, link.lose);
    return (text) => this.#wakeups.insertOne({ _id: newId(), text }, WRITE_OPTIONS);
  }

  #warning(reason: string, ending: string): string {
    return (
      `This node is not listening for wakeups on the collection ${this.database.nameOf('wakeup')} (${reason}). ` +
      `It finds jobs from other nodes by polling${ending}`
    );
  }
}
