/**
 * Cases of `describeStoreContract` for `admit`, which claims jobs that have limits. They check which jobs start and
 * which wait under a concurrency limit, a limit by key, an ordered key or a rate limit.
 */
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import type { NewJob } from '../../../../store/jobs/new-job.js';
import { keyOf } from '../jobs/bench.js';
import { type Cases, HOUR_MS, idsOf, isAbout, JOB_NAME, LANE, MINUTE_MS } from '../scene.js';
import { openWait, PAID, paid, suspendAtWait } from '../steps/helpers.js';
import { LIMIT, Limited } from './helpers.js';

const SUCCEEDED = { outcome: 'succeeded' } as const;
const FAILED = { outcome: 'failed', error: 'no' } as const;

export function describeConcurrency({ it, expect }: Cases): void {
  it('a job with limits is claimed by admit and not by exchange, and comes with its permits and its payload', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    const payload = { text: 'x'.repeat(5_000) };
    const [id] = await limited.insert(1, 'a', { limitKey: 'a', payload: JSON.stringify(payload) });
    expect(await scene.node.claim()).toEqual([]);
    const job = await limited.admitOne();
    const { turns: permits } = limited.permits('a');
    expect(job).toMatchObject({ id, started: true, executions: 1, payload, permits, limitKey: 'a' });
    expect((await scene.node.settle(job, SUCCEEDED)).recorded).toEqual([id]);
    const { nextDueInMs, pendingInMs, ...answer } = await limited.admit();
    expect(answer).toMatchObject({
      owned: true,
      completing: false,
      paused: false,
      claimed: [],
      counted: false,
    });
    expect([nextDueInMs, pendingInMs]).toEqual([undefined, undefined]);
  });

  it('admit starts the oldest jobs up to the concurrency, and no more than it is asked for', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 3 });
    const ids = await limited.insert(5);
    expect((await limited.admit({ want: 0 })).claimed).toEqual([]);
    expect(idsOf((await limited.admit({ want: 1 })).claimed)).toEqual(ids.slice(0, 1));
    expect(await limited.admitIds()).toEqual(ids.slice(1, 3));
    const waitingFor = { reason: 'limit', limit: LIMIT, cause: 'concurrency', behind: ids.slice(0, 3) };
    expect(await scene.jobs.get(ids[3] ?? '')).toMatchObject({ status: 'waiting', waitingFor });
  });

  it('simultaneous admissions of several nodes never exceed the concurrency, and start each job once', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 3 });
    const scenes = [scene, await scene.peer(), await scene.peer()];
    const ids = await limited.insert(15);
    const started: string[] = [];
    for (let round = 0; round < 5; round += 1) {
      const admitted = await Promise.all(scenes.map((each) => limited.on(each).admitAll({ want: 2 })));
      expect(admitted.flat().length).toBe(3);
      started.push(...idsOf(admitted.flat()));
      for (const [index, { node }] of scenes.entries())
        for (const job of admitted[index] ?? []) await node.settle(job, SUCCEEDED);
    }
    expect(started.sort()).toEqual(ids);
  });

  it('a permit is freed when its job succeeds, fails, is retried, is snoozed or is canceled', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const { node, jobs } = scene;
    const ends: ((job: ClaimedJob) => Promise<unknown>)[] = [
      (job) => node.settle(job, SUCCEEDED),
      (job) => node.settle(job, FAILED),
      (job) => node.settle(job, { outcome: 'retried', error: 'no', delayMs: HOUR_MS }),
      (job) => node.settle(job, { outcome: 'snoozed', delayMs: HOUR_MS }),
      async ({ id }) => expect(await jobs.cancel(id)).toMatchObject({ limited: true }),
    ];
    const ids = await limited.insert(ends.length + 1);
    for (const end of ends) await end(await limited.admitOne());
    expect(await limited.admitIds()).toEqual(ids.slice(-1));
  });

  it('hasWaitingJobs finds a due job in any lane that needs the permit, also before an admission has seen the job', async (scene) => {
    const limited = await Limited.declare(scene, { name: 'all' }, { concurrency: 1, isKeyed: true });
    const waitsFor = (key: string) => scene.limits.hasWaitingJobs([{ limit: LIMIT, key }]);
    await limited.insert(1, 'a');
    await limited.admitOne();
    expect(await waitsFor('a')).toBe(false);
    await limited.insert(1, 'a', { lane: 'other' });
    expect([await waitsFor('a'), await waitsFor('b')]).toEqual([true, false]);
    await limited.admitAll();
    expect([await waitsFor('a'), await waitsFor('b')]).toEqual([true, false]);
    await limited.insert(150, 'a');
    await limited.insert(1, 'c');
    expect(await waitsFor('c')).toBe(true);
  });

  it('hasWaitingJobs finds the next job of an ordered key, even if that job is not due', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true, order: 'kept' });
    const waitsFor = (key: string) => scene.limits.hasWaitingJobs([{ limit: LIMIT, key }]);
    for (const key of ['a', 'b']) await limited.insert(1, key);
    await limited.insert(1, 'a', { lane: 'other', delayMs: HOUR_MS });
    await limited.admitAll();
    expect([await waitsFor('a'), await waitsFor('b')]).toEqual([true, false]);
  });

  it('a job that is rescued or redriven waits for its limits again', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const ids = await limited.insert(1);
    await limited.admitOne();
    await scene.node.crash();
    const peer = await scene.peer();
    expect(await peer.node.claim()).toEqual([]);
    const job = await limited.on(peer).admitOne();
    await peer.node.settle(job, FAILED);
    await peer.jobs.redrive(job.id);
    expect(await peer.node.claim()).toEqual([]);
    expect(await limited.on(peer).admitIds()).toEqual(ids);
  });

  it('a concurrency limit by key applies to each key separately', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 2, isKeyed: true });
    const [a, b] = [await limited.insert(3, 'a'), await limited.insert(3, `A.$"\t\u{1F427}`)];
    expect(await limited.admitIds()).toEqual([...a.slice(0, 2), ...b.slice(0, 2)]);
  });

  it('unordered jobs of one key share its only permit, even if their priorities differ', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    await limited.insert(1, 'a', { priority: 2 });
    const urgent = await limited.insert(1, 'a', { priority: 3 });
    expect(await limited.admitIds()).toEqual(urgent);
  });

  for (const order of ['none', 'kept'] as const)
    it(`a key with a long ${order === 'none' ? 'unordered' : 'ordered'} queue does not starve the other keys`, async (scene) => {
      const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true, order });
      await limited.insert(20, 'busy');
      const [quiet] = await limited.insert(1, 'quiet');
      const started: string[] = [];
      for (let round = 0; round < 2; round += 1) {
        scene.travel(MINUTE_MS);
        const { claimed } = await limited.admit({ want: 1 });
        for (const job of claimed) await scene.node.settle(job, SUCCEEDED);
        started.push(...idsOf(claimed));
      }
      expect(started[1]).toBe(quiet);
    });

  it('a job under two limits takes either both permits or neither', async (scene) => {
    const perUser = { name: 'user', concurrency: 1, isKeyed: true };
    const limited = await Limited.declare(scene, perUser, { concurrency: 2 });
    const [a, b] = [await limited.insert(2, 'a'), await limited.insert(1, 'b')];
    await limited.insert(1, 'c');
    expect(await limited.admitIds()).toEqual([a[0], b[0]]);
    expect(await scene.limits.keys('user', { maxKeys: 1, key: 'c' })).toMatchObject([
      { running: 0, waiting: 1 },
    ]);
  });

  it('admit does not enforce a limit that is missing from the request', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const ids = await limited.insert(3);
    expect(await limited.admitIds({ limits: [] })).toEqual(ids);
  });

  it('admit starts jobs by priority, and skips jobs that are not due, are in another lane or have no handler', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 10 });
    for (const overrides of [{ lane: 'other' }, { name: 'other' }, { version: 2 }])
      await limited.insert(1, '', overrides);
    const delayed = await limited.insert(1, '', { delayMs: HOUR_MS });
    const [low, high] = [
      await limited.insert(1, '', { priority: 1 }),
      await limited.insert(1, '', { priority: 3 }),
    ];
    expect(idsOf(await limited.admitAll({ want: 1 }))).toEqual([...high, ...low]);
    const { nextDueInMs = Infinity } = await limited.admit();
    expect(nextDueInMs <= HOUR_MS).toBe(true);
    scene.travel(HOUR_MS);
    expect(await limited.admitIds()).toEqual(delayed);
  });

  it('admit with "only" claims just the listed jobs', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    await limited.insert(1, 'a');
    const only = await limited.insert(1, 'b');
    expect(await limited.admitIds({ only })).toEqual(only);
  });

  it('admit leaves a slot free for a more urgent job without limits, unless "alone" is set', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 5 });
    const ids = await limited.insert(1);
    await scene.node.inserted({ priority: 4 });
    const { claimed, pendingInMs = Infinity } = await limited.admit({ want: 1 });
    expect([claimed, pendingInMs <= 0]).toEqual([[], true]);
    expect(await limited.admitIds({ want: 1, alone: true })).toEqual(ids);
  });

  it('admit claims nothing for a bucket that is completing or deleted', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    await limited.insert(1);
    const { nodes } = scene.connection;
    await nodes.setBucketStatus(scene.node.bucket, 'active', 'completing');
    expect(await limited.admit()).toMatchObject({ owned: true, completing: true, claimed: [] });
    await nodes.setBucketStatus(scene.node.bucket, 'completing', 'ready_to_delete');
    expect(await limited.admit()).toMatchObject({ owned: false, claimed: [] });
  });

  it('admit claims nothing in a paused lane', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    await limited.insert(1);
    await scene.connection.buckets.pauseLane(LANE);
    expect(await limited.admit()).toMatchObject({ owned: true, paused: true, claimed: [] });
  });

  it('admit claims ahead under a limit by key, but not under a shared limit', async (scene) => {
    const keyed = await Limited.declare(scene, { name: 'user', concurrency: 1, isKeyed: true });
    for (const key of ['a', 'b']) await keyed.insert(2, key);
    const { claimed } = await keyed.admit({ want: 1, wantAhead: 5 });
    expect(claimed.map(({ started }) => started).sort()).toEqual([false, true]);
    await scene.jobs.control({ kind: 'cancel' }, {});
    const shared = await Limited.declare(scene, { concurrency: 5 });
    await shared.insert(3);
    expect((await shared.admit({ want: 1, wantAhead: 5 })).claimed).toMatchObject([{ started: true }]);
  });

  it('insert reports replacedLimited only if the replaced job had limits', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    // A store may insert a single job in another way than several jobs, so both are checked.
    for (const businessKeys of [['alone'], ['first', 'second']]) {
      const replace = (overrides: Partial<NewJob> = {}) =>
        scene.jobs.insert(
          businessKeys.map((businessKey) =>
            scene.node.job({ businessKey, onConflict: 'replace', ...overrides }),
          ),
        );
      const withLimits = { limits: limited.permits() };
      const results = [
        await replace(withLimits),
        await replace(),
        await replace(),
        await replace(withLimits),
      ];
      const flags = results.map((inserted) =>
        inserted.map((one) => one.outcome === 'created' && [one.replaced !== undefined, one.replacedLimited]),
      );
      expect(flags).toEqual([
        businessKeys.map(() => [false, undefined]),
        businessKeys.map(() => [true, true]),
        businessKeys.map(() => [true, undefined]),
        businessKeys.map(() => [true, undefined]),
      ]);
    }
  });

  it('a job that is released with limits counts no execution, and can then be claimed only by admit', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const job = await scene.node.claimOne();
    const limits = { ...limited.permits(), name: JOB_NAME, version: 1, lane: LANE, priority: job.priority };
    await scene.node.settle(job, { outcome: 'released', limits });
    expect(await scene.node.claim()).toEqual([]);
    expect(await limited.admitOne()).toMatchObject({ id: job.id, executions: 1 });
  });

  it('admit claims a job that has crashed twice only with "suspect", and only one at a time', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 5 });
    await limited.insert(2);
    for (const id of ['one', 'two']) {
      const crashing = await scene.peer({ id });
      await limited.on(crashing).admitAll();
      await crashing.node.crash();
    }
    scene.travel(MINUTE_MS);
    expect(await limited.admitIds({ suspect: false })).toEqual([]);
    scene.travel(MINUTE_MS);
    expect((await limited.admit()).claimed.length).toBe(1);
  });

  it('admit leaves the last permit to a more urgent job that only another node can run', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const [own, rival] = [await scene.peer({ graceMs: HOUR_MS }), await scene.peer({ graceMs: HOUR_MS })];
    const urgent = { bucket: await rival.connection.nodes.openBucket(rival.node.ref, 'urgent') };
    await limited.insert(2);
    const running = await limited.on(own).admitOne();
    const ids = await limited.insert(1, '', { lane: 'urgent', priority: 4 });
    await limited.on(rival).admit(urgent);
    await own.node.settle(running, { outcome: 'succeeded' });
    expect((await limited.on(own).admit()).claimed).toEqual([]);
    expect(await limited.on(rival).admitIds(urgent)).toEqual(ids);
  });

  it('admit leaves two permits to two equal nodes that have one free slot each', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 3 });
    const own = await scene.peer({ graceMs: HOUR_MS });
    const ownIds = await limited.insert(5);
    const { claimed } = await limited.on(own).admit({ want: 3 });
    await limited.insert(2, '', { lane: 'urgent', priority: 4 });
    for (let count = 0; count < 2; count += 1) {
      const rival = await scene.peer({ graceMs: HOUR_MS });
      const bucket = await rival.connection.nodes.openBucket(rival.node.ref, 'urgent');
      await limited.on(rival).admit({ bucket, want: 1 });
    }
    for (const job of claimed) await own.node.settle(job, { outcome: 'succeeded' });
    expect(await limited.on(own).admitIds()).toEqual([ownIds[3]]);
  });
}

