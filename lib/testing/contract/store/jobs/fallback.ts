/**
 * Contract cases for due jobs that no bucket serves, and for the fallback buckets that are opened to run those jobs.
 */
import { uuidv7 } from 'uuidv7';
import type { NodeRef } from '../../../../store/nodes/membership.js';
import type { StarvingStream } from '../../../../store/upkeep/upkeep.js';
import type { JobBench } from './bench.js';

const AFTER_MS = 150_000;

export function describeFallback(bench: JobBench): void {
  const { it } = bench.runner;
  const handlers = [{ name: 'contract.job', version: 1 }];

  const starvingIn = async (
    lane: string,
    node: NodeRef,
    known: readonly string[] = [],
  ): Promise<readonly StarvingStream[]> => {
    const { streams } = await bench.nodes.starving({ node, handlers, afterMs: AFTER_MS, known });
    return streams.filter((stream) => stream.lane === lane);
  };
  const open = (node: NodeRef, lane: string, known: readonly string[] = []) =>
    bench.nodes.openFallback({ node, lane, known });

  it('starving lists long-overdue jobs that no live bucket serves, by lane and priority', async () => {
    const node = await bench.node();
    const lane = `lane-${uuidv7()}`;
    await node.inserted({ lane, delayMs: 1_000_000 });
    await node.inserted({ lane, name: 'contract.other' });
    await node.inserted({ lane, version: 2 });
    await node.inserted({ lane });
    await node.inserted({ lane });
    await node.inserted({ lane, priority: 4 });
    await node.inserted();
    bench.expect(await starvingIn(lane, node.ref)).toEqual([]);
    await bench.later(AFTER_MS + 5_000, async () => {
      const found = await starvingIn(lane, node.ref);
      bench.expect(found.map(({ priority, due, names }) => [priority, due, names])).toEqual([
        [4, 1, ['contract.job']],
        [2, 2, ['contract.job']],
      ]);
      bench
        .expect(found.every(({ oldestMs }) => oldestMs > AFTER_MS && oldestMs < AFTER_MS + 60_000))
        .toBe(true);
      bench.expect(await starvingIn(node.bucket.lane, node.ref)).toEqual([]);
      const { served } = await bench.nodes.starving({
        node: node.ref,
        handlers,
        afterMs: AFTER_MS,
        known: [],
      });
      bench.expect([served.includes(node.bucket.lane), served.includes(lane)]).toEqual([true, false]);
      // A bucket for priority 4 serves only that priority, so priority 2 is still reported.
      await bench.nodes.openBucket(node.ref, lane, 4);
      bench.expect((await starvingIn(lane, node.ref)).map(({ priority }) => priority)).toEqual([2]);
      await bench.nodes.openBucket(node.ref, lane);
      bench.expect(await starvingIn(lane, node.ref)).toEqual([]);
    });
  });

  it('starving reports a lane whose only bucket is completing, or belongs to a removed or draining node', async () => {
    const asking = await bench.node();
    const left = await bench.node();
    const drains = await bench.node();
    const finishes = await bench.node();
    for (const node of [left, drains, finishes]) await node.inserted();
    await bench.nodes.removeNode(left.ref);
    await bench.nodes.setNodeState(drains.ref, 'draining');
    await bench.nodes.setBucketStatus(finishes.bucket, 'active', 'completing');
    await bench.later(AFTER_MS + 5_000, async () => {
      for (const { bucket } of [left, drains, finishes]) {
        bench.expect((await starvingIn(bucket.lane, asking.ref)).length).toBe(1);
      }
    });
  });

  it('simultaneous openFallback calls open one bucket for a lane, and that bucket claims every priority', async () => {
    const nodes = [await bench.node(), await bench.node(), await bench.node()] as const;
    const lane = `lane-${uuidv7()}`;
    const jobs = [
      await nodes[0].inserted({ lane, priority: 0 }),
      await nodes[0].inserted({ lane, priority: 4 }),
    ];
    const opened = await Promise.all(nodes.map(({ ref }) => open(ref, lane)));
    const buckets = opened.filter((bucket) => bucket !== undefined);
    bench.expect(buckets.length).toBe(1);
    const [bucket] = buckets;
    if (!bucket) throw new Error('Expected openFallback to return a bucket to one of the nodes.');
    bench.expect(bucket).toMatchObject({ lane, kind: 'fallback' });
    const { claimed } = await nodes[0].exchange({ bucket, want: 10 });
    bench.expect(claimed.map(({ id }) => id)).toEqual(jobs.map(({ id }) => id).reverse());
    await bench.later(AFTER_MS + 5_000, async () => {
      for (const { ref } of nodes) bench.expect(await starvingIn(lane, ref, [bucket.id])).toEqual([]);
    });
    // After the fallback bucket is deleted, another node can open a fallback bucket for the lane.
    for (const { id, claimSeq } of claimed) {
      await nodes[0].exchange({ bucket, settle: [{ id, claimSeq, outcome: 'succeeded' }], wait: true });
    }
    for (const [from, to] of [
      ['active', 'completing'],
      ['completing', 'ready_to_drain'],
      ['ready_to_drain', 'draining'],
      ['draining', 'ready_to_delete'],
    ] as const) {
      bench.expect(await bench.nodes.setBucketStatus(bucket, from, to)).toBe(true);
    }
    const next = await open(nodes[1].ref, lane);
    bench.expect(next?.node).toEqual(nodes[1].ref);
  });

  it('openFallback returns the same bucket again after a lost reply, and no bucket to a draining node', async () => {
    const node = await bench.node();
    const lane = `lane-${uuidv7()}`;
    await node.inserted({ lane });
    const lost = await open(node.ref, lane);
    const found = await open(node.ref, lane);
    bench.expect(found).toEqual(lost);
    const known = [lost?.id ?? ''];
    bench.expect(await open(node.ref, lane, known)).toBe(undefined);
    await bench.later(AFTER_MS + 5_000, async () => {
      bench.expect((await starvingIn(lane, node.ref)).length).toBe(1);
      bench.expect((await starvingIn(lane, node.ref, known)).length).toBe(0);
    });
    const draining = await bench.node();
    await bench.nodes.setNodeState(draining.ref, 'draining');
    bench.expect(await open(draining.ref, `lane-${uuidv7()}`)).toBe(undefined);
  });

  it('fallbackNeeded returns "starving" only while the lane has jobs that the node can run and no other bucket serves', async () => {
    const node = await bench.node();
    const lane = `lane-${uuidv7()}`;
    const bucket = await open(node.ref, lane);
    if (!bucket)
      throw new Error(
        'Expected openFallback to return a bucket, because the lane has no fallback bucket yet.',
      );
    const need = (): Promise<string> => bench.nodes.fallbackNeeded({ bucket, handlers });
    bench.expect(await need()).toBe('idle');
    await node.inserted({ lane, name: 'contract.other' });
    bench.expect(await need()).toBe('idle');
    await node.inserted({ lane, priority: 1, delayMs: 1_000_000 });
    bench.expect(await need()).toBe('starving');
    await bench.nodes.openBucket(node.ref, lane, 3);
    bench.expect(await need()).toBe('starving');
    const real = await bench.nodes.openBucket(node.ref, lane, 1);
    bench.expect(await need()).toBe('served');
    await node.inserted({ lane, priority: 2 });
    bench.expect(await need()).toBe('starving');
    await bench.nodes.openBucket(node.ref, lane);
    bench.expect(await need()).toBe('served');
    await bench.nodes.setBucketStatus(real, 'active', 'completing');
    bench.expect(await need()).toBe('served');
  });
}
