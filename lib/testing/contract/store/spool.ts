/** The contract cases for the spool: receipts, and inserts that race with a restore. */
import { uuidv7 } from 'uuidv7';
import type { SpooledJob } from '../../../store/jobs/spooled-job.js';
import { faultKindOf } from '../../../store/faults/store-fault.js';
import { type Cases, errorOf, extras, HOUR_MS, JOB_NAME, LANE, type Scene } from './scene.js';

const MINUTE_KEY = { key: 'key', expiresInMs: 60_000 };

async function spooledJob({ jobs }: Scene, overrides: Partial<SpooledJob> = {}): Promise<SpooledJob> {
  const acceptedAt = new Date((await jobs.now()).getTime() - HOUR_MS);
  const about = { id: uuidv7(), name: JOB_NAME, version: 1, lane: LANE, priority: 2 } as const;
  return { ...about, payload: '{}', tags: [], delayMs: 0, runAt: acceptedAt, acceptedAt, ...overrides };
}

async function restore({ jobs }: Scene, ...spooled: SpooledJob[]): Promise<string[]> {
  return (await jobs.restore(spooled)).map(({ outcome }) => outcome);
}

export function describeSpool({ it, expect }: Cases): void {
  it('restores a job once with the time of its call, and then rejects its late insert', async (scene) => {
    const job = await spooledJob(scene);
    const outcomes = await Promise.all([restore(scene, job), restore(scene, job)]);
    expect(outcomes.flat().sort()).toEqual(['created', 'existing']);
    expect((await scene.view(job)).createdAt.getTime()).toBe(job.acceptedAt.getTime());
    await scene.node.settle(await scene.claimNext(), { outcome: 'succeeded', drop: true });
    expect(await restore(scene, job)).toEqual(['existing']);
    const late = { ...job, mayBeSpooled: true } as const;
    for (const jobs of [[late], [await spooledJob(scene), late]])
      expect(faultKindOf(await errorOf(() => scene.jobs.insert(jobs)))).toBe('bad_row');
    await errorOf(() => scene.connection.queue.insertClaimed(scene.node.bucket, [late]));
    expect(await scene.jobs.count({})).toBe(0);
  });

  it('gives a key the declared scope, and removeTenant frees only the keys of that tenant', async (scene) => {
    const { jobs } = scene;
    await jobs.declareScopes([{ name: JOB_NAME, hasTenantKeys: true, needsTenant: true }]);
    const call = async (tenant: string): Promise<string[]> =>
      restore(
        scene,
        await spooledJob(scene, {
          ...extras({ tenant }),
          idempotencyKey: MINUTE_KEY,
          isScopeUnknown: true,
        }),
      );
    for (const tenant of ['a', 'ab']) await call(tenant);
    await jobs.removeTenant('a');
    expect([await call('a'), await call('ab')]).toEqual([['created'], ['existing']]);
    expect(await jobs.count({ statuses: ['pending'] })).toBe(3);
  });

  it('does not restore a job that was inserted and has ended', async (scene) => {
    const job = await spooledJob(scene);
    await scene.jobs.insert([job]);
    await scene.node.settle(await scene.claimNext(), { outcome: 'succeeded' });
    expect([await restore(scene, job), await scene.jobs.count({})]).toEqual([['existing'], 1]);
  });

  it('does not restore a job that was inserted and has been discarded', async (scene) => {
    const job = await spooledJob(scene);
    await scene.jobs.insert([job]);
    await scene.node.settle(await scene.claimNext(), { outcome: 'succeeded' });
    await scene.jobs.discard({ ids: [job.id] });
    expect([await restore(scene, job), await scene.jobs.count({ statuses: ['pending'] })]).toEqual([
      ['existing'],
      0,
    ]);
  });

  it('skips only the calls of an entry that have a saved job', async (scene) => {
    const [saved, deleted, other] = await Promise.all([0, 0, 1].map((call) => spooledJob(scene, { call })));
    await scene.jobs.insert([saved as SpooledJob]);
    const outcomes = await restore(scene, ...([saved, deleted, other] as SpooledJob[]));
    expect([outcomes, await scene.jobs.count({})]).toEqual([['existing', 'existing', 'created'], 2]);
  });

  it('does not restore a saved job whose idempotency key has expired, and names the owners of its other keys', async (scene) => {
    const keyed = (key: string, expiresInMs: number) =>
      spooledJob(scene, { idempotencyKey: { key, expiresInMs } });
    const [owner, saved, skipped] = [
      await keyed('a', 2 * HOUR_MS),
      await keyed('b', 1_000),
      await keyed('a', HOUR_MS),
    ];
    await scene.jobs.insert([owner]);
    await scene.jobs.insert([saved, skipped]);
    scene.travel(HOUR_MS);
    expect(await restore(scene, saved, skipped)).toEqual(['existing', 'existing']);
    const owners = await scene.jobs.restoredIds([saved.id, skipped.id]);
    expect([owners.get(saved.id), owners.get(skipped.id)]).toEqual([saved.id, owner.id]);
  });

  it('counts the idempotency key of a restored job from its call, in any order and after a cleanup', async (scene) => {
    const startMs = (await scene.jobs.now()).getTime() - HOUR_MS;
    const calledAt = (afterMs: number) =>
      spooledJob(scene, { acceptedAt: new Date(startMs + afterMs), idempotencyKey: MINUTE_KEY });
    const [first, repeat, later] = [await calledAt(0), await calledAt(59_000), await calledAt(120_000)];
    expect([await restore(scene, later), await restore(scene, first)]).toEqual([['created'], ['created']]);
    await scene.jobs.retain({ historyMs: HOUR_MS, executionMs: HOUR_MS, deadLetterMs: HOUR_MS });
    expect(await restore(scene, repeat)).toEqual(['existing']);
    expect((await scene.jobs.restoredIds([repeat.id])).get(repeat.id)).toBe(first.id);
    const [direct] = await scene.jobs.insert([await calledAt(HOUR_MS)]);
    expect(direct?.outcome).toBe('created');
    expect(await restore(scene, await calledAt(300_000))).toEqual(['created']);
    expect(await scene.jobs.insert([await calledAt(HOUR_MS)])).toEqual([{ ...direct, outcome: 'existing' }]);
  });

  it('does not restore a job whose idempotency key was taken at its call and has expired since', async (scene) => {
    const keyed = { acceptedAt: await scene.jobs.now(), idempotencyKey: MINUTE_KEY };
    await scene.jobs.insert([await spooledJob(scene, keyed)]);
    scene.travel(HOUR_MS);
    expect(await restore(scene, await spooledJob(scene, keyed))).toEqual(['existing']);
  });

  it('creates one job if entries with the same idempotency key are restored at once', async (scene) => {
    const keyed = () => spooledJob(scene, { idempotencyKey: MINUTE_KEY });
    await Promise.all([1, 2, 3].map(async () => await restore(scene, await keyed(), await keyed())));
    expect(await scene.jobs.count({})).toBe(1);
  });

  it('names the owner of a taken idempotency key in the receipt', async (scene) => {
    const keyed = { idempotencyKey: { key: 'key', expiresInMs: 2 * HOUR_MS } };
    const [first, second] = [await spooledJob(scene, keyed), await spooledJob(scene, keyed)];
    await scene.jobs.insert([first]);
    await restore(scene, second);
    const owners = await scene.jobs.restoredIds([first.id, second.id]);
    expect([...owners]).toEqual([[second.id, first.id]]);
  });

  for (const [need, owner, call] of [
    ['keyCheck', { name: 'other' }, { keyCheck: 'strict' }],
    ['tenants', extras({ tenant: 'a' }), extras({ tenant: 'b' })],
  ] as const)
    it(`restores a job into the dead letter, and only once, if its key conflicts because of ${need}`, async (scene) => {
      const idempotencyKey = { key: 'key', expiresInMs: 2 * HOUR_MS };
      await scene.node.inserted({ ...owner, idempotencyKey });
      const [job, repeat] = [
        await spooledJob(scene, { ...call, idempotencyKey }),
        await spooledJob(scene, { ...call, idempotencyKey }),
      ];
      const results = await scene.jobs.restore([job]);
      const { status, error } = await scene.view(job);
      expect([status, results]).toMatchObject(['failed', [{ outcome: 'created', error }]]);
      expect([await restore(scene, repeat), await scene.jobs.count({})]).toEqual([['existing'], 2]);
    });

  it('restores a job into the dead letter if it has no tenant, but its declared scope needs one', async (scene) => {
    await scene.jobs.declareScopes([{ name: JOB_NAME, hasTenantKeys: true, needsTenant: true }]);
    const job = await spooledJob(scene, { idempotencyKey: MINUTE_KEY, isScopeUnknown: true });
    expect([await restore(scene, job), (await scene.view(job)).status]).toEqual([['created'], 'failed']);
  });

  it('a rejected restore leaves no receipt and takes no key, so it can be repeated', async (scene) => {
    const { node } = await scene.peer({ lanes: ['other'], disabled: { other: [0] } });
    const job = await spooledJob(scene, { lane: 'other', priority: 0, idempotencyKey: MINUTE_KEY });
    expect(await restore(scene, job)).toEqual(['disabled']);
    await scene.peer({ id: node.ref.id, lanes: ['other'] });
    expect(await restore(scene, job)).toEqual(['created']);
  });
}
