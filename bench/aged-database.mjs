/**
 * `node bench/aged-database.mjs URL [--finished N] [--keys N] [--live N] [--dead N] [--days N]`: fills the empty schema `ratchet` by
 * SQL, as weeks of heavy work would. Migrate the schema first, to version 19 or later. Ids rise with time, as those of `enqueue` do.
 *
 * A node deletes the days that its retention does not cover, so start nodes on this database with `retention: KEEP_EVERYTHING`.
 *
 * - Names: `mail.send`, `invoice.render`, `image.resize` and `webhook.call`. One live job in 20 is a `crm.sync`, which waits for
 *   one of 1 000 keys of `concurrency: { limit: 1, key: ({ account }) => account }`.
 * - Lanes: `default`, `mail`, `media`, and the small `reports`.
 * - Tenants: half of the jobs have one of `tenant-0` to `tenant-499`, and `tenant-0` has a fifth of those.
 * - Tags: one job in 5 has one of `campaign-0` to `campaign-19`. Only the oldest hundredth of each table has the tag `import`.
 * - One job in 5 has a business key. One live job in 7 is due later, and one in 101 is paused.
 */
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import pg from 'pg';

/** `finished` and `dead` are the ended jobs, which are spread over `days`. `keys` are idempotency keys. */
export const AGED_SIZES = { finished: 5_000_000, keys: 2_000_000, live: 300_000, dead: 100_000, days: 30 };
export const KEEP_EVERYTHING = { history: '400d', executions: '400d', deadLetter: '400d' };

const DAY_MS = 86_400_000;
const NAME = `(array['mail.send', 'invoice.render', 'image.resize', 'webhook.call'])[n % 4 + 1]`;
const TENANT = `case when n % 13 < 7 then 'tenant-' || case when n % 11 < 2 then 0 else n / 13 % 500 end end`;
const ERROR = `(array['Error: no order ', 'TimeoutError: the gateway did not answer request ', 'TypeError: bad row '])[n % 3 + 1]
  || md5(n::text) || repeat(chr(10) || '    at OrderJobs.run (/app/dist/orders/order.jobs.js:41:19)', 8)`;
const IS_LIMITED = 'n % 20 = 1';
const ACCOUNT = `'account-' || n / 20 % 1000`;
const PERMIT = `'crm.sync' || chr(9) || ${ACCOUNT}`;

const COMMON = {
  id: 'id',
  name: NAME,
  version: 1,
  lane: `case when n % 10007 = 0 then 'reports' else (array['default', 'mail', 'media'])[n % 3 + 1] end`,
  priority: 'case n % 10 when 0 then 3 else 2 end',
  created_at: 'at',
  scheduled_at: 'at',
  payload: `jsonb_build_object('orderId', n, 'account', ${ACCOUNT}, 'locale', 'en')`,
  business_key: `case when n % 5 = 2 then 'order-' || id end`,
  tags: `nullif(array_remove(array[case when n % 5 = 0 then 'campaign-' || n / 5 % 20 end, case when is_oldest then 'import' end], null), '{}')`,
  metadata: `('{"ratchet:extras": {"tenant": "' || ${TENANT} || '"}}')::jsonb`,
};
const ENDED = {
  ...COMMON,
  claim_seq: 1,
  node: `'bench'`,
  begun_at: 'at',
  ended_at: 'at',
  executions: 1,
  failures: 0,
  crashes: 0,
};
const COLUMNS = {
  job: {
    ...COMMON,
    name: `case when ${IS_LIMITED} then 'crm.sync' else ${NAME} end`,
    status: `case when ${IS_LIMITED} then 3 when n % 101 = 0 then 2 else 0 end`,
    scheduled_at: `case n % 7 when 0 then at + interval '2 days' else at end`,
    line: `case when ${IS_LIMITED} then left(encode(sha256(convert_to(${PERMIT}, 'UTF8')), 'hex'), 32)::uuid end`,
    line_order: `case when ${IS_LIMITED} then 1 end`,
    turns: `case when ${IS_LIMITED} then array[${PERMIT}] end`,
  },
  job_history: { ...ENDED, outcome: `case n % 97 when 0 then 'canceled' else 'succeeded' end` },
  dead_letter: { ...ENDED, failures: 1, error: ERROR },
  idempotency_key: {
    key: `'request-' || md5(n::text)`,
    job_id: 'id',
    expires_at: `at + interval '2 days'`,
    name: NAME,
    named_until: `at + interval '2 days'`,
    tenant: TENANT,
  },
};

