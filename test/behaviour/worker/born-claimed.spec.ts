import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it, jest } from '@jest/globals';
import {
  type AnyTransaction,
  isRatchetError,
  Clock,
  ClusterCoordinator,
  defineJob,
  type EnqueueNamedOptions,
  type JobContext,
  NoCoordinator,
  RatchetBuckets,
  RatchetEvents,
  RatchetRuntime,
} from 'nestjs-ratchet';
import { DebugPoints, EngineEvents } from '../../../lib/events/engine-events.js';
import { type JobQueue } from '../../../lib/store/queue/job-queue.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { deferred, holdAt } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { pollOption } from '../../support/poll.js';
import { newJob } from '../../support/store.js';
import { itWithTransactions, STORE_ENTRY } from '../../support/test-store.js';
import { nowMs } from '../../support/time.js';
import { LIVE, OtherProcess } from './other-process.js';

const Work = defineJob<unknown>('work');
const apps = new HandlerApps();

/** An app with two slots that has looked for work, and found none. */
async function idleApp(...[handlers = {}, options = {}]: Partial<Parameters<HandlerApps['module']>>) {
  const ran: string[] = [];
  const work = (payload: unknown, { jobId }: JobContext): unknown => {
    ran.push(jobId);
    return payload;
  };
  const { app, scheduler } = await apps.boot(
    { work, ...handlers },
    // One that connects makes the node look for work at a moment of its own.
    { concurrency: 2, poll: pollOption('1m'), coordinator: NoCoordinator, ...options },
  );
  const engine = app.get(EngineEvents);
  await engine.next('idle');
  const connection = connectionOf(app);
  const store = connection.queue as Required<JobQueue>;
  const insertClaimed = store.insertClaimed.bind(store);
  const born: string[] = [];
  const offers = jest.spyOn(store, 'insertClaimed').mockImplementation(async (...given) => {
    const claimed = await insertClaimed(...given);
    born.push(...claimed.map(({ id }) => id));
    return claimed;
  });
  return { app, scheduler, engine, ran, born, offers, insertClaimed, other: new OtherProcess(connection) };
}

