/** Tests which steps a fork copies, and what it takes over from its original. fork-undo.spec.ts covers compensations. */
import { describe, expect, it } from '@jest/globals';
import {
  defineJob,
  type JobContext,
  type JobScheduler,
  RecurringScheduler,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { newId } from '../../../lib/support/randomness.js';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { bootAccounts } from './accounts.js';
import { Answered, bootFlow, failureOf, hasLeft } from './support.js';
import { bootTenantApp, CLS } from './tenant-app.js';

const apps = new HandlerApps();
const Mail = defineJob<string>('mail', { lane: 'unserved' });

/** Returns a handler with these steps. A result tells in which call of any step it was made. */
function stepsNamed(...names: string[]) {
  let calls = 0;
  return async (ctx: JobContext, did: (what: string) => string) => {
    const results: string[] = [];
    for (const name of names) results.push(await ctx.step(name, () => `${did(name)}${(calls += 1)}`));
    return results;
  };
}

const mailsOf = async (scheduler: JobScheduler) =>
  (await scheduler.find({ name: Mail })).jobs.map(({ payload }) => payload).reverse();

describe('a fork', () => {
  it('gets the results before its step, runs the rest again, and leaves the original unchanged', async () => {
    const { start, done, scheduler } = await bootFlow(apps, stepsNamed('a', 'b', 'c'));
    const original = await start();
    await original.result();
    const before = [await scheduler.get(original.id), await scheduler.steps(original.id)];
    const fork = await scheduler.fork(original.id, { from: 'b' });
    expect([fork.created, fork.name, await fork.result()]).toEqual([true, 'flow', ['a1', 'b4', 'c5']]);
    expect(done).toEqual(['a', 'b', 'c', 'b', 'c']);
    expect([await scheduler.get(original.id), await scheduler.steps(original.id)]).toEqual(before);
    const steps = await scheduler.steps(fork.id);
    expect(steps.map(({ name, copied }) => [name, copied])).toEqual([
      ['a', true],
      ['b', undefined],
      ['c', undefined],
    ]);
    const forkedFrom = { id: original.id, step: 'b' };
    expect(await scheduler.get(fork.id)).toMatchObject({ forkedFrom, metadata: undefined, version: 1 });
    expect(await scheduler.explain(fork.id)).toMatchObject({
      forkedFrom,
      sentence: expect.stringContaining(`fork of job ${original.id}, from the step "b"`),
    });
  });

  it('finds a renamed step by a list of names, and by a former name that the job has stored', async () => {
    let isRenamed = false;
    const { start, scheduler } = await bootFlow(apps, (ctx) =>
      isRenamed ? ctx.step('publish', () => 1, { formerly: 'send' }) : ctx.step('send', () => 1),
    );
    const old = await start();
    await old.result();
    isRenamed = true;
    const recent = await start();
    await recent.result();
    const stepOf = async (id: string, from: string | string[]) =>
      (await scheduler.get((await scheduler.fork(id, { from })).id))?.forkedFrom?.step;
    for (const from of ['send', ['publish', 'send']])
      expect([await stepOf(old.id, from), await stepOf(recent.id, from)]).toEqual(['send', 'publish']);
    await expect(stepOf(old.id, ['publish', 'post'])).rejects.toThrow('a step named "publish" or "post".');
    await expect(stepOf(old.id, [])).rejects.toThrow('cannot be an empty array');
  });

  it('can be forked from a copied step, its own step or the first step, after its original is deleted', async () => {
    const { start, scheduler } = await bootFlow(apps, stepsNamed('a', 'b', 'c', 'd'));
    const original = await start();
    await original.result();
    const first = await scheduler.fork(original.id, { from: 'c' });
    await first.result();
    await scheduler.discard(original.id);
    const resultFrom = async (from: string) => (await scheduler.fork(first.id, { from })).result();
    expect(await resultFrom('d')).toEqual(['a1', 'b2', 'c5', 'd7']);
    expect(await resultFrom('b')).toEqual(['a1', 'b8', 'c9', 'd10']);
    expect(await resultFrom('a')).toEqual(['a11', 'b12', 'c13', 'd14']);
  });

  it('runs a failed step again with all its retries, and keeps a failure that the handler has caught', async () => {
    let isFixed = false;
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      const refuse = () => Promise.reject(new UnrecoverableError(did('sms')));
      const sms = await ctx.step('sms', refuse).catch((error: unknown) => (error as Error).name);
      const send = ({ attempt }: { attempt: number }) =>
        isFixed ? attempt : Promise.reject(new Error('bug'));
      return [sms, await ctx.step('mail', send, { maxRetries: 1 })];
    });
    const original = await start();
    expect(await failureOf(scheduler, original)).toContain('bug');
    isFixed = true;
    expect(await (await scheduler.fork(original.id, { from: 'mail' })).result()).toEqual([
      'StepFailedError',
      1,
    ]);
    expect([done, (await scheduler.get(original.id))?.status]).toEqual([['sms'], 'failed']);
  });

  it('copies the parallel steps that began earlier, even if they ended later, and runs unfinished ones', async () => {
    const [mayEnd, hasEnded] = [deferred(), deferred()];
    let originalId: string | undefined;
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      const isOriginal = (originalId ??= ctx.jobId) === ctx.jobId;
      const run = (name: string, first?: Promise<unknown>) =>
        ctx.step(name, async () => (await (isOriginal ? first : undefined), did(name)));
      const quick = () => run('quick').then(() => hasEnded.resolve());
      await Promise.all([run('slow', hasEnded.promise), run('hung', mayEnd.promise), quick(), run('last')]);
    });
    const original = await start();
    await until(async () => (await scheduler.steps(original.id)).some(({ name }) => name === 'slow'));
    done.length = 0;
    await (await scheduler.fork(original.id, { from: 'quick' })).result();
    expect(done.toSorted()).toEqual(['hung', 'last', 'quick']);
    mayEnd.resolve();
    await original.result();
  });

  it('never starts an earlier step with atMostOnce, and is refused while that step runs', async () => {
    const [began, mayEnd] = [deferred(), deferred()];
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      const publish = () => (did('publish'), began.resolve(), mayEnd.promise);
      const outcome = ctx.step('publish', publish, { atMostOnce: true }).catch(String);
      return (await Promise.all([outcome, ctx.step('log', () => 1)]))[0];
    });
    const original = await start();
    await began.promise;
    await until(async () => (await scheduler.steps(original.id)).some(({ name }) => name === 'log'));
    const refusal = await scheduler.fork(original.id, { from: 'log' }).catch(String);
    await scheduler.cancel(original.id);
    mayEnd.resolve();
    expect(refusal).toMatch(/FORK_REFUSED.*"publish" has atMostOnce/);
    expect(await (await scheduler.fork(original.id, { from: 'log' })).result()).toContain('OUTCOME_UNKNOWN');
    expect(done).toEqual(['publish']);
    await (await scheduler.fork(original.id, { from: 'publish' })).result();
    expect(done).toEqual(['publish', 'publish']);
  });

  it('has new idempotency keys, and leaves the keys of a live original alone', async () => {
    const keys: unknown[] = [];
    const { scheduler } = await bootFlow(apps, async (ctx) => {
      await ctx.step('pay', ({ idempotencyKey }) => void keys.push(idempotencyKey, ctx.idempotencyKey));
      await ctx.waitForSignal('answer', Answered);
    });
    const options = { businessKey: 'order', idempotencyKey: 'once' };
    const original = await scheduler.enqueueNamed('flow', undefined, options);
    await hasLeft(scheduler, original);
    const fork = await scheduler.fork(original.id, { from: 'pay' });
    await hasLeft(scheduler, fork);
    expect(keys).toEqual([`${original.id}:pay`, 'once', `${fork.id}:pay`, fork.id]);
    await scheduler.cancel(fork.id);
    expect((await scheduler.find({ businessKey: 'order' })).jobs).toMatchObject([
      { id: original.id, status: 'waiting' },
    ]);
    expect((await scheduler.enqueueNamed('flow', undefined, options)).id).toBe(original.id);
  });

  it('keeps the signal of a copied wait, and needs a new signal for a repeated wait', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      const wait = (name: string) => ctx.waitForSignal(name, Answered.for('k', { since: '1h' }));
      await ctx.sleep('pause', 1);
      return [(await wait('first')).by, (await wait('second')).by];
    });
    const original = await start();
    for (const by of ['ann', 'bob']) await scheduler.signal(Answered, { by }, { key: 'k' });
    expect(await original.result()).toEqual(['ann', 'bob']);
    const fork = await scheduler.fork(original.id, { from: 'second' });
    await hasLeft(scheduler, fork);
    const again = await scheduler.fork(fork.id, { from: 'second' });
    await hasLeft(scheduler, again);
    await scheduler.signal(Answered, { by: 'eve' }, { key: 'k' });
    for (const job of [fork, again]) expect(await job.result()).toEqual(['ann', 'eve']);
    expect((await scheduler.steps(fork.id)).map(({ name }) => name)).toEqual(['pause', 'first', 'second']);
  });

  it('keeps the winner of a race whose other wait has never ended', async () => {
    const steps = stepsNamed('after');
    const { start, scheduler } = await bootFlow(apps, async (ctx, did) => [
      await Promise.race([ctx.waitForSignal('answer', Answered), ctx.sleep('late', 5).then(() => 'late')]),
      ...(await steps(ctx, did)),
    ]);
    const original = await start();
    await original.result();
    expect(await (await scheduler.fork(original.id, { from: 'after' })).result()).toEqual(['late', 'after2']);
  });

  it('repeats only the calls to Ratchet after its step, even if their keys hold the id of the job', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      const { id } = await ctx.enqueue(Mail, 'plain');
      await ctx.step('a', () => 1);
      await ctx.enqueue(Mail, 'keyed', { idempotencyKey: `${ctx.jobId}:mail` });
      await scheduler.enqueueMany(Mail, [{ payload: 'many', options: { businessKey: ctx.jobId } }]);
      await ctx.step('b', () => 2);
      await ctx.enqueue(Mail, 'plain');
      await ctx.sleep('end', 1);
      return id;
    });
    const original = await start();
    const firstId = await original.result();
    const fork = await scheduler.fork(original.id, { from: 'b' });
    expect(await fork.result()).toBe(firstId);
    expect(await (await scheduler.fork(fork.id, { from: 'end' })).result()).toBe(firstId);
    expect(await mailsOf(scheduler)).toEqual(['plain', 'keyed', 'many', 'plain', 'plain']);
  });

  it('takes the new path of ctx.changed, unless a copied step lies on the old path', async () => {
    let isDeployed = false;
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await ctx.step('a', () => did('a'));
      if (isDeployed && (await ctx.changed('check'))) await ctx.step('new', () => did('new'));
      await ctx.waitForSignal('answer', Answered, { timeout: isDeployed ? 1 : '1h' });
      await ctx.step('z', () => did('z'));
    });
    const original = await start();
    await hasLeft(scheduler, original);
    isDeployed = true;
    await scheduler.signal(Answered, { by: 'ann' });
    await original.result();
    await (await scheduler.fork(original.id, { from: 'z' })).result();
    await (await scheduler.fork(original.id, { from: 'answer' })).result();
    expect(done).toEqual(['a', 'z', 'z', 'new', 'z']);
  });

  it('may skip the steps that its original has skipped after a redrive', async () => {
    let isFixed = false;
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      try {
        await ctx.step('pay', () => isFixed || Promise.reject(new UnrecoverableError('no')));
      } catch (error) {
        await ctx.step('apologize', () => did('apologize'));
        throw error;
      }
      await ctx.step('ship', () => did('ship'));
    });
    const original = await start();
    await failureOf(scheduler, original);
    isFixed = true;
    await scheduler.redrive(original.id);
    await original.result();
    await (await scheduler.fork(original.id, { from: 'ship' })).result();
    expect(done).toEqual(['apologize', 'ship', 'ship']);
  });

  it('copies a thousand steps and large results', async () => {
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      const sizeOf = (at: number) => (at % 100 === 0 ? 60_000 : 1);
      const texts = await Promise.all(
        Array.from({ length: 990 }, (_, at) => ctx.step(`text ${at}`, () => 'é'.repeat(sizeOf(at) / 2 + 1))),
      );
      return await ctx.step('sum', () => (did('sum'), texts.join('').length));
    });
    const original = await start();
    const length = await original.result();
    const fork = await scheduler.fork(original.id, { from: 'sum' });
    await scheduler.discard(original.id);
    expect([await fork.result(), done]).toEqual([length, ['sum', 'sum']]);
  });
});

