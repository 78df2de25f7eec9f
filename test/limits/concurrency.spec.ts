import { describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, RatchetBuckets, RatchetLimits, UnrecoverableError } from 'nestjs-ratchet';
import { HandlerApps } from '../support/handler-app.js';
import { itWithTransactions } from '../support/test-store.js';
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

describe('concurrency for the whole cluster', () => {
  it('never runs more than the limit, on three nodes with slots for many more', async () => {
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

  it('runs one job of a key at a time and in order, through retries and snoozes, whatever their priorities', async () => {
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

  it('keeps the order of one call whose jobs have business keys, or none', async () => {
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

  it('lets others pass a job that waits for its retry, with ordered: false', async () => {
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

  it('lets a delayed job join its line when it is due, not before', async () => {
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
    'goes on after a %s of the head that waits for its retry',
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

  describe('behind a job that has failed for good', () => {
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

    it('the line goes on', async () => {
      const { seen, rest } = await failedHead('continue');
      await allEnded(rest);
      expect(seen.of('a')).toEqual(['a0', 'a1', 'a2']);
    });

    it("it stands with onFailure: 'hold', and after a redrive that job is first again", async () => {
      const { scheduler, seen, head, rest } = await failedHead('hold');
      expect(seen.of('a')).toEqual(['a0']);
      await scheduler.redrive(head.id);
      await allEnded(rest);
      expect(seen.of('a')).toEqual(['a0', 'a0', 'a1', 'a2']);
    });

    it('or it goes on without that job, once it is unblocked', async () => {
      const { app, seen, rest } = await failedHead('hold');
      expect(await app.get(RatchetLimits).unblock('charge', 'a')).toBe(true);
      await allEnded(rest);
      expect(seen.of('a')).toEqual(['a0', 'a1', 'a2']);
    });
  });

  it("stands behind a paused job with onFailure: 'hold'", async () => {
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

  it('holds several limits together, and one key cannot sit on the shared turns', async () => {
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

  it('keeps one line for a key across jobs, lanes and nodes', async () => {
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

  it('gives no turn to a job whose lane is paused, or that nobody can run', async () => {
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

  it('goes by priority among the heads of the keys, and between jobs with limits and without', async () => {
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

  it('lifts a head that has waited long above one of a higher priority', async () => {
    const Charge = defineJob<Work>('charge', { concurrency: ONE_A_KEY });
    const seen = new Witness();
    const { scheduler } = await apps.boot({}, { worker: false });
    const young = await scheduler.enqueue(Charge, { key: 'y', no: 0 }, { priority: 'high' });
    const old = await scheduler.enqueue(
      Charge,
      { key: 'o', no: 0 },
      { priority: 'low', runAt: new Date(Date.now() - 3_600_000) },
    );
    await apps.boot({ charge: [Charge, seen.handler()] }, { concurrency: 1 });
    await allEnded([young, old]);
    expect(seen.started).toEqual(['o0', 'y0']);
  });

  it('takes a limitKey instead of the key function, and without one divides the limit of the job by it', async () => {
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
    'is held up by no transaction that has enqueued under the same key, and never starts what is rolled back',
    async () => {
      const Charge = defineJob<Work>('charge', { concurrency: ONE_A_KEY });
      const seen = new Witness();
      const { scheduler } = await apps.boot({ charge: [Charge, seen.handler()] });
      const data = await apps.testStore.appData();
      const [kept, undone] = [await data.begin(), await data.begin()];
      const late = await scheduler.enqueue(Charge, { key: 'a', no: 0 }, { transaction: kept.handle });
      await scheduler.enqueue(Charge, { key: 'a', no: 1 }, { transaction: undone.handle });
      await (await scheduler.enqueue(Charge, { key: 'a', no: 2 })).result();
      await Promise.all([undone.rollback(), kept.commit()]);
      await late.result();
      expect(seen.started).toEqual(['a2', 'a0']);
    },
  );

  it('hands large payloads and odd keys through', async () => {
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
