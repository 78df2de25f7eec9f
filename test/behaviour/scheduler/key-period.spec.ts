/** Tests when an idempotency key expires. */
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, type JobContext } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';

const Order = defineJob('order');

@Injectable()
class Jobs {
  @Job(Order)
  async order(_: unknown, ctx: JobContext): Promise<void> {
    await ctx.sleep('delivery', '3d');
  }
}

describe.each([new ListKit(), new StoreKit()])(
  'a webhook that is repeated after 25 hours, with $name',
  (kit) => {
    beforeAll(() => kit.open());
    afterEach(() => kit.clear());
    afterAll(() => kit.close());

    it('gets its first workflow while that workflow waits, and a new one afterwards', async () => {
      const { scheduler, tester } = await kit.boot([Jobs]);
      const webhook = () => scheduler.enqueue(Order, undefined, { idempotencyKey: 'event:1' });
      const { id } = await webhook();
      await tester.drain();
      await tester.advance('25h');
      expect(await webhook()).toMatchObject({ id, created: false, status: 'waiting' });
      await tester.drain({ within: '3d' });
      expect(await webhook()).toMatchObject({ created: true });
    });

    it('gets a new workflow if its key has its own period', async () => {
      const { scheduler, tester } = await kit.boot([Jobs]);
      await scheduler.enqueue(Order, undefined, { idempotencyKey: { key: 'event:1', expiresIn: '24h' } });
      await tester.drain();
      await tester.advance('25h');
      expect(await scheduler.enqueue(Order, undefined, { idempotencyKey: 'event:1' })).toMatchObject({
        created: true,
      });
    });
  },
);
