import { describe, expect, it } from '@jest/globals';
import {
  type ChunkContext,
  type ChunkItem,
  currentJob,
  defineJob,
  defineSignal,
  type JobContext,
  type JobTransactionContext,
  type RecurringContext,
  type TransactionalJobContext,
} from 'nestjs-ratchet';
import { createChunk, createJobContext } from 'nestjs-ratchet/testing';
import { of } from 'rxjs';
import { z } from 'zod';

const Send = defineJob<{ to: string }>('mail.send', { lane: 'mail', timeout: '1m', concurrency: 2 });
const Child = defineJob('child', { schema: z.object({ n: z.number() }) });
const Approved = defineSignal<string>('approved');
const NOT_SUPPLIED = { code: 'TESTING_NOT_SUPPLIED' };
const fail = (): never => {
  throw Object.assign(new RangeError('declined'), { code: 'CARD' });
};

describe('createJobContext', () => {
  it('takes its defaults and the type of its payload from a definition', () => {
    const ctx = createJobContext(Send, { payload: { to: 'Ana' }, failures: 2 });
    expect(ctx).toMatchObject({
      name: 'mail.send',
      lane: 'mail',
      execution: 3,
      tags: [],
      recurrence: undefined,
    });
    expect([ctx.payload.to, ctx.deadline! > new Date()]).toEqual(['Ana', true]);
    // @ts-expect-error the payload has the type of the definition
    createJobContext(Send, { payload: { to: 1 } });
  });

  it('times out a step, and refuses the steps of a job with atMostOnce', async () => {
    const ctx = createJobContext(Send, { payload: { to: 'Ana' } });
    const hang = ({ signal }: { signal: AbortSignal }) =>
      new Promise((resolve) => signal.addEventListener('abort', resolve));
    await expect(ctx.step('a', hang, { timeout: 5 })).rejects.toMatchObject({
      failure: { code: 'STEP_TIMEOUT' },
    });
    await expect(ctx.step('b', hang, { timeout: 5, atMostOnce: true })).rejects.toMatchObject({
      failure: { code: 'OUTCOME_UNKNOWN' },
    });
    const once = createJobContext(defineJob('post', { atMostOnce: true }));
    await expect(once.step('a', () => 1)).rejects.toMatchObject({ code: 'STEPS_UNSUPPORTED' });
  });

  it('fits every kind of handler', () => {
    const [transaction, scheduledFor] = [{ insert: 1 }, new Date(5)];
    const ctx = createJobContext({ transaction, scheduleId: 'nightly', scheduledFor, missed: 2 });
    const plain: JobContext<{ to: string }> = ctx;
    const recurring: RecurringContext = ctx;
    const onTypeOrm: TransactionalJobContext = ctx;
    const onDrizzle: JobTransactionContext<{ insert(): void }> = ctx;
    expect([onTypeOrm.manager, onDrizzle.transaction, recurring.missed]).toEqual([
      transaction,
      transaction,
      2,
    ]);
    expect(plain.recurrence).toEqual({ scheduleId: 'nightly', scheduledFor, missed: 2 });
  });

  it.each([
    { payloud: 1 },
    { failures: -1 },
    { signal: Approved },
    { signals: ['Ana'] },
    { batches: { a: [] } },
  ])('rejects the options %j', (options) => {
    expect(() => createJobContext(options as never)).toThrow(`createJobContext: ${Object.keys(options)[0]}`);
  });

  it('records progress, snoozes, holds, children and log lines', async () => {
    const ctx = createJobContext(Send);
    const state = { done: 1 };
    ctx.progress(state);
    state.done = 2;
    ctx.snooze('5s');
    ctx.logger.warn('slow', { ms: 9 });
    await ctx.limit('mail.send').hold('30s');
    const { id } = await ctx.enqueue(Child, { n: 1 }, { delay: '1h' });
    expect(ctx.recorded).toMatchObject({
      progress: [{ done: 1 }],
      snoozeMs: 5_000,
      logs: [{ level: 'warn', message: 'slow', parameters: [{ ms: 9 }] }],
      holds: [{ limit: 'mail.send', duration: '30s' }],
      children: [{ id, name: 'child', payload: { n: 1 }, options: { delay: '1h' } }],
    });
  });

  it('rejects the calls that the real context rejects', async () => {
    const ctx = createJobContext(Send);
    expect(() => ctx.snooze('soon' as never)).toThrow('INVALID_SNOOZE');
    expect(() => ctx.snooze(new Date('x'))).toThrow(/INVALID_SNOOZE.* a valid Date/);
    expect(() => ctx.limit('stripe')).toThrow('LIMIT_NOT_FOUND');
    await expect(ctx.enqueue(Child, { n: 'one' } as never)).rejects.toThrow('PAYLOAD_INVALID');
    await expect(ctx.enqueue(Child, { n: 1 }, { dealy: 1 } as never)).rejects.toThrow('dealy');
    await expect(ctx.step('outer', () => ctx.sleep('inner', 1))).rejects.toThrow('inside the step "outer"');
    await expect(ctx.step('snoozing', () => ctx.snooze(1))).rejects.toThrow('inside step "snoozing"');
    await expect(ctx.sleep('outer', 1)).rejects.toThrow('cannot be used twice');
  });

  it('rejects a child of the default instance if its parent belongs to a named instance', async () => {
    const Charge = defineJob('charge', { instance: 'billing' });
    const ctx = createJobContext(Charge);
    await expect(ctx.enqueue(defineJob('mail'))).rejects.toThrow(
      /WRONG_INSTANCE.*"mail".*"charge".*"billing"/,
    );
    await ctx.enqueue(Charge);
    expect(ctx.recorded.children).toMatchObject([{ name: 'charge' }]);
  });

  it('runs steps with a round trip through JSON, skips supplied steps, and returns from sleeps', async () => {
    const ctx = createJobContext({ jobId: 'j', steps: { paid: { id: 7 }, newer: false } });
    expect(await ctx.step('date', () => ({ at: new Date(0) }))).toEqual({ at: '1970-01-01T00:00:00.000Z' });
    expect(await ctx.step('key', ({ idempotencyKey }) => of(idempotencyKey))).toBe('j:key');
    expect(await ctx.step('paid', fail)).toEqual({ id: 7 });
    await ctx.sleep('nap', '3d');
    expect([await ctx.changed('newer'), await ctx.changed('newest')]).toEqual([false, true]);
    expect(ctx.recorded.steps).toEqual(['date', 'key', 'paid', 'nap', 'newer', 'newest']);
    expect(ctx.recorded.sleptMs).toEqual({ nap: 259_200_000 });
  });

  it('keeps a child with transaction: false when its transactional step fails, and rejects null there', async () => {
    const ctx = createJobContext({ transaction: 'tx' });
    const Audit = defineJob('audit');
    const write = async () => {
      await ctx.enqueue(Audit, undefined, { transaction: false });
      await ctx.enqueue(Audit, undefined, { transaction: null });
    };
    await expect(ctx.step('write', write, { transactional: true })).rejects.toThrow('transaction: false');
    expect(ctx.recorded.children).toHaveLength(1);
  });

  it('rejects a failed step with STEP_FAILED, and drops the children of a transactional one', async () => {
    const ctx = createJobContext({ transaction: 'tx' });
    const seen: unknown[] = [];
    await expect(ctx.step('plain', () => ctx.enqueue(Child, { n: 1 }).then(fail))).rejects.toMatchObject({
      code: 'STEP_FAILED',
      failure: { name: 'RangeError', message: 'declined', code: 'CARD' },
    });
    const write = ({ transaction }: { transaction: unknown }) => (
      seen.push(transaction),
      ctx.enqueue(Child, { n: 2 }).then(fail)
    );
    await expect(ctx.step('write', write, { transactional: true })).rejects.toThrow('STEP_FAILED');
    expect([seen, ctx.recorded.children]).toMatchObject([['tx'], [{ payload: { n: 1 } }]]);
  });

  it('stops the handler at cancel, and undo runs the compensations since the last commit', async () => {
    const ctx = createJobContext();
    const undone: unknown[] = [];
    const book = (name: string) =>
      ctx.step(name, () => name, {
        compensate: (result, { signal }) => undone.push([result, signal.aborted]),
      });
    await book('kept');
    await ctx.commit('paid');
    await book('flight');
    await book('hotel');
    await expect(ctx.step('charge', () => ctx.cancel('declined'))).rejects.toThrow('JOB_ABORTED');
    await expect(book('car')).rejects.toThrow('JOB_ABORTED');
    await ctx.undo();
    expect(ctx.recorded.cancelReason).toBe('declined');
    expect(undone).toEqual([
      ['hotel', false],
      ['flight', false],
    ]);
  });

  it('gives each supplied signal to one wait, and ends other waits by their earliest timer', async () => {
    const signals = [
      { signal: Approved, key: 8, payload: 'Bob' },
      { signal: Approved, payload: 'Ana' },
    ];
    const ctx = createJobContext({ signals });
    expect(await ctx.waitForSignal('first', Approved.for(7))).toBe('Ana');
    expect(await ctx.waitForSignal('second', Approved.for(7), { timeout: '1d' })).toBeNull();
    const waits = { late: ctx.timer('2d'), soon: ctx.timer('1d'), approved: Approved.for(8) };
    expect(await ctx.waitForAny('third', waits)).toEqual({ key: 'approved', value: 'Bob' });
    expect(await ctx.waitForAny('fourth', waits)).toEqual({ key: 'soon', value: null });
  });

  it('runs a batch on the supplied function, and applies onFailure', async () => {
    const double = ({ n }: { n: number }) => (n === 2 ? fail() : 2 * n);
    const ctx = createJobContext({ batches: { lenient: double, strict: double, fast: double } });
    const payloads = [{ n: 1 }, { n: 2 }, { n: 3 }];
    const batch = await ctx.all('lenient', Child, payloads, { onFailure: 'continue' });
    const results = [];
    for await (const { result } of batch) results.push(result);
    expect([batch.succeeded, batch.failed, results]).toEqual([2, 1, [2, undefined, 6]]);
    expect(await batch.page({ from: 1, limit: 1 })).toMatchObject({ items: [{ status: 'failed' }], next: 2 });
    await expect(ctx.all('strict', Child, payloads)).rejects.toMatchObject({ counts: { canceled: 0 } });
    const fast = ctx.all('fast', Child, payloads, { onFailure: 'failFast' });
    await expect(fast).rejects.toMatchObject({ code: 'BATCH_FAILED', counts: { failed: 1, canceled: 1 } });
  });

  it('answers a call with a supplied result, or with what a function returns or throws', async () => {
    const broken = () => Promise.reject(new Error('unreadable'));
    const ctx = createJobContext({
      steps: { given: 5 },
      batches: { next: ({ n }: { n: number }) => n + 1, broken },
    });
    expect(await ctx.call('given', Child, { n: 1 })).toBe(5);
    expect(await ctx.call('next', Child, { n: 1 }, { delay: '1h' })).toBe(2);
    expect(ctx.recorded.children).toMatchObject([{ payload: { n: 1 }, options: { delay: '1h' } }]);
    await expect(ctx.call('broken', Child, { n: 1 })).rejects.toMatchObject({
      code: 'JOB_FAILED',
      step: 'broken',
    });
    await expect(ctx.call('missing', Child, { n: 1 })).rejects.toThrow('steps: { "missing"');
  });

  it('gives a renamed step the key and the supplied result of its former name', async () => {
    const ctx = createJobContext({ steps: { book: 'booked' } });
    expect(await ctx.step('reserve', () => 'again', { formerly: 'book' })).toBe('booked');
    const key = await ctx.step('charge', ({ idempotencyKey }) => idempotencyKey, { formerly: 'pay' });
    expect(key).toBe(`${ctx.jobId}:pay`);
    await expect(ctx.sleep('pause', 1, { formerly: 'pay' })).rejects.toThrow('has or had that name');
  });

  it('names the option when the handler needs a signal, a batch or a transaction that is not supplied', async () => {
    const ctx = createJobContext();
    await expect(ctx.waitForSignal('a', Approved.for(7))).rejects.toThrow(
      /"approved" with the key "7".*signals:/,
    );
    await expect(ctx.all('b', Child, [])).rejects.toThrow('batches: { "b"');
    await expect(ctx.step('c', () => 1, { transactional: true })).rejects.toMatchObject(NOT_SUPPLIED);
    expect(() => ctx.transaction).toThrow('createJobContext({ transaction })');
    await expect((await ctx.enqueue(Child, { n: 1 })).result()).rejects.toMatchObject(NOT_SUPPLIED);
  });

  it('sets currentJob() during run, and then calls the cleanups in reverse order', async () => {
    const ctx = createJobContext();
    const calls: unknown[] = [];
    const handler = () => {
      ctx.defer(() => calls.push('first'));
      ctx.defer(fail);
      ctx.defer(() => calls.push('last'));
      return currentJob() === ctx;
    };
    expect([await ctx.run(handler), calls]).toEqual([true, ['last', 'first']]);
    expect(ctx.recorded.logs).toMatchObject([{ level: 'error' }]);
  });

  it('aborts its signal on abort(), and when the supplied signal is aborted', () => {
    const [ctx, following] = [createJobContext(), createJobContext({ signal: AbortSignal.abort('why') })];
    ctx.abort('timeout');
    expect([ctx.signal.reason, following.signal.reason]).toMatchObject([{ reason: 'timeout' }, 'why']);
  });
});

it('createChunk gives each item its own context and error, lets cancel return, and rejects steps', async () => {
  const { items, chunk } = createChunk(Send, [{ to: 'Ana' }, { to: 'Bob' }, { to: 'Cy' }], {
    context: 'acme',
  });
  const handler = ([, bad, gone]: ChunkItem<{ to: string }>[], { logger }: ChunkContext) => {
    bad!.fail('first');
    bad!.fail('second');
    gone!.ctx.cancel('unsubscribed');
    logger.log('sent');
  };
  handler(items, chunk);
  expect(items.map(({ error, ctx }) => [error, ctx.recorded.cancelReason, ctx.signal.aborted])).toEqual([
    [undefined, undefined, false],
    ['first', undefined, false],
    [undefined, 'unsubscribed', true],
  ]);
  expect(chunk.recorded.logs).toHaveLength(1);
  expect(items[0]!.context).toBe('acme');
  await expect(items[0]!.ctx.step('a', () => 1)).rejects.toThrow('STEPS_UNSUPPORTED');
});
