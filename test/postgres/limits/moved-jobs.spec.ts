import { afterAll, beforeAll, expect, it } from '@jest/globals';
import { type StoreConnection } from '../../../lib/store/store.js';
import { newJob, registerTestNode } from '../../support/store.js';
import { createPostgresStore } from '../../support/stores/postgres.js';
import { withConnections } from '../../support/test-store.js';
import { until } from '../../support/until.js';

let postgres: ReturnType<typeof withConnections<Awaited<ReturnType<typeof createPostgresStore>>>>;
let store: StoreConnection;

beforeAll(async () => {
  postgres = withConnections(await createPostgresStore());
  store = await postgres.open();
});
afterAll(() => postgres.drop());

async function queuesIn(table: string, name: string): Promise<string[]> {
  const text = `select distinct line from ratchet.${table} where name = '${name}' order by line`;
  return (await postgres.database.query<{ line: string }>(text)).map(({ line }) => line);
}

it.each([
  ['one key', 'a', 'a'],
  ['a rate key', 'a', 'b'],
  ['odd keys', '"\\\x1f\n é😀', '\x7f\u2028'],
])(
  'a moved job with %s joins the key queue of later enqueues, and both queues are noted',
  async (name, key, rateKey) => {
    const limits = {
      turns: ['one', 'two'].map((limit) => ({ limit, key, rateKey })),
      order: 'none',
    } as const;
    await store.jobs.insert([newJob({ name, limits })]);
    const left = await queuesIn('job', name);
    await postgres.database.query('delete from ratchet.line_change');
    await store.jobs.control({ kind: 'move', lane: 'slöw', priority: 0 }, { names: [name] });
    const joined = await queuesIn('job', name);
    expect(await queuesIn('line_change', name)).toEqual([...left, ...joined].sort());
    await store.jobs.insert([newJob({ name, limits, lane: 'slöw', priority: 0 })]);
    expect(await queuesIn('job', name)).toEqual(joined);
  },
);

it('an admission that began before a move does not follow the moved jobs and lock them', async () => {
  const { database } = postgres;
  const name = 'flood';
  const rateLimit = { max: 10, durationMs: 60_000 };
  const jobs = [{ name, shared: { key: true, rateKey: true } }];
  const declared = [{ name, rateLimit, keyed: { concurrency: false, rateLimit: false }, jobs }];
  await store.limits.declare(declared);
  const bucket = await store.nodes.openBucket(await registerTestNode(store.nodes), name);
  const limits = { turns: [{ limit: name, key: '', rateKey: '' }], order: 'none' } as const;
  await store.jobs.insert(Array.from({ length: 50 }, () => newJob({ name, lane: name, limits })));
  // The search calls rate_room before it reads the jobs, so this wrapper can stop the search after its snapshot.
  await database.query(`
    alter function ratchet.rate_room rename to real_rate_room;
    create function ratchet.rate_room(text, integer, float8, timestamptz, out room integer, out free_at timestamptz) language plpgsql as $$
    declare context text;
    begin
      get diagnostics context = pg_context;
      if context like '%choose_in_fair_order%' then perform pg_advisory_xact_lock_shared(1); end if;
      select * into room, free_at from ratchet.real_rate_room($1, $2, $3, $4);
    end $$`);
  const gate = await database.connect();
  await gate.query('select pg_advisory_lock(1)');
  const request = { bucket, want: 5, wantAhead: 0, cursors: {}, suspect: true, priorityBoostMs: 0 };
  const admission = store.limits.admit({ ...request, handlers: [{ name, version: 1 }], limits: declared });
  await until(
    async () =>
      (await database.query("select from pg_locks where locktype = 'advisory' and objid = 1 and not granted"))
        .length > 0,
  );
  await store.jobs.control({ kind: 'move', lane: 'slow' }, { names: [name] });
  const lockers = () => database.query(`select distinct xmax::text from ratchet.job where name = '${name}'`);
  const before = await lockers();
  await gate.query('select pg_advisory_unlock(1)');
  expect((await admission).claimed).toEqual([]);
  expect(await lockers()).toEqual(before);
});
