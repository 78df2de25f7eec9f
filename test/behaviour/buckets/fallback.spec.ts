// @heartbeat-thread: Some of these tests depend on heartbeats.
import { describe, expect, it } from '@jest/globals';
import { type EngineEventMap } from '../../../lib/events/engine-events.js';
import { type LaneSettings } from '../../../lib/settings/worker-settings.js';
import { type NewJob } from '../../../lib/store/jobs/new-job.js';
import { deferred, type EngineNodeOptions, laneOf } from '../../support/engine-node.js';
import { newJob, turn } from '../../support/store.js';
import { nowMs } from '../../support/time.js';
import { type Node, WorkerFixture } from '../worker/worker-fixture.js';

/** Nodes look every 200 ms or so for what has been due for a second. */
const QUICK = { fallbackAfterMs: 1_000 };
/** Due for longer than that. */
const old = (overrides: Partial<NewJob> = {}): NewJob =>
  newJob({ name: 'work', lane: 'mial', runAt: new Date(nowMs() - 200_000), ...overrides });

describe('fallback buckets', () => {
  const fixture = new WorkerFixture();

  const boot = async (options: EngineNodeOptions): Promise<Node> => {
    const node = await fixture.node({ ...options, settings: { ...QUICK, ...options.settings } });
    await node.runtime.start();
    return node;
  };
  const fallbacks = async (): Promise<{ lane: string; node: string; status: string }[]> =>
    (await fixture.other.buckets())
      .filter(({ kind }) => kind === 'fallback')
      .map(({ lane, node, status }) => ({ lane, node: node.id, status }));
  const looks = (node: Node, count: number): Promise<void> => node.count('fallback_looked', count);
  const change = (
    node: Node,
    kind: EngineEventMap['fallback']['change'],
  ): Promise<EngineEventMap['fallback']> => node.events.next('fallback', (event) => event.change === kind);
  const gone = (node: Node, bucket: string): Promise<unknown> =>
    node.events.next('bucket', (event) => event.bucket === bucket && event.to === 'ready_to_delete');

  it('exactly one of three nodes serves an unserved lane, and logs what is missing', async () => {
    const hold = deferred();
    const ran: string[] = [];
    const handlers = (name: string) => ({
      work: async () => {
        ran.push(name);
        await hold.promise;
      },
      mail: { policy: { lane: 'mail' }, run: () => {} },
    });
    const nodes = await Promise.all(
      ['a', 'b', 'c'].map((name) => boot({ nodeId: name, handlers: handlers(name) })),
    );
    const opened = Promise.race(nodes.map((node) => change(node, 'opened')));
    const begun = Promise.race(
      nodes.map((node) => node.count('job_started', 3, ({ lane }) => lane === 'mial')),
    );
    const later = newJob({ name: 'work', lane: 'mial', delayMs: 3_600_000 });
    await nodes[0]!.jobs.insert([old(), old({ priority: 4 }), old({ priority: 0 }), later]);
    await opened;
    await begun;
    await Promise.all(nodes.map((node) => looks(node, 3)));
    const [bucket, ...others] = await fallbacks();
    expect(others).toEqual([]);
    expect(bucket).toMatchObject({ lane: 'mial', status: 'active' });
    expect(new Set(ran)).toEqual(new Set([bucket!.node]));
    const lines = fixture.logs.filter(({ line }) => line.startsWith('No live node serves'));
    expect(lines).toEqual([
      {
        level: 'warn',
        line: expect.stringMatching(
          /^No live node serves lane "mial", which has 1 due job of priority critical \(work; the oldest has been due for 20\d s\), 1 due job of priority normal .* and 1 due job of priority lowest .*\. Until that is fixed, this node runs the jobs in a fallback bucket\. Add the lane to the lanes option, or fix the lane name where the jobs are enqueued\. Did you mean "mail"\? \(runbook: \S+#lane_fallback\) \[LANE_FALLBACK\]$/,
        ),
      },
    ]);
    const snapshot = nodes.find(({ id }) => id === bucket!.node)!.runtime.snapshot();
    expect(snapshot.buckets).toContainEqual(expect.objectContaining({ lane: 'mial', kind: 'fallback' }));
    hold.resolve();
  });

  it('a bucket is removed when a live node starts to serve its lane', async () => {
    const maker = await boot({ nodeId: 'maker', handlers: { work: () => {} } });
    const opened = change(maker, 'opened');
    const ran = maker.count('settled', 1);
    await maker.jobs.insert([old(), newJob({ name: 'work', lane: 'mial', delayMs: 3_600_000 })]);
    const { bucket } = await opened;
    await ran;
    // The one that is due later would be missed again.
    await looks(maker, 5);
    expect(await fallbacks()).toMatchObject([{ status: 'active' }]);
    const retired = change(maker, 'retired');
    const removed = gone(maker, bucket);
    await boot({ handlers: { work: () => {} }, settings: { lanes: new Map([['mial', laneOf({})]]) } });
    expect(await retired).toMatchObject({ bucket });
    await removed;
    await looks(maker, 3);
    expect(await fallbacks()).toEqual([]);
  });

  it('a bucket is removed after several idle checks, but not while a job is running in it', async () => {
    const hold = deferred();
    const one = await boot({ handlers: { work: () => hold.promise } });
    const opened = change(one, 'opened');
    const ran = one.count('settled', 1);
    await one.jobs.insert([old()]);
    const { bucket } = await opened;
    await looks(one, 5);
    expect(await fallbacks()).toMatchObject([{ lane: 'mial', status: 'active' }]);
    const removed = gone(one, bucket);
    hold.resolve();
    await ran;
    await removed;
    await looks(one, 2);
    expect(await fallbacks()).toEqual([]);
    // And comes again when it has to.
    const again = one.count('settled', 1);
    await one.jobs.insert([old()]);
    await again;
  });

  it('the jobs in the bucket of a dead node are rescued, and run in the fallback bucket of another node', async () => {
    const { jobs, nodes, queue } = fixture.other.connection;
    const dead = await nodes.registerNode({
      id: 'dead',
      host: 'h',
      pid: 1,
      version: '1',
      lanes: [],
      handlers: ['work'],
    });
    await jobs.insert([old(), old()]);
    const bucket = await nodes.openFallback({ node: dead, lane: 'mial', known: [] });
    const handlers = [{ name: 'work', version: 1 }];
    expect((await queue.exchange(turn(bucket!, { want: 1, handlers }))).claimed).toHaveLength(1);
    const heartbeat = { baseMs: 100, graceMs: 900, stallMs: 300_000 };
    const heir = await fixture.node({
      nodeId: 'heir',
      handlers: { work: () => {} },
      settings: { ...QUICK, heartbeat },
    });
    const ran = heir.count('settled', 2, ({ lane }) => lane === 'mial');
    const opened = change(heir, 'opened');
    await heir.runtime.start();
    await opened;
    await ran;
    expect(await fallbacks()).toMatchObject([{ node: 'heir' }]);
  });

  it('a bucket that is still finishing its jobs is not reused, and a new bucket can open for its lane', async () => {
    const hold = deferred();
    const maker = await boot({ nodeId: 'maker', handlers: { work: () => hold.promise, quick: () => {} } });
    const opened = change(maker, 'opened');
    const begun = maker.count('job_started', 1);
    await maker.jobs.insert([old(), newJob({ name: 'work', lane: 'mial', delayMs: 3_600_000 })]);
    const { bucket } = await opened;
    await begun;
    const struck = maker.faults.fail('setBucketStatus', { kind: 'unavailable', when: 'before' });
    const completing = maker.events.next('bucket', ({ to }) => to === 'completing');
    const other = await boot({
      handlers: { work: () => {} },
      settings: { lanes: new Map([['mial', laneOf({})]]) },
    });
    await struck;
    await completing;
    await other.runtime.close();
    const reopened = change(maker, 'opened');
    const ran = maker.count('settled', 1);
    await maker.jobs.insert([old({ name: 'quick' })]);
    const second = await reopened;
    await ran;
    expect(second.bucket).not.toBe(bucket);
    expect((await fallbacks()).map(({ status }) => status).sort()).toEqual(['active', 'completing']);
    const removed = gone(maker, bucket);
    hold.resolve();
    await removed;
  });

  it('only a node that has the handlers of the waiting jobs opens a bucket', async () => {
    const other = await boot({ handlers: { other: () => {} } });
    await other.jobs.insert([old()]);
    await looks(other, 4);
    expect(await fallbacks()).toEqual([]);
    const able = await fixture.node({ nodeId: 'able', handlers: { work: () => {} }, settings: QUICK });
    const ran = able.count('settled', 1);
    await able.runtime.start();
    await ran;
    expect(await fallbacks()).toMatchObject([{ node: 'able' }]);
  });

  it('a bucket runs overdue jobs of a priority that is disabled', async () => {
    const buckets: LaneSettings['buckets'] = { lowest: 0, low: 1, normal: 1, high: 1, critical: 1 };
    const one = await fixture.node({
      handlers: { work: () => {} },
      settings: { ...QUICK, lanes: new Map([['default', laneOf({ buckets })]]) },
    });
    await one.jobs.insert([old({ lane: 'default', priority: 0 })]);
    const ran = one.count('settled', 1);
    await one.runtime.start();
    await ran;
    expect(fixture.logs.map(({ line }) => line)).toContainEqual(
      expect.stringMatching(
        /^No live node serves priority lowest of lane "default", which has 1 due job of priority lowest .*\. Set lanes\.default\.buckets\.lowest to at least 1 on some node, or cancel the jobs\. \(runbook: \S+#lane_fallback\) \[LANE_FALLBACK\]$/,
      ),
    );
  });

  it('no bucket is opened for a paused lane', async () => {
    const one = await boot({ handlers: { work: () => {} } });
    await fixture.other.connection.buckets.pauseLane('mial');
    await one.jobs.insert([old()]);
    await looks(one, 4);
    expect(await fallbacks()).toEqual([]);
  });

  it('a draining node stops checking for unserved lanes, and removes its bucket', async () => {
    const hold = deferred();
    const one = await boot({ nodeId: 'one', handlers: { work: () => hold.promise } });
    const begun = one.count('job_started', 1);
    await one.jobs.insert([old()]);
    await begun;
    let looked = 0;
    const drained = one.runtime.drain();
    await one.events.next('drain', ({ step }) => step === 'timers');
    one.events.on('fallback_looked', () => (looked += 1));
    hold.resolve();
    await drained;
    expect(looked).toBe(0);
    expect(await fixture.other.buckets()).toEqual([]);
    expect(await fixture.other.nodes()).toEqual([]);
  });

  it('a manually drained bucket is not replaced until its lane is starving again', async () => {
    const one = await boot({ handlers: { work: () => {} } });
    const opened = change(one, 'opened');
    const ran = one.count('settled', 1);
    await one.jobs.insert([old(), newJob({ name: 'work', lane: 'mial', delayMs: 3_600_000 })]);
    const { bucket } = await opened;
    await ran;
    const removed = gone(one, bucket);
    await fixture.other.connection.buckets.drainBucket(bucket);
    one.messages.newWork('mial', 2);
    await removed;
    await looks(one, 3);
    expect(await fallbacks()).toEqual([]);
    const again = one.count('settled', 1);
    await one.jobs.insert([old()]);
    await again;
  });
});
