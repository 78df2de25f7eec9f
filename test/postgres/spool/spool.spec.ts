import { randomBytes } from 'node:crypto';
import { setImmediate } from 'node:timers/promises';
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  defineSignal,
  type JobContext,
  JobScheduler,
  RatchetEvents,
  RatchetInstances,
  RatchetModule,
  RatchetMonitor,
  RatchetRuntime,
} from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { postgresStore } from 'nestjs-ratchet/postgres';
import pg from 'pg';
import { defer, throwError } from 'rxjs';
import { degradations, whyNotReady } from '../../../lib/health/health-rules.js';
import { StoreError } from '../../../lib/store/store-fault.js';
import { realTime } from '../../../lib/support/timing/clock.js';
import { connectionOf, type Options } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { createTcpProxy, type TcpProxy } from '../../support/tcp-proxy.js';
import { until } from '../../support/until.js';

const apps = new PostgresApps();
const Echo = defineJob<string, string>('echo');
const Dropped = defineJob<string>('dropped', { history: 'drop' });
const Ordered = defineJob<string>('ordered', { concurrency: { limit: 1, ordered: true, key: (key) => key } });
const Debounced = defineJob<string>('debounced', { debounce: { period: '1s', key: (key) => key } });
const Wait = defineJob('wait');
const Go = defineSignal<string>('go');
const proxies: TcpProxy[] = [];
afterEach(() => Promise.all(proxies.splice(0).map((proxy) => proxy.close())));

const HOUR_MS = 3_600_000;
function shiftClock(byMs: number) {
  const now = Date.now.bind(Date);
  return jest.spyOn(Date, 'now').mockImplementation(() => now() + byMs);
}

/** Boots an app on the memory store. Its inserts fail with errors of the given kind. */
async function bootInMemory(
  kind: 'unavailable' | 'unknown',
  put?: (entry: string) => Promise<unknown>,
  after = 10,
) {
  const entries: string[] = [];
  const spool = { put: put ?? (async (entry: string) => entries.push(entry)), after };
  const { app, scheduler } = await apps.boot(
    {},
    { connection: undefined, store: memoryStore(), worker: false, spool },
  );
  const { jobs } = connectionOf(app);
  const insert = jest.spyOn(jobs, 'insert').mockRejectedValue(new StoreError(kind, 'down', undefined));
  return { app, scheduler, entries, insert, jobs };
}

const outcomeOf = (call: Promise<unknown>) =>
  call.then(
    (handle) => (handle as { spooled?: true } | undefined)?.spooled,
    (error: unknown) => (error as { code: string }).code,
  );

/** Boots a worker, and a producer with a spool that reaches the database through a proxy. */
async function boot(shared: Options = {}, own: Options = {}, startsDown = false) {
  const runs: string[] = [];
  const entries: string[] = [];
  const { scheduler: mover } = await apps.boot(
    { echo: [Echo, (text: string) => (runs.push(text), text)] },
    shared,
  );
  const proxy = await createTcpProxy(apps.database.url);
  proxies.push(proxy);
  const stop = (): void => (proxy.refuse(true), proxy.cut());
  if (startsDown) stop();
  const spool = { put: async (entry: string) => entries.push(entry), after: 200 };
  const store = postgresStore({ connection: proxy.url });
  const options = { worker: false, connection: undefined, store, spool, ...shared, ...own } as Options;
  const { app, scheduler } = await apps.boot({}, options);
  const restoreAll = () =>
    Promise.all([...entries, ...entries].map((entry) => mover.restore(Buffer.from(entry))));
  return { runs, entries, mover, proxy, stop, app, scheduler, restoreAll };
}

