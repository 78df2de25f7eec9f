/** Cases for jobs, the queue, nodes and locks that start from a `Scene`, which has one node and its bucket. */
import { uuidv7 } from 'uuidv7';
import { FAILURE_SUFFIX } from '../../../../jobs/definition/define-job.js';
import { keyOf } from './bench.js';
import {
  type Cases,
  DAY_MS,
  HOUR_MS,
  idsOf,
  isAbout,
  JOB_NAME,
  LANE,
  MINUTE_MS,
  registrationOf,
  type Scene,
} from '../scene.js';
import { required } from '../subject.js';

const HANDLES_FAILURES = {
  handlers: [JOB_NAME + FAILURE_SUFFIX],
  failureHandlers: [{ jobName: JOB_NAME, lane: 'failures' }],
};

export function describeJobs({ it, expect }: Cases): void {
  it('a claimed job has every attribute that it was inserted with, even after a redrive', async ({
    node,
    jobs,
    claimNext,
  }) => {
    const attributes = {
      maxRetries: 0,
      timeoutMs: 9_000,
      businessKey: 'order-1',
      tags: ['$a', 'b.c'],
      trace: '00-ab-cd-01',
    };
    const backoff = { type: 'fixed', delayMs: 5, maxDelayMs: 5, jitter: 0 } as const;
    const job = await node.claimOne({
      ...attributes,
      backoff,
      metadata: '{"$tenant":{"a.b":1}}',
      payload: '"$payload"',
    });
    const expected = { ...attributes, backoff, metadata: { $tenant: { 'a.b': 1 } }, payload: '$payload' };
    expect(job).toMatchObject(expected);
    await node.settle(job, { outcome: 'failed', error: '$payload' });
    expect(await jobs.get(job.id)).toMatchObject({ error: '$payload' });
    await jobs.redrive(job.id);
    expect(await claimNext()).toMatchObject(expected);
  });

  it('exchange rejects an outcome with a stale claimSeq, even if another job in the call has that claimSeq', async (scene) => {
    const { node } = scene;
    const stale = await node.claimOne();
    await node.settle(stale, { outcome: 'retried', error: 'no', delayMs: 0 });
    const [again, other] = [await scene.claimNext(), await node.claimOne()];
    const settle = [keyOf(stale), { id: other.id, claimSeq: again.claimSeq }];
    const answer = await node.exchange({
      settle: settle.map((claim) => ({ ...claim, outcome: 'succeeded' })),
    });
    expect([answer.recorded, answer.lost.toSorted()]).toEqual([[], [stale.id, other.id]]);
  });

  it('exchange with "only" claims just the listed jobs and their children', async ({ node }) => {
    const parent = await node.claimOne();
    await node.inserted();
    const [named, child] = [await node.inserted(), await node.inserted({ parent: keyOf(parent) })];
    const { claimed } = await node.exchange({ want: 10, only: [parent.id, named.id] });
    expect(idsOf(claimed)).toEqual([named.id, child.id]);
  });

  it('a bucket for one priority does not claim jobs of another priority', async ({ node, connection }) => {
    await node.inserted({ priority: 4 });
    const low = await node.inserted({ priority: 1 });
    const bucket = await connection.nodes.openBucket(node.ref, LANE, 1);
    expect(idsOf((await node.exchange({ bucket, want: 10 })).claimed)).toEqual([low.id]);
  });

  it('exchange records outcomes but claims nothing in a paused lane', async ({ node, connection }) => {
    const job = await node.claimOne();
    await node.inserted();
    await connection.buckets.pauseLane(LANE);
    const answer = await node.exchange({ want: 1, settle: [{ ...keyOf(job), outcome: 'succeeded' }] });
    expect(answer).toMatchObject({ paused: true, claimed: [], recorded: [job.id] });
  });

  it('insert rejects the whole call if one job has a priority that every node of its lane has disabled', async ({
    node,
    jobs,
    connection,
  }) => {
    await connection.nodes.registerNode(
      registrationOf({ id: 'picky', lanes: ['other'], disabled: { other: [0] } }),
    );
    const answers = await jobs.insert([node.job(), node.job({ lane: 'other', priority: 0 })]);
    expect(answers).toEqual([{ outcome: 'left_out' }, { outcome: 'disabled', nodes: ['picky'] }]);
    expect(await jobs.count({})).toBe(0);
  });

  it('a failed job gets one job for its failure handler, in the lane of that handler', async ({
    node,
    jobs,
    connection,
  }) => {
    await connection.nodes.registerNode(registrationOf(HANDLES_FAILURES));
    const job = await node.claimOne();
    const fail = () => node.settle(job, { outcome: 'failed', error: 'no' });
    expect([(await fail()).spawned, (await fail()).spawned]).toEqual([
      [{ lane: 'failures', priority: 2 }],
      [],
    ]);
    const found = await jobs.find({ parentId: job.id }, { limit: 10 });
    expect(found.jobs).toMatchObject([
      { name: JOB_NAME + FAILURE_SUFFIX, lane: 'failures', status: 'pending' },
    ]);
  });

  it('forgetFailureHandlers deletes a handler only after no node has had it for the given time', async (scene) => {
    const { nodes } = scene.connection;
    const ref = await nodes.registerNode(registrationOf(HANDLES_FAILURES));
    scene.travel(2 * DAY_MS);
    expect(await nodes.forgetFailureHandlers(DAY_MS)).toEqual([]);
    await nodes.removeNode(ref);
    expect(await nodes.forgetFailureHandlers(DAY_MS)).toEqual([]);
    scene.travel(2 * DAY_MS);
    expect([await nodes.forgetFailureHandlers(DAY_MS), await nodes.forgetFailureHandlers(DAY_MS)]).toEqual([
      [JOB_NAME],
      [],
    ]);
    expect(await scene.jobs.count({ parentId: (await scene.failOne()).id })).toBe(0);
  });

  it('get, cancel and redrive find nothing for an unknown id, or for a string that is not an id', async ({
    jobs,
  }) => {
    for (const id of [uuidv7(), 'not an id']) {
      expect([await jobs.get(id), await jobs.executions(id)]).toEqual([undefined, []]);
      expect([await jobs.cancel(id), await jobs.redrive(id)]).toEqual([
        { outcome: 'not_found' },
        { outcome: 'not_found' },
      ]);
    }
  });

  it('nodes lists what each node has registered and last reported, oldest first', async ({
    connection: { nodes },
    node,
    travel,
  }) => {
    travel(MINUTE_MS);
    const registration = registrationOf({
      id: 'a',
      pid: 7,
      version: '2',
      schedules: ['nightly'],
      graceMs: HOUR_MS,
    });
    const ref = await nodes.registerNode(registration);
    const answer = await nodes.beat({ node: ref, graceMs: DAY_MS, running: 3, lagMs: 40 });
    expect(answer).toMatchObject({ alive: true, nodes: 2, lost: false, notices: [] });
    await nodes.setNodeState(ref, 'draining');
    travel(HOUR_MS);
    const views = await nodes.nodes();
    expect(views).toMatchObject([
      node.ref,
      { ...registration, ...ref, state: 'draining', running: 3, lagMs: 40 },
    ]);
    expect(isAbout(views[1]?.heartbeatAgeMs, HOUR_MS)).toBe(true);
  });

  it('setNodeState and removeNode ignore a call with an earlier epoch of the node', async ({
    connection: { nodes },
    node,
  }) => {
    const ref = await nodes.registerNode(registrationOf({ id: node.ref.id }));
    await nodes.setNodeState(node.ref, 'draining');
    await nodes.removeNode(node.ref);
    expect(await nodes.nodes()).toMatchObject([{ ...ref, state: 'running' }]);
  });

  it('rescueOrphans leaves a running job alone while its bucket exists', async ({
    connection,
    node,
    view,
  }) => {
    const job = await node.claimOne();
    expect(await connection.nodes.rescueOrphans(3)).toEqual({ buckets: 0, recovered: 0, failed: 0 });
    expect(await view(job)).toMatchObject({ status: 'running', claimSeq: job.claimSeq });
  });

  it('a running job that was asked to pause becomes paused when it is rescued', async (scene) => {
    const job = await scene.node.claimOne();
    await scene.jobs.control({ kind: 'pause' }, { ids: [job.id] });
    await scene.node.crash();
    expect(await scene.view(job)).toMatchObject({ status: 'paused', crashes: 1 });
  });

  it('a job that was claimed ahead and asked to pause becomes paused when it is rescued', async ({
    node,
    jobs,
    view,
  }) => {
    const job = await node.inserted();
    expect(idsOf((await node.exchange({ wantAhead: 1 })).claimed)).toEqual([job.id]);
    await jobs.control({ kind: 'pause' }, { ids: [job.id] });
    await node.crash();
    expect(await view(job)).toMatchObject({ status: 'paused', crashes: 0 });
  });

  it('agreeOnPriorities disables only the priorities that every node of a lane has disabled', async ({
    connection,
  }) => {
    for (const [id, off] of [
      ['a', [0, 1]],
      ['b', [1, 4]],
    ] as const)
      await connection.nodes.registerNode(registrationOf({ id, lanes: ['other'], disabled: { other: off } }));
    await connection.buckets.agreeOnPriorities();
    expect(await connection.buckets.lanes()).toMatchObject([
      { name: LANE, disabled: [] },
      { name: 'other', disabled: [1] },
    ]);
  });

  it('beat returns the time until the next schedule is due', async ({ connection, node, addSchedule }) => {
    const beat = () => connection.nodes.beat({ node: node.ref, graceMs: DAY_MS, running: 0, lagMs: 0 });
    expect((await beat()).scheduleInMs).toBe(undefined);
    await addSchedule('hourly', HOUR_MS);
    expect(isAbout((await beat()).scheduleInMs, HOUR_MS)).toBe(true);
  });

  it('the filter started matches only the jobs without an execution', async ({ node, jobs }) => {
    await node.settle(await node.claimOne(), { outcome: 'retried', error: 'no', delayMs: HOUR_MS });
    await node.claimOne();
    const { id } = await node.inserted();
    const { changed } = await jobs.control(
      { kind: 'cancel' },
      { statuses: ['pending', 'running'], started: false },
    );
    expect(idsOf(changed)).toEqual([id]);
  });

  it('the filter nodes matches the jobs that run or have ended on a node', async (scene) => {
    await scene.failOne();
    await scene.node.claimOne();
    await scene.node.inserted();
    const count = (node: string) => scene.jobs.count({ nodes: [node] });
    expect([await count(scene.node.ref.id), await count('other')]).toEqual([2, 0]);
  });

  it('a claim has the first due time of a job after every retry and snooze, but not after a redrive', async (scene) => {
    let job = await scene.node.claimOne();
    const { scheduledAt } = job;
    for (const outcome of ['retried', 'snoozed'] as const) {
      await scene.node.settle(job, { outcome, error: 'no', delayMs: MINUTE_MS });
      scene.travel(2 * MINUTE_MS);
      job = await scene.claimNext();
      expect(job.firstDueAt).toEqual(scheduledAt);
    }
    await scene.node.settle(job, { outcome: 'failed', error: 'no' });
    await scene.jobs.redrive(job.id);
    expect((await scene.claimNext()).firstDueAt).toBe(undefined);
  });
}

