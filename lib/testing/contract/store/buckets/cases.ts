/** Cases for the part `buckets`: listing, pausing and draining buckets, and moving their jobs. */
import { uuidv7 } from 'uuidv7';
import type { StoreSuite } from '../subject.js';
import { BucketBench } from './bench.js';

export function describeBucketCases(suite: StoreSuite): void {
  const { runner } = suite;
  const bench = new BucketBench(suite);
  runner.describe('listing', () => describeListing(bench));
  runner.describe('pausing and draining', () => describePauseAndDrain(bench));
  runner.describe('moving jobs', () => describeMoves(bench));
  runner.describe('disabled priorities', () => describeDisabledPriorities(bench));
}

/** Tests the lists of buckets and lanes. */
function describeListing(bench: BucketBench): void {
  bench.it('lists an open bucket with its node, lane, priority and age', async () => {
    const [lane, other] = [bench.lane(), bench.lane()];
    const node = await bench.node([lane, other]);
    const all = await bench.nodes.openBucket(node, lane);
    const low = await bench.nodes.openBucket(node, other, 1);
    const [shown] = await bench.bucketsOf(lane);
    bench.expect(shown).toMatchObject({
      id: all.id,
      lane,
      kind: 'standard',
      status: 'active',
      node,
      begun: 0,
      buffered: 0,
      lanePaused: false,
    });
    bench.expect('priority' in (shown ?? {})).toBe(false);
    bench.expect('drainer' in (shown ?? {})).toBe(false);
    bench.expect('oldestBegunMs' in (shown ?? {})).toBe(false);
    bench.expect(await bench.bucketsOf(other)).toMatchObject([{ id: low.id, priority: 1 }]);
    bench.jobs.travel(60_000);
    try {
      const [later] = await bench.bucketsOf(lane);
      bench.expect((later?.ageMs ?? 0) >= 60_000).toBe(true);
      bench.expect((later?.statusAgeMs ?? 0) >= 60_000).toBe(true);
      bench.expect(later?.createdAt).toEqual(shown?.createdAt);
    } finally {
      bench.jobs.travel(0);
    }
  });

  bench.it(
    'counts the started jobs of a bucket separately from the jobs that were claimed ahead',
    async () => {
      const lane = bench.lane();
      const bucket = await bench.nodes.openBucket(await bench.node([lane]), lane);
      await bench.insert(lane, 6);
      const buffered = 2;
      const { claimed } = await bench.claim(bucket, 4, { wantAhead: buffered });
      const [first, canceled] = claimed;
      bench.expect(await bench.bucketsOf(lane)).toMatchObject([{ begun: 4, buffered }]);

      await bench.jobs.cancel(canceled?.id ?? '');
      bench.expect(await bench.bucketsOf(lane)).toMatchObject([{ begun: 3, buffered }]);
      const settle = [
        { id: first?.id ?? '', claimSeq: first?.claimSeq ?? '', outcome: 'succeeded' as const },
      ];
      await bench.claim(bucket, 0, { settle });
      bench.jobs.travel(90_000);
      try {
        const [shown] = await bench.bucketsOf(lane);
        bench.expect(shown).toMatchObject({ begun: 2, buffered });
        bench.expect((shown?.oldestBegunMs ?? 0) >= 90_000).toBe(true);
      } finally {
        bench.jobs.travel(0);
      }
    },
  );

  bench.it('lists a lane if a node serves it, if it has live jobs, or if it is paused', async () => {
    const [served, waits, paused, runs, spoken] = Array.from({ length: 5 }, () => bench.lane()) as [
      string,
      string,
      string,
      string,
      string,
    ];
    const node = await bench.node([served]);
    await bench.insert(waits);
    const held = await bench.insert(paused);
    await bench.jobs.control({ kind: 'pause' }, { ids: held });
    await bench.insert(runs);
    await bench.claim(await bench.nodes.openBucket(node, runs), 1);
    await bench.store.pauseLane(spoken);

    bench.expect(await bench.laneOf(served)).toEqual({
      name: served,
      disabled: [],
      nodes: [node.id],
      buckets: 0,
    });
    for (const lane of [waits, paused]) {
      bench.expect(await bench.laneOf(lane)).toEqual({ name: lane, disabled: [], nodes: [], buckets: 0 });
    }
    bench.expect(await bench.laneOf(runs)).toMatchObject({ nodes: [], buckets: 1 });
    bench.expect((await bench.laneOf(spoken))?.pausedAt instanceof Date).toBe(true);
    await bench.store.resumeLane(spoken);
    bench.expect(await bench.laneOf(spoken)).toBe(undefined);
  });
}

