import { describe, expect, it } from '@jest/globals';
import { deferred } from '../../support/engine-node.js';
import { engineFixture } from '../engine-fixture.js';

/** The rules that need row locks, partitions or a value that PostgreSQL rejects. The other rules are in test/behaviour. */
describe('recording outcomes on PostgreSQL', () => {
  const fixture = engineFixture();

  it('skips a locked job five times, then waits for the lock and records the outcome', async () => {
    const hold = deferred();
    const one = await fixture.node({ handlers: { work: () => hold.promise } });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    const [id] = await one.enqueue({});
    await begun;
    const holder = await fixture.database.connect();
    await holder.query('begin');
    await holder.query('select 1 from ratchet.job where id = $1 for update', [id]);
    const waits = deferred();
    const real = one.real.exchange.bind(one.real);
    one.real.exchange = (request) => {
      if (request.wait) waits.resolve();
      return real(request);
    };
    let skips = 0;
    one.events.on('round_trip', ({ skipped }) => (skips += skipped));
    hold.resolve();
    await waits.promise;
    expect(skips).toBe(5);
    const recorded = one.events.next('settled');
    await holder.query('commit');
    expect(await recorded).toMatchObject({ jobId: id, outcome: 'succeeded' });
  });

  it('fails only the job whose outcome cannot be recorded, and stores the reason', async () => {
    const one = await fixture.node({ settings: { concurrency: 16 }, handlers: { work: () => {} } });
    const real = one.real.exchange.bind(one.real);
    one.real.exchange = (request) =>
      real({
        ...request,
        settle: request.settle.map((settlement) =>
          settlement.id === poisoned && settlement.outcome === 'succeeded'
            ? { ...settlement, result: '"\\u0000"' }
            : settlement,
        ),
      });
    const ids = await one.enqueue(...Array.from({ length: 16 }, () => ({})));
    const poisoned = ids[5];
    const settled = one.count('settled', 16);
    await one.runtime.start();
    await settled;
    for (const id of ids) {
      const job = await one.store.get(id);
      expect(job?.status).toBe(id === poisoned ? 'failed' : 'succeeded');
      if (id === poisoned) expect(job?.error).toMatch(/could not be recorded: .*Unicode/);
    }
  });

  it('creates a missing partition and sends the outcome again', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    await one.runtime.start();
    await one.events.next('idle');
    const parts = await fixture.database.query<{ part: string }>(
      `select inhrelid::regclass::text as part from pg_inherits where inhparent = 'ratchet.job_history'::regclass`,
    );
    for (const { part } of parts) await fixture.database.query(`drop table ${part}`);
    const fault = one.events.next('fault');
    const settled = one.events.next('settled');
    await one.enqueue({});
    expect(await fault).toMatchObject({ where: 'exchange', kind: 'missing_partition' });
    expect(await settled).toMatchObject({ outcome: 'succeeded' });
  });
});
