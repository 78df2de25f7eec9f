/** Archiving with a node that is killed in the middle. */
import { describe, expect, it } from '@jest/globals';
import { until } from '../support/until.js';
import { ChaosFixture, said, SOON } from './chaos-fixture.js';

describe('archiving', () => {
  const chaos = new ChaosFixture('archive');
  const count = async (rows: string): Promise<number> =>
    Number((await chaos.database.query<{ count: string }>(`select count(*) from ${rows}`))[0]?.count);

  it('loses no job when its node is killed', async () => {
    await chaos.database.query(`
      create table side_archive (id uuid);
      select ratchet.ensure_partitions(1, current_date - 9);
      insert into ratchet.job_history (id, name, version, lane, priority, outcome, scheduled_at, created_at, payload, claim_seq,
                                       ended_at, executions, failures, crashes)
      select gen_random_uuid(), 'old', 1, 'default', 2, 'succeeded', t, t, '{}', 1, t, 1, 0, 0
        from generate_series(1, 1200), (select now() - interval '9 days' as t) t`);
    const killed = chaos.start({ ...SOON, archivePages: 1 }, 'killed');
    await killed.until(said('held'));
    killed.kill();
    // The leases of the killed node would expire after 5 minutes.
    await chaos.database.query('delete from ratchet.lease');

    chaos.start({ ...SOON, archivePages: 100 }, 'next');
    await until(async () => (await count('ratchet.job_history')) === 0);
    // Only the page that was interrupted arrives twice.
    expect([await count('(select distinct id from side_archive) a'), await count('side_archive')]).toEqual([
      1_200, 1_700,
    ]);
  }, 90_000);
});
