import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import pg from 'pg';
import { READ_AHEAD } from '../../../lib/stores/postgres/exchange/claim.js';
import {
  exchangeParameters,
  lockBucket,
  smallClaimStatement,
} from '../../../lib/stores/postgres/exchange/exchange.js';
import { selectFirstDue } from '../../../lib/stores/postgres/exchange/peek.js';
import { insertClaimed, insertClaimedChildren } from '../../../lib/stores/postgres/insert/insert-claimed.js';
import { insertRows, parentParameters } from '../../../lib/stores/postgres/insert/insert-jobs.js';
import { type Statement } from '../../../lib/stores/postgres/sql/statements.js';
import { type BucketRef } from '../../../lib/store/nodes/membership.js';
import { type ClaimRef, type ExchangeRequest, type Settlement } from '../../../lib/store/queue/exchange.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { newJob } from '../../support/store.js';
import { until } from '../../support/until.js';
import {
  createSchema,
  engineClient,
  exchangeCall,
  openBucket,
  SCHEMA,
  type Turn,
  turnsOn,
  uuid,
  wholeRequest,
} from '../../postgres/exchange-fixture.js';
import { itNoticesMissingIndexes } from '../missing-index.js';

/**
 * The worker's statements must keep their plans from an empty table to a large one, whatever the statistics say. Each
 * statement is prepared once on the empty table, as on a node that starts with a new schema. The tests then run
 * EXPLAIN ANALYZE in each state of the table.
 */
const ROWS = 300_000;
const BUCKET = '10000000-0000-7000-8000-000000000001';

let database: TestDatabase;
let client: pg.Client;
let turn: Turn;
let bucket: BucketRef;

beforeAll(async () => {
  database = await createTestDatabase();
  await createSchema(database);
  await database.query('alter table ratchet.job set (autovacuum_enabled = off)');
  client = await engineClient(database);
  turn = turnsOn(client);
  bucket = await openBucket(database, BUCKET);
});
afterAll(async () => {
  await client.end();
  await database.drop();
});

interface Plan {
  'Node Type': string;
  'Relation Name'?: string;
  'Index Name'?: string;
  'Index Cond'?: string;
  'Actual Rows'?: number;
  'Actual Loops'?: number;
  'Shared Hit Blocks'?: number;
  'Shared Read Blocks'?: number;
  Plans?: Plan[];
}

/** A statement as it is sent, and what it may do. */
interface Case {
  readonly call: Statement & { readonly values: unknown[] };
  /** How it finds jobs: by these indexes, or by `ctid`. Nothing is ever driven by the bucket. */
  readonly by: readonly string[];
  /** A row touches a handful of blocks; the bound fails at any scan of the table. */
  readonly mostBlocks: number;
}

const BLOCKS_A_ROW = 40;
const CLAIMING = ['ctid', 'job_claim', 'job_suspect'];
/** Claims that do not stand. */
const LOST: ClaimRef[] = Array.from({ length: 50 }, (_, n) => ({ id: uuid(n), claimSeq: '1' }));

/** `lock`: as on a connection without pipelining. */
function claim(request: Partial<ExchangeRequest>, lock = false): Case {
  const { want = 0, wantAhead = 0 } = request;
  const call = exchangeCall(wholeRequest(bucket, request), { lock });
  return { call, by: CLAIMING, mostBlocks: 1500 + (want + wantAhead) * BLOCKS_A_ROW };
}

function claims(from: Partial<ExchangeRequest> = {}): Case[] {
  const sizes = [{ want: 24 }, { want: 24, wantAhead: 476 }];
  const requests = sizes.flatMap((size) => [false, true].map((readAll) => ({ ...from, ...size, readAll })));
  // What the port allows, and no worker sends: everything at once.
  const together = claim(
    { ...from, want: 8, wantAhead: 16, settle: outcomes(LOST, 'succeeded'), check: LOST },
    true,
  );
  return [
    { call: { ...lockBucket(SCHEMA), values: [bucket.id, bucket.epoch] }, by: [], mostBlocks: BLOCKS_A_ROW },
    ...requests.flatMap((request) => [claim(request), claim(request, true)]),
    { ...together, by: [...CLAIMING, 'job_pkey'] },
  ];
}

