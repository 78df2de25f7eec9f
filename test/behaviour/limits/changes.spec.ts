import { describe, expect, it } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  RatchetEvents,
  RatchetHandlers,
  RatchetLimits,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { z } from 'zod';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { allEnded, byKey, Witness, type Work, work } from './support.js';

const apps = new HandlerApps();
const Other = defineJob<Work>('other', { concurrency: 5 });

describe('changing a limit at run time', () => {
  async function cluster(policy: Parameters<typeof defineLimit<Work>>[1]) {
    const Call = defineJob<Work>('call', { limits: [defineLimit<Work>('api', policy)] });
    const seen = new Witness();
    const handlers = { call: [Call, seen.handler()], other: [Other, () => undefined] } as const;
    const boot = () => apps.boot(handlers);
    await boot();
    const { app, scheduler } = await apps.boot({}, { worker: false });
    /** An admission that began after all that the test has done so far is over. */
    const settled = async () => (await scheduler.enqueue(Other, { key: 'o', no: 0 })).result();
    return { Call, seen, scheduler, limits: app.get(RatchetLimits), boot, settled };
  }

  it('pause stops the jobs of the limit on all nodes, including a node that starts later', async () => {
    const { Call, seen, scheduler, limits, boot, settled } = await cluster({ concurrency: 5 });
    expect([await limits.pause('api'), await limits.pause('api')]).toEqual([true, false]);
    const handles = await scheduler.enqueueMany(Call, work('a', 3));
    await boot();
    await settled();
    expect(seen.started).toEqual([]);
    expect([await limits.resume('api'), await limits.resume('api')]).toEqual([true, false]);
    await allEnded(handles);
  });

  it('set overrides the concurrency in the code until clear is called', async () => {
    const { Call, seen, scheduler, limits, boot, settled } = await cluster({ concurrency: 3 });
    await limits.set('api', { concurrency: 1 });
    await boot();
    seen.hold('a0', 'a1', 'a2');
    const handles = await scheduler.enqueueMany(Call, work('a', 5));
    await seen.starts('a0');
    await settled();
    expect(seen.started).toEqual(['a0']);
    expect([await limits.clear('api'), await limits.clear('api')]).toEqual([true, false]);
    await seen.starts('a1', 'a2');
    seen.letGo();
    await allEnded(handles);
    expect(seen.most['*']).toBe(3);
  });

  it('raising the concurrency lets several jobs of an ordered queue run at once', async () => {
    const { Call, seen, scheduler, limits } = await cluster({ concurrency: 1 });
    seen.hold('a0', 'a1', 'a2');
    const handles = await scheduler.enqueueMany(Call, work('a', 5));
    await seen.starts('a0');
    await limits.set('api', { concurrency: { limit: 3 } });
    await seen.starts('a1', 'a2');
    seen.letGo();
    await allEnded(handles);
    expect(seen.most['*']).toBe(3);
  });

  it('raising a rate by key starts the jobs that were waiting for the end of its window', async () => {
    const { Call, seen, scheduler, limits, settled } = await cluster({
      rateLimit: { max: 1, duration: '1h', key: byKey },
    });
    const handles = await scheduler.enqueueMany(Call, work('a', 3));
    await handles[0]!.result();
    await settled();
    expect(seen.started).toEqual(['a0']);
    await limits.set('api', { rateLimit: { max: 3, duration: '1h' } });
    await allEnded(handles);
  });

  it('set adds a rate to a limit that has only a concurrency', async () => {
    const { Call, seen, scheduler, limits } = await cluster({ concurrency: 10 });
    await limits.set('api', { rateLimit: { max: 2, duration: 100 } });
    await allEnded(await scheduler.enqueueMany(Call, work('a', 6)));
    expect(seen.mostWithin(100)).toBe(2);
  });

  it('an unknown limit name and invalid numbers are rejected', async () => {
    const { limits } = await cluster({ concurrency: 10 });
    await expect(limits.pause('API')).rejects.toThrow(
      'LIMIT_NOT_FOUND: No worker has declared a limit named "API". Did you mean "api"?',
    );
    await expect(limits.set('api', { concurrency: 0 })).rejects.toThrow(
      /INVALID_LIMIT: RatchetLimits\.set: concurrency must be .*, but it is the number 0\./,
    );
    await expect(limits.set('api', {})).rejects.toThrow('concurrency, rateLimit or both');
    await expect(limits.hold('api', -1)).rejects.toThrow(
      /RatchetLimits\.hold: duration must be .*, but it is the number -1\./,
    );
  });
});

