/**
 * `npm run bench:encryption -- [--jobs N] [--bytes N] [--runs N] [--only drain,enqueueMany,both]`: compares empty jobs
 * with and without encryption. Plain and encrypted runs alternate, each on a fresh database. With payloads of 100 bytes,
 * exits with 1 if the goal is missed.
 */
import { randomBytes } from 'node:crypto';
import { parseArgs } from 'node:util';
import { Noop, startApp } from './app.mjs';
import { median, withClient } from './measures.mjs';
import { freshDatabase, startServer } from './server.mjs';

const GOAL = { ratio: 0.5, bytes: 100 };
const SLOTS = 24;
const JOBS_PER_CALL = 1_000;

const SCENARIOS = { drain, enqueueMany, both };
const DEFAULTS = { jobs: '20000', bytes: String(GOAL.bytes), runs: '3', only: Object.keys(SCENARIOS).join() };
const options = Object.fromEntries(
  Object.entries(DEFAULTS).map(([name, value]) => [name, { type: 'string', default: value }]),
);
const { values } = parseArgs({ options });
const [jobs, bytes, runs] = [values.jobs, values.bytes, values.runs].map(Number);
const chosen = values.only.split(',');
if (![jobs, bytes, runs].every((size) => Number.isInteger(size) && size > 0))
  throw new Error('--jobs, --bytes and --runs must be whole numbers above 0.');
if (!chosen.every((name) => Object.hasOwn(SCENARIOS, name)))
  throw new Error(`--only must list some of ${DEFAULTS.only}, but it is "${values.only}".`);

/** The text is random, so that PostgreSQL cannot compress the plain payloads much better than the encrypted ones. */
const PAYLOADS = Array.from({ length: JOBS_PER_CALL }, () => {
  const text = randomBytes(bytes).toString('base64');
  return { payload: { text: text.slice(0, Math.max(0, bytes - '{"text":""}'.length)) } };
});

/** The calls of the KMS, with one entry for each app that has booted. */
const kmsCalls = [];

function countingKms() {
  const calls = { wrap: 0, unwrap: 0 };
  kmsCalls.push(calls);
  return { wrap: (key) => ((calls.wrap += 1), key), unwrap: (key) => ((calls.unwrap += 1), key) };
}

async function fill(scheduler) {
  for (let from = 0; from < jobs; from += JOBS_PER_CALL)
    await scheduler.enqueueMany(Noop, PAYLOADS.slice(0, jobs - from));
}

/** Starts a worker. `finished` resolves when the last outcome is recorded, with the time of the first handler's start. */
async function startWorker(url, encryption) {
  let [firstMs, ran, finish] = [undefined, 0, undefined];
  const allRan = new Promise((resolve) => (finish = resolve));
  const app = await startApp(url, { concurrency: SLOTS, encryption }, () => {
    firstMs ??= performance.now();
    if (++ran === jobs) finish();
  });
  const finished = withClient(url, async (client) => {
    await allRan;
    while ((await client.query('select from ratchet.job limit 1')).rowCount > 0);
    return firstMs;
  });
  return { ...app, finished };
}

async function rateSince(startMs, app) {
  const rate = jobs / ((performance.now() - startMs) / 1_000);
  await app.close();
  return rate;
}

async function enqueueMany(url, kms) {
  const client = await startApp(url, { worker: false, encryption: kms?.() });
  const startMs = performance.now();
  await fill(client.scheduler);
  return rateSince(startMs, client);
}

async function drain(url, kms) {
  await enqueueMany(url, kms);
  await withClient(url, (client) => client.query('vacuum analyze ratchet.job'));
  const worker = await startWorker(url, kms?.());
  return rateSince(await worker.finished, worker);
}

/** One process enqueues the jobs and runs them. */
async function both(url, kms) {
  const worker = await startWorker(url, kms?.());
  const startMs = performance.now();
  await Promise.all([fill(worker.scheduler), worker.finished]);
  return rateSince(startMs, worker);
}

const server = await startServer();
try {
  const fresh = () => freshDatabase(server.url, 'bench_encryption');
  const { url, version } = await fresh();
  console.log(
    `PostgreSQL ${version}, Node ${process.version}, ${SLOTS} slots, ${jobs} jobs of ${bytes} bytes`,
  );
  // This run is not counted. It lets V8 optimize the code.
  await both(url, countingKms);
  for (const name of chosen) {
    const [plain, encrypted] = [[], []];
    for (let run = 0; run < runs; run += 1) {
      plain.push(await SCENARIOS[name]((await fresh()).url, undefined));
      encrypted.push(await SCENARIOS[name]((await fresh()).url, countingKms));
    }
    const ratio = median(encrypted) / median(plain);
    const show = (rates) => `${Math.round(median(rates))} jobs/s [${rates.map(Math.round).join(', ')}]`;
    console.log(`${name}: plain ${show(plain)}, encrypted ${show(encrypted)}, ratio ${ratio.toFixed(2)}`);
    if (bytes === GOAL.bytes && ratio < GOAL.ratio) process.exitCode = 1;
  }
  const most = (call) => Math.max(...kmsCalls.map((calls) => calls[call]));
  console.log(
    `KMS calls of one process, at most: ${most('wrap')} wrap, ${most('unwrap')} unwrap (goal: 1 each)`,
  );
  console.log(`goal for ${GOAL.bytes} bytes: a ratio of at least ${GOAL.ratio}`);
  if (Math.max(most('wrap'), most('unwrap')) > 1) process.exitCode = 1;
} finally {
  await server.stop();
}
