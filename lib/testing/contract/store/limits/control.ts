/**
 * Cases of `describeStoreContract` for changing limits at run time and for listing limits. They also cover jobs that
 * keep counting against a limit after a timeout or cancel, because their handler is still running.
 */
import { keyOf } from '../jobs/bench.js';
import { type Cases, DAY_MS, HOUR_MS, idsOf, JOB_NAME, LANE, MINUTE_MS } from '../scene.js';
import { LIMIT, Limited, limitOf } from './helpers.js';

export function describeChanges({ it, expect }: Cases): void {
  it('a hold on a key stops only that key, until the hold expires', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    const [a, b] = [await limited.insert(1, 'a'), await limited.insert(1, 'b')];
    await scene.limits.hold(LIMIT, 'a', HOUR_MS);
    expect(await limited.admitIds()).toEqual(b);
    expect((await scene.jobs.get(a[0] ?? ''))?.waitingFor).toMatchObject({ cause: 'hold', key: 'a' });
    expect(
      await scene.isIn((await scene.limits.keys(LIMIT, { maxKeys: 1, key: 'a' }))[0]?.heldUntil, HOUR_MS),
    ).toBe(true);
    scene.travel(HOUR_MS);
    expect(await limited.admitIds()).toEqual(a);
  });

  it('a hold on the empty key stops all keys, and a later, shorter hold does not end it early', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    const ids = await limited.insert(1, 'a');
    for (const forMs of [MINUTE_MS, HOUR_MS, MINUTE_MS]) await scene.limits.hold(LIMIT, '', forMs);
    expect(await scene.isIn((await scene.limits.list(LIMIT))[0]?.heldUntil, HOUR_MS)).toBe(true);
    scene.travel(HOUR_MS / 2);
    expect(await limited.admitIds()).toEqual([]);
    scene.travel(HOUR_MS / 2);
    expect(await limited.admitIds()).toEqual(ids);
  });

  it('resume with a key ends the hold on that key, and resume without a key ends all holds', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    const [a, b] = [await limited.insert(1, 'a'), await limited.insert(1, 'b')];
    for (const key of ['a', 'b']) await scene.limits.hold(LIMIT, key, HOUR_MS);
    expect(await limited.admitIds()).toEqual([]);
    const resume = (key?: string) => scene.limits.change(LIMIT, { kind: 'resume', key });
    expect([await resume('a'), await resume('a'), await limited.admitIds()]).toEqual([true, false, a]);
    expect([await resume(), await resume(), await limited.admitIds()]).toEqual([true, false, b]);
  });

  it('a paused limit admits nothing on any node until it is resumed', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const ids = await limited.insert(1);
    const { limits } = await scene.peer();
    const change = (kind: 'pause' | 'resume') => limits.change(LIMIT, { kind });
    expect([await change('pause'), await change('pause'), await limited.admitIds()]).toEqual([
      true,
      false,
      [],
    ]);
    expect(await scene.isIn((await limits.list(LIMIT))[0]?.pausedAt, 0)).toBe(true);
    expect((await scene.jobs.get(ids[0] ?? ''))?.waitingFor).toMatchObject({ cause: 'paused' });
    expect([await change('resume'), await change('resume'), await limited.admitIds()]).toEqual([
      true,
      false,
      ids,
    ]);
  });

  it('a concurrency set at run time overrides the declared value until it is cleared, even after a new declare', async (scene) => {
    const { limits } = scene;
    const limited = await Limited.declare(scene, { concurrency: 3 });
    const ids = await limited.insert(4);
    const set = () => limits.change(LIMIT, { kind: 'set', numbers: { concurrency: 1 } });
    expect([await set(), await set()]).toEqual([true, false]);
    await Limited.declare(scene, { concurrency: 3 });
    expect(await limits.list()).toMatchObject([
      { concurrency: 1, declared: { concurrency: 3 }, changed: { concurrency: 1 } },
    ]);
    expect(await limited.admitIds()).toEqual(ids.slice(0, 1));
    const clear = () => limits.change(LIMIT, { kind: 'clear' });
    expect([await clear(), await clear(), (await limits.list())[0]?.changed]).toEqual([
      true,
      false,
      undefined,
    ]);
    expect(await limited.admitIds()).toEqual(ids.slice(1, 3));
  });

  it('after the concurrency is lowered, no job is admitted until fewer jobs run than the new value', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 3 });
    await limited.insert(5);
    const running = await limited.admitAll();
    await scene.limits.change(LIMIT, { kind: 'set', numbers: { concurrency: 2 } });
    const admitted: number[] = [];
    for (const job of running.slice(0, 2)) {
      await scene.node.settle(job, { outcome: 'succeeded' });
      admitted.push((await limited.admitAll()).length);
    }
    expect(admitted).toEqual([0, 1]);
  });

  it('set can add a rate to a limit, and a later set of the concurrency keeps that rate', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 5 });
    await limited.insert(5);
    const rateLimit = { max: 2, durationMs: HOUR_MS };
    await scene.limits.change(LIMIT, { kind: 'set', numbers: { rateLimit } });
    await scene.limits.change(LIMIT, { kind: 'set', numbers: { concurrency: 4 } });
    expect((await scene.limits.list())[0]?.changed).toEqual({ concurrency: 4, rateLimit });
    expect((await limited.admitAll()).length).toBe(2);
  });
}

