/**
 * The default coordinator of the MongoDB store, created by `mongo-store.ts`. Every process inserts its messages into the
 * capped collection `wakeup`, and every worker follows that collection with a tailable cursor. A cursor that fails is
 * never resumed. The worker opens a new one at the end of the collection, and checks the database for what it missed.
 */
import type { Collection, MongoClient } from 'mongodb';
import type { BrokerLink, BrokerSend } from '../../../cluster/brokers/broker.js';
import { Link } from '../../../cluster/brokers/link.js';
import { BroadcastCoordinator, TRANSPORT_LOG } from '../../../cluster/coordinators/broadcast-coordinator.js';
import {
  ConnectionHealth,
  healthToEvents,
  LISTEN_TIMING,
  reasonOf,
  reconnectPace,
} from '../../../cluster/coordinators/connection-health.js';
import type { CoordinatorHealth } from '../../../store/nodes/cluster-coordinator.js';
import { at } from '../../../support/input/shapes.js';
import { newId } from '../../../support/randomness.js';
import { realTime, sleep } from '../../../support/timing/clock.js';
import { COLLECTIONS } from '../collections.js';
import type { Database } from '../database.js';

/** Messages are only hints, so they do not wait for a majority of the members. */
const WRITE_OPTIONS = { writeConcern: { w: 1 } } as const;
/** How long the server keeps one request of the cursor waiting for a message. */
const MAX_AWAIT_MS = 10_000;
/** A sender checks the cap of the collection after this many messages, because perhaps no worker listens. */
const MESSAGES_PER_CAP_CHECK = 1_000;
/** The coordinators whose cursors each occupy a connection of a client. Named instances can share a client. */
const listenersByClient = new WeakMap<MongoClient, Set<MongoCoordinator>>();

interface WakeupDocument {
  readonly _id: string;
  /** Absent in the document that marks where a new cursor begins. */
  readonly text?: string;
}

export class MongoCoordinator extends BroadcastCoordinator {
  readonly #wakeups: Collection<WakeupDocument>;
  readonly #health: ConnectionHealth;
  readonly #closed = new AbortController();
  readonly #listeners: Set<MongoCoordinator>;
  #link: Link | undefined;
  #uncheckedCount = 0;

  /** @param whenOpen - Resolves after the migrations. An earlier insert would create a collection that is not capped. */
  constructor(
    private readonly database: Database,
    private readonly whenOpen: Promise<void>,
    private readonly timing = LISTEN_TIMING,
  ) {
    super();
    this.#wakeups = database.collection('wakeup');
    this.#health = new ConnectionHealth(this[TRANSPORT_LOG], healthToEvents(database.context.events));
    this.#listeners = listenersByClient.get(database.client) ?? new Set();
    listenersByClient.set(database.client, this.#listeners);
  }

  /** False if a cursor would leave no connection of the pool for queries. */
  get mayListen(): boolean {
    const poolSize = this.database.client.options.maxPoolSize || Infinity;
    return this.#listeners.has(this) || this.#listeners.size + 1 < poolSize;
  }

  override health(): CoordinatorHealth {
    return this.#health.health;
  }

  protected override connect(): void {
    if (this.database.context.worker === false) return;
    if (!this.mayListen) {
      const { maxPoolSize } = this.database.client.options;
      const reason = `maxPoolSize is ${maxPoolSize}, and listening would occupy the last free connection`;
      this.#health.down(reason, this.#warning(reason, '. Raise maxPoolSize.'));
      return;
    }
    this.#listeners.add(this);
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
    this.#uncheckedCount += texts.length;
    if (this.#uncheckedCount < MESSAGES_PER_CAP_CHECK) return;
    this.#uncheckedCount = 0;
    // The messages were sent, so a failure is left to the next check.
    await this.database.request(use, () => this.#restoreCap(), this.timing.replyMs).catch(() => undefined);
  }

  protected override async disconnect(): Promise<void> {
    this.#closed.abort();
    this.#health.setHealth({ state: 'none', detail: 'closed' });
    this.#listeners.delete(this);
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
      const reason = reasonOf(error);
      if (!this.#closed.signal.aborted)
        this.#health.down(reason, this.#warning(reason, ', and keeps trying to listen again.'));
    }
    await link.close();
  }

  /** A first, empty message separates old messages from new ones without a clock. It also keeps the collection from being empty, which would end the cursor. */
  async #openCursor(link: BrokerLink): Promise<BrokerSend> {
    const { client } = this.database;
    const startId = newId();
    await this.database.request('service', async () => {
      await this.#restoreCap();
      await this.#wakeups.insertOne({ _id: startId }, WRITE_OPTIONS);
    });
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

  /** A rename replaces the collection at once. After a drop, the next message of any process would create it without a cap again. */
  async #restoreCap(): Promise<void> {
    // A missing collection comes back through the next insert, and gets its cap at the next check.
    if (await this.#wakeups.isCapped().catch(() => true)) return;
    const name = this.database.nameOf('wakeup');
    const capped = await this.database.db.createCollection(`${name}_new`, { ...COLLECTIONS.wakeup.options });
    await capped.rename(name, { dropTarget: true });
  }

  #warning(reason: string, ending: string): string {
    return (
      `This node is not listening for wakeups on the collection ${this.database.nameOf('wakeup')} (${reason}). ` +
      `It finds jobs from other nodes by polling${ending}`
    );
  }
}
