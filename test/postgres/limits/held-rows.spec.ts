import { describe, expect, it } from '@jest/globals';
import { defineJob } from 'nestjs-ratchet';
import { allEnded, byKey, Witness, type Work, work } from '../../behaviour/limits/support.js';
import { PostgresApps } from '../../support/postgres-apps.js';

const apps = new PostgresApps();
const ONE_A_KEY = { limit: 1, key: byKey };

describe('a cluster-wide concurrency limit', () => {
  it('skips a waiting job whose row is locked, unless the job is first in an ordered key queue', async () => {
    const Call = defineJob<Work>('call', { concurrency: { ...ONE_A_KEY, ordered: false } });
    const Charge = defineJob<Work>('charge', { concurrency: ONE_A_KEY });
    const seen = new Witness();
    const { scheduler } = await apps.boot({}, { worker: false });
    const charges = await scheduler.enqueueMany(Charge, work('a', 2));
    const calls = await scheduler.enqueueMany(Call, work('b', 2));
    const holder = await apps.database.connect();
    await holder.query('begin');
    await holder.query('select from ratchet.job where id = any ($1) for update', [
      [charges[0]!.id, calls[0]!.id],
    ]);
    await apps.boot({ call: [Call, seen.handler()], charge: [Charge, seen.handler()] }, { concurrency: 1 });
    await calls[1]!.result();
    expect(seen.started).toEqual(['b1']);
    await holder.query('rollback');
    await allEnded([...charges, ...calls]);
    expect(seen.of('a')).toEqual(['a0', 'a1']);
  });
});
