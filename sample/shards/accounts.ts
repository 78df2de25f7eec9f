/** Saves a booking together with its job. The two may be on different shards, and still commit or roll back together. */
import { Injectable } from '@nestjs/common';
import { type ClientSession, type Collection, MongoClient } from 'mongodb';
import { defineJob, Job, type JobHandle, JobTransactionContext, RatchetInstances } from 'nestjs-ratchet';

interface Booking {
  readonly accountId: string;
  readonly cents: number;
}

export const Book = defineJob<Booking>('account.book', {
  instance: 'shards',
  concurrency: { limit: 1, key: ({ accountId }) => accountId },
});

@Injectable()
export class Accounts {
  readonly bookings: Collection<Booking>;
  readonly statements: Collection<{ _id: string; lines: number[] }>;

  constructor(
    client: MongoClient,
    private readonly instances: RatchetInstances,
  ) {
    const db = client.db('ratchet_sample');
    this.bookings = db.collection('bookings');
    this.statements = db.collection('statements');
  }

  async book(accountId: string, cents: number, session: ClientSession): Promise<JobHandle> {
    await this.bookings.insertOne({ accountId, cents }, { session });
    // Order holds within one instance, so `pick` gets the key of the limit.
    const { scheduler } = this.instances.pick('shards', accountId);
    return await scheduler.enqueue(Book, { accountId, cents }, { transaction: session });
  }

  @Job(Book, { transactional: true })
  async addToStatement(
    { accountId, cents }: Booking,
    ctx: JobTransactionContext<ClientSession>,
  ): Promise<void> {
    const options = { upsert: true, session: ctx.transaction };
    await this.statements.updateOne({ _id: accountId }, { $push: { lines: cents } }, options);
  }
}
