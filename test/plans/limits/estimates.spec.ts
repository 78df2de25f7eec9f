import { describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, RatchetLimits } from 'nestjs-ratchet';
import { orderedQueueId } from '../../../lib/stores/postgres/sql/stored-permits.js';
import { byKey, type Work, work } from '../../behaviour/limits/support.js';
import { PostgresApps } from '../../support/postgres-apps.js';

const apps = new PostgresApps();
const Api = defineLimit<Work>('api', { concurrency: 2 });
const Charge = defineJob<Work>('charge', {
  concurrency: { limit: 1, key: byKey, onFailure: 'hold' },
  limits: [Api],
  maxRetries: 0,
});
const Mail = defineJob<Work>('mail', { concurrency: 5, rateLimit: { max: 1, duration: '1h', key: byKey } });

describe('RatchetLimits', () => {
  it('estimates the length of a long key queue, and counts a short key queue exactly', async () => {
    const { app, scheduler } = await apps.boot(
      { charge: [Charge, () => 1], mail: [Mail, () => 1] },
      { worker: false },
    );
    const limits = app.get(RatchetLimits);
    await limits.list();
    await scheduler.enqueueMany(Charge, work('few', 7));
    await scheduler.enqueueMany(Mail, work('m', 3));
    await apps.database.query(
      `insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, status, line, line_order, turns)
       select md5(n::text)::uuid, 'charge', 1, 'default', 2, now(), now(), 3, $1, 2, array[E'charge\\tmany', E'api\\t']
         from generate_series(1, 60000) n`,
      [orderedQueueId('charge', 'many')],
    );
    const [api, , mail] = await limits.list();
    expect(api!.approximate).toBe(true);
    expect(Math.abs(api!.waiting - 60_007)).toBeLessThan(3_000);
    expect(mail).toMatchObject({ waiting: 3, approximate: false });
    expect(await limits.keys('charge')).toMatchObject([
      { key: 'many', approximate: true },
      { key: 'few', waiting: 7, approximate: false },
    ]);
    const { jobs } = await scheduler.find({ limit: 'charge', limitKey: 'many' }, { limit: 1 });
    expect(jobs[0]?.waitingFor?.behind).toHaveLength(5);
  }, 60_000);
});
