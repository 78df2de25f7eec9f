import { describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  type JobDefinition,
  type JobPolicy,
  NoCoordinator,
  RatchetBuckets,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { byKey, type Work } from '../limits/support.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { nowMs, sleep } from '../../support/time.js';
import { until } from '../../support/until.js';

const ORDERED = { limit: 1, key: byKey };
const POLICIES: Record<string, JobPolicy<Work>> = {
  'its own ordered limit': { concurrency: ORDERED },
  'a shared ordered limit and a second limit': {
    concurrency: 5,
    limits: [defineLimit<Work>('account', { concurrency: ORDERED })],
  },
  'an ordered limit without a key': { concurrency: 1 },
  debounce: { debounce: { key: byKey, period: 300 } },
};

describe('the option orderKey', () => {
  const apps = new HandlerApps();

  /** Boots a process without the handler. `named` enqueues without the definition, and `typed` with it. */
  async function boot(policy: JobPolicy<Work>, options: Options = {}) {
    const Book: JobDefinition<Work> = defineJob<Work>('book', policy);
    const { app, scheduler } = await apps.boot({}, { worker: false, ...options });
    const runs: string[] = [];
    const handle = ({ key, no }: Work): void => {
      runs.push(`${key}${no}`);
      if (no < 0) throw new UnrecoverableError('The entry is invalid.');
    };
    const buckets = app.get(RatchetBuckets);
    const bootWorker = (workerOptions?: Options) => apps.boot({ book: [Book, handle] }, workerOptions);
    return {
      app,
      scheduler,
      runs,
      bootWorker,
      named: (key: string, no: number, orderKey = key) =>
        scheduler.enqueueNamed('book', { key, no }, { orderKey }),
      typed: (key: string, no: number) => scheduler.enqueue(Book, { key, no }),
      /** Makes the calls while a worker runs but cannot claim. */
      whileBusy: async (calls: () => Promise<unknown>): Promise<void> => {
        await buckets.pauseLane('default');
        await bootWorker();
        await calls();
        await buckets.resumeLane('default');
      },
      untilEnded: () =>
        until(async () => (await scheduler.count({ status: ['pending', 'waiting', 'running'] })) === 0),
    };
  }

  describe.each(Object.entries(POLICIES))('for a job with %s', (_, policy) => {
    it('keeps the order of calls with and without the definition while the workers are busy', async () => {
      const { runs, named, typed, whileBusy, untilEnded } = await boot(policy);
      await whileBusy(async () => {
        for (let no = 1; no <= 6; no += 1) await (no % 2 ? named : typed)('a', no);
        if (policy.debounce) await sleep(300);
      });
      await untilEnded();
      expect(runs).toEqual(['a1', 'a2', 'a3', 'a4', 'a5', 'a6']);
      expect(apps.lines(/orderKey/)).toEqual([]);
    });

    it('keeps the order of calls that were made before any worker had started', async () => {
      const { runs, named, typed, bootWorker, untilEnded } = await boot(policy);
      await named('a', 1);
      await named('a', 2);
      await typed('a', 3);
      await named('a', 4);
      if (policy.debounce) await sleep(300);
      await Promise.all([bootWorker(), bootWorker()]);
      await untilEnded();
      expect(runs).toEqual(['a1', 'a2', 'a3', 'a4']);
      expect(apps.lines(/orderKey/)).toEqual([]);
    });

    it('keeps the position of a spooled call', async () => {
      const entries: string[] = [];
      const put = (entry: string) => Promise.resolve(entries.push(entry));
      const spooling = await boot(policy, { spool: { put } });
      const { runs, typed, whileBusy, untilEnded } = await boot(policy);
      await whileBusy(async () => {
        const insert = jest.spyOn(connectionOf(spooling.app).jobs, 'insert');
        insert.mockRejectedValue(new StoreError('unavailable', 'down', undefined));
        for (const no of [1, 2]) expect(await spooling.named('a', no)).toMatchObject({ spooled: true });
        await typed('a', 3);
        for (const entry of entries) await spooling.scheduler.restore(entry);
      });
      await untilEnded();
      expect(runs).toEqual(['a1', 'a2', 'a3']);
    });
  });

  it('lets a debounced job wait for its period', async () => {
    const { runs, named, bootWorker } = await boot({ debounce: { key: byKey, period: 500 } });
    await bootWorker();
    const startMs = nowMs();
    await named('a', 1);
    await until(() => runs.length === 1);
    expect(nowMs() - startMs).toBeGreaterThanOrEqual(490);
  });

  it.each(['are busy', 'have never run'])(
    'runs the last payload last despite maxWait while the workers %s',
    async (state) => {
      const { runs, named, typed, bootWorker, whileBusy, untilEnded } = await boot({
        debounce: { key: byKey, period: 300, maxWait: 300 },
      });
      const calls = async (): Promise<void> => {
        await typed('a', 1);
        await named('a', 2);
        await typed('a', 3);
        await typed('a', 4);
      };
      await (state === 'are busy' ? whileBusy(calls) : calls().then(() => bootWorker()));
      await untilEnded();
      expect(runs).toEqual(['a1', 'a2', 'a4']);
    },
  );

  it.each(['debounce', 'its own ordered limit'])(
    'moves a job with a wrong key to the right queue, loses no payload and warns once, with %s',
    async (kind) => {
      const { scheduler, runs, named, typed, whileBusy, untilEnded } = await boot(POLICIES[kind]!);
      await whileBusy(async () => {
        await named('b', 1, 'a');
        await named('c', 1, 'a');
        await typed('a', 1);
      });
      await untilEnded();
      expect(runs.toSorted()).toEqual(['a1', 'b1', 'c1']);
      expect((await scheduler.find({})).jobs.map(({ executions }) => executions)).toEqual([1, 1, 1]);
      expect(apps.lines(/orderKey/)).toEqual([
        expect.stringContaining(
          'was enqueued with the orderKey "a", but its definition computes the key "b"',
        ),
      ]);
    },
  );

  it("waits behind a failed job of a key with onFailure: 'hold'", async () => {
    const { scheduler, runs, named, bootWorker } = await boot({
      concurrency: { ...ORDERED, onFailure: 'hold' },
    });
    await bootWorker();
    await named('a', -1);
    const { id } = await named('a', 2);
    await until(async () => (await scheduler.get(id))?.waitingFor?.cause === 'blocked');
    await (await named('b', 1)).result();
    expect(runs).toEqual(['a-1', 'b1']);
  });

  it('counts a job only once against the rate of its key', async () => {
    const rateLimit = { max: 1, duration: '1h', key: byKey } as const;
    const { scheduler, runs, named, bootWorker } = await boot({ concurrency: ORDERED, rateLimit });
    await bootWorker();
    await (await named('a', 1)).result();
    const { id } = await named('a', 2);
    await until(async () => (await scheduler.get(id))?.waitingFor?.cause === 'rate');
    expect(runs).toEqual(['a1']);
  });

  it('leaves the keys of the other limits to limitKey', async () => {
    const policy = { debounce: { key: byKey, period: 10 }, rateLimit: { max: 1, duration: '1h' } } as const;
    const { scheduler, runs, bootWorker } = await boot(policy);
    await bootWorker();
    const call = (key: string, limitKey: string) =>
      scheduler.enqueueNamed('book', { key, no: 1 }, { orderKey: key, limitKey });
    await (await call('a', 'acme')).result();
    const { id } = await call('b', 'acme');
    await (await call('c', 'globex')).result();
    await until(async () => (await scheduler.get(id))?.waitingFor?.cause === 'rate');
    expect(runs).toEqual(['a1', 'c1']);
  });

  it('warns if the definition has no order, and runs the job', async () => {
    const { named, bootWorker } = await boot({ concurrency: { limit: 2, key: byKey } });
    await bootWorker();
    await (await named('a', 1)).result();
    expect(apps.lines(/neither debounce nor an ordered limit/)).toHaveLength(1);
  });

  it.each<[string, JobPolicy<Work>]>([
    ['no limits', {}],
    ['a limit without an order', { concurrency: 5 }],
  ])('runs a job at once and warns if debounce was removed, which leaves %s', async (_, policy) => {
    const debounced = await boot({ debounce: { key: byKey, period: '10m' } });
    await (await debounced.bootWorker()).app.close();
    const { runs, named, bootWorker } = await boot(policy);
    await bootWorker();
    const startMs = nowMs();
    await named('a', 1);
    await until(() => runs.length === 1);
    expect(nowMs() - startMs).toBeLessThan(10_000);
    expect(apps.lines(/neither debounce nor an ordered limit/)).toHaveLength(1);
  });

  it('runs a job without limits as soon as the worker learns that it has missed the wakeup', async () => {
    const catchUps: (() => void)[] = [];
    class Deaf extends NoCoordinator {
      override registerCatchUpListener(listener: () => void): () => void {
        catchUps.push(listener);
        return () => undefined;
      }
    }
    const { runs, named, bootWorker } = await boot({});
    await bootWorker({ coordinator: Deaf });
    await named('a', 1);
    for (const catchUp of catchUps) catchUp();
    await until(() => runs.length === 1, 10_000);
    expect(runs).toEqual(['a1']);
  });

  it('runs the jobs of one key together if the definition has no limits', async () => {
    const { named } = await boot({});
    await named('a', 1);
    await named('a', 2);
    let started = 0;
    await apps.boot({ book: [defineJob<Work>('book'), () => ((started += 1), until(() => started === 2))] });
    await until(() => started === 2);
  });

  it('is not explained as a job into which further calls are merged', async () => {
    const { scheduler, named, typed, bootWorker } = await boot({ debounce: { key: byKey, period: '1h' } });
    await bootWorker();
    const stated = await scheduler.explain((await named('a', 1)).id);
    expect(stated).toMatchObject({ reason: 'not_due', sentence: expect.not.stringContaining('replaces') });
    expect(stated).not.toHaveProperty('debounceKey');
    expect(await scheduler.explain((await typed('a', 2)).id)).toMatchObject({ debounceKey: 'a' });
  });

  it('is accepted in a process that has the definition, which merges the calls', async () => {
    const { bootWorker } = await boot({ debounce: { key: byKey, period: '1h' } });
    const { scheduler } = await bootWorker();
    const call = (no: number) => scheduler.enqueueNamed('book', { key: 'a', no }, { orderKey: 'a' });
    expect((await call(1)).id).toBe((await call(2)).id);
  });

  it.each(['', 'a'.repeat(201), true, null])('rejects the value %j', async (orderKey) => {
    const { scheduler } = await boot({});
    await expect(scheduler.enqueueNamed('book', {}, { orderKey } as never)).rejects.toMatchObject({
      code: 'INVALID_ENQUEUE_OPTION',
      message: expect.stringContaining('orderKey must be a number, or a string'),
    });
  });
});
