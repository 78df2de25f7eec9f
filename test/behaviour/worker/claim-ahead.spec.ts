// @heartbeat-thread: Some of these tests keep the event loop busy.
import { describe, expect, it, jest } from '@jest/globals';
import { EXTRAS_KEY } from '../../../lib/jobs/values/job-extras.js';
import { type PriorityRank } from '../../../lib/jobs/definition/priority.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import type { ClaimedJob } from '../../../lib/store/queue/exchange.js';
import { JobBuffer } from '../../../lib/worker/buckets/buffer.js';
import { deferred, holdAt, type TestHandler } from '../../support/engine-node.js';
import { FakeClock, settled } from '../../support/fake-clock.js';
import { registerTestNode } from '../../support/store.js';
import { nowMs, sleep } from '../../support/time.js';
import { claimingAhead, many, StoppedClock } from './pace-fixture.js';
import { type Node, WorkerFixture } from './worker-fixture.js';
import { LIVE } from './other-process.js';

const SLOTS = 4;
const BUFFER = 20;

const fixture = new WorkerFixture();

type PacedNode = Node & {
  readonly clock: StoppedClock;
  /** The jobs `work`, in the order of their starts. */
  readonly ran: string[];
};

async function pacedNode(work: TestHandler = () => {}, bufferSize = BUFFER): Promise<PacedNode> {
  const clock = new StoppedClock();
  const ran: string[] = [];
  const node = await fixture.node({
    settings: claimingAhead({ concurrency: SLOTS, bufferSize }),
    parts: { clock },
    handlers: {
      quick: () => {},
      work: (payload, context) => {
        ran.push(context.jobId);
        return work(payload, context);
      },
    },
  });
  return { ...node, clock, ran };
}

function recorded(node: Node, count: number, outcome = 'succeeded'): Promise<void> {
  return node.count('settled', count, (event) => event.outcome === outcome);
}

/** Starts the node. Resolves with the most jobs that ever waited in it. */
async function workOff(node: PacedNode, count: number): Promise<number> {
  let claims = 0;
  let most = 0;
  node.events.on(
    'round_trip',
    ({ claimed }) => (most = Math.max(most, (claims += claimed) - node.ran.length)),
  );
  await Promise.all([recorded(node, count), node.runtime.start()]);
  return most;
}

describe('the number of jobs that a bucket claims ahead', () => {
  it.each([
    ['one with handlers of 60 ms, a distant database and a backlog', { most: 1 }],
    ['zero with handlers that take seconds', { handlerMs: 2_000, claimMs: 50, most: 0 }],
    ['zero if a claim takes no time beside the handlers', { claimMs: 0.1, most: 0 }],
    ['zero if jobs are claimed as soon as they are due', { waitedMs: 5, most: 0 }],
  ])('is %s', async (_, given) => {
    const { handlerMs, claimMs, waitedMs, most } = { handlerMs: 60, claimMs: 5, waitedMs: 1_000, ...given };
    const node: PacedNode = await pacedNode(() => node.clock.block(handlerMs), 2_000);
    const exchange = node.queue.exchange.bind(node.queue);
    node.queue.exchange = async (request) => {
      const answer = await exchange(request);
      if (answer.claimed.length > 0) node.clock.block(claimMs);
      return { ...answer, claimed: answer.claimed.map((job) => ({ ...job, waitedMs })) };
    };
    await node.enqueue(...many(40));
    expect(await workOff(node, 40)).toBe(most);
  });

  it('is in the hundreds with fast handlers', async () => {
    const node: PacedNode = await pacedNode(() => node.clock.block(0.1), 2_000);
    await node.enqueue(...many(1_000));
    expect(await workOff(node, 1_000)).toBeGreaterThan(200);
  });

  it.each([0, 1, 30])('is at most a bufferSize of %i', async (bufferSize) => {
    const node = await pacedNode(settled, bufferSize);
    await node.enqueue(...many(150));
    const most = await workOff(node, 150);
    expect(most).toBeLessThanOrEqual(bufferSize);
    expect(most).toBeGreaterThanOrEqual(bufferSize / 2);
  });
});

