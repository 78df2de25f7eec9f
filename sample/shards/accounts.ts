/** Saves a booking together with its job. The two may be on different shards, and still commit or roll back together. */
import { Injectable } from '@nestjs/common';
import { type ClientSession, type Collection, MongoClient, ObjectId } from 'mongodb';
import { defineJob, Job, type JobHandle, JobTransactionContext, RatchetInstances } from 'nestjs-ratchet';

interface Booking {
  readonly accountId: string;
  readonly cents: number;
}

interface BookingRef {
  readonly accountId: string;
  readonly bookingId: string;
}

export const Book = defineJob<BookingRef>('account.book', {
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
    const { insertedId } = await this.bookings.insertOne({ accountId, cents }, { session });
    // Order holds within one instance, so `pick` gets the key of the limit.
    const { scheduler } = this.instances.pick('shards', accountId);
    const bookingId = insertedId.toHexString();
    return await scheduler.enqueue(Book, { accountId, bookingId }, { transaction: session });
  }

  @Job(Book, { transactional: true })
  async addToStatement(
    { accountId, bookingId }: BookingRef,
    ctx: JobTransactionContext<ClientSession>,
  ): Promise<void> {
    const session = ctx.transaction;
    // The shard of the booking may commit later than the shard of the job. A read in the transaction waits for that
    // commit, but a read without the session could miss the booking.
    const booking = await this.bookings.findOne({ _id: new ObjectId(bookingId) }, { session });
    if (!booking) throw new Error(`The booking ${bookingId} does not exist.`);
    const options = { upsert: true, session };
    await this.statements.updateOne({ _id: accountId }, { $push: { lines: booking.cents } }, options);
  }
}
