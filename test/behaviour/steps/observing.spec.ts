import { describe, expect, it } from '@jest/globals';
import { type INestApplicationContext } from '@nestjs/common';
import {
  defineJob,
  type JobContext,
  type RatchetEvent,
  RatchetEvents,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { DebugPoints } from '../../../lib/events/engine-events.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { measured, scrape, valuesOf } from '../metrics/scrape.js';
import { HandlerApps } from '../../support/handler-app.js';
import { useRealTime } from '../../support/time.js';
import { until } from '../../support/until.js';
import { Answered, AT_ONCE } from './support.js';

// The metrics are scraped over HTTP.
useRealTime();

const apps = new HandlerApps();
const Flow = defineJob('flow', { backoff: AT_ONCE });

async function observe(handler: (ctx: JobContext) => unknown) {
  const { app, scheduler } = await apps.boot({ flow: [Flow, (_, ctx) => handler(ctx)] }, {}, measured());
  const heard: RatchetEvent[] = [];
  app.get(RatchetEvents).events$.subscribe((event) => {
    if (event.type !== 'job.enqueued' && event.type !== 'job.started') heard.push(event);
  });
  const upTo = (last: string) => until(() => heard.some(({ type }) => type === last));
  return { app, scheduler, heard, upTo, start: () => scheduler.enqueue(Flow) };
}

/** The counters of ends that are not 0. */
async function counted(app: INestApplicationContext) {
  return Object.fromEntries(
    Object.entries(valuesOf(await scrape(app)))
      .filter(([series, value]) => /^(\w+_ended|jobs_dead)_total/.test(series) && value !== 0)
      .map(([series, value]) => [
        series.replace(/_total\{name="flow",lane="default"(?:,outcome="(\w+)")?\}/, ' $1').trim(),
        value,
      ]),
  );
}

const charge = (ctx: JobContext) => ctx.step('charge', () => 1, { compensate: () => undefined });

describe('events and metrics of a job with steps', () => {
  it('report a wait, and report a cancel only after the undo is complete', async () => {
    const { app, scheduler, heard, upTo, start } = await observe(async (ctx) => {
      await charge(ctx);
      await ctx.waitForSignal('answer', Answered);
    });
    const { id } = await start();
    await upTo('job.waiting');
    await scheduler.cancel(id);
    await upTo('job.canceled');
    expect(heard).toMatchObject([
      { type: 'step.succeeded', jobId: id, name: 'flow', step: 'charge', durationMs: expect.any(Number) },
      { type: 'job.waiting', execution: 1 },
      { type: 'job.undoing', jobId: id, cause: 'canceled' },
      { type: 'step.succeeded', step: '@undo charge' },
      { type: 'job.canceled', jobId: id },
    ]);
    expect(await counted(app)).toEqual({
      'executions_ended waited': 1,
      'executions_ended undone': 1,
      'steps_ended succeeded': 2,
    });
  });

  it.each(['arrives', 'is lost'])(
    'report a failure once, after the undo, when the reply of the store %s',
    async (reply) => {
      const { app, heard, upTo, start } = await observe(async (ctx) => {
        await charge(ctx);
        await ctx.step('reserve', () => Promise.reject(new UnrecoverableError('out of stock')));
      });
      if (reply === 'is lost') {
        const off = app.get(DebugPoints).at('record.answered', () => {
          off();
          return Promise.reject(new StoreError('unknown', 'cut', undefined));
        });
      }
      await start();
      await upTo('job.failed');
      const error = expect.stringContaining('out of stock');
      expect(heard).toMatchObject([
        { type: 'step.succeeded', step: 'charge' },
        { type: 'step.failed', step: 'reserve', error },
        { type: 'job.undoing', cause: 'failed', error },
        { type: 'step.succeeded', step: '@undo charge' },
        { type: 'job.failed', error },
      ]);
      expect(apps.lines(/ends after any compensations have run/)).toHaveLength(1);
      expect(await counted(app)).toEqual({
        'executions_ended undoing': 1,
        'executions_ended failed': 1,
        jobs_dead: 1,
        'steps_ended succeeded': 2,
        'steps_ended failed': 1,
      });
    },
  );

  it('restart the failure count after a step succeeds', async () => {
    const { scheduler, heard, upTo, start } = await observe(async (ctx) => {
      if (ctx.execution < 3) throw new Error('before');
      await ctx.step('further', () => 1);
      throw ctx.execution === 3 ? new Error('after') : new UnrecoverableError('for good');
    });
    const { id } = await start();
    await upTo('job.failed');
    expect(heard.flatMap((event) => ('failures' in event ? [event.failures] : []))).toEqual([1, 2, 1, 2]);
    expect(await scheduler.get(id)).toMatchObject({ failures: 2 });
  });
});
