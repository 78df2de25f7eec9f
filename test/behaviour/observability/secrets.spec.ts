/** Throws an error with one marked secret wherever the app's code can throw, and searches all that leaves Ratchet. */
import { describe, expect, it } from '@jest/globals';
import { type INestApplicationContext } from '@nestjs/common';
import {
  type ChunkItem,
  defineJob,
  defineSignal,
  Job,
  type JobContext,
  JobScheduler,
  OnJobFailure,
  RecurringScheduler,
  type StepFailedError,
} from 'nestjs-ratchet';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { HandlerApps } from '../../support/handler-app.js';
import { LeakWatch, MARK } from '../../support/leak-watch.js';
import { until } from '../../support/until.js';
import { AT_ONCE, bootFlow } from '../steps/support.js';

const apps = new HandlerApps();
const leaks = new LeakWatch(apps);

const TEXT = `GET https://maps.test/v1?key=AIza${MARK}0123456789 with Bearer ${MARK} failed`;
const CLEAN = 'GET https://maps.test/v1?key=[redacted] with Bearer [redacted] failed';
const POLICY = { maxRetries: 1, backoff: AT_ONCE, keepLogs: true } as const;
const Work = defineJob('work', POLICY);

function raise(thrown: unknown): never {
  throw thrown;
}

function fail(): never {
  throw new Error(TEXT);
}

/** Waits for the end of a job, and collects all that the app and its operators can read about all jobs. */
async function expectClean(app: INestApplicationContext, id: string): Promise<void> {
  const [scheduler, operator] = [app.get(JobScheduler), app.get(Operator)];
  for await (const state of scheduler.watch(id)) leaks.add(state);
  leaks.add(
    await scheduler
      .handle(id)
      .result()
      .catch((error: unknown) => error),
  );
  for await (const job of scheduler.findAll({ status: ['succeeded', 'failed', 'canceled'] })) {
    const reads = ['get', 'executions', 'steps', 'logs', 'explain'] as const;
    for (const read of reads) leaks.add(await scheduler[read](job.id));
    leaks.add(await operator.job(job.id));
  }
  leaks.add([await scheduler.diagnose(), await operator.deadLetter()]);
  expect(leaks.text).toContain(CLEAN);
  leaks.expectNoLeak();
}

describe('a secret in an error is not stored, logged, emitted, traced or sent', () => {
  it.each<[string, (ctx: JobContext) => unknown]>([
    ['a handler throws it', fail],
    ['it is a cause', () => Promise.reject(new Error('no', { cause: new Error(TEXT) }))],
    ['it is in an AggregateError', () => Promise.any([Promise.reject(new Error(TEXT))])],
    ['a string is thrown', () => raise(TEXT)],
    ['an object is thrown', () => raise({ reason: TEXT, token: MARK })],
    ['a step throws it', (ctx) => ctx.step('call', fail)],
    [
      'a handler returns the error of a step',
      (ctx) => ctx.step('call', fail).catch((error: unknown) => [error]),
    ],
    ['it starts an undo', (ctx) => ctx.step('book', () => 1, { compensate: () => undefined }).then(fail)],
    ['a compensation throws it', (ctx) => ctx.step('book', () => 1, { compensate: fail }).then(fail)],
    ['a cleanup throws it', (ctx) => ctx.defer(fail)],
    ['it is the reason of a cancel', (ctx) => ctx.cancel(new Error(TEXT) as never)],
    [
      'it reports an outage',
      (ctx) => ctx.execution === 1 && Promise.reject(Object.assign(new Error(TEXT), { retryAfterMs: 1 })),
    ],
  ])('if %s', async (_title, handler) => {
    const { app, scheduler } = await leaks.boot({ work: [Work, (_, ctx) => handler(ctx)] });
    await expectClean(app, (await scheduler.enqueue(Work)).id);
  });

  it.each([
    ['throws it', fail],
    ['fails an item with it', (items: ChunkItem<void>[]) => items[0]!.fail(new Error(TEXT))],
  ])('if a chunk %s', async (_, handler) => {
    class Chunks {
      @Job(Work, { chunk: { size: 2, wait: 0 } })
      work(items: ChunkItem<void>[]): void {
        handler(items);
      }
    }
    const { app, scheduler } = await leaks.boot({}, {}, { providers: [Chunks] });
    await expectClean(app, (await scheduler.enqueue(Work)).id);
  });

  it('if a failure handler receives and throws it', async () => {
    class Failures {
      @OnJobFailure(Work, { maxRetries: 0 })
      notify(_: unknown, error: unknown): never {
        leaks.add(error);
        fail();
      }
    }
    const { app, scheduler } = await leaks.boot({ work: [Work, fail] }, {}, { providers: [Failures] });
    const { id } = await scheduler.enqueue(Work);
    await until(async () => (await scheduler.count({ status: 'failed' })) === 2);
    await expectClean(app, id);
  });

  it('if the hooks throw it', async () => {
    const options = { context: { capture: () => 1, run: fail }, onError: fail };
    const { app, scheduler } = await leaks.boot({ work: [Work, () => undefined] }, options);
    await expectClean(app, (await scheduler.enqueue(Work)).id);
    expect(leaks.text).toContain('onError failed');
  });

  it.each([
    ['throws it', fail],
    ['reports it', () => ({ issues: [{ message: TEXT }] })],
  ])('if the schema of the worker %s', async (_, validate) => {
    const schema = { '~standard': { version: 1, vendor: 'test', validate } } as const;
    const { scheduler } = await apps.boot({}, { worker: false });
    const { app } = await leaks.boot({ work: [defineJob('work', { ...POLICY, schema }), () => undefined] });
    await expectClean(app, (await scheduler.enqueue(Work)).id);
  });

  it('if the job of a schedule throws it', async () => {
    const { app, scheduler } = await leaks.boot({ work: [Work, fail] });
    const recurring = app.get(RecurringScheduler);
    await recurring.create({ id: 'daily', every: '24h', job: Work });
    await recurring.trigger('daily');
    await until(async () => (await scheduler.count({ status: 'failed' })) === 1);
    leaks.add([await recurring.get('daily'), await recurring.occurrences('daily')]);
    await expectClean(app, (await scheduler.find({ status: 'failed' })).jobs[0]!.id);
    expect(leaks.spanText).toContain(CLEAN);
  });
});