export function describeKeptPermits({ it, expect }: Cases): void {
  const TIMED_OUT = { outcome: 'failed', error: 'timeout', keepPermitsMs: HOUR_MS } as const;

  it('an outcome with keepPermitsMs keeps the permit until releasePermits is called for the same claim', async (scene) => {
    const { limits } = scene;
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const ids = await limited.insert(2);
    const job = keyOf(await limited.admitOne());
    await scene.node.settle(job, TIMED_OUT);
    expect(await limits.releasePermits([{ id: job.id, claimSeq: `${job.claimSeq}0` }])).toBe(false);
    expect(await limited.admitIds()).toEqual([]);
    expect(await limits.list()).toMatchObject([{ running: 1, waiting: 1 }]);
    expect((await scene.jobs.get(ids[1] ?? ''))?.waitingFor).toMatchObject({ keptBy: [job.id] });
    expect([await limits.releasePermits([job]), await limits.releasePermits([job])]).toEqual([true, false]);
    expect(await limited.admitIds()).toEqual(ids.slice(1));
  });

  it('a kept permit that is never released expires after keepPermitsMs', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const ids = await limited.insert(2);
    await scene.node.settle(await limited.admitOne(), TIMED_OUT);
    scene.travel(HOUR_MS - MINUTE_MS);
    expect(await limited.admitIds()).toEqual([]);
    scene.travel(MINUTE_MS);
    expect(await limited.admitIds()).toEqual(ids.slice(1));
  });

  it('a kept permit is freed when its node is rescued', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const ids = await limited.insert(2);
    await scene.node.settle(await limited.admitOne(), TIMED_OUT);
    await scene.node.crash();
    expect(await limited.on(await scene.peer()).admitIds()).toEqual(ids.slice(1));
  });

  it('a cancel keeps the permit of a running job whose node has registered a permitGraceMs', async (scene) => {
    const profile = { versions: [1], priorityBoostMs: 0, slots: 1, lanes: [], permitGraceMs: HOUR_MS };
    const peer = await scene.peer({ process: 'one', profile });
    const limited = await Limited.declare(peer, { concurrency: 1 });
    const ids = await limited.insert(2);
    const job = await limited.admitOne();
    await scene.jobs.cancel(job.id);
    expect(await limited.admitIds()).toEqual([]);
    expect(await peer.limits.releasePermits([keyOf(job)])).toBe(true);
    expect(await limited.admitIds()).toEqual(ids.slice(1));
  });
}

