import { afterAll, beforeAll, expect, it } from '@jest/globals';
import { type StoreConnection } from '../../../lib/store/store.js';
import { newJob } from '../../support/store.js';
import { createPostgresStore } from '../../support/stores/postgres.js';
import { withConnections } from '../../support/test-store.js';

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