const EXECUTIONS = `
insert into ratchet.execution (job_id, claim_seq, number, node, outcome, error, began_at, ended_at)
select id, claim_seq, 1, node, 'failed', error, begun_at, ended_at from ratchet.dead_letter`;

/** The first admission builds the key queues from these notes. */
const KEY_QUEUES = `insert into ratchet.line_change (line, name) select distinct line, name from ratchet.job where line is not null`;

/** Every ring is full. */
const TALLIES = `
insert into ratchet.tally (lane, step_ms, slot, at, succeeded, failed, retried, started, timed, wait_ms, max_wait_ms, duration_ms, backlog)
select lane, step, no % 200, to_timestamp(no * step / 1000), 900, 10, 90, 1000, 1000, 20000, 300, 50000, 1000
  from unnest(array['', 'default', 'mail', 'media', 'reports']) lane, unnest(array[5000, 60000, 600000]) step, generate_series(0, 199) back,
       lateral (select (extract(epoch from now()) * 1000)::bigint / step - back as no) n
on conflict do nothing`;

/** Fills the database at `url`. A size that is left out is taken from `AGED_SIZES`. */
export async function fillAgedDatabase(url, sizes = {}) {
  const { finished, keys, live, dead, days } = { ...AGED_SIZES, ...sizes };
  const pool = new pg.Pool({ connectionString: url, max: 2, options: '-c synchronous_commit=off' });
  try {
    const { rows } = await pool.query(`select to_regclass('ratchet.job') is not null as is_migrated`);
    if (!rows[0].is_migrated)
      throw new Error('The schema "ratchet" does not exist. Run "nestjs-ratchet migrate" first.');
    await pool.query(`select ratchet.ensure_partitions($1, (now() at time zone 'UTC')::date - $1::integer)`, [
      days,
    ]);
    const fillOthers = async () => {
      await fillTable(pool, 'job', live, DAY_MS);
      await fillTable(pool, 'dead_letter', dead, days * DAY_MS);
      await fillTable(pool, 'idempotency_key', keys, DAY_MS);
      for (const statement of [EXECUTIONS, KEY_QUEUES, TALLIES]) await pool.query(statement);
    };
    await Promise.all([fillTable(pool, 'job_history', finished, days * DAY_MS), fillOthers()]);
    // Otherwise autovacuum would do this during the measurement.
    await pool.query('vacuum analyze');
    await pool.query('checkpoint');
  } finally {
    await pool.end();
  }
}

/** Inserts `count` rows, evenly spread over the last `spanMs`. Columns that an older schema lacks are left out. */
async function fillTable(pool, table, count, spanMs) {
  const { fields } = await pool.query(`select * from ratchet.${table} limit 0`);
  const columns = Object.entries(COLUMNS[table]).filter(([column]) =>
    fields.some(({ name }) => name === column),
  );
  const variant = `7000800${Object.keys(COLUMNS).indexOf(table)}`;
  await pool.query(`
insert into ratchet.${table} (${columns.map(([column]) => column).join(', ')})
select ${columns.map(([, value]) => value).join(', ')} from (
  select n, n <= ${count} / 100 as is_oldest, to_timestamp(ms::float8 / 1000) as at,
         (lpad(to_hex(ms), 12, '0') || '${variant}' || lpad(to_hex(n), 12, '0'))::uuid as id
    from (select n, ${Date.now() - spanMs} + n::bigint * ${spanMs} / ${count} as ms from (select generate_series(1, ${count}) as n) g) t
  offset 0) r`);
}

/** Reads `--name N` for each name in `defaults`. Returns the numbers, and the other arguments. */
export function readNumberFlags(defaults) {
  const options = Object.fromEntries(Object.keys(defaults).map((name) => [name, { type: 'string' }]));
  const { values, positionals } = parseArgs({ options, allowPositionals: true });
  const flags = { ...defaults };
  for (const [name, text] of Object.entries(values)) {
    flags[name] = Number(text.replaceAll('_', ''));
    if (!Number.isInteger(flags[name]) || flags[name] < 1)
      throw new Error(`--${name} must be a whole number above 0, but it is "${text}".`);
  }
  return { flags, positionals };
}

if (process.argv[1] && import.meta.url === pathToFileURL(process.argv[1]).href) {
  const { flags, positionals } = readNumberFlags(AGED_SIZES);
  if (positionals.length !== 1) throw new Error('Give the URL of one migrated database.');
  const began = performance.now();
  await fillAgedDatabase(positionals[0], flags);
  console.log(`Filled in ${Math.round((performance.now() - began) / 1_000)} s:`, flags);
}
