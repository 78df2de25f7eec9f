import { describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  defineLimit,
  RatchetBuckets,
  RatchetHandlers,
  RatchetLimits,
  RatchetMonitor,
  RatchetRuntime,
  SystemClock,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { HandlerRegistry } from '../../../lib/jobs/handler-registry.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { Waiters } from '../../../lib/support/timing/clock.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { allEnded } from '../limits/support.js';

const apps = new HandlerApps();
const Late = defineJob<number>('late', { lane: 'late' });
const numbers = (count: number) => Array.from({ length: count }, (_, payload) => ({ payload }));

/** No poll comes within a test, so only the change of a handler or a wakeup can start a job. */
async function boot(options: Options = {}) {
  const { app, scheduler } = await apps.boot(
    { early: () => 1 },
    { poll: { min: '5m', max: '5m', deepIdle: '5m', burst: '5m' }, ...options },
  );
  const lanes = async () => (await app.get(RatchetBuckets).list()).map(({ lane }) => lane).toSorted();
  return { app, scheduler, lanes, handlers: app.get(RatchetHandlers), runtime: app.get(RatchetRuntime) };
}

describe('a handler that is registered on a running node', () => {
  it('opens its lane, takes the waiting jobs, and closes the lane when it is unregistered', async () => {
    const { scheduler, handlers, lanes } = await boot();
    const job = await scheduler.enqueue(Late, 2);
    await handlers.register(Late, (n) => n * 2);
    expect([await lanes(), await job.result()]).toEqual([['default', 'late'], 4]);
    await handlers.unregister(Late);
    await until(async () => (await lanes()).join() === 'default');
  });

  it('takes the jobs that the node has learned to skip, as the first handler with chunks', async () => {
    const { scheduler, handlers } = await boot();
    const Skipped = defineJob<number>('skipped');
    const [oldest] = await scheduler.enqueueMany(Skipped, numbers(300));
    await (await scheduler.enqueueNamed('early', null, { delay: 1 })).result();
    await handlers.register(Skipped, (items) => items.map(() => items.length), {
      chunk: { size: 300, wait: '1m' },
    });
    expect(await oldest!.result()).toBe(300);
  });

  it('applies its limit, breaker and tags to jobs that were enqueued by name', async () => {
    const { app, scheduler, handlers } = await boot();
    const job = await scheduler.enqueueNamed('guarded', null);
    const policy = {
      concurrency: 1,
      breaker: { failures: 1, window: '1m', hold: '1h' },
      maxRetries: 0,
      tags: ['own'],
    } as const;
    await handlers.register(
      'guarded',
      () => Promise.reject(Object.assign(new Error('down'), { status: 503 })),
      policy,
    );
    await until(async () => (await app.get(RatchetLimits).get('guarded')).breaker?.state === 'open');
    expect((await scheduler.get(job.id))?.tags).toEqual(['own']);
  });

  it('runs the jobs that wait for a limit which the handler does not have', async () => {
    const { scheduler, handlers } = await boot();
    const job = await scheduler.enqueue(defineJob('once-limited', { concurrency: 1 }), undefined);
    await handlers.register(defineJob('once-limited'), () => 'ran');
    expect(await job.result()).toBe('ran');
  });

  it('runs the jobs that waited for the rate of its predecessor', async () => {
    const { scheduler, handlers } = await boot();
    const { definition } = await handlers.register<number>('rated', () => 1, {
      rateLimit: { max: 1, duration: '1h' },
    });
    const succeeded = () => scheduler.count({ status: 'succeeded' });
    for (const { payload } of numbers(5)) await scheduler.enqueue(definition, payload);
    await until(async () => (await succeeded()) === 1);
    await handlers.unregister('rated');
    await handlers.register('rated', () => 2);
    await until(async () => (await succeeded()) === 5, 15_000);
  });

  it('declares only its own limits, and warns after a drain', async () => {
    const { app, handlers, runtime } = await boot();
    await handlers.register('first', () => 1, { concurrency: 2 });
    const declare = jest.spyOn(connectionOf(app).limits, 'declare');
    await handlers.register('second', () => 1, { concurrency: 2 });
    expect(declare.mock.calls).toMatchObject([[[{ name: 'second' }]]]);
    await runtime.drain();
    await handlers.register('third', () => 1);
    expect(apps.lines(/"third"\) was called after this node had stopped/)).toHaveLength(1);
  });

  it('spares its node the warning that a node without handlers gets', async () => {
    const { app } = await apps.boot({}, { nodeId: 'late' });
    await app.get(RatchetHandlers).register(Late, () => 1);
    await apps.boot({}, { nodeId: 'empty' });
    await until(() => apps.lines(/Node empty has no @Job handler/).length === 1);
    expect(apps.lines(/has no @Job handler/)).toHaveLength(1);
  });

  it('claims nothing until the store knows the failure handler from the next line', async () => {
    const { app, scheduler, handlers } = await boot();
    const job = await scheduler.enqueue(Late, 7);
    const failed: number[] = [];
    await handlers.register(Late, () => Promise.reject(new UnrecoverableError('no')));
    const refusal = new StoreError('unavailable', 'down', undefined);
    jest.spyOn(connectionOf(app).nodes, 'updateNode').mockRejectedValueOnce(refusal);
    await handlers.registerFailureHandler(Late, (n) => void failed.push(n));
    await expect(job.result()).rejects.toThrow('no');
    await until(() => failed.join() === '7');
  });

  it('is declared in one request with the other handlers of its tick', async () => {
    const { app, handlers } = await boot();
    const update = jest.spyOn(connectionOf(app).nodes, 'updateNode');
    await Promise.all(numbers(50).map(({ payload }) => handlers.register(`queue-${payload}`, () => 1)));
    expect(update).toHaveBeenCalledTimes(1);
    expect((await app.get(RatchetMonitor).nodes())[0]?.handlers).toHaveLength(51);
  });
});

