// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { createHash } from 'node:crypto';
import { afterEach, expect, it, jest } from '@jest/globals';
import { defineJob, RatchetEvents, RatchetInstances, RatchetModule, RatchetMonitor } from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { Redaction } from '../../../lib/admin/operator/redaction.js';
import { REDACTED } from '../../../lib/errors/credentials.js';
import { whyNotReady } from '../../../lib/health/health-rules.js';
import { THIS_PROCESS } from '../../../lib/client/enqueue/spool/process-origin.js';
import { SpareEntries } from '../../../lib/client/enqueue/spool/spare-entries.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { deferred } from '../../support/engine-node.js';
import { testLogger } from '../../support/test-logger.js';
import { connectionOf, type Options } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { createTcpProxy, type TcpProxy } from '../../support/tcp-proxy.js';
import { until } from '../../support/until.js';

const apps = new PostgresApps();
const Echo = defineJob<string, string>('echo');
const proxies: TcpProxy[] = [];
afterEach(() => Promise.all(proxies.splice(0).map((proxy) => proxy.close())));

async function boot(options: Options = {}, store = memoryStore()) {
  const { app, scheduler } = await apps.boot(
    { echo: [Echo, (text: string) => text] },
    { spool: { instance: 'spare' }, ...options },
    { imports: [RatchetModule.forRoot({ name: 'spare', store })] },
  );
  return { app, scheduler, spare: app.get(RatchetInstances).get('spare') };
}

async function stoppedProxy(): Promise<TcpProxy> {
  const proxy = await createTcpProxy(apps.database.url);
  proxies.push(proxy);
  proxy.refuse(true);
  return proxy;
}

/** Makes the next entries look as if another process, whose clock is an hour behind, had written them. */
function spoolAsSlowStranger(): void {
  const put = Reflect.get(SpareEntries.prototype, 'put');
  jest.spyOn(SpareEntries.prototype, 'put').mockImplementation(function (
    this: SpareEntries,
    entry,
    ids,
    name,
  ) {
    const outer = JSON.parse(entry) as { body: string };
    const body = outer.body
      .replace(THIS_PROCESS, 'stranger')
      .replaceAll(/(?<="(?:earliest|latest)Ms":)[\d.]+/g, (ms) => String(Number(ms) - 3_600_000));
    const checksum = createHash('sha256').update(body).digest('base64url');
    return put.call(this, JSON.stringify({ ...outer, body, checksum }), ids, name);
  });
}

it('is ready after a boot in an outage, explains its spooled jobs, and moves them without using a retry', async () => {
  const proxy = await stoppedProxy();
  const { app, scheduler, spare } = await boot({
    connection: proxy.url,
    startup: { onDatabaseDown: 'continue' },
    spool: { instance: 'spare', after: 100 },
  });
  expect(whyNotReady(app.get(RatchetMonitor).snapshot())).toBeUndefined();
  const snoozed = new Promise((resolve) => spare.get(RatchetEvents).on('job.snoozed', resolve));
  spoolAsSlowStranger();
  const [handle, delayed] = await scheduler.enqueueMany(Echo, [
    { payload: 'a' },
    { payload: 'b', options: { delay: '10m' } },
  ]);
  const entryId = (await spare.scheduler.find()).jobs[0]!.id;
  for (const { id } of [handle!, delayed!])
    expect(await scheduler.explain(id)).toMatchObject({ id, reason: 'spooled', instance: 'spare', entryId });
  await expect(scheduler.explain('ffffffff-ffff-7fff-bfff-ffffffffffff')).rejects.toThrow('STORE_FAULT');
  expect(await scheduler.diagnose()).toContainEqual(
    expect.objectContaining({ code: 'spool_waiting', data: { instance: 'spare', count: 1 } }),
  );
  expect(await spare.scheduler.explain(entryId)).toMatchObject({
    sentence: expect.stringContaining('moves spooled jobs to the instance "default"'),
  });
  const shown = new Redaction((value) => value, testLogger()).of(await spare.scheduler.get(entryId));
  expect(shown?.payload).toEqual({ ids: [handle!.id, delayed!.id], entry: REDACTED });
  await snoozed;
  expect(await spare.scheduler.get(entryId)).toMatchObject({ name: 'ratchet.spool.default', failures: 0 });
  proxy.refuse(false);
  await until(async () => (await spare.scheduler.count()) === 0);
  expect([handle!.spooled, await handle!.result()]).toEqual([true, 'a']);
  const why = await scheduler.explain(delayed!.id);
  expect(why.reason === 'not_due' && Math.round(why.dueInMs / 60_000)).toBe(10);
});

