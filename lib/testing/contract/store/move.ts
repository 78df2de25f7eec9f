/** Cases of `describeStoreContract` for the action `move`, which sets the lane or the priority of jobs. */
import { Limited } from './limits/helpers.js';
import { type Cases, HOUR_MS, idsOf, LANE } from './scene.js';

const OTHER = { kind: 'move', lane: 'other' } as const;

export function describeMove({ it, expect }: Cases): void {
  it('a move changes only the lane and the priority, and only of jobs that are not running', async (scene) => {
    const { jobs, node, view } = scene;
    const running = await node.claimOne();
    const moving = [await node.inserted({ delayMs: HOUR_MS, businessKey: 'key' }), await node.inserted()];
    await jobs.control({ kind: 'pause' }, { ids: idsOf(moving.slice(1)) });
    const before = await Promise.all(moving.map(view));
    const [move, to] = [{ ...OTHER, priority: 0 } as const, { lane: 'other', priority: 0 }];
    expect(await jobs.countControllable('move', {})).toBe(2);
    expect(await jobs.control(move, {})).toMatchObject({ matched: 2, changed: [to, to] });
    expect(await Promise.all(moving.map(view))).toEqual(before.map((job) => ({ ...job, ...to })));
    expect(await view(running)).toMatchObject({ lane: LANE, priority: running.priority });
    expect(await jobs.control(move, {})).toMatchObject({ matched: 2, changed: [] });
  });

  it('a moved job is claimed by its new priority', async ({ jobs, node, claimNext }) => {
    const [, { id }] = [await node.inserted(), await node.inserted()];
    await jobs.control({ kind: 'move', priority: 4 }, { ids: [id] });
    expect(await claimNext()).toMatchObject({ id, lane: LANE, priority: 4 });
  });

  it('a moved job with a limit and the jobs that it leaves do not wait for each other', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 5, isKeyed: true });
    const ids = await limited.insert(4, 'key');
    const bucket = await scene.connection.nodes.openBucket(scene.node.ref, 'other');
    expect(await limited.admitIds({ bucket })).toEqual([]);
    await scene.jobs.control(OTHER, { ids: ids.slice(0, 1) });
    await scene.jobs.control({ kind: 'move', priority: 4 }, { ids: ids.slice(3) });
    expect(idsOf((await limited.admit({ want: 1 })).claimed)).toEqual(ids.slice(3));
    expect(await limited.admitIds()).toEqual(ids.slice(1, 3));
    expect(await limited.admitIds({ bucket })).toEqual(ids.slice(0, 1));
  });

  it('the jobs of an ordered key keep their order across lanes and priorities', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true, order: 'kept' });
    const ids = await limited.insert(3, 'key');
    const bucket = await scene.connection.nodes.openBucket(scene.node.ref, 'other');
    expect(await limited.admitIds({ bucket })).toEqual([]);
    await scene.jobs.control(OTHER, { ids: ids.slice(0, 1) });
    await scene.jobs.control({ kind: 'move', priority: 4 }, { ids: ids.slice(2) });
    expect(await limited.admitIds()).toEqual([]);
    expect(await limited.admitIds({ bucket })).toEqual(ids.slice(0, 1));
    await scene.jobs.control({ kind: 'move', lane: LANE }, {});
    expect(await limited.admitIds()).toEqual([]);
  });
}
