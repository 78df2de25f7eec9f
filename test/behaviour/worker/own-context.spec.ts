import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, expect, it } from '@jest/globals';
import { type JobContext } from '../../../lib/jobs/definition/job-context.js';
import { SystemClock } from '../../../lib/support/timing/clock.js';
import { currentJob } from '../../../lib/jobs/current-job.js';
import { type TestHandler } from '../../support/engine-node.js';
import { pollEvery } from '../../support/poll.js';
import { claimingAhead, many, StoppedClock } from './pace-fixture.js';
import { type Node, WorkerFixture } from './worker-fixture.js';

/** What a request would hold: its tenant, its trace, its open transaction. */
const request = new AsyncLocalStorage<string>();

/** Real time, except that the minute between two reconciles is short. */
class HastyClock extends SystemClock {
  override timer(ms: number, callback: () => void, background?: boolean): () => void {
    return super.timer(ms === 60_000 ? 25 : ms, callback, background);
  }
}

describe('the async context of a job', () => {
  const fixture = new WorkerFixture();

  /** A node that notes, for each execution, what it finds of a request before and after an await, and the job's own context. */
  async function node(clock = new SystemClock()): Promise<Node & { readonly seen: unknown[] }> {
    const seen: unknown[] = [];
    const look = (context: JobContext): void =>
      void seen.push(request.getStore() ?? (currentJob() === context ? 'own' : 'lost'));
    const made = await fixture.node({
      settings: { ...pollEvery(59_000) },
      parts: { clock },
      handlers: {
        work: async (_payload, context) => {
          look(context);
          await new Promise((resolve) => setImmediate(resolve));
          look(context);
        },
      },
    });
    return Object.assign(made, { seen });
  }

  it('is not inherited from the caller that enqueued it, or from a concurrent caller', async () => {
    const one = await node();
    const exchange = one.queue.exchange.bind(one.queue);
    one.queue.exchange = (given) => {
      statements.push(request.getStore());
      return exchange(given);
    };
    const statements: unknown[] = [];
    await one.runtime.start();
    await one.events.next('idle');
    const settled = one.count('settled', 6);
    await Promise.all(
      ['a', 'b', 'c'].map((tenant) => request.run(tenant, () => one.enqueue({ payload: '1' }, {}))),
    );
    await settled;
    expect(one.seen).toEqual(Array(12).fill('own'));
    expect(statements.filter((store) => store !== undefined)).toEqual([]);
  });

  it('is not inherited from the request that set the timer for a delayed job', async () => {
    const one = await node();
    await one.runtime.start();
    await one.events.next('idle');
    const settled = one.events.next('settled');
    await request.run('a', () => one.enqueue({ delayMs: 30 }));
    await settled;
    expect(one.seen).toEqual(['own', 'own']);
  });

  it('is not inherited from a caller after a retried claim, a lost reply or an orphaned claim', async () => {
    const one = await node(new HastyClock());
    await request.run('boot', () => one.runtime.start());
    await one.events.next('idle');
    let settled = one.events.next('settled');
    const failed = one.faults.fail(
      'exchange',
      { kind: 'unavailable', when: 'before' },
      { kind: 'unknown', when: 'after' },
    );
    await request.run('a', () => one.enqueue({}));
    await failed;
    await settled;
    settled = one.events.next('settled');
    const [id] = await one.enqueue({ delayMs: 3_600_000 });
    await fixture.other.claimFor(one.opened[0]!, id!);
    await settled;
    expect(one.seen).toEqual(['own', 'own', 'own', 'own']);
  });

  it.each(['in its first line', 'after an await'])(
    'does not leak a store that the handler enters %s to later jobs and listeners',
    async (when) => {
      const seen = new Set<unknown>();
      const enter: TestHandler = (_, { jobId }) => {
        seen.add(request.getStore());
        request.enterWith(jobId);
      };
      const enterLater: TestHandler = async (...given) => {
        await Promise.resolve();
        enter(...given);
      };
      const one = await fixture.node({
        settings: claimingAhead({ concurrency: 3, bufferSize: 20 }),
        parts: { clock: new StoppedClock() },
        handlers: { work: when === 'after an await' ? enterLater : enter },
      });
      for (const event of ['job_started', 'settled'] as const)
        one.events.on(event, () => seen.add(request.getStore()));
      await one.enqueue(...many(60));
      await Promise.all([one.count('settled', 60), one.runtime.start()]);
      expect([...seen]).toEqual([undefined]);
    },
  );

  it('applies to the listeners on ctx.signal, whoever cancels the job', async () => {
    const seen: unknown[] = [];
    const one = await fixture.node({
      handlers: {
        work: (_payload, context) =>
          new Promise<void>((resolve) => {
            context.signal.addEventListener('abort', () => {
              seen.push(request.getStore(), currentJob() === context);
              resolve();
            });
          }),
      },
    });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    const [id] = await one.enqueue({});
    const { claimSeq } = await begun;
    const late = one.events.next('late');
    await one.jobs.cancel(id!);
    request.run('a', () => one.messages.signal({ kind: 'cancel', jobId: id!, claimSeq }));
    await late;
    expect(seen).toEqual([undefined, true]);
  });
});