export function describeOrder({ it, expect }: Cases): void {
  const ORDERED = { concurrency: 1, isKeyed: true, order: 'kept' } as const;
  const HELD = { ...ORDERED, order: 'held' } as const;

  it('the jobs of an ordered key start in enqueue order, regardless of priority', async (scene) => {
    const limited = await Limited.declare(scene, ORDERED);
    const ids: string[] = [];
    for (const priority of [0, 4, 2] as const) ids.push(...(await limited.insert(1, 'a', { priority })));
    for (const id of ids) {
      const job = await limited.admitOne();
      expect(job.id).toBe(id);
      await scene.node.settle(job, SUCCEEDED);
    }
  });

  it('an ordered job keeps its position in the key queue while it waits for its retry', async (scene) => {
    const limited = await Limited.declare(scene, ORDERED);
    const [first, second = ''] = await limited.insert(2, 'a');
    await scene.node.settle(await limited.admitOne(), { outcome: 'retried', error: 'no', delayMs: HOUR_MS });
    expect(await limited.admitIds()).toEqual([]);
    expect((await scene.jobs.get(second))?.waitingFor).toMatchObject({
      cause: 'order',
      key: 'a',
      behind: [first],
    });
    scene.travel(HOUR_MS);
    expect(await limited.admitIds()).toEqual([first]);
  });

  it('with the order "kept", a failed or paused job does not block the next job of its key', async (scene) => {
    const limited = await Limited.declare(scene, ORDERED);
    const ids = await limited.insert(3, 'a');
    await scene.node.settle(await limited.admitOne(), FAILED);
    await scene.jobs.control({ kind: 'pause' }, { ids: ids.slice(1, 2) });
    expect(await limited.admitIds()).toEqual(ids.slice(2));
  });

  it('with the order "held", a failed job blocks its key until it is redriven, and then goes first', async (scene) => {
    const limited = await Limited.declare(scene, HELD);
    const [first = '', second = ''] = await limited.insert(2, 'a');
    await scene.node.settle(await limited.admitOne(), FAILED);
    const other = await limited.insert(1, 'b');
    expect(await limited.admitIds()).toEqual(other);
    expect((await scene.jobs.get(second))?.waitingFor).toMatchObject({ cause: 'blocked', behind: [first] });
    expect(await scene.limits.keys(LIMIT, { maxKeys: 1, key: 'a' })).toMatchObject([{ heldBy: first }]);
    await scene.jobs.redrive(first);
    expect(await limited.admitIds()).toEqual([first]);
  });

  it('with the order "held", a paused job blocks its key until it is resumed', async (scene) => {
    const limited = await Limited.declare(scene, HELD);
    const ids = (await limited.insert(2, 'a')).slice(0, 1);
    await scene.jobs.control({ kind: 'pause' }, { ids });
    expect(await limited.admitIds()).toEqual([]);
    await scene.jobs.control({ kind: 'resume' }, { ids });
    expect(await limited.admitIds()).toEqual(ids);
  });

  it('unblock lets the jobs behind a failed job start, and returns whether the key was blocked', async (scene) => {
    const limited = await Limited.declare(scene, HELD);
    const ids = await limited.insert(2, 'a');
    await scene.node.settle(await limited.admitOne(), FAILED);
    expect(await limited.admitIds()).toEqual([]);
    const unblock = (key: string) => scene.limits.change(LIMIT, { kind: 'unblock', key });
    expect([await unblock('b'), await unblock('a'), await unblock('a')]).toEqual([false, true, false]);
    expect(await limited.admitIds()).toEqual(ids.slice(1));
  });

  it('an ordered job keeps its position in the key queue during a wait, and runs first when it is woken', async (scene) => {
    const limited = await Limited.declare(scene, ORDERED);
    await limited.insert(2, 'a');
    const job = await limited.admitOne();
    await openWait(scene, job, [PAID]);
    await suspendAtWait(scene, job);
    expect(await limited.admitIds()).toEqual([]);
    await scene.steps.signal(paid());
    await scene.steps.wake();
    expect(await limited.admitIds()).toEqual([job.id]);
  });

  it('an unordered job frees its permit during a wait, and runs before the backlog when it is woken', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    await limited.insert(5);
    const job = await limited.admitOne();
    await openWait(scene, job, [PAID]);
    await suspendAtWait(scene, job);
    const next = await limited.admitOne();
    await scene.steps.signal(paid());
    await scene.steps.wake();
    expect(await limited.admitIds()).toEqual([]);
    await scene.node.settle(next, SUCCEEDED);
    expect(await limited.admitIds()).toEqual([job.id]);
  });

  it('a job that sleeps in a loop does not starve the backlog of its limit', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const [looping, next] = await limited.insert(2);
    let job = await limited.admitOne();
    // The first sleep stays open here. If it ended in the millisecond of the insert, the older id would win every round.
    scene.travel(MINUTE_MS);
    for (let no = 1; job.id === looping && no < 100; no += 1) {
      await openWait(scene, job, [{ branch: 'time', delayMs: 0 }], `sleep ${no}`, no);
      await suspendAtWait(scene, job);
      scene.travel(MINUTE_MS);
      job = await limited.admitOne();
    }
    expect(job.id).toBe(next);
  });
}

