/** The contract cases for `queue.peek`, with which a worker polls its idle buckets. */
import type { BucketRef } from '../../../store/nodes/membership.js';
import { Limited } from './limits/helpers.js';
import { type Cases, HOUR_MS, isAbout, LANE, type Scene } from './scene.js';

const ACTIVE = { owned: true, completing: false, paused: false, firstDueInMs: undefined };

async function firstDueInMs({ connection, node }: Scene, bucket: BucketRef = node.bucket) {
  return (await connection.queue.peek([bucket]))[0]?.firstDueInMs;
}

export function describePeek({ it, expect }: Cases): void {
  it('peek answers for each bucket in order, with the due time of its first job of any name, and claims nothing', async (scene) => {
    const { node, jobs, connection } = scene;
    const [empty, later] = [
      await connection.nodes.openBucket(node.ref, 'empty'),
      await connection.nodes.openBucket(node.ref, 'later'),
    ];
    const due = node.job({ priority: 0 });
    await jobs.insert([
      due,
      node.job({ lane: 'later', delayMs: 2 * HOUR_MS }),
      node.job({ lane: 'later', delayMs: HOUR_MS, priority: 4, name: 'contract.other' }),
    ]);
    const [first, second, third] = await connection.queue.peek([later, empty, node.bucket]);
    expect(isAbout(first?.firstDueInMs, HOUR_MS)).toBe(true);
    expect(second).toEqual(ACTIVE);
    expect(isAbout(third?.firstDueInMs, 0)).toBe(true);
    expect((await scene.claimNext()).id).toBe(due.id);
    expect(await firstDueInMs(scene)).toBe(undefined);
  });

  it('peek counts only the jobs of its priority for a bucket with a priority', async (scene) => {
    const { node, jobs } = scene;
    await jobs.insert([node.job({ priority: 2 }), node.job({ priority: 3, delayMs: HOUR_MS })]);
    expect(isAbout(await firstDueInMs(scene, { ...node.bucket, priority: 3 }), HOUR_MS)).toBe(true);
    expect(await firstDueInMs(scene, { ...node.bucket, priority: 4 })).toBe(undefined);
  });

  it('peek counts a job with limits', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1 });
    await limited.insert(1, '', { delayMs: HOUR_MS });
    expect(isAbout(await firstDueInMs(scene), HOUR_MS)).toBe(true);
    scene.travel(2 * HOUR_MS);
    expect(isAbout(await firstDueInMs(scene), -HOUR_MS)).toBe(true);
  });

  it('peek counts a job that was running in two crashes', async (scene) => {
    await scene.jobs.insert([scene.node.job()]);
    for (const crashes of [0, 1]) {
      const { node } = await scene.peer({ id: 'crashing' });
      expect((await node.claim(1))[0]?.crashes).toBe(crashes);
      await node.crash();
      scene.travel(HOUR_MS);
    }
    expect(((await firstDueInMs(scene)) ?? Infinity) < 0).toBe(true);
  });

  it('peek reports a paused lane, a drained bucket and a bucket of another epoch', async ({
    node,
    connection,
  }) => {
    const { bucket } = node;
    const { queue, nodes, buckets } = connection;
    await buckets.pauseLane(LANE);
    expect(await queue.peek([bucket])).toEqual([{ ...ACTIVE, paused: true }]);
    await nodes.setBucketStatus(bucket, 'active', 'completing');
    expect(await queue.peek([bucket])).toEqual([{ ...ACTIVE, completing: true }]);
    expect(await queue.peek([{ ...bucket, epoch: bucket.epoch + 1 }])).toEqual([{ ...ACTIVE, owned: false }]);
  });
}
