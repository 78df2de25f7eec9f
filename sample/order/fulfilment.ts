/** Fulfils an order over several days, in one ordinary handler. */
import { Injectable } from '@nestjs/common';
import { defineJob, defineSignal, Job, JobContext, type PayloadOf, UnrecoverableError } from 'nestjs-ratchet';
import { type Order, Shop } from './shop.js';

export const FulfilOrder = defineJob<Order>('order.fulfil');
export const PrintLabel = defineJob<string>('label.print');
export const Delivered = defineSignal<{ signedBy: string }>('shipment.delivered');
export const Returned = defineSignal('shipment.returned');

@Injectable()
export class Fulfilment {
  constructor(private readonly shop: Shop) {}

  /** After each wait, the handler starts again at its first line, and finished steps return their recorded results. */
  @Job(FulfilOrder)
  async fulfil(order: PayloadOf<typeof FulfilOrder>, ctx: JobContext): Promise<{ labels: number }> {
    const { shop } = this;
    await ctx.step('charge', ({ idempotencyKey }) => shop.charge(order, idempotencyKey), {
      compensate: ({ id }) => shop.refund(order, id),
    });
    // The stock update and the step's record are committed in one transaction.
    await ctx.step('reserve', ({ transaction }) => shop.reserve(order, transaction), {
      transactional: true,
      compensate: (_, { transaction }) => shop.putBack(order, transaction),
    });
    const end = await ctx.waitForAny('delivery', {
      delivered: Delivered.for(order.id),
      returned: Returned.for(order.id),
      late: ctx.timer('3d'),
    });
    // Failing the job undoes the finished steps, in reverse order.
    if (end.key !== 'delivered') throw new UnrecoverableError(`order ${order.id}: ${end.key}`);
    // After this commit, the earlier steps are never undone.
    await ctx.commit('delivered');
    await ctx.sleep('before the review', '7d');
    await ctx.step('review', () => shop.askForReview(order, end.value.signedBy));
    const labels = await ctx.all('labels', PrintLabel, order.items);
    return { labels: labels.succeeded };
  }

  @Job(PrintLabel)
  print(item: PayloadOf<typeof PrintLabel>): void {
    this.shop.printLabel(item);
  }
}
