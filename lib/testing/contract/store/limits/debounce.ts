/** Cases of `describeStoreContract` for debounced jobs: merging the calls of a key, and finding outdated jobs. */
import { scopedKey } from '../../../../jobs/rules/tenants.js';
import { DEBOUNCE_SUFFIX } from '../../../../jobs/rules/job-rules.js';
import type { NewJob } from '../../../../store/jobs/new-job.js';
import { type Cases, extras, HOUR_MS, idsOf, isAbout, JOB_NAME, MINUTE_MS, type Scene } from '../scene.js';
import { CHARGE, FAILED, FINAL, write } from '../steps/helpers.js';
import { Limited } from './helpers.js';

const debounce = { periodMs: HOUR_MS, maxWaitMs: 90 * MINUTE_MS };

function debouncing(scene: Scene): { limited: Limited; call: (key: string, no: number) => NewJob } {
  const name = JOB_NAME + DEBOUNCE_SUFFIX;
  const limited = new Limited(scene, [{ name, concurrency: 1, isKeyed: true, order: 'kept' }]);
  const call = (key: string, no: number): NewJob =>
    scene.node.job({ debounce, delayMs: HOUR_MS, limits: limited.permits(key), payload: String(no) });
  return { limited, call };
}

async function successorOf({ limits }: Scene, { id }: { id: string }): Promise<string | undefined> {
  return (await limits.successorsOf([id])).get(id);
}