export function describeFencedLeases({ it, expect }: Cases): void {
  const leasesOf = (scene: Scene) => required(scene.connection.locks.fencedLeases?.(), 'fencedLeases');

  it('acquire fails for a key that is held, even for the owner that holds it', async (scene) => {
    const leases = leasesOf(scene);
    expect(Number.isSafeInteger(await leases.acquire('key', 'a', HOUR_MS))).toBe(true);
    expect([await leases.acquire('key', 'a', HOUR_MS), await leases.acquire('key', 'b', HOUR_MS)]).toEqual([
      undefined,
      undefined,
    ]);
  });

  it('the fencing token increases after a release and after an expiry, on any connection', async (scene) => {
    const [leases, others] = [leasesOf(scene), leasesOf(await scene.peer())];
    const first = (await leases.acquire('key', 'a', HOUR_MS)) ?? NaN;
    await leases.release('key', 'a');
    const second = (await others.acquire('key', 'b', HOUR_MS)) ?? NaN;
    scene.travel(HOUR_MS);
    const third = (await leases.acquire('key', 'a', HOUR_MS)) ?? NaN;
    expect([first < second, second < third]).toEqual([true, true]);
  });

  it('only one of several simultaneous callers acquires a key', async (scene) => {
    const all = [leasesOf(scene), leasesOf(await scene.peer())];
    const tokens = await Promise.all(
      all.flatMap((leases) => [1, 2, 3, 4].map(() => leases.acquire('key', uuidv7(), HOUR_MS))),
    );
    expect(tokens.filter((token) => token !== undefined).length).toBe(1);
  });

  it('renew and release work only for the owner, and only before the lease expires', async (scene) => {
    const leases = leasesOf(scene);
    await leases.acquire('key', 'a', HOUR_MS);
    expect([await leases.renew('key', 'b', DAY_MS), await leases.release('key', 'b')]).toEqual([
      false,
      false,
    ]);
    expect(await leases.renew('key', 'a', 2 * HOUR_MS)).toBe(true);
    scene.travel(HOUR_MS);
    expect(await leases.acquire('key', 'b', HOUR_MS)).toBe(undefined);
    scene.travel(HOUR_MS);
    expect([await leases.renew('key', 'a', HOUR_MS), await leases.release('key', 'a')]).toEqual([
      false,
      false,
    ]);
    await leases.acquire('key', 'b', HOUR_MS);
    expect([await leases.release('key', 'b'), await leases.release('key', 'b')]).toEqual([true, false]);
  });

  it('a lease key can be any string, is compared exactly, and does not collide with a key of tryLock', async (scene) => {
    await scene.connection.locks.tryLock('key', HOUR_MS, scene.node.ref);
    const long = 'x'.repeat(10_000);
    for (const key of ['key', 'KEY', 'key ', '$key.\0', '\uD800', '\uD801', `${long}a`, `${long}b`])
      expect(typeof (await leasesOf(scene).acquire(key, key, HOUR_MS))).toBe('number');
  });
}
