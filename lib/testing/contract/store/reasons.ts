/** Cases of `describeStoreContract` for the `reasons` part, which supplies the data for `explain` and `diagnose`. */
import { ENVELOPE_PREFIX } from '../../../store/data-keys/data-key-store.js';
import { performance } from 'node:perf_hooks';
import { uuidv7 } from 'uuidv7';
import type { Examination, JobFacts } from '../../../store/operations/reason-store.js';
import { LIMIT, Limited } from './limits/helpers.js';
import { type Cases, DAY_MS, extras, HOUR_MS, JOB_NAME, LANE, registrationOf, type Scene } from './scene.js';
import { awaitChildren, jobAtWait, PAID, paid, step, write } from './steps/helpers.js';
import { required } from './subject.js';
import { makeCycle } from './wait-graph.js';

async function factsOf({ reasons }: Scene, { id }: { readonly id: string }): Promise<JobFacts> {
  return required(await reasons.job(id), `facts of the job ${id}`);
}

export function describeJobFacts({ it, expect }: Cases): void {
  it('reasons.job returns undefined for an unknown id', async ({ reasons }) => {
    expect(await reasons.job(uuidv7())).toBe(undefined);
  });

  it('reasons.job describes a due job, and counts the jobs ahead of it in its lane', async (scene) => {
    const { node } = scene;
    for (const overrides of [{}, { priority: 0 }, { lane: 'other' }] as const) await node.inserted(overrides);
    const job = await node.inserted();
    for (const priority of [2, 4] as const) await node.inserted({ priority });
    const facts = await factsOf(scene, job);
    const shown = {
      id: job.id,
      name: JOB_NAME,
      version: 1,
      lane: LANE,
      priority: 2,
      status: 'pending',
      executions: 0,
    };
    expect(facts).toMatchObject({ job: shown, ahead: 2 });
    expect(await scene.isIn(facts.now, 0)).toBe(true);
  });

  it('reasons.job returns the last execution of a pending job, and the error of a failed job', async (scene) => {
    const failed = await scene.failOne('broken');
    const retried = await scene.node.claimOne();
    await scene.node.settle(retried, { outcome: 'retried', error: 'no', delayMs: HOUR_MS });
    expect((await factsOf(scene, failed)).job).toMatchObject({ status: 'failed', error: 'broken' });
    const lastExecution = { outcome: 'retried', node: scene.node.ref.id };
    expect(await factsOf(scene, retried)).toMatchObject({ job: { failures: 1, error: 'no' }, lastExecution });
  });

  it('reasons.job reports a running job as orphaned when its node is no longer registered', async (scene) => {
    const job = await scene.node.claimOne();
    expect((await factsOf(scene, job)).orphaned ?? false).toBe(false);
    await scene.connection.nodes.removeNode(scene.node.ref);
    expect((await factsOf(scene, job)).orphaned).toBe(true);
  });

  it('reasons.job lists the nodes with their buckets, profile and stats, and marks nodes without a recent heartbeat', async (scene) => {
    const profile = {
      versions: [1],
      priorityBoostMs: 0,
      slots: 5,
      lanes: [{ lane: LANE, concurrency: 5, reserved: 0 }],
    };
    scene.travel(HOUR_MS);
    const { node } = await scene.peer({ id: 'second', process: 'one', profile });
    await node.claimOne();
    const vitals = { text: '{"lagMs":12}', takenMs: performance.now() };
    await node.store.nodes.beat({ node: node.ref, graceMs: DAY_MS, running: 1, lagMs: 0, vitals });
    const bucket = { lane: LANE, kind: 'standard', status: 'active' };
    expect((await factsOf(scene, await node.inserted())).cluster.nodes).toMatchObject([
      { id: 'first', state: 'running', silent: true, lanes: [LANE], handlers: [JOB_NAME], buckets: [bucket] },
      { id: 'second', silent: false, profile, vitals: { lagMs: 12 }, buckets: [{ ...bucket, claimed: 1 }] },
    ]);
  });

  it('reasons.job names the last node that had the handler, after that node is removed', async (scene) => {
    const job = await scene.node.inserted();
    await scene.connection.nodes.removeNode(scene.node.ref);
    const lastHandlers = [{ name: JOB_NAME, node: scene.node.ref.id }];
    expect((await factsOf(scene, job)).cluster).toMatchObject({ nodes: [], lastHandlers });
  });

  it('reasons.job lists the paused lanes', async (scene) => {
    await scene.connection.buckets.pauseLane(LANE);
    expect((await factsOf(scene, await scene.node.inserted())).cluster.pausedLanes).toMatchObject([
      { lane: LANE },
    ]);
  });

  it('reasons.job describes the wait of a job, with the time from which signals count', async (scene) => {
    const facts = await factsOf(scene, await jobAtWait(scene, { ...PAID, sinceMs: HOUR_MS }));
    const job = { status: 'waiting', hasSteps: true, waitingFor: { reason: 'step' } };
    expect(facts).toMatchObject({ job, steps: { records: [{ name: 'wait', failures: 0 }] } });
    expect(await scene.isIn(facts.steps?.records[0]?.countsFromAt, -HOUR_MS)).toBe(true);
  });

  it('reasons.job counts the jobs of the batch that a parent waits for', async (scene) => {
    const parent = await scene.node.claimOne();
    const { batchId: id, children } = await awaitChildren(scene, parent, 2);
    await scene.node.settle(await scene.claimNext(), { outcome: 'failed', error: 'no' });
    const batch = { id, total: 2, live: 1, failed: 1, canceled: 0, exampleId: children[1]?.id };
    expect((await factsOf(scene, parent)).steps).toMatchObject({ batch });
  });

  it('reasons.job returns the error that caused an undo', async (scene) => {
    const job = await scene.node.claimOne();
    await write(scene, job, { records: [step('a', 1, { compensates: true })], undo: 'owed' });
    await scene.node.settle(job, { outcome: 'failed', error: 'no' });
    expect(await factsOf(scene, job)).toMatchObject({
      job: { undoing: true },
      steps: { undo: { error: 'no' } },
    });
  });

  it('reasons.job returns the limit that a job waits for, and the cycle of waiting jobs that it is part of', async (scene) => {
    const { parentId, childId } = await makeCycle(scene);
    const { job, cycle } = await factsOf(scene, { id: childId });
    expect(job.waitingFor).toMatchObject({ reason: 'limit', limit: LIMIT, cause: 'order' });
    expect(cycle?.map(({ jobId }) => jobId)).toEqual([childId, parentId]);
  });

  it('reasons.job returns the tenant, the expiry, the first due time and the start of an outage', async (scene) => {
    const given = { tenant: 'a', expiresInMs: DAY_MS };
    const job = await scene.node.claimOne(extras(given));
    await scene.node.settle(job, { outcome: 'snoozed', error: 'down', outage: true, delayMs: HOUR_MS });
    const facts = await factsOf(scene, job);
    expect(facts).toMatchObject({ ...given, firstDueAt: job.scheduledAt });
    expect(await scene.isIn(facts.outageAt, 0)).toBe(true);
  });

  it('reasons.job names a signal that was sent too early for a wait', async (scene) => {
    await scene.steps.signal(paid());
    scene.travel(HOUR_MS);
    const { steps } = await factsOf(scene, await jobAtWait(scene, PAID));
    expect(steps?.earlySignal).toMatchObject({ step: 'wait', signal: PAID.signal, key: PAID.key });
  });
}