describe('a job that is inserted as already claimed', () => {
  it('runs without a claim request or a wakeup, and has the same history as any other job', async () => {
    const { app, scheduler, engine, born } = await idleApp();
    const wakeups = jest.spyOn(app.get(ClusterCoordinator), 'notifyNewWork');
    let wanted = 0;
    engine.on('round_trip', (turn) => (wanted += turn.wanted));
    const options = { priority: 'high', tags: ['a'], metadata: { trace: 1 } } as const;
    for (let n = 0; n < 3; n += 1) {
      const job = await scheduler.enqueue(Work, { n }, options);
      expect(await job.result()).toEqual({ n });
      expect(born[n]).toBe(job.id);
      expect(await scheduler.get(job.id)).toMatchObject({ ...options, status: 'succeeded', executions: 1 });
      expect(await scheduler.executions(job.id)).toMatchObject([{ number: 1, outcome: 'succeeded' }]);
    }
    expect(wanted).toBe(0);
    expect(wakeups).not.toHaveBeenCalled();
  });

  it('starts after its commit, its job.enqueued event and the return of enqueue, outside the caller’s async context', async () => {
    const request = new AsyncLocalStorage<string>();
    const order: string[] = [];
    const { app, scheduler, engine, born, other } = await idleApp({
      work: async (): Promise<unknown> => {
        order.push(`handler for ${request.getStore() ?? 'nobody'}`);
        return (await other.jobs(LIVE)).map(({ executions, begunAt }) => ({
          executions,
          begun: begunAt !== undefined,
        }));
      },
    });
    for (const name of ['job.enqueued', 'job.started', 'job.succeeded'] as const)
      app.get(RatchetEvents).on(name, () => order.push(name));
    const job = await request.run('tenant', () => scheduler.enqueue(Work, 1));
    order.push('handle');
    await engine.next('settled');
    expect(await job.result()).toEqual([{ executions: 1, begun: true }]);
    expect(born).toEqual([job.id]);
    expect(order).toEqual(['job.enqueued', 'handle', 'job.started', 'handler for nobody', 'job.succeeded']);
  });

  it('does not starve a poll that is due, however quickly such jobs follow each other', async () => {
    const { app, scheduler, engine, ran, born } = await idleApp({}, { poll: pollOption('10s') });
    const untold = newJob({ name: 'work' });
    await connectionOf(app).jobs.insert([untold]);
    const enqueue = () => Promise.all([scheduler.enqueue(Work, 1), engine.next('idle')]);
    while (born.length < 3) await enqueue();
    expect(ran).not.toContain(untold.id);
    // The poll is due, and the next enqueue comes before the claimer's round.
    const clock = app.get(Clock);
    const monotonicMs = clock.monotonicMs.bind(clock);
    jest.spyOn(clock, 'monotonicMs').mockImplementation(() => monotonicMs() + 15_000);
    await enqueue();
    expect(born).toHaveLength(3);
    expect(ran).toContain(untold.id);
  });

  it('is retried according to its enqueue options', async () => {
    const { scheduler, born } = await idleApp({ work: () => Promise.reject(new Error('no')) });
    const job = await scheduler.enqueue(Work, 1, { maxRetries: 1, backoff: { type: 'fixed', delay: 1 } });
    await expect(job.result()).rejects.toThrow('no');
    expect(born).toEqual([job.id]);
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'failed', executions: 2 });
  });

  it('can come from enqueueMany, if every job of the call has a free slot', async () => {
    const { scheduler, born } = await idleApp();
    for (const payloads of [
      [1, 2],
      [3, 4, 5],
    ]) {
      const jobs = await scheduler.enqueueMany(
        Work,
        payloads.map((payload) => ({ payload })),
      );
      expect(await Promise.all(jobs.map((job) => job.result()))).toEqual(payloads);
      expect(born).toHaveLength(2);
    }
  });

  it('is claimed by a bucket of its own priority', async () => {
    const { scheduler, engine, born, other } = await idleApp(
      {
        work: async (): Promise<unknown> =>
          (await other.buckets()).filter(({ begun }) => begun > 0).map(({ priority }) => ({ priority })),
      },
      { lanes: { default: { buckets: { lowest: 1, low: 1, normal: 1, high: 1, critical: 1 } } } },
    );
    // The other buckets may still be looking for work. The job is then inserted as pending, and may be claimed ahead.
    let result: unknown;
    while (born.length === 0) {
      const [job] = await Promise.all([
        scheduler.enqueue(Work, 1, { priority: 'high' }),
        engine.next('settled'),
      ]);
      result = await job.result();
    }
    expect(result).toEqual([{ priority: 3 }]);
  });

  it('can be a child job, unless the parent has lost its claim', async () => {
    const second = deferred<unknown>();
    const { scheduler, born, ran, offers, other } = await idleApp({
      parent: async (_, context): Promise<void> => {
        await (await context.enqueue(Work, 1)).result();
        await other.takeOver(context.jobId);
        await context.enqueue(Work, 2).then(second.resolve, second.resolve);
      },
    });
    const parent = await scheduler.enqueueNamed('parent');
    expect(isRatchetError(await second.promise, 'CLAIM_LOST')).toBe(true);
    expect(offers).toHaveBeenCalledTimes(3);
    expect(born).toEqual([parent.id, ran[0]]);
    expect(await scheduler.get(ran[0]!)).toMatchObject({ parentId: parent.id });
    expect(await other.jobs(LIVE)).toMatchObject([{ id: parent.id }]);
  });

  it.each([
    ['unknown', true],
    ['unknown', false],
    ['unavailable', false],
  ] as const)('runs once when its insert fails (%s, committed: %s)', async (kind, committed) => {
    const { app, scheduler, ran, offers, insertClaimed } = await idleApp();
    offers.mockImplementationOnce(async (...given) => {
      if (committed) await insertClaimed(...given);
      throw new StoreError(kind, 'the connection was cut', undefined);
    });
    const job = await scheduler.enqueue(Work, 1);
    expect(await job.result()).toBe(1);
    await app.get(RatchetRuntime).drain();
    expect(offers).toHaveBeenCalledTimes(1);
    expect(ran).toEqual([job.id]);
    expect(await scheduler.get(job.id)).toMatchObject({ executions: 1 });
  });

  it('is released without using a retry when a drain starts during the insert', async () => {
    const { app, scheduler, ran, offers, insertClaimed, other } = await idleApp();
    const runtime = app.get(RatchetRuntime);
    offers.mockImplementationOnce(async (...given) => {
      const claimed = await insertClaimed(...given);
      void runtime.drain();
      return claimed;
    });
    const job = await scheduler.enqueue(Work, 1);
    await runtime.drained();
    expect(ran).toEqual([]);
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'pending', failures: 0, crashes: 0 });
    expect(await other.buckets()).toEqual([]);
  });
});

