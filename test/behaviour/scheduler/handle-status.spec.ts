/** Tests `JobHandle.status`. */
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';

const Charge = defineJob('charge', { maxRetries: 0 });

@Injectable()
class Jobs {
  @Job(Charge)
  charge(): never {
    throw new Error('declined');
  }
}

describe.each([new ListKit(), new StoreKit()])('the status of a handle, with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it('shows that a repeated idempotency key has returned a failed job, and what becomes of that job', async () => {
    const { scheduler, tester } = await kit.boot([Jobs]);
    const enqueue = () => scheduler.enqueue(Charge, undefined, { idempotencyKey: 'charge:42' });
    const item = { payload: undefined, options: { idempotencyKey: 'charge:42' } };
    const statuses = async () =>
      [await enqueue(), ...(await scheduler.enqueueMany(Charge, [item, item]))].map(({ status }) => status);
    const { id, status } = await enqueue();
    expect(status).toBe('pending');
    for (const [change, expected] of [
      [() => tester.drain(), 'failed'],
      [() => scheduler.redrive(id), 'pending'],
      [() => scheduler.pause(id), 'paused'],
      [() => scheduler.cancel(id), 'canceled'],
      [() => scheduler.discard(id), undefined],
    ] as const) {
      await change();
      expect(await statuses()).toEqual([expected, expected, expected]);
      expect(await enqueue()).toEqual({ id, created: false });
    }
  });
});
