/** Fills a migrated schema by SQL, as a week of heavy work would. Ids rise with time, as those of `enqueue` do. */
import pg from 'pg';

const DAY_MS = 86_400_000;
const DAYS = 7;

const NAME = `(array['mail.send', 'invoice.render', 'image.resize', 'webhook.call'])[n % 4 + 1]`;
/** Three huge lanes and a small one. */
const LANE = `case when n % 10007 = 0 then 'reports' else (array['default', 'mail', 'media'])[n % 3 + 1] end`;
const ERROR = `(array['Error: no order ', 'TimeoutError: the gateway did not answer request ', 'TypeError: bad row '])[n % 3 + 1]
  || md5(n::text) || repeat(chr(10) || '    at OrderJobs.run (/app/dist/orders/order.jobs.js:41:19)', 8)`;
const COMMON = {
  id: 'id',
  name: NAME,
  version: 1,
  lane: LANE,
  priority: 'case n % 10 when 0 then 3 else 2 end',
  created_at: 'at',
  scheduled_at: 'at',
  payload: `'{"orderId": 4711, "locale": "en"}'`,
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
    status: 'case n % 1009 when 0 then 2 else 0 end',
    scheduled_at: `case n % 7 when 0 then at + interval '2 days' else at end`,
  },
  job_history: { ...ENDED, outcome: `'succeeded'` },
  dead_letter: { ...ENDED, failures: 1, error: ERROR },
};

function insertSql(table, count, spanMs) {
  const columns = COLUMNS[table];
  const variant = `7000800${Object.keys(COLUMNS).indexOf(table)}`;
  return `
insert into ratchet.${table} (${Object.keys(columns).join(', ')})
select ${Object.values(columns).join(', ')} from (
  select n, to_timestamp(ms::float8 / 1000) as at, (lpad(to_hex(ms), 12, '0') || '${variant}' || lpad(to_hex(n), 12, '0'))::uuid as id
    from (select n, ${Date.now() - spanMs} + n::bigint * ${spanMs} / ${count} as ms from (select generate_series(1, ${count}) as n) g) t
  offset 0) r`;
}

/** Every ring is full. */
const TALLIES = `
insert into ratchet.tally (lane, step_ms, slot, at, succeeded, failed, retried, started, timed, wait_ms, max_wait_ms, duration_ms, backlog)
select lane, step, no % 200, to_timestamp(no * step / 1000), 900, 10, 90, 1000, 1000, 20000, 300, 50000, 1000
  from unnest(array['', 'default', 'mail', 'media', 'reports']) lane, unnest(array[5000, 60000, 600000]) step, generate_series(0, 199) back,
       lateral (select (extract(epoch from now()) * 1000)::bigint / step - back as no) n
on conflict do nothing`;

export async function fillDatabase(url, { live, finished, dead }) {
  const pool = new pg.Pool({ connectionString: url, max: 2, options: '-c synchronous_commit=off' });
  const fill = async (table, count, spanMs) => {
    await pool.query(insertSql(table, count, spanMs));
    // Or autovacuum would do it during the measurement.
    await pool.query(`vacuum analyze ratchet.${table}`);
  };
  try {
    await pool.query(`select ratchet.ensure_partitions(${DAYS}, current_date - ${DAYS})`);
    await Promise.all([
      fill('job_history', finished, (DAYS - 1) * DAY_MS),
      fill('job', live, DAY_MS).then(() => fill('dead_letter', dead, (DAYS - 1) * DAY_MS)),
    ]);
    await pool.query(TALLIES);
    await pool.query('checkpoint');
  } finally {
    await pool.end();
  }
}