it('puts an entry that the database refuses into the dead letter of the spare, from where it can be redriven', async () => {
  const { app, scheduler, spare } = await boot({ worker: false, spool: { instance: 'spare', after: 100 } });
  await apps.database.query(`alter table ratchet.job add constraint no_echo check (name <> 'echo')`);
  jest
    .spyOn(connectionOf(app).jobs, 'insert')
    .mockRejectedValue(new StoreError('unavailable', 'down', undefined));
  const { id } = await scheduler.enqueue(Echo, 'a');
  const { entryId = '' } = (await scheduler.explain(id)) as { entryId?: string };
  expect(await spare.scheduler.cancel(id)).toBe(false);
  await expect(spare.scheduler.handle(entryId).result()).rejects.toThrow(/SPOOL_ENTRY_REFUSED.*no_echo/);
  expect(await scheduler.explain(id)).toMatchObject({
    reason: 'spooled',
    error: expect.stringContaining('no_echo'),
  });
  expect((await scheduler.diagnose()).map(({ code }) => code)).toContain('spool_refused');
  await apps.database.query('alter table ratchet.job drop constraint no_echo');
  await spare.scheduler.redrive(entryId);
  await until(async () => (await scheduler.get(id)) !== undefined);
});

it.each(['25s', 0] as const)(
  'gives buffered jobs to the spare during a joint drain with the timeout %s',
  async (drainTimeout) => {
    const [proxy, store] = [await stoppedProxy(), memoryStore()];
    const startup = { onDatabaseDown: 'continue' } as const;
    const spool = { instance: 'spare', after: 200 };
    const { app, scheduler } = await boot(
      { connection: proxy.url, startup, drainTimeout, spool, worker: false },
      store,
    );
    const { id, saved } = await scheduler.enqueue(Echo, 'a', { durability: 'buffered' });
    await app.close();
    await saved;
    const next = await boot({}, store);
    await until(async () => (await next.scheduler.get(id))?.status === 'succeeded');
  },
);

it('leaves the entries of an app with another schema in a shared spare', async () => {
  const [proxy, store] = [await stoppedProxy(), memoryStore()];
  const spool = { instance: 'spare', after: 10 };
  const shop = await boot(
    { connection: proxy.url, schema: 'shop', startup: { onDatabaseDown: 'continue' }, spool },
    store,
  );
  const { id } = await shop.scheduler.enqueue(Echo, 'a');
  await shop.app.close();
  const { spare } = await boot({ connection: undefined, store: memoryStore() }, store);
  const [entry] = (await spare.scheduler.find({ tag: id })).jobs;
  expect(await spare.scheduler.explain(entry!.id)).toMatchObject({ reason: 'no_handler' });
});