describe('a job that was enqueued without its limits', () => {
  const Charge = defineJob<Work>('charge', { concurrency: { limit: 1, key: byKey } });

  it('gets its limits from the node that claims it, without an extra execution or a job.released event', async () => {
    const seen = new Witness();
    const { scheduler } = await apps.boot({}, { worker: false });
    const handles = await scheduler.enqueueMany(defineJob<Work>('charge'), [
      ...work('a', 5),
      ...work('b', 5),
    ]);
    seen.hold('a0', 'b0');
    const { app } = await apps.boot({ charge: [Charge, seen.handler()] });
    const released: unknown[] = [];
    app.get(RatchetEvents).on('job.released', (event) => void released.push(event));
    await seen.starts('a0', 'b0');
    seen.letGo();
    await allEnded(handles);
    expect(seen.most).toEqual({ a: 1, b: 1, '*': 2 });
    expect(seen.of('a')).toEqual(['a0', 'a1', 'a2', 'a3', 'a4']);
    expect(await scheduler.executions(handles[4]!.id)).toMatchObject([{ number: 1, outcome: 'succeeded' }]);
    expect(released).toEqual([]);
  });

  it('keeps the limitKey that was passed to enqueueNamed', async () => {
    const seen = new Witness();
    seen.hold('a0');
    await apps.boot({ charge: [Charge, seen.handler()] });
    const { scheduler } = await apps.boot({}, { worker: false });
    await scheduler.enqueue(Charge, { key: 'a', no: 0 });
    await seen.starts('a0');
    const named = await scheduler.enqueueNamed('charge', { key: 'b', no: 0 }, { limitKey: 'a' });
    await until(async () => (await scheduler.get(named.id))?.status === 'waiting');
    seen.letGo();
    await named.result();
    expect(seen.most['*']).toBe(1);
  });

  it('waits for a permit when a schedule has created the job', async () => {
    const seen = new Witness();
    seen.hold('a0');
    const { app, scheduler } = await apps.boot({ charge: [Charge, seen.handler()] });
    await scheduler.enqueue(Charge, { key: 'a', no: 0 });
    await seen.starts('a0');
    const recurring = app.get(RecurringScheduler);
    await recurring.create({
      id: 'yearly',
      expression: '0 0 1 1 *',
      job: Charge,
      payload: { key: 'a', no: 1 },
    });
    await recurring.trigger('yearly');
    await until(async () => (await scheduler.count({ status: 'waiting' })) === 1);
    seen.letGo();
    await seen.starts('a1');
    expect(seen.most['a']).toBe(1);
  });

  it('fails permanently with INVALID_LIMIT_KEY when its payload has no key', async () => {
    await apps.boot({ charge: [Charge, new Witness().handler()] });
    const { scheduler } = await apps.boot({}, { worker: false });
    const handle = await scheduler.enqueueNamed('charge', { no: 1 });
    await expect(handle.result()).rejects.toThrow('JOB_FAILED');
    expect((await scheduler.get(handle.id))?.error).toMatch(
      /INVALID_LIMIT_KEY: Job "charge": The key function of the limit "charge" must return .*, but it returned undefined\./,
    );
  });

  it('obeys a limit that a deploy added while the job was waiting', async () => {
    const seen = new Witness();
    const { scheduler } = await apps.boot({}, { worker: false });
    const handles = await scheduler.enqueueMany(
      Charge,
      ['a', 'b', 'c', 'd'].flatMap((key) => work(key, 2)),
    );
    const limits = [defineLimit('api', { concurrency: 2 })];
    await apps.boot({
      charge: [defineJob<Work>('charge', { concurrency: { limit: 1, key: byKey }, limits }), seen.handler()],
    });
    await allEnded(handles);
    expect(seen.most['*']).toBe(2);
    expect(seen.of('c')).toEqual(['c0', 'c1']);
  });
});

