/** The SQL function `claim_only_job` is a shortcut. Each case below is a reason for which it must not simply claim a new job. */
import { afterEach, beforeEach, describe, expect, it } from '@jest/globals';
import { FEATURE_LIMIT } from '../../../lib/jobs/rules/job-rules.js';
import { LIMIT, Limited, type LimitShape } from '../../../lib/testing/contract/store/limits/helpers.js';
import { HOUR_MS, idsOf, JOB_NAME, Scene } from '../../../lib/testing/contract/store/scene.js';
import { OpenedSubject } from '../../../lib/testing/contract/store/subject.js';
import { createPostgresStore } from '../../support/stores/postgres.js';

const ORDERED = { concurrency: 1, isKeyed: true, order: 'kept' } as const;
const RETRIED = { outcome: 'retried', error: 'again', delayMs: 0 } as const;

let created: Awaited<ReturnType<typeof createPostgresStore>>;
let scene: Scene;

beforeEach(async () => {
  created = await createPostgresStore();
  const opened = new OpenedSubject({ store: created.store });
  scene = await Scene.begin({ opened, connections: [], offsetMs: 0 }, await opened.connect(), {
    graceMs: HOUR_MS,
  });
});
afterEach(async () => {
  await scene.opened.close();
  await created.drop();
});

/** Runs one job, because only a bucket that has found a job before takes the shortcut. */
async function quietBucket(shape: LimitShape = ORDERED): Promise<Limited> {
  const limited = await Limited.declare(scene, shape);
  await limited.insert(1, 'first');
  await scene.node.settle(await limited.admitOne(), { outcome: 'succeeded' });
  return limited;
}

const claimedIds = async (limited: Limited, want = 10): Promise<string[]> =>
  idsOf((await limited.admit({ want })).claimed);