describe('a buffer whose jobs have waited for half a second', () => {
  it('releases those jobs only if no fast job has ended in that half second', () => {
    const clock = new FakeClock();
    const released: ClaimedJob[] = [];
    const buffer = new JobBuffer(clock, BUFFER, {
      onSurplus: (jobs) => released.push(...jobs),
      onCheckRequired() {},
    });
    buffer.add({ id: 'waiting' } as ClaimedJob, clock.monotonicMs());
    clock.advance(200);
    buffer.count(1, clock.monotonicMs());
    clock.advance(450);
    expect(released).toEqual([]);
    clock.advance(100);
    expect(released).toEqual([{ id: 'waiting' }]);
  });
});

describe('a buffer of fast jobs whose process stalls', () => {
  /** Repeats a cycle of a freeze, a check, and a time in which one job ends. Returns the time of the first release. */
  function releasedAtMs({ frozenMs = 0, checkMs = 0, runMs = 50, jobMs = 1 }): number {
    const clock = new FakeClock();
    let atMs = Infinity;
    const buffer = new JobBuffer(clock, 100, {
      onSurplus(jobs) {
        if (jobs.length > 0) atMs = Math.min(atMs, clock.monotonicMs());
      },
      onCheckRequired() {},
    });
    buffer.count(1, 0);
    for (let n = 0; n < 100; n++) buffer.add({ id: `${n}` } as ClaimedJob, 0);
    while (clock.monotonicMs() < 5_000) {
      clock.block(frozenMs);
      clock.advance(0);
      buffer.requestCheck();
      buffer.beginCheck();
      clock.advance(checkMs);
      buffer.checked([], clock.monotonicMs());
      clock.advance(runMs);
      buffer.count(jobMs, clock.monotonicMs());
    }
    return atMs;
  }

  it.each([
    [3_000, 'the process is frozen again and again', { frozenMs: 700 }],
    [3_000, 'every check is slow', { checkMs: 700 }],
    [3_000, 'a check does not return', { checkMs: 10_000 }],
    [1_200, 'no handler ends after a freeze', { frozenMs: 700, runMs: 10_000 }],
    [1_450, 'slow handlers block the event loop', { frozenMs: 700, jobMs: 700 }],
    [600, 'handlers and checks are both slow', { checkMs: 100, jobMs: 700 }],
    [500, 'few jobs end between many quick checks', { checkMs: 5 }],
  ])('releases its jobs after %i ms if %s', (ms, _, cycle) => {
    expect(releasedAtMs(cycle)).toBe(ms);
  });
});

