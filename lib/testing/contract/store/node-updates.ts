/** The contract cases for a node whose handlers change while it runs. */
import { FAILURE_SUFFIX } from '../../../jobs/definition/define-job.js';
import type { NodeRegistration } from '../../../store/nodes/membership.js';
import { Limited } from './limits/helpers.js';
import { type Cases, DAY_MS, HOUR_MS, JOB_NAME, LANE, registrationOf, type Scene } from './scene.js';

const CHANGED = {
  lanes: [LANE, 'late'],
  handlers: [JOB_NAME, JOB_NAME + FAILURE_SUFFIX],
  failureHandlers: [{ jobName: JOB_NAME, lane: 'late' }],
  disabled: { late: [0] },
} as const;

const update = async ({ connection, node }: Scene, changes: Partial<NodeRegistration>) =>
  connection.nodes.updateNode(node.ref, registrationOf({ id: node.ref.id, ...changes }));

export function describeNodeUpdates({ it, expect }: Cases): void {
  it('updateNode replaces lanes, handlers and disabled priorities, and keeps the epoch and state', async (scene) => {
    const { node, jobs, connection } = scene;
    const insertLowest = () => jobs.insert([node.job({ lane: 'late', priority: 0 })]);
    await update(scene, CHANGED);
    expect(await insertLowest()).toEqual([{ outcome: 'disabled', nodes: ['first'] }]);
    await update(scene, { lanes: ['late'] });
    await insertLowest();
    expect(await jobs.count({})).toBe(1);
    await connection.nodes.setNodeState(node.ref, 'draining');
    await update(scene, { lanes: [], handlers: [] });
    expect(await connection.nodes.nodes()).toMatchObject([
      { ...node.ref, state: 'draining', lanes: [], handlers: [] },
    ]);
  });

  it('updateNode declares a failure handler, which is kept while the node has it', async (scene) => {
    await update(scene, CHANGED);
    expect(await scene.jobs.count({ parentId: (await scene.failOne()).id, lanes: ['late'] })).toBe(1);
    for (const forgotten of [[], [JOB_NAME]]) {
      scene.travel(2 * DAY_MS);
      expect(await scene.connection.nodes.forgetFailureHandlers(DAY_MS)).toEqual(forgotten);
      await update(scene, {});
    }
  });

  it('declareFailureHandlers gives a failed job the job of its handler, before any node lists that handler', async (scene) => {
    await scene.connection.nodes.declareFailureHandlers([{ jobName: JOB_NAME, lane: 'earlier' }]);
    await scene.connection.nodes.declareFailureHandlers(CHANGED.failureHandlers);
    expect(await scene.jobs.count({ parentId: (await scene.failOne()).id, lanes: ['late'] })).toBe(1);
  });

  it('updateNode changes nothing for an earlier epoch', async (scene) => {
    const successor = await scene.peer({ id: 'first' });
    await update(scene, CHANGED);
    expect(await scene.connection.nodes.nodes()).toMatchObject([{ lanes: [LANE], handlers: [JOB_NAME] }]);
    expect(await scene.jobs.count({ parentId: (await successor.failOne()).id })).toBe(0);
  });

  it('a node without handlers records outcomes, and finds no job to claim', async (scene) => {
    const { node } = scene;
    const { nodes, queue } = scene.connection;
    const { id, claimSeq } = await node.claimOne();
    await scene.jobs.insert([node.job(), node.job({ lane: 'unserved' })]);
    const limited = await Limited.declare(scene, { concurrency: 1 });
    await limited.insert(1);
    const none = { handlers: [], lane: LANE, cursors: {}, node: node.ref, known: [] };
    await update(scene, { handlers: [] });
    scene.travel(HOUR_MS);
    const settle = [{ id, claimSeq, outcome: 'succeeded' } as const];
    const { recorded, claimed } = await node.exchange({ handlers: [], want: 5, settle });
    expect([recorded.length, claimed]).toEqual([1, []]);
    expect((await node.exchange({ handlers: [], want: 1, suspect: false })).claimed).toEqual([]);
    expect(await limited.admitAll({ handlers: [], limits: [] })).toEqual([]);
    const streams = [{ priority: 2, upTo: (await scene.jobs.now()).toISOString() } as const];
    expect((await queue.probe?.({ ...none, streams }))?.oldest ?? {}).toEqual({});
    await queue.foreign(none);
    expect((await nodes.starving({ ...none, afterMs: 0 })).streams).toEqual([]);
    const bucket = await nodes.openFallback({ ...none, lane: 'unserved' });
    expect(bucket && (await nodes.fallbackNeeded({ bucket, handlers: [] }))).toBe('idle');
  });
}