/** Tests pausing and draining, and the results that these actions return. */
function describePauseAndDrain(bench: BucketBench): void {
  bench.it('pauseLane and resumeLane return true only if they change the state of the lane', async () => {
    const lane = bench.lane();
    const node = await bench.node([lane]);
    await bench.nodes.openBucket(node, lane);
    bench.expect(await bench.store.pauseLane(lane)).toBe(true);
    const since = (await bench.laneOf(lane))?.pausedAt;
    bench.expect(await bench.store.pauseLane(lane)).toBe(false);
    bench.expect((await bench.laneOf(lane))?.pausedAt).toEqual(since);
    bench.expect(await bench.bucketsOf(lane)).toMatchObject([{ lanePaused: true, status: 'active' }]);
    bench.expect(await bench.store.resumeLane(lane)).toBe(true);
    bench.expect(await bench.store.resumeLane(lane)).toBe(false);
    bench.expect(await bench.bucketsOf(lane)).toMatchObject([{ lanePaused: false }]);
  });

  bench.it(
    'a drained bucket claims no more jobs, but its owner can still settle jobs and close it',
    async () => {
      const lane = bench.lane();
      const node = await bench.node([lane]);
      const bucket = await bench.nodes.openBucket(node, lane);
      const [id = ''] = await bench.insert(lane);
      const { claimed } = await bench.claim(bucket, 1);
      const moved = [{ id: bucket.id, lane, node }];
      bench.expect(await bench.store.drainBucket(bucket.id)).toEqual({ moved });
      bench.expect(await bench.store.drainBucket(bucket.id)).toEqual({ moved: [] });
      bench.expect(await bench.store.drainBucket(uuidv7())).toBe(undefined);
      bench.expect(await bench.store.drainBucket('no bucket')).toBe(undefined);
      await bench.insert(lane);
      const settle = claimed.map(({ claimSeq }) => ({ id, claimSeq, outcome: 'succeeded' as const }));
      bench
        .expect(await bench.claim(bucket, 5, { settle }))
        .toMatchObject({ owned: true, recorded: [id], claimed: [] });
      // The node that owns the bucket does not know about the drain yet, so it still passes `active` as the current
      // status.
      bench.expect(await bench.nodes.setBucketStatus(bucket, 'active', 'completing')).toBe(true);
      for (const [from, to] of [
        ['completing', 'ready_to_drain'],
        ['ready_to_drain', 'draining'],
        ['draining', 'ready_to_delete'],
      ] as const) {
        bench.expect(await bench.nodes.setBucketStatus(bucket, from, to)).toBe(true);
      }
      bench.expect(await bench.bucketsOf(lane)).toEqual([]);
    },
  );

  bench.it(
    'drainLane drains the buckets of every node and priority in the lane, and none in other lanes',
    async () => {
      const [lane, other] = [bench.lane(), bench.lane()];
      const [a, b] = [await bench.node([lane]), await bench.node([lane, other])];
      const buckets = [
        await bench.nodes.openBucket(a, lane),
        await bench.nodes.openBucket(b, lane, 4),
        await bench.nodes.openBucket(b, lane, 0),
      ];
      await bench.nodes.openBucket(b, other);
      const { moved } = await bench.store.drainLane(lane);
      bench.expect(moved.map(({ id }) => id).sort()).toEqual(buckets.map(({ id }) => id).sort());
      bench.expect(await bench.store.drainLane(lane)).toEqual({ moved: [] });
      bench.expect(await bench.bucketsOf(other)).toMatchObject([{ status: 'active' }]);
    },
  );

  bench.it(
    'drainNode drains the buckets of a node, and the node cannot open a bucket until undrainNode',
    async () => {
      const lane = bench.lane();
      const node = await bench.node([lane]);
      const bucket = await bench.nodes.openBucket(node, lane);
      bench.expect(await bench.store.drainNode(node.id)).toEqual({
        node,
        lanes: [lane],
        changed: true,
        moved: [{ id: bucket.id, lane, node }],
      });
      bench
        .expect(await bench.store.drainNode(node.id))
        .toEqual({ node, lanes: [lane], changed: false, moved: [] });
      const refusal = bench.nodes.openBucket(node, lane).then(
        () => undefined,
        (error: unknown) => (error as { code?: unknown }).code,
      );
      bench.expect(await refusal).toBe('NODE_CORDONED');
      const beat = { node, graceMs: 30_000, running: 0, lagMs: 0 };
      bench.expect((await bench.nodes.beat(beat)).cordoned).toBe(true);
      bench.expect(await bench.store.undrainNode(node.id)).toMatchObject({ changed: true });
      bench.expect(await bench.store.undrainNode(node.id)).toMatchObject({ changed: false });
      bench.expect((await bench.nodes.beat(beat)).cordoned).toBe(false);
      await bench.nodes.openBucket(node, lane);
      bench.expect(await bench.store.drainNode('no node')).toBe(undefined);
      bench.expect(await bench.store.undrainNode('no node')).toBe(undefined);
    },
  );

  bench.it('a node that restarts with the id of a drained node is not drained', async () => {
    const lane = bench.lane();
    const node = await bench.node([lane]);
    await bench.store.drainNode(node.id);
    const next = await bench.node([lane], undefined, node.id);
    await bench.nodes.openBucket(next, lane);
    bench.expect(await bench.store.undrainNode(node.id)).toMatchObject({ node: next, changed: false });
  });

  bench.it('drainNode also drains the buckets that the node is opening at the same time', async () => {
    const lane = bench.lane();
    for (let round = 0; round < 10; round += 1) {
      const node = await bench.node([lane]);
      const opening = Array.from({ length: 4 }, () =>
        bench.nodes.openBucket(node, lane).then(
          ({ id }) => [id],
          () => [],
        ),
      );
      const drained = await bench.store.drainNode(node.id);
      const opened = (await Promise.all(opening)).flat();
      bench.expect(drained?.moved.map(({ id }) => id).sort()).toEqual(opened.sort());
      const left = (await bench.bucketsOf(lane)).filter((each) => each.node.id === node.id);
      bench.expect(left.every(({ status }) => status === 'completing')).toBe(true);
    }
  });
}

