import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import { type ArchiveJobs } from 'nestjs-ratchet';
import { from, tap, throwError } from 'rxjs';
import { archiveFindings } from '../../../lib/diagnosis/archive-findings.js';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { EngineMeter } from '../../../lib/metrics/engine-meter.js';
import { resolveOptions } from '../../../lib/nest/resolve-options.js';
import { NOTHING_ARCHIVED } from '../../../lib/store/upkeep/archive-store.js';
import { type NodesFacts } from '../../../lib/store/operations/reason-store.js';
import { Archiver } from '../../../lib/worker/maintenance/archiver.js';
import { DAY_MS, endedJobs } from '../../support/ended-jobs.js';
import { testLogger } from '../../support/test-logger.js';
import { FakeClock } from '../../support/fake-clock.js';
import { createTestStore } from '../../support/test-store.js';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;

const logger = { log() {}, warn() {}, error() {} };
const running = new AbortController().signal;

/** Returns an archiver with the given option, on a memory store that has three expired jobs. */
async function archiverWith(archive: ArchiveJobs) {
  const connection = await (await createTestStore('memory')).open();
  await endedJobs(connection, { daysAgo: 9, count: 3 });
  const events = new EngineEvents();
  const archiver = new Archiver({
    ...resolveOptions({ database: 'embedded', retention: { archive } }).archive!,
    nodeId: 'n',
    store: connection.archive,
    jobs: connection.jobs,
    retention: { historyMs: DAY_MS, executionMs: DAY_MS, deadLetterMs: DAY_MS },
    isEncrypted: false,
    clock: new FakeClock(),
    events,
    logger: testLogger(logger),
  });
  return { archiver, events, jobs: connection.jobs, state: () => connection.archive.state() };
}

describe('the archiver', () => {
  it('retries after growing pauses of up to an hour, and counts its jobs and failures in the metrics', async () => {
    let failuresLeft = 8;
    const { archiver, events } = await archiverWith(() =>
      failuresLeft-- > 0 ? Promise.reject(new Error('down')) : undefined,
    );
    const meter = new EngineMeter({ maxLanes: 1, maxNames: 1 }, testLogger(logger));
    meter.attachTo(events, {});
    const minutes: number[] = [];
    for (let run = 0; run < 9; run += 1) {
      await archiver.run(running);
      minutes.push(archiver.takePauseMs() / MINUTE_MS);
    }
    expect(minutes).toEqual([1, 2, 4, 8, 16, 32, 60, 60, 60]);
    // Without a run, another node held the lease.
    expect(archiver.takePauseMs()).toBe(5 * MINUTE_MS);
    const { archived, archiveFailures } = meter.instruments;
    expect([archived.of().value, archiveFailures.of().value]).toEqual([3, 8]);
  });

  it('does not pass a store that the function sets with enterWith on to its own work', async () => {
    const storage = new AsyncLocalStorage<string>();
    const { archiver, events } = await archiverWith(() => storage.enterWith('leaked'));
    const found: unknown[] = [];
    events.on('archived', () => found.push(storage.getStore()));
    await archiver.run(running);
    expect(found).toEqual([undefined]);
  });

  it('subscribes to an Observable that the function returns', async () => {
    const stored: unknown[] = [];
    const { archiver } = await archiverWith((jobs) => from(jobs).pipe(tap((job) => stored.push(job))));
    expect([await archiver.run(running), stored.length]).toEqual([3, 3]);
  });

  it.each<[string, ArchiveJobs, string]>([
    ['an Observable that fails', () => throwError(() => new Error('down')), 'down'],
    ['an array of promises that reject', (jobs) => jobs.map(() => Promise.reject(new Error('down'))), 'down'],
    [
      'a response with an error status',
      () => Promise.resolve(new Response('', { status: 507 })),
      'status 507',
    ],
    ['a query builder', () => ({ execute() {}, getQuery() {} }), 'LAZY_VALUE'],
    ['another function', () => () => undefined, 'LAZY_VALUE'],
  ])('counts no job as archived if the function returns %s', async (_, archive, words) => {
    const { archiver, state } = await archiverWith(archive);
    expect(await archiver.run(running)).toBe(0);
    expect((await state())?.progress.failure?.error).toContain(words);
  });

  it('saves no progress if the node stops during the first page, so that diagnose notices repeated crashes', async () => {
    const stop = new AbortController();
    const { archiver, jobs, state } = await archiverWith(
      () => new Promise(() => setImmediate(() => stop.abort())),
    );
    await archiver.turnOn();
    const before = await state();
    jobs.travel(4 * HOUR_MS);
    await archiver.run(stop.signal);
    expect(await state()).toEqual(before);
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
