import { describe, expect, it } from '@jest/globals';
import { orderedQueueId } from '../../../lib/stores/postgres/sql/stored-permits.js';
import { selectHasWaitingJobs } from '../../../lib/stores/postgres/limits/waiting-jobs.js';
import { connectionOf } from '../../support/handler-app.js';
import { PostgresApps } from '../../support/postgres-apps.js';

const apps = new PostgresApps();

describe('the search for jobs that wait for a freed permit', () => {
  it.each([
    ['are due later', '1 hour', false, 200],
    ['are due', '-1 hour', true, 1_200],
  ])(
    'reads a bounded number of pages among 50 000 key queues that %s',
    async (_, dueIn, expected, maxPages) => {
      const { app } = await apps.boot({}, { worker: false });
      const client = await apps.database.connect();
      await client.query(
        `insert into ratchet.line (id, stream, head, head_row, name, version, lane, priority, turns, ordered, since, due_at)
       select gen_random_uuid(), n % 3, gen_random_uuid(), '(0,1)', 'sync', 1, 'default', 2, array[E'sync\\t' || n], true, now(), now() + $1::interval
         from generate_series(1, 50000) n`,
        [dueIn],
      );
      expect(await connectionOf(app).limits.hasWaitingJobs([{ limit: 'sync', key: 'other' }])).toBe(expected);
      await client.query('set enable_seqscan = off; set enable_bitmapscan = off');
      const { text } = selectHasWaitingJobs('ratchet');
      const parameters = [0, ['sync\tother'], [orderedQueueId('sync', 'other')]];
      // The function plans its statement in the first call, and those pages would count too.
      await client.query(text, parameters);
      const { rows } = await client.query(`explain (analyze, buffers, format json) ${text}`, parameters);
      const plan: Record<`Shared ${'Hit' | 'Read'} Blocks`, number> = rows[0]['QUERY PLAN'][0].Plan;
      expect(plan['Shared Hit Blocks'] + plan['Shared Read Blocks']).toBeLessThan(maxPages);
    },
  );
});
