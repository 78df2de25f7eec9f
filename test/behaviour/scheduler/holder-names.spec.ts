/** Tests a business key that a job of another name holds, and `JobHandle.name`. */
import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { BusinessKeyHeldError, defineJob, Job, type JobContext, type JobHandle } from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { ListKit } from '../../support/testing/app.js';

const Send = defineJob('send the invoice');
const Ship = defineJob('order.ship');
const Parent = defineJob('parent', { maxRetries: 0 });
const HOLD = { businessKey: '42', delay: '1h' } as const;
const KEYS = { businessKey: '42', onConflict: 'return', idempotencyKey: 'ship:42' } as const;
const ITEM = { payload: undefined, options: KEYS };

const fieldsOf = ({ id, created, name, status }: JobHandle) => ({ id, created, name, status });
const asHolder = ({ id }: JobHandle) => ({ id, created: false, name: Send.name, status: undefined });
const heldBy = ({ id }: JobHandle) => ({
  code: 'BUSINESS_KEY_HELD',
  holder: id,
  holderName: Send.name,
  message: expect.stringContaining('prefix'),
});

@Injectable()
class Jobs {
  @Job(Send)
  send(): void {}

  @Job(Ship)
  ship(): string {
    return 'shipped';
  }

  @Job(Parent)
  async parent(_: unknown, ctx: JobContext): Promise<unknown> {
    const refusal: unknown = await ctx.enqueue(Ship, undefined, KEYS).catch((error: unknown) => error);
    await ctx.sleep('nap', '2h');
    return refusal instanceof BusinessKeyHeldError && refusal.holderName;
  }
}

describe.each([new ListKit(), new StoreKit()])('the holder of a business key, with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it('is neither returned nor replaced by a call of another name, whose repeat creates its job later', async () => {
    const { scheduler, tester } = await kit.boot([Jobs]);
    const invoice = await scheduler.enqueue(Send, undefined, HOLD);
    for (const onConflict of ['reject', 'return', 'replace'] as const) {
      const options = { ...KEYS, onConflict };
      for (const call of [
        () => scheduler.enqueue(Ship, undefined, options),
        () => scheduler.enqueue(Ship, undefined, { ...options, idempotencyKey: undefined }),
        () => scheduler.enqueueNamed(Ship.name, undefined, options),
        () => scheduler.enqueueMany(Ship, [{ payload: undefined }, { payload: undefined, options }]),
      ])
        await expect(call()).rejects.toMatchObject(heldBy(invoice));
    }
    expect((await scheduler.find()).jobs).toMatchObject([{ id: invoice.id, status: 'pending' }]);
    await tester.drain({ within: '2h' });

    const order = await scheduler.enqueue(Ship, undefined, KEYS);
    expect(fieldsOf(order)).toMatchObject({ created: true, name: Ship.name, status: 'pending' });
    await tester.drain();
    expect(await order.result()).toBe('shipped');
    const repeat = { id: order.id, created: false, name: Ship.name, status: 'succeeded' };
    expect(fieldsOf(await scheduler.enqueue(Ship, undefined, KEYS))).toEqual(repeat);
  });

  it('gets the idempotency key of a call with the same name', async () => {
    const { scheduler, tester } = await kit.boot([Jobs]);
    const { id } = await scheduler.enqueue(Ship, undefined, HOLD);
    const found = { id, created: false, name: Ship.name };
    expect(fieldsOf(await scheduler.enqueue(Ship, undefined, KEYS))).toEqual({ ...found, status: 'pending' });
    await tester.drain({ within: '2h' });
    const repeat = await scheduler.enqueue(Ship, undefined, KEYS);
    expect(fieldsOf(repeat)).toEqual({ ...found, status: 'succeeded' });
    expect([JSON.parse(JSON.stringify(repeat)), scheduler.handle(Send, id).name]).toEqual([
      { id, created: false },
      undefined,
    ]);
  });

  it('is still named by the error of ctx.enqueue in a replay after the holder has ended', async () => {
    const { scheduler, tester } = await kit.boot([Jobs]);
    await scheduler.enqueue(Send, undefined, HOLD);
    const parent = await scheduler.enqueue(Parent);
    await tester.drain({ within: '3h' });
    expect(await parent.result()).toBe(Send.name);
    expect(await scheduler.count({ name: Ship })).toBe(0);
  });
});

