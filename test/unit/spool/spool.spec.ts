import { setImmediate } from 'node:timers/promises';
import { afterEach, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  defineSignal,
  JobScheduler,
  RatchetInstances,
  RatchetModule,
  RatchetMonitor,
  RatchetRuntime,
} from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { defer, throwError } from 'rxjs';
import { degradations, whyNotReady } from '../../../lib/health/health-rules.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { realTime } from '../../../lib/support/timing/clock.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { sleep, useRealTime, useVirtualTime } from '../../support/time.js';
import { until } from '../../support/until.js';
import { outcomeOf } from './outcome.js';

useVirtualTime();

const apps = new HandlerApps();
afterEach(() => void jest.restoreAllMocks());
const Echo = defineJob<string, string>('echo');
const Dropped = defineJob<string>('dropped', { history: 'drop' });
const Go = defineSignal<string>('go');

/** Boots an app on the memory store. Its inserts fail with errors of the given kind. */
async function bootInMemory(
  kind: 'unavailable' | 'unknown',
  put?: (entry: string) => Promise<unknown>,
  after = 10,
) {
  const entries: string[] = [];
  const spool = { put: put ?? (async (entry: string) => entries.push(entry)), after };
  const { app, scheduler } = await apps.boot({}, { store: memoryStore(), worker: false, spool });
  const { jobs } = connectionOf(app);
  const insert = jest.spyOn(jobs, 'insert').mockRejectedValue(new StoreError(kind, 'down', undefined));
  return { app, scheduler, entries, insert, jobs };
}

it('does not spool a job without history whose insert may have committed, unless the job has an idempotency key', async () => {
  const { scheduler, entries } = await bootInMemory('unknown');
  const calls = [
    scheduler.enqueue(Dropped, 'a'),
    scheduler.enqueueNamed('unknown here'),
    scheduler.enqueue(Dropped, 'b', { idempotencyKey: 'key' }),
  ];
  expect(await Promise.all(calls.map(outcomeOf))).toEqual(['ENQUEUE_IN_DOUBT', 'ENQUEUE_IN_DOUBT', true]);
  expect(entries).toHaveLength(1);
});

it('spools a job without history once its insert has certainly failed', async () => {
  const { scheduler } = await bootInMemory('unavailable');
  expect(await outcomeOf(scheduler.enqueue(Dropped, 'a'))).toBe(true);
});

it('stays ready when put fails, and does not save a job twice if put stored the entry anyway', async () => {
  let store: (entry: string) => Promise<void> = () => Promise.resolve();
  const { app, scheduler, insert, jobs } = await bootInMemory('unavailable', (entry) => store(entry));
  await scheduler.enqueue(Echo, 'starts the outage');
  insert.mockRestore();
  const probe = jest.spyOn(jobs, 'now').mockRejectedValue(new StoreError('unavailable', 'down', undefined));
  store = () => Promise.reject(new Error('no reply'));
  expect(await outcomeOf(scheduler.enqueue(Dropped, 'a'))).toBe('SPOOL_UNAVAILABLE');
  const snapshot = { ...app.get(RatchetMonitor).snapshot(), state: 'starting' } as const;
  expect([whyNotReady(snapshot), degradations(snapshot)]).toEqual([
    undefined,
    [expect.stringContaining('no reply')],
  ]);
  probe.mockRestore();
  store = (entry) => scheduler.restore(entry).then(() => Promise.reject(new Error('no reply')));
  expect([await outcomeOf(scheduler.enqueue(Echo, 'b')), await scheduler.count()]).toEqual([true, 1]);
});

it.each<[string, () => unknown]>([
  ['a fetch response with an error status', () => Promise.resolve(new Response(null, { status: 503 }))],
  ['an Observable that fails', () => throwError(() => new Error('full'))],
  ['an array with a promise that rejects', () => [Promise.reject(new Error('full'))]],
])('does not count a job as spooled if put returns %s', async (_, put) => {
  const { scheduler } = await bootInMemory('unavailable', put as () => Promise<unknown>);
  expect(await outcomeOf(scheduler.enqueue(Echo, 'a'))).toBe('SPOOL_UNAVAILABLE');
});