export function describeRates({ it, expect }: Cases): void {
  const rateLimit = { max: 2, durationMs: HOUR_MS };

  it('admit starts at most "max" jobs in a rate window, even if they have ended, and reports when the next job can start', async (scene) => {
    const limited = await Limited.declare(scene, { rateLimit });
    const ids = await limited.insert(5);
    const { claimed, counted } = await limited.admit();
    expect([idsOf(claimed), counted]).toEqual([ids.slice(0, 2), true]);
    await scene.node.exchange({ settle: claimed.map((job) => ({ ...keyOf(job), ...SUCCEEDED })) });
    expect(await limited.admitIds()).toEqual([]);
    expect(isAbout((await limited.admit()).nextDueInMs, HOUR_MS)).toBe(true);
    expect(await scene.isIn((await scene.limits.list(LIMIT))[0]?.nextFreeAt, HOUR_MS)).toBe(true);
    expect((await scene.jobs.get(ids[2] ?? ''))?.waitingFor).toMatchObject({ cause: 'rate' });
    scene.travel(HOUR_MS + MINUTE_MS);
    expect(await limited.admitIds()).toEqual(ids.slice(2, 4));
  });

  it('the window of a rate limit slides, so each start counts for durationMs from its own time', async (scene) => {
    const limited = await Limited.declare(scene, { rateLimit });
    await limited.insert(1);
    await limited.admitOne();
    scene.travel(40 * MINUTE_MS);
    const ids = await limited.insert(4);
    const admittedAfter = (minutes: number): Promise<string[]> => {
      scene.travel(minutes * MINUTE_MS);
      return limited.admitIds();
    };
    const admitted = [
      await admittedAfter(0),
      await admittedAfter(25),
      await admittedAfter(25),
      await admittedAfter(15),
    ];
    expect(admitted).toEqual([[ids[0]], [ids[1]], [], [ids[2]]]);
  });

  it('a retry counts as a start against a rate limit', async (scene) => {
    const limited = await Limited.declare(scene, { rateLimit });
    await limited.insert(1);
    for (let start = 0; start < rateLimit.max; start += 1)
      await scene.node.settle(await limited.admitOne(), { outcome: 'retried', error: 'no', delayMs: 0 });
    expect(await limited.admitIds()).toEqual([]);
  });

  it('a rate limit by key applies to each key separately', async (scene) => {
    const limited = await Limited.declare(scene, { rateLimit, isKeyed: true });
    const [a, b] = [await limited.insert(3, 'a'), await limited.insert(3, 'b')];
    expect(await limited.admitIds()).toEqual([...a.slice(0, 2), ...b.slice(0, 2)]);
  });

  it('a start counts against its rateKey when that differs from the concurrency key', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, rateLimit, isKeyed: true });
    for (const key of ['a', 'b', 'c'])
      await limited.insert(1, key, {
        limits: { turns: [{ limit: LIMIT, key, rateKey: 'tenant' }], order: 'none' },
      });
    expect((await limited.admitAll()).length).toBe(rateLimit.max);
  });

  it('simultaneous admissions of several nodes never exceed the rate', async (scene) => {
    const limited = await Limited.declare(scene, { rateLimit: { max: 5, durationMs: HOUR_MS } });
    const scenes = [scene, await scene.peer(), await scene.peer()];
    await limited.insert(20);
    const admitted = await Promise.all(scenes.map((each) => limited.on(each).admitAll({ want: 2 })));
    expect(admitted.flat().length).toBe(5);
  });
}
