/**
 * Cases of `describeStoreContract` for statistics, job searches, counters (`tallies`) and the log of operator actions.
 * The cases use so few jobs that every count must be exact, not estimated.
 */
import { uuidv7 } from 'uuidv7';
import {
  BACKLOG_SAMPLE_MS,
  type LaneTally,
  type SeriesPoint,
  TALLY_STEPS_MS,
} from '../../../store/operations/statistics-store.js';
import { Limited } from './limits/helpers.js';
import {
  type Cases,
  DAY_MS,
  extras,
  HOUR_MS,
  idsOf,
  isAbout,
  JOB_NAME,
  LANE,
  MINUTE_MS,
  registrationOf,
  type Scene,
} from './scene.js';
import { jobAtWait, PAID } from './steps/helpers.js';
import { required } from './subject.js';

export function describeStatistics({ it, expect }: Cases): void {
  it('an empty store has no backlog, no dead letter and no jobs', async ({ statistics }) => {
    expect(await statistics.backlog()).toEqual([]);
    expect(await statistics.deadLetter()).toEqual({ total: 0, estimated: false, groups: [] });
    expect(await statistics.search({}, { limit: 10 })).toEqual({ jobs: [], partial: false });
    expect(await statistics.count({})).toEqual({ count: 0, estimated: false });
  });

  it("search, cancel and a rescue name a job's tenant", async (scene) => {
    const { jobs, node, statistics } = scene;
    const named = { tenant: 'a' };
    const metadata = extras(named);
    await (await scene.peer({ id: 'crashing' })).node.claimOne(metadata);
    const restarted = await scene.connection.nodes.registerNode(registrationOf({ id: 'crashing' }));
    expect((await scene.connection.nodes.rescueOwn(restarted, 0)).deadLettered).toMatchObject([named]);
    expect(await jobs.cancel((await node.inserted(metadata)).id)).toMatchObject(named);
    await jobs.insert([node.job(), node.job(metadata)]);
    expect((await jobs.control({ kind: 'cancel' }, named)).changed).toMatchObject([named]);
    expect((await statistics.search(named, { limit: 10 })).jobs).toMatchObject([named, named, named]);
  });

  it('backlog counts live jobs by state, and returns the age of the oldest due job', async (scene) => {
    const { node } = scene;
    await scene.failOne();
    await node.claimOne();
    await scene.jobs.control({ kind: 'pause' }, { ids: [(await node.inserted()).id] });
    await scene.jobs.insert([node.job(), node.job({ delayMs: MINUTE_MS }), node.job({ delayMs: DAY_MS })]);
    scene.travel(HOUR_MS);
    const [{ oldestDueMs, ...counts } = { oldestDueMs: undefined }, ...others] =
      await scene.statistics.backlog();
    const none = { waiting: 0, heldByLimit: 0, atWait: 0, estimated: false };
    expect([counts, others]).toEqual([
      { lane: LANE, priority: 2, due: 2, delayed: 1, running: 1, paused: 1, ...none },
      [],
    ]);
    expect(isAbout(oldestDueMs, HOUR_MS)).toBe(true);
  });

  it('backlog is sorted by lane, and then by priority with the highest first', async ({
    node,
    jobs,
    statistics,
  }) => {
    const streams = [
      { lane: 'a', priority: 4 },
      { lane: 'a', priority: 0 },
      { lane: 'b', priority: 2 },
    ] as const;
    await jobs.insert(streams.toReversed().map((stream) => node.job(stream)));
    expect(await statistics.backlog()).toMatchObject(streams);
  });

  it('backlog counts as due only as many jobs as their limit would let start', async (scene) => {
    const limited = await Limited.declare(scene, { concurrency: 2 });
    await limited.insert(5);
    await limited.admit({ want: 1 });
    expect(await scene.statistics.backlog()).toMatchObject([
      { running: 1, due: 1, waiting: 3, heldByLimit: 3 },
    ]);
  });

  it('backlog counts a job at a wait as waiting, and not as delayed', async (scene) => {
    await jobAtWait(scene, PAID);
    await jobAtWait(scene, { branch: 'timer', delayMs: HOUR_MS });
    expect(await scene.statistics.backlog()).toMatchObject([{ due: 0, delayed: 0, waiting: 2, atWait: 2 }]);
  });

  it('deadLetter groups errors that differ only in numbers, with the largest group first', async (scene) => {
    const other = await scene.failOne('Error: timeout');
    scene.travel(HOUR_MS);
    await scene.failOne('Error: no order 17');
    scene.travel(HOUR_MS);
    const last = await scene.failOne('Error: no order 4711\n    at somewhere');
    const summary = await scene.statistics.deadLetter();
    const groups = [
      { name: JOB_NAME, count: 2, exampleId: last.id, error: 'Error: no order 4711' },
      { name: JOB_NAME, count: 1, exampleId: other.id, error: 'Error: timeout' },
    ];
    expect(summary).toMatchObject({ total: 3, estimated: false, groups });
    const { firstAt, lastAt } = required(summary.groups[0], 'a group');
    expect([await scene.isIn(firstAt, -HOUR_MS), await scene.isIn(lastAt, 0)]).toEqual([true, true]);
  });

  it('deadLetter keeps status codes apart, and counts the messages of each group', async (scene) => {
    const first = await scene.failOne('Error: order 1 got HTTP 503');
    await scene.failOne('Error: order 2 got HTTP 503');
    const last = await scene.failOne('Error: order 2 got HTTP 503\n    at somewhere');
    const other = await scene.failOne('Error: order 2 got HTTP 404');
    const { groups } = await scene.statistics.deadLetter();
    expect(groups.map(({ messages }) => messages)).toEqual([
      [
        { error: 'Error: order 2 got HTTP 503', count: 2, exampleId: last.id },
        { error: 'Error: order 1 got HTTP 503', count: 1, exampleId: first.id },
      ],
      [{ error: 'Error: order 2 got HTTP 404', count: 1, exampleId: other.id }],
    ]);
    const errorGroups = [required(groups[1], 'a group').errorGroup];
    expect(idsOf((await scene.jobs.find({ errorGroups }, { limit: 10 })).jobs)).toEqual([other.id]);
  });

  it('deadLetter with a tenant summarizes only the failed jobs of that tenant', async (scene) => {
    const own = await scene.failOne('no order 1', extras({ tenant: 'a' }));
    await scene.failOne('no order 2', extras({ tenant: 'ab' }));
    await scene.failOne('timeout');
    expect(await scene.statistics.deadLetter('a')).toMatchObject({
      total: 1,
      estimated: false,
      groups: [{ name: JOB_NAME, count: 1, exampleId: own.id, error: 'no order 1' }],
    });
    expect(await scene.statistics.deadLetter('b')).toEqual({ total: 0, estimated: false, groups: [] });
  });

  it('the errorGroup of a dead-letter group selects the jobs of that group in a query', async (scene) => {
    const ids = idsOf([await scene.failOne('no order 1'), await scene.failOne('no order 2')]);
    await scene.failOne('timeout');
    const errorGroups = [required((await scene.statistics.deadLetter()).groups[0], 'a group').errorGroup];
    expect(idsOf((await scene.jobs.find({ errorGroups }, { limit: 10 })).jobs)).toEqual(ids.toReversed());
    expect((await scene.statistics.count({ errorGroups })).count).toBe(2);
  });

  it('search pages through the matching jobs, newest first', async (scene) => {
    const tags = ['wanted'];
    const ids = idsOf([
      await scene.failOne('no', { tags }),
      await scene.node.claimOne({ tags }),
      await scene.node.inserted({ tags }),
    ]);
    await scene.node.inserted();
    const first = await scene.statistics.search({ tags }, { limit: 2 });
    const second = await scene.statistics.search(
      { tags },
      { limit: 2, before: required(first.before, 'a second page') },
    );
    expect([idsOf(first.jobs), idsOf(second.jobs), second.before]).toEqual([
      [ids[2], ids[1]],
      [ids[0]],
      undefined,
    ]);
  });

  it('search leaves out payload, result, progress and metadata, and all but the first line of an error', async (scene) => {
    const succeeded = await scene.node.claimOne({ metadata: '{"m":1}' });
    await scene.node.settle(succeeded, { outcome: 'succeeded', result: '1', progress: '2' });
    await scene.failOne('first\nsecond');
    const { jobs } = await scene.statistics.search({}, { limit: 10 });
    const values = jobs.flatMap(({ payload, result, progress, metadata }) => [
      payload,
      result,
      progress,
      metadata,
    ]);
    expect(values.filter((value) => value !== undefined)).toEqual([]);
    expect(jobs).toMatchObject([{ status: 'failed', error: 'first' }, { status: 'succeeded' }]);
  });

  it('payloads returns the payloads of live and ended jobs, and only marks those that are too large', async (scene) => {
    const { node, statistics } = scene;
    const payloadOf = (length: number) => ({ payload: JSON.stringify({ text: 'x'.repeat(length) }) });
    const succeeded = await node.claimOne(payloadOf(1));
    await node.settle(succeeded, { outcome: 'succeeded' });
    const failed = await scene.failOne('no', payloadOf(3_000));
    const live = await node.inserted(payloadOf(2));
    const large = await node.inserted(payloadOf(6_000));
    await node.inserted(payloadOf(3));
    const ids = idsOf([succeeded, failed, live, large]);
    const found = await statistics.payloads([...ids, uuidv7()], 5_000);
    expect(found.toSorted((one, other) => ids.indexOf(one.id) - ids.indexOf(other.id))).toEqual([
      { id: succeeded.id, payload: { text: 'x' } },
      { id: failed.id, payload: { text: 'x'.repeat(3_000) } },
      { id: live.id, payload: { text: 'xx' } },
      { id: large.id, isTooLarge: true },
    ]);
  });

  it('jobNames returns each name of live and ended jobs once, up to the limit', async (scene) => {
    const { node, statistics } = scene;
    await scene.failOne();
    await scene.jobs.insert([node.job({ name: 'other' }), node.job({ name: 'other' })]);
    expect((await statistics.jobNames(10)).toSorted()).toEqual([JOB_NAME, 'other'].sort());
    expect((await statistics.jobNames(1)).length).toBe(1);
  });

  it('count returns the number of matching jobs, or only of those that a given action would change', async (scene) => {
    const { node, statistics } = scene;
    await scene.failOne();
    await scene.jobs.insert([node.job(), node.job(), node.job({ lane: 'other' })]);
    const actions = [undefined, 'cancel', 'redrive', 'resume'] as const;
    const counts = await Promise.all(actions.map((action) => statistics.count({ lanes: [LANE] }, action)));
    expect(counts).toEqual([3, 2, 1, 0].map((count) => ({ count, estimated: false })));
  });

  it('series returns a point for every interval up to now, oldest first, even without any activity', async (scene) => {
    const nowMs = await travelIntoStep(scene);
    const beginMs = nowMs - (nowMs % STEP_MS);
    const idle = (stepsAgo: number) => ({
      at: new Date(beginMs - stepsAgo * STEP_MS),
      succeeded: 0,
      failed: 0,
      retried: 0,
    });
    expect(await seriesOf(scene, 3)).toEqual([idle(2), idle(1), idle(0)]);
  });

  it('search cuts a long error before a whole word, so that no part of a secret is shown', async (scene) => {
    await scene.failOne(`token ${'s'.repeat(600)}`);
    expect((await scene.statistics.search({}, { limit: 1 })).jobs[0]?.error).toBe('token ...');
  });
}