it('subscribes to an Observable that put returns, and does not boot if put is a generator function', async () => {
  const entries: string[] = [];
  const put = (entry: string) => defer(async () => entries.push(entry));
  const { scheduler } = await bootInMemory('unavailable', put as never);
  expect([await outcomeOf(scheduler.enqueue(Echo, 'a')), entries.length]).toEqual([true, 1]);
  await expect(bootInMemory('unavailable', async function* () {} as never)).rejects.toThrow(
    /spool\.put.*generator/,
  );
});

it('writes a receipt for a job that the database takes after a failed put', async () => {
  const entries: string[] = [];
  const { scheduler, insert, jobs } = await bootInMemory(
    'unavailable',
    (entry) => (entries.push(entry) > 1 ? Promise.reject(new Error('no reply')) : Promise.resolve()),
    30_000,
  );
  jest.spyOn(jobs, 'now').mockRejectedValue(new StoreError('unavailable', 'down', undefined));
  await scheduler.enqueue(Echo, 'starts the outage');
  insert.mockRestore();
  const { id, spooled } = await scheduler.enqueue(Echo, 'a');
  expect([spooled, await jobs.restoredIds([id])]).toEqual([undefined, new Map([[id, id]])]);
  expect(await scheduler.count()).toBe(1);
});

it('tries a database that answers probes but saves no jobs less and less often, and logs that once', async () => {
  // With a long `spool.after`, each call waits until its insert has failed, so no old insert delays the next call.
  const { app, scheduler, insert } = await bootInMemory('unavailable', undefined, 30_000);
  const monotonicMs = realTime.monotonicMs.bind(realTime);
  let aheadMs = 0;
  jest.spyOn(realTime, 'monotonicMs').mockImplementation(() => monotonicMs() + aheadMs);
  /** A signal cannot be spooled, so it sends a probe first. */
  const isActiveAfter = async (ms: number) => {
    aheadMs += ms;
    await scheduler.signal(Go, 'probe', {});
    return app.get(RatchetMonitor).snapshot().spool?.active;
  };
  await scheduler.enqueue(Echo, 'a');
  expect(await isActiveAfter(0)).toBe(false);
  for (const holdMs of [1_000, 2_000, 4_000, 8_000, 16_000, 16_000]) {
    expect((await scheduler.enqueue(Echo, 'a')).spooled).toBe(true);
    if (holdMs >= 8_000) expect(await isActiveAfter(holdMs / 2)).toBe(true);
    expect(await isActiveAfter(holdMs >= 8_000 ? holdMs / 2 : holdMs)).toBe(false);
  }
  expect(apps.lines(/saved no job since its last outage/)).toHaveLength(1);
  expect(apps.lines(/skip the spool/)).toHaveLength(1);
  insert.mockRestore();
  await scheduler.enqueue(Echo, 'a');
  expect(apps.lines(/skip the spool/)).toHaveLength(2);
});

it('stops reporting a failed put after 30 seconds', async () => {
  const { app, scheduler, jobs } = await bootInMemory('unavailable', () => Promise.reject(new Error('full')));
  jest.spyOn(jobs, 'now').mockRejectedValue(new StoreError('unavailable', 'down', undefined));
  expect(await outcomeOf(scheduler.enqueue(Echo, 'a'))).toBe('SPOOL_UNAVAILABLE');
  const status = () => app.get(RatchetMonitor).snapshot().spool;
  expect(status()).toEqual({ active: true, problem: expect.stringContaining('full') });
  await sleep(29_000);
  expect(status()).toHaveProperty('problem');
  await sleep(1_001);
  expect(status()).toEqual({ active: true });
}, 60_000);