it('keeps slots free for the own jobs of the spare while entries wait for the database', async () => {
  const Bill = defineJob('bill', { instance: 'spare' });
  const { app, scheduler } = await apps.boot(
    { bill: [Bill, () => 'billed'] },
    { connection: undefined, store: memoryStore(), spool: { instance: 'spare' } },
    { imports: [RatchetModule.forRoot({ name: 'spare', store: memoryStore(), concurrency: 4 })] },
  );
  const spare = app.get(RatchetInstances).get('spare');
  const { jobs } = connectionOf(app);
  jest.spyOn(jobs, 'insert').mockRejectedValue(new StoreError('unavailable', 'down', undefined));
  const { promise: isBack, resolve: comeBack } = deferred();
  const restoreNow = jobs.restore.bind(jobs);
  const restore = jest
    .spyOn(jobs, 'restore')
    .mockImplementation((given) => isBack.then(() => restoreNow(given)));
  await Promise.all(Array.from({ length: 20 }, () => scheduler.enqueue(Echo, 'a')));
  await until(() => restore.mock.calls.length >= 2);
  expect(await (await spare.scheduler.enqueue(Bill)).result()).toBe('billed');
  expect(restore).toHaveBeenCalledTimes(2);
  comeBack();
  await until(async () => (await scheduler.count()) === 20);
});

it('reports an entry in the diagnosis of the spare while that entry is being moved', async () => {
  const { app, scheduler } = await apps.boot(
    {},
    { connection: undefined, store: memoryStore(), spool: { instance: 'spare' } },
    { imports: [RatchetModule.forRoot({ name: 'spare', connection: apps.database.url })] },
  );
  const { jobs } = connectionOf(app);
  jest.spyOn(jobs, 'insert').mockRejectedValue(new StoreError('unavailable', 'down', undefined));
  const reply = deferred<[]>();
  const restore = jest.spyOn(jobs, 'restore').mockReturnValueOnce(reply.promise);
  await scheduler.enqueue(Echo, 'a');
  await until(() => restore.mock.calls.length > 0);
  const findings = await app.get(RatchetInstances).get('spare').scheduler.diagnose();
  reply.resolve([]);
  expect(findings).toContainEqual(
    expect.objectContaining({ code: 'spool_waiting', data: { main: 'default', count: 1 } }),
  );
});

it('moves an entry although the option context of the spare rejects jobs without a saved context', async () => {
  const run = jest.fn(() => Promise.reject(new Error('no tenant')));
  const { app, scheduler } = await apps.boot(
    { echo: [Echo, (text: string) => text] },
    { connection: undefined, store: memoryStore(), spool: { instance: 'spare' } },
    {
      imports: [
        RatchetModule.forRoot({ name: 'spare', store: memoryStore(), context: { capture: () => 't', run } }),
      ],
    },
  );
  const { jobs, queue } = connectionOf(app);
  jest.spyOn(queue, 'insertClaimed').mockResolvedValue([]);
  jest.spyOn(jobs, 'insert').mockRejectedValue(new StoreError('unavailable', 'down', undefined));
  const handle = await scheduler.enqueue(Echo, 'a');
  expect([handle.spooled, await handle.result({ timeout: '10s' })]).toEqual([true, 'a']);
  expect(run).not.toHaveBeenCalled();
});

it('warns at boot if the spare keeps its jobs in memory, or does not serve the lane of the entries', async () => {
  await apps.boot(
    {},
    { connection: undefined, store: memoryStore(), spool: { instance: 'spare' } },
    { imports: [RatchetModule.forRoot({ name: 'spare', store: memoryStore(), serveLanes: ['default'] })] },
  );
  expect(apps.lines(/Spooled jobs are lost when this process ends/)).toHaveLength(1);
  expect(apps.lines(/serveLanes of the instance "spare" lacks the lane "spool"/)).toHaveLength(1);
});

it('does not boot if the spool names an unknown instance or its own instance', async () => {
  const options = { connection: undefined, store: memoryStore(), worker: false } as Options;
  await expect(boot({ ...options, spool: { instance: 'spar' } })).rejects.toThrow(
    /spool\.instance.*Did you mean "spare"\?/,
  );
  await expect(boot({ ...options, spool: { instance: 'default' } })).rejects.toThrow(
    'must name another instance',
  );
});
