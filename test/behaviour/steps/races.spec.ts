/** Tests waits and steps that lose a race, and work that a handler does not await. */
import { describe, expect, it } from '@jest/globals';
import type { JobContext } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { Child, type FlowHandler, startInKit, useKit } from './flows.js';
import { Answered, bootFlow, failureOf } from './support.js';

// oxlint-disable-next-line typescript/no-invalid-void-type -- the result of a sleep
type Answer = { by: string } | null | undefined | void;
type Race = (ctx: JobContext, round: number, time: string) => Promise<Answer>;

const wait = (ctx: JobContext, name: string | number) => ctx.waitForSignal(`wait ${name}`, Answered);
const pause = (ctx: JobContext, name: string | number, time = '1d') =>
  ctx.sleep(`pause ${name}`, time as '1d');
const wrapped = async <T>(call: Promise<T>): Promise<T> => await call;
const refuse = (): never => {
  throw new Error('refused');
};

const VISIBLE_RACES: [string, Race][] = [
  ['Promise.race', (ctx, round, time) => Promise.race([wait(ctx, round), pause(ctx, round, time)])],
  ['Promise.any', (ctx, round, time) => Promise.any([pause(ctx, round, time), wait(ctx, round)])],
  [
    'then and finally',
    (ctx, round, time) =>
      Promise.race([
        wait(ctx, round)
          .then(({ by }) => ({ by }))
          .finally(() => undefined),
        pause(ctx, round, time).then(() => null),
      ]),
  ],
  [
    'new Promise',
    (ctx, round, time) =>
      new Promise((resolve, reject) => {
        wait(ctx, round).then(resolve, reject);
        pause(ctx, round, time).then(resolve, reject);
      }),
  ],
];
const HIDDEN_RACES: [string, Race][] = [
  [
    'two async functions',
    (ctx, round, time) => Promise.race([wrapped(wait(ctx, round)), wrapped(pause(ctx, round, time))]),
  ],
  [
    'one async function',
    (ctx, round, time) => Promise.race([wrapped(wait(ctx, round)), pause(ctx, round, time)]),
  ],
];

const remindUntil =
  (race: Race, between?: (ctx: JobContext, round: number) => Promise<unknown>): FlowHandler =>
  async (ctx, did) => {
    for (let round = 1; round <= 4; round += 1) {
      const answer = await race(ctx, round, '1d');
      if (answer) return `${answer.by} in round ${round}`;
      await ctx.step(`remind ${round}`, () => did('remind'));
      await between?.(ctx, round);
    }
    return 'nobody';
  };

