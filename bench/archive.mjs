/**
 * `npm run bench:archive -- [--jobs N] [--bytes N]`: measures how fast one day of expired history reaches a function
 * `retention.archive` that does nothing. The rate of each fifth of the day shows whether later pages cost more.
 */
import { parseArgs } from 'node:util';
import { startApp } from './app.mjs';
import { withClient } from './measures.mjs';
import { freshDatabase, startServer } from './server.mjs';

const PARTS = 5;
const { values } = parseArgs({
  options: { jobs: { type: 'string', default: '1000000' }, bytes: { type: 'string', default: '100' } },
});
const [jobs, bytes] = [values.jobs, values.bytes].map(Number);
if (![jobs, bytes].every((size) => Number.isInteger(size) && size > 0))
  throw new Error('--jobs and --bytes must be whole numbers above 0.');

const PAYLOAD = `jsonb_build_object('text', left(repeat(md5(id::text), ${Math.ceil(bytes / 32)}), ${bytes}))`;
const IS_LARGE = bytes > 1_000;
const FILL = `
select ratchet.ensure_partitions(1, current_date - 9);
insert into ratchet.job_history (id, name, version, lane, priority, outcome, scheduled_at, created_at, payload, claim_seq,
                                 ended_at, executions, failures, crashes)
select id, 'bench.noop', 1, 'default', 2, 'succeeded', t, t, ${IS_LARGE ? 'null' : PAYLOAD}, 1, t, 1, 0, 0
  from (select lpad(to_hex(n), 32, '0')::uuid as id, now() - interval '9 days' as t from generate_series(1, ${jobs}) n) g;
insert into ratchet.job_payload select id, ${PAYLOAD} from ratchet.job_history where payload is null`;

const server = await startServer();
try {
  const { url } = await freshDatabase(server.url, 'archive');
  await (await startApp(url, { worker: false })).app.close();
  await withClient(url, (client) => client.query(FILL));

  const marks = [];
  let [archived, maxHeap, finish] = [0, 0, undefined];
  const finished = new Promise((resolve) => (finish = resolve));
  const archive = (page) => {
    archived += page.length;
    maxHeap = Math.max(maxHeap, process.memoryUsage().heapUsed);
    if (archived >= (marks.length * jobs) / PARTS) marks.push({ archived, atMs: performance.now() });
    if (archived === jobs) finish();
  };
  const { app } = await startApp(url, { retention: { archive } });
  await finished;
  await app.close();

  const rate = (from, to) => Math.round(((to.archived - from.archived) / (to.atMs - from.atMs)) * 1_000);
  console.log(`${jobs} jobs with payloads of ${bytes} bytes: ${rate(marks[0], marks.at(-1))} jobs/s`);
  console.log(
    `each fifth: ${marks
      .slice(1)
      .map((mark, n) => rate(marks[n], mark))
      .join(', ')} jobs/s`,
  );
  console.log(`largest heap: ${Math.round(maxHeap / 1e6)} MB`);
} finally {
  await server.stop();
}
