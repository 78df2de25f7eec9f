import { beforeEach, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { InsertRetry } from '../../../lib/client/enqueue/intake/insert-retry.js';
import { type Inserted } from '../../../lib/store/jobs/new-job.js';
import { realTime } from '../../../lib/support/timing/clock.js';
import { testLogger } from '../../support/test-logger.js';
import { fault, HeldStore, newJob } from './support.js';

describe('InsertRetry', () => {
  let store: HeldStore;
  let inserts: InsertRetry;

  beforeEach(() => {
    store = new HeldStore();
    inserts = new InsertRetry(store, testLogger());
  });

  it.each(['rolled_back', 'unavailable'] as const)('retries an insert that fails with %s', async (kind) => {
    let failures = 2;
    store.judge = () => (failures-- > 0 ? { error: fault(kind) } : undefined);
    const job = newJob();
    await expect(inserts.insert([job])).resolves.toEqual([{ outcome: 'created', id: job.id }]);
    expect(store.calls).toHaveLength(3);
  });

  it('gives up after a few attempts, with the last error', async () => {
    store.judge = () => ({ error: fault('unavailable') });
    await expect(inserts.insert([newJob()])).rejects.toMatchObject({ kind: 'unavailable' });
    expect(store.calls.length).toBeGreaterThan(2);
    expect(store.calls.length).toBeLessThan(10);
  });

  it.each(['bad_row', 'fatal'] as const)('does not retry an insert that fails with %s', async (kind) => {
    store.judge = () => ({ error: fault(kind) });
    await expect(inserts.insert([newJob()])).rejects.toMatchObject({ kind });
    expect(store.calls).toHaveLength(1);
  });

  it('finds committed jobs by id after a lost reply, and does not insert them twice', async () => {
    store.judge = () => (store.calls.length === 1 ? { error: fault('unknown'), committed: true } : undefined);
    const jobs = [newJob(), newJob()];
    const inserted = await inserts.insert(jobs);
    expect(inserted).toEqual(jobs.map(({ id }) => ({ outcome: 'created', id })));
    expect(store.calls).toHaveLength(1);
  });

  it('inserts the jobs again when the reply was lost and nothing was committed', async () => {
    store.judge = () =>
      store.calls.length === 1 ? { error: fault('unknown'), committed: false } : undefined;
    const jobs = [newJob(), newJob()];
    await expect(inserts.insert(jobs)).resolves.toEqual(jobs.map(({ id }) => ({ outcome: 'created', id })));
    expect(store.calls).toHaveLength(2);
    expect(store.rows.size).toBe(2);
  });

  it('warns if it sends a job again that may have succeeded without leaving a trace', async () => {
    const warn = jest.spyOn(Logger.prototype, 'warn').mockImplementation(() => undefined);
    store.judge = () => (store.calls.length === 1 ? { error: fault('unknown') } : undefined);
    const idempotencyKey = { key: 'a', expiresInMs: 60_000 };
    const dropped = { ...newJob(), mayDropHistory: true } as const;
    await inserts.insert([newJob(), { ...newJob(), mayDropHistory: true, idempotencyKey }, dropped]);
    const lines = warn.mock.calls.map(([line]) => String(line));
    warn.mockRestore();
    expect(lines).toEqual([expect.stringContaining(dropped.id)]);
  });

  it("looks the job up again when the retry fails because the job's id already exists", async () => {
    const job = newJob();
    const racing = new HeldStore();
    racing.judge = () => {
      const lost = racing.calls.length === 1;
      // The lost attempt commits between the look and the second insert, which the primary key then refuses.
      if (!lost) racing.rows.set(job.id, job);
      return { error: fault(lost ? 'unknown' : 'bad_row') };
    };
    await expect(new InsertRetry(racing, testLogger()).insert([job])).resolves.toEqual([
      { outcome: 'created', id: job.id },
    ]);
    expect(racing.calls).toHaveLength(2);
  });

  it('rejects with the kind unknown when a retry meets a duplicate, and no time is left to look again', async () => {
    const clock = jest.spyOn(realTime, 'monotonicMs').mockReturnValue(0);
    store.judge = () => {
      if (store.calls.length === 1) return { error: fault('unknown') };
      clock.mockReturnValue(2_000);
      return { error: fault('bad_row') };
    };
    const inserting = inserts.insert([newJob()]).finally(() => clock.mockRestore());
    await expect(inserting).rejects.toMatchObject({ kind: 'unknown' });
    expect(store.calls).toHaveLength(2);
  });

  it.each<(id: string) => Inserted>([
    (id) => ({ outcome: 'existing', id }),
    (id) => ({ outcome: 'held', holder: id, running: false }),
  ])(
    "reports the job as created when the lost attempt commits after the lookup and holds the job's key",
    async (answer) => {
      const job = newJob({ businessKey: 'k' });
      let calls = 0;
      const racing = new InsertRetry(
        {
          get: () => Promise.resolve(undefined),
          insert: () =>
            calls++ === 0 ? Promise.reject(fault('unknown')) : Promise.resolve([answer(job.id)]),
        },
        testLogger(),
      );
      await expect(racing.insert([job])).resolves.toEqual([{ outcome: 'created', id: job.id }]);
    },
  );

  it('reports the other jobs as created too when the retry conflicts with a key of the lost attempt', async () => {
    const keyed = newJob({ businessKey: 'k' });
    const jobs = [newJob(), keyed];
    const answers: Inserted[] = [
      { outcome: 'left_out' },
      { outcome: 'held', holder: keyed.id, running: false },
    ];
    let calls = 0;
    const racing = new InsertRetry(
      {
        get: () => Promise.resolve(undefined),
        insert: () => (calls++ === 0 ? Promise.reject(fault('unknown')) : Promise.resolve(answers)),
      },
      testLogger(),
    );
    await expect(racing.insert(jobs)).resolves.toEqual(jobs.map(({ id }) => ({ outcome: 'created', id })));
  });

  it.each([true, false])(
    'looks up only one of many jobs after a lost reply (committed: %s)',
    async (committed) => {
      store.judge = () => (store.calls.length === 1 ? { error: fault('unknown'), committed } : undefined);
      const jobs = Array.from({ length: 5_000 }, (_, n) => newJob(n % 2 ? { businessKey: `k${n}` } : {}));
      const asked: string[] = [];
      const get = store.get.bind(store);
      store.get = (id) => (asked.push(id), get(id));
      await expect(inserts.insert(jobs)).resolves.toEqual(jobs.map(({ id }) => ({ outcome: 'created', id })));
      expect(asked).toHaveLength(1);
      expect(store.calls).toHaveLength(committed ? 1 : 2);
      expect(store.rows.size).toBe(5_000);
    },
  );

  it('looks up no job after a lost reply when every job has an idempotency key', async () => {
    const jobs = Array.from({ length: 500 }, (_, n) =>
      newJob({ idempotencyKey: { key: `i${n}`, expiresInMs: 60_000 } }),
    );
    let calls = 0;
    const lost = new InsertRetry(
      {
        get: () => Promise.reject(new Error('asked')),
        insert: (given) =>
          calls++ === 0
            ? Promise.reject(fault('unknown'))
            : Promise.resolve(given.map(({ id }): Inserted => ({ outcome: 'existing', id }))),
      },
      testLogger(),
    );
    await expect(lost.insert(jobs)).resolves.toEqual(jobs.map(({ id }) => ({ outcome: 'created', id })));
  });

  it('looks up every job when the last job is missing but the retry finds that other ids exist', async () => {
    const jobs = Array.from({ length: 10 }, () => newJob());
    store.judge = (given) => {
      if (store.calls.length === 1) return { error: fault('unknown'), committed: true };
      return given.some(({ id }) => store.rows.has(id)) ? { error: fault('bad_row') } : undefined;
    };
    const inserting = inserts.insert(jobs);
    store.rows.delete(jobs[9]!.id);
    await expect(inserting).resolves.toEqual(jobs.map(({ id }) => ({ outcome: 'created', id })));
    expect(store.calls.map(({ jobs: sent }) => sent.length)).toEqual([10, 10, 1]);
  });

  it('rejects with the kind unknown when no reply arrives', async () => {
    const silent = new InsertRetry(store, testLogger(), 20);
    await expect(silent.insert([newJob()])).rejects.toMatchObject({ kind: 'unknown' });
  });

  it('rejects with the kind unknown when an attempt may have committed and the lookups fail', async () => {
    store.judge = () => ({ error: fault('unknown'), committed: true });
    let asked = 0;
    store.get = () => {
      asked += 1;
      return Promise.reject(fault('unavailable'));
    };
    await expect(inserts.insert([newJob()])).rejects.toMatchObject({ kind: 'unknown' });
    expect(asked).toBeGreaterThan(1);
  });

  it('retries until its signal is aborted, and then rejects with the kind unavailable', async () => {
    store.judge = () => ({ error: fault('unavailable') });
    const stop = new AbortController();
    const failures: unknown[] = [];
    const failed = (error: unknown): void => {
      failures.push(error);
      // More often than without.
      if (failures.length === 6) stop.abort();
    };
    await expect(inserts.insert([newJob()], { signal: stop.signal, failed })).rejects.toMatchObject({
      kind: 'unavailable',
    });
    expect(store.calls).toHaveLength(6);
  });
});