describe('a node with many handlers', () => {
  const COUNT = 212;
  /** Lets the pause after a declaration, which is 0.1 ms for each handler, last until the test ends it. */
  const clock = new (class extends SystemClock {
    endPause = () => {};
    override timer(ms: number, callback: () => void, background?: boolean): () => void {
      if (ms !== (COUNT + 1) * 0.1) return super.timer(ms, callback, background);
      this.endPause = callback;
      return () => {};
    }
  })();
  const Shared = defineLimit('shared', { concurrency: 5 });

  async function bootWith(count: number, policy = {}, options: Options = {}) {
    const booted = await boot({ ...options, clock: { useValue: clock } });
    const register = (name: string) => booted.handlers.register(name, () => name, policy);
    await Promise.all(numbers(count).map(({ payload }) => register(`queue-${payload}`)));
    const listed = async () => (await booted.app.get(RatchetMonitor).nodes())[0]!.handlers;
    return { ...booted, register, listed };
  }

  it.each([
    ['no limit', {}],
    ['their own limits', { concurrency: 2 }],
    ['one shared limit', { limits: [Shared] }],
  ])('sends the store none of its other names while a loop changes handlers with %s', async (_, policy) => {
    const { app, scheduler, handlers, register, listed } = await bootWith(COUNT, policy);
    const { nodes, limits } = connectionOf(app);
    const spies = [jest.spyOn(nodes, 'updateNode'), jest.spyOn(limits, 'declare')];
    const passes = jest.spyOn(app.get(HandlerRegistry), 'all');
    for (const { payload } of numbers(20)) {
      await register(`late-${payload}`);
      await handlers.unregister(`queue-${payload}`);
    }
    expect(JSON.stringify(spies.map(({ mock }) => mock.calls))).not.toContain('queue-');
    expect(passes).not.toHaveBeenCalled();

    const job = await scheduler.enqueueNamed('late-19', null);
    clock.endPause();
    expect(await job.result()).toBe('late-19');
    expect(await listed()).toHaveLength(COUNT + 1);
    expect(await listed()).not.toContain('queue-19');
    expect(spies[0]).toHaveBeenCalledTimes(1);
  });

  it('keeps its pause for the handlers of a lane that serveLanes leaves out', async () => {
    const { app, register } = await bootWith(COUNT, { lane: 'other' }, { serveLanes: ['default'] });
    const updates = jest.spyOn(connectionOf(app).nodes, 'updateNode');
    await register('late');
    expect(updates).not.toHaveBeenCalled();
  });

  it('does not warn that a handler is missing if it was registered during a pause', async () => {
    const { app, scheduler, register } = await bootWith(COUNT);
    await register('late');
    const passedOver = new Promise((resolve) => app.get(EngineEvents).on('passed_over', resolve));
    await scheduler.enqueueNamed('late', null);
    // A scan for jobs without a handler follows each claim.
    await scheduler.enqueueNamed('early', null, { delay: 1 });
    await passedOver;
    expect(apps.lines(/JOBS_WITHOUT_HANDLER/)).toEqual([]);
  });

  it('has declared the limit of a handler when the call resolves, also during a pause', async () => {
    const { app, handlers } = await bootWith(COUNT);
    await handlers.register('own', () => 1, { concurrency: 3 });
    await handlers.register('first', () => 1, { limits: [Shared] });
    await handlers.register('second', () => 1, { limits: [Shared] });
    const limits = app.get(RatchetLimits);
    expect(await Promise.all([limits.get('own'), limits.get('shared')])).toMatchObject([
      { name: 'own' },
      { name: 'shared' },
    ]);
    clock.endPause();
    await until(async () => (await limits.get('shared')).jobs.join() === 'first,second');
  });

  it('sends the store none of its other names while a loop registers failure handlers', async () => {
    const { app, handlers, listed } = await bootWith(COUNT);
    const updates = jest.spyOn(connectionOf(app).nodes, 'updateNode');
    const passes = jest.spyOn(app.get(HandlerRegistry), 'all');
    for (const { payload } of numbers(20))
      await handlers.registerFailureHandler(`queue-${payload}`, () => {});
    expect(updates).not.toHaveBeenCalled();
    expect(passes).not.toHaveBeenCalled();
    clock.endPause();
    await until(async () => (await listed()).length === COUNT + 21);
    expect(updates).toHaveBeenCalledTimes(1);
  });

  it('calls a failure handler from a pause for a job that has failed on another node during that pause', async () => {
    const Failing = defineJob('failing', { lane: 'other' });
    const fail = () => Promise.reject(new UnrecoverableError('broken'));
    const { scheduler } = await apps.boot({ failing: [Failing, fail] });
    const { handlers } = await bootWith(COUNT);
    const called = Promise.withResolvers<string>();
    await handlers.registerFailureHandler(Failing, (_, error) => called.resolve(error.jobId), {
      lane: 'default',
    });
    const job = await scheduler.enqueue(Failing);
    await expect(job.result()).rejects.toThrow('broken');
    clock.endPause();
    expect(await called.promise).toBe(job.id);
  });

  it('opens a new lane at once, also during a pause', async () => {
    const { handlers, lanes } = await bootWith(COUNT);
    await handlers.register(Late, () => 1);
    expect(await lanes()).toEqual(['default', 'late']);
  });

  it('starts no job of a handler that was unregistered during a pause', async () => {
    const { scheduler, handlers } = await bootWith(COUNT);
    await handlers.unregister('queue-1');
    const job = await scheduler.enqueueNamed('queue-1', null);
    await (await scheduler.enqueueNamed('queue-2', null, { delay: 1 })).result();
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'pending', executions: 0 });
  });
});