describe.each(['PostgreSQL', 'memory'])('the spool on the store %s', (name) => {
  async function bootFailing() {
    const [runs, entries] = [[] as string[], [] as string[]];
    const { app, scheduler } = await apps.boot(
      {
        echo: [Echo, (text: string) => (runs.push(text), text)],
        wait: [Wait, (_: unknown, ctx: JobContext) => ctx.waitForSignal('go', Go)],
      },
      {
        ...(name === 'memory' && { connection: undefined, store: memoryStore() }),
        spool: { put: async (entry: string) => entries.push(entry), after: '30s' },
      },
    );
    const { jobs, queue } = connectionOf(app);
    const insert = jobs.insert.bind(jobs);
    const fail = () => {
      jest.spyOn(queue, 'insertClaimed').mockResolvedValue([]);
      return jest.spyOn(jobs, 'insert').mockRejectedValue(new StoreError('unavailable', 'down', undefined));
    };
    return { runs, entries, scheduler, insert, fail };
  }

  it('runs a job once despite repeated restores and a late insert, and dates it from the call', async () => {
    const { runs, entries, scheduler, insert, fail } = await bootFailing();
    await (await scheduler.enqueue(Echo, 'direct')).result();
    const failing = fail();
    const calledAt = Date.now();
    const handle = await scheduler.enqueue(Echo, 'a', { delay: 100 });
    const result = handle.result();
    expect(await scheduler.explain(handle.id)).toMatchObject({ reason: 'spooled' });
    await Promise.all([1, 2, 3].map(() => scheduler.restore(entries[0]!)));
    expect([handle.spooled, await result]).toEqual([true, 'a']);
    await scheduler.restore(entries[0]!);
    const [late] = failing.mock.calls[0]!;
    // A job that is due at once is inserted by another statement, which also sends the wakeup.
    for (const delayMs of [100, 0])
      await expect(insert([{ ...late[0]!, delayMs }])).rejects.toMatchObject({ kind: 'bad_row' });
    expect([runs, await scheduler.count()]).toEqual([['direct', 'a'], 2]);
    const job = (await scheduler.get(handle.id))!;
    expect(job.scheduledAt.getTime() - job.createdAt.getTime()).toBeGreaterThanOrEqual(100);
    expect(job.scheduledAt.getTime() - calledAt).toBeLessThan(500);
    expect(job.createdAt.getTime() - calledAt).toBeLessThan(400);
  });

  it('counts signals, delays and expiry from the original call, although the clock of the process is wrong', async () => {
    const { entries, scheduler, fail } = await bootFailing();
    fail();
    const clock = shiftClock(HOUR_MS);
    const [waiting, expiring] = await Promise.all([
      scheduler.enqueue(Wait),
      scheduler.enqueue(Echo, 'a', { expiresIn: 100 }),
    ]);
    clock.mockRestore();
    await scheduler.signal(Go, 'sent before the move', {});
    const slowClock = shiftClock(-HOUR_MS);
    const delayed = await scheduler.enqueue(Echo, 'b', { delay: '10m' });
    slowClock.mockRestore();
    for (const entry of entries) await scheduler.restore(entry);
    expect(await waiting.result({ timeout: '5s' })).toBe('sent before the move');
    await expect(expiring.result()).rejects.toThrow('JOB_EXPIRED');
    const { scheduledAt } = (await scheduler.get(delayed.id))!;
    expect(Math.round((scheduledAt.getTime() - Date.now()) / 60_000)).toBe(10);
  });

  it('returns the result of the earlier job if the idempotency key was taken', async () => {
    const { entries, scheduler, fail } = await bootFailing();
    const options = { idempotencyKey: 'key' };
    const [first] = await scheduler.enqueueMany(Echo, [{ payload: 'first', options }, { payload: 'other' }]);
    fail();
    const handles = await scheduler.enqueueMany(Echo, [{ payload: 'second', options }, { payload: 'b' }]);
    const results = Promise.all(handles.map((handle) => handle.result({ timeout: '20s' })));
    await scheduler.restore(entries[0]!);
    expect(await results).toEqual(['first', 'b']);
    expect(await scheduler.explain(handles[0]!.id)).toMatchObject({
      reason: 'not_found',
      sentence: expect.stringContaining(`the job ${first!.id} has the same idempotency key`),
    });
  });
});