/** All that names jobs by their claims: outcomes, progress, a check, and jobs that are born claimed, as their children or not. */
function aboutClaims(held: readonly ClaimRef[]): Case[] {
  const mostBlocks = held.length * BLOCKS_A_ROW;
  const exchange = (request: Partial<ExchangeRequest>, by = ['job_pkey']): Case => ({
    call: exchangeCall(wholeRequest(bucket, request)),
    by,
    mostBlocks,
  });
  const jobs = held.map(({ id, claimSeq }) => newJob({ parent: { id, claimSeq } }));
  const values = [0, insertRows(jobs), bucket.id, bucket.epoch];
  return [
    exchange({ settle: outcomes(held, 'succeeded') }, ['ctid', 'job_pkey']),
    exchange({ settle: outcomes(held, 'succeeded'), wait: true }),
    exchange({ settle: outcomes(held, 'retried') }),
    exchange({ settle: outcomes(held, 'failed') }),
    exchange({ progress: held.map(({ id, claimSeq }) => ({ id, claimSeq, value: '1' })) }),
    exchange({ check: held }),
    { call: { ...insertClaimed(SCHEMA), values }, by: [], mostBlocks },
    {
      call: { ...insertClaimedChildren(SCHEMA), values: [...values, ...parentParameters(jobs)] },
      by: ['job_pkey'],
      mostBlocks,
    },
  ];
}

function outcomes(held: readonly ClaimRef[], outcome: Settlement['outcome']): Settlement[] {
  const said = outcome === 'succeeded' ? { result: 'null' } : { error: 'no' };
  return held.map(({ id, claimSeq }) => ({ id, claimSeq, outcome, ...said }));
}

async function rolledBack<T>(on: pg.Client, work: () => Promise<T>): Promise<T> {
  await on.query('begin');
  return work().finally(() => on.query('rollback'));
}

/** Plans them on the table as it is. */
async function prepare(on: pg.Client, cases: readonly Case[]): Promise<void> {
  for (const { call } of cases) await rolledBack(on, () => on.query({ ...call }));
}

function literal(value: unknown): string {
  if (value === null || value === undefined) return 'null';
  return pg.escapeLiteral(
    Array.isArray(value) ? `{${JSON.stringify(value).slice(1, -1)}}` : `${value as string | number}`,
  );
}

async function explain(
  on: pg.Client,
  { name, values }: Case['call'],
): Promise<{ nodes: Plan[]; blocks: number }> {
  const { rows } = await rolledBack(on, () =>
    on.query<{ 'QUERY PLAN': { Plan: Plan }[] }>(
      `explain (analyze, buffers, format json) execute "${name}"(${values.map(literal).join(', ')})`,
    ),
  );
  const top = rows[0]!['QUERY PLAN'][0]!.Plan;
  const nodes: Plan[] = [];
  const walk = (plan: Plan): void => {
    nodes.push(plan);
    plan.Plans?.forEach(walk);
  };
  walk(top);
  return { nodes, blocks: (top['Shared Hit Blocks'] ?? 0) + (top['Shared Read Blocks'] ?? 0) };
}

/** What is wrong with the plan of a prepared statement. */
async function faultsOf(on: pg.Client, { call, by, mostBlocks }: Case): Promise<string[]> {
  const { nodes, blocks } = await explain(on, call);
  const faults = blocks < mostBlocks ? [] : [`${blocks} blocks`];
  const ways = new Set<string>();
  for (const node of nodes) {
    const { 'Node Type': type, 'Index Name': index, 'Index Cond': condition = '' } = node;
    if (node['Relation Name'] === 'job' && type !== 'ModifyTable')
      ways.add(type === 'Tid Scan' ? 'ctid' : (index ?? type));
    if (index === 'job_pkey' && !/\bid = /.test(condition)) faults.push('reads the whole primary key');
    if (['Hash Join', 'Merge Join', 'Materialize'].includes(type)) faults.push(type);
    // The only sort is that of the slices: at most five streams of 21.
    if (type === 'Sort' && (node['Actual Rows'] ?? 0) > 105) faults.push('sorts jobs');
  }
  const found = [...ways].sort().join();
  if (found !== by.toSorted().join()) faults.push(`finds jobs by ${found}`);
  return faults.map((fault) => `${call.name}: ${fault}`);
}

function smallClaim(): Case {
  const statement = smallClaimStatement(SCHEMA);
  const values = exchangeParameters(wholeRequest(bucket, { want: 24 }), 0, statement);
  return { call: { ...statement, values }, by: ['ctid', 'job_claim'], mostBlocks: 1500 };
}

function peek(): Case {
  const values = [0, [bucket.id, bucket.id], [bucket.epoch, bucket.epoch], [bucket.lane, 'idle'], [null, 2]];
  const by = ['job_claim', 'job_suspect', 'job_waiting'];
  return { call: { ...selectFirstDue(SCHEMA), values }, by, mostBlocks: 100 };
}

