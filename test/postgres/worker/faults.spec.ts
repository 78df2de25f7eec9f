// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { afterAll, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import { createFlakyNetwork, type FlakyNetwork } from '../../support/flaky-network.js';
import { engineFixture } from '../engine-fixture.js';

describe('a worker with a failing database', () => {
  const fixture = engineFixture();
  let network: FlakyNetwork;
  beforeAll(async () => {
    network = await createFlakyNetwork(fixture.database.url);
  });
  beforeEach(() => network.restore());
  afterAll(() => network.close());

  it('runs and records every job once when a reply is lost after the commit', async () => {
    const runs = new Map<string, number>();
    const one = await fixture.node(
      { handlers: { work: (_p, { jobId }) => void runs.set(jobId, (runs.get(jobId) ?? 0) + 1) } },
      network.url,
    );
    await one.runtime.start();
    await one.events.next('idle');
    const reconciled = one.events.next('reconciled');
    const settled = one.count('settled', 30);
    const lost = network.loseReplyTo(/ratchet-exchange/);
    await one.enqueue(...Array.from({ length: 30 }, () => ({})));
    await lost;
    expect(await reconciled).toMatchObject({ cause: 'unknown_commit' });
    await settled;
    expect([...runs.values()]).toEqual(Array.from({ length: 30 }, () => 1));
    expect(await fixture.database.query('select 1 from ratchet.job_history')).toHaveLength(30);
  });

  it('claims each job once when its database sessions are terminated repeatedly', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    await one.runtime.start();
    await one.events.next('idle');
    for (let round = 0; round < 5; round += 1) {
      const settled = one.count('settled', 10);
      await fixture.database.terminateBackends('ratchet/%');
      await one.enqueue(...Array.from({ length: 10 }, () => ({})));
      await settled;
    }
    expect(await fixture.database.query(`select distinct claim_seq::text from ratchet.job_history`)).toEqual([
      { claim_seq: '1' },
    ]);
  });

  it('continues after the database was read-only for a while', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    const { name } = fixture.database;
    await one.runtime.start();
    await one.events.next('idle');
    // The cut connection may be noticed by an exchange or by the reconcile after it.
    const fault = one.events.next('fault', ({ kind }) => kind === 'unavailable');
    const admin = await fixture.database.connect();
    await admin.query(`alter database ${name} set default_transaction_read_only = on`);
    try {
      await fixture.database.terminateBackends('ratchet/%');
      one.messages.newWork('default', 2);
      await fault;
    } finally {
      await admin.query('set default_transaction_read_only = off');
      await admin.query(`alter database ${name} set default_transaction_read_only = off`);
    }
    const settled = one.events.next('settled');
    await one.enqueue({});
    expect(await settled).toMatchObject({ outcome: 'succeeded' });
  });

  it('logs a fatal error with its fix, and continues once the cause is fixed', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    await one.runtime.start();
    await one.events.next('idle');
    const fault = one.events.next('fault', ({ kind }) => kind === 'fatal');
    await fixture.database.query('alter table ratchet.job_history rename to elsewhere');
    await one.enqueue({});
    await fault;
    expect(fixture.logs.find(({ level }) => level === 'error')?.line).toMatch(
      /job_history.*migrations.*will try again/,
    );
    const settled = one.events.next('settled');
    await fixture.database.query('alter table ratchet.elsewhere rename to job_history');
    await settled;
  });

  it('still runs jobs when the reply to creating partitions is lost', async () => {
    const one = await fixture.node({ handlers: { work: () => {} } });
    const struck = one.faults.fail('ensurePartitions', { kind: 'unknown', when: 'after' });
    await Promise.all([struck, one.runtime.start()]);
    const [settled] = await Promise.all([one.events.next('settled'), one.enqueue({})]);
    expect(settled).toMatchObject({ outcome: 'succeeded' });
  });
});