describe('a job is not inserted as already claimed', () => {
  it('when it has a key, a due time, a large payload or buffered durability, or this node cannot run it', async () => {
    const { scheduler, engine, born } = await idleApp();
    const cases: [string, unknown, EnqueueNamedOptions][] = [
      ['work', 1, { businessKey: 'a' }],
      ['work', 1, { idempotencyKey: 'a' }],
      ['work', 1, { delay: '1h' }],
      ['work', 1, { runAt: new Date(nowMs() + 3_600_000) }],
      ['work', 1, { durability: 'buffered' }],
      ['work', 1, { version: 2 }],
      ['unknown', 1, {}],
      ['work', 1, { lane: 'elsewhere' }],
    ];
    if (STORE_ENTRY.boundsPayloads) cases.push(['work', 'x'.repeat(200_000), {}]);
    for (const [name, payload, options] of cases) {
      const job = await scheduler.enqueueNamed(name, payload, options);
      await job.saved;
      expect({ name, options, born: born.includes(job.id) }).toEqual({ name, options, born: false });
      // Until a plain one is again: the next case must not pass because the node is busy.
      let plain;
      do {
        plain = await scheduler.enqueue(Work, 1);
        await engine.next('idle');
      } while (!born.includes(plain.id));
    }
  });

  itWithTransactions('when it is enqueued in a transaction', async () => {
    const orm = await apps.testStore.appOrm();
    const { scheduler, born } = await idleApp();
    const job = await orm.transaction((transaction) =>
      scheduler.enqueue(Work, 1, { transaction: transaction as AnyTransaction }),
    );
    expect(await job.result()).toBe(1);
    expect(born).toEqual([]);
  });

  it('when the node has no free slot', async () => {
    const hold = deferred();
    const { scheduler, engine, born } = await idleApp({ slow: () => hold.promise }, { concurrency: 1 });
    await Promise.all([engine.next('job_started'), scheduler.enqueueNamed('slow')]);
    const job = await scheduler.enqueue(Work, 1);
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'pending' });
    hold.resolve();
    await job.result();
    expect(born).not.toContain(job.id);
  });

  it('when the node knows that an earlier job is waiting', async () => {
    const { app, scheduler, born, ran } = await idleApp({}, { concurrency: 2_000 });
    const claim = holdAt(app.get(DebugPoints), 'claim.sending');
    const first = await scheduler.enqueue(Work, 1, { businessKey: 'a' });
    const second = await scheduler.enqueue(Work, 2);
    claim.goOn();
    await second.result();
    expect([born, ran]).toEqual([[], [first.id, second.id]]);
  });

  it('when its lane is paused, even if the node does not know that yet', async () => {
    const { scheduler, born, offers } = await idleApp();
    const other = await apps.boot({}, { worker: false, coordinator: NoCoordinator });
    await other.app.get(RatchetBuckets).pauseLane('default');
    const job = await scheduler.enqueue(Work, 1);
    expect(offers).toHaveBeenCalledTimes(1);
    expect(born).toEqual([]);
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'pending', executions: 0 });
  });

  it('when the bucket was taken away from the node', async () => {
    const { scheduler, born, other } = await idleApp();
    await apps.testStore.loseBuckets((await other.buckets()).map(({ id }) => id));
    expect(await (await scheduler.enqueue(Work, 1)).result()).toBe(1);
    expect(born).toEqual([]);
  });

  it('when the node is draining', async () => {
    const { app, scheduler, offers } = await idleApp();
    app.get(RatchetRuntime).beginDrain();
    const job = await scheduler.enqueue(Work, 1);
    expect(offers).not.toHaveBeenCalled();
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'pending', executions: 0 });
  });

  it('when insertClaimed takes no job, and the job still runs', async () => {
    const { scheduler, offers } = await idleApp();
    offers.mockImplementation(async () => []);
    expect(await (await scheduler.enqueue(Work, 1)).result()).toBe(1);
  });
});
