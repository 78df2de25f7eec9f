import { describe, expect, it } from '@jest/globals';
import { archiveFindings } from '../../lib/client/reasons/archive-findings.js';
import { EngineEvents } from '../../lib/events/engine-events.js';
import { EngineMeter } from '../../lib/metrics/engine-meter.js';
import { NOTHING_ARCHIVED } from '../../lib/store/archive-store.js';
import { type NodesFacts } from '../../lib/store/reason-store.js';
import { Archiver } from '../../lib/worker/maintenance/archiver.js';
import { DAY_MS, endedJobs } from '../support/ended-jobs.js';
import { FakeClock } from '../support/fake-clock.js';
import { createTestStore } from '../support/test-store.js';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;

describe('the archiver', () => {
  it('retries after growing pauses of up to an hour, and counts its jobs and failures in the metrics', async () => {
    const testStore = await createTestStore('memory');
    const connection = await testStore.open();
    await endedJobs(connection, { daysAgo: 9, count: 3 });
    const logger = { log() {}, warn() {}, error() {} };
    const events = new EngineEvents();
    const meter = new EngineMeter({ maxLanes: 1, maxNames: 1 }, logger);
    meter.attachTo(events, {});
    let failuresLeft = 8;
    const archiver = new Archiver({
      nodeId: 'n',
      store: connection.archive!,
      jobs: connection.jobs,
      retention: { historyMs: DAY_MS, executionMs: DAY_MS, deadLetterMs: DAY_MS },
      write: () => (failuresLeft-- > 0 ? Promise.reject(new Error('down')) : undefined),
      timeoutMs: MINUTE_MS,
      isEncrypted: false,
      clock: new FakeClock(),
      events,
      logger,
    });
    const minutes: number[] = [];
    for (let run = 0; run < 9; run += 1) {
      await archiver.run(new AbortController().signal);
      minutes.push(archiver.takePauseMs() / MINUTE_MS);
    }
    expect(minutes).toEqual([1, 2, 4, 8, 16, 32, 60, 60, 60]);
    // Without a run, another node held the lease.
    expect(archiver.takePauseMs()).toBe(5 * MINUTE_MS);
    const { archived, archiveFailures } = meter.instruments;
    expect([archived.of().value, archiveFailures.of().value]).toEqual([3, 8]);
    await testStore.drop();
  });
});

describe('the finding archive_stalled', () => {
  const now = new Date(100 * DAY_MS);
  const causes = (savedAgoMs: number, busyForMs: number): unknown[] => {
    const progress = { ...NOTHING_ARCHIVED, busySinceMs: now.getTime() - busyForMs };
    const archive = { progress, savedAt: new Date(now.getTime() - savedAgoMs) };
    const facts = { now, archive, cluster: { nodes: [{ silent: false, features: ['archive-option'] }] } };
    return [...archiveFindings(facts as unknown as NodesFacts)].map(({ data }) => data['cause']);
  };

  it('appears after 3 hours without progress, or when the archive has been behind for a day', () => {
    expect(causes(2 * HOUR_MS, 23 * HOUR_MS)).toEqual([]);
    expect(causes(4 * HOUR_MS, 0)).toEqual(['no_progress']);
    expect(causes(0, 25 * HOUR_MS)).toEqual(['behind']);
  });
});