describe('the job of a fork', () => {
  it('has the payload, options and metadata of the original, and is enqueued without its definition', async () => {
    const Report = defineJob<object>('report', { concurrency: 2, version: 3 });
    const seen: unknown[] = [];
    const run = async (payload: object, ctx: JobContext) => {
      await ctx.step('read', () => void seen.push(JSON.stringify([payload, ctx.metadata, ctx.tags])));
      await ctx.waitForSignal('answer', Answered);
    };
    const { scheduler } = await apps.boot({ report: [Report, run] });
    const options = { priority: 'low', tags: ['t'], metadata: { z: 1, a: 2 }, maxRetries: 7 } as const;
    const original = await scheduler.enqueue(Report, { zebra: 1, a: 2 }, { ...options, limitKey: 'k' });
    await hasLeft(scheduler, original);
    const client = (await apps.boot({}, { worker: false })).scheduler;
    const fork = await client.fork(original.id, { from: 'read' });
    await hasLeft(scheduler, fork);
    expect(await scheduler.get(fork.id)).toMatchObject({ ...options, version: 3, parentId: undefined });
    expect(seen).toEqual([seen[0], seen[0]]);
  });

  it.each(['waits', 'has succeeded'])('waits under the limitKey of an original that %s', async (state) => {
    const [began, mayEnd] = [deferred(), deferred()];
    const Sync = defineJob<string>('sync', { concurrency: { limit: 1, ordered: false } });
    const run = async (text: string, ctx: JobContext) => {
      await ctx.step('a', () => (text === 'hold' ? (began.resolve(), mayEnd.promise) : undefined));
      if (state === 'waits' && text !== 'hold') await ctx.sleep('long', '1h');
    };
    const { scheduler } = await apps.boot({ sync: [Sync, run] });
    const original = await scheduler.enqueue(Sync, 'first', { limitKey: 'acme' });
    await (state === 'waits' ? hasLeft(scheduler, original) : original.result());
    const holder = await scheduler.enqueue(Sync, 'hold', { limitKey: 'acme' });
    await began.promise;
    const fork = await scheduler.fork(original.id, { from: 'a' });
    const waitingFor = (await scheduler.get(fork.id))?.waitingFor;
    mayEnd.resolve();
    expect(waitingFor).toMatchObject({ key: 'acme', behind: [holder.id] });
  });

  it('takes no later debounced call, whose payload would not fit the copied steps', async () => {
    const Index = defineJob<string>('index', { debounce: { key: () => 'k', period: 5 } });
    const run = async (text: string, ctx: JobContext) => [
      await ctx.step('a', () => text),
      await ctx.step('b', () => text),
    ];
    const { app, scheduler } = await apps.boot({ index: [Index, run] });
    const original = await scheduler.enqueue(Index, 'old');
    await original.result();
    await app.close();
    const client = (await apps.boot({ index: [Index, run] }, { worker: false })).scheduler;
    const fork = await client.fork(original.id, { from: 'b' });
    const later = await client.enqueue(Index, 'new');
    expect([later.created, (await client.get(fork.id))?.payload]).toEqual([true, 'old']);
  });

  it("keeps a copied event of the original's business key, but gets no further one, also after ctx.continue", async () => {
    const { scheduler, send, handled, hasHandled } = await bootAccounts(apps, {
      idle: '1h',
      continueAfter: 1,
    });
    const original = await send(1);
    await until(async () => (await scheduler.get(original.id))?.status === 'succeeded');
    await scheduler.fork(original.id, { from: 'handle 0' });
    await until(async () => (await scheduler.count({ status: 'waiting' })) === 2);
    const [successor] = (await scheduler.find({}, { limit: 1 })).jobs;
    expect([successor?.businessKey, successor?.forkedFrom]).toEqual([undefined, undefined]);
    await send(2);
    await hasHandled(3);
    expect([handled, (await scheduler.get(successor?.id ?? ''))?.status]).toEqual([[1, 1, 2], 'waiting']);
  });

  it('knows the run of its schedule, but is not a job of that schedule', async () => {
    const Nightly = defineJob('nightly');
    const run = (_: unknown, ctx: JobContext) =>
      ctx.step('a', () => [ctx.recurrence?.scheduleId, ctx.scheduledFor]);
    const { app, scheduler } = await apps.boot({ nightly: [Nightly, run] });
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'night', job: Nightly, every: '1d' });
    const { job } = await recurring.trigger('night');
    const result = await job?.result();
    const fork = await scheduler.fork(job?.id ?? '', { from: 'a' });
    expect(await fork.result()).toEqual(result);
    expect(await (await scheduler.fork(fork.id, { from: 'a' })).result()).toEqual(result);
    expect((await scheduler.get(fork.id))?.metadata).toBeUndefined();
  });
});

