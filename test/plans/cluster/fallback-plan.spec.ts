import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import type pg from 'pg';
import { selectNeed, starvingStreams } from '../../../lib/stores/postgres/cluster/fallback.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createSchema, engineClient, SCHEMA } from '../../postgres/exchange-fixture.js';
import { itNoticesMissingIndexes } from '../missing-index.js';

interface Plan {
  'Node Type': string;
  'Relation Name'?: string;
  'Shared Hit Blocks'?: number;
  'Shared Read Blocks'?: number;
  Plans?: Plan[];
}

const STARVING = `(0, '{job,bad}', '{1,1}', 1000, 'a', 1, '{}')`;

/**
 * Every node runs this check twice a minute. Its cost must depend on the number of lanes and of starving jobs, and not
 * on the backlog of the served lanes.
 */
describe('the queries that look for starving lanes', () => {
  let database: TestDatabase;
  let client: pg.Client;

  beforeAll(async () => {
    database = await createTestDatabase();
    await createSchema(database);
    await database.query('alter table ratchet.job set (autovacuum_enabled = off)');
    client = await engineClient(database);
    await client.query(`prepare starving as ${starvingStreams(SCHEMA).text}`);
    await client.query(`prepare needed as ${selectNeed(SCHEMA).text}`);
    await database.query(`
      insert into ratchet.node (id, epoch, host, pid, version, lanes, handlers, state)
        values ('a', 1, 'h', 1, '1', '{}', '{}', 'running');
      insert into ratchet.bucket (id, node_id, node_epoch, lane, status, created_at, status_at)
        select gen_random_uuid(), 'a', 1, 'lane-' || n, 'active', now(), now() from generate_series(0, 8) n;
      insert into ratchet.bucket (id, node_id, node_epoch, lane, priority, status, created_at, status_at)
        select gen_random_uuid(), 'a', 1, 'lane-9', p, 'active', now(), now() from generate_series(1, 4) p;
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at)
        select gen_random_uuid(), 'job', 1, 'lane-' || n % 10, 1 + n % 4, now() - n * interval '1 s', now()
          from generate_series(1, 100000) n;
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at)
        select gen_random_uuid(), 'job', 1, 'lane-9', 0, now() - interval '1 minute', now() from generate_series(1, 5);
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at)
        select gen_random_uuid(), 'job', 1, 'lost', 2, now() - interval '1 minute', now() from generate_series(1, 50000);
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, crashes)
        values (gen_random_uuid(), 'bad', 1, 'only suspects', 2, now() - interval '1 hour', now(), 2);
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, status, line)
        select gen_random_uuid(), 'job', 1, case when n <= 3 then 'only waiting' else 'lane-1' end, 2, now() - interval '1 minute', now(),
               3, gen_random_uuid() from generate_series(1, 30000) n;
      insert into ratchet.lane (name, paused_at) values ('paused', now());
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at)
        values (gen_random_uuid(), 'job', 1, 'paused', 2, now() - interval '1 hour', now())`);
  }, 120_000);
  afterAll(async () => {
    await client.end();
    await database.drop();
  });

  async function explain(statement: string): Promise<{ types: Set<string>; blocks: number }> {
    const { rows } = await client.query<{ 'QUERY PLAN': { Plan: Plan }[] }>(
      `explain (analyze, buffers, format json) execute ${statement}`,
    );
    const top = rows[0]!['QUERY PLAN'][0]!.Plan;
    const types = new Set<string>();
    const walk = (plan: Plan): void => {
      if (plan['Relation Name'] === 'job') types.add(plan['Node Type']);
      plan.Plans?.forEach(walk);
    };
    walk(top);
    return { types, blocks: (top['Shared Hit Blocks'] ?? 0) + (top['Shared Read Blocks'] ?? 0) };
  }

  const byIndex = ['Index Scan', 'Index Only Scan'];

  async function expectFewBlocks(): Promise<void> {
    const { blocks } = await explain(`starving ${STARVING}`);
    expect(blocks).toBeLessThan(200);
  }

  it.each(['before', 'after'])(
    'read jobs only by index and find the starving lanes, %s an ANALYZE',
    async (when) => {
      if (when === 'after') await database.query('vacuum analyze ratchet.job');
      const looked = await explain(`starving ${STARVING}`);
      expect([...looked.types].filter((type) => !byIndex.includes(type))).toEqual([]);
      // Those of the lost lane that are counted, a few pages for each of the others.
      expect(looked.blocks).toBeLessThan(2_500);
      const { rows } = await client.query(`execute starving ${STARVING}`);
      expect(rows).toMatchObject([
        { lane: 'lane-9', priority: 0, due: 5, names: ['job'] },
        { lane: 'lost', priority: 2, due: 1_000, names: ['job'] },
        { lane: 'only suspects', priority: 2, due: 1, names: ['bad'] },
        { lane: 'only waiting', priority: 2, due: 3, names: ['job'] },
      ]);
      for (const [lane, need] of [
        ['lane-1', 'served'],
        ['lane-9', 'starving'],
        ['lost', 'starving'],
        ['only waiting', 'starving'],
        ['nowhere', 'idle'],
      ]) {
        const asked = await explain(`needed ('${lane!}', '{job,bad}', '{1,1}')`);
        expect([...asked.types].filter((type) => !byIndex.includes(type))).toEqual([]);
        expect(asked.blocks).toBeLessThan(200);
        const answer = await client.query(`execute needed ('${lane!}', '{job,bad}', '{1,1}')`);
        expect(answer.rows).toEqual([{ need }]);
      }
    },
  );

  it('read few blocks of a large backlog when every lane is served', async () => {
    // No job is deleted, because a transaction of another spec file can keep VACUUM from removing dead rows.
    await database.query(`insert into ratchet.bucket (id, node_id, node_epoch, lane, status, created_at, status_at)
      select gen_random_uuid(), 'a', 1, lane, 'active', now(), now()
        from unnest(array['lane-9', 'lost', 'only suspects', 'only waiting', 'paused']) lane`);
    await database.query('analyze ratchet.job');
    await expectFewBlocks();
    expect((await client.query(`execute starving ${STARVING}`)).rows).toEqual([]);
  });

  itNoticesMissingIndexes(() => database, {
    job_claim: expectFewBlocks,
    job_suspect: expectFewBlocks,
    job_waiting: expectFewBlocks,
  });
});
