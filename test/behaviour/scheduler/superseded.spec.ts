import { describe, expect, it, jest } from '@jest/globals';
import {
  defineJob,
  type JobContext,
  type JobPolicy,
  RatchetBuckets,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { byKey, type Work } from '../limits/support.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';

const FAILED = { status: 'failed' } as const;
const DAY_MS = 86_400_000;

describe('a redrive of failed debounced jobs', () => {
  const apps = new HandlerApps();

  /** The handler fails for each label that is in `broken`. */
  async function boot(policy: JobPolicy<Work> = {}, act?: (label: string, context: JobContext) => unknown) {
    const Index = defineJob<Work>('index', { debounce: { key: byKey, period: 10 }, ...policy });
    const indexed: string[] = [];
    const broken = new Set<string>();
    const handle = async ({ key, no }: Work, context: JobContext): Promise<void> => {
      await act?.(`${key}${no}`, context);
      if (broken.has(`${key}${no}`)) throw new UnrecoverableError('The index is down.');
      indexed.push(`${key}${no}`);
    };
    const { app, scheduler } = await apps.boot({ index: [Index, handle] });
    const untilEnded = (): Promise<unknown> =>
      until(async () => (await scheduler.count({ status: ['pending', 'waiting', 'running'] })) === 0);
    const enqueue = async (key: string, no: number) => (await scheduler.enqueue(Index, { key, no })).id;
    const run = async (key: string, no: number): Promise<string> => {
      const id = await enqueue(key, no);
      await untilEnded();
      return id;
    };
    const runFailing = async (key: string, no: number): Promise<string> => {
      broken.add(`${key}${no}`);
      return await run(key, no).finally(() => broken.clear());
    };
    return { app, scheduler, Index, indexed, broken, enqueue, run, runFailing, untilEnded };
  }

  it.each(['keep', 'drop'] as const)(
    'leaves out a job after a later job of its key has succeeded with history: %s, and counts it',
    async (history) => {
      const { scheduler, indexed, run, runFailing, untilEnded } = await boot({ history });
      await run('b', 1);
      const old = await runFailing('a', 1);
      await runFailing('b', 2);
      await run('a', 2);

      const counts = { matched: 2, leftOut: 1, superseded: 1 };
      expect(await scheduler.redrive(FAILED, { preview: true })).toEqual(counts);
      expect(await scheduler.redrive(FAILED)).toEqual({ ...counts, changed: 1, aborted: false });
      await untilEnded();
      expect(indexed).toEqual(['b1', 'a2', 'b2']);
      expect(await scheduler.get(old)).toMatchObject(FAILED);
    },
  );

  it('leaves out a job although the later success has been discarded', async () => {
    const { scheduler, run, runFailing } = await boot();
    await runFailing('a', 1);
    expect(await scheduler.discard(await run('a', 2))).toBe(true);
    expect(await scheduler.redrive(FAILED)).toMatchObject({ changed: 0, superseded: 1 });
  });

  it('leaves out a job although retention has deleted the later success', async () => {
    const { app, scheduler, run, runFailing } = await boot();
    await runFailing('a', 1);
    const later = await run('a', 2);
    const { jobs } = connectionOf(app);
    jobs.travel(3 * DAY_MS);
    await jobs.retain({ historyMs: DAY_MS, executionMs: DAY_MS, deadLetterMs: 30 * DAY_MS });
    jobs.travel(0);
    expect(await scheduler.get(later)).toBeUndefined();
    expect(await scheduler.redrive(FAILED)).toMatchObject({ changed: 0, superseded: 1 });
  });

  it('leaves out a job while a later job waits or is paused, but not after its cancel', async () => {
    const { app, scheduler, enqueue, runFailing } = await boot();
    await runFailing('a', 1);
    await app.get(RatchetBuckets).pauseLane('default');
    const later = await enqueue('a', 2);
    expect(await scheduler.redrive(FAILED)).toMatchObject({ changed: 0, superseded: 1 });
    await scheduler.pause(later);
    expect(await scheduler.redrive(FAILED)).toMatchObject({ changed: 0, superseded: 1 });
    await scheduler.cancel(later);
    expect(await scheduler.redrive(FAILED)).toEqual({ matched: 1, changed: 1, aborted: false });
  });

  it('leaves out a job while a later job runs, but not after its cancel', async () => {
    const [started, end] = [deferred(), deferred()];
    const { scheduler, enqueue, runFailing } = await boot({}, (label) => {
      if (label !== 'a2') return undefined;
      started.resolve();
      return end.promise;
    });
    await runFailing('a', 1);
    const later = await enqueue('a', 2);
    await started.promise;
    expect(await scheduler.redrive(FAILED)).toMatchObject({ changed: 0, superseded: 1 });
    await scheduler.cancel(later);
    end.resolve();
    expect(await scheduler.redrive(FAILED)).toEqual({ matched: 1, changed: 1, aborted: false });
  });

  it('runs all failed jobs of a key in their order if no later job has succeeded', async () => {
    const { scheduler, indexed, runFailing, untilEnded } = await boot();
    for (const no of [1, 2, 3]) await runFailing('a', no);
    expect(await scheduler.redrive(FAILED)).toEqual({ matched: 3, changed: 3, aborted: false });
    await untilEnded();
    expect(indexed).toEqual(['a1', 'a2', 'a3']);
  });

  it('runs the last payload although an earlier job has succeeded since its failure', async () => {
    const { scheduler, indexed, runFailing, untilEnded } = await boot();
    const first = await runFailing('a', 1);
    await runFailing('a', 2);
    await scheduler.redrive(first);
    await untilEnded();
    await scheduler.redrive(FAILED);
    await untilEnded();
    expect(indexed).toEqual(['a1', 'a2']);
  });

  it('runs a superseded job by its id, and leaves it out again after another failure', async () => {
    const { scheduler, indexed, broken, run, runFailing, untilEnded } = await boot({ history: 'drop' });
    const old = await runFailing('a', 1);
    await run('a', 2);
    broken.add('a1');
    await scheduler.redrive(old);
    await untilEnded();
    broken.clear();
    expect(await scheduler.redrive(FAILED)).toMatchObject({ changed: 0, superseded: 1 });
    await scheduler.redrive(old);
    await untilEnded();
    expect(indexed).toEqual(['a2', 'a1']);
  });

  it('leaves out a job with steps that was paused while the later job succeeded, and failed afterwards', async () => {
    const retry = { maxRetries: 1, backoff: { type: 'fixed', delay: '1h' } } as const;
    const { scheduler, enqueue, run, untilEnded } = await boot(
      { ...retry, history: 'drop' },
      async (label, ctx) => {
        await ctx.step('read', () => 1);
        if (label === 'a1') throw new Error('The index is down.');
      },
    );
    const old = await enqueue('a', 1);
    await until(async () => (await scheduler.get(old))?.failures === 1);
    await scheduler.pause(old);
    await run('a', 2);
    await scheduler.reschedule(old, { delay: 0 });
    await scheduler.resume(old);
    await untilEnded();
    expect(await scheduler.redrive(FAILED)).toMatchObject({ matched: 1, changed: 0, superseded: 1 });
  });

  it('leaves out a job that was paused before its first run, while the later job succeeded', async () => {
    const { app, scheduler, broken, enqueue, untilEnded } = await boot();
    // A node of 0.4.0 may run such a job, instead of letting it give way.
    jest.spyOn(connectionOf(app).limits, 'successorsOf').mockResolvedValue(new Map());
    const producer = await apps.boot({}, { worker: false });
    await app.get(RatchetBuckets).pauseLane('default');
    const old = await producer.scheduler.enqueueNamed('index', { key: 'a', no: 1 }, { orderKey: 'a' });
    await scheduler.pause(old.id);
    await enqueue('a', 2);
    await app.get(RatchetBuckets).resumeLane('default');
    await untilEnded();
    broken.add('a1');
    await scheduler.resume(old.id);
    await untilEnded();
    expect(await scheduler.redrive(FAILED)).toMatchObject({ matched: 1, changed: 0, superseded: 1 });
  });

  itWithTransactions.each(['keep', 'drop'] as const)(
    'leaves out a job if an earlier call was committed after its failure, with history: %s',
    async (history) => {
      const data = await apps.testStore.appData();
      const { app, scheduler, Index, indexed, runFailing, untilEnded } = await boot({ history });
      const transaction = await data.begin();
      await scheduler.enqueue(Index, { key: 'a', no: 2 }, { transaction: transaction.handle });
      await runFailing('a', 1);
      await app.get(RatchetBuckets).pauseLane('default');
      await transaction.commit();
      expect(await scheduler.redrive(FAILED)).toMatchObject({ changed: 0, superseded: 1 });
      await app.get(RatchetBuckets).resumeLane('default');
      await untilEnded();
      expect(await scheduler.redrive(FAILED)).toMatchObject({ changed: 0, superseded: 1 });
      expect(indexed).toEqual(['a2']);
    },
  );

  it.each(['keep', 'drop'] as const)(
    'runs the last payload although a postponed earlier job has succeeded since, with history: %s',
    async (history) => {
      const { app, scheduler, indexed, broken, enqueue, untilEnded } = await boot({ history });
      const producer = await apps.boot({}, { worker: false });
      await app.get(RatchetBuckets).pauseLane('default');
      const old = await producer.scheduler.enqueueNamed('index', { key: 'a', no: 1 }, { orderKey: 'a' });
      await scheduler.reschedule(old.id, { delay: '1h' });
      broken.add('a2');
      await enqueue('a', 2);
      await app.get(RatchetBuckets).resumeLane('default');
      await until(async () => (await scheduler.count(FAILED)) === 1);
      broken.clear();
      await scheduler.reschedule(old.id, { delay: 0 });
      await untilEnded();
      expect(await scheduler.redrive(FAILED)).toEqual({ matched: 1, changed: 1, aborted: false });
      await untilEnded();
      expect(indexed).toEqual(['a1', 'a2']);
    },
  );

  itWithTransactions.each(['keep', 'drop'] as const)(
    'leaves out a job that got its key late if an earlier call was committed after its failure, with history: %s',
    async (history) => {
      const data = await apps.testStore.appData();
      const { scheduler, Index, broken, untilEnded } = await boot({ history });
      const producer = await apps.boot({}, { worker: false });
      const transaction = await data.begin();
      await scheduler.enqueue(Index, { key: 'a', no: 2 }, { transaction: transaction.handle });
      broken.add('a1');
      await producer.scheduler.enqueueNamed('index', { key: 'a', no: 1 });
      await untilEnded();
      await transaction.commit();
      await untilEnded();
      expect(await scheduler.redrive(FAILED)).toMatchObject({ changed: 0, superseded: 1 });
    },
  );

  it('runs the last payload although an earlier job with an orderKey and a delay has succeeded since', async () => {
    const { scheduler, indexed, runFailing, untilEnded } = await boot();
    const producer = await apps.boot({}, { worker: false });
    await producer.scheduler.enqueueNamed('index', { key: 'a', no: 1 }, { orderKey: 'a', delay: 1_500 });
    await runFailing('a', 2);
    await scheduler.redrive(FAILED);
    await untilEnded();
    expect(indexed).toEqual(['a1', 'a2']);
  });

  it('runs the last payload although an earlier job from the spool with a runAt has succeeded since', async () => {
    const { scheduler, indexed, runFailing, untilEnded } = await boot();
    const producer = await apps.boot({}, { worker: false });
    const { jobs } = connectionOf(producer.app);
    const [acceptedAt, runAt] = [new Date(nowMs()), new Date(nowMs() + 1_500)];
    jest
      .spyOn(jobs, 'insert')
      .mockImplementationOnce((given) => jobs.restore(given.map((job) => ({ ...job, acceptedAt, runAt }))));
    await producer.scheduler.enqueueNamed('index', { key: 'a', no: 1 }, { orderKey: 'a', runAt });
    await runFailing('a', 2);
    await scheduler.redrive(FAILED);
    await untilEnded();
    expect(indexed).toEqual(['a1', 'a2']);
  });

  it.each(['keep', 'drop'] as const)(
    'runs the last payload although an earlier job got its key late and has succeeded since, with history: %s',
    async (history) => {
      const { scheduler, Index, indexed, broken, untilEnded } = await boot({ history });
      const producer = await apps.boot({}, { worker: false });
      const old = await producer.scheduler.enqueueNamed('index', { key: 'a', no: 1 }, { delay: '1h' });
      broken.add('a2');
      await producer.scheduler.enqueue(Index, { key: 'a', no: 2 });
      await until(async () => (await scheduler.count(FAILED)) === 1);
      broken.clear();
      await scheduler.reschedule(old.id, { delay: 0 });
      await untilEnded();
      expect(await scheduler.redrive(FAILED)).toEqual({ matched: 1, changed: 1, aborted: false });
      await untilEnded();
      expect(indexed).toEqual(['a1', 'a2']);
    },
  );

  it('treats jobs that were enqueued without their definition like the others', async () => {
    const { scheduler, run, runFailing, broken, untilEnded } = await boot();
    await runFailing('a', 1);
    broken.add('b1');
    await scheduler.enqueue(defineJob<Work>('index'), { key: 'a', no: 2 });
    await scheduler.enqueue(defineJob<Work>('index'), { key: 'b', no: 1 });
    await untilEnded();
    await run('b', 2);
    expect(await scheduler.redrive(FAILED)).toMatchObject({ matched: 2, changed: 0, superseded: 2 });
  });

  it('redrives a job whose undo has failed, and leaves out a job whose undo is complete', async () => {
    const undone: string[] = [];
    let canUndo = false;
    const { scheduler, run, runFailing, untilEnded } = await boot({}, (label, context) =>
      context.step('reserve', () => label, {
        compensate() {
          if (label === 'a1' && !canUndo) throw new UnrecoverableError('The stock is down.');
          undone.push(label);
        },
      }),
    );
    await runFailing('a', 1);
    await runFailing('a', 2);
    await run('a', 3);
    canUndo = true;

    const counts = { matched: 2, leftOut: 1, superseded: 1 };
    expect(await scheduler.redrive(FAILED, { preview: true })).toEqual({ ...counts, toUndo: 1 });
    expect(await scheduler.redrive(FAILED)).toMatchObject({ ...counts, changed: 1 });
    await untilEnded();
    expect(undone).toEqual(['a2', 'a1']);
  });

  it('tells an operator what a filter leaves out, and warns before a redrive by id', async () => {
    const { app, run, runFailing } = await boot();
    const id = await runFailing('a', 1);
    await run('a', 2);
    const operator = app.get(Operator, { strict: false });
    const actor = { actor: 'ada', via: 'cli' } as const;
    const why = '1 debounced job whose key has a later job that is live or has succeeded';

    const all = { kind: 'redrive', filter: FAILED } as const;
    expect((await operator.preview(all)).sentence).toMatch(
      `Would redrive 0 jobs (status "failed"). Would leave out ${why}`,
    );
    expect(await operator.act(all, actor)).toMatchObject({
      sentence: expect.stringContaining(`Left out ${why}`),
      superseded: 1,
    });
    expect(await operator.preview({ kind: 'redrive', id })).toMatchObject({
      superseded: 1,
      sentence: expect.stringContaining('older payload'),
    });
  });
});