it('skips a silent database after the first call, and uses the database again when it replies', async () => {
  const { app, scheduler, proxy, runs, restoreAll } = await boot();
  const events: string[] = [];
  app.get(RatchetEvents).on('job.spooled', ({ jobId }) => events.push(jobId));
  proxy.freeze();
  const first = await scheduler.enqueue(Echo, 'a');
  const insert = jest.spyOn(connectionOf(app).jobs, 'insert');
  const second = await scheduler.enqueue(Echo, 'b');
  const unspoolable = [
    scheduler.enqueue(Echo, 'c', { businessKey: 'key' }),
    scheduler.enqueue(Ordered, 'key'),
    scheduler.enqueue(Debounced, 'key'),
    scheduler.signal(Go, 'go', {}),
  ];
  expect(await Promise.all(unspoolable.map(outcomeOf))).toEqual(Array(4).fill('ENQUEUE_NOT_SPOOLED'));
  expect(events).toEqual([first.id, second.id]);
  expect([first.spooled, second.spooled, insert.mock.calls.length]).toEqual([true, true, 0]);
  const snapshot = app.get(RatchetMonitor).snapshot();
  expect([whyNotReady(snapshot), degradations(snapshot)]).toEqual([
    undefined,
    [expect.stringContaining('spool')],
  ]);
  proxy.thaw();
  proxy.cut();
  await restoreAll();
  await until(() => app.get(RatchetMonitor).snapshot().spool?.active === false && runs.length === 2);
  expect(runs.sort()).toEqual(['a', 'b']);
});

it('does not run a job twice if its insert committed but the reply was lost', async () => {
  const { app, scheduler, mover, stop, runs, restoreAll } = await boot();
  const { jobs } = connectionOf(app);
  const insert = jobs.insert.bind(jobs);
  jest.spyOn(jobs, 'insert').mockImplementationOnce(async (given) => {
    await insert(given);
    stop();
    throw new StoreError('unknown', 'lost', undefined);
  });
  const handle = await scheduler.enqueue(Echo, 'a');
  await mover.handle(handle.id).result();
  await restoreAll();
  expect([handle.spooled, runs, await mover.count()]).toEqual([true, ['a'], 1]);
});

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

it('spools a job while the database is closed to new connections', async () => {
  const url = new URL(apps.database.url);
  const name = url.pathname.slice(1);
  url.pathname = '/postgres';
  const admin = new pg.Client(url.href);
  await admin.connect();
  const { scheduler, proxy } = await boot({}, { spool: { put: async () => undefined, after: '1m' } });
  try {
    await admin.query(`alter database "${name}" allow_connections false`);
    proxy.cut();
    // A call that meets a connection that has just broken is spooled for that reason.
    await until(() =>
      scheduler.count().then(
        () => false,
        (error: unknown) => String(error).includes('55000'),
      ),
    );
    expect(await outcomeOf(scheduler.enqueue(Echo, 'a'))).toBe(true);
  } finally {
    await admin.query(`alter database "${name}" allow_connections true`).finally(() => admin.end());
  }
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
  expect([spooled, await jobs.restoredIds?.([id])]).toEqual([undefined, new Map([[id, id]])]);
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
  const later = jest.spyOn(realTime, 'monotonicMs').mockReturnValue(realTime.monotonicMs() + 30_001);
  const laterStatus = status();
  later.mockRestore();
  expect(laterStatus).toEqual({ active: true });
});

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
    { connection: undefined, store: memoryStore(), worker: false },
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
    { connection: undefined, store: memoryStore(), spool },
  );
  const handle = await scheduler.enqueue(Echo, 'key', { delay: '1h' });
  jest
    .spyOn(connectionOf(app).jobs, 'insert')
    .mockRejectedValue(new StoreError('unavailable', 'down', undefined));
  await scheduler.reschedule(handle.id, { delay: 0 });
  expect(await handle.result()).toBe('STORE_FAULT');
});