const STEP_MS = TALLY_STEPS_MS[2];

/**
 * Moves the clock to one minute into the next interval of the time series, so that the interval cannot end during the
 * test. Returns the new time in milliseconds.
 */
async function travelIntoStep({ jobs, travel }: Scene): Promise<number> {
  travel(STEP_MS - (Number(await jobs.now()) % STEP_MS) + MINUTE_MS);
  return Number(await jobs.now());
}

function seriesOf({ statistics }: Scene, points: number, lane?: string): Promise<readonly SeriesPoint[]> {
  return statistics.series({ tallyStepMs: STEP_MS, stepMs: STEP_MS, points, lane });
}

function tally(counts: Partial<LaneTally>): LaneTally {
  return {
    lane: LANE,
    succeeded: 0,
    failed: 0,
    retried: 0,
    started: 0,
    waitMs: 0,
    maxWaitMs: 0,
    timed: 0,
    durationMs: 0,
    ...counts,
  };
}

export function describeTallies({ it, expect }: Cases): void {
  it('series sums the counters of all nodes in an interval, with averages and the longest wait', async (scene) => {
    const peer = await scene.peer();
    await travelIntoStep(scene);
    await Promise.all([
      scene.tallies.add([
        tally({ succeeded: 1, failed: 2, started: 1, waitMs: 70, maxWaitMs: 70, timed: 1, durationMs: 10 }),
      ]),
      peer.tallies.add([
        tally({ succeeded: 4, retried: 3, started: 3, waitMs: 30, maxWaitMs: 20, timed: 1, durationMs: 30 }),
      ]),
    ]);
    expect(await seriesOf(scene, 1)).toMatchObject([
      { succeeded: 5, failed: 2, retried: 3, waitMs: 25, maxWaitMs: 70, durationMs: 20 },
    ]);
  });

  it('series returns the counters of one lane or of all lanes, in the interval in which they were added', async (scene) => {
    await travelIntoStep(scene);
    await scene.tallies.add([tally({ succeeded: 1 }), tally({ lane: 'other', succeeded: 2 })]);
    scene.travel(STEP_MS);
    await scene.tallies.add([tally({ succeeded: 4 })]);
    const succeeded = async (lane?: string) =>
      (await seriesOf(scene, 2, lane)).map((point) => point.succeeded);
    expect([await succeeded(), await succeeded(LANE), await succeeded('other')]).toEqual([
      [3, 4],
      [1, 4],
      [2, 0],
    ]);
  });

  it('series merges short intervals into longer points', async (scene) => {
    await travelIntoStep(scene);
    for (const succeeded of [1, 2]) {
      await scene.tallies.add([tally({ succeeded })]);
      scene.travel(MINUTE_MS);
    }
    for (const tallyStepMs of TALLY_STEPS_MS)
      expect(await scene.statistics.series({ tallyStepMs, stepMs: STEP_MS, points: 1 })).toMatchObject([
        { succeeded: 3 },
      ]);
  });

  it('sample returns whether jobs are due, and series shows the largest backlog sampled in an interval', async (scene) => {
    await travelIntoStep(scene);
    await scene.jobs.insert([scene.node.job(), scene.node.job()]);
    expect(await scene.tallies.sample()).toBe(true);
    await scene.node.claim();
    expect(await scene.tallies.sample()).toBe(false);
    const backlogs = async (lane?: string) => (await seriesOf(scene, 2, lane)).map(({ backlog }) => backlog);
    expect([await backlogs(), await backlogs('other')]).toEqual([
      [undefined, 2],
      [undefined, 0],
    ]);
  });

  it('tallies.add reports whether sample or backlog has counted the backlog recently', async ({
    tallies,
    statistics,
    travel,
  }) => {
    for (const count of [() => tallies.sample(), () => statistics.backlog()]) {
      expect(await tallies.add([tally({})])).toEqual({ sampled: false });
      await count();
      expect(await tallies.add([tally({})])).toEqual({ sampled: true });
      travel(2 * BACKLOG_SAMPLE_MS);
    }
  });

  it('tallies.forget keeps the counters that a series can still show, and deletes older counters', async (scene) => {
    await travelIntoStep(scene);
    await scene.tallies.add([tally({ succeeded: 1 })]);
    const succeededAfter = async (ms: number): Promise<unknown> => {
      scene.travel(ms);
      await scene.tallies.forget();
      scene.travel(-ms);
      return (await seriesOf(scene, 1))[0]?.succeeded;
    };
    expect([await succeededAfter(DAY_MS), await succeededAfter(10 * DAY_MS)]).toEqual([1, 0]);
  });
}

