/** Cases of `describeStoreContract` for the circuit breakers of limits. */
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import type { BreakerReport, DeclaredBreaker } from '../../../../store/limits/limit-store.js';
import { TRIAL_REPORT_MS } from '../../../../store/rules/breaker.js';
import { type Cases, HOUR_MS, MINUTE_MS, type Scene } from '../scene.js';
import { LIMIT, Limited } from './helpers.js';

const BREAKER: DeclaredBreaker = { failures: 2, windowMs: 10 * MINUTE_MS, holdMs: HOUR_MS, scope: 'all' };

async function report(scene: Scene, job: ClaimedJob, verdict: BreakerReport['verdict'], key = '') {
  const claimedAt = new Date(job.scheduledAt.getTime() + Math.ceil(job.waitedMs));
  const sent = { limit: LIMIT, key, breaker: BREAKER, claim: job, claimedAt, verdict };
  return (await scene.limits.reportToBreakers([sent]))[0]?.change;
}

/** Starts a job, and opens the breaker by reporting failures of that job. The job keeps running. */
async function open(scene: Scene, limited: Limited, key = ''): Promise<ClaimedJob> {
  await limited.insert(1, key);
  const job = await limited.admitOne();
  scene.travel(1_000);
  for (let count = 0; count < BREAKER.failures; count += 1) await report(scene, job, 'failed', key);
  return job;
}

export function describeBreakers({ it, expect }: Cases): void {
  const stateOf = async ({ limits }: Scene) => (await limits.list(LIMIT))[0]?.breaker?.state;

  it('a breaker opens when the failures of all nodes within its window reach the maximum', async (scene) => {
    const limited = await Limited.declare(scene, { breaker: BREAKER });
    await limited.insert(1);
    const job = await limited.admitOne();
    expect([job.isTrial, await report(scene, job, 'failed')]).toEqual([undefined, undefined]);
    scene.travel(11 * MINUTE_MS);
    expect([await report(scene, job, 'failed'), await stateOf(scene)]).toEqual([undefined, 'closed']);
    expect([await report(await scene.peer(), job, 'failed'), await stateOf(scene)]).toEqual([
      'opened',
      'open',
    ]);
    const [id = ''] = await limited.insert(1);
    expect(await limited.admitIds()).toEqual([]);
    expect((await scene.view({ id })).waitingFor).toMatchObject({ cause: 'breaker', behind: [] });
  });

  it('after the hold, one trial starts in the whole cluster, and only its report changes the breaker', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 5, isKeyed: true, breaker: BREAKER });
    const earlier = await open(scene, limited);
    const ids = [...(await limited.insert(2, 'a')), ...(await limited.insert(2, 'b'))];
    scene.travel(HOUR_MS);
    const first = await limited.admitOne();
    expect([first.isTrial, await stateOf(scene)]).toEqual([true, 'half-open']);
    for (const verdict of ['failed', 'succeeded'] as const)
      expect(await report(scene, earlier, verdict)).toBe(undefined);
    expect(await limited.on(await scene.peer()).admitIds()).toEqual([]);
    expect((await scene.view({ id: ids[3] ?? '' })).waitingFor).toMatchObject({
      cause: 'breaker',
      behind: [first.id],
    });

    expect([await report(scene, first, 'failed'), await limited.admitIds()]).toEqual(['reopened', []]);
    scene.travel(HOUR_MS);
    expect(await report(scene, await limited.admitOne(), 'none')).toBe('freed');
    expect(await report(scene, await limited.admitOne(), 'succeeded')).toBe('closed');
    for (let count = 0; count < BREAKER.failures; count += 1) await report(scene, earlier, 'failed');
    expect([(await limited.admitOne()).isTrial, await stateOf(scene)]).toEqual([undefined, 'closed']);
  });

  it('isBreakerOpen is true until the trial of that key has succeeded', async (scene) => {
    const isOpen = async (key: string) => scene.limits.isBreakerOpen(LIMIT, key);
    const limited = await Limited.declare(scene, { breaker: BREAKER });
    await open(scene, limited);
    await limited.insert(1);
    scene.travel(HOUR_MS);
    expect([await isOpen(''), await isOpen('a')]).toEqual([true, false]);
    await report(scene, await limited.admitOne(), 'succeeded');
    expect(await isOpen('')).toBe(false);
  });

  it('a node that declares no breaker respects the hold, and afterwards starts its jobs without a trial', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 5, breaker: BREAKER });
    await open(scene, limited);
    const ids = await limited.insert(3);
    const older = new Limited(await scene.peer(), [{ concurrency: 5 }]);
    expect(await older.admitIds()).toEqual([]);
    scene.travel(HOUR_MS);
    expect([await older.admitIds(), await stateOf(scene)]).toEqual([ids, 'half-open']);
  });

  it('a trial that ends without a report is replaced after a short wait', async (scene) => {
    const limited = await Limited.declare(scene, { breaker: BREAKER });
    await open(scene, limited);
    await limited.insert(3);
    scene.travel(HOUR_MS);
    const lost = await limited.admitOne();
    scene.travel(HOUR_MS);
    expect(await limited.admitIds()).toEqual([]);
    await scene.node.settle(lost, { outcome: 'released' });
    expect(await limited.admitIds()).toEqual([]);
    scene.travel(TRIAL_REPORT_MS + 1);
    expect((await limited.admitOne()).isTrial).toBe(true);
    expect(await report(scene, lost, 'succeeded')).toBe(undefined);
  });

  for (const scope of ['key', 'rateKey'] as const) {
    it(`a breaker with the scope ${scope} stops only its key, and resume closes it`, async (scene) => {
      const breaker = { ...BREAKER, scope };
      const limited = await Limited.declare(scene, { concurrency: 5, isKeyed: true, breaker });
      await open(scene, limited, 'a');
      const [a, b] = [await limited.insert(3, 'a'), await limited.insert(2, 'b')];
      expect(await limited.admitIds()).toEqual(b);
      expect((await scene.limits.list())[0]?.breaker).toMatchObject({ state: 'closed', openKeys: 1 });
      scene.travel(HOUR_MS);
      const c = await limited.insert(2, 'c');
      expect(await limited.admitIds()).toEqual([a[0], ...c]);
      expect((await scene.limits.keys(LIMIT, { maxKeys: 1, key: 'a' }))[0]?.breaker?.state).toBe('half-open');
      const resume = () => scene.limits.change(LIMIT, { kind: 'resume', key: 'a' });
      expect([await resume(), await resume(), await limited.admitIds()]).toEqual([true, false, a.slice(1)]);
    });
  }

  it('a job with a breaker is not claimed for the buffer of a node', async (scene) => {
    const limited = await Limited.declare(scene, {
      concurrency: 1,
      isKeyed: true,
      order: 'kept',
      breaker: BREAKER,
    });
    for (const key of ['a', 'b', 'c']) await limited.insert(1, key);
    expect((await limited.admit({ want: 1, wantAhead: 5 })).claimed.length).toBe(1);
  });

  it('examination.jobs lists an open breaker with the jobs that it holds', async (scene) => {
    const limited = await Limited.declare(scene, { breaker: BREAKER });
    await open(scene, limited);
    await limited.insert(2);
    const { openBreakers = [] } = await scene.reasons.examination.jobs();
    expect(openBreakers).toMatchObject([{ limit: LIMIT, openKeys: 0, count: 2 }]);
    expect(await scene.isIn(openBreakers[0]?.heldUntil, HOUR_MS)).toBe(true);
  });
}
