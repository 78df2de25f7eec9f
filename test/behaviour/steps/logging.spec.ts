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
