/** The check that `fromCls` must pass with each adapter of `@nestjs-cls/transactional`. */
import { expect } from '@jest/globals';
import { ClsPluginTransactional, Transactional, TransactionHost } from '@nestjs-cls/transactional';
import { Global, Injectable, Module } from '@nestjs/common';
import { ClsModule, ClsService } from 'nestjs-cls';
import {
  defineJob,
  Job,
  type JobContext,
  JobScheduler,
  RatchetModule,
  type RatchetOptions,
} from 'nestjs-ratchet';
import { fromCls } from 'nestjs-ratchet/cls';
import { type HandlerApps } from '../../support/handler-app.js';
import { type AppOrm } from '../../support/stores/store-entry.js';

type Orm = Pick<AppOrm, 'options' | 'client' | 'clsAdapter' | 'write' | 'committed'>;

const Whole = defineJob<string>('whole', { maxRetries: 0 });
const Stepped = defineJob<string>('stepped', { maxRetries: 0 });
const Later = defineJob<string>('later');

export async function expectServicesToJoin(
  apps: HandlerApps,
  orm: Orm,
  connectionName?: string,
): Promise<void> {
  const host = () => TransactionHost.getInstance<Orm['clsAdapter']>(connectionName);
  @Injectable()
  class Service {
    @Job(Whole, { transactional: true })
    async work(what: string) {
      await orm.write(host().tx, `${what} for ${cls.get('tenantId')}`);
      await this.nested(what);
      if (what.startsWith('failing')) throw new Error('Roll back.');
    }
    @Job(Stepped)
    async stepped(what: string, ctx: JobContext) {
      cls.set('unsaved', what);
      await ctx.step('work', () => this.work(cls.get('unsaved')), { transactional: true, maxRetries: 0 });
    }
    @Transactional(connectionName as string)
    async nested(what: string) {
      await orm.write(host().tx, `nested in ${what}`);
      await scheduler.enqueue(Later, what, { delay: '1h' });
    }
  }
  @Global()
  @Module({ providers: [orm.client], exports: [orm.client.provide] })
  class DatabaseModule {}
  const plugin = new ClsPluginTransactional({ adapter: orm.clsAdapter, connectionName });
  @Module({
    imports: [
      RatchetModule.forRoot({
        ...(orm.options as RatchetOptions),
        ...fromCls({ tenant: 'tenantId', transactionHost: connectionName }),
      }),
      DatabaseModule,
      ClsModule.forRoot({ global: true, plugins: [plugin] }),
    ],
    providers: [Service],
  })
  class App {}
  const app = await (await apps.create(App)).init();
  const cls = app.get<ClsService<{ tenantId: string; unsaved: string }>>(ClsService);
  const scheduler = app.get(JobScheduler);
  const callers = {
    request: (what: string) => host().withTransaction(() => app.get(Service).work(what)),
    handler: async (what: string) => (await scheduler.enqueue(Whole, what)).result(),
    step: async (what: string) => (await scheduler.enqueue(Stepped, what)).result(),
  };

  await cls.runWith({ tenantId: 'acme', unsaved: '' }, async () => {
    for (const [name, call] of Object.entries(callers)) {
      await call(name);
      await expect(call(`failing ${name}`)).rejects.toThrow('Roll back.');
    }
  });

  const names = Object.keys(callers);
  expect(await orm.committed()).toEqual(names.flatMap((name) => [`${name} for acme`, `nested in ${name}`]));
  const { jobs } = await scheduler.find({ name: Later, tenant: 'acme' });
  expect(jobs.map(({ payload }) => String(payload)).sort()).toEqual(names.sort());
  await app.close();
}
