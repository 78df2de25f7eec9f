/** The `Store` in memory. It keeps the data of each schema, and gives every app its own session and parts. */
import { type Store, type StoreConnection, type StoreContext } from '../../store/store.js';
import { type Clock } from '../../support/timing/clock.js';
import { MemoryActionLog } from './memory-action-log.js';
import { MemoryBuckets } from './memory-buckets.js';
import { MemoryCoordinator } from './memory-coordinator.js';
import { MemoryJobRecords } from './memory-job-records.js';
import { MemoryLocks } from './memory-locks.js';
import { MemoryNodes } from './memory-nodes.js';
import { MemoryQueue } from './memory-queue.js';
import { MemoryData, MemorySession } from './memory-session.js';

/** Fake timers replace `Date` later. The store's clock must go on under them, like that of a database. */
const realNowMs = Date.now;

export class MemoryStore implements Store {
  readonly #schemas = new Map<string, MemoryData>();

  constructor(private readonly clock: Pick<Clock, 'now'> = { now: () => new Date(realNowMs()) }) {}

  connect(context: StoreContext): StoreConnection {
    const data = this.#schemas.get(context.schema) ?? new MemoryData();
    this.#schemas.set(context.schema, data);
    const session = new MemorySession(data, this.clock, context);
    return {
      name: 'memory',
      jobs: new MemoryJobRecords(session),
      queue: new MemoryQueue(session),
      nodes: new MemoryNodes(session),
      actions: new MemoryActionLog(session),
      locks: new MemoryLocks(session),
      buckets: new MemoryBuckets(session),
      open: () => Promise.resolve(),
      close: () => session.close(),
      coordinator: () => new MemoryCoordinator(data.listeners),
    };
  }
}
