import { describe, expect, it } from '@jest/globals';
import { deferred } from '../../../support/engine-node.js';
import { WorkerFixture } from '../../worker/worker-fixture.js';
import { ENDED } from '../../worker/other-process.js';

/**
 * Tests the numbered rules that the worker keeps for an exchange, which is one request that settles finished jobs or
 * claims new ones. Rules 2 and 7, and the rules that the SQL statement keeps, are tested in test/postgres.
 */
describe('the rules for claiming and settling jobs', () => {
  const fixture = new WorkerFixture();

  it('rule 1: an outcome from an outdated claim does not change the job, and the node emits a lost event', async () => {
    const hold = deferred();
    const one = await fixture.node({ handlers: { work: () => hold.promise } });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    const [id] = await one.enqueue({});
    await begun;
    const { claimSeq } = await fixture.other.takeOver(id!, one.opened[0]);
    const lost = one.events.next('lost');
    hold.resolve();
    expect(await lost).toMatchObject({ jobId: id, claimSeq: '1' });
    expect(await one.jobs.get(id!)).toMatchObject({ status: 'running', claimSeq });
    expect(await fixture.other.jobs(ENDED)).toHaveLength(0);
  });

  it('rule 1, negative control: without the fence, the outcome from an outdated claim is recorded', async () => {
    const hold = deferred();
    const one = await fixture.node({ handlers: { work: () => hold.promise } });
    const real = one.queue.exchange.bind(one.queue);
    one.queue.exchange = (request) =>
      real({ ...request, settle: request.settle.map((settlement) => ({ ...settlement, claimSeq })) });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    const [id] = await one.enqueue({});
    await begun;
    const { claimSeq } = await fixture.other.takeOver(id!, one.opened[0]);
    const settled = one.events.next('settled');
    hold.resolve();
    await settled;
    expect(await one.jobs.get(id!)).toMatchObject({ status: 'succeeded' });
  });

  it('rule 3: a bucket that was taken away stops claiming, aborts its jobs and is replaced', async () => {
    const aborted = deferred<unknown>();
    let runs = 0;
    const one = await fixture.node({
      handlers: {
        work: (_payload, context) => {
          runs += 1;
          if (runs > 1) return;
          context.signal.addEventListener('abort', () => aborted.resolve(context.signal.reason), {
            once: true,
          });
          return aborted.promise;
        },
      },
    });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    const [held] = await one.enqueue({});
    await begun;
    const deposed = one.events.next('bucket_superseded');
    await fixture.loseBuckets();
    const done = one.events.next('settled', ({ jobId }) => jobId !== held);
    await one.enqueue({});
    await deposed;
    expect(await aborted.promise).toMatchObject({ reason: 'lost' });
    await done;
    const [lost, following] = one.opened;
    expect(await fixture.other.buckets()).toMatchObject([
      { id: lost!.id, status: 'lost' },
      { id: following!.id, status: 'active' },
    ]);
    expect(following!.epoch).toBe(lost!.epoch);
    expect(fixture.logs.some(({ line }) => line.includes('was taken away'))).toBe(true);
  });

  it('rule 4: every job runs exactly once when replies are lost after the commit', async () => {
    const runs: string[] = [];
    const one = await fixture.node({
      settings: { concurrency: 5 },
      handlers: { work: (_payload, context) => void runs.push(context.jobId) },
    });
    const reconciled = one.count('reconciled', 3);
    const faults = one.faults.fail(
      'exchange',
      ...Array.from({ length: 3 }, () => ({ kind: 'unknown', when: 'after' }) as const),
    );
    const ids = await one.enqueue(...Array.from({ length: 20 }, () => ({})));
    const settled = one.count('settled', 20);
    await one.runtime.start();
    await Promise.all([faults, reconciled, settled]);
    expect(runs.sort()).toEqual([...ids].sort());
    const history = await fixture.other.jobs({ statuses: ['succeeded'] });
    expect(history.map((job) => job.claimSeq)).toEqual(Array.from({ length: 20 }, () => '1'));
    expect(one.runtime.running).toBe(0);
  });

  it('rule 4: an outcome is sent again when the connection is lost before the commit', async () => {
    const one = await fixture.node({ handlers: { work: () => 'done' } });
    await one.runtime.start();
    await one.events.next('idle');
    const settled = one.events.next('settled');
    void one.events
      .next('job_started')
      .then(() => one.faults.fail('exchange', { kind: 'unknown', when: 'before' }));
    const [id] = await one.enqueue({});
    await settled;
    expect(await one.jobs.get(id!)).toMatchObject({ status: 'succeeded', result: 'done', executions: 1 });
  });

  it('rule 4: with history "drop", a success whose reply was lost counts as recorded, not as lost', async () => {
    const one = await fixture.node({ handlers: { work: { policy: { history: 'drop' }, run: () => {} } } });
    await one.runtime.start();
    await one.events.next('idle');
    const settled = one.events.next('settled');
    void one.events
      .next('job_started')
      .then(() => one.faults.fail('exchange', { kind: 'unknown', when: 'after' }));
    await one.enqueue({});
    expect(await settled).toMatchObject({ outcome: 'succeeded' });
  });

  it('rule 5: a wakeup during a claim causes another claim, although the reply was empty', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    const answered = deferred();
    const goOn = deferred();
    const off = one.debug.at('claim.answered', () => {
      answered.resolve();
      return goOn.promise;
    });
    await one.runtime.start();
    await answered.promise;
    off();
    const settled = one.events.next('settled');
    await one.enqueue({});
    goOn.resolve();
    await settled;
  });

  it('rule 5: delayed jobs run without a poll, and an earlier job moves the timer forward', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    await one.runtime.start();
    await one.events.next('idle');
    const settled = one.events.next('settled');
    await one.enqueue({ delayMs: 3_600_000 });
    const [early] = await one.enqueue({ delayMs: 40 });
    expect(await settled).toMatchObject({ jobId: early });
  });

  it('rule 5: a job that snoozes for 0 ms runs again immediately', async () => {
    let runs = 0;
    const one = await fixture.node({
      handlers: {
        work: (_payload, context) => {
          runs += 1;
          if (runs < 4) context.snooze(0);
        },
      },
    });
    await one.runtime.start();
    const done = one.events.next('settled', ({ outcome }) => outcome === 'succeeded');
    await one.enqueue({});
    await done;
    expect(runs).toBe(4);
  });

  it('a deadlock is retried immediately, without a warning or an error in the log', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    await one.runtime.start();
    await one.events.next('idle');
    void one.faults.fail('exchange', { kind: 'rolled_back', when: 'before' });
    const fault = one.events.next('fault');
    const settled = one.events.next('settled');
    await one.enqueue({});
    expect(await fault).toMatchObject({ kind: 'rolled_back', retryInMs: 0 });
    await settled;
    expect(fixture.logs.filter(({ level }) => level !== 'log')).toEqual([]);
  });
});