it('does not report a job as saved because another job of its lost insert was restored', async () => {
  const entries: string[] = [];
  const spool = { put: async (entry: string) => entries.push(entry), after: 20 };
  const { app, scheduler } = await apps.boot({}, { worker: false, spool });
  let loseReply = (): void => undefined;
  const lost = new Promise<never>(
    (_, reject) => (loseReply = () => reject(new StoreError('unknown', 'lost', undefined))),
  );
  const insert = jest.spyOn(connectionOf(app).jobs, 'insert').mockReturnValueOnce(lost);
  const ordered = scheduler.enqueue(Ordered, 'key');
  await scheduler.enqueue(Echo, 'a');
  expect(insert.mock.calls.map(([jobs]) => jobs.length)).toEqual([2]);
  await scheduler.restore(entries[0]!);
  loseReply();
  expect([(await ordered).spooled, await scheduler.count()]).toEqual([undefined, 2]);
});

it('encrypts the entries of a process that booted during the outage, and corrects their times', async () => {
  const encryption = { keys: { first: randomBytes(32) } };
  const { scheduler, mover, entries, restoreAll } = await boot(
    { encryption },
    { startup: { onDatabaseDown: 'continue' } },
    true,
  );
  const clock = shiftClock(-HOUR_MS);
  const { id } = await scheduler.enqueue(Echo, 'top secret');
  clock.mockRestore();
  expect(await scheduler.enqueueMany(Echo, [])).toEqual([]);
  await expect(scheduler.enqueueBatch(Echo, ['a'])).rejects.toThrow('ENQUEUE_NOT_SPOOLED');
  const transaction = await apps.database.connect();
  await expect(scheduler.enqueue(Echo, 'a', { transaction })).rejects.toThrow('ENQUEUE_NOT_SPOOLED');
  expect((await scheduler.diagnose()).map(({ code }) => code)).toContain('spool_active');
  expect(entries.map((entry) => entry.includes('top secret'))).toEqual([false]);
  await restoreAll();
  expect(await mover.handle(id).result()).toBe('top secret');
  expect(Date.now() - (await mover.get(id))!.createdAt.getTime()).toBeLessThan(60_000);
  expect(JSON.stringify(await apps.database.query('select payload from ratchet.jobs'))).not.toContain(
    'top secret',
  );
});

it('spools the buffered jobs that a drain cannot save', async () => {
  const { app, scheduler, mover, stop, restoreAll } = await boot();
  stop();
  const { id, saved } = await scheduler.enqueue(Echo, 'a', { durability: 'buffered' });
  await app.close();
  await saved;
  await restoreAll();
  expect(await mover.handle(id).result()).toBe('a');
});

it('rejects a business key, an enqueue while put hangs, and invalid entries', async () => {
  const spool = { put: () => new Promise(() => undefined), timeout: 20 };
  const { app, scheduler } = await apps.boot({}, { worker: false, spool });
  jest
    .spyOn(connectionOf(app).jobs, 'insert')
    .mockRejectedValue(new StoreError('unavailable', 'down', undefined));
  const calls = [
    scheduler.enqueue(Echo, 'a', { businessKey: 'key' }),
    scheduler.enqueue(Echo, 'b'),
    ...['{"ratchetSpool":2}', '{"ratchetSpool":1,"body":"[]"}', 'x', null].map((entry) =>
      app.get(JobScheduler).restore(entry as string),
    ),
  ];
  expect(await Promise.all(calls.map(outcomeOf))).toEqual([
    'ENQUEUE_NOT_SPOOLED',
    'SPOOL_UNAVAILABLE',
    'SPOOL_ENTRY_TOO_NEW',
    ...Array<string>(3).fill('SPOOL_ENTRY_INVALID'),
  ]);
});