/** Tests moving jobs to another lane. */
function describeMoves(bench: BucketBench): void {
  bench.it(
    'move changes only the lane of pending and paused jobs, and does not move running jobs',
    async () => {
      const [from, to] = [bench.lane(), bench.lane()];
      const bucket = await bench.nodes.openBucket(await bench.node([from]), from);
      const [running = ''] = await bench.insert(from);
      await bench.claim(bucket, 1);
      const [pending = ''] = await bench.insert(from, 1, { priority: 4, businessKey: `key of ${from}` });
      const [later = ''] = await bench.insert(from, 1, { delayMs: 3_600_000, priority: 0 });
      const [paused = ''] = await bench.insert(from);
      await bench.jobs.control({ kind: 'pause' }, { ids: [paused] });
      const waiting = [pending, later, paused];
      const before = await Promise.all(waiting.map((id) => bench.jobs.get(id)));
      bench.expect(await bench.store.move({ from, to })).toEqual({ moved: 3, more: false });
      bench
        .expect(await Promise.all(waiting.map((id) => bench.jobs.get(id))))
        .toEqual(before.map((job) => ({ ...job, lane: to })));
      bench.expect(await bench.jobs.get(running)).toMatchObject({ lane: from, status: 'running' });
      bench.expect(await bench.store.move({ from, to })).toEqual({ moved: 0, more: false });
    },
  );

  bench.it('move with a priority moves only the jobs of that priority', async () => {
    const [from, to] = [bench.lane(), bench.lane()];
    const [low = ''] = await bench.insert(from, 1, { priority: 1 });
    const [normal = ''] = await bench.insert(from);
    bench.expect(await bench.store.move({ from, to, priority: 1 })).toEqual({ moved: 1, more: false });
    bench.expect(await bench.jobs.get(low)).toMatchObject({ lane: to });
    bench.expect(await bench.jobs.get(normal)).toMatchObject({ lane: from });
  });

  bench.it('move moves at most 1000 jobs in one call, and reports whether more remain', async () => {
    const [from, to] = [bench.lane(), bench.lane()];
    await bench.insert(from, 1_001);
    bench.expect(await bench.store.move({ from, to })).toEqual({ moved: 1_000, more: true });
    bench.expect(await bench.store.move({ from, to })).toEqual({ moved: 1, more: false });
    bench.expect(await bench.jobs.count({ lanes: [to] })).toBe(1_001);
  });

  bench.it('each job is moved or claimed only once when two moves and a claim run concurrently', async () => {
    const [from, to] = [bench.lane(), bench.lane()];
    const bucket = await bench.nodes.openBucket(await bench.node([from]), from);
    await bench.insert(from, 1_500);
    const moves = [bench.store.move({ from, to }), bench.store.move({ from, to })];
    const claims = [await bench.claim(bucket, 100), await bench.claim(bucket, 100)];
    const steps = await Promise.all(moves);
    const claimed = claims.reduce((sum, each) => sum + each.claimed.length, 0);
    let moved = steps.reduce((sum, each) => sum + each.moved, 0);
    for (let more = true; more;) {
      const step = await bench.store.move({ from, to });
      moved += step.moved;
      more = step.moved > 0;
    }
    bench.expect(moved + claimed).toBe(1_500);
    bench.expect(await bench.jobs.count({ lanes: [to], statuses: ['pending'] })).toBe(moved);
  });

  bench.it(
    'moveObstacles lists the needed priorities that the target lane disables, with the nodes that disable them',
    async () => {
      const [from, to] = [bench.lane(), bench.lane()];
      const node = await bench.node([to], { [to]: [0, 3] });
      bench.expect(await bench.store.moveObstacles({ from, to })).toEqual([]);
      bench
        .expect(await bench.store.moveObstacles({ from, to, priority: 3 }))
        .toEqual([{ priority: 3, nodes: [node.id] }]);
      bench.expect(await bench.store.moveObstacles({ from, to, priority: 2 })).toEqual([]);
      await bench.insert(from);
      bench.expect(await bench.store.moveObstacles({ from, to })).toEqual([]);
      await bench.insert(from, 1, { priority: 0 });
      bench
        .expect(await bench.store.moveObstacles({ from, to }))
        .toEqual([{ priority: 0, nodes: [node.id] }]);
    },
  );
}

