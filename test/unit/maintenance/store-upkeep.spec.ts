/** Tests how a worker uses the optional methods of a store, and that it also runs without them. */
import { afterEach, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { degradations } from '../../../lib/health/health-rules.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { type StoreConnection } from '../../../lib/store/store.js';
import { SystemClock } from '../../../lib/support/timing/clock.js';
import { testLogger } from '../../support/test-logger.js';
import { MainThreadBeater } from '../../../lib/worker/heartbeat/beater.js';
import { createBeater } from '../../../lib/worker/heartbeat/worker-thread-beater.js';
import { captureLogs, createEngineNode, type EngineNode } from '../../support/engine-node.js';
import { createTestStore, type TestStore } from '../../support/test-store.js';
import { workerSupportOf } from '../../../lib/stores/postgres/postgres-store.js';

let logs: ReturnType<typeof captureLogs>;

beforeEach(() => {
  logs = captureLogs();
});

describe('a worker on a store without partitions', () => {
  let store: TestStore;
  let connection: StoreConnection;
  let node: EngineNode;

  beforeEach(async () => {
    store = await createTestStore('memory');
    connection = await store.open();
    node = createEngineNode(connection, { handlers: { work: () => {} } });
  });
  afterEach(async () => {
    await node.runtime.close();
    await store.drop();
  });

  const taskDone = (name: string): Promise<unknown> =>
    node.events.next('maintenance', ({ task, outcome }) => task === name && outcome === 'done');

  it('is healthy, and logs its retention without partitions', async () => {
    const deleted = { deadLettersDeleted: 2, payloadsDeleted: 1, idempotencyKeysDeleted: 0 };
    jest.spyOn(connection.jobs, 'retain').mockResolvedValue(deleted);
    await Promise.all([taskDone('ratchet:retention'), node.runtime.start()]);
    const lines = logs.map(({ line }) => line);
    expect(lines).toContain('Retention deleted 2 dead letters and 1 payload.');
    expect(lines.join()).not.toContain('partition');
    expect(node.runtime.snapshot()).not.toHaveProperty('partitions');
    expect(degradations(node.runtime.snapshot())).toEqual([]);
  });

  it('runs jobs when the queue has only its required methods', async () => {
    const optional = ['probe', 'watchFailovers'];
    Object.assign(connection.queue, Object.fromEntries(optional.map((name) => [name, undefined])));
    await node.runtime.start();
    await Promise.all([node.count('settled', 2), node.enqueue({}, {})]);
    expect(logs.filter(({ level }) => level === 'warn' || level === 'error')).toEqual([]);
  });

  it("runs the store's own task under the lease of its name", async () => {
    const work = jest.fn(async () => {});
    connection.upkeep = () => ({ tasks: [{ name: 'compaction', everyMs: 60_000, work }] });
    const tryLock = jest.spyOn(connection.locks, 'tryLock');
    await Promise.all([taskDone('compaction'), node.runtime.start()]);
    expect(work).toHaveBeenCalledTimes(1);
    expect(tryLock.mock.calls.map(([name]) => name)).toContain('compaction');
  });

  it('lets the store repair the cause of an error, and then records the outcome', async () => {
    const { queue } = connection;
    const exchange = queue.exchange.bind(queue);
    const fault = new StoreError('unavailable', 'no room', undefined);
    let isRepaired = false;
    queue.exchange = (request) =>
      request.settle.length > 0 && !isRepaired ? Promise.reject(fault) : exchange(request);
    connection.repairFor = (error) =>
      error === fault ? { name: 'room', run: async () => (isRepaired = true) } : undefined;
    await node.runtime.start();
    const [, [id]] = await Promise.all([node.count('settled', 1), node.enqueue({})]);
    expect(await connection.jobs.get(id!)).toMatchObject({ status: 'succeeded', executions: 1 });
  });
});

describe("the PostgreSQL store's support for a worker", () => {
  const supportOn = (methods: object) =>
    workerSupportOf(methods as Parameters<typeof workerSupportOf>[0], testLogger()) as StoreConnection;

  it('has ensurePartitions called every hour, and when a partition is missing', async () => {
    const ensurePartitions = jest.fn(async (days: number) => days);
    const connection = supportOn({ ensurePartitions });
    const upkeep = connection.upkeep!(new SystemClock(), console);
    expect(upkeep.tasks).toMatchObject([{ name: 'ratchet:partitions', everyMs: 3_600_000 }]);
    await upkeep.tasks[0]!.work(new AbortController().signal);
    expect(upkeep.report!()).toMatchObject({ partitions: { daysAhead: 14 } });
    await connection.repairFor!(new StoreError('missing_partition', 'no partition', undefined))!.run();
    expect(ensurePartitions.mock.calls).toEqual([[14], [14]]);
    expect(connection.repairFor!(new StoreError('unavailable', 'away', undefined))).toBeUndefined();
  });

  it.each([
    ['silently when the store offers no thread', {} as StoreConnection, []],
    [
      'with a warning when its beatProgram returns undefined',
      supportOn({ beatProgram: async () => undefined }),
      [
        expect.stringMatching(
          /^The heartbeat cannot run in a worker thread: the connection settings contain functions.*Heartbeats are sent from the main/,
        ),
      ],
    ],
  ])('sends heartbeats from the main thread, %s', async (_how, connection, lines) => {
    expect(await createBeater(connection, new SystemClock(), 1_000, testLogger())).toBeInstanceOf(
      MainThreadBeater,
    );
    expect(logs.map(({ line }) => line)).toEqual(lines);
  });
});