export function describeDebounce({ it, expect }: Cases): void {
  it('a debounced job replaces the payload of the waiting job, and postpones that job up to maxWait', async (scene) => {
    const { call } = debouncing(scene);
    const first = call('a', 1);
    await scene.jobs.insert([first]);
    for (const [no, dueInMs] of [
      [2, HOUR_MS],
      [3, 50 * MINUTE_MS],
    ] as const) {
      scene.travel(20 * MINUTE_MS);
      const [result] = await scene.jobs.insert([call('a', no)]);
      expect(result).toMatchObject({ outcome: 'existing', id: first.id });
      expect(result?.outcome === 'existing' && isAbout(result.mergedDueInMs, dueInMs)).toBe(true);
      const { payload, scheduledAt } = await scene.view(first);
      expect([payload, await scene.isIn(scheduledAt, dueInMs)]).toEqual([no, true]);
    }
  });

  it('debounced jobs of one insert are merged by key, into a new job if the last job of the key has started', async (scene) => {
    const { limited, call } = debouncing(scene);
    await scene.jobs.insert([call('a', 1)]);
    scene.travel(HOUR_MS);
    const running = await limited.admitOne();
    const [second, other] = [call('a', 2), call('b', 1)];
    expect(await scene.jobs.insert([second, other, call('a', 3)])).toMatchObject([
      { outcome: 'created', id: second.id },
      { outcome: 'created', id: other.id },
      { outcome: 'existing', id: second.id },
    ]);
    expect([(await scene.view(running)).payload, (await scene.view(second)).payload]).toEqual([1, 3]);
  });

  it('a debounced call is merged into a paused job, but not into a job that waits for a retry', async (scene) => {
    const { limited, call } = debouncing(scene);
    const { id } = await scene.node.inserted(call('a', 1));
    await scene.jobs.control({ kind: 'pause' }, {});
    await scene.jobs.insert([call('a', 2)]);
    expect(await scene.view({ id })).toMatchObject({ status: 'paused', payload: 2 });
    await scene.jobs.control({ kind: 'resume' }, {});
    scene.travel(2 * HOUR_MS);
    await scene.node.settle(await limited.admitOne(), { outcome: 'retried', error: 'no', delayMs: HOUR_MS });
    expect(await scene.jobs.insert([call('a', 3)])).toMatchObject([{ outcome: 'created' }]);
  });

  it('a debounced call with a receipt is not merged again when its insert is repeated', async (scene) => {
    const { call } = debouncing(scene);
    const first = await scene.node.inserted(call('a', 1));
    const repeated = { ...call('a', 2), receipt: { key: 'receipt', expiresInMs: HOUR_MS } };
    for (const job of [repeated, call('a', 3), repeated])
      expect(await scene.jobs.insert([job])).toMatchObject([{ outcome: 'existing', id: first.id }]);
    expect((await scene.view(first)).payload).toBe(3);
  });

  it('a debounced call is merged only into the last job of its tenant, whichever form its key has', async (scene) => {
    const { call } = debouncing(scene);
    const ids: unknown[] = [];
    for (const [tenant, key] of [
      ['a', 'k'],
      ['b', 'k'],
      [undefined, 'k'],
      ['a', 'k'],
      ['a', scopedKey('a', 'k')],
      ['a', 'k'],
    ] as const) {
      const [result] = await scene.jobs.insert([
        { ...call(key, 1), tenantField: 'org', ...(tenant && extras({ tenant })) },
      ]);
      ids.push(result && 'id' in result && result.id);
      scene.travel(MINUTE_MS);
    }
    expect(ids.map((id) => ids.indexOf(id))).toEqual([0, 1, 2, 0, 4, 5]);
  });

  for (const [form, stored, key] of [
    ['its own queue', scopedKey('a', 'k'), 'k'],
    ['the global queue', 'k', 'k'],
    ['the queue of an empty key', 'a', ''],
  ] as const)
    it(`a debounced call without a tenant is refused while a tenant's job is live in ${form}`, async (scene) => {
      const { limited, call } = debouncing(scene);
      const scope = { followsTenant: true, tenantField: 'org' } as const;
      const insert = (...keys: string[]) =>
        scene.jobs.insert(keys.map((one) => ({ ...call(one, 2), ...scope })));
      const refused = { outcome: 'held', tenantFault: 'missing' };
      await scene.jobs.insert([{ ...call(stored, 1), ...scope, ...extras({ tenant: 'a' }) }]);
      expect(await insert(key)).toMatchObject([refused]);
      expect(await insert('other', key)).toMatchObject([{ outcome: 'left_out' }, refused]);
      await scene.jobs.control({ kind: 'pause' }, {});
      expect(await insert(key)).toMatchObject([refused]);
      await scene.jobs.control({ kind: 'resume' }, {});
      scene.travel(HOUR_MS);
      const running = await limited.admitOne();
      expect(await insert(key)).toMatchObject([refused]);
      await scene.node.settle(running, FAILED);
      expect(await insert(key)).toMatchObject([{ outcome: 'created' }]);
    });

  for (const [form, own, global] of [
    ['a key', scopedKey('a', 'k'), 'k'],
    ['the empty key', 'a', ''],
  ] as const) {
    const ofTenant = { tenantField: 'org', ...extras({ tenant: 'a' }) };

    it(`a tenant's debounced call with ${form} is merged into the tenant's job in the global queue`, async (scene) => {
      const { limited, call } = debouncing(scene);
      const other = await scene.node.inserted({ ...call(global, 0), ...extras({ tenant: 'b' }) });
      const { id } = await scene.node.inserted({ ...call(global, 1), ...ofTenant });
      for (const no of [2, 3])
        expect(
          await scene.jobs.insert([{ ...call(own, no), ...ofTenant, followsTenant: true }]),
        ).toMatchObject([{ outcome: 'existing', id }]);
      expect([(await scene.view(other)).payload, (await scene.view({ id })).payload]).toEqual([0, 3]);
      scene.travel(2 * HOUR_MS);
      expect(await limited.admitIds()).toEqual([other.id, id].sort());
    });

    for (const later of ['waiting', 'succeeded'] as const)
      it(`a bulk redrive leaves out a tenant's failed job with ${form} in the global queue, if its successor is ${later}`, async (scene) => {
        const { limited, call } = debouncing(scene);
        await scene.jobs.insert([{ ...call(global, 1), ...ofTenant }]);
        scene.travel(HOUR_MS);
        await scene.node.settle(await limited.admitOne(), FAILED);
        await scene.jobs.insert([{ ...call(own, 2), ...ofTenant, followsTenant: true }]);
        scene.travel(HOUR_MS);
        if (later === 'succeeded')
          await scene.node.settle(await limited.admitOne(), { outcome: 'succeeded' });
        expect(await scene.jobs.control({ kind: 'redrive' }, {})).toMatchObject({
          matched: 1,
          superseded: 1,
        });
      });
  }

  /** Returns a running debounced job. A later call with the same key is due. */
  async function beforeLaterCall(scene: Scene, later: Partial<NewJob> = {}) {
    const { limited, call } = debouncing(scene);
    await scene.jobs.insert([call('a', 1)]);
    scene.travel(HOUR_MS);
    const job = await limited.admitOne();
    const successor = await scene.node.inserted({ ...call('a', 2), ...later });
    scene.travel(HOUR_MS);
    return { limited, job, successor };
  }

  for (const later of ['waiting', 'paused', 'running', 'succeeded', 'dropped', 'canceled'] as const) {
    const isLeftOut = later !== 'canceled';
    it(`a bulk redrive ${isLeftOut ? 'leaves out' : 'takes'} a failed debounced job whose successor is ${later}`, async (scene) => {
      const { jobs, node } = scene;
      const { limited, job } = await beforeLaterCall(scene);
      await node.settle(job, FAILED);
      if (later === 'paused' || later === 'canceled')
        await jobs.control({ kind: isLeftOut ? 'pause' : 'cancel' }, {});
      else if (later === 'running') await limited.admitOne();
      else if (later !== 'waiting')
        await node.settle(await limited.admitOne(), { outcome: 'succeeded', drop: later === 'dropped' });
      const counts = isLeftOut ? { leftOut: 1, superseded: 1 } : {};
      expect(await jobs.countWorkflows('redrive', {})).toEqual(counts);
      expect(await jobs.leftOutAmong('redrive', [job.id])).toEqual(isLeftOut ? [job.id] : []);
      expect(await jobs.control({ kind: 'redrive' }, {})).toMatchObject({ matched: 1, ...counts });
      expect((await jobs.redrive(job.id)).outcome).toBe(isLeftOut ? 'redriven' : 'not_failed');
    });
  }

  for (const later of [
    'waiting',
    'paused',
    'succeeded',
    'dropped',
    'running',
    'failed',
    'canceled',
  ] as const) {
    const counts = later !== 'failed' && later !== 'canceled';
    it(`successorsOf ${counts ? 'names' : 'ignores'} a later job that was ${later} when a paused job was resumed`, async (scene) => {
      const { jobs, node } = scene;
      const { limited, job, successor } = await beforeLaterCall(scene);
      await node.settle(job, { outcome: 'snoozed', delayMs: 0 });
      await jobs.control({ kind: 'pause' }, { ids: [job.id] });
      if (later === 'paused' || later === 'canceled')
        await jobs.control({ kind: counts ? 'pause' : 'cancel' }, { ids: [successor.id] });
      const claim = ['waiting', 'paused', 'canceled'].includes(later) ? undefined : await limited.admitOne();
      const end =
        later === 'failed' ? FAILED : ({ outcome: 'succeeded', drop: later === 'dropped' } as const);
      if (claim && later !== 'running') await node.settle(claim, end);
      await jobs.control({ kind: 'resume' }, { ids: [job.id] });
      if (claim && later === 'running') await node.settle(claim, end);
      expect(await limited.admitOne()).toMatchObject({ id: job.id, wasPaused: true });
      expect(await successorOf(scene, job)).toBe(counts ? successor.id : undefined);
    });
  }

  for (const merged of ['before its enqueue', 'before its success', 'after its success'] as const) {
    const counts = merged === 'before its enqueue';
    it(`a success ${counts ? 'supersedes' : 'does not supersede'} a paused job into which a call was merged ${merged}`, async (scene) => {
      const { jobs, node } = scene;
      const { limited, call } = debouncing(scene);
      const old = await node.inserted(call('a', 1));
      const mergeAt = async (when: typeof merged): Promise<void> => {
        scene.travel(MINUTE_MS);
        if (when === merged) expect(await jobs.insert([call('a', 3)])).toMatchObject([{ id: old.id }]);
        scene.travel(MINUTE_MS);
      };
      await jobs.control({ kind: 'pause' }, {});
      await mergeAt('before its enqueue');
      // This job gets its key at its first claim, so a call is still merged into the paused job.
      const later = await node.claimOne();
      await mergeAt('before its success');
      await node.settle(later, { outcome: 'released', limits: { ...later, ...limited.permits('a') } });
      await node.settle(await limited.admitOne(), { outcome: 'succeeded', drop: true });
      await mergeAt('after its success');
      await jobs.control({ kind: 'resume' }, {});
      scene.travel(2 * HOUR_MS);
      const resumed = await limited.admitOne();
      expect(await successorOf(scene, resumed)).toBe(counts ? later.id : undefined);
      await node.settle(resumed, FAILED);
      expect((await jobs.control({ kind: 'redrive' }, {})).changed.length).toBe(counts ? 0 : 1);
      if (counts) await jobs.redrive(old.id);
      const redriven = await limited.admitOne();
      expect([redriven.wasPaused, await successorOf(scene, redriven)]).toEqual([
        undefined,
        counts ? later.id : undefined,
      ]);
    });
  }

  it('a bulk redrive takes a superseded debounced job that owes an undo', async (scene) => {
    const { job } = await beforeLaterCall(scene);
    await write(scene, job, { records: [CHARGE], undo: 'owed' });
    await scene.node.settle(job, FINAL);
    expect(idsOf((await scene.jobs.control({ kind: 'redrive' }, {})).changed)).toEqual([job.id]);
  });

  it('the later call of another tenant does not supersede a failed debounced job', async (scene) => {
    const { limited, job } = await beforeLaterCall(scene, extras({ tenant: 'b' }));
    await scene.node.settle(job, FAILED);
    await scene.node.settle(await limited.admitOne(), { outcome: 'succeeded' });
    await scene.jobs.insert([{ ...debouncing(scene).call('a', 3), ...extras({ tenant: 'b' }) }]);
    expect(idsOf((await scene.jobs.control({ kind: 'redrive' }, {})).changed)).toEqual([job.id]);
    expect(await successorOf(scene, await limited.admitOne())).toBe(undefined);
  });

  it('reasons.job names the debounce key of a job, and says whether another job waits for it', async (scene) => {
    const { job, successor } = await beforeLaterCall(scene);
    const facts = await Promise.all([job, successor].map(({ id }) => scene.reasons.job(id)));
    expect(facts.map((one) => `${one?.debounceKey} ${!!one?.sharesDebounceKey}`)).toEqual([
      'a true',
      'a false',
    ]);
  });
}
