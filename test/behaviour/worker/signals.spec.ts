// @heartbeat-thread: Some of these tests depend on heartbeats.
import { describe, expect, it } from '@jest/globals';
import { type JobContext } from '../../../lib/jobs/definition/job-context.js';
import { deferred } from '../../support/engine-node.js';
import { pollEvery } from '../../support/poll.js';
import { until } from '../../support/until.js';
import { WorkerFixture } from './worker-fixture.js';

describe('signals to running executions', () => {
  const fixture = new WorkerFixture();
  /** Notices come with heartbeats. */
  const heartbeat = { baseMs: 500, graceMs: 3_000, stallMs: 300_000 };
  /** Runs until its signal is aborted, and answers with the reason. */
  function obedient(): {
    run: (payload: unknown, context: JobContext) => Promise<never>;
    reason: Promise<unknown>;
  } {
    const told = deferred<unknown>();
    return {
      reason: told.promise,
      run: (_payload, { signal }) =>
        new Promise((_, reject) => {
          signal.addEventListener(
            'abort',
            () => {
              told.resolve(signal.reason);
              reject(new Error('stopped'));
            },
            { once: true },
          );
        }),
    };
  }

  it.each(['signal', 'notice'] as const)(
    'a cancel that arrives as a %s aborts the handler, and the late outcome is discarded',
    async (way) => {
      const { run, reason } = obedient();
      const one = await fixture.node({ settings: { ...pollEvery(25), heartbeat }, handlers: { work: run } });
      await one.runtime.start();
      const begun = one.events.next('job_started');
      const [id] = await one.enqueue({});
      const { claimSeq } = await begun;
      const late = one.events.next('late');
      expect(await one.jobs.cancel(id!)).toMatchObject({ outcome: 'canceled_running', claimSeq });
      if (way === 'signal') one.messages.signal({ kind: 'cancel', jobId: id!, claimSeq });
      expect(await reason).toMatchObject({ reason: 'canceled' });
      await late;
      expect(await one.jobs.get(id!)).toMatchObject({ status: 'canceled' });
      expect(one.runtime.running).toBe(0);
    },
  );

  it.each([
    ['was retried', 1, 'retried'],
    ['failed permanently', 0, 'failed'],
  ])(
    'an outcome that arrives after the timeout is stored with the execution that %s',
    async (_what, maxRetries, outcome) => {
      const hold = deferred();
      const policy = { timeout: 20, maxRetries, backoff: { type: 'fixed', delay: '1h' } };
      const one = await fixture.node({ handlers: { work: { policy, run: () => hold.promise } } });
      await one.runtime.start();
      const settled = one.events.next('settled');
      const [id] = await one.enqueue({});
      expect(await settled).toMatchObject({ outcome });
      const late = one.events.next('late');
      hold.resolve();
      expect(await late).toMatchObject({ outcome: 'succeeded', recorded: true });
      expect(await one.jobs.executions(id!)).toMatchObject([{ outcome, lateOutcome: 'succeeded' }]);
    },
  );

  it('no cancel notice remains after the cancel arrived as a signal, or after a drain', async () => {
    const { run } = obedient();
    const one = await fixture.node({ settings: { ...pollEvery(25), heartbeat }, handlers: { work: run } });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    const [id] = await one.enqueue({});
    const { claimSeq } = await begun;
    const late = one.events.next('late');
    await one.jobs.cancel(id!);
    one.messages.signal({ kind: 'cancel', jobId: id!, claimSeq });
    await late;
    // The first heartbeat may have been sent before the cancel.
    await one.count('beat', 2);
    const bucket = one.opened[0]!;
    expect(await fixture.other.takeNotices(bucket.node)).toEqual([]);
    const [unknown] = await one.enqueue({ delayMs: 3_600_000 });
    await fixture.other.claimFor(bucket, unknown!);
    expect(await one.jobs.cancel(unknown!)).toMatchObject({ outcome: 'canceled_running', node: one.id });
    await one.runtime.drain();
    expect(await fixture.other.takeNotices(bucket.node)).toEqual([]);
  });

  it('a cancel for another claim of the same job is ignored', async () => {
    const hold = deferred();
    let aborted = false;
    const one = await fixture.node({
      handlers: {
        work: async (_payload, { signal }) => {
          await hold.promise;
          aborted = signal.aborted;
        },
      },
    });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    const [id] = await one.enqueue({});
    await begun;
    one.messages.signal({ kind: 'cancel', jobId: id!, claimSeq: '99' });
    const settled = one.events.next('settled');
    hold.resolve();
    await settled;
    expect(aborted).toBe(false);
  });

  it('progress is saved while the job runs, and a progress report aborts a handler whose claim is lost', async () => {
    const { run, reason } = obedient();
    const goOn = deferred();
    const one = await fixture.node({
      handlers: {
        work: async (payload, context) => {
          context.progress({ done: 1 });
          await goOn.promise;
          context.progress({ done: 2 });
          return run(payload, context);
        },
      },
    });
    await one.runtime.start();
    const [id] = await one.enqueue({});
    await until(async () => (await one.jobs.get(id!))?.progress !== undefined);
    expect(await one.jobs.get(id!)).toMatchObject({ status: 'running', progress: { done: 1 } });
    await fixture.other.takeOver(id!, one.opened[0]);
    goOn.resolve();
    expect(await reason).toMatchObject({ reason: 'lost' });
  });
});
