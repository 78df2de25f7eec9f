/** Cases of `describeStoreContract` for rates with a cost. `store/rules/budgets.ts` has the rules. */
import { RATE_COST } from '../../../../jobs/rules/costs.js';
import { reserveFor } from '../../../../jobs/rules/features.js';
import type { JobPermits } from '../../../../jobs/rules/permits.js';
import type { NewJob } from '../../../../store/jobs/new-job.js';
import type { ClaimedJob } from '../../../../store/queue/exchange.js';
import { refundsOf } from '../../../../store/rules/budgets.js';
import { type Cases, HOUR_MS, idsOf, JOB_NAME, MINUTE_MS, type Scene } from '../scene.js';
import { openWait, suspendAtWait } from '../steps/helpers.js';
import { required } from '../subject.js';
import { LIMIT, Limited, type LimitShape } from './helpers.js';

const BUDGET = { rateLimit: { max: 100, durationMs: HOUR_MS }, hasCost: true } as const;

/** Inserts and claims jobs with costs, for a node that knows costs. */
class Costed {
  private constructor(
    readonly scene: Scene,
    readonly limited: Limited,
  ) {}

  static async declare(first: Scene, ...shapes: LimitShape[]): Promise<Costed> {
    const scene = await first.peer({ features: [RATE_COST] });
    return new Costed(scene, await Limited.declare(scene, ...shapes));
  }

  async peer(): Promise<Costed> {
    const scene = await this.scene.peer({ features: [RATE_COST] });
    return new Costed(scene, this.limited.on(scene));
  }

  permits(cost: number, key = ''): JobPermits {
    const { turns, order } = this.limited.permits(key);
    return reserveFor([RATE_COST], { turns: turns.map((permit) => ({ ...permit, cost })), order });
  }

  async insert(costs: readonly number[], key = '', overrides: Partial<NewJob> = {}): Promise<string[]> {
    const ids: string[] = [];
    for (const cost of costs) {
      ids.push(...(await this.limited.insert(1, key, { limits: this.permits(cost, key), ...overrides })));
      // A store may keep its times in whole milliseconds.
      this.scene.travel(2);
    }
    return ids;
  }

  async usedCost(key = ''): Promise<number | undefined> {
    return (await this.scene.limits.keys(LIMIT, { maxKeys: 1, key }))[0]?.usedCost;
  }
}

