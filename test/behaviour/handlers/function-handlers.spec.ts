import { describe, expect, it } from '@jest/globals';
import { RatchetHandlers } from 'nestjs-ratchet';
import { Waiters } from '../../../lib/support/timing/clock.js';
import { HandlerApps, type Options } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();
const placement = { lane: 'images', priority: 'high' } as const;

async function boot(options: Options = {}) {
  const { app, scheduler } = await apps.boot({ other: () => 1 }, options);
  return { scheduler, handlers: app.get(RatchetHandlers) };
}

describe('a function handler', () => {
  it('gives its lane only to the jobs of a process that has registered it', async () => {
    const [worker, api] = [await boot(), await boot({ worker: false })];
    await worker.handlers.register('resize', (_, ctx) => ctx.lane, placement);
    const laneFrom = async ({ scheduler }: typeof api) => (await scheduler.enqueueNamed('resize')).result();
    expect(await laneFrom(worker)).toBe('images');
    expect([await laneFrom(api), await laneFrom(api)]).toEqual(['default', 'default']);
    await api.handlers.register('resize', () => 'api', placement);
    expect(await laneFrom(api)).toBe('images');
  });

  it('leaves its definition to enqueueNamed, until 10 000 others have been unregistered', async () => {
    const { handlers, scheduler } = await boot({ worker: false });
    const enqueue = async () => scheduler.get((await scheduler.enqueueNamed('resize')).id);
    await handlers.register('resize', () => 1, placement);
    await handlers.unregister('resize');
    expect(handlers.has('resize')).toBe(false);
    expect(await enqueue()).toMatchObject(placement);
    for (let n = 0; n < 10_000; n++) await (await handlers.register(`job${n}`, () => 1)).unregister();
    expect(await enqueue()).toMatchObject({ lane: 'default' });
  });

  it('makes every unregister wait for a running job, except the calls of that job', async () => {
    const { handlers, scheduler } = await boot();
    const seen: unknown[] = [];
    const gate = new Waiters();
    const registration = await handlers.register('slow', async () => {
      seen.push(await handlers.unregister('slow'), await handlers.unregister('slow'));
      await gate.wait(false);
      seen.push('ended');
    });
    await scheduler.enqueueNamed('slow');
    await until(() => seen.length === 2);
    const calls = [handlers.unregister('slow'), registration.unregister()].map(async (call) =>
      seen.push(await call),
    );
    await (await scheduler.enqueueNamed('other')).result();
    gate.notify();
    await Promise.all(calls);
    expect(seen).toEqual([true, false, 'ended', false, false]);
  });
});
