/** Cases of `describeStoreContract` for the concurrency and rate that are set for one key of a limit. */
import { byPosition } from '../../../../store/rules/admission.js';
import { withExtras } from '../../../../jobs/values/job-extras.js';
import { statedPermits, tenantKey } from '../../../../jobs/rules/permits.js';
import type { LimitNumbers } from '../../../../store/limits/limit-store.js';
import { type Cases, DAY_MS, HOUR_MS, MINUTE_MS, type Scene } from '../scene.js';
import { LIMIT, Limited, limitOf } from './helpers.js';

export function describeKeyNumbers({ it, expect }: Cases): void {
  const setKey = ({ limits }: Scene, key: string, numbers?: LimitNumbers): Promise<boolean> =>
    limits.changeKey(LIMIT, key, numbers);

  it('the concurrency of a key takes precedence over that of the limit, until the key is cleared', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 4, isKeyed: true });
    const [a, b, c] = [
      await limited.insert(5, 'a'),
      await limited.insert(5, 'b'),
      await limited.insert(5, 'c'),
    ];
    const set = () => setKey(scene, 'a', { concurrency: 3 });
    expect([await set(), await set(), await setKey(scene, 'b', { concurrency: 1 })]).toEqual([
      true,
      false,
      true,
    ]);
    await scene.limits.change(LIMIT, { kind: 'set', numbers: { concurrency: 2 } });
    expect(await limited.admitIds()).toEqual([...a.slice(0, 3), b[0], ...c.slice(0, 2)]);
    expect((await scene.view({ id: b[1] ?? '' })).waitingFor).toMatchObject({
      cause: 'concurrency',
      key: 'b',
    });
    expect([await setKey(scene, 'b'), await setKey(scene, 'b')]).toEqual([true, false]);
    expect(await limited.admitIds()).toEqual([b[1]]);
  });

  it('removeTenant deletes only the keys that the declaration gives to the tenant', async (scene) => {
    const { limits } = scene;
    const [ownKey, otherKey] = [tenantKey('a', 'k'), tenantKey('ab', 'k')];
    for (const perTenant of [undefined, true]) {
      await limits.declare([{ ...limitOf({ concurrency: 2 }), perTenant }]);
      expect((await limits.declarationOf(LIMIT))?.perTenant).toBe(perTenant);
      for (const key of ['a', ownKey, otherKey]) await setKey(scene, key, { concurrency: 1 });
      await limits.hold(LIMIT, ownKey, HOUR_MS);
      expect([Boolean(await limits.removeTenant('a')), await limits.removeTenant('a')]).toEqual([true, 0]);
      const keys = await limits.keys(LIMIT, { maxKeys: 9 });
      expect(keys.map(({ key }) => key)).toEqual(perTenant ? [otherKey] : [otherKey, 'a']);
    }
  });

  it('keys with a tenant lists only the keys of that tenant', async (scene) => {
    const { limits } = scene;
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    for (const tenant of ['a', 'ab']) {
      await limited.insert(tenant.length, tenantKey(tenant, 'busy'));
      await limits.hold(LIMIT, tenantKey(tenant, 'held'), HOUR_MS);
      await setKey(scene, tenant, { concurrency: 2 });
    }
    const keysOf = async (maxKeys: number) =>
      (await limits.keys(LIMIT, { maxKeys, tenant: 'a' })).map(({ key }) => key);
    expect(await keysOf(9)).toEqual([tenantKey('a', 'busy'), tenantKey('a', 'held'), 'a']);
    expect(await keysOf(1)).toEqual([tenantKey('a', 'busy')]);
  });

  it("queueFronts with a tenant skips other tenants' jobs, and lists all jobs without a tenant", async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, order: 'kept' });
    const insert = (tenant: string, count: number) =>
      limited.insert(count, '', { metadata: withExtras(undefined, JSON.stringify({ tenant })) });
    await insert('a', 2);
    const [ofB] = await insert('b', 2);
    const metadata = withExtras(undefined, JSON.stringify({ context: { org: 'c' } }));
    const ofNobody = await limited.insert(2, '', { metadata });
    await limited.admitIds();
    const frontsOf = async (tenant: string) =>
      (await scene.limits.queueFronts([{ limit: LIMIT, key: '' }], tenant)).toSorted(byPosition);
    const unowned = ofNobody.map((id) => ({ id, metadata: JSON.parse(metadata) as unknown }));
    expect([await frontsOf('b'), await frontsOf('c')]).toMatchObject([[{ id: ofB }, ...unowned], unowned]);
  });

  it('queueFronts lists the running job and the first job of a queue', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, order: 'kept' });
    const [running, first] = await limited.insert(3);
    await limited.admitIds();
    const entries = await scene.limits.queueFronts([{ limit: LIMIT, key: '' }]);
    expect(entries.map(({ id, isRunning }) => `${id} ${isRunning}`).sort()).toEqual([
      `${running} true`,
      `${first} false`,
    ]);
  });

  it('fullPermits lists the keys that have used up the concurrency that applies to them', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 2, isKeyed: true });
    const permits = ['a', 'b', 'c'].map((key) => ({ limit: LIMIT, key, rateKey: key, concurrency: 2 }));
    const fullKeys = async () => (await scene.limits.fullPermits(permits)).map(({ key }) => key);
    await limited.insert(3, 'a');
    await limited.insert(1, 'b');
    await limited.admitIds();
    expect(await fullKeys()).toEqual(['a']);
    await scene.limits.change(LIMIT, { kind: 'set', numbers: { concurrency: 1 } });
    expect(await fullKeys()).toEqual(['a', 'b']);
    await setKey(scene, 'a', { concurrency: 3 });
    expect(await fullKeys()).toEqual(['b']);
  });

  it('a declared queue postpones a job with a stated key until forgetQueues', async (scene) => {
    const { limits, jobs, node } = scene;
    const { name } = node.job();
    const queues = [
      { job: name, limit: LIMIT, order: 'kept', delayMs: HOUR_MS, keySource: 'payload' },
    ] as const;
    const keyed = { concurrency: true, rateLimit: false };
    await limits.declare([{ name: LIMIT, concurrency: 1, keyed, jobs: [], queues }]);
    const isPostponed = async (): Promise<boolean> => {
      const job = node.job();
      await jobs.insert([{ ...job, limits: statedPermits(job, 'a') }]);
      const { createdAt, scheduledAt } = await scene.view(job);
      return scheduledAt.getTime() - createdAt.getTime() > HOUR_MS - MINUTE_MS;
    };
    await limits.forgetQueues(['another job']);
    expect(await isPostponed()).toBe(true);
    await limits.forgetQueues([name]);
    expect(await isPostponed()).toBe(false);
  });

  it('declaring a queue moves the waiting jobs with a stated key into that queue', async (scene) => {
    const job = scene.node.job();
    await scene.jobs.insert([{ ...job, limits: statedPermits(job, 'a') }]);
    const queues = [
      { job: job.name, limit: LIMIT, order: 'kept', delayMs: HOUR_MS, keySource: 'payload' },
    ] as const;
    for (let count = 0; count < 2; count += 1)
      await scene.limits.declare([{ ...limitOf({ concurrency: 1, isKeyed: true }), queues }]);
    expect(await scene.isIn((await scene.view(job)).scheduledAt, HOUR_MS)).toBe(true);
    expect(await scene.jobs.count({ limit: LIMIT, limitKey: 'a' })).toBe(1);
  });

  it('a key of an ordered limit runs several jobs at once if its concurrency is raised', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true, order: 'kept' });
    const [a, b] = [await limited.insert(4, 'a'), await limited.insert(2, 'b')];
    expect(await limited.admitIds()).toEqual([a[0], b[0]]);
    await setKey(scene, 'a', { concurrency: 3 });
    expect((await scene.view({ id: a[2] ?? '' })).waitingFor).toMatchObject({ cause: 'claim' });
    expect(await limited.admitIds()).toEqual(a.slice(1, 3));
  });

  it('a key whose concurrency is set to 1 keeps its order, although the limit was raised', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true, order: 'kept' });
    await scene.limits.change(LIMIT, { kind: 'set', numbers: { concurrency: 5 } });
    await setKey(scene, 'a', { concurrency: 1 });
    await limited.insert(2, 'a');
    await scene.node.settle(await limited.admitOne(), { outcome: 'retried', error: 'no', delayMs: HOUR_MS });
    expect(await limited.admitIds()).toEqual([]);
  });

  for (const shape of [
    { rateLimit: { max: 3, durationMs: MINUTE_MS } },
    { concurrency: 1, order: 'kept' as const },
  ]) {
    it(`the rate of a key applies with its own window if the limit has ${shape.rateLimit ? 'another' : 'no'} rate`, async (scene) => {
      const limited = await Limited.declare(scene, { ...shape, isKeyed: true });
      await setKey(scene, 'a', { rateLimit: { max: 1, durationMs: HOUR_MS } });
      const a = await limited.insert(2, 'a');
      await scene.node.settle(await limited.admitOne(), { outcome: 'succeeded' });
      scene.travel(HOUR_MS / 2);
      await Limited.declare(scene, { ...shape, isKeyed: true });
      const b = await limited.insert(1, 'b');
      expect(await limited.admitIds()).toEqual(b);
      expect((await scene.view({ id: a[1] ?? '' })).waitingFor).toMatchObject({ cause: 'rate', key: 'a' });
      scene.travel(HOUR_MS / 2 + MINUTE_MS);
      expect(await limited.admitIds()).toEqual([a[1]]);
    });
  }

  it('a key with its own numbers is listed without jobs, and keeps an undeclared limit from being forgotten', async (scene) => {
    const { limits } = scene;
    const rateLimit = { max: 5, durationMs: MINUTE_MS };
    await Limited.declare(scene, { concurrency: 1, isKeyed: true });
    await setKey(scene, 'a', { concurrency: 2 });
    await setKey(scene, 'a', { rateLimit });
    await limits.change(LIMIT, { kind: 'clear' });
    scene.travel(8 * DAY_MS);
    await limits.declare([]);
    await limits.hold(LIMIT, 'b', HOUR_MS);
    expect(await limits.list()).toMatchObject([{ concurrency: 1, changedKeys: 1 }]);
    expect((await limits.keys(LIMIT, { maxKeys: 5 })).map(({ key, changed }) => [key, changed])).toEqual([
      ['b', undefined],
      ['a', { concurrency: 2, rateLimit }],
    ]);
  });
}