it('stops retrying the insert of a buffered job that a drain has spooled', async () => {
  const { app, scheduler, insert, entries } = await bootInMemory('unavailable');
  const { saved } = await scheduler.enqueue(Dropped, 'a', { durability: 'buffered' });
  await Promise.all([app.get(RatchetRuntime).drain(), saved]);
  insert.mockRestore();
  await (
    await scheduler.enqueue(Echo, 'waits for the retry', { durability: 'buffered' })
  ).saved;
  await until(() => apps.lines(/being saved again/).length > 0);
  expect(await scheduler.count({ name: Dropped })).toBe(0);
  await scheduler.restore(entries[0]!);
  expect(await scheduler.count({ name: Dropped })).toBe(1);
  expect(apps.lines(/runs a second time/)).toHaveLength(1);
});

describe('with many timers at the same moment', () => {
  // Node.js fires these timers in one tick, so the calls are combined. Virtual time fires each timer in a tick of its own.
  useRealTime();

  it('spools thousands of buffered calls as a few entries at a time', async () => {
    const entries: string[] = [];
    let [running, maxRunning] = [0, 0];
    const { app, scheduler } = await bootInMemory('unavailable', async (entry) => {
      maxRunning = Math.max(maxRunning, (running += 1));
      await setImmediate();
      running -= 1;
      entries.push(entry);
    });
    const handles = await Promise.all(
      Array.from({ length: 2_000 }, () => scheduler.enqueue(Echo, 'a', { durability: 'buffered' })),
    );
    await app.close();
    await Promise.all(handles.map(({ saved }) => saved));
    expect(maxRunning).toBeLessThanOrEqual(4);
    expect(entries.length).toBeLessThan(100);
    const next = await bootInMemory('unavailable');
    for (const entry of entries) await next.scheduler.restore(entry);
    expect(await next.scheduler.count()).toBe(2_000);
  });
});

it('does not tell the caller to enqueue a buffered job again if put may have stored it', async () => {
  const { app, scheduler } = await bootInMemory('unavailable', () => Promise.reject(new Error('no reply')));
  const { saved } = await scheduler.enqueue(Echo, 'a', { durability: 'buffered' });
  await app.get(RatchetRuntime).drain({ timeout: 50 });
  expect(await outcomeOf(saved)).toBe('SPOOL_UNAVAILABLE');
});

it('refuses an entry of another instance, and asks for a retry after its own shutdown', async () => {
  const { app, scheduler, entries } = await bootInMemory('unavailable');
  await scheduler.enqueue(Echo, 'a');
  const other = await apps.boot(
    {},
    { store: memoryStore(), worker: false },
    { imports: [RatchetModule.forRoot({ name: 'billing', store: memoryStore(), worker: false })] },
  );
  const billing = other.app.get(RatchetInstances).get('billing').scheduler;
  await expect(billing.restore(entries[0]!)).rejects.toThrow(/SPOOL_ENTRY_REFUSED.*"default".*"billing"/);
  await app.close();
  await expect(scheduler.restore(entries[0]!)).rejects.toMatchObject({ retryable: true });
});

it('keeps the error of the store for a call in a handler that cannot be spooled', async () => {
  const spool = { put: async () => undefined };
  const { app, scheduler } = await apps.boot(
    {
      echo: [
        Echo,
        (key: string) => outcomeOf(app.get(JobScheduler).enqueue(Echo, 'b', { businessKey: key })),
      ],
    },
    { store: memoryStore(), spool },
  );
  const handle = await scheduler.enqueue(Echo, 'key', { delay: '1h' });
  jest
    .spyOn(connectionOf(app).jobs, 'insert')
    .mockRejectedValue(new StoreError('unavailable', 'down', undefined));
  await scheduler.reschedule(handle.id, { delay: 0 });
  expect(await handle.result()).toBe('STORE_FAULT');
});
