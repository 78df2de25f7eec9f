import { describe, expect, it } from '@jest/globals';
import { UnrecoverableError } from 'nestjs-ratchet';
import { captureLogs } from '../../support/engine-node.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { type FlowHandler, startInKit, useKit } from './flows.js';

describe.each([new ListKit(), new StoreKit()])('ctx.logger in $name', (kit) => {
  useKit(kit);

  /** Runs a job to its end. The app's logger and the job's kept lines must both have exactly these lines. */
  async function expectLines(handler: FlowHandler, expected: string[]): Promise<void> {
    const { finish, scheduler, id } = await startInKit(kit, handler, { policy: { keepLogs: true } });
    const printed = captureLogs();
    await finish();
    const own = (lines: string[]) =>
      lines.filter((line) => line.startsWith('> ')).map((line) => line.slice(2));
    expect(own(printed.map(({ line }) => line))).toEqual(expected);
    expect(own((await scheduler.logs(id)).map(({ message }) => message))).toEqual(expected);
  }

  it('writes a new line in a retry, although a wait that lost a race is still open', () =>
    expectLines(
      async (ctx) => {
        await Promise.race([ctx.sleep('deadline', '1h'), ctx.step('call', () => 1)]);
        if (ctx.execution === 1) throw new Error('once');
        ctx.logger.log('> end');
      },
      ['end'],
    ));

  it('writes each line once, however often the job is replayed', () =>
    expectLines(
      async (ctx) => {
        ctx.logger.log('> start');
        await ctx.step('charge', () => void ctx.logger.log('> charging'));
        ctx.logger.warn('> charged');
        await ctx.sleep('first', '1m');
        ctx.logger.error('> awake');
        await ctx.sleep('second', '1m');
        ctx.logger.debug?.('> end');
      },
      ['start', 'charging', 'charged', 'awake', 'end'],
    ));

  it('writes the lines of each attempt of a step, and the lines before the step once', () =>
    expectLines(
      async (ctx) => {
        ctx.logger.log('> start');
        await ctx.step('flaky', ({ attempt }) => {
          ctx.logger.log(`> attempt ${attempt}`);
          if (attempt < 3) throw new Error('again');
        });
        ctx.logger.log('> end');
      },
      ['start', 'attempt 1', 'attempt 2', 'attempt 3', 'end'],
    ));

  it('writes the line of a caught failure once', () =>
    expectLines(
      async (ctx) => {
        await ctx
          .step('bad', () => Promise.reject(new UnrecoverableError('no')))
          .catch(() => void ctx.logger.warn('> caught'));
        await ctx.sleep('pause', '1m');
      },
      ['caught'],
    ));

  it('writes the lines of parallel branches once', () =>
    expectLines(
      async (ctx) => {
        await Promise.all(
          [3, 1, 2].map(async (hours) => {
            await ctx.sleep(`sleep ${hours}`, hours * 3_600_000);
            ctx.logger.log(`> after ${hours} h`);
          }),
        );
      },
      ['after 1 h', 'after 2 h', 'after 3 h'],
    ));

  it('writes the lines of a compensation, but not the lines of the replay before it', () =>
    expectLines(
      async (ctx) => {
        ctx.logger.log('> start');
        await ctx.step('charge', () => 1, { compensate: () => void ctx.logger.log('> refunding') });
        ctx.logger.log('> charged');
        throw new UnrecoverableError('no');
      },
      ['start', 'charged', 'refunding'],
    ));

  it('writes the lines after the last step in each execution that fails there', () =>
    expectLines(
      async (ctx) => {
        await ctx.step('charge', () => 1);
        ctx.logger.log(`> execution ${ctx.execution}`);
        if (ctx.execution === 1) throw new Error('once');
      },
      ['execution 1', 'execution 2'],
    ));

  it('writes the lines of each execution of a job without steps', () =>
    expectLines(
      (ctx) => {
        ctx.logger.log('> start');
        if (ctx.execution === 1) throw new Error('once');
      },
      ['start', 'start'],
    ));
});

describe('the warning about a forgotten await', () => {
  const kit = new ListKit();
  useKit(kit);
  const work = () => 1;
  const fail = () => Promise.reject(new Error('declined'));

  /** Runs two jobs, so that a warning that is not throttled appears twice. */
  async function warningsOf(handler: FlowHandler, status = 'succeeded'): Promise<string[]> {
    const { finish, scheduler } = await startInKit(kit, handler);
    await scheduler.enqueueNamed('flow');
    const printed = captureLogs();
    expect((await finish())?.status).toBe(status);
    return printed
      .filter(({ level, line }) => level === 'warn' && line.includes('without awaiting'))
      .map(({ line }) => line);
  }

  it.each<[string, string, FlowHandler]>([
    ['a sleep', 'ctx.sleep("a")', (ctx) => (void ctx.sleep('a', '7d'), ctx.step('b', work))],
    [
      'a sleep in a branch that may be meant to end with the handler',
      'ctx.sleep("a")',
      (ctx) => (void (async () => await ctx.sleep('a', '7d'))(), ctx.step('b', work)),
    ],
    [
      'a step that owes a retry, and may have lost against a plain promise',
      'ctx.step("a")',
      (ctx) => Promise.race([ctx.step('a', fail), Promise.resolve()]),
    ],
  ])('names %s, once for each job name', async (_, call, handler) => {
    const warnings = await warningsOf(handler);
    expect(warnings).toEqual([expect.stringContaining(`without awaiting ${call}`)]);
    expect(warnings[0]).toMatch(/flow.*Await every step and wait/);
  });

  it.each<[string, FlowHandler]>([
    ['Promise.all', (ctx) => Promise.all([ctx.step('a', work), ctx.sleep('b', '1m')])],
    [
      'a step that is awaited after a suspension',
      async (ctx) => {
        const early = ctx.step('a', work);
        await ctx.sleep('b', '1m');
        await early;
      },
    ],
    ['a caught failure', (ctx) => ctx.step('a', fail, { maxRetries: 0 }).catch(work)],
    ['the loser of a race', (ctx) => Promise.race([ctx.sleep('a', '7d'), ctx.step('b', work)])],
    ['the loser of Promise.any', (ctx) => Promise.any([ctx.step('a', fail), ctx.step('b', work)])],
    [
      'an async function that loses a race',
      (ctx) => Promise.race([1_000, 9_000].map(async (ms) => await ctx.sleep(`for ${ms}`, ms))),
    ],
    ['a step that the job finishes', (ctx) => void Promise.all([ctx.step('a', work), ctx.step('b', work)])],
    ['ctx.commit, which later steps wait for', (ctx) => (void ctx.commit('a'), ctx.step('b', work))],
  ])('is not logged for %s', async (_, handler) => {
    expect(await warningsOf(handler)).toEqual([]);
  });

  it('is not logged if ctx.cancel comes before the await', async () => {
    expect(await warningsOf((ctx) => (void ctx.step('a', work), ctx.cancel('no')), 'canceled')).toEqual([]);
  });

  it('does not make an await of a step slower than an await of a plain promise', async () => {
    const { finish, done } = await startInKit(kit, async (ctx, did) => {
      const step = ctx.step('a', () => 'step');
      await step;
      await Promise.all([step, Promise.resolve('plain')].map(async (promise) => did(await promise)));
    });
    await finish();
    expect(done).toEqual(['step', 'plain']);
  });
});