describe('a bucket that claims ahead', () => {
  it('fails a job that expires between its claim and its start', async () => {
    const node: PacedNode = await pacedNode(() => node.clock.block(60));
    const exchange = node.queue.exchange.bind(node.queue);
    const almostExpired = { waitedMs: 1_000, metadata: { [EXTRAS_KEY]: { expiresInMs: 1_030 } } };
    node.queue.exchange = async (request) => {
      const answer = await exchange(request);
      if (answer.claimed.length > 0) node.clock.block(5);
      return { ...answer, claimed: answer.claimed.map((job) => ({ ...job, ...almostExpired })) };
    };
    await node.enqueue(...many(40));
    const ended = node.count('settled', 40, ({ outcome }) => outcome !== 'released');
    await Promise.all([ended, node.runtime.start()]);
    const skipped = (await fixture.other.jobs()).filter(({ id }) => !node.ran.includes(id));
    expect(new Set(skipped.map(({ error }) => error?.includes('JOB_EXPIRED')))).toEqual(new Set([true]));
  });

  it('runs each job once, never exceeds its slots, and records each start time', async () => {
    let running = 0;
    let most = 0;
    const node = await pacedNode(async () => {
      most = Math.max(most, (running += 1));
      await settled();
      running -= 1;
    });
    const ids = await node.enqueue(...many(400));
    const exchange = jest.spyOn(node.queue, 'exchange');
    await workOff(node, 400);
    expect([...node.ran].sort()).toEqual([...ids].sort());
    expect(most).toBe(SLOTS);
    const jobs = await fixture.other.jobs();
    expect(jobs).toHaveLength(400);
    expect(
      jobs.filter(({ executions, begunAt, endedAt }) => executions !== 1 || !begunAt || begunAt > endedAt!),
    ).toEqual([]);
    // Only such a request makes a store record the start of a buffered job.
    expect(exchange.mock.calls.filter(([request]) => 'ahead' in request)).toEqual([]);
  });

  it('keeps the exact job order, and never claims a retried job ahead', async () => {
    const node = await pacedNode(settled);
    const runAt = await node.jobs.now();
    const ids = await node.enqueue(
      ...many(300).map((_, n) => ({ runAt, priority: (1 + (n % 3)) as PriorityRank })),
    );
    const retried = ids.filter((_, n) => n % 37 < 2);
    await fixture.other.runOnce(retried, 'retried');
    // All jobs have one due time, so the ids decide within a priority.
    const order = (await fixture.other.jobs()).sort((a, b) => b.priority - a.priority);
    const ahead: string[] = [];
    const exchange = node.queue.exchange.bind(node.queue);
    node.queue.exchange = async (request) => {
      const answer = await exchange(request);
      for (const { id, started } of answer.claimed) if (!started) ahead.push(id);
      return answer;
    };
    await workOff(node, 300);
    expect(node.ran).toEqual(order.map(({ id }) => id));
    expect(ahead.length).toBeGreaterThan(100);
    expect(ahead.filter((id) => retried.includes(id))).toEqual([]);
  });

  it.each([
    ['is retried', (id: string) => fixture.other.runOnce([id], 'retried')],
    ['may be a poison pill', (id: string) => fixture.other.makeSuspect(id)],
  ])('does not starve a job that %s while the buffer is never empty', async (_, givePast) => {
    // Slower than claims are, so that the buffer is filled again before it runs dry.
    const node = await pacedNode(() => sleep(4));
    const ids = await node.enqueue(...many(200, { runAt: await node.jobs.now() }));
    const id = ids[80]!;
    await givePast(id);
    await workOff(node, 200);
    expect(node.ran.indexOf(id)).toBeLessThanOrEqual(80);
  });

  it('runs a job that has crashed twice before the backlog ends, although the buffer is full', async () => {
    const node = await pacedNode(() => sleep(4));
    const [id] = await node.enqueue({ lane: 'aside', runAt: new Date(nowMs() - 1_000) }, ...many(300));
    await fixture.other.makeSuspect(id!);
    const done = workOff(node, 301);
    await node.count('job_started', 50);
    await node.connection.buckets.move({ from: 'aside', to: 'default' });
    const before = node.ran.length;
    await done;
    expect(node.ran.indexOf(id!)).toBeLessThanOrEqual(before + 2 * (SLOTS + BUFFER));
  });

  it.each(['before', 'after'] as const)(
    'runs every job exactly once when requests have an unknown result (fault %s the commit)',
    async (when) => {
      const node = await pacedNode();
      node.clock.go();
      let turns = 0;
      node.events.on('round_trip', () => {
        if ((turns += 1) % 5 === 0) void node.faults.fail('exchange', { kind: 'unknown', when });
      });
      const ids = await node.enqueue(...many(200));
      await workOff(node, 200);
      expect([...node.ran].sort()).toEqual([...ids].sort());
    },
  );

  it('does not start an orphaned claim whose job was paused meanwhile', async () => {
    const node = await pacedNode();
    node.clock.go();
    const [paused, other] = (await node.enqueue({}, {})) as [string, string];
    const exchange = node.queue.exchange.bind(node.queue);
    node.queue.exchange = async (request) => {
      node.queue.exchange = exchange;
      await exchange({ ...request, want: 0, wantAhead: 2 });
      await node.jobs.control({ kind: 'pause' }, { ids: [paused] });
      throw new StoreError('unknown', 'the connection was cut', undefined);
    };
    const [reconciled] = await Promise.all([
      node.events.next('reconciled'),
      node.events.next('idle'),
      node.runtime.start(),
    ]);
    expect(reconciled).toMatchObject({ orphanedClaims: 2 });
    expect(node.ran).toEqual([other]);
    expect(await node.jobs.get(paused)).toMatchObject({ status: 'paused', executions: 0 });
  });

  it('yields to the event loop between synchronous handlers', async () => {
    let inThisTurn = 0;
    let most = 0;
    const node: PacedNode = await pacedNode(() => {
      if (inThisTurn === 0) setImmediate(() => (inThisTurn = 0));
      most = Math.max(most, (inThisTurn += 1));
      node.clock.block(0.5);
    }, 2_000);
    await node.enqueue(...many(600));
    expect(await workOff(node, 600)).toBeGreaterThan(100);
    expect(most).toBeLessThan(40);
  });

  it.each([
    ['never wait', () => {}],
    ['wait', settled],
  ])('shares the slots with another lane when both have a backlog of quick jobs that %s', async (_, body) => {
    const clock = new StoppedClock();
    const run = (): unknown => {
      clock.block(0.2);
      return body();
    };
    const node = await fixture.node({
      settings: claimingAhead({ concurrency: SLOTS, bufferSize: 100 }, ['default', 'mail']),
      parts: { clock },
      handlers: { work: run, mail: { policy: { lane: 'mail' }, run } },
    });
    const lanes: string[] = [];
    node.events.on('job_started', ({ lane }) => lanes.push(lane));
    await Promise.all([node.count('idle', 2), node.runtime.start()]);
    const half = node.count('job_started', 1_000);
    await node.enqueue(...many(1_000), ...many(1_000, { name: 'mail', lane: 'mail' }));
    await half;
    const mails = lanes.slice(0, 1_000).filter((lane) => lane === 'mail').length;
    expect(Math.abs(mails - 500)).toBeLessThan(250);
  });
});