/** Tests how the settings of all nodes of a lane decide which priorities are disabled. */
function describeDisabledPriorities(bench: BucketBench): void {
  const off = async (lane: string): Promise<unknown> => (await bench.laneOf(lane))?.disabled ?? [];

  bench.it(
    'a priority is disabled in a lane only while every node that serves the lane disables it',
    async () => {
      const [lane, other] = [bench.lane(), bench.lane()];
      const first = await bench.node([lane], { [lane]: [0, 1], [other]: [4] });
      bench.expect(await off(lane)).toEqual([0, 1]);
      bench.expect(await off(other)).toEqual([]);
      const second = await bench.node([lane, other], { [lane]: [1, 3] });
      bench.expect(await off(lane)).toEqual([1]);
      const third = await bench.node([lane]);
      bench.expect(await off(lane)).toEqual([]);
      await bench.nodes.removeNode(third);
      bench.expect(await off(lane)).toEqual([1]);
      await bench.nodes.removeNode(first);
      bench.expect(await off(lane)).toEqual([1, 3]);
      // The second node restarts with different settings.
      const again = await bench.node([lane], { [lane]: [4] }, second.id);
      bench.expect(await off(lane)).toEqual([4]);
      await bench.nodes.removeNode(again);
      bench.expect(await off(lane)).toEqual([]);
    },
  );

  bench.it('the normal priority stays enabled even if every node of the lane disables it', async () => {
    const lane = bench.lane();
    await bench.node([lane], { [lane]: [1, 2] });
    bench.expect(await off(lane)).toEqual([1]);
  });

  bench.it('a node that is declared dead no longer affects the disabled priorities of its lane', async () => {
    const lane = bench.lane();
    const row = { host: 'contract', pid: 1, version: '1', lanes: [lane], handlers: [] };
    await bench.nodes.registerNode({ ...row, id: `dead of ${lane}` });
    bench.jobs.travel(120_000);
    try {
      const node = await bench.node([lane], { [lane]: [0] });
      bench.expect(await off(lane)).toEqual([]);
      await bench.nodes.rescueLost({ node, maxCrashRedeliveries: 3, graceMs: 60_000 });
      bench.expect(await off(lane)).toEqual([0]);
    } finally {
      bench.jobs.travel(0);
    }
  });

  bench.it(
    'the disabled priorities of a lane stay correct when many nodes join and leave concurrently',
    async () => {
      const lane = bench.lane();
      for (let round = 0; round < 5; round += 1) {
        const nodes = await Promise.all(
          Array.from({ length: 8 }, (_, index) => bench.node([lane], { [lane]: index === 0 ? [0] : [0, 1] })),
        );
        bench.expect(await off(lane)).toEqual([0]);
        await Promise.all(nodes.slice(0, 4).map((node) => bench.nodes.removeNode(node)));
        bench.expect(await off(lane)).toEqual([0, 1]);
        await Promise.all(nodes.slice(4).map((node) => bench.nodes.removeNode(node)));
        bench.expect(await off(lane)).toEqual([]);
      }
    },
  );
}
