import { describe, expect, it } from '@jest/globals';
import { deferred } from '../../support/engine-node.js';
import { WorkerFixture } from './worker-fixture.js';

describe('a single node', () => {
  const fixture = new WorkerFixture();

  it('runs a job that was enqueued before it started, and a later job without a poll', async () => {
    const ran: unknown[] = [];
    const one = await fixture.node({ handlers: { work: (payload) => ran.push(payload) } });
    await one.enqueue({ payload: '{"n":1}' });
    const first = one.events.next('settled');
    await one.runtime.start();
    await first;
    const second = one.events.next('settled');
    await one.enqueue({ payload: '{"n":2}' });
    expect(await second).toMatchObject({ outcome: 'succeeded' });
    expect(ran).toEqual([{ n: 1 }, { n: 2 }]);
  });

  it('runs a retry when it is due, without a poll', async () => {
    let runs = 0;
    const one = await fixture.node({
      handlers: {
        work: {
          policy: { backoff: { type: 'fixed', delay: 30 } },
          run: () => {
            runs += 1;
            if (runs < 3) throw new Error('not yet');
          },
        },
      },
    });
    await one.runtime.start();
    const done = one.events.next('settled', ({ outcome }) => outcome === 'succeeded');
    const [id] = await one.enqueue({});
    await done;
    expect(await one.jobs.get(id!)).toMatchObject({ status: 'succeeded', executions: 3, failures: 2 });
  });

  it('claims thousands of jobs in batches, and never exceeds its slots', async () => {
    let running = 0;
    let most = 0;
    const one = await fixture.node({
      settings: { concurrency: 24 },
      handlers: {
        work: async () => {
          running += 1;
          most = Math.max(most, running);
          await Promise.resolve();
          running -= 1;
        },
      },
    });
    const turns: number[] = [];
    one.events.on('round_trip', ({ claimed }) => turns.push(claimed));
    await one.enqueue(...Array.from({ length: 2_000 }, () => ({})));
    const done = one.count('settled', 2_000);
    await one.runtime.start();
    await done;
    expect(most).toBe(24);
    expect(turns.filter((claimed) => claimed > 0).length).toBeLessThan(120);
  });

  it('does not claim jobs that it has no handler for, and opens no bucket if it has no handlers', async () => {
    const none = await fixture.node({ handlers: {} });
    await none.runtime.start();
    expect(await fixture.other.buckets()).toHaveLength(0);
    const one = await fixture.node({ handlers: { work: () => {} } });
    await one.runtime.start();
    const done = one.events.next('settled');
    const [foreign] = await one.enqueue({ name: 'other' }, {});
    await done;
    expect(await one.jobs.get(foreign!)).toMatchObject({ status: 'pending', executions: 0 });
  });

  it('serves every lane that its job definitions use', async () => {
    const hold = deferred();
    const one = await fixture.node({
      settings: { concurrency: 2 },
      handlers: { work: () => hold.promise, mail: { policy: { lane: 'mail' }, run: () => {} } },
    });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    await one.enqueue({});
    await begun;
    const mailed = one.events.next('settled');
    await one.enqueue({ name: 'mail', lane: 'mail' });
    await mailed;
    hold.resolve();
    expect(await fixture.other.buckets()).toMatchObject([{ lane: 'default' }, { lane: 'mail' }]);
  });
});
