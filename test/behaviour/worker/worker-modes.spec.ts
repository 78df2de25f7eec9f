// @heartbeat-thread: Some of these tests depend on heartbeats.
import { describe, expect, it } from '@jest/globals';
import { newJob, registerTestNode, turn } from '../../support/store.js';
import { pollEvery } from '../../support/poll.js';
import { WorkerFixture } from './worker-fixture.js';

describe("a node with worker: 'drain'", () => {
  const fixture = new WorkerFixture();
  const settings = {
    worker: 'drain' as const,
    heartbeat: { baseMs: 100, graceMs: 900, stallMs: 300_000 },
    ...pollEvery(20),
  };

  it('rescues the jobs of a killed node, but claims and runs no jobs', async () => {
    const ran: string[] = [];
    const drainer = await fixture.node({
      settings,
      handlers: {
        work: () => ran.push('work'),
        mail: { policy: { lane: 'mail' }, run: () => ran.push('mail') },
      },
    });
    const claimed: string[] = [];
    drainer.events.on('job_started', ({ jobId }) => claimed.push(jobId));
    const looked: unknown[] = [];
    drainer.events.on('schedules_looked', (look) => looked.push(look));

    const dead = await registerTestNode(drainer.nodes);
    const bucket = await drainer.nodes.openBucket(dead, 'default');
    const job = newJob({ name: 'work' });
    await drainer.jobs.insert([job]);
    const handlers = [{ name: 'work', version: 1 }];
    const answer = await drainer.queue.exchange(turn(bucket, { want: 1, handlers }));
    expect(answer.claimed.map(({ id }) => id)).toEqual([job.id]);

    const rescued = drainer.count('rescued', 1, ({ recovered }) => recovered === 1);
    const kept = drainer.count('maintenance', 1, ({ outcome }) => outcome === 'done');
    await drainer.runtime.start();
    // The last heartbeat of the dead node is dated an hour ago.
    const { jobs, nodes } = fixture.other.connection;
    jobs.travel(-3_600_000);
    await nodes.beat({ node: dead, graceMs: 900, running: 1, lagMs: 0 });
    jobs.travel(0);
    await rescued;
    await kept;
    await drainer.enqueue({}, { name: 'mail', lane: 'mail' });
    await drainer.count('beat', 2);
    expect(await drainer.jobs.get(job.id)).toMatchObject({ status: 'pending', crashes: 1 });
    expect([claimed, ran, looked]).toEqual([[], [], []]);
    expect(await fixture.other.nodes()).toMatchObject([
      { lanes: [], handlers: [], schedules: [], state: 'running' },
    ]);
    expect(await fixture.other.buckets()).toEqual([]);
    expect(drainer.runtime.snapshot()).toMatchObject({
      worker: 'drain',
      state: 'running',
      lanes: [],
      buckets: [],
    });
    expect(fixture.logs.map(({ line }) => line).join('\n')).toMatch(
      /only rescues the jobs of stopped nodes, and runs no jobs itself/,
    );
  });

  it('unregisters at shutdown without a warning', async () => {
    const drainer = await fixture.node({ settings, handlers: { work: () => {} } });
    await drainer.runtime.start();
    await drainer.runtime.close();
    expect(await fixture.other.nodes()).toEqual([]);
    expect(fixture.logs.filter(({ level }) => level === 'warn' || level === 'error')).toEqual([]);
  });
});