export function describeCosts({ it, expect }: Cases): void {
  const chargeOf = ({ charges }: ClaimedJob) => required(charges?.[0], 'the charge of a job');

  it('admits the jobs of a queue in order while their costs fit, and the next when the window has passed', async (scene) => {
    const costed = await Costed.declare(scene, BUDGET);
    const ids = await costed.insert([59.5, 30, 20, 1]);
    const claimed = await costed.limited.admitAll();
    expect(idsOf(claimed)).toEqual(ids.slice(0, 2));
    expect(claimed[0]).toMatchObject({
      permits: costed.permits(59.5).turns,
      charges: [{ limit: LIMIT, cost: 59.5 }],
    });
    expect(claimed[0]?.metadata).toBe(undefined);
    expect(await scene.limits.list()).toMatchObject([{ hasCost: true, usedCost: 89.5, waiting: 2 }]);
    const { waitingFor } = await scene.view({ id: ids[3] ?? '' });
    expect(waitingFor).toMatchObject({
      cause: 'rate',
      behind: [ids[2]],
      cost: { needed: 1, used: 89.5, max: 100 },
    });
    expect(await scene.limits.startableNames(scene.node.bucket.lane)).toEqual([]);
    scene.travel(HOUR_MS - MINUTE_MS);
    expect(await costed.limited.admitIds()).toEqual([]);
    scene.travel(MINUTE_MS + 1_000);
    expect(await costed.limited.admitIds()).toEqual(ids.slice(2));
  });

  it('a cost counts from the admission that confirms its start', async (scene) => {
    const costed = await Costed.declare(scene, BUDGET);
    const [first = ''] = await costed.insert([100]);
    expect(await costed.limited.admit()).toMatchObject({ counted: true });
    await costed.limited.admit({ want: 0, uncalledIds: [first] });
    scene.travel(4_000);
    await costed.limited.admit({ want: 0 });
    scene.travel(HOUR_MS - 2_000);
    expect(await costed.usedCost()).toBe(100);
    scene.travel(2_500);
    expect(await costed.usedCost()).toBe(0);
  });

  it('simultaneous admissions of several nodes never exceed the budget', async (scene) => {
    const costed = await Costed.declare(scene, BUDGET);
    const nodes = [costed, await costed.peer(), await costed.peer()];
    await costed.insert(Array<number>(12).fill(15));
    const admitted = await Promise.all(nodes.map(({ limited }) => limited.admitAll({ want: 2 })));
    // A node may find the budget full while another node has reserved a cost that it then withdraws.
    scene.travel(2_000);
    expect(admitted.flat().length + (await costed.limited.admitAll()).length).toBe(6);
    expect(await costed.usedCost()).toBe(90);
  });

  it('a job that does not fit holds back the later jobs of other names, until no node has asked for it for a while', async (scene) => {
    const costed = await Costed.declare(scene, BUDGET);
    const forBig = { handlers: [{ name: 'big', version: 1 }] };
    await costed.insert([50]);
    await costed.limited.admitOne();
    await costed.insert([90], '', { name: 'big' });
    expect(await (await costed.peer()).limited.admitIds(forBig)).toEqual([]);
    const cheap = await costed.insert([10]);
    expect(await costed.limited.admitIds()).toEqual([]);
    const urgent = await costed.insert([10], '', { priority: 4 });
    expect(await costed.limited.admitIds()).toEqual(urgent);
    scene.travel(MINUTE_MS);
    expect(await costed.limited.admitIds()).toEqual(cheap);
  });

  it('a job that waits for the budget of its key keeps nothing of a budget without a key', async (scene) => {
    const common = { ...BUDGET, name: 'common', rateLimit: { max: 150, durationMs: HOUR_MS } };
    const costed = await Costed.declare(scene, common, { ...BUDGET, isKeyed: true });
    const [first] = await costed.insert([100, 100], 'a');
    expect(await costed.limited.admitIds()).toEqual([first]);
    const other = await costed.insert([50], 'b');
    expect(await costed.limited.admitIds()).toEqual(other);
  });

  it('a lower cost lets a waiting job start at once, and a higher cost counts from its report', async (scene) => {
    const costed = await Costed.declare(scene, { ...BUDGET, isKeyed: true });
    const [, second] = await costed.insert([80, 80], 'a');
    const { limit, rateKey, windowMs, slotMs } = chargeOf(await costed.limited.admitOne());
    const target = { limit, rateKey, windowMs };
    expect(await scene.limits.correctCosts([{ ...target, slotMs, amount: -60 }])).toEqual({
      slotsMs: [slotMs],
      mayStartJobs: true,
    });
    expect(await costed.limited.admitIds()).toEqual([second]);
    scene.travel(30 * MINUTE_MS);
    const { slotsMs } = await scene.limits.correctCosts([{ ...target, amount: 25 }]);
    const refund = { ...target, slotMs: slotsMs[0], amount: -5 };
    expect((await scene.limits.correctCosts([refund])).mayStartJobs).toBe(false);
    expect(await costed.usedCost('a')).toBe(120);
    scene.travel(31 * MINUTE_MS);
    // The first cost has expired, so its refund must not come out of the later cost.
    await scene.limits.correctCosts([{ ...target, slotMs, amount: -20 }]);
    expect(await costed.usedCost('a')).toBe(20);
  });

  it('a job whose cost is above the max of its key is admitted without a charge, and holds back nobody', async (scene) => {
    const costed = await Costed.declare(scene, { ...BUDGET, isKeyed: true });
    const [, big, small] = await costed.insert([20, 90, 10], 'a');
    await costed.limited.admitOne();
    await scene.limits.changeKey(LIMIT, 'a', { rateLimit: { max: 50, durationMs: HOUR_MS } });
    expect(await costed.limited.admitAll()).toMatchObject([
      { id: big, charges: [{ rateKey: 'a', cost: 0, exceededMax: 50 }] },
      { id: small, charges: [{ cost: 10 }] },
    ]);
    expect(await costed.usedCost('a')).toBe(30);
  });

  it('a job that continues after a wait pays nothing and passes a waiting job, but pays again for a retry', async (first) => {
    const costed = await Costed.declare(first, BUDGET);
    const { scene, limited } = costed;
    await costed.insert([40]);
    await scene.node.settle(await limited.admitOne(), { outcome: 'retried', error: 'broken', delayMs: 0 });
    const retry = await limited.admitOne();
    await openWait(scene, retry, [{ branch: 'time', delayMs: MINUTE_MS }]);
    await suspendAtWait(scene, retry);
    await costed.insert([90]);
    expect(await limited.admitIds()).toEqual([]);
    scene.travel(2 * MINUTE_MS);
    const continued = await limited.admitOne();
    expect([continued.id, chargeOf(retry).cost, chargeOf(continued).cost]).toEqual([retry.id, 40, 0]);
    await scene.node.settle(continued, { outcome: 'retried', error: 'broken', delayMs: 0 });
    expect(await limited.admitIds()).toEqual([]);
  });

  it('a job gets back what it has carried over a wait, and pays if it has waited for the retry of a step', async (first) => {
    const costed = await Costed.declare(first, BUDGET);
    const { scene, limited } = costed;
    await costed.insert([40]);
    let job = await limited.admitOne();
    for (const isForRetry of [true, false]) {
      const carried = {
        execution: job.executions,
        isForRetry,
        estimates: [{ limit: LIMIT, slotMs: 1, cost: 40 }],
      };
      await openWait(scene, job, [{ branch: 'time', delayMs: MINUTE_MS }]);
      await scene.node.settle(job, { outcome: 'snoozed', steps: 'waits', carried });
      scene.travel(2 * MINUTE_MS);
      job = await limited.admitOne();
      expect(job).toMatchObject({ carried, charges: [{ cost: isForRetry ? 40 : 0 }] });
      expect(job.metadata).toBe(undefined);
    }
  });

  it('a job keeps the cost that it was released with, also through a redrive, and only a node that knows costs gets it', async (first) => {
    const costed = await Costed.declare(first, BUDGET);
    const { scene, limited } = costed;
    const job = await scene.node.claimOne({ metadata: '"own"' });
    const { lane, priority } = job;
    const limits = { ...costed.permits(70), name: JOB_NAME, version: 1, lane, priority };
    await scene.node.settle(job, { outcome: 'released', limits });
    expect(await limited.on(first).admitIds()).toEqual([]);
    const claimed = await limited.admitOne();
    await scene.limits.correctCosts(refundsOf(claimed));
    await scene.node.settle(claimed, { outcome: 'failed', error: 'broken' });
    await scene.jobs.redrive(job.id);
    expect(await limited.admitOne()).toMatchObject({ metadata: 'own', charges: [{ cost: 70 }] });
    expect(await costed.usedCost()).toBe(70);
  });
}
