import { describe, expect, it } from '@jest/globals';
import { Maintenance } from '../../../lib/worker/maintenance/maintenance.js';
import { PartitionUpkeep } from '../../../lib/stores/postgres/history/partition-upkeep.js';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { type RetentionReport, type RetentionRequest } from '../../../lib/store/upkeep/upkeep.js';
import { type LockStore } from '../../../lib/store/locks/lock-store.js';
import { FakeClock } from '../../support/fake-clock.js';
import { testLogger } from '../../support/test-logger.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { idleSweeps } from '../../support/idle-sweeps.js';

const RETENTION: RetentionRequest = {
  historyMs: 86_400_000,
  historyBytes: 5_000_000,
  executionMs: 86_400_000,
  deadLetterMs: 86_400_000,
};
const NOTHING: RetentionReport = {
  partitionsDropped: [],
  droppedForSize: [],
  deadLettersDeleted: 0,
  payloadsDeleted: 0,
  idempotencyKeysDeleted: 0,
  refused: [],
};

/** Maintenance over a store of which only the retention answers anything. */
function retaining(...reports: Partial<RetentionReport>[]) {
  const clock = new FakeClock();
  const events = new EngineEvents();
  const lines: string[] = [];
  const requests: RetentionRequest[] = [];
  const store = {
    ensurePartitions: () => Promise.resolve(14),
    rescueOrphans: () => Promise.resolve({ buckets: 0, recovered: 0, failed: 0 }),
    retain(request: RetentionRequest) {
      requests.push(request);
      return Promise.resolve({ ...NOTHING, ...reports.shift() });
    },
  } as unknown as PostgresJobStore;
  const locks = {
    tryLock: () => Promise.resolve(true),
    renew: () => Promise.resolve(true),
    release: () => Promise.resolve(),
  } as unknown as LockStore;
  const say =
    (level: string) =>
    (line: string): void =>
      void lines.push(`${level} ${line}`);
  const logger = { log: say('log'), warn: say('warn'), error: say('error') };
  const maintenance = new Maintenance({
    ...idleSweeps,
    lanes: { sweep: async () => {} },
    node: { id: 'n', epoch: '1' },
    jobs: store,
    nodes: store,
    upkeep: new PartitionUpkeep(store, clock, testLogger(logger)),
    locks,
    clock,
    events,
    retention: RETENTION,
    maxCrashRedeliveries: 3,
    logger: testLogger(logger),
    onError: () => undefined,
    archiver: undefined,
  });
  const round = (): Promise<void> =>
    new Promise((resolve) => {
      const off = events.on('maintenance', ({ task }) => {
        if (task !== 'ratchet:retention') return;
        off();
        resolve();
      });
    });
  return { clock, lines, requests, maintenance, round };
}

describe('the retention task', () => {
  it('runs at start and every hour, with all retention limits', async () => {
    const { clock, requests, maintenance, round } = retaining();
    const first = round();
    maintenance.start();
    await first;
    expect(requests).toEqual([RETENTION]);
    // The timer of the next round is set when this one has ended.
    await new Promise((resolve) => setImmediate(resolve));
    const second = round();
    clock.advance(3_600_000);
    await second;
    expect(requests).toHaveLength(2);
    await maintenance.stop();
  });

  it('logs partitions that were dropped early, and logs missing privileges only once', async () => {
    const sql = 'alter table …;';
    const { clock, lines, maintenance, round } = retaining(
      {
        partitionsDropped: ['job_history_20260101'],
        droppedForSize: ['job_history_20260101'],
        refused: [sql],
      },
      { refused: [sql, 'drop table b;', 'drop table c;'] },
    );
    const first = round();
    maintenance.start();
    await first;
    await new Promise((resolve) => setImmediate(resolve));
    const second = round();
    clock.advance(3_600_000);
    await second;
    await maintenance.stop();
    expect(lines).toEqual([
      'log Retention dropped 1 partition, and deleted 0 dead letters and 0 payloads.',
      'warn The job history was larger than retention.historyBytes (5000000), so retention dropped ' +
        'job_history_20260101 early. Raise retention.historyBytes to keep finished jobs for longer. [HISTORY_TOO_LARGE]',
      ...[sql, 'drop table b;\ndrop table c;'].map(
        (script) =>
          'warn Retention cannot drop old partitions, because the database role does not own them. Each statement is ' +
          `logged only once. Ask the owner of the schema to run this SQL: \n${script}\n [PARTITIONS_NOT_OWNED]`,
      ),
    ]);
  });
});
