/**
 * Implements `Store` in memory, for `memoryStore()` and the test kit. The store keeps the data of each schema, and
 * gives each app that connects its own session.
 */
import { randomUUID } from 'node:crypto';
import type { Store, StoreConnection, StoreContext } from '../../store/store.js';
import { type Clock, unfakedWallClockMs } from '../../support/timing/clock.js';
import { MemoryLimits } from './limits/memory-limits.js';
import { MemoryActionLog } from './memory-action-log.js';
import { MemoryArchive } from './memory-archive.js';
import { MemoryDataKeys } from './memory-data-keys.js';
import { MemoryBuckets } from './memory-buckets.js';
import { MemoryCoordinator } from './memory-coordinator.js';
import { MemoryJobRecords } from './memory-job-records.js';
import { MemoryLocks } from './memory-locks.js';
import { MemoryNodes } from './memory-nodes.js';
import { MemoryQueue } from './memory-queue.js';
import { MemoryReasons } from './memory-reasons.js';
import { MemoryData, MemorySession } from './memory-session.js';
import { memoryStreams } from './memory-streams.js';
import { MemoryStatistics } from './memory-statistics.js';
import { memoryTestSupport } from './memory-test-support.js';
import { MemorySchedules } from './schedules/memory-schedules.js';
import { MemorySteps } from './steps/memory-steps.js';
import { MemoryWaitGraph } from './steps/memory-wait-graph.js';

export class MemoryStore implements Store {
  readonly #schemas = new Map<string, MemoryData>();
  readonly #id = randomUUID();

  /**
   * @param options - The test kit passes `isRealTime: false`, because its clock only moves when the test says so.
   * Requests then do not wait for a tick of the event loop, and step durations are recorded as 0.
   */
  constructor(
    private readonly clock: Pick<Clock, 'now'> = { now: () => new Date(unfakedWallClockMs()) },
    private readonly options = { isRealTime: true },
  ) {}

  connect(context: StoreContext): StoreConnection {
    const data = this.#schemas.get(context.schema) ?? new MemoryData();
    this.#schemas.set(context.schema, data);
    const session = new MemorySession(data, this.clock, context, this.options.isRealTime);
    const jobs = new MemoryJobRecords(session);
    const limits = new MemoryLimits(session);
    const waitGraph = new MemoryWaitGraph(session);
    const statistics = new MemoryStatistics(session, jobs);
    return {
      name: 'memory',
      jobs,
      queue: new MemoryQueue(session),
      nodes: new MemoryNodes(session),
      actions: new MemoryActionLog(session),
      dataKeys: new MemoryDataKeys(session),
      archive: new MemoryArchive(session),
      locks: new MemoryLocks(session),
      buckets: new MemoryBuckets(session),
      schedules: new MemorySchedules(session),
      limits,
      steps: new MemorySteps(session),
      streams: memoryStreams(session),
      waitGraph,
      statistics,
      tallies: statistics,
      reasons: new MemoryReasons(session, waitGraph, limits),
      testing: memoryTestSupport(session),
      location: () => Promise.resolve(`${this.#id} ${context.schema}`),
      open: () => Promise.resolve(),
      close: () => session.close(),
      coordinator: () => new MemoryCoordinator(data.listeners),
    };
  }
}
