import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, defineLimit, RatchetBuckets, RatchetLimits, UnrecoverableError } from 'nestjs-ratchet';
import { ClusterMessages } from '../../../lib/cluster/cluster-messages.js';
import { LIMITS_LANE } from '../../../lib/store/limits/limit-store.js';
import { HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';
import { allEnded, byKey, Witness, type Work, work } from './support.js';

const apps = new HandlerApps();
const SOON = { type: 'fixed', delay: 30, jitter: 0 } as const;
const LATE = { type: 'fixed', delay: '1h' } as const;
const ONE_A_KEY = { limit: 1, key: byKey };

const failOnce =
  (label: string) =>
  (job: Work, { failures }: { failures: number }) => {
    if (`${job.key}${job.no}` === label && failures === 0) throw new Error('not this time');
  };

describe('a cluster-wide concurrency limit', () => {
  it('never runs more jobs than the limit, on three nodes with many free slots', async () => {
    const Call = defineJob<Work>('call', { concurrency: 4 });
    const seen = new Witness();
    seen.hold('a0', 'a1', 'a2', 'a3');
    const [{ scheduler }] = await Promise.all(
      [1, 2, 3].map(() => apps.boot({ call: [Call, seen.handler()] })) as [ReturnType<typeof apps.boot>],
    );
    const handles = await scheduler.enqueueMany(Call, work('a', 60));
    await seen.starts('a0', 'a1', 'a2', 'a3');
    expect(await scheduler.count({ status: 'waiting' })).toBe(56);
    seen.letGo();
    await allEnded(handles);
    expect(seen.most['*']).toBe(4);
    expect(seen.started).toHaveLength(60);
  });

  it('runs the jobs of a key one at a time and in order, despite retries, snoozes and different priorities', async () => {
    const Charge = defineJob<Work>('charge', { concurrency: ONE_A_KEY, backoff: SOON });
    const seen = new Witness();
    const handler = seen.handler(({ no }, ctx) => {
      if (no % 7 === 3 && ctx.execution === 1) throw new Error('declined');
      if (no % 7 === 5 && ctx.execution === 1) ctx.snooze(20);
    });
    const [{ scheduler }] = await Promise.all([
      apps.boot({ charge: [Charge, handler] }),
      apps.boot({ charge: [Charge, handler] }),
    ]);
    const keys = ['a', 'b', 'c', 'd', 'e'];
    const items = keys
      .flatMap((key) => work(key, 20))
      .map((item, index) => ({ ...item, options: { priority: index % 2 ? 'high' : 'low' } as const }));
    await allEnded(await scheduler.enqueueMany(Charge, items));
    for (const key of keys) {
      const expected = work(key, 20).flatMap(({ payload: { no } }) =>
        Array<string>([3, 5].includes(no % 7) ? 2 : 1).fill(`${key}${no}`),
      );
      expect(seen.of(key)).toEqual(expected);
      expect(seen.most[key]).toBe(1);
    }
  });

  it('keeps the order of one enqueueMany call in which only some jobs have a business key', async () => {
    const Charge = defineJob<Work>('charge', { concurrency: ONE_A_KEY });
    const seen = new Witness();
    const { scheduler } = await apps.boot({ charge: [Charge, seen.handler()] });
    const items = work('a', 4).map((item, no) => ({
      ...item,
      options: no % 2 ? { businessKey: `k${9 - no}` } : {},
    }));
    await allEnded(await scheduler.enqueueMany(Charge, items));
    expect(seen.started).toEqual(['a0', 'a1', 'a2', 'a3']);
  });

  it('lets later jobs pass a job that waits for its retry, with ordered: false', async () => {
    const Charge = defineJob<Work>('charge', {
      concurrency: { ...ONE_A_KEY, ordered: false },
      backoff: LATE,
    });
    const seen = new Witness();
    const { scheduler } = await apps.boot({ charge: [Charge, seen.handler(failOnce('a0'))] });
    await allEnded((await scheduler.enqueueMany(Charge, work('a', 3))).slice(1));
    expect(seen.started).toEqual(['a0', 'a1', 'a2']);
    expect(seen.most['a']).toBe(1);
  });

  it.each(['enqueue', 'enqueueMany'])(
    'starts the next job of a key without a poll when %s replaces the first job with a delayed job',
    async (method) => {
      const Call = defineJob<Work>('call', { concurrency: ONE_A_KEY, backoff: LATE });
      const Free = defineJob<Work>(Call.name);
      const seen = new Witness();
      const poll = { burst: '1m', min: '1m', max: '1m' } as const;
      const { app, scheduler } = await apps.boot({ call: [Call, seen.handler(failOnce('a0'))] }, { poll });
      const first = await scheduler.enqueue(Call, { key: 'a', no: 0 }, { businessKey: 'b' });
      await scheduler.enqueue(Call, { key: 'a', no: 1 });
      await until(async () => (await scheduler.get(first.id))?.failures === 1);
      await (await scheduler.enqueue(Call, { key: 'b', no: 0 })).result();
      // A node checks its limits once a second anyway, so only the wakeup shows that the job did not wait for that.
      const newWork = jest.spyOn(app.get(ClusterMessages, { strict: false }), 'newWork');
      const options = { businessKey: 'b', onConflict: 'replace', delay: '1h' } as const;
      const payload = { key: 'a', no: 2 };
      const replace = () =>
        method === 'enqueue'
          ? scheduler.enqueue(Free, payload, options)
          : scheduler.enqueueMany(Free, [
              { payload, options },
              { payload, options: { delay: '1h' } },
            ]);
      const wakeups = () => newWork.mock.calls.filter(([lane]) => lane === LIMITS_LANE).length;
      await replace();
      expect(wakeups()).toBe(1);
      // The job that is replaced now has no limits.
      await replace();
      expect(wakeups()).toBe(1);
      await seen.starts('a1');
    },
  );

  it('adds a delayed job to its key queue only when the job is due', async () => {
    const Charge = defineJob<Work>('charge', { concurrency: ONE_A_KEY });
    const seen = new Witness();
    const { scheduler } = await apps.boot({ charge: [Charge, seen.handler()] });
    const later = await scheduler.enqueue(Charge, { key: 'a', no: 0 }, { delay: '1h' });
    await (await scheduler.enqueue(Charge, { key: 'a', no: 1 })).result();
    await scheduler.reschedule(later.id, { delay: 30 });
    await later.result();
    expect(seen.started).toEqual(['a1', 'a0']);
  });

  it.each(['cancel', 'pause'] as const)(
    'starts the next job of a key after a %s of the first job, which waits for its retry',
    async (action) => {
      const Charge = defineJob<Work>('charge', { concurrency: ONE_A_KEY, backoff: LATE });
      const seen = new Witness();
      const { scheduler } = await apps.boot({ charge: [Charge, seen.handler(failOnce('a0'))] });
      const [head, next] = await scheduler.enqueueMany(Charge, work('a', 2));
      await (await scheduler.enqueue(Charge, { key: 'b', no: 0 })).result();
      expect(seen.of('a')).toEqual(['a0']);
      await scheduler[action](head!.id);
      await next!.result();
      expect(seen.of('a')).toEqual(['a0', 'a1']);
    },
  );

  describe('when the first job of a key has failed permanently', () => {
    async function failedHead(onFailure: 'hold' | 'continue') {
      const Charge = defineJob<Work>('charge', { concurrency: { ...ONE_A_KEY, onFailure } });
      const seen = new Witness();
      const handler = seen.handler(({ key, no }, { execution }) => {
        if (key === 'a' && no === 0 && execution === 1) throw new UnrecoverableError('declined');
      });
      const { app, scheduler } = await apps.boot({ charge: [Charge, handler] });
      const [head, ...rest] = await scheduler.enqueueMany(Charge, work('a', 3));
      await expect(head!.result()).rejects.toThrow('declined');
      await (await scheduler.enqueue(Charge, { key: 'b', no: 0 })).result();
      return { app, scheduler, seen, head: head!, rest };
    }

    it("the next jobs run with onFailure: 'continue'", async () => {
      const { seen, rest } = await failedHead('continue');
      await allEnded(rest);
      expect(seen.of('a')).toEqual(['a0', 'a1', 'a2']);
    });

    it("the next jobs wait with onFailure: 'hold', and a redrive runs the failed job first", async () => {
      const { scheduler, seen, head, rest } = await failedHead('hold');
      expect(seen.of('a')).toEqual(['a0']);
      await scheduler.redrive(head.id);
      await allEnded(rest);
      expect(seen.of('a')).toEqual(['a0', 'a0', 'a1', 'a2']);
    });

    it('unblock lets the next jobs run without the failed job', async () => {
      const { app, seen, rest } = await failedHead('hold');
      expect(await app.get(RatchetLimits).unblock('charge', 'a')).toBe(true);
      await allEnded(rest);
      expect(seen.of('a')).toEqual(['a0', 'a1', 'a2']);
    });
  });

  it("keeps later jobs of a key waiting behind a paused job with onFailure: 'hold'", async () => {
    const Charge = defineJob<Work>('charge', { concurrency: { ...ONE_A_KEY, onFailure: 'hold' } });
    const seen = new Witness();
    seen.hold('a0');
    const { scheduler } = await apps.boot({ charge: [Charge, seen.handler()] });
    const handles = await scheduler.enqueueMany(Charge, work('a', 3));
    await scheduler.pause(handles[1]!.id);
    seen.letGo();
    await handles[0]!.result();
    await (await scheduler.enqueue(Charge, { key: 'b', no: 0 })).result();
    expect(seen.of('a')).toEqual(['a0']);
    await scheduler.resume(handles[1]!.id);
    await allEnded(handles);
    expect(seen.of('a')).toEqual(['a0', 'a1', 'a2']);
  });

  it('applies together with a shared limit, whose permits the backlog of one key cannot use up', async () => {
    const Api = defineLimit('api', { concurrency: 3 });
    const Charge = defineJob<Work>('charge', { concurrency: ONE_A_KEY, limits: [Api] });
    const Refund = defineJob<Work>('refund', { lane: 'refunds', limits: [Api] });
    const seen = new Witness();
    seen.hold('a0');
    const { scheduler } = await apps.boot({ charge: [Charge, seen.handler()] });
    await apps.boot({ refund: [Refund, seen.handler()] });
    const ofA = await scheduler.enqueueMany(Charge, work('a', 10));
    const others = await scheduler.enqueueMany(
      Charge,
      ['b', 'c', 'd', 'e'].flatMap((key) => work(key, 5)),
    );
    await allEnded([...others, ...(await scheduler.enqueueMany(Refund, work('r', 20)))]);
    expect(seen.of('a')).toEqual(['a0']);
    seen.letGo();
    await allEnded(ofA);
    expect(seen.most).toMatchObject({ '*': 3, a: 1, b: 1, c: 1, d: 1, e: 1 });
  });

  it('keeps the order of a key across job names, lanes and nodes', async () => {
    const Customer = defineLimit<Work>('customer', { concurrency: ONE_A_KEY });
    const Charge = defineJob<Work>('charge', { limits: [Customer] });
    const Mail = defineJob<Work>('mail', { lane: 'mail', limits: [Customer] });
    const seen = new Witness();
    const { scheduler } = await apps.boot({ charge: [Charge, seen.handler()] });
    await apps.boot({ mail: [Mail, seen.handler()] });
    const handles = [];
    for (let no = 0; no < 8; no += 1)
      handles.push(await scheduler.enqueue(no % 2 ? Mail : Charge, { key: 'a', no }));
    await allEnded(handles);
    expect(seen.started).toEqual(work('a', 8).map((_, no) => `a${no}`));
  });

  it('gives no permit to a job whose lane is paused or that has no handler', async () => {
    const Api = defineLimit('api', { concurrency: 2 });
    const Call = defineJob<Work>('call', { limits: [Api] });
    const Unknown = defineJob<Work>('unknown', { limits: [Api] });
    const seen = new Witness();
    const { app, scheduler } = await apps.boot({ call: [Call, seen.handler()] }, { lanes: { slow: {} } });
    await app.get(RatchetBuckets).pauseLane('slow');
    const paused = await scheduler.enqueueMany(Call, work('p', 3), { lane: 'slow' });
    await scheduler.enqueueMany(Unknown, work('u', 3));
    await allEnded(await scheduler.enqueueMany(Call, work('a', 3)));
    expect(seen.of('p')).toEqual([]);
    await app.get(RatchetBuckets).resumeLane('slow');
    await allEnded(paused);
  });

  it('compares the first job of each key by priority, also against jobs without limits', async () => {
    const Charge = defineJob<Work>('charge', { concurrency: ONE_A_KEY });
    const Plain = defineJob<Work>('plain');
    const seen = new Witness();
    const { scheduler } = await apps.boot({}, { worker: false });
    const handles = [
      await scheduler.enqueue(Charge, { key: 'a', no: 0 }, { priority: 'low' }),
      await scheduler.enqueue(Charge, { key: 'a', no: 1 }, { priority: 'critical' }),
      await scheduler.enqueue(Plain, { key: 'p', no: 0 }, { priority: 'lowest' }),
      await scheduler.enqueue(Plain, { key: 'p', no: 1 }),
      await scheduler.enqueue(Charge, { key: 'b', no: 0 }, { priority: 'high' }),
      await scheduler.enqueue(Charge, { key: 'c', no: 0 }),
    ];
    await apps.boot(
      { charge: [Charge, seen.handler()], plain: [Plain, seen.handler()] },
      { concurrency: 1, lanes: { default: { bufferSize: 0 } } },
    );
    await allEnded(handles);
    expect(seen.started.slice(0, 4)).toEqual(['b0', 'p1', 'c0', 'a0']);
  });

  it('starts a job that has waited for an hour before a new job of another key with a higher priority', async () => {
    const Charge = defineJob<Work>('charge', { concurrency: ONE_A_KEY });
    const seen = new Witness();
    const { scheduler } = await apps.boot({}, { worker: false });
    const young = await scheduler.enqueue(Charge, { key: 'y', no: 0 }, { priority: 'high' });
    const old = await scheduler.enqueue(
      Charge,
      { key: 'o', no: 0 },
      { priority: 'low', runAt: new Date(nowMs() - 3_600_000) },
    );
    await apps.boot({ charge: [Charge, seen.handler()] }, { concurrency: 1 });
    await allEnded([young, old]);
    expect(seen.started).toEqual(['o0', 'y0']);
  });

  it('uses limitKey instead of the key function, and also when the job has no key function', async () => {
    const Keyed = defineJob<Work>('keyed', { concurrency: ONE_A_KEY });
    const Bare = defineJob<Work>('bare', { concurrency: 1 });
    const seen = new Witness();
    seen.hold('a0', 'a1', 'b0', 'b1');
    const { scheduler } = await apps.boot({ keyed: [Keyed, seen.handler()], bare: [Bare, seen.handler()] });
    const handles = [
      await scheduler.enqueue(Keyed, { key: 'a', no: 0 }),
      await scheduler.enqueue(Keyed, { key: 'a', no: 1 }, { limitKey: 'other' }),
      await scheduler.enqueue(Keyed, { key: 'c', no: 0 }, { limitKey: 'a' }),
      await scheduler.enqueue(Bare, { key: 'd', no: 0 }, { limitKey: 1, delay: '1h' }),
      await scheduler.enqueue(Bare, { key: 'b', no: 0 }, { limitKey: 1 }),
      await scheduler.enqueue(Bare, { key: 'b', no: 1 }, { limitKey: 2 }),
    ];
    await seen.starts('a0', 'a1', 'b0', 'b1');
    expect(seen.of('c')).toEqual([]);
    seen.letGo();
    await handles[2]!.result();
  });

  itWithTransactions(
    'is not blocked by an open transaction that enqueued under the same key, and never starts a rolled-back job',
    async () => {
      const Charge = defineJob<Work>('charge', { concurrency: ONE_A_KEY });
      const seen = new Witness();
      const data = await apps.testStore.appData();
      const { scheduler } = await apps.boot({ charge: [Charge, seen.handler()] });
      const [kept, undone] = [await data.begin(), await data.begin()];
      const late = await scheduler.enqueue(Charge, { key: 'a', no: 0 }, { transaction: kept.handle });
      await scheduler.enqueue(Charge, { key: 'a', no: 1 }, { transaction: undone.handle });
      await (await scheduler.enqueue(Charge, { key: 'a', no: 2 })).result();
      await Promise.all([undone.rollback(), kept.commit()]);
      await late.result();
      expect(seen.started).toEqual(['a2', 'a0']);
    },
  );

  it('runs jobs with large payloads and with special characters in their keys', async () => {
    const Big = defineJob<{ key: string; text: string }, number>('big', {
      concurrency: { limit: 1, key: ({ key }) => key },
    });
    const { scheduler } = await apps.boot({ big: [Big, ({ text }: { text: string }) => text.length] });
    const keys = ['tab\there', '"quoted\\"', '{a,b}', 'NULL', '🙂'.repeat(100), "'; drop table job; --"];
    const handles = await scheduler.enqueueMany(
      Big,
      keys.map((key) => ({ payload: { key, text: 'x'.repeat(50_000) } })),
    );
    expect(await allEnded(handles)).toEqual(keys.map(() => 50_000));
  });
});