describe('an admission that finds a single new job', () => {
  it.each([ORDERED, { concurrency: 2, isKeyed: true }])(
    'claims it without listing its queue, beside a full key: %j',
    async (shape) => {
      const limited = await quietBucket(shape);
      await limited.insert(3, 'full');
      await limited.admitAll();
      await created.database.query('alter table ratchet.line add check (false) not valid');
      const [id] = await limited.insert(1, 'a');
      const { turns: permits } = limited.permits('a');
      expect((await limited.admit()).claimed).toMatchObject([{ id, started: true, executions: 1, permits }]);
      expect(await created.database.query('select from ratchet.line_change')).toEqual([]);
    },
  );

  it.each<[string, (limited: Limited) => Promise<unknown>, object?]>([
    ['its key is full', async (limited) => [await limited.insert(1, 'a'), await limited.admitOne()]],
    [
      'its limit is paused',
      async (limited) => [await scene.limits.change(LIMIT, { kind: 'pause' }), await limited.admit()],
    ],
    [
      'its key is on hold',
      async (limited) => [await scene.limits.hold(LIMIT, 'a', HOUR_MS), await limited.admit()],
    ],
    ['it is not due', () => Promise.resolve(), { delayMs: HOUR_MS }],
    ['it is in another lane', () => Promise.resolve(), { lane: 'other' }],
    ['the node lacks its handler', () => Promise.resolve(), { name: 'other' }],
    ['it is too new for the handler', () => Promise.resolve(), { version: 2 }],
  ])('leaves the job if %s', async (_, prepare, overrides = {}) => {
    const limited = await quietBucket();
    await prepare(limited);
    await limited.insert(1, 'a', overrides);
    expect(await claimedIds(limited)).toEqual([]);
  });

  it('leaves the job if it is reserved for other nodes', async () => {
    const limited = await quietBucket();
    const turns = [...limited.permits('a').turns, { limit: FEATURE_LIMIT, key: 'new', rateKey: 'new' }];
    await limited.insert(1, 'a', { limits: { turns, order: 'kept' } });
    expect(await claimedIds(limited)).toEqual([]);
  });

  it('leaves the job if a failed job blocks its key', async () => {
    const limited = await quietBucket({ ...ORDERED, order: 'held' });
    await limited.insert(1, 'a');
    await scene.node.settle(await limited.admitOne(), { outcome: 'failed', error: 'no' });
    await limited.insert(1, 'a');
    expect(await claimedIds(limited)).toEqual([]);
  });

  it('leaves the job if a paused job blocks its key', async () => {
    const limited = await quietBucket({ ...ORDERED, order: 'held' });
    const [paused] = await limited.insert(1, 'a');
    await scene.jobs.control({ kind: 'pause' }, { ids: [paused!] });
    await limited.admit();
    await limited.insert(1, 'a');
    expect(await claimedIds(limited)).toEqual([]);
  });

  it('leaves the job if it was in two crashes, and the node already runs such a job', async () => {
    const limited = await quietBucket();
    await limited.insert(1, 'a');
    await created.database.query('update ratchet.job set crashes = 2');
    expect((await limited.admit({ suspect: false })).claimed).toEqual([]);
  });

  it('leaves the only slot to an older job without limits', async () => {
    const limited = await quietBucket();
    await scene.node.inserted();
    await limited.insert(1, 'a');
    expect(await claimedIds(limited, 1)).toEqual([]);
  });

  it('gives the only slot to an older job whose permit has become free', async () => {
    const limited = await quietBucket();
    const [, older] = await limited.insert(2, 'b');
    await scene.node.settle(await limited.admitOne(), { outcome: 'succeeded' });
    await limited.insert(1, 'a');
    expect(await claimedIds(limited, 1)).toEqual([older]);
  });

  it('leaves the permit to an older job that only another node can run', async () => {
    const limited = await quietBucket({ concurrency: 1 });
    await limited.insert(1);
    const holder = await limited.admitOne();
    await limited.insert(1, '', { name: 'other' });
    const handlers = [JOB_NAME, 'other'].map((name) => ({ name, version: 1 }));
    await limited.on(await scene.peer({ graceMs: HOUR_MS })).admit({ handlers });
    await scene.node.settle(holder, { outcome: 'succeeded' });
    await limited.insert(1);
    expect(await claimedIds(limited)).toEqual([]);
  });

  it('counts the start against a rate', async () => {
    const limited = await quietBucket({ ...ORDERED, rateLimit: { max: 1, durationMs: HOUR_MS } });
    await limited.insert(1, 'a');
    expect(await limited.admit()).toMatchObject({ claimed: [{ started: true }], counted: true });
  });

  it('returns a large payload', async () => {
    const limited = await quietBucket();
    const payload = 'x'.repeat(5_000);
    await limited.insert(1, 'a', { payload: JSON.stringify(payload) });
    expect((await limited.admit()).claimed).toMatchObject([{ payload }]);
  });

  it('claims the job ahead if no slot is free', async () => {
    const limited = await quietBucket();
    await limited.insert(1, 'a');
    expect((await limited.admit({ want: 0, wantAhead: 1 })).claimed).toMatchObject([{ started: false }]);
  });

  it('removes the row of a key queue that was listed before its job was due', async () => {
    const limited = await quietBucket();
    const ids = await limited.insert(1, 'a', { delayMs: HOUR_MS });
    await limited.admit();
    await created.database.query('update ratchet.job set scheduled_at = created_at');
    expect(await claimedIds(limited)).toEqual(ids);
    expect(await created.database.query('select from ratchet.line')).toEqual([]);
  });

  it('claims a retry only once', async () => {
    const limited = await quietBucket();
    const ids = await limited.insert(1, 'a');
    await scene.node.settle(await limited.admitOne(), RETRIED);
    expect([await claimedIds(limited), await claimedIds(limited)]).toEqual([ids, []]);
  });

  it('does not wait for a transaction that has locked the job, and claims the job afterwards', async () => {
    const limited = await quietBucket();
    const ids = await limited.insert(1, 'a');
    const holder = await created.database.connect();
    await holder.query('begin; select from ratchet.job for update');
    expect(await claimedIds(limited)).toEqual([]);
    await holder.query('rollback');
    scene.travel(2_000);
    expect(await claimedIds(limited)).toEqual(ids);
  });
});