describe('a call that Ratchet rejects', () => {
  const Pay = defineJob<unknown>('pay');
  const value = { card: MARK };
  const large = { ...value, text: 'x'.repeat(2_000_000) };
  const whole = (payload: unknown): never => payload as never;

  it('carries no payload, metadata or context, even if they are in the wrong argument', async () => {
    let captured: unknown;
    const context = {
      capture: () => captured,
      run: (_saved: unknown, _ctx: unknown, next: () => unknown) => next(),
    };
    const { app, scheduler } = await leaks.boot({}, { context });
    const recurring = app.get(RecurringScheduler);
    const schedule = { id: 'daily', every: '24h', job: Pay } as const;
    for (const call of [
      () => scheduler.enqueue(Pay, large),
      () => scheduler.enqueue(Pay, null, { metadata: large }),
      () => scheduler.enqueue(Pay, null, whole(value)),
      () => scheduler.enqueue(whole(value), whole(Pay)),
      () => scheduler.enqueue(whole(JSON.stringify([MARK])), whole(Pay)),
      () => scheduler.enqueue(defineJob('tagged', { tags: whole }), whole(value)),
      () => scheduler.enqueue(defineJob('limited', { concurrency: { limit: 1, key: whole } }), whole(value)),
      () => scheduler.enqueueMany(Pay, whole([MARK])),
      () => scheduler.enqueueMany(Pay, whole([value])),
      () => scheduler.enqueueMany(Pay, whole(new Set([value]))),
      () => scheduler.enqueueBatch(Pay, whole(value)),
      () => scheduler.signal(defineSignal<string>('paid'), 'key', whole(value)),
      () => recurring.create({ ...schedule, payload: large }),
      () => ((captured = large), scheduler.enqueue(Pay, null)),
    ])
      await leaks.errorOf(call());
    leaks.expectNoLeak();
  });

  it('names the shape of such a value, and keeps the value for code that asks for it', async () => {
    const { scheduler } = await apps.boot({});
    await expect(scheduler.enqueueMany(Pay, whole(value))).rejects.toMatchObject({
      message: expect.stringMatching(/items must be an array .* but it is an object with the key card\.$/),
      value,
    });
  });

  it("stores no step's value if a step gets a promise instead of a function", async () => {
    const { scheduler } = await leaks.boot({
      work: [Work, (_, ctx) => ctx.step('read', whole(Promise.resolve(value)))],
    });
    expect(await leaks.errorOf((await scheduler.enqueue(Work)).result())).toMatchObject({
      error: expect.stringContaining('but it is a Promise'),
    });
    leaks.expectNoLeak();
  });
});

describe('an error with a secret', () => {
  it('reaches onError as it was thrown', async () => {
    const thrown = new Error(TEXT);
    const reported: unknown[] = [];
    const options = { onError: (error: Error) => void reported.push(error) };
    const { start } = await bootFlow(apps, () => Promise.reject(thrown), {
      policy: { maxRetries: 0 },
      options,
    });
    await expect((await start()).result()).rejects.toThrow(CLEAN);
    await until(() => reported.length > 0);
    expect(reported[0]).toBe(thrown);
    expect(thrown.stack).toContain(TEXT);
  });

  it('of a step is the same in the first execution and in a replay', async () => {
    const caught: unknown[] = [];
    const thrown = Object.assign(new Error(TEXT), { name: 'InvalidToken', code: 'token:stale' });
    const { start } = await bootFlow(apps, async (ctx) => {
      await ctx
        .step('call', () => Promise.reject(thrown), { maxRetries: 0 })
        .catch((error: unknown) => {
          const { message, stack, failure } = error as StepFailedError;
          caught.push({ message, stack, failure });
        });
      if (ctx.execution === 1) throw new Error('once more');
    });
    await (await start()).result();
    expect(caught[0]).toMatchObject({
      failure: { name: 'InvalidToken', code: 'token:stale', message: CLEAN },
    });
    expect(caught).toEqual([caught[0], caught[0]]);
  });

  it('is in one group with the errors that differ only in their secret', async () => {
    const Call = defineJob<string>('call', { maxRetries: 0 });
    const { app, scheduler } = await apps.boot({ call: [Call, (text) => Promise.reject(new Error(text))] });
    const texts = ['Bearer abc-def was refused', 'Bearer ghi-jkl was refused', 'Bearer abc-def has expired'];
    for (const text of texts) await expect((await scheduler.enqueue(Call, text)).result()).rejects.toThrow();
    const { groups } = await app.get(Operator).deadLetter();
    expect(groups.map(({ count }) => count).sort()).toEqual([1, 2]);
  });
});
