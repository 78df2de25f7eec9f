/**
 * Cases of `describeStoreContract` for the `testing` part of a store, which `manualRatchet` uses to prepare for a test
 * and to clean up afterwards.
 */
import { uuidv7 } from 'uuidv7';
import { keyOf } from './jobs/bench.js';
import { LIMIT, Limited } from './limits/helpers.js';
import { type Cases, DAY_MS, HOUR_MS, idsOf, type Scene } from './scene.js';
import { newBatch, openWait, PAID, paid, signalsOf } from './steps/helpers.js';
import { required } from './subject.js';

export function describeTestSupport({ it, itWith, expect }: Cases): void {
  itWith('testing.prepare')(
    'an outcome is recorded far in the future after prepare',
    async ({ connection, node, travel }) => {
      travel(400 * DAY_MS);
      await connection.testing.prepare?.();
      const job = await node.claimOne();
      expect((await node.settle(job, { outcome: 'succeeded' })).recorded).toEqual([job.id]);
    },
  );

  it('erase deletes the given jobs with their descendants and keys, or all jobs', async ({
    connection,
    node,
    jobs,
  }) => {
    const idempotencyKey = { key: 'once', expiresInMs: DAY_MS };
    const parent = await node.claimOne({ idempotencyKey });
    await node.inserted({ parent: keyOf(parent) });
    await node.settle(parent, { outcome: 'failed', error: 'no' });
    const other = await node.inserted();
    await connection.testing.erase({ jobIds: [parent.id] });
    expect(idsOf((await jobs.find({}, { limit: 10 })).jobs)).toEqual([other.id]);
    expect(await jobs.insert([node.job({ idempotencyKey })])).toMatchObject([{ outcome: 'created' }]);
    await connection.testing.erase('all');
    expect(await jobs.count({})).toBe(0);
  });

  it('erase deletes the given signals and batches', async (scene) => {
    const job = await scene.node.claimOne();
    await openWait(scene, job, [PAID]);
    const { name, key, id } = paid();
    for (const signal of [paid({ id }), paid()]) await scene.steps.signal(signal);
    const batch = await scene.steps.openBatch(newBatch());
    await scene.connection.testing.erase({ signals: [{ name, key, id }], batchIds: [batch.id] });
    expect([(await signalsOf(scene, job)).length, await scene.steps.batch(batch.id)]).toEqual([1, undefined]);
  });

  it('erase deletes the counted starts and the holds of the given limit keys', async (scene) => {
    const limited = await Limited.declare(scene, {
      rateLimit: { max: 1, durationMs: DAY_MS },
      isKeyed: true,
    });
    const a = await limited.insert(2, 'a');
    await limited.insert(2, 'b');
    await limited.admitAll();
    await scene.limits.hold(LIMIT, 'a', DAY_MS);
    await scene.connection.testing.erase({ limitKeys: [{ limit: LIMIT, key: 'a' }] });
    expect(await limited.admitIds()).toEqual(a.slice(1));
  });

  it('keepPermits holds the permit of an ended claim until it is released', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const ids = await limited.insert(2);
    const job = await limited.admitOne();
    await scene.jobs.cancel(job.id);
    await scene.connection.testing.keepPermits(job, scene.node.bucket.id, HOUR_MS);
    expect(await limited.admitIds()).toEqual([]);
    await scene.limits.releasePermits([keyOf(job)]);
    expect(await limited.admitIds()).toEqual(ids.slice(1));
  });

  it('rewindSignals moves a signal that was sent in the future to the present', async (scene) => {
    const { name, key, id } = paid();
    scene.travel(DAY_MS);
    await scene.steps.signal(paid({ id }));
    await scene.connection.testing.rewindSignals([{ name, key, id }]);
    scene.travel(HOUR_MS - DAY_MS);
    const foundWith = async (sinceMs: number): Promise<number> => {
      const job = await scene.node.claimOne();
      await openWait(scene, job, [{ ...PAID, sinceMs }]);
      return (await signalsOf(scene, job)).length;
    };
    expect([await foundWith(HOUR_MS / 2), await foundWith(2 * HOUR_MS)]).toEqual([0, 1]);
  });

  it('holdSchedules returns the other live node that already holds one of the schedules', async (scene) => {
    const hold = ({ connection, node }: Scene, ids: string[]) =>
      connection.testing.holdSchedules(node.ref, ids);
    const peer = await scene.peer();
    expect(await hold(scene, ['a'])).toBe(undefined);
    expect(await hold(peer, ['b', 'a'])).toEqual({ nodeId: scene.node.ref.id, scheduleId: 'a' });
    await hold(scene, []);
    expect(await hold(peer, ['b', 'a'])).toBe(undefined);
  });

  it('rewindSchedules reverts an occurrence that was fired in the future, and deletes its job', async (scene) => {
    const schedules = scene.connection.schedules;
    const { id, revision, nextAt: planned } = await scene.addSchedule('hourly', HOUR_MS);
    const nextAt = required(planned, 'a due time');
    scene.travel(HOUR_MS);
    const runs = [{ at: nextAt, jobId: uuidv7(), delayMs: 0, missed: 0, ifBusy: 'run' } as const];
    await schedules.fire([
      { id, revision, nextAt, advanceTo: new Date(Number(nextAt) + HOUR_MS), runs, missed: [] },
    ]);
    expect(await scene.jobs.count({})).toBe(1);
    scene.travel(-HOUR_MS);
    await scene.connection.testing.rewindSchedules([{ id, nextAt }], []);
    const [row] = (await schedules.byIds([id])).schedules;
    expect([row?.nextAt, row?.lastAt, await scene.jobs.count({})]).toEqual([nextAt, undefined, 0]);
    expect(await schedules.occurrences({ scheduleId: id, limit: 10 })).toEqual([]);
  });
}
