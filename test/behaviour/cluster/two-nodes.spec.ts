import { describe, expect, it, jest } from '@jest/globals';
import { type INestApplicationContext as App } from '@nestjs/common';
import { JobScheduler } from 'nestjs-ratchet';
import { DebugPoints } from '../../../lib/events/engine-events.js';
import { ClusterMessages } from '../../../lib/cluster/cluster-messages.js';
import { holdAt } from '../../support/engine-node.js';
import { isVirtualTime, monotonicMs } from '../../support/time.js';
import { Endless, ENQUEUES, eventsOf, Mail, MailJobs, mailNodes } from './mail-nodes.js';

const { boot, listeningNode, cluster } = mailNodes();

describe('a job that is enqueued on one node and run by another', () => {
  it.each([
    ['a node without the handler', {}],
    ['a process that only enqueues', { worker: false }],
  ])('starts within milliseconds of its enqueue by %s, long before any poll', async (_who, options) => {
    const runner = await listeningNode();
    const enqueuer = await boot(options);
    const latencies: number[] = [];
    for (let n = 0; n < ENQUEUES; n += 1) {
      const started = new Promise<number>((resolve) => {
        runner.get(MailJobs).onMail = () => resolve(monotonicMs());
      });
      const beganMs = monotonicMs();
      await enqueuer.get(JobScheduler).enqueue(Mail, { n });
      latencies.push((await started) - beganMs);
    }
    expect(latencies).toHaveLength(ENQUEUES);
    if (isVirtualTime()) expect(Math.max(...latencies)).toBeLessThan(50);
  });

  it('starts when it is due if it has a delay, without a poll', async () => {
    const runner = await listeningNode();
    const enqueuer = await boot({ worker: false });
    const started = new Promise<number>((resolve) => {
      runner.get(MailJobs).onMail = () => resolve(monotonicMs());
    });
    const beganMs = monotonicMs();
    await enqueuer.get(JobScheduler).enqueue(Mail, { n: 1 }, { delay: 400 });
    expect((await started) - beganMs).toBeGreaterThanOrEqual(399);
  });

  it('has its signal aborted immediately when another process cancels it', async () => {
    // Without the notification, the node would learn of the cancel with its next heartbeat, which comes after the test's timeout.
    const runner = await listeningNode({ heartbeat: { interval: '10m', grace: '1h' } });
    const enqueuer = await boot({ worker: false });
    const started = new Promise<void>((resolve) => {
      runner.get(MailJobs).onEndless = resolve;
    });
    const { id } = await enqueuer.get(JobScheduler).enqueue(Endless);
    await started;
    const aborted = eventsOf(runner).next('execution_aborted', ({ jobId }) => jobId === id);
    const beganMs = monotonicMs();
    await enqueuer.get(JobScheduler).cancel(id);
    await aborted;
    if (isVirtualTime()) expect(monotonicMs() - beganMs).toBeLessThan(50);
  });

  it('is retried on time by an idle node if the node on which it failed has become full', async () => {
    const first = await listeningNode({ concurrency: 1 });
    const second = await listeningNode();
    const retried = new Promise<number>((resolve) => (second.get(MailJobs).onMail = resolve));
    first.get(MailJobs).onMail = () => {
      throw new Error('not now');
    };
    const scheduler = first.get(JobScheduler);
    // The first node normally claims these two jobs as it inserts them. Otherwise, the second node must not take them.
    const hold = holdAt(second.get(DebugPoints, { strict: false }), 'claim.sending');
    const failed = eventsOf(first).next('settled');
    await scheduler.enqueue(Mail, { n: 7 }, { backoff: { type: 'fixed', delay: 500 } });
    await failed;
    const full = new Promise<void>((resolve) => (first.get(MailJobs).onEndless = resolve));
    const told = new Promise<void>((resolve) => {
      second
        .get(ClusterMessages, { strict: false })
        .onWakeup(({ ticket }) => ticket === undefined && resolve());
    });
    const { id } = await scheduler.enqueue(Endless);
    await Promise.all([full, told]);
    hold.goOn();
    expect(await retried).toBe(7);
    await scheduler.cancel(id);
  });
});

describe('a steady stream of jobs from another process to three nodes', () => {
  it('costs about one claim for each job, and reaches every node', async () => {
    const { nodes, run } = await cluster();
    let claims = 0;
    for (const node of nodes) eventsOf(node).on('round_trip', ({ wanted }) => (claims += Math.sign(wanted)));
    const runners = new Set<App>();
    for (let n = 0; n < ENQUEUES; n += 1) runners.add(await run());
    expect(runners.size).toBe(3);
    // On a busy machine, a job can take so long that a second node steps in.
    // `test/postgres/real-time/cluster/claims-per-job.spec.ts` therefore counts the claims on PostgreSQL.
    if (isVirtualTime()) expect(claims / ENQUEUES).toBeLessThan(2);
  });

  it('keeps running without a poll while two of the nodes hang', async () => {
    const { nodes, run } = await cluster();
    const holds = nodes
      .slice(1)
      .map((node) => holdAt(node.get(DebugPoints, { strict: false }), 'claim.sending'));
    let ranOnFirst = 0;
    try {
      for (let n = 0; n < 8; n += 1) if ((await run()) === nodes[0]) ranOnFirst += 1;
    } finally {
      for (const { goOn } of holds) goOn();
    }
    // Each of the other nodes may have had one claim in flight before it hung.
    expect(ranOnFirst).toBeGreaterThanOrEqual(6);
  });

  it('shows in the metrics that a node has taken over a job from a node that hangs', async () => {
    const { nodes, run } = await cluster();
    const holds = nodes
      .slice(1)
      .map((node) => holdAt(node.get(DebugPoints, { strict: false }), 'claim.sending'));
    const steppedIn = jest.fn();
    const ignore = (): void => {};
    const others = { enqueued: ignore, started: ignore, settled: ignore, stepEnded: ignore, woken: ignore };
    eventsOf(nodes[0]!).meter = { ...others, steppedIn };
    try {
      for (let n = 0; n < ENQUEUES && steppedIn.mock.calls.length === 0; n += 1) await run();
    } finally {
      for (const { goOn } of holds) goOn();
    }
    expect(steppedIn).toHaveBeenCalled();
  });

  it('fills the slots of all nodes without a poll', async () => {
    const { nodes, scheduler } = await cluster({ concurrency: 2 });
    let running = 0;
    const full = new Promise<void>((resolve) => {
      for (const node of nodes) node.get(MailJobs).onEndless = () => (running += 1) === 6 && resolve();
    });
    const jobs = await scheduler.enqueueMany(Endless, Array(4).fill({ payload: undefined }));
    const more = [await scheduler.enqueue(Endless), await scheduler.enqueue(Endless)];
    await full;
    expect(running).toBe(6);
    for (const { id } of [...jobs, ...more]) await scheduler.cancel(id);
  });
});
