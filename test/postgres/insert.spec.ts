import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { uuidv7 } from 'uuidv7';
import { DEFAULT_BACKOFF } from '../../lib/jobs/definition/backoff.js';
import { type PostgresJobStore } from '../../lib/stores/postgres/postgres-job-store.js';
import { PLAIN_ATTRIBUTES, type PlainAttributes } from '../../lib/jobs/definition/job-attributes.js';
import { EXAMPLES } from '../../lib/testing/contract/store/attribute-examples.js';
import { type NewJob } from '../../lib/store/jobs/new-job.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { createMigratedDatabase } from '../support/migrated-database.js';
import { createStore, newJob, registerTestNode, transactionOf, turn } from '../support/store.js';
import { openBucket } from './exchange-fixture.js';

let database: TestDatabase;
let store: PostgresJobStore;

beforeAll(async () => {
  database = await createTestDatabase();
  store = createStore(database.url);
  await store.open();
});
afterAll(async () => {
  await store.close();
  await database.drop();
});

const count = async (where: string, parameters: unknown[] = []): Promise<number> =>
  Number(
    (
      await database.query<{ n: string }>(`select count(*) as n from ratchet.job where ${where}`, parameters)
    )[0]?.n,
  );

describe('PostgresJobStore.insert', () => {
  it('saves 5 000 jobs with and without keys in one call, and returns the results in call order', async () => {
    const jobs = Array.from({ length: 5_000 }, (_, index) =>
      newJob({
        lane: 'bulk',
        ...(index % 3 === 1 ? { businessKey: `bulk-${String(index)}` } : {}),
        ...(index % 3 === 2 ? { idempotencyKey: { key: `bulk-${String(index)}`, expiresInMs: 60_000 } } : {}),
      }),
    );
    const answers = await store.insert(jobs);
    expect(answers).toEqual(jobs.map(({ id }) => ({ outcome: 'created', id })));
    expect(await count(`lane = 'bulk'`)).toBe(5_000);
  });

  it('stores the same rows for jobs without keys, whether they are inserted together or one by one', async () => {
    const parents = [newJob({ lane: 'parents' }), newJob({ lane: 'parents' })];
    await store.insert(parents);
    await store.exchange(turn(await openBucket(database, uuidv7(), 'parents')));
    // A new field of a job does not compile until it is here.
    const values: {
      [
        F in Exclude<
          keyof NewJob,
          | 'id'
          | 'payload'
          | 'businessKey'
          | 'debounce'
          | 'followsTenant'
          | 'isPlain'
          | 'fork'
          | 'onConflict'
          | 'idempotencyKey'
          | 'receipt'
          | 'keyWaitedMs'
          | 'keyCheck'
          | 'isScopeUnknown'
          | 'lacksTenant'
          | 'tenantField'
          | 'owners'
          | 'limits'
          | 'limitKey'
          | 'mayDropHistory'
          | 'dropsHistory'
          | 'batch'
          | 'calledAtMs'
          | 'isBuffered'
          | 'mayBeSpooled'
          | keyof PlainAttributes
        >
      ]: NewJob[F][];
    } = {
      name: ['a', 'b"'],
      version: [1, 2],
      lane: ['runs-a', 'runs-b'],
      priority: [0, 4],
      delayMs: [0, 1_500],
      runAt: [undefined, new Date(1_000), new Date(2_000)],
      ...Object.fromEntries(PLAIN_ATTRIBUTES.map((name) => [name, [undefined, ...EXAMPLES[name]]])),
      backoff: [undefined, DEFAULT_BACKOFF],
      timeoutMs: [undefined, 1, 2],
      tags: [[], ['a'], ['{b,"c"}']],
      metadata: [undefined, 'null', '{"a":[1]}'],
      trace: [undefined, 'a', 'b'],
      parent: [undefined, ...parents.map(({ id }) => ({ id, claimSeq: '1' }))],
    };
    // Neighbours differ in one field at most, so that each field by itself has to end a run.
    const changes = Object.entries(values).flatMap(([field, all]) =>
      all.map((value) => ({ [field]: value })),
    );
    const payload = fc.constantFrom(
      'null',
      '"null"',
      '[]',
      '[null]',
      '[[1],2]',
      '0',
      '1.50',
      'false',
      '"],["',
      '{"a":null}',
    );
    const step = fc.tuple(fc.constantFrom(...changes), fc.array(payload, { minLength: 1, maxLength: 2 }));
    const takeRows = () =>
      database.query(
        `with gone as (delete from ratchet.job where lane like 'runs-_' returning *)
         select to_jsonb(g) - 'created_at' - 'scheduled_at' as job, payload::text, metadata::text,
                case when scheduled_at < created_at then scheduled_at::text else (scheduled_at - created_at)::text end as due
           from gone g order by id`,
      );
    await fc.assert(
      fc.property(fc.array(step, { minLength: 10 }), async (steps) => {
        const fields = { lane: 'runs-a' };
        const jobs = steps.flatMap(([change, payloads]) => {
          Object.assign(fields, change);
          return payloads.map((text) => newJob({ ...fields, payload: text }));
        });
        const answers = await store.insert(jobs);
        const together = await takeRows();
        await Promise.all(jobs.map((job) => store.insert([job])));
        expect(together).toEqual(await takeRows());
        expect(answers).toEqual(jobs.map(({ id }) => ({ outcome: 'created', id })));
      }),
      { seed: 1, numRuns: 15 },
    );
  });

  it('reads no whole table for a single job, although its plans were made while the tables were empty', async () => {
    const empty = await createTestDatabase();
    const own = createStore(empty.url);
    try {
      await own.open();
      await empty.query('analyze');
      const client = await empty.connect();
      await client.query('begin');
      const scans = async () =>
        (await client.query(`select sum(seq_scan)::int from pg_stat_xact_user_tables`)).rows as unknown;
      const before = await scans();
      const idempotencyKey = { key: 'i', expiresInMs: 60_000 };
      for (const fields of [
        { idempotencyKey },
        { businessKey: 'b' },
        { businessKey: 'b', onConflict: 'replace' },
      ])
        for (let count = 0; count < 8; count += 1)
          await own.insert([newJob(fields as Partial<NewJob>)], transactionOf(client));
      expect(await scans()).toEqual(before);
    } finally {
      await own.close();
      await empty.drop();
    }
  });

  it('keeps inserting single jobs on an open connection after a later migration has added a column', async () => {
    const client = await database.connect();
    await client.query('begin');
    const insert = (): Promise<unknown> =>
      store.insert([newJob({ businessKey: 'column', onConflict: 'replace' })], transactionOf(client));
    try {
      await insert();
      await insert();
      await client.query(
        'alter table ratchet.job add later text; alter table ratchet.job_history add later text',
      );
      expect(await insert()).toMatchObject([{ outcome: 'created', replaced: expect.any(String) }]);
    } finally {
      await client.query('rollback');
    }
  });

  it('saves no job when the last of several statements fails', async () => {
    const jobs = Array.from({ length: 4_500 }, () => newJob({ lane: 'nothing' }));
    const bad = newJob({ lane: 'nothing', payload: '"\\u0000"' });
    await expect(store.insert([...jobs, bad])).rejects.toMatchObject({ kind: 'bad_row' });
    expect(await count(`lane = 'nothing'`)).toBe(0);
  });

  it('gives a key to the first job when two jobs of one call share that key', async () => {
    const businessKey = uuidv7();
    const idempotencyKey = { key: uuidv7(), expiresInMs: 60_000 };
    const [a, b, c, d] = [
      newJob({ businessKey }),
      newJob({ businessKey, onConflict: 'return' }),
      newJob({ idempotencyKey }),
      newJob({ idempotencyKey }),
    ];
    expect(await store.insert([a, b, c, d])).toEqual([
      { outcome: 'created', id: a.id },
      { outcome: 'existing', id: a.id },
      { outcome: 'created', id: c.id },
      { outcome: 'existing', id: c.id },
    ]);
    const key = uuidv7();
    const pair = [newJob({ businessKey: key }), newJob({ businessKey: key })];
    expect((await store.insert(pair))[1]).toEqual({ outcome: 'held', holder: pair[0]?.id, running: false });
    expect(await count('business_key = $1', [key])).toBe(0);
  });

  it('stores under the idempotency key the existing job that the business key returned', async () => {
    const businessKey = uuidv7();
    const idempotencyKey = { key: uuidv7(), expiresInMs: 60_000 };
    const holder = newJob({ businessKey });
    await store.insert([holder]);
    const ask = () => store.insert([newJob({ businessKey, idempotencyKey, onConflict: 'return' })]);
    expect(await ask()).toEqual([{ outcome: 'existing', id: holder.id }]);
    await store.cancel(holder.id);
    expect(await ask()).toEqual([{ outcome: 'existing', id: holder.id }]);
  });

  it('replaces the holders of several business keys in one call', async () => {
    const keys = [uuidv7(), uuidv7(), uuidv7()];
    const old = keys.slice(0, 2).map((businessKey) => newJob({ businessKey }));
    await store.insert(old);
    const next = keys.map((businessKey) => newJob({ businessKey, onConflict: 'replace' }));
    expect(await store.insert(next)).toEqual([
      { outcome: 'created', id: next[0]?.id, replaced: old[0]?.id },
      { outcome: 'created', id: next[1]?.id, replaced: old[1]?.id },
      { outcome: 'created', id: next[2]?.id },
    ]);
  });

  it.each([
    ['business', () => newJob({ businessKey: 'locked' })],
    ['idempotency', () => newJob({ idempotencyKey: { key: 'locked', expiresInMs: 60_000 } })],
    ['replaced business', () => newJob({ businessKey: 'locked-2', onConflict: 'replace' })],
    [
      'both',
      () => newJob({ businessKey: 'locked-3', idempotencyKey: { key: 'locked-3', expiresInMs: 60_000 } }),
    ],
  ])('gives up after two seconds when an open transaction holds the key (%s)', async (_, make) => {
    const other = await database.connect();
    await other.query('begin');
    const transaction = transactionOf(other);
    await store.insert([make()], transaction);
    const startedAt = performance.now();
    await expect(store.insert([make()])).rejects.toMatchObject({ kind: 'unavailable', sourceCode: '55P03' });
    expect(performance.now() - startedAt).toBeLessThan(4_000);
    await other.query('rollback');
    expect((await store.insert([make()]))[0]?.outcome).toBe('created');
  });

  it('gets the key when the transaction that holds the key rolls back during the wait', async () => {
    const other = await database.connect();
    await other.query('begin');
    const transaction = transactionOf(other);
    const businessKey = uuidv7();
    await store.insert([newJob({ businessKey })], transaction);
    const waiting = store.insert([newJob({ businessKey })]);
    await database.somebodyWaits();
    await other.query('rollback');
    expect((await waiting)[0]?.outcome).toBe('created');
  });

  it('does not deadlock when concurrent calls use the same keys in opposite orders', async () => {
    const keys = Array.from({ length: 30 }, () => uuidv7());
    const groups = Array.from({ length: 6 }, (_, index) => {
      const order = index % 2 === 0 ? keys : [...keys].reverse();
      return order.map((key) =>
        newJob({
          businessKey: key,
          idempotencyKey: { key: `g-${key}`, expiresInMs: 60_000 },
          onConflict: 'return',
        }),
      );
    });
    const answers = await Promise.all(groups.map((group) => store.insert(group)));
    const created = answers.flat().filter(({ outcome }) => outcome === 'created');
    expect(created).toHaveLength(keys.length);
  });

  it('takes all idempotency keys of a call before its first business key, and so does not deadlock with a single job', async () => {
    const [first, second] = [await database.connect(), await database.connect()];
    const job = (key: string, businessKey?: string) =>
      newJob({
        idempotencyKey: { key: `cross-${key}`, expiresInMs: 60_000 },
        businessKey,
        onConflict: businessKey ? 'return' : undefined,
      });
    await Promise.all([first.query('begin'), second.query('begin')]);
    // These two inserts take the locks of a single job with both keys, with a pause between its keys.
    await store.insert([job('b')], transactionOf(first));
    const group = store.insert(
      [job('a', 'cross-1'), job('b', 'cross-2'), job('0', 'cross-0')],
      transactionOf(second),
    );
    await database.somebodyWaits();
    const single = await store.insert([newJob({ businessKey: 'cross-1' })], transactionOf(first));
    await first.query('commit');
    expect([...single, ...(await group)].map(({ outcome }) => outcome)).toEqual([
      'created',
      'existing',
      'existing',
      'created',
    ]);
    await second.query('commit');
  });

  it('restores a replaced job when a key of its call is lost to a transaction that commits during the wait', async () => {
    const [first, second] = [await database.connect(), await database.connect()];
    const holder = newJob({ businessKey: 'lost-1' });
    await store.insert([holder]);
    await Promise.all([first.query('begin'), second.query('begin')]);
    await store.insert([newJob({ businessKey: 'lost-2' })], transactionOf(first));
    const group = [
      newJob({ businessKey: 'lost-1', onConflict: 'replace' }),
      newJob({ businessKey: 'lost-2' }),
    ];
    const results = store.insert(group, transactionOf(second));
    await database.somebodyWaits();
    await first.query('commit');
    expect((await results).map(({ outcome }) => outcome)).toEqual(['left_out', 'held']);
    expect((await second.query('commit')).command).toBe('COMMIT');
    expect(await store.get(holder.id)).toMatchObject({ status: 'pending', businessKey: 'lost-1' });
    expect(await store.get(group[0]!.id)).toBeUndefined();
  });

  it("adds no subtransaction to the caller's transaction for jobs with keys", async () => {
    const client = await database.connect();
    await client.query('begin');
    for (let call = 0; call < 3; call += 1) {
      const jobs = ['sub-1', 'sub-2'].map((businessKey) => newJob({ businessKey, onConflict: 'replace' }));
      await store.insert(jobs, transactionOf(client));
    }
    const { rows } = await client.query(
      `select xmin = pg_current_xact_id()::xid as is_own from ratchet.job where business_key like 'sub-_'`,
    );
    await client.query('rollback');
    expect(rows).toEqual([{ is_own: true }, { is_own: true }]);
  });

  const debounced = (key: string): Partial<NewJob> => ({
    debounce: { periodMs: 60_000, maxWaitMs: undefined },
    delayMs: 60_000,
    limits: { order: 'kept', turns: [{ limit: 'test.job#debounce', key, rateKey: key }] },
  });
  it.each<[string, (index: number, length: number) => Partial<NewJob>]>([
    [
      'one idempotency key',
      () => ({ idempotencyKey: { key: 'one', expiresInMs: 60_000 }, keyCheck: 'strict' }),
    ],
    ['one business key to replace', (_, length) => ({ businessKey: `one-${length}`, onConflict: 'replace' })],
    ['many business keys to replace', (index) => ({ businessKey: `many-${index}`, onConflict: 'replace' })],
    ['one debounce key', () => debounced('one')],
    ['many debounce keys', (index) => debounced(`many-${index}`)],
  ])(
    'reads a few rows for each of many jobs with %s, although its plans were made while no job had such keys',
    async (_, fields) => {
      const empty = await createMigratedDatabase();
      const own = createStore(empty.url);
      try {
        await own.open();
        await own.insert(Array.from({ length: 2_000 }, () => newJob()));
        await empty.query('vacuum analyze ratchet.job, ratchet.idempotency_key');
        const client = await empty.connect();
        await client.query('begin');
        const insert = (length: number) =>
          own.insert(
            Array.from({ length }, (_, index) => newJob(fields(index, length))),
            transactionOf(client),
          );
        for (const length of [1, 2, 2, 2, 2, 2, 2, 2, 500, 500]) await insert(length);
        const { rows } = await client.query<{
          read: number;
        }>(`select sum(pg_stat_get_xact_tuples_returned(oid))::int as read
        from pg_class where relnamespace = 'ratchet'::regnamespace`);
        expect(rows[0]!.read).toBeLessThan(20 * 1_000);
      } finally {
        await own.close();
        await empty.drop();
      }
    },
  );

  it('sends the large payloads of a call with keys in several statements, and saves all jobs or none', async () => {
    const [taken] = await store.insert([newJob({ businessKey: 'apart-taken' })]);
    const callOf = (onConflict: 'return' | 'reject') =>
      Array.from({ length: 30 }, (_, index) =>
        newJob({
          lane: 'apart',
          payload: JSON.stringify(`${index} `.padEnd(index % 10 === 9 ? 10 : 700_000, 'x')),
          ...(index % 3 === 1 && { businessKey: index === 4 ? 'apart-taken' : `apart-${index}`, onConflict }),
          ...(index % 3 === 2 && { idempotencyKey: { key: `apart-${index % 27}`, expiresInMs: 60_000 } }),
        }),
      );
    const payloadsOf = (jobs: readonly NewJob[]) =>
      database.query('select from ratchet.job_payload where job_id = any ($1)', [jobs.map(({ id }) => id)]);
    const rejected = callOf('reject');
    expect((await store.insert(rejected))[4]).toMatchObject({ outcome: 'held' });
    expect([await count(`lane = 'apart'`), await payloadsOf(rejected)]).toEqual([0, []]);

    const client = await database.connect();
    const inside = transactionOf(client);
    let longest = 0;
    const query: typeof inside.query = (text, parameters) => {
      longest = Math.max(longest, ...parameters.map((value) => String(value).length));
      return inside.query(text, parameters);
    };
    const jobs = callOf('return');
    await client.query('begin');
    const results = await store.insert(jobs, { ...inside, query });
    await client.query('commit');
    expect(longest).toBeLessThan(9_000_000);
    expect(results[4]).toMatchObject({ ...taken, outcome: 'existing' });
    expect(results[29]).toMatchObject({ outcome: 'existing', id: jobs[2]!.id });
    const created = jobs.filter((_, index) => index !== 4 && index !== 29);
    for (const { id, payload } of created)
      expect((await store.get(id))?.payload === JSON.parse(payload)).toBe(true);
    expect(await payloadsOf(jobs)).toHaveLength(26);
  });

  it('gives a caller without "explains" null for a rejected job, and leaves its idempotency key free', async () => {
    const metadata = (tenant: string) => ({ 'ratchet:extras': { tenant } });
    await store.insert([newJob({ businessKey: 'old', metadata: JSON.stringify(metadata('a')) })]);
    const { id, name, version, lane, priority } = newJob();
    const given = { id, name, version, lane, priority, business_key: 'old', key: 'old', key_ms: 60_000 };
    const call = async (fields: object) =>
      (
        await database.query('select ratchet.insert_job($1, 0, 0, true) as reply', [{ ...given, ...fields }])
      )[0]?.['reply'];
    expect(await call({ metadata: metadata('b') })).toBeNull();
    expect(await call({ parent_id: id, parent_seq: 1, generation: 0 })).toBeNull();
    await database.query(`insert into ratchet.job_scope (job_name, has_tenant_keys) values ('scoped', true)`);
    const unscoped = { name: 'scoped', business_key: 'old-free', is_scope_unknown: true };
    expect(await call({ ...unscoped, metadata: metadata('b') })).toBeNull();
    expect(await call({ business_key: 'old-free' })).toMatch(/^created [1-9]\d*$/);
    expect(await call({})).toBe(`existing ${id}`);
    const repeat = {
      id: uuidv7(),
      key: 'old-other',
      key_check: true,
      on_conflict: 'return',
      business_key: 'old-free',
    };
    expect(await call(repeat)).toBe(`existing ${id}`);
  });

  it('names the writer of a job with an idempotency key without reading the job again', async () => {
    const { id, name, version, lane, priority } = newJob();
    const client = await database.connect();
    await client.query('begin');
    const { rows: replies } = await client.query('select ratchet.insert_job($1, 0, 0, false) as reply', [
      { id, name, version, lane, priority, key: id, key_ms: 60_000 },
    ]);
    const { rows } = await client.query(
      `select 'created ' || pg_current_xact_id()::xid as reply, pg_stat_get_xact_tuples_fetched('ratchet.job_pkey'::regclass)::int as reads`,
    );
    await client.query('rollback');
    expect(rows).toEqual([{ ...replies[0], reads: 0 }]);
  });

  it('returns the old holder of a business key before its replacement in one call, and the new job after it', async () => {
    const businessKey = uuidv7();
    const holder = newJob({ businessKey });
    await store.insert([holder]);
    const jobs = (['return', 'replace', 'return'] as const).map((onConflict) =>
      newJob({ businessKey, onConflict }),
    );
    expect(await store.insert(jobs)).toEqual([
      { outcome: 'existing', id: holder.id },
      { outcome: 'created', id: jobs[1]!.id, replaced: holder.id },
      { outcome: 'existing', id: jobs[1]!.id },
    ]);
  });

  it("returns a transaction's own job, although its snapshot still shows an ended holder of the key", async () => {
    const keyed = { businessKey: uuidv7(), onConflict: 'return' } as const;
    const [ended, own] = [newJob(keyed), newJob(keyed)];
    await store.insert([ended]);
    const client = await database.connect();
    await client.query('begin isolation level repeatable read; select 1');
    await store.cancel(ended.id);
    const results = [
      ...(await store.insert([own, newJob(keyed)], transactionOf(client))),
      ...(await store.insert([newJob(keyed)], transactionOf(client))),
    ];
    await client.query('commit');
    expect(results).toEqual(['created', 'existing', 'existing'].map((outcome) => ({ outcome, id: own.id })));
  });

  it('accepts a replacement whose snapshot still shows the ended holder as running', async () => {
    const keyed = { businessKey: uuidv7(), onConflict: 'replace' } as const;
    const [ended, own] = [newJob(keyed), newJob(keyed)];
    await store.insert([ended]);
    await database.query('update ratchet.job set status = 1, bucket = id where id = $1', [ended.id]);
    const client = await database.connect();
    await client.query('begin isolation level repeatable read; select 1');
    await database.query('delete from ratchet.job where id = $1', [ended.id]);
    const results = await store.insert([own], transactionOf(client));
    await client.query('commit');
    expect(results).toEqual([{ outcome: 'created', id: own.id }]);
  });

  it('lets the next admission find a job whose replacement was rejected with its call', async () => {
    const [businessKey, taken] = [uuidv7(), uuidv7()];
    const limits = { order: 'kept', turns: [{ limit: 'account', key: 'a', rateKey: 'a' }] } as const;
    await store.insert([newJob({ name: 'ordered', businessKey, limits }), newJob({ businessKey: taken })]);
    await database.query('delete from ratchet.line_change');
    await store.insert([
      newJob({ name: 'ordered', businessKey, onConflict: 'replace' }),
      newJob({ businessKey: taken }),
    ]);
    expect(await database.query('select name from ratchet.line_change')).toEqual([{ name: 'ordered' }]);
  });

  it("keeps the other writes of the caller's transaction when a call is rejected", async () => {
    const businessKey = uuidv7();
    await store.insert([newJob({ businessKey })]);
    const other = await database.connect();
    await other.query('begin');
    await other.query('create table if not exists mine (id uuid)');
    const transaction = transactionOf(other);
    const kept = newJob();
    await store.insert([kept], transaction);
    const group = [newJob(), newJob({ businessKey: uuidv7() }), newJob({ businessKey })];
    const [refused] = await Promise.all([
      store.insert(group, transaction),
      other.query(`insert into mine values ('${kept.id}')`),
    ]);
    expect(refused.map(({ outcome }) => outcome)).toEqual(['left_out', 'left_out', 'held']);
    await other.query('commit');
    expect(await database.query('select id from mine')).toEqual([{ id: kept.id }]);
    expect((await store.get(kept.id))?.status).toBe('pending');
    expect(await Promise.all(group.map(({ id }) => store.get(id)))).toEqual([
      undefined,
      undefined,
      undefined,
    ]);
  });

  it('stores a large payload outside the job row, and keeps the payload through a failure and a redrive', async () => {
    const node = await registerTestNode(store);
    const bucket = await store.openBucket(node, 'large');
    const payload = JSON.stringify('é'.repeat(600));
    const job = newJob({ lane: 'large', payload });
    await store.insert([job]);
    expect(await count(`id = $1 and payload is null`, [job.id])).toBe(1);
    const { claimed } = await store.exchange(turn(bucket));
    expect(claimed[0]?.payload).toBe('é'.repeat(600));
    await store.exchange(
      turn(bucket, { settle: [{ id: job.id, claimSeq: '1', outcome: 'failed', error: 'e' }], want: 0 }),
    );
    expect((await store.get(job.id))?.payload).toBe('é'.repeat(600));
    await store.redrive(job.id);
    expect((await store.exchange(turn(bucket))).claimed[0]?.payload).toBe('é'.repeat(600));
  });

  it('computes the due time from the time of the call, not from the start of the transaction', async () => {
    const other = await database.connect();
    await other.query('begin');
    await other.query('select pg_sleep(0.2)');
    const job = newJob({ delayMs: 60_000 });
    const before = (await other.query<{ at: Date }>('select clock_timestamp() as at')).rows[0]?.at;
    await store.insert([job], transactionOf(other));
    await other.query('commit');
    const view = await store.get(job.id);
    expect(Number(view?.createdAt)).toBeGreaterThanOrEqual(Number(before) - 1);
    expect(Number(view?.scheduledAt) - Number(view?.createdAt)).toBe(60_000);
  });
});
