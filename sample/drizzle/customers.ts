/**
 * Creates a customer, a welcome job and a monthly report schedule in one transaction, so that all or none of them
 * exist.
 */
import { Inject, Injectable } from '@nestjs/common';
import { eq, sql } from 'drizzle-orm';
import {
  defineJob,
  Job,
  JobContext,
  type JobHandle,
  JobScheduler,
  JobTransactionContext,
  type PayloadOf,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { customers, DB, type Db } from './database.js';

const Welcome = defineJob<{ name: string }>('customer.welcome', {
  backoff: { type: 'fixed', delay: '100ms' },
});
const Report = defineJob<{ name: string }>('customer.report');

@Injectable()
export class Customers {
  constructor(
    @Inject(DB) private readonly db: Db,
    private readonly scheduler: JobScheduler,
    private readonly recurring: RecurringScheduler,
  ) {}

  signUp(name: string, card: 'good' | 'declined'): Promise<JobHandle> {
    return this.db.transaction(async (transaction) => {
      await transaction.insert(customers).values({ name });
      await this.recurring.create(
        { id: `report:${name}`, expression: '@monthly', job: Report, payload: { name } },
        { transaction },
      );
      const job = await this.scheduler.enqueue(Welcome, { name }, { transaction });
      if (card === 'declined') throw new Error('the card was declined');
      return job;
    });
  }

  /**
   * Fails once on purpose. The customer is still credited only once, because the credit is committed together with the
   * job's success.
   */
  @Job(Welcome, { transactional: true })
  async welcome({ name }: PayloadOf<typeof Welcome>, ctx: JobTransactionContext): Promise<void> {
    await ctx.transaction
      .update(customers)
      .set({ credit: sql`${customers.credit} + 10` })
      .where(eq(customers.name, name));
    if (ctx.failures === 0) throw new Error('a simulated failure after the write');
  }

  @Job(Report)
  async report({ name }: PayloadOf<typeof Report>, ctx: JobContext): Promise<void> {
    await ctx.step(
      'charge one credit',
      async ({ transaction }) => {
        await transaction
          .update(customers)
          .set({ credit: sql`${customers.credit} - 1` })
          .where(eq(customers.name, name));
      },
      { transactional: true },
    );
    ctx.logger.log(`the monthly report of ${name}`);
  }
}
