import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import type pg from 'pg';
import { selectBuckets } from '../../../lib/stores/postgres/cluster/buckets.js';
import { moveLane, selectLanes } from '../../../lib/stores/postgres/cluster/lanes.js';
import { FORCE_INDEX_SCANS } from '../../../lib/stores/postgres/session.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createSchema, SCHEMA } from '../../postgres/exchange-fixture.js';
import { type Plan, prepare, rowsOf } from '../schedules/explain.js';
import { itNoticesMissingIndexes } from '../missing-index.js';

const BUCKETS = 50;
const RUNNING = 100_000;
const PENDING = 100_000;

/** Operators list buckets and lanes on busy systems, so the cost must depend only on what the list shows. */
describe('query plans for listing buckets and lanes, and for moving a lane', () => {
  let database: TestDatabase;
  let client: pg.Client;

  beforeAll(async () => {
    database = await createTestDatabase();
    await createSchema(database);
    await database.query('alter table ratchet.job set (autovacuum_enabled = off)');
    client = await database.connect();
    await prepare(client, { ...selectBuckets(SCHEMA), name: 'buckets' }, 'float8');
    await client.query(`prepare lanes as ${selectLanes(SCHEMA).text}`);
    await prepare(client, { ...moveLane(SCHEMA), name: 'move' }, 'text, text, smallint[]');
    await database.query(`
      insert into ratchet.bucket (id, node_id, node_epoch, lane, status)
        select lpad(n::text, 32, '0')::uuid, 'n', 1, 'lane-' || n % 10, 'active' from generate_series(1, 50) n;
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, status, bucket, begun_at, claim_seq)
        select lpad(n::text, 32, '0')::uuid, 'job', 1, 'lane-' || n % 10, 2, now(), now(), 1, lpad((1 + n / 2 % 50)::text, 32, '0')::uuid,
               case when n % 2 = 0 then now() end, 1
          from generate_series(1, ${String(RUNNING)}) n;
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at)
        select gen_random_uuid(), 'job', 1, 'lane-' || n % 10, n % 5, now(), now() from generate_series(1, ${String(PENDING)}) n;
      insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, status, line)
        select gen_random_uuid(), 'job', 1, 'limited', n % 5, now(), now(), 3, gen_random_uuid() from generate_series(1, 30000) n`);
  }, 120_000);
  afterAll(() => database.drop());

  /** As the store sends it: on a connection of the application, told to go by the indexes. */
  async function plan(execute: string): Promise<{ nodes: Plan[]; blocks: number; rows: number }> {
    await client.query('begin');
    await client.query(FORCE_INDEX_SCANS, ['2s']);
    const { rows } = await client.query<{ 'QUERY PLAN': { Plan: Plan }[] }>(
      `explain (analyze, buffers, format json) execute ${execute}`,
    );
    await client.query('rollback');
    const top = rows[0]!['QUERY PLAN'][0]!.Plan;
    const nodes: Plan[] = [];
    const walk = (node: Plan): void => {
      if (node['Relation Name'] === 'job' && node['Node Type'] !== 'ModifyTable') nodes.push(node);
      node.Plans?.forEach(walk);
    };
    walk(top);
    const read = nodes.reduce((sum, node) => sum + rowsOf(node), 0);
    return { nodes, blocks: (top['Shared Hit Blocks'] ?? 0) + (top['Shared Read Blocks'] ?? 0), rows: read };
  }
  const byIndex = ({ nodes }: { nodes: Plan[] }): boolean =>
    nodes.length > 0 && nodes.every(({ 'Node Type': type }) => /^Index/.test(type));

  async function expectCheapBucketList(): Promise<void> {
    const found = await plan('buckets(0)');
    expect(byIndex(found)).toBe(true);
    expect(found.rows).toBeGreaterThanOrEqual(RUNNING);
    expect(found.rows).toBeLessThan(RUNNING * 1.1);
  }

  async function expectCheapLaneList(): Promise<void> {
    const found = await plan('lanes');
    expect(byIndex(found)).toBe(true);
    expect(found.blocks).toBeLessThan(1_000);
  }

  async function expectCheapMove(lane: string): Promise<void> {
    const found = await plan(`move('${lane}', 'lane-x', '{0,1,2,3,4}')`);
    expect(byIndex(found)).toBe(true);
    expect(found.rows).toBeLessThan(3_000);
    expect(found.blocks).toBeLessThan(60_000);
  }

  it.each(['before', 'after'])(
    'the bucket list reads each running job once, by index, %s an ANALYZE',
    async (when) => {
      if (when === 'after') await database.query('vacuum analyze ratchet.job, ratchet.bucket');
      await expectCheapBucketList();
      const { rows } = await client.query<{ row: string }>('execute buckets(0)');
      const shown = rows.map(({ row }) => JSON.parse(row) as { begun: number; buffered: number });
      expect(shown.length).toBe(BUCKETS);
      expect(shown.reduce((sum, { begun, buffered }) => sum + begun + buffered, 0)).toBe(RUNNING);
      expect(shown.reduce((sum, { buffered }) => sum + buffered, 0)).toBe(RUNNING / 2);
    },
  );

  it('the lane list skips through an index and reads few blocks', expectCheapLaneList);

  // These controls run before any move, because a move that is rolled back leaves dead index entries.
  itNoticesMissingIndexes(() => database, {
    job_suspect: expectCheapLaneList,
    job_paused: expectCheapLaneList,
  });

  it.each(['lane-1', 'limited'])(
    'one step of a move from the lane %s reads a bounded number of rows, by index',
    expectCheapMove,
  );

  itNoticesMissingIndexes(() => database, {
    job_bucket: expectCheapBucketList,
    job_claim: () => expectCheapMove('lane-1'),
    job_waiting: () => expectCheapMove('limited'),
  });
});
