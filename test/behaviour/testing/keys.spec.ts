import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { RatchetEvents } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { Greet, Jobs, Script } from '../../support/testing/jobs.js';

describe.each([new ListKit(), new StoreKit()])('keys, with $name', (kit) => {
  const payload = { name: 'Ana' };

  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it('a handler reads its idempotency key, also after its expiry and a redrive', async () => {
    const { app, scheduler, tester } = await kit.boot([Jobs, Script]);
    const seen: unknown[] = [];
    app.get(Script).act = (ctx) => {
      if (seen.push(ctx.idempotencyKey) === 1) throw new Error('once');
    };
    const { id } = await scheduler.enqueue(Greet, payload, { idempotencyKey: 'one', maxRetries: 0 });
    await tester.drain();
    await tester.advance('2d');
    await scheduler.redrive(id);
    await scheduler.enqueueMany(Greet, [{ payload, options: { idempotencyKey: 'two' } }, { payload }]);
    await tester.drain();
    expect(seen).toEqual(['one', 'one', 'two', undefined]);
  });

  it('no job.enqueued is emitted when a held business key rejects an enqueueMany', async () => {
    const { app, scheduler, tester } = await kit.boot([Jobs, Script]);
    const told: string[] = [];
    app.get(RatchetEvents).on('job.enqueued', ({ jobId }) => void told.push(jobId));
    const holder = await scheduler.enqueue(Greet, payload, { businessKey: 'held' });
    const items = [{}, { businessKey: 'free' }, { businessKey: 'held' }, { idempotencyKey: 'new' }];
    await expect(
      scheduler.enqueueMany(
        Greet,
        items.map((options) => ({ payload, options })),
      ),
    ).rejects.toMatchObject({
      code: 'BUSINESS_KEY_HELD',
      businessKey: 'held',
    });
    await tester.drain();
    expect(told).toEqual([holder.id]);
  });
});
