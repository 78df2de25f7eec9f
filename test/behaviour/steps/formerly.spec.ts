import { describe, expect, it } from '@jest/globals';
import { type JobContext, type RenameOptions, StepFailedError, UnrecoverableError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { until } from '../../support/until.js';
import { aborted, Child, type FlowHandler, startInKit, useKit } from './flows.js';
import { Answered, bootFlow, hasLeft } from './support.js';

/** The name of a call and its option `formerly`, in one build of a handler. */
type Build = readonly [name: string, options?: RenameOptions];

const OLD: Build = ['pay'];
const BARE: Build = ['charge'];
const RENAMED: Build = ['charge', { formerly: 'pay' }];
const RENAMED_TWICE: Build = ['collect', { formerly: ['pay', 'charge'] }];

const fail = () => Promise.reject(new UnrecoverableError('no'));
const shortKey = (key: string): string => key.slice(37);

describe.each([new ListKit(), new StoreKit()])('formerly in $name', (kit) => {
  useKit(kit);

  /** The job runs `before` up to its first wait, and then meets `after`. */
  async function deployed(before: FlowHandler, after: FlowHandler) {
    const flow = await startInKit(kit, before);
    await flow.tester.drain();
    flow.deploy(after);
    return flow;
  }

  describe.each<[string, Build, Build, string]>([
    ['the old name', OLD, RENAMED, 'pay'],
    ['the new name without the option', BARE, RENAMED, 'charge'],
    ['the option', RENAMED, RENAMED, 'pay'],
    ['the option, and is rolled back', RENAMED, OLD, 'pay'],
    ['the option, which is then removed', RENAMED, BARE, 'pay'],
    ['the oldest of three names', OLD, RENAMED_TWICE, 'pay'],
    ['the second of three names', RENAMED, RENAMED_TWICE, 'pay'],
    ['the last of three names, and is rolled back', RENAMED_TWICE, RENAMED, 'pay'],
  ])('a job that starts with %s', (_, before, after, key) => {
    it('gets the recorded result, and undoes the step once', async () => {
      const order =
        ([name, options]: Build): FlowHandler =>
        async (ctx, did) => {
          const result = await ctx.step(name, ({ idempotencyKey }) => did(shortKey(idempotencyKey)), {
            ...options,
            compensateAlways: (got, step) => did(`undo ${got} ${shortKey(step.stepIdempotencyKey)}`),
          });
          await ctx.sleep('pause', '1h');
          did(`got ${result}`);
          await fail();
        };
      const { finish, done } = await deployed(order(before), order(after));
      expect(await finish()).toMatchObject({ status: 'failed', error: expect.stringContaining('no') });
      expect(new Set(done)).toEqual(new Set([key, `got ${key}`, `undo ${key} ${key}`]));
      expect(done.filter((what) => !what.startsWith('got'))).toHaveLength(2);
    });

    it('continues the retries of the step, with the same idempotency key', async () => {
      const order =
        ([name, options]: Build): FlowHandler =>
        (ctx, did) =>
          ctx.step(
            name,
            ({ idempotencyKey, attempt }) => {
              did(`${shortKey(idempotencyKey)} ${attempt}`);
              if (attempt < 3) throw new Error('again');
            },
            options,
          );
      const { finish, done } = await deployed(order(before), order(after));
      expect(await finish()).toMatchObject({ status: 'succeeded' });
      expect(done).toEqual([`${key} 1`, `${key} 2`, `${key} 3`]);
    });

    it("throws the step's failure under the name in the code, and keeps the key after a redrive", async () => {
      let isBroken = true;
      const order =
        ([name, options]: Build): FlowHandler =>
        async (ctx, did) => {
          const charge = ({ idempotencyKey }: { idempotencyKey: string }) =>
            did(shortKey(idempotencyKey)) && isBroken && fail();
          const error = await ctx.step(name, charge, options).catch((thrown: unknown) => thrown);
          await ctx.sleep('pause', '1h');
          if (!(error instanceof StepFailedError)) return;
          expect(error.step).toBe(name);
          throw error;
        };
      const { finish, done, scheduler, id } = await deployed(order(before), order(after));
      expect((await finish())?.error).toContain(`step "${after[0]}" failed`);
      isBroken = false;
      await scheduler.redrive(id);
      expect(await finish()).toMatchObject({ status: 'succeeded' });
      expect(done).toEqual([key, key]);
    });
  });

  describe.each<[string, (ctx: JobContext, build: Build) => Promise<unknown>, unknown]>([
    ['sleep', (ctx, [name, options]) => ctx.sleep(name, '10m', options), undefined],
    ['waitForSignal', (ctx, [name, options]) => ctx.waitForSignal(name, Answered, options), { by: 'Ada' }],
    [
      'waitForAny',
      (ctx, [name, options]) => ctx.waitForAny(name, { answer: Answered.for() }, options),
      { key: 'answer', value: { by: 'Ada' } },
    ],
    ['all', async (ctx, [name, options]) => (await ctx.all(name, Child, [1, 2], options)).total, 2],
    ['call', (ctx, [name, options]) => ctx.call(name, Child, 7, options), 7],
    ['commit', (ctx, [name, options]) => ctx.commit(name, options), undefined],
    ['changed', (ctx, [name, options]) => ctx.changed(name, options), true],
  ])('ctx.%s', (_, call, result) => {
    it.each<[string, Build[]]>([
      ['the old code', [OLD, RENAMED, OLD]],
      ['the new code', [RENAMED, OLD, RENAMED]],
    ])('continues when old and new code take turns, beginning with %s', async (_, builds) => {
      let turn = 0;
      const { tester, scheduler, id, finish } = await startInKit(kit, async (ctx) => {
        const answer = await call(ctx, builds[turn++ % builds.length]!);
        await ctx.sleep('first pause', '1h');
        await ctx.sleep('second pause', '1h');
        return answer;
      });
      await tester.runNext();
      await scheduler.signal(Answered, { by: 'Ada' });
      const job = await finish();
      expect([job?.status, job?.result]).toEqual(['succeeded', result]);
      const names = (await scheduler.steps(id)).map(({ name }) => name);
      expect(names).toEqual([builds[0]![0], 'first pause', 'second pause']);
    });
  });

  it.each<[string, FlowHandler, string]>([
    ['its own name', (ctx) => ctx.step('a', () => 1, { formerly: 'a' }), 'cannot be the current name'],
    ['a number', (ctx) => ctx.sleep('a', 1, { formerly: 7 as never }), 'options.formerly must be a string'],
    ['a reserved name', (ctx) => ctx.commit('a', { formerly: ['@undo'] }), 'cannot start with "@"'],
    ['a misspelled option', (ctx) => ctx.sleep('a', 1, { formely: 'b' } as never), 'formerly'],
    [
      'the name of an earlier step',
      (ctx) => ctx.step('a', () => 1).then(() => ctx.step('b', () => 1, { formerly: 'a' })),
      'an earlier ctx.step has or had that name',
    ],
    [
      'the name of a later step',
      (ctx) => ctx.step('b', () => 1, { formerly: 'a' }).then(() => ctx.step('a', () => 1)),
      'cannot be used twice',
    ],
  ])('refuses %s', async (_, handler, message) => {
    const { finish } = await startInKit(kit, handler);
    const error = (await finish())?.error;
    expect(error).toContain('INVALID_STEP');
    expect(error).toContain(message);
  });
});

describe('formerly on real nodes', () => {
  const apps = new HandlerApps();

  it.each<[string, Build, Build]>([
    ['the old code, and repeated by the new code', OLD, RENAMED],
    ['the new code, and repeated by the old code', RENAMED, OLD],
    ['the new code, and repeated by code without the option', RENAMED, BARE],
  ])('keeps the key of a step that has no record, and is interrupted in %s', async (_, before, after) => {
    const keys: string[] = [];
    const started = deferred();
    const first = await bootFlow(
      apps,
      (ctx) =>
        ctx.step(
          before[0],
          async ({ idempotencyKey, signal }) => {
            keys.push(idempotencyKey);
            started.resolve();
            await aborted(signal);
            signal.throwIfAborted();
          },
          before[1],
        ),
      { options: { drainTimeout: 50 } },
    );
    const { id } = await first.start();
    await started.promise;
    await first.app.close();
    const second = await bootFlow(apps, (ctx) =>
      ctx.step(after[0], ({ idempotencyKey }) => keys.push(idempotencyKey), after[1]),
    );
    await second.scheduler.handle(id).result();
    expect(keys).toEqual([`${id}:pay`, `${id}:pay`]);
  });

  it('names the option for a held job, which continues with that option', async () => {
    let build = OLD;
    const { scheduler, start, done } = await bootFlow(apps, async (ctx, did) => {
      await ctx.step(build[0], () => did('paid'), build[1]);
      await ctx.waitForSignal('answer', Answered);
    });
    const job = await start();
    await hasLeft(scheduler, job);
    build = BARE;
    await scheduler.signal(Answered, { by: 'Ada' });
    await until(async () => (await scheduler.explain(job.id)).reason === 'steps_changed', 15_000);
    expect((await scheduler.explain(job.id)).fix).toContain('{ formerly: "pay" }');
    expect((await scheduler.get(job.id))?.error).toContain(
      'If ctx.step("charge") is the same step under another name, give it the option { formerly: "pay" }.',
    );
    build = RENAMED;
    await scheduler.reschedule(job.id, { delay: 0 });
    await job.result();
    expect(done).toEqual(['paid']);
  });
});
