import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { describe, expect, it, jest } from '@jest/globals';
import {
  type ArchivedJob,
  type ArchiveJobs,
  defineJob,
  type Finding,
  type JobScheduler,
} from 'nestjs-ratchet';
import { registrationOf } from '../../../lib/testing/contract/store/scene.js';
import { DAY_MS, endedJobs } from '../../support/ended-jobs.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const AGES = { historyMs: 7 * DAY_MS, executionMs: 30 * DAY_MS, deadLetterMs: 30 * DAY_MS };
const LARGE = { text: 'y'.repeat(5_000) };

const idsOf = (jobs: readonly ArchivedJob[]): string[] => jobs.map(({ id }) => id).sort();
const gone = (scheduler: JobScheduler, ...ids: string[]): Promise<void> =>
  until(async () => (await scheduler.count({ id: ids })) === 0);

async function finding(scheduler: JobScheduler, code: Finding['code']): Promise<Finding | undefined> {
  let found: Finding | undefined;
  await until(async () => Boolean((found = (await scheduler.diagnose()).find((one) => one.code === code))));
  return found;
}

describe('the option retention.archive', () => {
  it('gets each expired job once among two nodes, with its large payload, and only then is the job deleted', async () => {
    const store = await apps.testStore.open();
    const payload = JSON.stringify(LARGE);
    const expired = [
      ...(await endedJobs(store, { daysAgo: 31, failed: true, payload })),
      ...(await endedJobs(store, { daysAgo: 12, payload })),
      ...(await endedJobs(store, { daysAgo: 9, count: 501 })),
    ];
    const young = [
      ...(await endedJobs(store, { daysAgo: 9, failed: true })),
      ...(await endedJobs(store, { daysAgo: 2 })),
    ];
    const pages: ArchivedJob[][] = [];
    const stored: number[] = [];
    const archive: ArchiveJobs = async (jobs) => {
      stored.push(await store.jobs.count({ ids: idsOf(jobs) }));
      // The function owns the array.
      pages.push(jobs.splice(0));
    };
    const options = { retention: { archive } };
    const [{ scheduler }] = await Promise.all([apps.boot({}, options), apps.boot({}, options)]);

    await until(() => apps.lines(/Archived 503 jobs/).length > 0);
    // The other node may have held the lease for retention when the archive was done.
    await store.jobs.retain(AGES);
    await gone(scheduler, ...expired);
    expect(stored).toEqual(pages.map(({ length }) => length));
    expect(Math.max(...stored)).toBe(500);
    expect(idsOf(pages.flat())).toEqual(expired.sort());
    expect(pages.flat().slice(0, 2)).toMatchObject([
      { status: 'failed', error: 'broken', payload: LARGE, priority: 'normal' },
      { status: 'succeeded', result: 42, payload: LARGE, endedAt: expect.any(Date) },
    ]);
    expect(await scheduler.count({ id: young })).toBe(2);
    expect((await scheduler.diagnose()).filter(({ code }) => code.startsWith('archive'))).toEqual([]);
  });

  it('keeps the jobs while the function fails, says so in every process, and continues with the failed page', async () => {
    const store = await apps.testStore.open();
    const ids = await endedJobs(store, { daysAgo: 9, count: 502 });
    const archived: ArchivedJob[] = [];
    const failing = await apps.boot(
      {},
      {
        nodeId: 'failing',
        retention: {
          archive(jobs) {
            if (archived.length > 0) throw new Error('postgres://app:hunter2@cold is full');
            archived.push(...jobs);
          },
        },
      },
    );
    const { scheduler } = await apps.boot({}, { worker: false });
    const { sentence = '', data } = (await finding(scheduler, 'archive_failing')) ?? {};
    expect(sentence).toMatch(/the database grows.* node "failing" \(.*cold is full\)/);
    expect(JSON.stringify([sentence, data, apps.lines(/Archiving/)])).not.toContain('hunter2');
    expect(apps.lines(/Archiving failed.* tries again in 60 seconds/)).toHaveLength(1);

    await failing.app.close();
    await store.jobs.retain({ ...AGES, historyBytes: 1 });
    expect(await scheduler.count({ id: ids })).toBe(502);
    expect(await finding(scheduler, 'archive_stalled')).toMatchObject({ data: { cause: 'no_node' } });

    await apps.boot({}, { retention: { archive: (jobs) => archived.push(...jobs) } });
    await gone(scheduler, ...ids);
    expect(idsOf(archived)).toEqual(ids);
    expect((await scheduler.diagnose()).filter(({ code }) => code.startsWith('archive'))).toEqual([]);
  });

  it('reports a function that hangs after archiveTimeout, and aborts its signal', async () => {
    const [id = ''] = await endedJobs(await apps.testStore.open(), { daysAgo: 31, failed: true });
    const signals: AbortSignal[] = [];
    const archive: ArchiveJobs = (_, { signal }) => new Promise(() => signals.push(signal));
    const { scheduler } = await apps.boot({}, { retention: { archive, archiveTimeout: '100ms' } });
    expect((await finding(scheduler, 'archive_failing'))?.sentence).toContain(
      'retention.archiveTimeout, 100 ms',
    );
    expect(signals.map(({ aborted }) => aborted)).toEqual([true]);
    expect(await scheduler.get(id)).toMatchObject({ status: 'failed' });
  });

  it('delays neither other cleanups nor the shutdown while a call is running, and that call does not count', async () => {
    const store = await apps.testStore.open();
    const idempotencyKey = { key: 'k', expiresInMs: DAY_MS };
    const [id = ''] = await endedJobs(store, { daysAgo: 9, idempotencyKey });
    const signals: AbortSignal[] = [];
    const archive: ArchiveJobs = (_, { signal }) => new Promise(() => signals.push(signal));
    const app = await apps.create(apps.module({}, { retention: { archive } }));
    const retain = jest.spyOn(connectionOf(app).jobs, 'retain');
    await app.init();
    await until(() => signals.length > 0 && retain.mock.results.length > 0);
    await retain.mock.results[0]!.value;
    await app.close();
    expect(signals[0]?.aborted).toBe(true);
    expect(await store.jobs.retain(AGES)).toMatchObject({ idempotencyKeysDeleted: 0 });
    expect(await store.jobs.get(id)).toBeDefined();
    expect((await store.archive.state())?.progress.failure).toBeUndefined();
  });

  it('keeps the expired jobs in the first round of retention, even if the node cannot start to archive yet', async () => {
    const store = await apps.testStore.open();
    const ids = await endedJobs(store, { daysAgo: 9 });
    const other = await store.nodes.registerNode(registrationOf({ id: 'other' }));
    await store.locks.tryLock('ratchet:archive', 60_000, other);
    const { scheduler } = await apps.boot({}, { retention: { archive: () => undefined } });
    await until(async () => (await store.archive.state()) !== undefined);
    await store.jobs.retain(AGES);
    expect(await scheduler.count({ id: ids })).toBe(1);
  });

  it('stops after its current page when another node has taken over', async () => {
    const store = await apps.testStore.open();
    const ids = await endedJobs(store, { daysAgo: 9, count: 501 });
    let calls = 0;
    const archive = async (): Promise<void> => {
      calls += 1;
      await store.archive.takeOver('another run');
    };
    const { scheduler } = await apps.boot({}, { retention: { archive } });
    await until(() => apps.lines(/Archived \d+ jobs/).length > 0);
    await store.jobs.retain(AGES);
    expect([calls, await scheduler.count({ id: ids }), apps.lines(/Archiving failed/)]).toEqual([1, 501, []]);
  });

  it('does not delete a job that is redriven and fails again while its page is archived', async () => {
    const store = await apps.testStore.open();
    const [id = '', other = ''] = await endedJobs(store, {
      daysAgo: 31,
      count: 2,
      failed: true,
      lane: 'past',
      maxRetries: 0,
    });
    const archive = async (): Promise<void> => {
      await store.jobs.redrive(id);
      await until(async () => (await store.jobs.get(id))?.error?.includes('again') === true);
    };
    const handler = (): never => {
      throw new Error('again');
    };
    const { scheduler } = await apps.boot(
      { run: [defineJob('contract.job', { lane: 'past' }), handler] },
      { retention: { archive } },
    );
    await gone(scheduler, other);
    expect(await scheduler.get(id)).toMatchObject({ status: 'failed' });
  });

  it('decrypts the jobs, stores no error message, and never passes a job that it cannot decrypt', async () => {
    const [first, second] = [randomBytes(32), randomBytes(32)];
    const encryption = { keys: { first }, current: 'first' };
    const writer = await apps.boot({}, { encryption, worker: false });
    const { id } = await writer.scheduler.enqueueNamed('secret', LARGE, { metadata: { user: 'ann' } });
    const { jobs, testing } = connectionOf(writer.app);
    jobs.travel(-9 * DAY_MS);
    await testing.prepare?.();
    await writer.scheduler.cancel(id);
    jobs.travel(0);
    // A ciphertext of this size often contains a shorter text by chance.
    expect(JSON.stringify(await jobs.get(id))).not.toContain(LARGE.text.slice(0, 8));

    const archived: ArchivedJob[] = [];
    const failureWith = async (
      keys: typeof encryption,
      archive: ArchiveJobs,
      words: string,
    ): Promise<string> => {
      const { app } = await apps.boot({}, { encryption: keys, retention: { archive } });
      const stored = async () => (await connectionOf(app).archive.state())?.progress.failure?.error ?? '';
      await until(async () => (await stored()).includes(words));
      const error = await stored();
      await app.close();
      return error;
    };
    const keep: ArchiveJobs = (page) => archived.push(...page);
    await failureWith({ keys: { first: second }, current: 'first' }, keep, `Job ${id} cannot be decrypted`);
    const quoting: ArchiveJobs = ([job]) => Promise.reject(new RangeError(JSON.stringify(job?.metadata)));
    expect(await failureWith(encryption, quoting, 'RangeError')).not.toContain('ann');

    await apps.boot({}, { encryption, retention: { archive: keep } });
    await gone(writer.scheduler, id);
    expect(archived).toMatchObject([{ id, status: 'canceled', payload: LARGE, metadata: { user: 'ann' } }]);
  });

  it('rejects a value that is not a function, and says how to turn archiving off', async () => {
    const bootWith = (archive: unknown) =>
      (async () => apps.boot({}, { retention: { archive: archive as never } }))();
    await expect(bootWith(false)).rejects.toThrow(/retention\.archive must be a function.*stop-archiving/);
    await expect(bootWith(async function* () {})).rejects.toThrow('generator function');
  });
});

describe('a node that shuts down during retention', () => {
  it('waits until it has released the lease, so that the next node does not skip its own retention', async () => {
    const store = await apps.testStore.open();
    const app = await apps.create(apps.module({}));
    const started = deferred();
    jest.spyOn(connectionOf(app).jobs, 'retain').mockImplementation(async (_, signal) => {
      started.resolve();
      await once(signal!, 'abort');
      // This stands for a last statement that takes longer than the rest of the shutdown.
      await sleep(600);
      throw signal!.reason;
    });
    await app.init();
    await started.promise;
    await app.close();
    const other = await store.nodes.registerNode(registrationOf({ id: 'other' }));
    expect(await store.locks.tryLock('ratchet:retention', 1_000, other)).toBe(true);
  });
});
