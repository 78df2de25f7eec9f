import { afterEach, expect, it, jest } from '@jest/globals';
import { defineJob, RatchetEvents, RatchetInstances, RatchetModule } from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { StoreError } from '../../lib/store/store-fault.js';
import { connectionOf, type Options } from '../support/handler-app.js';
import { PostgresApps } from '../support/postgres-apps.js';
import { createTcpProxy, type TcpProxy } from '../support/tcp-proxy.js';
import { until } from '../support/until.js';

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

it('moves a job that was enqueued right after a boot in an outage, and uses no retry meanwhile', async () => {
  const proxy = await stoppedProxy();
  const { scheduler, spare } = await boot({ connection: proxy.url, startup: { onDatabaseDown: 'continue' } });
  const snoozed = new Promise((resolve) => spare.get(RatchetEvents).on('job.snoozed', resolve));
  const handle = await scheduler.enqueue(Echo, 'a');
  await snoozed;
  expect(await spare.scheduler.get(handle.id)).toMatchObject({ name: 'ratchet.spool.default', failures: 0 });
  proxy.refuse(false);
  expect([handle.spooled, await handle.result()]).toEqual([true, 'a']);
  await until(async () => (await spare.scheduler.count()) === 0);
});

it('puts an entry that the database refuses into the dead letter of the spare, from where it can be redriven', async () => {
  const { app, scheduler, spare } = await boot({ worker: false });
  await apps.database.query(`alter table ratchet.job add constraint no_echo check (name <> 'echo')`);
  jest
    .spyOn(connectionOf(app).jobs, 'insert')
    .mockRejectedValue(new StoreError('unavailable', 'down', undefined));
  const { id } = await scheduler.enqueue(Echo, 'a');
  await expect(spare.scheduler.handle(id).result()).rejects.toThrow('no_echo');
  await apps.database.query('alter table ratchet.job drop constraint no_echo');
  await spare.scheduler.redrive(id);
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

it('does not boot if the spool names an unknown instance or its own instance', async () => {
  const options = { connection: undefined, store: memoryStore(), worker: false } as Options;
  await expect(boot({ ...options, spool: { instance: 'spar' } })).rejects.toThrow('Did you mean "spare"?');
  await expect(boot({ ...options, spool: { instance: 'default' } })).rejects.toThrow(
    'must name another instance',
  );
});
