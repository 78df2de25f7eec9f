/** What the memory store promises beyond the contract of every store. */
import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, RatchetLimits, RecurringScheduler } from 'nestjs-ratchet';
import { standaloneContext } from '../../../lib/store/standalone-context.js';
import { type StoreConnection } from '../../../lib/store/store.js';
import { MemoryStore } from '../../../lib/stores/memory/memory-store.js';
import { HandlerApps } from '../../support/handler-app.js';
import { newJob, turn } from '../../support/store.js';
import { createTestStore, type TestStore } from '../../support/test-store.js';

const DAY_MS = 86_400_000;

class MemoryApps extends HandlerApps {
  protected override createStore(): Promise<TestStore> {
    return createTestStore('memory');
  }
}

describe('apps on one memory store', () => {
  const apps = new MemoryApps();

  it('a caller that polls without a pause lets timers run', async () => {
    const { scheduler } = await apps.boot({ later: () => 'done' });
    const { id } = await scheduler.enqueueNamed('later', null, { delay: 5 });
    const giveUpAtMs = performance.now() + 10_000;
    let status: string | undefined;
    while (status !== 'succeeded' && performance.now() < giveUpAtMs)
      status = (await scheduler.get(id))?.status;
    expect(status).toBe('succeeded');
  });

  it('a caller that mutates a returned limit or schedule does not change the store', async () => {
    const Limited = defineJob('limited', { rateLimit: { max: 2, duration: '1h' } });
    const { app } = await apps.boot({ limited: [Limited, () => 1] });
    const limits = app.get(RatchetLimits);
    Object.assign((await limits.get('limited')).rateLimit!, { max: 100 });
    expect((await limits.get('limited')).rateLimit).toMatchObject({ max: 2 });

    const recurring = app.get(RecurringScheduler);
    const created = await recurring.create({
      id: 'daily',
      job: Limited,
      expression: '0 3 * * *',
      tags: ['a'],
    });
    (created.tags as string[]).push('b');
    expect((await recurring.get('daily'))?.tags).toEqual(['a']);
  });

  it('a later app runs the job that an earlier app enqueued before it closed', async () => {
    const first = await apps.boot({ double: (n: number) => n * 2 }, { worker: false });
    const { id } = await first.scheduler.enqueueNamed('double', 21);
    await first.app.close();

    const { scheduler } = await apps.boot({ double: (n: number) => n * 2 });
    expect(await scheduler.handle(id).result()).toBe(42);
  });

  it('an app without a worker wakes the worker of another app, and cancels its running job at once', async () => {
    let onStart = (): void => undefined;
    let onAbort = (): void => undefined;
    const started = new Promise<void>((resolve) => (onStart = resolve));
    const aborted = new Promise<void>((resolve) => (onAbort = resolve));
    const handlers = {
      hang(_: never, { signal }: JobContext) {
        signal.addEventListener('abort', onAbort);
        onStart();
        return aborted;
      },
    };
    // Neither a poll nor a heartbeat comes before the test times out.
    await apps.boot(handlers, {
      poll: { burst: '1m', min: '1m', max: '1m' },
      heartbeat: { interval: '10m', grace: '1h' },
    });
    const { scheduler } = await apps.boot(handlers, { worker: false });

    const { id } = await scheduler.enqueueNamed('hang', {});
    await started;
    await scheduler.cancel(id);
    await aborted;
    expect(await scheduler.get(id)).toMatchObject({ status: 'canceled', executions: 1 });
  });
});

describe('connections to one memory store', () => {
  const START = new Date('2030-01-01T00:00:00Z');

  function connector(): (schema?: string) => StoreConnection {
    const store = new MemoryStore({ now: () => START });
    return (schema = 'ratchet') => store.connect(standaloneContext({ schema }));
  }

  async function claim({ nodes, queue }: StoreConnection, { name, lane }: { name: string; lane: string }) {
    const node = await nodes.registerNode({
      id: 'node',
      host: 'here',
      pid: 1,
      version: '1',
      lanes: [lane],
      handlers: [name],
    });
    const bucket = await nodes.openBucket(node, lane);
    const { claimed } = await queue.exchange(turn(bucket, { want: 1, handlers: [{ name, version: 1 }] }));
    return { bucket, claimed };
  }

  it('a schema does not see the jobs or the keys of another schema', async () => {
    const connect = connector();
    const job = newJob({ businessKey: 'key' });
    await connect('one').jobs.insert([job]);

    expect(await connect('one').jobs.get(job.id)).toMatchObject({ status: 'pending' });
    expect(await connect('other').jobs.get(job.id)).toBeUndefined();
    expect(await connect('other').jobs.insert([newJob({ businessKey: 'key' })])).toMatchObject([
      { outcome: 'created' },
    ]);
  });

  it('an insert that repeats the id of a stored job is rejected as a whole', async () => {
    const { jobs } = connector()();
    const job = newJob();
    await jobs.insert([job]);

    await expect(jobs.insert([newJob(), job])).rejects.toMatchObject({
      code: 'STORE_FAULT',
      kind: 'bad_row',
    });
    expect(await jobs.count({})).toBe(1);
  });

  it('travel() and close() affect only their own connection', async () => {
    const connect = connector();
    const [one, other] = [connect(), connect()];
    one.jobs.travel(DAY_MS);
    expect(await one.jobs.now()).toEqual(new Date(+START + DAY_MS));
    await one.close();

    await expect(one.jobs.count({})).rejects.toMatchObject({ code: 'STORE_CLOSED' });
    expect(await other.jobs.now()).toEqual(START);
  });

  it('a caller that mutates an inserted or returned job does not change the store', async () => {
    const store = connector()();
    const [tags, runAt] = [['tag'], new Date(START)];
    const job = newJob({ payload: '{"list":[1]}', metadata: '{"list":[1]}', tags, runAt });
    await store.jobs.insert([job]);
    tags.push('later');
    runAt.setTime(0);
    const { claimed } = await claim(store, job);
    const views = [...claimed, ...(await store.jobs.find({}, { limit: 1 })).jobs];
    expect(views).toHaveLength(2);
    for (const view of views) {
      for (const value of [view.payload, view.metadata]) (value as { list: number[] }).list.push(2);
      (view.tags as string[]).push('later');
      for (const time of [view.scheduledAt, view.createdAt]) time.setTime(0);
    }

    expect(await store.jobs.get(job.id)).toMatchObject({
      payload: { list: [1] },
      metadata: { list: [1] },
      tags: ['tag'],
      scheduledAt: START,
      createdAt: START,
    });
  });

  it('retention deletes the old executions of a live job, and keeps the job', async () => {
    const store = connector()();
    const job = newJob();
    await store.jobs.insert([job]);
    const { bucket, claimed } = await claim(store, job);
    const settle = claimed.map(({ id, claimSeq }) => ({
      id,
      claimSeq,
      outcome: 'snoozed' as const,
      delayMs: 0,
    }));
    await store.queue.exchange(turn(bucket, { settle, want: 0 }));
    const ages = { historyMs: DAY_MS, executionMs: DAY_MS, deadLetterMs: DAY_MS };
    await store.jobs.retain(ages);
    expect(await store.jobs.executions(job.id)).toHaveLength(1);

    store.jobs.travel(2 * DAY_MS);
    await store.jobs.retain(ages);
    expect(await store.jobs.executions(job.id)).toEqual([]);
    expect(await store.jobs.get(job.id)).toMatchObject({ status: 'pending', executions: 1 });
  });
});