describe.each([new ListKit(), new StoreKit()])('with $name', (kit) => {
  useKit(kit);

  async function start(handler: FlowHandler) {
    const flow = await startInKit(kit, handler);
    const { tester, scheduler, id } = flow;
    await tester.drain();
    return {
      ...flow,
      pass: (within: string) => tester.drain({ within: within as '1d' }),
      send: async (...names: string[]) => {
        for (const by of names) await scheduler.signal(Answered, { by });
        await tester.drain();
      },
      job: () => scheduler.get(id),
    };
  }

  describe('a wait that has lost a race', () => {
    it.each([...VISIBLE_RACES, ...HIDDEN_RACES])(
      'leaves the signal to a later round, with %s',
      async (_, race) => {
        const { pass, send, job, done } = await start(remindUntil(race));
        await pass('60h');
        await send('ada');
        expect(await job()).toMatchObject({ status: 'succeeded', result: 'ada in round 3' });
        expect(done).toEqual(['remind', 'remind']);
      },
    );

    it('leaves the signal to a plain wait that follows a race of async functions', async () => {
      const { pass, send, job } = await start(async (ctx) => {
        await Promise.race([wrapped(wait(ctx, 1)), wrapped(pause(ctx, 1))]);
        await ctx.step('remind', () => 1);
        return ctx.waitForSignal('last', Answered, { timeout: '1d' });
      });
      await pass('36h');
      await send('ada');
      expect(await job()).toMatchObject({ result: { by: 'ada' } });
    });

    it('still calls its callback if the handler then waits for something else', async () => {
      const { pass, send, job } = await start(async (ctx) => {
        let approver = 'nobody';
        await Promise.race([wait(ctx, 1).then(({ by }) => (approver = by)), pause(ctx, 1)]);
        await pause(ctx, 'grace');
        return approver;
      });
      await pass('36h');
      await send('ada');
      await pass('1d');
      expect(await job()).toMatchObject({ result: 'ada' });
    });

    const withoutCallback = VISIBLE_RACES.filter(([name]) => name !== 'then and finally');

    it.each(withoutCallback)('leaves a signal that comes between two rounds, with %s', async (_, race) => {
      const { pass, send, job } = await start(
        remindUntil(race, (ctx, round) => pause(ctx, `after ${round}`)),
      );
      await pass('36h');
      await send('ada');
      await pass('1d');
      expect(await job()).toMatchObject({ result: 'ada in round 2' });
    });

    it('leaves a signal that has lost against another signal in the same check', async () => {
      const { scheduler, pass, job } = await start(async (ctx) => {
        const next = (round: number) =>
          Promise.race(['a', 'b'].map((key) => ctx.waitForSignal(`${key} ${round}`, Answered.for(key))));
        return [await next(1), await next(2), await next(3)].map(({ by }) => by);
      });
      for (const key of ['b', 'a', 'b']) await scheduler.signal(Answered, { by: key }, { key });
      await pass('1m');
      expect(await job()).toMatchObject({ result: ['b', 'a', 'b'] });
    });

    it('leaves its signal if it was part of a Promise.all that has lost', async () => {
      const both: Race = (ctx, round) =>
        Promise.race([
          Promise.all([wait(ctx, `${round}a`), wait(ctx, `${round}b`)]).then(([a, b]) => ({
            by: a.by + b.by,
          })),
          pause(ctx, round),
        ]);
      const { pass, send, job } = await start(remindUntil(both));
      await pass('36h');
      await send('a', 'b');
      expect(await job()).toMatchObject({ result: 'ab in round 2' });
    });

    it('gets its signal when the handler uses the promise again', async () => {
      const { pass, send, job } = await start((ctx, did) => {
        const approval = wait(ctx, 'once');
        const race: Race = (_, round) => Promise.race([approval, pause(ctx, round)]);
        return remindUntil(race, (_, round) => pause(ctx, `after ${round}`))(ctx, did);
      });
      await pass('36h');
      await send('ada');
      await pass('1d');
      expect(await job()).toMatchObject({ result: 'ada in round 2' });
    });

    it('gets a signal from before its own timeout when the handler awaits it later', async () => {
      const { pass, send, job } = await start(async (ctx) => {
        const approval = ctx.waitForSignal('approval', Answered, { timeout: '2h' });
        await Promise.race([approval, pause(ctx, 1, '1m')]);
        await pause(ctx, 2, '3h');
        return approval;
      });
      await pass('1h');
      await send('ada');
      await pass('1d');
      expect(await job()).toMatchObject({ result: { by: 'ada' } });
    });
  });

  it.each<[string, (ctx: JobContext) => Promise<Answer>[]]>([
    ['start together', (ctx) => [wait(ctx, 1), wait(ctx, 2)]],
    ['are in async functions', (ctx) => [wrapped(wait(ctx, 1)), wrapped(wait(ctx, 2))]],
    ['are a step apart', (ctx) => [wait(ctx, 1), wrapped(ctx.step('a', () => 1)).then(() => wait(ctx, 2))]],
    ['are a sleep apart', (ctx) => [wait(ctx, 1), wrapped(pause(ctx, 1, '1m')).then(() => wait(ctx, 2))]],
    [
      'have their own races',
      (ctx) => [
        Promise.race([wait(ctx, 1), pause(ctx, 1)]),
        Promise.race([wait(ctx, 2), pause(ctx, 2, '1m')]).then(() => wait(ctx, 3)),
      ],
    ],
  ])('two parallel waits that %s get one signal each, in order', async (_, branches) => {
    const { pass, send, job } = await start((ctx) => Promise.all(branches(ctx)));
    await pass('1h');
    await send('first');
    await send('second');
    expect(await job()).toMatchObject({ result: [{ by: 'first' }, { by: 'second' }] });
  });

  describe('the loser of a race does not delay or fail the job if it is', () => {
    const fast = (ctx: JobContext) => ctx.step('fast', () => 'fast');
    const retried = (ctx: JobContext) => ctx.step('slow', refuse);
    const losers: [string, (ctx: JobContext) => Promise<unknown>][] = [
      ['a sleep', (ctx) => pause(ctx, 1)],
      ['a wait for a signal', (ctx) => wait(ctx, 1)],
      ['a step that owes a retry', retried],
      ['a step that has failed', (ctx) => ctx.step('slow', refuse, { maxRetries: 0 })],
    ];

    it.each(losers)('%s', async (_, loser) => {
      const { job } = await start((ctx) => Promise.any([loser(ctx), fast(ctx)]));
      expect(await job()).toMatchObject({ status: 'succeeded', result: 'fast' });
    });

    it.each(losers)('%s in an async function', async (_, loser) => {
      const { job } = await start(async (ctx) => {
        await Promise.any([wrapped(loser(ctx)), wrapped(fast(ctx))]);
        return ctx.step('next', () => 'next');
      });
      expect(await job()).toMatchObject({ status: 'succeeded', result: 'next' });
    });

    it.each<[string, () => Promise<string>]>([
      ['is settled', () => Promise.resolve('cached')],
      ['settles soon', () => wrapped(wrapped(Promise.resolve('cached')))],
    ])('a wait in an async function, against a plain promise that %s', async (_, winner) => {
      const { job } = await start((ctx) => Promise.race([winner(), wrapped(wait(ctx, 1))]));
      expect(await job()).toMatchObject({ status: 'succeeded', result: 'cached' });
    });

    it('a loop of steps', async () => {
      const poll = async (ctx: JobContext) => {
        for (let round = 0; ; round += 1) await ctx.step(`poll ${round}`, () => round);
      };
      const { job } = await start(async (ctx) => await Promise.race([poll(ctx), wrapped(fast(ctx))]));
      expect(await job()).toMatchObject({ status: 'succeeded', result: 'fast' });
    });
  });

  it.each<[string, (ctx: JobContext) => Promise<unknown>]>([
    ['a callback', (ctx) => wait(ctx, 'cancel').then(() => 'canceled')],
    [
      'a loop',
      async (ctx) => {
        for (let round = 0; ; round += 1) await pause(ctx, round);
      },
    ],
  ])('%s that waits in the background ends with the handler', async (_, background) => {
    const { job } = await start(async (ctx) => {
      void background(ctx);
      await ctx.step('work', () => 1);
    });
    expect(await job()).toMatchObject({ status: 'succeeded' });
  });

  describe('work that the handler does not await', () => {
    const mailEach = (
      ctx: JobContext,
      send: (to: string) => unknown,
      between?: (to: string) => unknown,
    ): void =>
      // oxlint-disable-next-line typescript/no-misused-promises -- the mistake under test
      ['ada', 'bob'].forEach(async (to) => {
        await ctx.step(`render ${to}`, () => to);
        await between?.(to);
        await ctx.step(`send ${to}`, () => send(to));
      });

    it('includes the sleeps and batches of a forEach', async () => {
      const { job, done, pass } = await start((ctx, did) =>
        mailEach(ctx, did, (to) => (to === 'ada' ? pause(ctx, to) : ctx.all('children', Child, [1, 2]))),
      );
      expect([done, (await job())?.status]).toEqual([['bob'], 'waiting']);
      await pass('2d');
      expect([done, (await job())?.status]).toEqual([['bob', 'ada'], 'succeeded']);
    });

    it('includes the callback of a sleep, and the waits of a forEach', async () => {
      const { job, done, pass, send } = await start(async (ctx, did) => {
        await ctx.step('load', () => 1);
        void pause(ctx, 1).then(() => ctx.step('remind', () => did('remind')));
        void wrapped(wait(ctx, 1)).then(() => ctx.step('book', () => did('book')));
      });
      await pass('2d');
      await send('ada');
      expect([done, (await job())?.status]).toEqual([['remind', 'book'], 'succeeded']);
    });

    it('includes the long retries of a forEach, although the handler has awaited another step', async () => {
      let failures = 0;
      const { job, done, pass } = await start(async (ctx, did) => {
        mailEach(ctx, (to) => (to === 'bob' && (failures += 1) <= 2 ? refuse() : did(to)));
        await ctx.step('report', () => 1);
        return 'reported';
      });
      await pass('1d');
      expect(done).toEqual(['ada', 'bob']);
      expect(await job()).toMatchObject({ status: 'succeeded', result: 'reported' });
    });

    it.each<[string, FlowHandler]>([
      ['after the return', (ctx) => void ctx.step('audit', refuse, { maxRetries: 1 })],
      [
        'before the return',
        (ctx) => (void ctx.step('audit', refuse, { maxRetries: 0 }), pause(ctx, 1, '1m')),
      ],
    ])('fails the job if a step fails %s', async (_, handler) => {
      const { job, pass } = await start(handler);
      await pass('1d');
      expect(await job()).toMatchObject({
        status: 'failed',
        error: expect.stringMatching(/"audit".*refused/),
      });
    });

    it.each<[string, FlowHandler]>([
      ['a catch', (ctx) => void ctx.step('audit', refuse, { maxRetries: 1 }).catch(() => undefined)],
      [
        'a later await',
        async (ctx) => {
          const audit = ctx.step('audit', refuse, { maxRetries: 0 });
          await pause(ctx, 1, '1m');
          await audit.catch(() => undefined);
        },
      ],
    ])('does not fail the job if the error of its step has %s', async (_, handler) => {
      const { job, pass } = await start(handler);
      await pass('1d');
      expect(await job()).toMatchObject({ status: 'succeeded' });
    });
  });
});

