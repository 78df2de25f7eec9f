/** Tests an idempotency key that is used under two job names. */
import { createHash, randomBytes } from 'node:crypto';
import { afterAll, afterEach, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, type JobContext, OnJobFailure } from 'nestjs-ratchet';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { describeWithTransactions } from '../../support/test-store.js';
import { ListKit } from '../../support/testing/app.js';
import { until } from '../../support/until.js';

const Send = defineJob<string>('send invoice');
const Ship = defineJob<string>('order.ship');
const Index = defineJob<string>('index', { debounce: { key: () => 'all', period: '1m' } });
const Parent = defineJob('parent', { maxRetries: 0 });
const KEY = { idempotencyKey: '42' };
const HELD = { code: 'IDEMPOTENCY_KEY_HELD' };
const items = (...keys: string[]) => keys.map((key) => ({ payload: key, options: { idempotencyKey: key } }));

@Injectable()
class Jobs {
  @Job(Parent)
  parent(_: unknown, ctx: JobContext): Promise<unknown> {
    return ctx
      .enqueue(Ship, 'a', KEY)
      .catch((error: unknown) => ({ code: (error as { code: string }).code }));
  }
}

describe.each([new ListKit(), new StoreKit()])('a key of another job name, with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it('rejects only that call, which saves nothing, until the key expires', async () => {
    const { scheduler, tester } = await kit.boot([Jobs]);
    const { id } = await scheduler.enqueue(Send, 'a', KEY);
    await scheduler.cancel(id);
    const parent = await scheduler.enqueue(Parent);
    await tester.drain();
    expect(await parent.result()).toEqual(HELD);
    const waiting = await scheduler.enqueue(Index, 'old');
    const calls = await Promise.allSettled([
      scheduler.enqueue(Ship, 'a', KEY),
      scheduler.enqueueMany(Ship, items('free', '42', '42')),
      scheduler.enqueueMany(Index, items('new', '42')),
      scheduler.enqueue(Send, 'b', KEY),
      scheduler.enqueue(Send, 'c'),
    ]);
    const message = expect.stringMatching(/"send invoice".*"order.ship:42"/);
    expect(calls).toMatchObject([
      { reason: expect.objectContaining({ ...HELD, holder: id, message }) },
      { reason: HELD },
      { reason: HELD },
      { value: { id, created: false } },
      { value: { created: true } },
    ]);
    expect([await scheduler.count({ name: Ship }), (await scheduler.get(waiting.id))?.payload]).toEqual([
      0,
      'old',
    ]);
    expect(await scheduler.enqueueMany(Send, items('free', 'new'))).toMatchObject([
      { created: true },
      { created: true },
    ]);
    await expect(scheduler.enqueue(Ship, 'a', { idempotencyKey: 'free' })).rejects.toMatchObject(HELD);
    await tester.advance('25h');
    expect((await scheduler.enqueue(Ship, 'a', KEY)).created).toBe(true);
    await expect(scheduler.enqueue(Send, 'a', KEY)).rejects.toMatchObject(HELD);
  });
});

describe('a spooled job with a key of another job name', () => {
  const apps = new HandlerApps();

  it('goes to the dead letter once, calls its failure handler, and can be redriven', async () => {
    const [entries, failures]: [string[], unknown[]] = [[], []];
    class Failures {
      @OnJobFailure(Ship)
      failed(failure: unknown): void {
        failures.push(failure);
      }
    }
    const { app, scheduler } = await apps.boot(
      { ship: [Ship, (text: string, ctx) => [text.length, ctx.idempotencyKey]] },
      {
        spool: { put: async (entry) => entries.push(entry), after: '2s' },
        encryption: { keys: { first: randomBytes(32) } },
      },
      { providers: [Failures] },
    );
    await until(async () => (await connectionOf(app).nodes.nodes()).length > 0);
    const insert = jest.spyOn(connectionOf(app).jobs, 'insert');
    insert.mockRejectedValue(new StoreError('unavailable', 'down', undefined));
    await scheduler.enqueue(Send, 'a', KEY);
    const [failed, sibling] = await scheduler.enqueueMany(Ship, [
      { payload: 'x'.repeat(5_000), options: KEY },
      ...items('43'),
    ]);
    const repeat = await scheduler.enqueue(Ship, 'a', KEY);
    insert.mockRestore();
    for (const entry of [...entries, ...entries]) await scheduler.restore(entry);
    await Promise.all([
      expect(failed!.result()).rejects.toThrow(/IDEMPOTENCY_KEY_HELD.*order.ship:42/),
      expect(repeat.result()).rejects.toThrow(failed!.id),
      expect(sibling!.result()).resolves.toEqual([2, '43']),
      until(() => failures.length === 1),
    ]);
    expect([await scheduler.count({ status: 'failed' }), await scheduler.executions(failed!.id)]).toEqual([
      1,
      [],
    ]);
    expect((await scheduler.explain(failed!.id)).sentence).toContain(HELD.code);
    expect(apps.lines(/spool to the dead letter/)).toHaveLength(1);
    await scheduler.redrive(failed!.id);
    expect(await scheduler.handle(failed!.id).result()).toEqual([5_000, '42']);
  });

  it("goes to the dead letter too if its entry has keyCheck: 'report', as 0.4.0 could write it", async () => {
    const entries: string[] = [];
    const { app, scheduler } = await apps.boot(
      {},
      { worker: false, spool: { put: async (entry) => entries.push(entry), after: '2s' } },
    );
    await scheduler.enqueue(Send, 'a', KEY);
    jest
      .spyOn(connectionOf(app).jobs, 'insert')
      .mockRejectedValue(new StoreError('unavailable', 'down', undefined));
    await scheduler.enqueue(Ship, 'a', KEY);
    const entry = JSON.parse(entries[0]!) as { body: string };
    const body = entry.body.replace('"keyCheck":"strict"', '"keyCheck":"report"');
    const checksum = createHash('sha256').update(body).digest('base64url');
    await scheduler.restore(JSON.stringify({ ...entry, body, checksum }));
    expect((await scheduler.find({ name: Ship })).jobs).toMatchObject([
      { status: 'failed', error: expect.stringContaining(HELD.code) },
    ]);
  });
});

describeWithTransactions('a key of another job name in a transaction', () => {
  const apps = new HandlerApps();

  it('leaves the transaction usable', async () => {
    const data = await apps.testStore.appData();
    const { scheduler } = await apps.boot({}, { worker: false });
    await scheduler.cancel((await scheduler.enqueue(Send, 'a', KEY)).id);
    const open = await data.begin();
    const inside = { transaction: open.handle };
    await expect(scheduler.enqueue(Ship, 'a', { ...KEY, ...inside })).rejects.toMatchObject(HELD);
    await expect(scheduler.enqueueMany(Ship, items('free', '42'), inside)).rejects.toMatchObject(HELD);
    expect((await scheduler.enqueue(Send, 'a', { ...KEY, ...inside })).status).toBe('canceled');
    await scheduler.enqueueMany(Send, items('free'), inside);
    await open.commit();
    expect([await scheduler.count({ name: Send }), await scheduler.count({ name: Ship })]).toEqual([2, 0]);
  });
});
