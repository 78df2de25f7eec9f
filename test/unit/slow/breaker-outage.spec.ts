/** Runs a real node through a long outage of a service, with the breaker of docs/limits.md and the default retries. */
import { once } from 'node:events';
import { describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, type JobContext } from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { monotonicMs, sleep, useVirtualTime } from '../../support/time.js';

const MINUTE_MS = 60_000;
const Crm = defineLimit('crm', { breaker: { failures: 10, window: '1m', hold: '30s' } });
const Sync = defineJob<number>('contact.sync', { limits: [Crm] });
const Order = defineJob<number>('order', { limits: [Crm], timeout: '35s' });

describe('a service that is down for 30 minutes', () => {
  useVirtualTime();
  const apps = new HandlerApps();

  it.each([
    ['plain jobs', false],
    ['jobs with a step', true],
  ])(
    'fails none of 200 %s, and no job is the trial twice',
    async (_, hasStep) => {
      const fromMs = monotonicMs();
      const trials: number[] = [];
      const call = async (no: number): Promise<void> => {
        const atMs = monotonicMs() - fromMs;
        await sleep(50);
        if (atMs >= 30 * MINUTE_MS) return;
        if (atMs > 10_000) trials.push(no);
        throw new Error('down');
      };
      const handler = (no: number, ctx: JobContext) =>
        hasStep ? ctx.step('sync', () => call(no)) : call(no);
      const { scheduler } = await apps.boot({ sync: [Sync, handler] });
      await scheduler.enqueueMany(
        Sync,
        Array.from({ length: 200 }, (_, payload) => ({ payload })),
      );
      await sleep(31 * MINUTE_MS);
      expect({
        failed: await scheduler.count({ status: 'failed' }),
        succeeded: await scheduler.count({ status: 'succeeded' }),
        trials: trials.length,
        trialJobs: new Set(trials).size,
      }).toEqual({ failed: 0, succeeded: 200, trials: 59, trialJobs: 59 });
    },
    40 * MINUTE_MS,
  );

  it(
    'fails no workflow with a local step and a sleep, if the calls hang for longer than the hold',
    async () => {
      const backAtMs = monotonicMs() + 30 * MINUTE_MS;
      const order = async (_: number, ctx: JobContext): Promise<void> => {
        await ctx.step('reserve', () => undefined);
        await ctx.sleep('nap', '2m');
        await ctx.step('charge', async ({ signal }) => {
          if (monotonicMs() < backAtMs) await once(signal, 'abort');
        });
      };
      const { scheduler } = await apps.boot({ order: [Order, order] });
      // Ten orders open the breaker, and then a new order arrives every minute.
      for (let no = 0; no < 35; no += 1)
        await scheduler.enqueue(Order, no, { delay: Math.max(0, no - 9) * MINUTE_MS });
      await sleep(35 * MINUTE_MS);
      expect({
        failed: await scheduler.count({ status: 'failed' }),
        succeeded: await scheduler.count({ status: 'succeeded' }),
      }).toEqual({ failed: 0, succeeded: 35 });
    },
    40 * MINUTE_MS,
  );
});