describe('a waiting job whose limits were removed by a deploy', () => {
  it('does not wait for the removed rate limit', async () => {
    const Charge = defineJob<Work>('charge', { rateLimit: { max: 1, duration: '1h', key: byKey } });
    const old = await apps.boot({ charge: [Charge, () => undefined] });
    const [first, second] = await old.scheduler.enqueueMany(Charge, work('a', 2));
    await first!.result();
    await allEnded(await old.scheduler.enqueueMany(Charge, work('b', 1)));
    await old.app.close();
    const { scheduler } = await apps.boot({ charge: () => 'ran' });
    expect(await scheduler.handle(second!.id).result()).toBe('ran');
  });

  it('runs without limits if the handler has a definition without them', async () => {
    const seen = new Witness();
    const { scheduler } = await apps.boot({}, { worker: false });
    const handles = await scheduler.enqueueMany(defineJob<Work>('charge', { concurrency: 1 }), work('a', 3));
    seen.hold('a0', 'a1', 'a2');
    await apps.boot({ charge: [defineJob<Work>('charge'), seen.handler()] });
    await seen.starts('a0', 'a1', 'a2');
    seen.letGo();
    await allEnded(handles);
  });
});

describe('a handler that has only the name of a job whose definition has limits', () => {
  const Charge = defineJob<Work>('charge', { rateLimit: { max: 1, duration: '1h' } });
  const FIX = 'Pass that definition instead of the name';

  it('makes an enqueue or a new schedule in the same process fail', async () => {
    const { app, scheduler } = await apps.boot({ charge: () => 'ran' });
    const payload = { key: 'a', no: 0 };
    await expect(scheduler.enqueue(Charge, payload)).rejects.toThrow(FIX);
    const schedule = { id: 'daily', every: '1d', job: Charge, payload } as const;
    await expect(app.get(RecurringScheduler).create(schedule)).rejects.toThrow(FIX);
    expect(await (await scheduler.enqueueNamed('charge', payload)).result()).toBe('ran');
  });

  it('gets the retries of that definition, and makes the enqueue fail if the schema would change the payload', async () => {
    const schema = z.object({ cents: z.number(), currency: z.string().default('EUR') });
    const Pay = defineJob('pay', { maxRetries: 0, schema });
    const { scheduler } = await apps.boot({ pay: () => Promise.reject(new Error('declined')) });
    await expect(scheduler.enqueue(Pay, { cents: 1 })).rejects.toThrow(FIX);
    const job = await scheduler.enqueue(Pay, { cents: 1, currency: 'USD' });
    await expect(job.result()).rejects.toMatchObject({ executions: 1 });
  });

  it('accepts the definition if its own options have the same limit', async () => {
    const { app, scheduler } = await apps.boot({});
    await app.get(RatchetHandlers).register('charge', () => 'ran', { rateLimit: { max: 1, duration: '1h' } });
    expect(await (await scheduler.enqueue(Charge, { key: 'a', no: 0 })).result()).toBe('ran');
  });

  it('leaves the jobs of another process waiting, until a worker has the limit', async () => {
    const seen = new Witness();
    const { scheduler } = await apps.boot({}, { worker: false });
    const handles = await scheduler.enqueueMany(Charge, work('a', 2));
    const byName = await apps.boot({ charge: seen.handler() });
    for (const { id } of handles) await until(async () => (await scheduler.get(id))?.error?.includes(FIX));
    expect(seen.started).toEqual([]);
    expect(apps.lines(/LIMIT_UNKNOWN/)).toHaveLength(1);
    await byName.app.close();

    await scheduler.reschedule({ name: 'charge' }, { delay: 0 });
    await apps.boot({ charge: [Charge, seen.handler()] });
    await until(async () => (await scheduler.count({ status: 'succeeded' })) === 1);
    expect(seen.started).toHaveLength(1);
  });

  it('fails such a job after a day', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const handle = await scheduler.enqueue(Charge, { key: 'a', no: 0 });
    const { app } = await apps.boot({ charge: () => 'ran' });
    await until(async () => (await scheduler.get(handle.id))?.error?.includes(FIX));
    connectionOf(app).jobs.travel(25 * 3_600_000);
    await scheduler.reschedule({ id: handle.id }, { delay: 0 });
    await expect(handle.result()).rejects.toThrow(FIX);
  });
});
