/** One small app, written for `@nestjs/bullmq` and for Ratchet. Both versions call the same `Shop`, which records the effects. */
import { BullModule, Processor, WorkerHost } from '@nestjs/bullmq';
import { Test, type TestingModule } from '@nestjs/testing';
import { type Job as BullJob, type QueueOptions } from 'bullmq';
import { defineJob, Job, type JobContext, RatchetModule } from 'nestjs-ratchet';
import { type Order, type Page } from './page.js';

export const MAILS_PER_HOUR = 100;
export const Ship = defineJob<{ count: number }>('order.ship', { lane: 'orders', maxRetries: 0 });
const PrintLabel = defineJob<Order, string>('label.print', { lane: 'labels', maxRetries: 0 });

export const itemsOf = (count: number): Order[] =>
  Array.from({ length: count }, (_, n) => ({ orderId: `item-${n}` }));

export class Shop {
  /** How often each effect has happened. */
  readonly effects: Record<string, number> = {};

  record(effect: string): void {
    this.effects[effect] = (this.effects[effect] ?? 0) + 1;
  }

  pay(kind: string, { orderId }: Order, isLastAttempt: boolean): void {
    this.record(`${kind} ${orderId}`);
    if (!orderId.startsWith('declined')) return;
    if (isLastAttempt) this.record(`give up ${orderId}`);
    throw new Error('The card was declined.');
  }

  label({ orderId }: Order): string {
    this.record('label');
    return orderId;
  }

  ship(labels: unknown[]): void {
    this.record(`ship ${new Set(labels).size}`);
  }
}

export async function bootOnBullMq(shop: Shop, options: QueueOptions): Promise<TestingModule> {
  @Processor('mail', { limiter: { max: MAILS_PER_HOUR, duration: 3_600_000 } })
  class Mail extends WorkerHost {
    async process() {
      shop.record('mail');
    }
  }

  @Processor('orders', { stalledInterval: 100 })
  class Orders extends WorkerHost {
    async process(job: BullJob<Order>) {
      if (job.name === 'ship') shop.ship(Object.values(await job.getChildrenValues()));
      else shop.pay(job.name, job.data, job.attemptsMade + 1 >= (job.opts.attempts ?? 1));
    }
  }

  @Processor('labels', { concurrency: 10 })
  class Labels extends WorkerHost {
    async process(job: BullJob<Order>) {
      return shop.label(job.data);
    }
  }

  const imports = [
    BullModule.forRoot(options),
    BullModule.registerQueue({ name: 'mail' }, { name: 'orders' }, { name: 'labels' }),
  ];
  const providers = [Mail, Orders, Labels];
  const app = await (await Test.createTestingModule({ imports, providers }).compile()).init();
  for (const host of providers) await app.get<WorkerHost>(host).worker.waitUntilReady();
  return app;
}

export async function bootOnRatchet(
  shop: Shop,
  page: Page,
  options: { connection: string; worker: boolean },
): Promise<TestingModule> {
  class Jobs {
    @Job(page.SendInvoice)
    invoice() {
      shop.record('mail');
    }

    @Job(page.Remind)
    remind() {
      shop.record('mail');
    }

    @Job(page.Charge)
    charge(order: Order, ctx: JobContext) {
      shop.pay('charge', order, ctx.isLastAttempt);
    }

    @Job(page.Refund)
    refund(order: Order, ctx: JobContext) {
      shop.pay('refund', order, ctx.isLastAttempt);
    }

    @Job(PrintLabel)
    label(item: Order) {
      return shop.label(item);
    }

    @Job(Ship)
    async ship({ count }: { count: number }, ctx: JobContext) {
      await page.flow(ctx, PrintLabel, itemsOf(count), (labels) => shop.ship(labels));
    }
  }

  const imports = [RatchetModule.forRoot({ backoff: { type: 'none' }, ...options })];
  const app = await Test.createTestingModule({ imports, providers: [Jobs] }).compile();
  app.useLogger(false);
  return app.init();
}
