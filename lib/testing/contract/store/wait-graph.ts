/** Cases of `describeStoreContract` for the graph of jobs that wait for each other through batches and ordered keys. */
import { uuidv7 } from 'uuidv7';
import { LIMIT, Limited } from './limits/helpers.js';
import { type Cases, HOUR_MS, type Scene } from './scene.js';
import { awaitChildren, openWait } from './steps/helpers.js';
import { required } from './subject.js';

const ORDERED = { concurrency: 1, isKeyed: true, order: 'kept' } as const;

/**
 * Creates a deadlock: a parent waits for its child, and the child is queued behind the parent under the ordered key
 * `a`.
 */
export async function makeCycle(
  scene: Scene,
): Promise<{ readonly parentId: string; readonly childId: string }> {
  const limited = await Limited.declare(scene, ORDERED);
  await limited.insert(1, 'a');
  const parent = await limited.admitOne();
  const { children } = await awaitChildren(scene, parent, 1, { limits: limited.permits('a') });
  return { parentId: parent.id, childId: required(children[0], 'a child').id };
}

export function describeWaitGraph({ it, expect }: Cases): void {
  it('the wait graph has no links and no queues for a job that waits for nothing, or for an unknown job', async ({
    node,
    waitGraph,
  }) => {
    for (const id of [(await node.inserted()).id, uuidv7()])
      expect([await waitGraph.linksFrom([id]), await waitGraph.queuesOfAncestors(id)]).toEqual([[], []]);
  });

  it('queuesOfAncestors finds the ordered queue of a grandparent that waits', async (scene) => {
    const limited = await Limited.declare(scene, ORDERED);
    await limited.insert(1, 'a');
    const grandparent = await limited.admitOne();
    await awaitChildren(scene, grandparent, 1);
    await awaitChildren(scene, await scene.claimNext(), 1);
    const { id } = await scene.claimNext();
    expect(await scene.waitGraph.queuesOfAncestors(id)).toEqual([
      { jobId: grandparent.id, limit: LIMIT, key: 'a' },
    ]);
  });

  it('linksFrom links a parent to its child, and the child to the first job of its queue', async (scene) => {
    const { parentId, childId } = await makeCycle(scene);
    expect(await scene.waitGraph.linksFrom([parentId])).toEqual([{ jobId: parentId, waitsFor: childId }]);
    expect(await scene.waitGraph.linksFrom([childId])).toEqual([
      { jobId: childId, waitsFor: parentId, limit: LIMIT, key: 'a' },
    ]);
  });

  it('linksFrom returns no link through an ordered queue whose concurrency is no longer 1', async (scene) => {
    const { childId } = await makeCycle(scene);
    await scene.limits.change(LIMIT, { kind: 'set', numbers: { concurrency: 2 } });
    expect(await scene.waitGraph.linksFrom([childId])).toEqual([]);
  });

  it('a parent that also waits for a timer has no links to its children', async (scene) => {
    const limited = await Limited.declare(scene, ORDERED);
    await limited.insert(1, 'a');
    const parent = await limited.admitOne();
    await openWait(scene, parent, [{ branch: 'timer', delayMs: HOUR_MS }], 'sleep', 3);
    await awaitChildren(scene, parent, 1, { limits: limited.permits('a') });
    expect(await scene.waitGraph.linksFrom([parent.id])).toEqual([]);
  });
}