export function describeActions({ it, expect }: Cases): void {
  const act = (sentence: string) => ({ actor: 'Zoë', via: 'cli', kind: 'cancel', sentence }) as const;

  it('latest returns the requested number of actions, newest first, with timestamps from the clock of the store', async (scene) => {
    const actions = scene.connection.actions;
    expect(await actions.latest(10)).toEqual([]);
    for (const sentence of ['first', 'second', 'third']) {
      scene.travel(HOUR_MS);
      await actions.record(uuidv7(), act(sentence));
    }
    const latest = await actions.latest(2);
    expect(latest).toMatchObject([act('third'), act('second')]);
    expect(await scene.isIn(latest[1]?.at, -HOUR_MS)).toBe(true);
  });

  it('removeTenant deletes only the actions of that tenant', async ({ connection }) => {
    const actions = connection.actions;
    for (const tenant of ['a', 'ab']) await actions.record(uuidv7(), act(tenant), tenant);
    expect(await actions.removeTenant('a')).toBe(1);
    expect(await actions.latest(10)).toMatchObject([act('ab')]);
  });

  it('recording an action again under the same id replaces the first entry', async ({
    connection,
    travel,
  }) => {
    const actions = connection.actions;
    const id = uuidv7();
    await actions.record(id, act('has started'));
    travel(HOUR_MS);
    await actions.record(id, act('has ended'));
    expect(await actions.latest(10)).toMatchObject([act('has ended')]);
  });
}