describe('with a full buffer of jobs that were claimed ahead', () => {
  /** Handlers were quick, and now they wait until `finish` gives them their result. */
  async function full(size = BUFFER) {
    const held = deferred<string | undefined>();
    const node = await pacedNode(
      (_, { signal }) =>
        Promise.race([
          held.promise,
          new Promise<void>((done) => signal.addEventListener('abort', () => done())),
        ]),
      size,
    );
    await node.enqueue(...many(size, { name: 'quick' }));
    const exhausted = node.events.next('round_trip', ({ wanted, claimed }) => claimed < wanted);
    await Promise.all([exhausted, recorded(node, size), node.runtime.start()]);
    const filled = node.events.next('round_trip', ({ claimed }) => claimed > 0);
    const ids = await node.enqueue(...many(SLOTS + size));
    expect(await filled).toMatchObject({ claimed: SLOTS + size });
    const running = ids.slice(0, SLOTS);
    expect(node.ran).toEqual(running);
    return { node, running, waiting: ids.slice(SLOTS), finish: (result?: string) => held.resolve(result) };
  }

  async function expectJobs(
    node: Node,
    ids: readonly string[],
    state: Record<string, unknown>,
  ): Promise<void> {
    for (const id of ids) expect(await node.jobs.get(id)).toMatchObject(state);
  }

  const UNTOUCHED = { status: 'pending', executions: 0, failures: 0, crashes: 0 };

  it('a crash is counted for the running jobs, but not for the buffered jobs', async () => {
    const { node, running, waiting, finish } = await full();
    const next = await registerTestNode(node.nodes, node.id);
    expect(await node.nodes.rescueOwn(next, 3)).toMatchObject({
      recovered: SLOTS,
      failed: 0,
      unstarted: BUFFER,
    });
    await expectJobs(node, running, { ...UNTOUCHED, executions: 1, crashes: 1 });
    // Nobody knows whether they had begun.
    await expectJobs(node, waiting, { ...UNTOUCHED, executions: 1 });
    expect(await node.jobs.executions(waiting[0]!)).toMatchObject([{ outcome: 'released' }]);
    finish();
  });

  it('a drain immediately releases the buffered jobs without using a retry, and lets running jobs finish', async () => {
    const { node, running, waiting, finish } = await full();
    const drained = node.runtime.drain();
    await recorded(node, BUFFER, 'released');
    finish();
    await drained;
    expect(node.ran).toEqual(running);
    await expectJobs(node, running, { status: 'succeeded', executions: 1 });
    await expectJobs(node, waiting, UNTOUCHED);
    expect(await fixture.other.buckets()).toEqual([]);
  });

  it('a drain with a full outbox records all finished jobs, and releases the rest', async () => {
    const { node, waiting, finish } = await full(100);
    const recorder = holdAt(node.debug, 'record.sending');
    // 64 of them fill the outbox.
    finish('x'.repeat(250_000));
    await recorder.reached;
    await settled();
    const ran = [...node.ran];
    expect(ran.length).toBeGreaterThanOrEqual(64);
    expect(ran.length).toBeLessThan(64 + SLOTS);
    const steps: string[] = [];
    node.events.on('drain', ({ step }) => steps.push(step));
    const drained = node.runtime.drain({ timeout: '1m' });
    expect(await fixture.other.jobs(LIVE)).toHaveLength(SLOTS + 100);
    expect(node.runtime.running).toBe(0);
    expect(steps).not.toContain('wait');
    recorder.goOn();
    await drained;
    expect(node.ran).toEqual(ran);
    expect(await fixture.other.count({ names: ['work'], statuses: ['succeeded'] })).toBe(ran.length);
    await expectJobs(node, waiting.slice(ran.length - SLOTS), UNTOUCHED);
  });

  it('the buffered jobs are released when handlers become slow, so that another node runs them', async () => {
    const { node, running, waiting, finish } = await full();
    node.clock.go();
    await recorded(node, BUFFER, 'released');
    await expectJobs(node, waiting, UNTOUCHED);
    const second = await pacedNode();
    await workOff(second, BUFFER);
    expect([node.ran, second.ran]).toEqual([running, waiting]);
    finish();
  });

  it('released jobs are claimed again, without a lost event, when the reply to the release is lost', async () => {
    const { node, running, waiting, finish } = await full();
    const lost: unknown[] = [];
    node.events.on('lost', (event) => lost.push(event));
    node.debug.at('record.sending', () => {
      node.debug.at('record.sending', () => undefined);
      return void node.faults.fail('exchange', { kind: 'unknown', when: 'after' });
    });
    node.clock.go();
    await node.events.next('reconciled');
    finish();
    await recorded(node, SLOTS + BUFFER);
    expect(node.ran).toEqual([...running, ...waiting]);
    expect(lost).toEqual([]);
  });

  it('a buffered job does not run after it is canceled or paused', async () => {
    const { node, running, waiting, finish } = await full();
    const [canceled, paused, ...others] = waiting as [string, string, ...string[]];
    await node.jobs.cancel(canceled);
    node.messages.signal({ kind: 'cancel', jobId: canceled, claimSeq: '1' });
    await node.jobs.control({ kind: 'pause' }, { ids: [paused] });
    node.messages.newWork('default', 2, { behind: true });
    finish();
    await node.events.next('idle');
    expect(node.ran).toEqual([...running, ...others]);
    await expectJobs(node, [canceled], { status: 'canceled', executions: 0 });
    await expectJobs(node, [paused], { status: 'paused', executions: 0 });
  });

  it('neither of two buffered jobs runs when they are paused in quick succession', async () => {
    const { node, running, waiting, finish } = await full();
    const pause = async (id: string): Promise<void> => {
      await node.jobs.control({ kind: 'pause' }, { ids: [id] });
      node.messages.newWork('default', 2, { behind: true });
    };
    const check = holdAt(node.debug, 'claim.answered');
    await pause(waiting[0]!);
    await check.reached;
    await pause(waiting[1]!);
    finish();
    check.goOn();
    await node.events.next('idle');
    expect(node.ran).toEqual([...running, ...waiting.slice(2)]);
    await expectJobs(node, waiting.slice(0, 2), { status: 'paused', executions: 0 });
  });

  it('the outcome of a canceled job is discarded if the node missed the cancel', async () => {
    const { node, waiting, finish } = await full();
    const [jobId] = waiting;
    await node.jobs.cancel(jobId!);
    finish();
    expect(await node.events.next('lost')).toMatchObject({ jobId, reason: 'claim' });
    await expectJobs(node, [jobId!], { status: 'canceled' });
  });

  it('pausing the lane releases the buffered jobs while all slots are taken, and resuming it runs them', async () => {
    const { node, running, waiting, finish } = await full();
    const lanes = node.connection.buckets;
    await lanes.pauseLane('default');
    node.messages.newWork('default', 2, { behind: true });
    await recorded(node, BUFFER, 'released');
    finish();
    await node.events.next('idle');
    await expectJobs(node, waiting, UNTOUCHED);
    const done = recorded(node, BUFFER);
    await lanes.resumeLane('default');
    node.messages.newWork('default', 2, { behind: true });
    await done;
    expect(node.ran).toEqual([...running, ...waiting]);
  });

  it('a manual drain of the bucket releases the buffered jobs while all slots are taken', async () => {
    const { node, running, finish } = await full();
    await node.connection.buckets.drainLane('default');
    node.messages.newWork('default', 2, { behind: true });
    await recorded(node, BUFFER, 'released');
    expect(node.ran).toEqual(running);
    finish();
  });

  describe('after the event loop was blocked', () => {
    it('the node runs the buffered jobs without claiming them again', async () => {
      const { node, waiting, finish } = await full();
      const check = holdAt(node.debug, 'claim.answered');
      node.clock.block(700);
      // The buffer's timer fires during this wait.
      await sleep(60);
      finish();
      await check.reached;
      const done = node.events.next(
        'settled',
        ({ jobId, outcome }) => jobId === waiting[0] && outcome === 'succeeded',
      );
      check.goOn();
      await done;
      expect((await fixture.other.jobs()).find(({ id }) => id === waiting[0])).toMatchObject({
        claimSeq: '1',
      });
    });

    it('the node starts no job that was canceled, paused or claimed again meanwhile', async () => {
      const { node, running, waiting, finish } = await full();
      const [canceled, paused, taken, ...others] = waiting as [string, string, string, ...string[]];
      await node.jobs.cancel(canceled);
      await node.jobs.control({ kind: 'pause' }, { ids: [paused] });
      const { claimSeq } = await fixture.other.takeOver(taken, node.opened[0]);
      node.clock.block(200);
      finish();
      await node.events.next('idle');
      expect(node.ran).toEqual([...running, ...others]);
      await expectJobs(node, [paused], { status: 'paused', executions: 0 });
      await expectJobs(node, [taken], { claimSeq });
    });

    it('the node starts no job if the lane was paused meanwhile', async () => {
      const { node, running, waiting, finish } = await full();
      await node.connection.buckets.pauseLane('default');
      node.clock.block(200);
      finish();
      await node.events.next('idle');
      expect(node.ran).toEqual(running);
      await expectJobs(node, waiting, UNTOUCHED);
    });

    it('the node drops the buffered jobs if the bucket was taken away meanwhile', async () => {
      const { node, running, finish } = await full();
      await fixture.loseBuckets();
      node.clock.block(200);
      finish();
      await node.events.next('bucket_superseded');
      await node.runtime.drain();
      expect(node.ran).toEqual(running);
    });

    it('the node does not trust a claim check whose reply was in flight meanwhile', async () => {
      const { node, running, waiting, finish } = await full();
      const check = holdAt(node.debug, 'claim.answered');
      node.clock.block(200);
      finish();
      await check.reached;
      await node.jobs.cancel(waiting[0]!);
      node.clock.block(200);
      check.goOn();
      await node.events.next('idle');
      expect(node.ran).toEqual([...running, ...waiting.slice(1)]);
    });
  });
});