export function describeListing({ it, expect }: Cases): void {
  it('names and list return the declared limits sorted by name, with their latest settings', async ({
    limits,
  }) => {
    expect([await limits.names(), await limits.list()]).toEqual([[], []]);
    const rateLimit = { max: 2, durationMs: MINUTE_MS };
    await limits.declare([
      limitOf({ name: 'b', concurrency: 1 }),
      limitOf({ name: 'a', rateLimit, isKeyed: true }),
    ]);
    await limits.declare([limitOf({ name: 'b', concurrency: 7 })]);
    expect(await limits.names()).toEqual(['a', 'b']);
    const idle = { jobs: [JOB_NAME], running: 0, waiting: 0, approximate: false };
    const a = {
      ...idle,
      name: 'a',
      rateLimit,
      declared: { rateLimit },
      keyed: { concurrency: true, rateLimit: true },
    };
    const b = {
      ...idle,
      name: 'b',
      concurrency: 7,
      declared: { concurrency: 7 },
      keyed: { concurrency: false, rateLimit: false },
    };
    expect([await limits.list(), await limits.list('b'), await limits.list('unknown')]).toEqual([
      [a, b],
      [b],
      [],
    ]);
  });

  it('declare keeps the earlier job names of a limit as long as a registered node has their handlers', async ({
    limits,
  }) => {
    const limit = limitOf({ concurrency: 1 });
    const shared = { key: true, rateKey: true };
    for (const name of [JOB_NAME, 'gone', 'new'])
      await limits.declare([{ ...limit, jobs: [{ name, shared }] }]);
    expect(await limits.list()).toMatchObject([{ jobs: [JOB_NAME, 'new'] }]);
  });

  it('declare deletes a limit that no node has declared for 30 days, unless it was changed at run time', async ({
    limits,
    travel,
  }) => {
    await limits.declare(['old', 'paused', 'used'].map((name) => limitOf({ name, concurrency: 1 })));
    await limits.change('paused', { kind: 'pause' });
    travel(30 * DAY_MS);
    await limits.declare([limitOf({ name: 'used', concurrency: 1 })]);
    expect(await limits.names()).toEqual(['paused', 'used']);
  });

  it('list and keys count running and due jobs, and keys returns the busiest key first', async (scene) => {
    const { limits } = scene;
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    for (const [key, count] of Object.entries({ a: 1, b: 3, c: 2 })) await limited.insert(count, key);
    await limited.insert(1, 'c', { delayMs: HOUR_MS });
    await limited.admitAll();
    expect(await limits.list()).toMatchObject([{ running: 3, waiting: 3, approximate: false }]);
    expect(await limits.keys(LIMIT, { maxKeys: 2 })).toEqual([
      { key: 'b', running: 1, waiting: 2, approximate: false },
      { key: 'c', running: 1, waiting: 1, approximate: false },
    ]);
    expect(await limits.keys(LIMIT, { maxKeys: 1, key: 'idle' })).toEqual([
      { key: 'idle', running: 0, waiting: 0, approximate: false },
    ]);
  });

  it('waitingNames returns only the given job names that have jobs waiting for a limit', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    await limited.insert(1);
    await limited.insert(1, '', { name: 'unasked' });
    await scene.node.inserted({ name: 'plain' });
    expect(await scene.limits.waitingNames([JOB_NAME, 'plain', 'unknown'])).toEqual([JOB_NAME]);
  });

  it('startableNames returns the names of the jobs in a lane that wait only for a free slot', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    await limited.insert(2);
    expect([await scene.limits.startableNames(LANE), await scene.limits.startableNames('other')]).toEqual([
      [JOB_NAME],
      [],
    ]);
    await limited.admitOne();
    expect(await scene.limits.startableNames(LANE)).toEqual([]);
  });

  it('the filters limit and limitKey select the jobs under a limit', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    const a = await limited.insert(1, 'a');
    await limited.insert(1, 'b');
    await scene.node.inserted();
    const { jobs } = scene;
    expect([await jobs.count({ limit: LIMIT }), await jobs.count({ limit: 'unknown' })]).toEqual([2, 0]);
    expect(idsOf((await jobs.find({ limit: LIMIT, limitKey: 'a' }, { limit: 10 })).jobs)).toEqual(a);
  });
}