describe('on a worker', () => {
  const apps = new HandlerApps();

  it.each<[string, Race]>([
    ...VISIBLE_RACES,
    ...HIDDEN_RACES.slice(1),
    [
      'Promise.all',
      (ctx, round, time) =>
        Promise.race([Promise.all([wait(ctx, round)]).then(([one]) => one), pause(ctx, round, time)]),
    ],
  ])('a signal that comes during the reminder reaches the next round, with %s', async (_, race) => {
    const signaled = deferred();
    const { scheduler, start, done } = await bootFlow(apps, async (ctx, did) => {
      await race(ctx, 1, '20ms');
      // The step outlasts a check for signals.
      await ctx.step('remind', () => (did('remind'), signaled.promise.then(() => sleep(250))));
      return race(ctx, 2, '1d');
    });
    const job = await start();
    await until(() => done.length > 0);
    await scheduler.signal(Answered, { by: 'ada' });
    signaled.resolve();
    expect(await job.result()).toEqual({ by: 'ada' });
  });

  it('a wait that has lost does not suspend a handler that then works outside a step', async () => {
    const { start } = await bootFlow(apps, async (ctx) => {
      await Promise.race([pause(ctx, 1), ctx.step('fast', () => 1)]);
      await sleep(250);
      return 'done';
    });
    expect(await (await start()).result()).toBe('done');
    expect(apps.lines(/outside any step/)).toEqual([]);
  });

  it('a forEach with two steps for each item, and a query between them, sends every mail', async () => {
    const { start, done } = await bootFlow(apps, (ctx, did) => {
      // oxlint-disable-next-line typescript/no-misused-promises -- the mistake under test
      ['ada', 'bob'].forEach(async (to) => {
        await ctx.step(`render ${to}`, () => to);
        await sleep(20);
        await ctx.step(`send ${to}`, () => did(to));
      });
    });
    await (await start()).result();
    expect(done.toSorted()).toEqual(['ada', 'bob']);
    expect(apps.lines(/without awaiting/)).toEqual([]);
  });

  it('a forEach that enqueues twice and then runs a step does all of that', async () => {
    const { start, done, scheduler } = await bootFlow(apps, (ctx, did) => {
      // oxlint-disable-next-line typescript/no-misused-promises -- the mistake under test
      [1, 2].forEach(async (number) => {
        await ctx.enqueue(Child, number);
        await ctx.enqueue(Child, -number);
        await ctx.step(`note ${number}`, () => did('note'));
      });
    });
    await (await start()).result();
    expect([done.length, await scheduler.count({ name: Child.name })]).toEqual([2, 4]);
  });

  it('a forgotten enqueue that is rejected fails the job', async () => {
    const forget = (ctx: JobContext) => void ctx.enqueue(Child, NaN);
    const { start, scheduler } = await bootFlow(apps, forget, { policy: { maxRetries: 0 } });
    expect(await failureOf(scheduler, await start())).toContain('PAYLOAD_NOT_JSON');
  });

  it.each<[string, (ctx: JobContext) => unknown, RegExp]>([
    ['a timer', (ctx) => ctx.timer('14d'), /ctx\.timer.*ctx\.sleep/],
    ['a timer in a race', (ctx) => Promise.race([wait(ctx, 1), ctx.timer('14d') as unknown]), /ctx\.sleep/],
    ['the description of a signal', () => Answered.for('key'), /answered\.for.*ctx\.waitForSignal/],
  ])('awaiting %s fails the job, and names the fix', async (_, value, fix) => {
    const { scheduler, start, done } = await bootFlow(apps, async (ctx, did) => {
      await value(ctx);
      did('continued');
    });
    const job = await start();
    expect(await failureOf(scheduler, job)).toMatch(fix);
    expect([done, (await scheduler.executions(job.id)).length]).toEqual([[], 1]);
  });
});