describe('scheduler.fork', () => {
  it('lists the recorded steps for an unknown name, and rejects bad arguments', async () => {
    const { start, scheduler } = await bootFlow(apps, stepsNamed('a', 'b'), { more: { plain: () => 1 } });
    const [original, plain] = [await start(), await scheduler.enqueueNamed('plain')];
    await Promise.all([original.result(), plain.result()]);
    await expect(scheduler.fork(original.id, { from: 'c' })).rejects.toMatchObject({
      code: 'STEP_NOT_FOUND',
      steps: ['a', 'b'],
      message: expect.stringContaining('one of these steps: "a", "b"'),
    });
    await expect(scheduler.fork(plain.id, { from: 'a' })).rejects.toThrow('has no recorded steps');
    await expect(scheduler.fork(newId(), { from: 'a' })).rejects.toThrow('JOB_NOT_FOUND');
    await expect(scheduler.fork('7', { from: 'a' })).rejects.toThrow('INVALID_JOB_ID');
    for (const options of [undefined, {}, 'a', { from: 1 }, { from: '@undo' }, { from: 'a', step: 'b' }])
      await expect(scheduler.fork(original.id, options as never)).rejects.toThrow('INVALID_STEP');
    expect(await scheduler.count()).toBe(2);
  });

  it("finds a job with history: 'drop' only until that job has succeeded", async () => {
    const { start, scheduler } = await bootFlow(
      apps,
      async (ctx) => [await ctx.step('a', () => ctx.jobId), await ctx.waitForSignal('answer', Answered)],
      { policy: { history: 'drop' } },
    );
    const original = await start();
    await hasLeft(scheduler, original);
    await scheduler.fork(original.id, { from: 'answer' });
    await scheduler.signal(Answered, { by: 'ann' });
    await until(async () => (await scheduler.count()) === 0);
    await expect(scheduler.fork(original.id, { from: 'answer' })).rejects.toThrow('JOB_NOT_FOUND');
  });

  itWithTransactions('is refused after a step whose transaction was rolled back', async () => {
    const { start, scheduler } = await bootTenantApp(apps, CLS, async (ctx, { inTransaction, insert }) => {
      await inTransaction(async () => {
        await ctx.step('a', () => insert('a'));
        await ctx.step('b', () => insert('b'));
        throw new UnrecoverableError('no');
      });
    });
    const original = await start();
    await failureOf(scheduler, original);
    await expect(scheduler.fork(original.id, { from: 'b' })).rejects.toThrow(
      /FORK_REFUSED.*"a" ran in a transaction/,
    );
  });

  it('is not repeated by the replay of a workflow that has called it', async () => {
    const again = async (id: string, ctx: JobContext) => {
      const fork = await scheduler.fork(id, { from: 'b' });
      await ctx.sleep('pause', 5);
      return await ctx.step('read', () => fork.result());
    };
    const booted = await bootFlow(apps, stepsNamed('a', 'b'), { more: { again } });
    const scheduler: JobScheduler = booted.scheduler;
    const original = await booted.start();
    await original.result();
    expect(await (await scheduler.enqueueNamed('again', original.id)).result()).toEqual(['a1', 'b3']);
    expect(await scheduler.count({ name: 'flow' })).toBe(2);
  });

  itWithTransactions('creates the job and its steps only if the transaction commits', async () => {
    const orm = await apps.testStore.appOrm();
    const steps = stepsNamed('a', 'b');
    const { scheduler } = await apps.boot(
      { flow: (_, ctx) => steps(ctx, String) },
      { ...orm.options, store: orm.options.store },
    );
    const original = await scheduler.enqueueNamed('flow');
    await original.result();
    let lostId = '';
    const rolledBack = orm.transaction(async (transaction) => {
      lostId = (await scheduler.fork(original.id, { from: 'b', transaction: transaction as never })).id;
      throw new Error('rolled back');
    });
    await expect(rolledBack).rejects.toThrow('rolled back');
    expect([await scheduler.get(lostId), await scheduler.steps(lostId)]).toEqual([undefined, []]);
    const fork = await orm.transaction((transaction) =>
      scheduler.fork(original.id, { from: 'b', transaction: transaction as never }),
    );
    expect(await fork.result()).toEqual(['a1', 'b3']);
  });
});
