/**
 * Cases of `describeStoreContract` for claims with `checkAdmission`, which a worker sends instead of calling `admit`
 * first. Such a claim must take no job while a job with limits could start.
 */
import { type Cases, DAY_MS, HOUR_MS, isAbout, JOB_NAME, MINUTE_MS, type Scene } from '../scene.js';
import { LIMIT, Limited } from './helpers.js';

const CLAIMS = { claimed: 1, needsAdmission: false };
const YIELDS = { claimed: 0, needsAdmission: true };

/** Inserts a job without limits, and tries to claim one such job. */
async function claim({ jobs, node }: Scene): Promise<typeof CLAIMS> {
  await jobs.insert([node.job()]);
  const { claimed, nextAdmissionInMs } = await node.exchange({ want: 1, checkAdmission: true });
  return { claimed: claimed.length, needsAdmission: nextAdmissionInMs === 0 };
}

/** Lets a node without a handler for the jobs call `admit`, so that the store has processed all recent changes. */
async function admitElsewhere(scene: Scene, limited: Limited): Promise<void> {
  await limited.on(await scene.peer()).admit({ handlers: [{ name: 'other', version: 1 }] });
}

export function describeAdmissionCheck({ it: itOnFirstNode, expect }: Cases): void {
  // Only workers send such claims, and a worker always has a grace period.
  const it: Cases['it'] = (title, body) =>
    itOnFirstNode(title, async (first) => body(await first.peer({ graceMs: DAY_MS })));

  it('a claim takes nothing while a new job with limits could start', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    expect(await claim(scene)).toEqual(CLAIMS);
    await limited.insert(1, 'a');
    expect(await claim(scene)).toEqual(YIELDS);
    await admitElsewhere(scene, limited);
    expect(await claim(scene)).toEqual(YIELDS);
    await limited.admitOne();
    expect(await claim(scene)).toEqual(CLAIMS);
  });

  it('a claim that expects few jobs also takes nothing while a job with limits could start', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    const request = { want: 1, checkAdmission: true, expectsFew: true, readAll: true };
    await scene.jobs.insert([scene.node.job()]);
    await limited.insert(1);
    expect(await scene.node.exchange(request)).toMatchObject({ claimed: [], nextAdmissionInMs: 0 });
    await limited.admitOne();
    expect((await scene.node.exchange(request)).claimed.length).toBe(1);
  });

  for (const isKeyed of [false, true]) {
    const kind = isKeyed ? 'with keys' : 'without keys';

    it(`a claim ignores the backlog of a full limit ${kind}, but takes nothing once a permit is free`, async (scene) => {
      const limited = await Limited.declare(scene, { concurrency: 1, isKeyed });
      await limited.insert(2, 'a');
      const running = await limited.admitOne();
      expect(await claim(scene)).toEqual(CLAIMS);
      await scene.node.settle(running, { outcome: 'failed', error: 'timeout', keepPermitsMs: HOUR_MS });
      expect(await claim(scene)).toEqual(CLAIMS);
      await scene.limits.releasePermits([running]);
      expect(await claim(scene)).toEqual(YIELDS);
    });

    it(`a claim ignores the backlog of a used-up rate ${kind}, but takes nothing once the rate allows a start`, async (scene) => {
      const limited = await Limited.declare(scene, { rateLimit: { max: 1, durationMs: HOUR_MS }, isKeyed });
      await limited.insert(2, 'a');
      await limited.admitOne();
      expect(await claim(scene)).toEqual(CLAIMS);
      scene.travel(HOUR_MS + MINUTE_MS);
      expect(await claim(scene)).toEqual(YIELDS);
    });
  }

  it('a claim notices that a limit is raised, paused or put on hold at run time', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    await limited.insert(2);
    await limited.admitOne();
    const claimAfter = async (change: Promise<unknown>): Promise<typeof CLAIMS> => {
      await change;
      await admitElsewhere(scene, limited);
      return claim(scene);
    };
    const { limits } = scene;
    expect(await claimAfter(limits.change(LIMIT, { kind: 'set', numbers: { concurrency: 2 } }))).toEqual(
      YIELDS,
    );
    expect(await claimAfter(limits.change(LIMIT, { kind: 'pause' }))).toEqual(CLAIMS);
    expect(await claimAfter(limits.change(LIMIT, { kind: 'resume' }))).toEqual(YIELDS);
    expect(await claimAfter(limits.hold(LIMIT, '', HOUR_MS))).toEqual(CLAIMS);
  });

  it('a claim reports when a delayed job with limits is due, and ignores jobs that the node cannot run', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    await limited.insert(1, 'a', { name: `${JOB_NAME}.unknown` });
    await limited.insert(1, 'b', { delayMs: HOUR_MS });
    await admitElsewhere(scene, limited);
    const { nextAdmissionInMs } = await scene.node.exchange({ want: 1, checkAdmission: true });
    expect(isAbout(nextAdmissionInMs, HOUR_MS)).toBe(true);
  });
}