const everything = (): Case[] => [...claims(), smallClaim(), peek(), ...aboutClaims(LOST)];

async function expectCheap(cases: readonly Case[], on = client): Promise<void> {
  const faults: string[] = [];
  for (const each of cases) faults.push(...(await faultsOf(on, each)));
  expect(faults).toEqual([]);
}

async function expectFewBlocks({ call, mostBlocks }: Case): Promise<void> {
  expect((await explain(client, call)).blocks).toBeLessThan(mostBlocks);
}

async function expectCheapWhenPreparedNow(cases: readonly Case[]): Promise<void> {
  const fresh = await engineClient(database);
  try {
    await prepare(fresh, cases);
    await expectCheap(cases, fresh);
  } finally {
    await fresh.end();
  }
}

/** Until then no scan can discard dead index entries: those of other spec files count too, whatever their database. */
async function olderTransactionsEnded(): Promise<void> {
  const [now] = await database.query<{ id: string }>('select pg_current_xact_id()::text as id');
  const passed = 'select 1 where pg_snapshot_xmin(pg_current_snapshot()) > $1::xid8';
  await until(async () => (await database.query(passed, [now!.id])).length > 0, 90_000);
}

/**
 * Claims until the index entries of claimed jobs cost nothing more. The first scan usually discards them, but an older snapshot or a
 * replication slot can delay that. A wrong plan stays expensive, and the assertion that follows reports it.
 */
async function deadEntriesDiscarded(): Promise<void> {
  const areCheap = async (): Promise<boolean> => {
    for (const each of claims()) if ((await faultsOf(client, each)).length > 0) return false;
    return true;
  };
  await until(areCheap, 20_000).catch(() => undefined);
}

describe("the worker's statements keep cheap query plans", () => {
  it('on the empty table on which they are prepared', async () => {
    await prepare(client, everything());
    await expectCheap(everything());
  });

  it('after 300,000 rows without ANALYZE', async () => {
    await database.query(
      `insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, payload)
       select ('00000000-0000-7000-9000-' || lpad(to_hex(g), 12, '0'))::uuid, 'job', 1, 'default', g % 5,
              now() - (g % 7200) * interval '1 second', now(), '{"n": 1}'
         from generate_series(1, $1::int) g`,
      [ROWS],
    );
    await expectCheap(everything());
  }, 120_000);

  it('after ANALYZE', async () => {
    await database.query('analyze ratchet.job');
    await expectCheap(everything());
    await expectCheapWhenPreparedNow(everything());
  }, 120_000);

  it('when many jobs are running, but none ran during the last ANALYZE', async () => {
    const { claimed } = await turn(bucket, { want: 2000 });
    expect(claimed).toHaveLength(2000);
    await olderTransactionsEnded();
    await deadEntriesDiscarded();
    await expectCheap([...claims(), ...aboutClaims(claimed.slice(0, 1000))]);
  }, 120_000);

  // The names of the indexes in a plan would differ in a table of any size, so these controls only check the blocks.
  itNoticesMissingIndexes(() => database, {
    job_claim: () => expectFewBlocks(claim({ want: 24, wantAhead: 476 })),
    job_suspect: () => expectFewBlocks(claim({ want: 24 })),
    job_pkey: () => expectFewBlocks(aboutClaims(LOST.slice(0, 10))[0]!),
  });

  it('when one priority is full of jobs that this node has no handler for', async () => {
    await database.query(`update ratchet.job set name = 'foreign' where status = 0 and priority = 4`);
    const { nodes } = await explain(client, claim({ want: 24 }).call);
    await expectCheap([{ ...claim({ want: 24 }), mostBlocks: 10_000 }]);
    const read = nodes.filter(
      (node) => node['Node Type'] === 'Index Scan' && node['Index Name'] === 'job_claim',
    );
    for (const node of read) expect(node['Actual Rows'] ?? 0).toBeLessThanOrEqual(24 + READ_AHEAD);
  }, 120_000);

  it('on a table that was vacuumed and analyzed empty while a snapshot kept its dead entries', async () => {
    const pin = await database.connect();
    await pin.query('begin isolation level repeatable read');
    await pin.query('select txid_current()');
    await database.query('delete from ratchet.job');
    await database.query('vacuum analyze ratchet.job');
    // A claim is kept from the dead entries by its floors.
    const floor = (await database.query<{ now: string }>('select now()::text'))[0]!.now;
    const cursors = { 0: floor, 1: floor, 2: floor, 3: floor, 4: floor };
    await expectCheapWhenPreparedNow([...claims({ cursors }), ...aboutClaims(LOST)]);
    await pin.query('rollback');
  }, 120_000);
});
