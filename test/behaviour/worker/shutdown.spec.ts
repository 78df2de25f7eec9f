// @heartbeat-thread: Some of these tests depend on heartbeats.
import { describe, expect, it } from '@jest/globals';
import { DRAIN_STEPS } from '../../../lib/events/engine-events.js';
import { deferred } from '../../support/engine-node.js';
import { newJob } from '../../support/store.js';
import { useRealTime } from '../../support/time.js';
import { OTHER_PROCESS } from './store-fixture.js';
import { WorkerFixture } from './worker-fixture.js';

describe('node startup and shutdown', () => {
  const fixture = new WorkerFixture();

  it('a drain claims no more jobs and waits for the running jobs, which can still enqueue', async () => {
    const hold = deferred();
    const one = await fixture.node({
      handlers: {
        work: async () => {
          await hold.promise;
          await one.jobs.insert(Array.from({ length: 50 }, () => newJob({ name: 'later' })));
          one.messages.newWork('default', 2);
        },
        later: () => {},
      },
    });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    const [id] = await one.enqueue({});
    await begun;
    const steps: string[] = [];
    one.events.on('drain', ({ step }) => steps.push(step));
    one.runtime.beginDrain();
    expect(one.runtime.state).toBe('draining');
    const drained = one.runtime.drain();
    await one.enqueue({ name: 'later' });
    hold.resolve();
    await drained;
    expect(await one.jobs.get(id!)).toMatchObject({ status: 'succeeded' });
    expect(await fixture.other.count({ statuses: ['pending'] })).toBe(51);
    expect(await fixture.other.buckets()).toHaveLength(0);
    expect(await fixture.other.nodes()).toHaveLength(0);
    await one.runtime.close();
    expect(steps).toEqual(DRAIN_STEPS);
    expect(one.runtime.state).toBe('closed');
  });

  it('a clean shutdown logs three lines and one debug line, with times that count from its start', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    await one.runtime.start();
    const before = fixture.logs.length;
    await one.runtime.close();
    const lines = fixture.logs.slice(before);
    expect(lines.map(({ level }) => level)).toEqual(['log', 'log', 'debug', 'log']);
    const times = lines.map(({ line }) => Number(/(\d+) ms\)\.$/.exec(line)![1]));
    expect(times).toEqual(times.toSorted((a, b) => a - b));
  });

  it('a job that is still running at the drain timeout is released without using a retry, and its late outcome is kept', async () => {
    const one = await fixture.node({
      settings: { drainTimeoutMs: 50 },
      handlers: {
        work: (_payload, { signal }) =>
          new Promise((_, reject) => {
            signal.addEventListener('abort', () => reject(new Error('told to stop')), { once: true });
          }),
      },
    });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    const [id] = await one.enqueue({});
    await begun;
    const late = one.events.next('late');
    await one.runtime.drain();
    expect(await late).toMatchObject({ recorded: true });
    expect(await one.jobs.get(id!)).toMatchObject({ status: 'pending', failures: 0, crashes: 0 });
    expect(await one.jobs.executions(id!)).toMatchObject([
      {
        outcome: 'released',
        error: `Node ${one.id} shut down, so the job was released.`,
        lateError: expect.stringContaining('told to stop'),
      },
    ]);
  });

  it('a job whose claim is in flight when the drain starts is released without running', async () => {
    let runs = 0;
    const one = await fixture.node({ handlers: { work: () => void (runs += 1) } });
    await one.runtime.start();
    await one.events.next('idle');
    const answered = deferred();
    const goOn = deferred();
    one.debug.at('claim.answered', () => {
      answered.resolve();
      return goOn.promise;
    });
    const [id] = await one.enqueue({});
    await answered.promise;
    const drained = one.runtime.drain();
    goOn.resolve();
    await drained;
    expect(runs).toBe(0);
    expect(await one.jobs.get(id!)).toMatchObject({ status: 'pending' });
  });

  it('close() unregisters the node without a store error while a heartbeat gets no reply', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    const answer = deferred();
    one.nodes.beat = async () => {
      await answer.promise;
      return { alive: true, nodes: 1, lost: false, notices: [], scheduleInMs: undefined };
    };
    const faults: string[] = [];
    one.events.on('fault', ({ where, message }) => faults.push(`${where} ${message}`));
    await one.runtime.start();
    await one.runtime.close();
    expect(await fixture.other.nodes()).toEqual([]);
    answer.resolve();
    expect(faults).toEqual([]);
  });

  it('a job held by an earlier process with the same node id runs again, and counts one crash', async () => {
    const hold = deferred();
    const first = await fixture.node({
      nodeId: 'pod-0',
      settings: { drainTimeoutMs: 10 },
      handlers: { work: () => hold.promise },
    });
    await first.runtime.start();
    const begun = first.events.next('job_started');
    const [id] = await first.enqueue({});
    await begun;
    // As by SIGKILL: nothing is said to the database any more.
    await first.connection.close();
    const second = await fixture.node({ nodeId: 'pod-0', handlers: { work: () => {} } });
    const settled = second.events.next('settled');
    await second.runtime.start();
    await settled;
    expect(await second.jobs.get(id!)).toMatchObject({ status: 'succeeded', crashes: 1, executions: 2 });
    hold.resolve();
    await first.runtime.close();
  });

  it('when two live processes share a node id, the first continues under a new id and logs that', async () => {
    const first = await fixture.node({ nodeId: 'twin', handlers: { work: () => {} } });
    await first.runtime.start();
    const renamed = first.events.next('registered');
    const second = await fixture.node({ nodeId: 'twin', handlers: { other: () => {} } });
    await second.runtime.start();
    const settled = first.events.next('settled');
    await first.enqueue({});
    expect((await renamed).node).toMatch(/^twin~[0-9a-f]{8}$/);
    await settled;
    expect(
      fixture.logs.some(({ line }) => /Another process.* has registered as node twin\./.test(line)),
    ).toBe(true);
    expect(second.runtime.state).toBe('running');
  });

  it('an unavailable database does not block startup, and the node starts when the database is back', async () => {
    const { node: one, network } = await fixture.nodeBehindNetwork({ handlers: { work: () => {} } });
    network.refuse();
    await one.runtime.start();
    expect(one.runtime.state).toBe('starting');
    const registered = one.events.next('registered');
    network.restore();
    await registered;
    const settled = one.events.next('settled');
    await one.enqueue({});
    await settled;
  });

  it('start() and close() can be called twice, and close() can be called before or during start()', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    await Promise.all([one.runtime.start(), one.runtime.start()]);
    await Promise.all([one.runtime.close(), one.runtime.close(), one.runtime.drain()]);
    await one.runtime.start();
    expect(one.runtime.state).toBe('closed');

    const never = await fixture.node({ handlers: { work: () => {} } });
    await never.runtime.close();
    await never.runtime.start();
    expect(never.runtime.state).toBe('closed');

    const during = await fixture.node({ handlers: { work: () => {} } });
    const registered = deferred();
    const goOn = deferred();
    during.debug.at('start.registered', () => {
      registered.resolve();
      return goOn.promise;
    });
    const started = during.runtime.start();
    await registered.promise;
    const closed = during.runtime.close();
    goOn.resolve();
    await Promise.all([started, closed]);
    expect(during.runtime.state).toBe('closed');
    expect(await fixture.other.buckets()).toHaveLength(0);
  });

  it('a fatal store error fails the startup, and the node can still be closed', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    void one.faults.fail('rescueOwn', { kind: 'fatal', when: 'before' });
    await expect(one.runtime.start()).rejects.toMatchObject({ code: 'STORE_FAULT', kind: 'fatal' });
    await one.runtime.close();
    expect(one.runtime.state).toBe('closed');
    expect(await fixture.other.nodes()).toHaveLength(0);
  });

  it('a drain releases a job whose outcome the database rejects, and logs an error', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    await one.runtime.start();
    await one.events.next('idle');
    one.faults.refuseOutcomes(({ outcome }) => outcome !== 'released');
    const parked = one.count('fault', 3, ({ kind }) => kind === 'bad_row');
    const [id] = await one.enqueue({});
    await parked;
    await one.runtime.drain();
    expect(await one.jobs.get(id!)).toMatchObject({ status: 'pending' });
    expect(await one.jobs.executions(id!)).toMatchObject([{ outcome: 'released' }]);
    const lines = fixture.logs.filter(({ level }) => level === 'error').map(({ line }) => line);
    expect(lines).toContainEqual(expect.stringMatching(/refuses to record the outcome of 1 job\./));
    expect(await fixture.other.buckets()).toEqual([]);
    expect(await fixture.other.nodes()).toEqual([]);
  });

  it('a job that cannot be released at shutdown is rescued by the next process with the same node id', async () => {
    const first = await fixture.node({ nodeId: 'stuck', handlers: { work: () => {} } });
    await first.runtime.start();
    await first.events.next('idle');
    first.faults.refuseOutcomes(() => true);
    const parked = first.count('fault', 3, ({ kind }) => kind === 'bad_row');
    const [id] = await first.enqueue({});
    await parked;
    await first.runtime.close();
    expect(
      fixture.logs.some(({ line }) => line.includes('Node stuck could not record the state of all its jobs')),
    ).toBe(true);
    expect((await fixture.other.buckets()).map(({ status }) => status)).not.toContain('ready_to_delete');
    const second = await fixture.node({ nodeId: 'stuck', handlers: { work: () => {} } });
    const settled = second.events.next('settled');
    await second.runtime.start();
    expect(await settled).toMatchObject({ jobId: id, outcome: 'succeeded' });
  });

  it('a resource that fails to close is logged, and the other resources are still closed', async () => {
    const closed: string[] = [];
    const broken = {
      close(): Promise<void> {
        throw new Error('the user made this one');
      },
    };
    const one = await fixture.node({
      handlers: { work: () => {} },
      parts: {
        resources: [
          broken,
          { close: () => Promise.reject(new Error('and that one')) },
          { close: async () => void closed.push('store') },
        ],
      },
    });
    await one.runtime.start();
    await one.runtime.close();
    expect(closed).toEqual(['store']);
    expect(one.runtime.state).toBe('closed');
    expect(fixture.logs.filter(({ line }) => /the user made this one|and that one/.test(line))).toHaveLength(
      2,
    );
  });

  it('a process with worker: false registers no node and claims no jobs', async () => {
    const one = await fixture.node({ settings: { worker: false }, handlers: { work: () => {} } });
    await one.runtime.start();
    expect(one.runtime.state).toBe('running');
    expect(await fixture.other.nodes()).toHaveLength(0);
    expect(one.faults.calls('exchange')).toBe(0);
    await one.runtime.close();
  });

  describe('with the timers of Node.js', () => {
    useRealTime();

    it('thirty rounds of start and close leave no connection, no row and no timer behind', async () => {
      const one = await fixture.node({ handlers: { work: () => {} } });
      await one.close();
      const timers = process.getActiveResourcesInfo().filter((kind) => kind === 'Timeout').length;
      for (let round = 0; round < 30; round += 1) {
        const node = await fixture.node({ handlers: { work: () => {} } });
        const settled = node.events.next('settled');
        await node.runtime.start();
        await node.enqueue({});
        await settled;
        await node.runtime.close();
        await node.connection.disconnect?.();
      }
      expect(await fixture.testStore.listConnections(OTHER_PROCESS)).toEqual([]);
      expect(await fixture.other.nodes()).toHaveLength(0);
      expect(
        process.getActiveResourcesInfo().filter((kind) => kind === 'Timeout').length,
      ).toBeLessThanOrEqual(timers + 2);
    }, 120_000);
  });
});