export function describeExamination({ it, expect }: Cases): void {
  const examine = ({ reasons }: Scene): Examination => reasons.examination;

  it('plainJobs counts unencrypted jobs only if there is a key or none is needed', async (scene) => {
    const examination = examine(scene);
    const payloads = ['{"a":1}', '"text"', 'null', `"${ENVELOPE_PREFIX}abc"`];
    await scene.jobs.insert(payloads.map((payload) => scene.node.job({ payload })));
    expect(await examination.plainJobs(false)).toEqual([]);
    expect(await examination.plainJobs(true)).toEqual([{ name: JOB_NAME, count: 2 }]);
  });

  it('kept lists an expired failure that owes an undo', async (scene) => {
    const examination = examine(scene);
    const job = await scene.node.claimOne();
    await write(scene, job, { records: [step('a', 1, { compensates: true })], undo: 'owed' });
    await scene.node.settle(job, { outcome: 'failed', error: 'no', steps: 'final' });
    const keptAt = async (at: Date) =>
      (await examination.kept({ history: at, deadLetter: at, signals: at })).jobs;
    expect(await keptAt(new Date(0))).toEqual([]);
    expect(await keptAt(new Date('2999-01-01'))).toEqual([{ id: job.id, need: 'undo' }]);
  });

  it('a newly opened store has no schema findings and no critical server findings', async (scene) => {
    expect(await examine(scene).schema()).toEqual([]);
    expect((await examine(scene).server()).filter(({ severity }) => severity === 'critical')).toEqual([]);
  });

  it('examination.nodes lists a dead node as crashed for an hour, but never a node that finished its drain', async (scene) => {
    const { nodes } = scene.connection;
    const drained = await nodes.registerNode(registrationOf({ id: 'drained' }));
    await nodes.setNodeState(drained, 'draining');
    await nodes.removeNode(drained);
    scene.travel(HOUR_MS / 2);
    const { node } = await scene.peer({ id: 'heir' });
    await nodes.rescueLost({ node: node.ref, graceMs: HOUR_MS / 4, maxCrashRedeliveries: 3 });
    const crashed = [{ node: scene.node.ref.id, draining: false }];
    expect(await examine(scene).nodes()).toMatchObject({
      crashed,
      lostBuckets: [],
      cluster: { nodes: [{ id: 'heir' }] },
    });
    scene.travel(2 * HOUR_MS);
    expect((await examine(scene).nodes()).crashed).toEqual([]);
  });

  it('examination.jobs groups waiting jobs by name, version, lane and priority, with the oldest job as the example', async (scene) => {
    const { node } = scene;
    await node.claimOne();
    const [first] = [await node.inserted(), await node.inserted()];
    const newer = await node.inserted({ version: 2, delayMs: HOUR_MS });
    const kind = { name: JOB_NAME, lane: LANE, priority: 2 };
    expect((await examine(scene).jobs()).waiting).toMatchObject([
      { ...kind, version: 1, count: 2, exampleId: first.id },
      { ...kind, version: 2, count: 1, exampleId: newer.id },
    ]);
  });

  it('examination.jobs counts the failures of the last hour by job name', async (scene) => {
    await scene.failOne();
    scene.travel(2 * HOUR_MS);
    await scene.failOne();
    await scene.failOne();
    expect((await examine(scene).jobs()).failed).toEqual([{ name: JOB_NAME, count: 2 }]);
  });

  it('examination.jobs lists the broken schedules', async (scene) => {
    await scene.addSchedule('sound', HOUR_MS);
    const { id, revision } = await scene.addSchedule('broken', HOUR_MS);
    await scene.connection.schedules.mark(id, revision, { kind: 'broken', fault: 'unreadable' });
    expect((await examine(scene).jobs()).brokenSchedules).toEqual([{ id, fault: 'unreadable' }]);
  });

  it('examination.jobs lists the paused limits and the blocked keys that jobs wait for', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 1, isKeyed: true, order: 'held' });
    const [jobId] = await limited.insert(2, 'a');
    await scene.node.settle(await limited.admitOne(), { outcome: 'failed', error: 'no' });
    await scene.limits.change(LIMIT, { kind: 'pause' });
    expect(await examine(scene).jobs()).toMatchObject({
      waiting: [{ limited: true, cause: 'paused' }],
      pausedLimits: [{ limit: LIMIT, count: 1 }],
      blockedQueues: [{ limit: LIMIT, key: 'a', jobId }],
    });
  });

  it('examination.jobs lists the jobs that wait for each other', async (scene) => {
    const { parentId, childId } = await makeCycle(scene);
    const { cycles } = await examine(scene).jobs();
    expect(cycles?.map((cycle) => cycle.map(({ jobId }) => jobId).sort())).toEqual([[parentId, childId]]);
  });
}