describe('a handler that is unregistered', () => {
  it('finishes its running job before the call resolves, and starts no other job', async () => {
    const { scheduler, handlers, runtime } = await boot({ concurrency: 1 });
    const gate = new Waiters();
    const started: number[] = [];
    // The quick jobs make the node claim ahead.
    await handlers.register(Late, () => gate.wait(started.push(1) !== 60));
    const jobs = await scheduler.enqueueMany(Late, numbers(100));
    await until(() => started.length === 60);
    const stopping = handlers.unregister(Late);
    await until(async () => (await scheduler.count({ status: 'pending' })) === 40);
    expect(runtime.running).toBe(1);
    gate.notify();
    await stopping;
    expect([started.length, await scheduler.count({ status: 'succeeded' })]).toEqual([60, 60]);

    await handlers.register(Late, () => 1);
    await allEnded(jobs);
  });

  it('leaves the retry of its running job to another node', async () => {
    const [one, other] = [await boot(), await boot()];
    const Retried = defineJob('retried', { maxRetries: 1, backoff: { type: 'fixed', delay: 50 } });
    const gate = new Waiters();
    await one.handlers.register(Retried, () => gate.wait().then(() => Promise.reject(new Error('again'))));
    const job = await one.scheduler.enqueue(Retried, undefined);
    await until(() => one.runtime.running === 1);
    const stopping = one.handlers.unregister(Retried);
    await other.handlers.register(Retried, () => 'other');
    await (await other.scheduler.enqueue(Retried, undefined)).result();
    gate.notify();
    await stopping;
    expect(await job.result()).toBe('other');
  });

  it('does not wait for the job that has called unregister', async () => {
    const { scheduler, handlers } = await boot({ drainTimeout: '1h' });
    await handlers.register(Late, () => handlers.unregister(Late));
    expect(await (await scheduler.enqueue(Late, 1)).result()).toBe(true);
  });

  it('stops waiting after the drain timeout, and still records the job', async () => {
    const { scheduler, handlers, runtime } = await boot({ drainTimeout: 200 });
    const gate = new Waiters();
    await handlers.register(Late, () => gate.wait().then(() => 'slow'));
    const job = await scheduler.enqueue(Late, 1);
    await until(() => runtime.running === 1);
    await handlers.unregister(Late);
    expect(apps.lines(/"late" was unregistered, but 1 job has not ended/)).toHaveLength(1);
    gate.notify();
    expect(await job.result()).toBe('slow');
  });
});