describe('a holder of another name', () => {
  const apps = new HandlerApps();

  it('is named to its own tenant, and not to another tenant', async () => {
    const context = {
      capture: () => undefined,
      run: <T>(_: unknown, __: unknown, next: () => T) => next(),
      tenant: 'tenantId',
    };
    const { scheduler } = await apps.boot({}, { worker: false, context });
    const [own, other] = [scheduler.forTenant('a'), scheduler.forTenant('b')];
    const invoice = await own.enqueue(Send, undefined, HOLD);
    await expect(own.enqueue(Ship, undefined, KEYS)).rejects.toMatchObject(heldBy(invoice));
    const Shared = defineJob('shared', { perTenant: false });
    await own.enqueue(defineJob('secret', { perTenant: false }), undefined, HOLD);
    await expect(other.enqueue(Shared, undefined, KEYS)).rejects.toMatchObject({
      code: 'TENANT_CONFLICT',
      message: expect.not.stringContaining('secret'),
    });
    await own.cancel(invoice.id);
    expect((await own.enqueue(Ship, undefined, KEYS)).created).toBe(true);
  });

  it('is named without a status if an older release has bound the idempotency key to that holder', async () => {
    const { app, scheduler } = await apps.boot({}, { worker: false });
    // The test builds such a key by giving the id of the key's discarded job to a job of another name.
    const first = await scheduler.enqueue(Ship, undefined, KEYS);
    await scheduler.cancel(first.id);
    await scheduler.discard(first.id);
    const job = { version: 1, lane: 'default', priority: 2, payload: 'null', delayMs: 0, tags: [] } as const;
    await connectionOf(app).jobs.insert([{ ...job, id: first.id, name: Send.name }]);
    await scheduler.cancel(first.id);
    const handles = [
      await scheduler.enqueue(Ship, undefined, KEYS),
      ...(await scheduler.enqueueMany(Ship, [ITEM, ITEM])),
    ];
    expect(handles.map(fieldsOf)).toEqual(handles.map(() => asHolder(first)));
  });

  it('leaves one job if that holder ends while the replies to the insert are lost', async () => {
    const { app, scheduler } = await apps.boot({}, { worker: false });
    const invoice = await scheduler.enqueue(Send, undefined, HOLD);
    const { jobs } = connectionOf(app);
    const insert = jobs.insert.bind(jobs);
    const loseReply: typeof insert = async (...args) => {
      await insert(...args);
      await scheduler.cancel(invoice.id);
      throw new StoreError('unknown', 'The reply was lost.', undefined);
    };
    jest.spyOn(jobs, 'insert').mockImplementationOnce(loseReply).mockImplementationOnce(loseReply);
    const [order, repeat] = await scheduler.enqueueMany(Ship, [ITEM, ITEM]);
    expect([order?.created, repeat?.id, repeat?.name]).toEqual([true, order?.id, Ship.name]);
    expect(await scheduler.count({ name: Ship })).toBe(1);
  });
});

describeWithTransactions('a holder of another name in a transaction', () => {
  const apps = new HandlerApps();

  it('does not get the idempotency key when the transaction commits', async () => {
    const data = await apps.testStore.appData();
    const { scheduler } = await apps.boot({}, { worker: false });
    const invoice = await scheduler.enqueue(Send, undefined, HOLD);
    const open = await data.begin();
    const inside = { transaction: open.handle };
    await expect(scheduler.enqueue(Ship, undefined, { ...KEYS, ...inside })).rejects.toMatchObject(
      heldBy(invoice),
    );
    await expect(scheduler.enqueueMany(Ship, [ITEM, ITEM], inside)).rejects.toMatchObject(heldBy(invoice));
    await open.commit();
    await scheduler.cancel(invoice.id);
    expect((await scheduler.enqueue(Ship, undefined, KEYS)).created).toBe(true);
  });
});
