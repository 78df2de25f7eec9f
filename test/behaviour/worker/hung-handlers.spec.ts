import { setImmediate } from 'node:timers';
import { afterEach, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { type INestApplicationContext } from '@nestjs/common';
import {
  defineJob,
  Job,
  type JobContext,
  type JobScheduler,
  RatchetHandlers,
  RatchetMonitor,
  RatchetRuntime,
  Recurring,
  RecurringScheduler,
} from 'nestjs-ratchet';
import { degradations, whyNotLive } from '../../../lib/health/health-rules.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { isVirtualTime, monotonicMs, sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { TransactionalApps } from './transactional-apps.js';

const RETRIES = { timeout: 100, maxRetries: 50, backoff: { type: 'fixed', delay: 0, jitter: 0 } } as const;
const Hang = defineJob('hang', RETRIES);
/** No poll comes within a test, so only a wakeup or the end of a stop can start a job. */
const NO_POLLS = { poll: { min: '5m', max: '5m', deepIdle: '5m', burst: '5m' } } as const;
const times = (length: number) => Array.from({ length }, () => ({ payload: undefined }));
const snapshotOf = (app: INestApplicationContext) => app.get(RatchetMonitor).snapshot();

/** Ends each call of `hang` so far. */
let ends: (() => void)[] = [];
let isFixed = false;
const hang = () => (isFixed ? undefined : new Promise<void>((resolve) => ends.push(resolve)));
const hanging = (count: number) => until(() => ends.length >= count);

function fix(): void {
  isFixed = true;
  for (const end of ends) end();
}

beforeEach(() => {
  ends = [];
  isFixed = false;
});

/** Waits until the job has timed out and is due again, and shows that the node then passes the job over. */
async function passedOver(scheduler: JobScheduler, id: string, failures: number): Promise<void> {
  await until(async () => (await scheduler.get(id))!.failures >= failures);
  for (const delay of [1, 150]) await (await scheduler.enqueueNamed('other', null, { delay })).result();
  expect(await scheduler.get(id)).toMatchObject({ failures, endedAt: undefined });
}

describe('hung handlers', () => {
  afterEach(fix);
  const apps = new HandlerApps();
  const boot = (options: Options = {}, handlers: Parameters<HandlerApps['boot']>[0] = {}, more = {}) =>
    apps.boot({ hang: [Hang, hang], other: () => 1, ...handlers }, { ...NO_POLLS, ...options }, more);
  const failed = (scheduler: JobScheduler, count: number) =>
    until(async () => (await scheduler.count({ status: 'failed' })) === count);
  const stopped = (scheduler: JobScheduler, id: string) =>
    until(async () => (await scheduler.explain(id)).reason === 'handlers_hung');

  it.each<[string, number, Options]>([
    ['10 slots', 5, { concurrency: 10 }],
    ['5 slots', 3, { concurrency: 5 }],
    ['2 slots', 1, { concurrency: 2 }],
    ['4 of 10 slots', 2, { concurrency: 10, lanes: { default: { concurrency: 4 } } }],
    ['the 4 slots that another lane leaves', 2, { concurrency: 10, lanes: { mail: { reserved: 6 } } }],
  ])('the retries of one job in a lane with %s take only %i', async (_, held, options) => {
    const { scheduler } = await boot(options);
    const job = await scheduler.enqueue(Hang, undefined);
    await passedOver(scheduler, job.id, held);
    expect(ends).toHaveLength(held);

    ends[0]!();
    await passedOver(scheduler, job.id, held + 1);
    expect(ends).toHaveLength(held + 1);

    fix();
    await job.result();
  });

  it('a name that is spread over lanes stops at half of the slots of the node', async () => {
    const { scheduler } = await boot({ concurrency: 4, lanes: { mail: {} } });
    for (const lane of ['default', 'mail']) await scheduler.enqueue(Hang, undefined, { lane, maxRetries: 0 });
    await failed(scheduler, 2);
    const job = await scheduler.enqueue(Hang, undefined);
    await passedOver(scheduler, job.id, 0);
    expect(ends).toHaveLength(2);
  });

  it('the runs of a schedule take only half of the slots, and the schedule goes on', async () => {
    const Tick = defineJob('tick', { timeout: 100, maxRetries: 0 });
    const { app, scheduler } = await boot({ concurrency: 4 }, { tick: [Tick, hang] });
    await app.get(RecurringScheduler).create({ id: 'tick', job: Tick, every: '1s', overlap: 'allow' });
    await until(async () => (await scheduler.count({ name: 'tick', status: 'pending' })) >= 2);
    expect(ends).toHaveLength(2);
  });

  it('a handler that ignores a cancel counts too', async () => {
    const { scheduler } = await boot({ concurrency: 2 }, { slow: hang });
    const canceled = await scheduler.enqueueNamed('slow', null);
    await hanging(1);
    await scheduler.cancel(canceled.id);
    await (await scheduler.enqueueNamed('other', null, { delay: 1 })).result();
    await stopped(scheduler, (await scheduler.enqueueNamed('slow', null)).id);
    expect(ends).toHaveLength(1);
  });

  it('jobs with a limit stop too, and run when the handlers end', async () => {
    const Limited = defineJob('limited', { ...RETRIES, concurrency: 20 });
    const { scheduler } = await boot({ concurrency: 4 }, { limited: [Limited, hang] });
    const job = await scheduler.enqueue(Limited, undefined);
    await passedOver(scheduler, job.id, 2);
    await stopped(scheduler, job.id);
    fix();
    await job.result();
  });

  it('the fast jobs that the node has claimed ahead are released', async () => {
    const Mixed = defineJob<number>('mixed', { maxRetries: 0 });
    let started = 0;
    let startedAtAbort = 0;
    const mixed = (index: number, { signal }: JobContext) => {
      started += 1;
      if (index > 0) return isFixed ? undefined : sleep(5);
      signal.addEventListener('abort', () => setImmediate(() => (startedAtAbort = started)));
      return hang();
    };
    const { app, scheduler } = await boot({ concurrency: 2 }, { mixed: [Mixed, mixed] });
    const payloads = Array.from({ length: 600 }, (_, payload) => ({ payload }));
    const jobs = await scheduler.enqueueMany(Mixed, payloads);
    await until(() => snapshotOf(app).buckets[0]!.buffered > 2);
    await scheduler.cancel(jobs[0]!.id);
    await stopped(scheduler, jobs.at(-1)!.id);
    // The heartbeat that `explain` reads can reach the store before the release does.
    await until(async () => (await scheduler.count({ status: 'running' })) === 0);
    expect(started).toBe(startedAtAbort);
    fix();
    await until(() => started === 600);
  });

  it('a step that ignores its signal counts too', async () => {
    const { app, scheduler } = await boot(
      { concurrency: 4 },
      { hang: [Hang, (_: never, ctx: JobContext) => ctx.step('call', hang)] },
    );
    // Each retry is due too late to keep the slot, and so would take another. The delay must outlast a slow write of the wait.
    const job = await scheduler.enqueue(Hang, undefined, {
      backoff: { type: 'fixed', delay: 1_000, jitter: 0 },
    });
    await stopped(scheduler, job.id);
    expect([ends.length, snapshotOf(app).running]).toEqual([2, 2]);
    fix();
    await job.result();
  });

  it('a chunk counts as one slot, and the jobs that wait for the next chunk are released', async () => {
    const Bulk = defineJob('bulk', { timeout: 1_000, maxRetries: 0 });
    const { app, scheduler } = await boot({ concurrency: 4 });
    await app.get(RatchetHandlers).register(Bulk, hang, { chunk: { size: 3, wait: '1m' } });
    await scheduler.enqueueMany(Bulk, times(3));
    await failed(scheduler, 3);
    await scheduler.enqueueMany(Bulk, times(3));
    await hanging(2);
    const gathered = await scheduler.enqueue(Bulk, undefined);
    await stopped(scheduler, gathered.id);
    fix();
    await scheduler.enqueueMany(Bulk, times(2));
    await gathered.result();
  });

  it('the runs of a schedule with the scope node do not count, because they take no slot', async () => {
    class Ticks {
      @Recurring({ every: '1s' }, { id: 'local', scope: 'node', overlap: 'allow', timeout: 100 })
      tick() {
        return hang();
      }
    }
    const options = { concurrency: 1, heartbeat: { stallLimit: '1s' } } as const;
    const { app } = await boot(options, {}, { providers: [Ticks] });
    await hanging(3);
    expect(whyNotLive(snapshotOf(app))).toBeUndefined();
  });

  it('another node takes the retry at once, and explain names only that node', async () => {
    const { scheduler } = await boot({ concurrency: 2, nodeId: 'sick' });
    const job = await scheduler.enqueue(Hang, undefined, { timeout: '2s' });
    await hanging(1);
    const slow = () => new Promise<void>((resolve) => ends.push(resolve));
    await boot({ concurrency: 1, nodeId: 'well' }, { hang: [Hang, () => 'done'], slow });
    expect(await job.result()).toBe('done');

    await scheduler.enqueueNamed('slow', null);
    await hanging(2);
    const { id } = await scheduler.enqueue(Hang, undefined);
    await until(async () => (await scheduler.explain(id)).reason === 'slots_full');
    expect(await scheduler.explain(id)).toMatchObject({ nodes: ['well'] });
  });

  it('a stopped node leaves its fallback bucket to another node', async () => {
    const options = { concurrency: 2, fallbackAfter: '1s' } as const;
    const { scheduler } = await boot(options);
    const job = await scheduler.enqueue(Hang, undefined, { lane: 'astray' });
    await hanging(1);
    await boot(options, { hang: [Hang, () => 'done'] });
    expect(await job.result()).toBe('done');
  });

  it('explain, diagnose, health and the log report the stop, and nothing says that the handler is gone', async () => {
    const { app, scheduler } = await boot({ concurrency: 2, nodeId: 'sick' });
    const { scheduler: web } = await apps.boot({}, { worker: false });
    const updateNode = jest.spyOn(connectionOf(app).nodes, 'updateNode');
    const { id } = await web.enqueue(Hang, undefined);
    await stopped(web, id);
    expect(await web.explain(id)).toMatchObject({
      name: 'hang',
      nodes: ['sick'],
      fix: expect.stringContaining('Restart the process'),
    });

    const critical = async () => (await web.diagnose()).filter(({ severity }) => severity === 'critical');
    await until(async () => (await critical()).length > 0);
    const sentence = expect.stringContaining('The node takes no jobs named "hang"');
    expect(await critical()).toMatchObject([{ code: 'hung_jobs', sentence, data: { stopped: ['hang'] } }]);
    expect(degradations(snapshotOf(app))).toContainEqual(expect.stringContaining('takes no jobs named hang'));
    expect(apps.lines(/HANDLER_HUNG|no handler/i)).toEqual([sentence]);
    expect(whyNotLive(snapshotOf(app))).toBeUndefined();
    expect(updateNode).not.toHaveBeenCalled();
    await passedOver(scheduler, id, 1);
  });

  it('a handler that is registered again stays stopped, and an unregistered handler does not return', async () => {
    const { app, scheduler } = await boot({ concurrency: 2, drainTimeout: 50 });
    const handlers = app.get(RatchetHandlers);
    const job = await scheduler.enqueue(Hang, undefined);
    await passedOver(scheduler, job.id, 1);
    await handlers.unregister(Hang);
    await handlers.register(Hang, hang);
    await passedOver(scheduler, job.id, 1);
    await handlers.unregister(Hang);
    fix();
    await passedOver(scheduler, job.id, 1);
  });

  it('a handler that stops at its signal never makes the node release a job of its name', async () => {
    const Bulk = defineJob('bulk', { timeout: 1_000, maxRetries: 0 });
    const { app, scheduler } = await boot({ concurrency: 2 });
    const heed = (_: unknown, { signal }: { signal: AbortSignal }) =>
      new Promise<void>((resolve) => {
        ends.push(resolve);
        signal.addEventListener('abort', () => resolve());
      });
    await app.get(RatchetHandlers).register(Bulk, heed, { chunk: { size: 2, wait: '1m' } });
    await scheduler.enqueueMany(Bulk, times(2));
    await hanging(1);
    const gathered = await scheduler.enqueue(Bulk, undefined);
    await failed(scheduler, 2);
    await (await scheduler.enqueueNamed('other', null, { delay: 50 })).result();
    expect(await scheduler.get(gathered.id)).toMatchObject({ status: 'running', claimSeq: '1' });
  });

  it('liveness fails when hung handlers of any names have held the last slot for stallLimit, until one ends', async () => {
    const { app, scheduler } = await boot(
      { concurrency: 2, heartbeat: { stallLimit: '2s' } },
      { slow: hang },
    );
    await scheduler.enqueue(Hang, undefined);
    const second = await scheduler.enqueueNamed('slow', null);
    await hanging(2);
    await sleep(2_500);
    expect(whyNotLive(snapshotOf(app))).toBeUndefined();

    const lostMs = monotonicMs();
    await scheduler.cancel(second.id);
    await until(() => whyNotLive(snapshotOf(app)) !== undefined);
    expect(monotonicMs() - lostMs).toBeGreaterThanOrEqual(1_999);
    if (isVirtualTime()) expect(monotonicMs() - lostMs).toBeLessThan(2_100);
    expect(whyNotLive(snapshotOf(app))).toContain('Hung handlers have held every slot');

    ends[0]!();
    await until(() => whyNotLive(snapshotOf(app)) === undefined);
  });

  it('liveness fails on a node whose only lane has one slot', async () => {
    const lanes = { default: { concurrency: 1 } };
    const { app, scheduler } = await boot({ lanes, heartbeat: { stallLimit: '1s' } });
    await scheduler.enqueue(Hang, undefined);
    await until(() => whyNotLive(snapshotOf(app)) !== undefined);
  });

  it('a handler that ends during the shutdown does not make the node claim again', async () => {
    const { app, scheduler } = await boot({ concurrency: 2 });
    const { scheduler: web } = await apps.boot({}, { worker: false });
    const job = await scheduler.enqueue(Hang, undefined);
    await passedOver(scheduler, job.id, 1);
    const draining = app.get(RatchetRuntime).drain();
    await until(() => snapshotOf(app).state !== 'running');
    fix();
    await draining;
    expect(await web.get(job.id)).toMatchObject({ status: 'pending', executions: 1 });
  });
});

describe('hung handlers with transactions', () => {
  afterEach(fix);
  const apps = new TransactionalApps();

  itWithTransactions('the retries of a transactional handler take only half of the slots', async () => {
    class Jobs {
      @Job(Hang, { transactional: true })
      hang() {
        return hang();
      }

      @Job('other')
      other() {}
    }
    const { scheduler } = await apps.boot(Jobs, { options: { concurrency: 4 } });
    const job = await scheduler.enqueue(Hang, undefined);
    await passedOver(scheduler, job.id, 2);
    fix();
    await job.result();
  });
});
