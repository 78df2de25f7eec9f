/** Creates a customer and a welcome job in one Mongoose transaction, so that both exist or neither does. */
import { Injectable } from '@nestjs/common';
import { InjectConnection, InjectModel, Prop, Schema, SchemaFactory } from '@nestjs/mongoose';
import type { ClientSession, Connection, Model } from 'mongoose';
import {
  defineJob,
  Job,
  type JobHandle,
  JobScheduler,
  JobTransactionContext,
  type PayloadOf,
} from 'nestjs-ratchet';

@Schema()
export class Customer {
  @Prop({ type: String, required: true }) name!: string;
  @Prop({ type: Number, default: 0 }) credit!: number;
}
export const CustomerSchema = SchemaFactory.createForClass(Customer);

const Welcome = defineJob<{ name: string }>('customer.welcome', {
  backoff: { type: 'fixed', delay: '100ms' },
});

@Injectable()
export class Customers {
  constructor(
    @InjectConnection() private readonly connection: Connection,
    @InjectModel(Customer.name) readonly model: Model<Customer>,
    private readonly scheduler: JobScheduler,
  ) {}

  signUp(name: string, card: 'good' | 'declined'): Promise<JobHandle> {
    return this.connection.transaction(async (session) => {
      await this.model.create([{ name }], { session });
      const job = await this.scheduler.enqueue(Welcome, { name }, { transaction: session });
      if (card === 'declined') throw new Error('the card was declined');
      return job;
    });
  }

  /**
   * Fails once on purpose. The customer is still credited only once, because the credit is committed together with the
   * job's success.
   */
  @Job(Welcome, { transactional: true })
  async welcome(
    { name }: PayloadOf<typeof Welcome>,
    ctx: JobTransactionContext<ClientSession>,
  ): Promise<void> {
    await this.model.updateOne({ name }, { $inc: { credit: 10 } }, { session: ctx.transaction });
    if (ctx.failures === 0) throw new Error('a simulated failure after the write');
  }
}
