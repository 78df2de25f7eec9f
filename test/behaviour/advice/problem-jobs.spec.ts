/**
 * Each test puts healthy jobs beside the jobs of a problem. The finding's filter, its "Show" list, and the links and
 * buttons in its advice must select only the jobs of the problem.
 */
import { beforeEach, describe, expect, it } from '@jest/globals';
import {
  defineSignal,
  type Finding,
  type FindingCode,
  UnrecoverableError,
  type WaitingForLimit,
} from 'nestjs-ratchet';
import { parseFixCommand } from '../../../lib/admin/operator/fix-commands.js';
import { linkFor, placeOfLimit } from '../../../lib/admin/operator/fix-controls.js';
import { ContractNode } from '../../../lib/testing/contract/store/jobs/bench.js';
import { extras, registrationOf } from '../../../lib/testing/contract/store/scene.js';
import { until } from '../../support/until.js';
import { openDashboard, showOf } from './dashboard.js';
import { insertOld } from './floods.js';
import { commandsIn } from './follow-advice.js';
import { awkward, type Handler, JOB_NAME, NODE_ID, Scene, TENANTS } from './scene.js';
import { KEY, limitedWorker, otherWorker, TENANT } from './situations.js';

const scene = new Scene();
const HOUR_MS = 3_600_000;
beforeEach(() => scene.open({ context: TENANTS }));

const findingOf = (code: FindingCode, data: Record<string, unknown> = {}): Promise<Finding> =>
  until(async () => {
    const wanted = expect.objectContaining(data);
    return (await scene.scheduler.diagnose()).find(
      (one) => one.code === code && wanted.asymmetricMatch(one.data),
    );
  }, 10_000);

/** @param verbs - The commands of the advice that must select the same jobs. */
async function expectJobs(finding: Finding, ids: string[], verbs: string[] = []): Promise<void> {
  const dashboard = await openDashboard(scene);
  const expected = ids.toSorted();
  expect(await dashboard.idsAt(showOf(finding))).toEqual(expected);
  expect((await scene.scheduler.find(finding.filter)).jobs.map(({ id }) => id).sort()).toEqual(expected);
  for (const verb of verbs) {
    const code = commandsIn(finding.fix).get(verb)!;
    const command = parseFixCommand(code)!;
    expect(await dashboard.idsAt(linkFor({ ...command, verb: 'jobs' }))).toEqual(expected);
    if (verb !== 'jobs') expect(await dashboard.previewOf(code)).toMatchObject({ matched: ids.length });
  }
}

