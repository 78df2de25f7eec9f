/**
 * The app that the browser tests run against. It has 100 000 jobs across all statuses, some with HTML and control
 * characters in their data, and is served through a proxy that strips a path prefix.
 */
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { type AddressInfo } from 'node:net';
import { Injectable, Module, type ModuleMetadata } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import helmet from 'helmet';
import {
  defineJob,
  defineLimit,
  defineSignal,
  Job,
  JobContext,
  JobScheduler,
  RatchetBuckets,
  RatchetModule,
  Recurring,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import {
  basicAuthGuard,
  type DashboardGuardFunction,
  RatchetDashboardModule,
} from 'nestjs-ratchet/dashboard';
import { createMigratedDatabase } from '../support/migrated-database.js';
import { until } from '../support/until.js';

export const HOSTILE = `<img src=x onerror=alert(1)></script>"',&#%\u202e`;
export const PASSWORD = 'hunter2';

interface Order {
  readonly order: number;
}

const Invoice = defineJob<Order>('invoice.send');
const Newsletter = defineJob<Order>('newsletter.send', { lane: 'mail' });
const Export = defineJob<object>('report.export', { lane: 'reports', backoff: { type: 'fixed', delay: 1 } });
const Hostile = defineJob<object>('import.row', { lane: HOSTILE });

const Stripe = defineLimit('stripe', { concurrency: 20, rateLimit: { max: 25, duration: '1s' } });
const Charge = defineJob<{ user: string }>('card.charge', {
  concurrency: { limit: 1, key: ({ user }) => user },
  limits: [Stripe],
});

const Delivered = defineSignal<{ signedBy: string }>('shipment.delivered');
const Label = defineJob<number>('label.print');
export const Fulfil = defineJob<Order>('order.fulfil', { backoff: { type: 'fixed', delay: 1 } });

@Injectable()
class ShopJobs {
  isBankDown = true;

  @Job(Invoice)
  invoice({ order }: Order): void {
    if (order % 25 === 0 && this.isBankDown)
      throw new UnrecoverableError(`the bank timed out on order ${order}`);
    if (order % 200 === 1)
      throw new UnrecoverableError(`cannot reach postgres://shop:${PASSWORD}@ledger/books`);
  }

  @Job(Newsletter)
  newsletter(): void {}

  @Job(Export)
  async export(_: object, ctx: JobContext): Promise<void> {
    ctx.logger.log('reading the orders of November');
    if (ctx.execution === 1) throw new Error('the warehouse closed the connection');
    ctx.logger.warn('3 orders have no country');
    ctx.progress({ done: 640, total: 1000 });
    await once(ctx.signal, 'abort');
  }

  @Job(Hostile)
  hostile(_: object, ctx: JobContext): void {
    ctx.logger.error(HOSTILE);
    ctx.progress(HOSTILE);
    throw new UnrecoverableError(`${HOSTILE} ${'W'.repeat(2_000)}`);
  }

  @Job(Charge)
  async charge(_: object, ctx: JobContext): Promise<void> {
    await once(ctx.signal, 'abort');
  }

  @Job(Fulfil)
  async fulfil({ order }: Order, ctx: JobContext): Promise<void> {
    await ctx.step('check the address', ({ attempt }) => {
      if (attempt === 1) throw new Error('the map service timed out');
      return { street: HOSTILE };
    });
    await ctx.all('labels', Label, [1, 2, 3]);
    await ctx.commit('accepted');
    await ctx.step('charge', () => ({ id: 'ch_1', apiKey: PASSWORD }), { compensate: () => undefined });
    await ctx.waitForAny('delivery', { delivered: Delivered.for(order), late: ctx.timer('3d') });
    await ctx.waitForSignal('review', Delivered.for(HOSTILE));
  }

  @Job(Label)
  label(): void {}

  @Recurring('0 6 1 1 *', { id: 'yearly-statement', timeZone: 'Europe/Lisbon' })
  statement(): void {}
}

export async function openShop() {
  const database = await createMigratedDatabase();
  const node = (nodeId: string, ...imports: NonNullable<ModuleMetadata['imports']>) => {
    @Module({
      imports: [RatchetModule.forRoot({ connection: database.url, nodeId, keepLogs: true }), ...imports],
      providers: [ShopJobs],
    })
    class Shop {}
    return NestFactory.create(Shop, { logger: false, abortOnError: false, forceCloseConnections: true });
  };
  const signIn = basicAuthGuard({
    ops: { password: PASSWORD },
    support: { password: PASSWORD, readOnly: true },
    mailroom: { password: PASSWORD, reveal: false },
  });
  const guard: DashboardGuardFunction = (context) => {
    const { basic, action, job } = context;
    const isRefused =
      basic?.name === 'mailroom' && action && !(action.kind === 'cancel' && job?.lane === 'mail');
    return !isRefused && signIn(context);
  };
  const app = await node('web-1', RatchetDashboardModule.forRoot({ path: 'jobs', guard }));
  await app.setGlobalPrefix('api').use(helmet()).listen(0, '127.0.0.1');
  const proxy = await proxyTo(await app.getUrl());

  const scheduler = app.get(JobScheduler);
  const orders = (length: number) => Array.from({ length }, (_, order) => ({ payload: { order } }));
  await app.get(RatchetBuckets).pauseLane('mail');
  await scheduler.enqueue(Newsletter, { order: 0 }, { tags: ['oldest'] });
  for (let batch = 0; batch < 95; batch++) await scheduler.enqueueMany(Newsletter, orders(1_000));
  for (let batch = 0; batch < 5; batch++) await scheduler.enqueueMany(Invoice, orders(1_000));
  const jobs = {
    charging: await scheduler.enqueue(Charge, { user: HOSTILE }),
    waiting: await scheduler.enqueue(Charge, { user: HOSTILE }),
    delayed: await scheduler.enqueue(Invoice, { order: 7 }, { delay: '3h', priority: 'high' }),
    running: await scheduler.enqueue(
      Export,
      { month: '2026-11', columns: ['order', 'total'], apiKey: PASSWORD },
      { tags: ['finance'] },
    ),
    hostile: await scheduler.enqueue(
      Hostile,
      { [HOSTILE]: HOSTILE.repeat(2_000) },
      { tags: [HOSTILE], businessKey: HOSTILE, metadata: { note: HOSTILE } },
    ),
  };
  await app.get(RecurringScheduler).create({
    id: HOSTILE,
    every: '12h',
    job: Hostile,
    payload: {},
    from: new Date('2020-06-15'),
    until: new Date('2099-06-15'),
  });
  await until(async () => (await scheduler.count({ status: 'failed' })) === 226, 60_000);

  return {
    url: `http://127.0.0.1:${(proxy.address() as AddressInfo).port}/outer/api/jobs`,
    database,
    scheduler,
    recurring: app.get(RecurringScheduler),
    jobs,
    node,
    handlers: app.get(ShopJobs),
    async close() {
      proxy.close().closeAllConnections();
      await scheduler.cancel(jobs.running.id);
      await scheduler.cancel({ name: Charge });
      await app.close();
      await database.drop();
    },
  };
}

async function proxyTo(target: string) {
  const proxy = createServer((asked, response) => {
    if (!asked.url!.startsWith('/outer/')) return void response.writeHead(404).end();
    const headers = { ...asked.headers, host: new URL(target).host };
    const onward = request(
      target + asked.url!.replace('/outer', ''),
      { method: asked.method, headers, agent: false },
      (answer) => answer.pipe(response.writeHead(answer.statusCode!, answer.headers)),
    );
    asked.pipe(onward).on('error', () => response.destroy());
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  return proxy;
}
