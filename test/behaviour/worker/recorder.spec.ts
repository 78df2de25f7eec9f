import { describe, expect, it } from '@jest/globals';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import { deferred, holdAt } from '../../support/engine-node.js';
import { newJob } from '../../support/store.js';
import { claimingAhead, many } from './pace-fixture.js';
import { WorkerFixture } from './worker-fixture.js';

describe('the recorder', () => {
  const fixture = new WorkerFixture();

  it('keeps recording outcomes while the claimer is blocked', async () => {
    const hold = deferred();
    const one = await fixture.node({ handlers: { work: () => hold.promise } });
    const [id] = await one.enqueue({});
    await Promise.all([one.events.next('job_started'), one.runtime.start()]);
    const claim = holdAt(one.debug, 'claim.answered');
    await one.enqueue({});
    await claim.reached;
    hold.resolve();
    await one.events.next('settled');
    expect(await one.jobs.get(id!)).toMatchObject({ status: 'succeeded' });
    claim.goOn();
    await one.events.next('settled');
  });

  it('does not hold up slots, and writes all outcomes since its last write in one batch', async () => {
    const one = await fixture.node({ settings: { concurrency: 1 }, handlers: { work: () => {} } });
    const batches: number[] = [];
    one.events.on('round_trip', ({ sent }) => sent > 0 && batches.push(sent));
    const write = holdAt(one.debug, 'record.sending');
    await one.enqueue({});
    await Promise.all([write.reached, one.runtime.start()]);
    await Promise.all([one.count('job_started', 9), one.enqueue(...many(9))]);
    write.goOn();
    await one.count('settled', 10);
    expect(batches).toEqual([1, 9]);
  });

  it.each(['succeeded', 'retried', 'failed'] as const)(
    'treats an outcome (%s) as recorded, not lost, when its write commits after the reconcile',
    async (outcome) => {
      const run = (): void => {
        if (outcome !== 'succeeded') throw new Error('no');
      };
      const policy = { maxRetries: outcome === 'retried' ? 1 : 0, backoff: { type: 'fixed', delay: '1h' } };
      const one = await fixture.node({ handlers: { work: { policy, run } } });
      const exchange = one.queue.exchange.bind(one.queue);
      one.queue.exchange = (request) => {
        if (request.settle.length === 0) return exchange(request);
        one.queue.exchange = exchange;
        const off = one.debug.at('reconcile.answered', async () => {
          off();
          await exchange(request);
        });
        return Promise.reject(new StoreError('unknown', 'the connection was cut', undefined));
      };
      const told: string[] = [];
      one.events.on('settled', (event) => told.push(event.outcome));
      one.events.on('lost', () => told.push('lost'));
      one.events.on('late', () => told.push('late'));
      const [id] = await one.enqueue({});
      await Promise.all([one.events.next('idle'), one.runtime.start()]);
      await one.runtime.drain();
      expect(told).toEqual([outcome]);
      expect(await one.jobs.executions(id!)).toHaveLength(1);
    },
  );

  it('records the outcomes of one bucket while another bucket reconciles an unknown commit', async () => {
    const one = await fixture.node({
      settings: claimingAhead({ concurrency: 2, bufferSize: 0 }, ['default', 'mail']),
      handlers: { work: () => {}, mail: { policy: { lane: 'mail' }, run: () => {} } },
    });
    const exchange = one.queue.exchange.bind(one.queue);
    one.queue.exchange = (request) => {
      if (request.settle.length === 0) return exchange(request);
      one.queue.exchange = exchange;
      return Promise.reject(new StoreError('unknown', 'the connection was cut', undefined));
    };
    const lookUp = holdAt(one.debug, 'reconcile.sending');
    const [unknown] = await one.enqueue({});
    await Promise.all([lookUp.reached, one.runtime.start()]);
    const [mail] = await one.enqueue({ name: 'mail', lane: 'mail' });
    expect(await one.events.next('settled')).toMatchObject({ jobId: mail });
    lookUp.goOn();
    expect(await one.events.next('settled')).toMatchObject({ jobId: unknown, outcome: 'succeeded' });
  });

  it('lets the next crash suspect be claimed when the outcome of the previous suspect is parked', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    const [parked, next] = await one.enqueue({}, {});
    for (const id of [parked!, next!]) await fixture.other.makeSuspect(id);
    one.faults.refuseOutcomes(({ id, outcome }) => id === parked && outcome !== 'released');
    const [settled] = await Promise.all([one.events.next('settled'), one.runtime.start()]);
    expect(settled).toMatchObject({ jobId: next, outcome: 'succeeded' });
    expect(await one.jobs.get(parked!)).toMatchObject({ status: 'running' });
  });

  it('emits a lost event when a drain releases a job whose claim was taken over', async () => {
    const hold = deferred();
    const one = await fixture.node({ handlers: { work: () => hold.promise } });
    const [jobId] = await one.enqueue({});
    await Promise.all([one.events.next('job_started'), one.runtime.start()]);
    await fixture.other.takeOver(jobId!, one.opened[0]);
    const drained = one.runtime.drain({ timeout: 0 });
    expect(await one.events.next('lost')).toMatchObject({ jobId, reason: 'claim' });
    hold.resolve();
    await drained;
  });

  it('sends progress reports in requests of a limited size', async () => {
    const one = await fixture.node({
      settings: { concurrency: 100 },
      handlers: {
        work: async (_payload, context) => {
          context.progress('x'.repeat(15_000));
          await goOn.promise;
        },
      },
    });
    const goOn = deferred();
    const sent: number[] = [];
    const exchange = one.queue.exchange.bind(one.queue);
    const all = deferred();
    one.queue.exchange = async (request) => {
      sent.push(request.progress.length);
      const answer = await exchange(request);
      if (sent.reduce((sum, count) => sum + count, 0) === 100) all.resolve();
      return answer;
    };
    await one.jobs.insert(Array.from({ length: 100 }, () => newJob({ name: 'work' })));
    await one.runtime.start();
    await all.promise;
    goOn.resolve();
    expect(Math.max(...sent) * 15_000).toBeLessThan(1_000_000);
  });
});