describe('the jobs of a finding', () => {
  it('steps_changed selects the workflows that are held at its step, and no other job of that name', async () => {
    const Approved = defineSignal('approved', { perTenant: false });
    let isDeployed = false;
    const { enqueue, scheduler } = await scene.worker(async (step: string, ctx) => {
      await (isDeployed ? ctx.sleep(step, '1s') : ctx.step(step, () => 1));
      await ctx.waitForSignal('approval', Approved.for(step));
      await ctx.sleep('rest', '7d');
    });
    const start = (step: string) => scene.reaches('signal', enqueue(step));
    const held = [await start(KEY), await start(KEY)];
    const [elsewhere, repaired, waiting] = [
      await start(`${KEY}. `),
      await start('repaired'),
      await start('ok'),
    ];
    const nextWeek = await enqueue(KEY, { delay: '7d' });
    isDeployed = true;
    for (const key of [KEY, `${KEY}. `, 'repaired']) await scheduler.signal(Approved, undefined, { key });
    for (const id of [...held, elsewhere, repaired]) await scene.reaches('steps_changed', id);
    isDeployed = false;
    // This job keeps the error with which it was held.
    await scheduler.reschedule(repaired, { delay: 0 });
    await scene.reaches('sleeping', repaired);

    await expectJobs(await findingOf('steps_changed', { step: KEY }), held, ['run-now', 'cancel', 'abandon']);
    const { jobs } = await scheduler.find({ held: true });
    expect(jobs.map(({ id, held }) => [id, held])).toEqual(
      [elsewhere, ...held.toReversed()].map((id) => [id, true]),
    );
    for (const id of [repaired, waiting, nextWeek])
      expect(await scheduler.get(id)).not.toHaveProperty('held');
    await expect(scheduler.redrive({ held: true })).rejects.toThrow('applies to no pending or waiting job');
  });

  it('no_handler selects the delayed and the paused jobs of its name too, and none that have ended', async () => {
    await otherWorker(scene);
    const enqueue = async (name: string, delay = 0) =>
      (await scene.scheduler.enqueueNamed(name, null, { delay })).id;
    const ids = [await enqueue(JOB_NAME), await enqueue(JOB_NAME, HOUR_MS), await enqueue(JOB_NAME)];
    await scene.scheduler.pause(ids[2]!);
    await scene.scheduler.cancel(await enqueue(JOB_NAME));
    await enqueue('other', HOUR_MS);
    await expectJobs(await findingOf('no_handler'), ids, ['cancel', 'abandon']);
  });

  it('version_too_new leaves out the jobs of its name that have another version', async () => {
    const { enqueue, scheduler } = await scene.worker();
    await enqueue(null, { delay: '7d' });
    await scheduler.enqueueNamed(JOB_NAME, null, { version: 3 });
    const { id } = await scheduler.enqueueNamed(JOB_NAME, null, { version: 2 });
    await expectJobs(await findingOf('version_too_new', { version: 2 }), [id]);
  });

  it('lane_blocked leaves out the jobs that run on another node', async () => {
    const policy = { lane: 'elsewhere' };
    const other = await scene.worker(scene.hang, { policy, options: { nodeId: awkward('other') } });
    await scene.reaches('running', other.enqueue());
    await scene.buckets.drainNode(awkward('other'));
    await until(async () => (await scene.buckets.list()).every(({ status }) => status !== 'active'));
    const { options, leap } = scene.hastyNode();
    const { enqueue } = await scene.worker(scene.hang, { options: { concurrency: 1, ...options } });
    const blocker = await scene.reaches('running', enqueue());
    await enqueue();
    leap(6);
    await expectJobs(await findingOf('lane_blocked', { node: NODE_ID }), [blocker], ['jobs']);
  });

  it('job_stuck leaves out the other running jobs', async () => {
    const { options, leap } = scene.hastyNode();
    const { enqueue } = await scene.worker(scene.hang, {
      options: { ...options, heartbeat: { grace: '3s' } },
    });
    const stuck = await scene.reaches('running', enqueue());
    await scene.reaches('running', enqueue(null, { timeout: '1d' }));
    leap(61);
    await expectJobs(await findingOf('job_stuck'), [stuck]);
  });

  it('jobs_failed leaves out the jobs that failed before the last hour', async () => {
    const connection = await scene.apps.testStore.open();
    connection.jobs.travel(-2 * HOUR_MS);
    const ref = await connection.nodes.registerNode(registrationOf({ id: 'gone' }));
    const node = new ContractNode(connection, ref, await connection.nodes.openBucket(ref, 'default'));
    await node.settle(await node.claimOne(), { outcome: 'failed', error: 'long ago' });
    await connection.nodes.removeNode(node.ref);
    connection.jobs.travel(0);
    const { enqueue } = await scene.worker(scene.fail);
    const id = await scene.reaches('failed', enqueue());
    await expectJobs(await findingOf('jobs_failed'), [id], ['jobs', 'redrive']);
  });

  it('undo_owed leaves out the failed jobs of its name that were undone', async () => {
    const handler: Handler = async (canUndo: boolean, ctx) => {
      await ctx.step('charge', () => 1, { compensate: () => canUndo || scene.fail() });
      throw new UnrecoverableError('The order is invalid.');
    };
    const { enqueue } = await scene.worker(handler);
    await scene.reaches('failed', enqueue(true));
    const id = await scene.reaches('failed', enqueue(false));
    await expectJobs(await findingOf('undo_owed'), [id]);
  });

  it("a flood selects its tenant's due jobs, but no delayed or paused job, and none of another tenant", async () => {
    const { enqueue } = await scene.worker(scene.hang, { options: { concurrency: 1, context: TENANTS } });
    await scene.reaches('running', enqueue());
    const flood = { name: JOB_NAME, ...extras({ tenant: TENANT }) };
    await insertOld(scene, 3, flood, HOUR_MS / 2);
    await scene.scheduler.pause({ tenant: TENANT });
    await insertOld(scene, 5, flood, -HOUR_MS);
    // The node may claim some of the oldest jobs ahead.
    await insertOld(scene, 30, { name: JOB_NAME, ...extras({ tenant: 'small' }) }, 2 * HOUR_MS);
    await insertOld(scene, 1_100, flood);
    const finding = await findingOf('backlog_old', {
      tenants: [expect.objectContaining({ tenant: TENANT })],
    });
    const dashboard = await openDashboard(scene);
    const move = commandsIn(finding.fix).get('move')!;
    const { toLane: _, ...selected } = parseFixCommand(move)!.flags;
    expect(showOf(finding)).toEqual({ view: 'jobs', query: selected });
    expect(await scene.scheduler.count(finding.filter)).toBe(1_100);
    expect(await dashboard.previewOf(move)).toMatchObject({ matched: 1_100 });
  });
});

it('the link "Waiting for" of a job without a tenant opens its key of a perTenant limit', async () => {
  await limitedWorker(scene, { perTenant: true, concurrency: { limit: 1, key: () => KEY } }, scene.hang);
  const enqueue = async () => (await scene.scheduler.enqueueNamed(JOB_NAME, null)).id;
  await scene.reaches('running', enqueue());
  const { waitingFor } = (await scene.scheduler.get(await scene.reaches('limit', enqueue())))!;
  const place = placeOfLimit(waitingFor as WaitingForLimit);
  expect(await (await openDashboard(scene)).open(place)).toMatchObject({ keys: [{ key: KEY, waiting: 1 }] });
});
