import { randomInt, randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Injectable } from '@nestjs/common';
import {
  defineJob,
  Job,
  JobContext,
  type PayloadOf,
  Recurring,
  RecurringContext,
  UnrecoverableError,
} from 'nestjs-ratchet';

const ChargeCard = defineJob<{ sale: number; cents: number; cardToken: string }>('card.charge', {
  lane: 'payments',
  maxRetries: 3,
  backoff: { type: 'exponential', delay: '5s' },
});
const MailReceipt = defineJob<{ sale: number }>('receipt.mail', { lane: 'mail' });

const SHELVES = 12;

/**
 * Simulates customers while the sample stays open, so that the dashboard has load peaks, retries and failures to show.
 */
@Injectable()
export class Trade {
  @Recurring({ every: '2s' }, { id: 'customers', priority: 'critical' })
  async customers(ctx: RecurringContext): Promise<void> {
    // Every two minutes, create more jobs than the five slots can keep up with.
    const rush = Math.sin((Math.PI * ctx.scheduledFor.getTime()) / 120_000) ** 4;
    for (let left = randomInt(4, 9) + Math.round(22 * rush); left > 0; left--) {
      const payload = {
        sale: randomInt(10_000, 99_999),
        cents: randomInt(500, 20_000),
        cardToken: randomUUID(),
      };
      await ctx.enqueue(ChargeCard, payload, { delay: randomInt(2_000) });
    }
  }

  @Job(ChargeCard)
  async charge({ sale, cents }: PayloadOf<typeof ChargeCard>, ctx: JobContext): Promise<void> {
    ctx.logger.log(`charging ${cents} cents for sale ${sale}`);
    await sleep(randomInt(100, 400), undefined, { signal: ctx.signal });
    if (randomInt(12) === 0) throw new Error('the bank answered 503 Service Unavailable');
    if (randomInt(80) === 0) throw new UnrecoverableError(`the card of sale ${sale} was declined`);
    await ctx.enqueue(MailReceipt, { sale });
  }

  @Job(MailReceipt)
  async mail({ sale }: PayloadOf<typeof MailReceipt>, ctx: JobContext): Promise<void> {
    await sleep(randomInt(50, 250), undefined, { signal: ctx.signal });
    if (randomInt(150) === 0) throw new UnrecoverableError(`the mailbox for sale ${sale} is full`);
  }

  @Recurring('* * * * *', { id: 'count-stock' })
  async countStock(ctx: RecurringContext): Promise<void> {
    for (let done = 1; done <= SHELVES; done++) {
      await sleep(500, undefined, { signal: ctx.signal });
      ctx.progress({ done, total: SHELVES });
    }
  }
}
