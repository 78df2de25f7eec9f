/**
 * `npm run bench:tenants -- [--jobs N] [--only postgres|mongodb]`: counts what the first page of one tenant reads among N
 * ended jobs, and compares N / 100 jobs that have a tenant with as many that have none. MongoDB needs `mongod` on the PATH.
 */
import { parseArgs } from 'node:util';
import { MongoClient } from 'mongodb';
import { defineJob } from 'nestjs-ratchet';
import { mongoStore } from 'nestjs-ratchet/mongodb';
import pg from 'pg';
import { startReplicaSet } from '../test/support/mongodb/servers.mjs';
import { Noop, startApp } from './app.mjs';
import { median, withClient } from './measures.mjs';
import { freshDatabase, startServer } from './server.mjs';

const JOBS_PER_TENANT = 100;
const ROUNDS = 3;
const CALLERS = 20;
const SINGLE_CALLS = 50;
const DATABASES = { postgres, mongodb };
const { values } = parseArgs({
  options: { jobs: { type: 'string', default: '1000000' }, only: { type: 'string' } },
});
const tenants = Number(values.jobs) / JOBS_PER_TENANT;
if (!Number.isInteger(tenants) || tenants < 100)
  throw new Error('--jobs must be a multiple of 100, and at least 10000.');
if (values.only !== undefined && !Object.hasOwn(DATABASES, values.only))
  throw new Error('--only must be postgres or mongodb.');
const jobsPerRound = tenants;

let calls = 0;
const CONTEXT = { capture: () => ({ tenantId: (calls += 1) % tenants }), run: (_, __, next) => next() };
const TENANT = { ...CONTEXT, tenant: 'tenantId' };
/** The ratios compare each variant with the last variant before it that has no context. */
const VARIANTS = [
  { title: 'no tenant' },
  { title: 'context only', context: CONTEXT },
  { title: 'tenant', context: TENANT },
  { title: 'key, no tenant', hasKey: true },
  { title: 'key, tenant', hasKey: true, context: TENANT },
  {
    title: 'key, global',
    hasKey: true,
    context: TENANT,
    job: defineJob('bench.own', { perTenant: false }),
  },
];

/** The statements or commands that this process sends while `sentBy` runs. */
let sent;
async function sentBy(work) {
  const statements = (sent = []);
  await work();
  sent = undefined;
  return statements;
}

async function postgres() {
  const server = await startServer();
  const { query } = pg.Client.prototype;
  pg.Client.prototype.query = function (statement, ...rest) {
    sent?.push({ text: statement.text ?? statement, values: statement.values ?? rest[0] });
    return query.call(this, statement, ...rest);
  };
  let url;
  const rowsOf = async (...statement) => (await withClient(url, (client) => client.query(...statement))).rows;
  const readIn = (plan) =>
    (plan['Relation Name']
      ? (plan['Actual Rows'] + (plan['Rows Removed by Filter'] ?? 0)) * plan['Actual Loops']
      : 0) + (plan.Plans ?? []).reduce((sum, child) => sum + readIn(child), 0);
  return {
    stop: () => server.stop(),
    empty: async () => ({ url } = await freshDatabase(server.url, 'tenants')),
    start: (options, onRun) => startApp(url, options, onRun),
    fill: () =>
      rowsOf(`
select ratchet.ensure_partitions(6, current_date - 6);
insert into ratchet.job_history (id, name, version, lane, priority, outcome, scheduled_at, created_at, payload, claim_seq,
                                 ended_at, executions, failures, crashes, metadata)
select ratchet.uuid_at(t), 'bench.noop', 1, 'default', 2, 'succeeded', t, t, '{}', 1, t, 1, 0, 0,
       format('{"ratchet:extras":{"context":{"tenantId":%1$s},"tenant":"%1$s"}}', n % ${tenants})::jsonb
  from (select n, now() - interval '6 days' * n / ${values.jobs} as t from generate_series(${values.jobs}, 1, -1) n) g;
analyze ratchet.job_history`),
    async readBy(work) {
      const { text, values: parameters } = (await sentBy(work)).find((one) =>
        one.text.includes('job_history'),
      );
      const [row] = await rowsOf(`explain (analyze, format json) ${text}`, parameters);
      return `${readIn(row['QUERY PLAN'][0].Plan)} rows`;
    },
    async indexEntries() {
      const [{ sum }] = await rowsOf(`
select string_agg(format('(select count(*) from %s where %s)', indrelid::regclass, coalesce(pg_get_expr(indpred, indrelid), 'true')), ' + ') as sum
  from pg_index where indrelid = any ('{ratchet.job,ratchet.job_history,ratchet.idempotency_key}'::regclass[])`);
      return Number((await rowsOf(`select ${sum} as entries`))[0].entries);
    },
  };
}

async function mongodb() {
  const servers = await startReplicaSet();
  const client = await MongoClient.connect(servers.url, { monitorCommands: true });
  client.on('commandStarted', ({ commandName }) => sent?.push(commandName));
  const db = client.db('tenants');
  const [jobs, keys] = ['job', 'key'].map((name) => db.collection(`ratchet.${name}`));
  const examined = async () => (await db.command({ serverStatus: 1 })).metrics.queryExecutor;
  return {
    stop: () => client.close().finally(() => servers.stop()),
    empty: () => db.dropDatabase(),
    start: (options, onRun) =>
      startApp(
        undefined,
        { ...options, store: mongoStore({ client, url: servers.url, database: 'tenants' }) },
        onRun,
      ),
    async fill(scheduler) {
      await scheduler.cancel((await scheduler.enqueue(Noop, {})).id);
      const model = await jobs.findOneAndDelete({});
      for (let round = 0; round < JOBS_PER_TENANT; round += 1) {
        const copies = Array.from({ length: tenants }, (_, tenantId) => ({
          ...model,
          _id: model._id.slice(0, -12) + String(round * tenants + tenantId).padStart(12, '0'),
          status: 'succeeded',
          tenant: String(tenantId),
          metadata: JSON.stringify({ 'ratchet:extras': { context: { tenantId }, tenant: String(tenantId) } }),
        }));
        await jobs.insertMany(copies, { writeConcern: { w: 'majority' } });
      }
    },
    async readBy(work) {
      const before = await examined();
      await work();
      const { scanned, scannedObjects } = await examined();
      return `${scannedObjects - before.scannedObjects} documents and ${scanned - before.scanned} index entries`;
    },
    async indexEntries() {
      let entries = 0;
      for (const collection of [jobs, keys])
        for (const { partialFilterExpression } of await collection.indexes())
          entries += await collection.countDocuments(partialFilterExpression);
      return entries;
    },
  };
}

async function firstPage(database) {
  await database.empty();
  const { scheduler, close } = await database.start({ context: TENANT, worker: false });
  await database.fill(scheduler);
  const read = await database.readBy(async () => {
    const { jobs } = await scheduler.forTenant(7).find({}, { limit: JOBS_PER_TENANT });
    if (jobs.length !== JOBS_PER_TENANT) throw new Error(`The page has ${jobs.length} jobs.`);
  });
  await close();
  return `Among ${values.jobs} ended jobs of ${tenants} tenants, a page with a tenant's ${JOBS_PER_TENANT} jobs reads ${read}.`;
}

async function measure(database, { context, hasKey, job = Noop }) {
  await database.empty();
  const producer = await database.start({ context, jobs: [job], worker: false });
  let enqueued = 0;
  const enqueueUpTo = async (total) => {
    while (enqueued < total) {
      enqueued += 1;
      await producer.scheduler.enqueue(job, {}, hasKey ? { idempotencyKey: `key ${enqueued}` } : {});
    }
  };
  // Concurrent calls share statements, so single calls are counted. The first calls also open connections.
  await enqueueUpTo(SINGLE_CALLS);
  const statements = (await sentBy(() => enqueueUpTo(2 * SINGLE_CALLS))).length / SINGLE_CALLS;
  const total = enqueued + jobsPerRound;
  let startMs = performance.now();
  await Promise.all(Array.from({ length: CALLERS }, () => enqueueUpTo(total)));
  const enqueueRate = (1_000 * jobsPerRound) / (performance.now() - startMs);
  const pendingEntries = (await database.indexEntries()) / total;
  await producer.close();

  // The drain is measured from its first handler to its last.
  let [runs, finish] = [0, undefined];
  const drained = new Promise((resolve) => (finish = resolve));
  const worker = await database.start({ context, jobs: [job], concurrency: 24 }, () => {
    runs += 1;
    if (runs === 1) [startMs, sent] = [performance.now(), []];
    if (runs === total) finish([(1_000 * total) / (performance.now() - startMs), sent.length / total]);
  });
  const [runRate, runStatements] = await drained;
  sent = undefined;
  await worker.close();
  const endedEntries = (await database.indexEntries()) / total;
  return { enqueueRate, runRate, statements, runStatements, pendingEntries, endedEntries };
}

for (const name of values.only ? [values.only] : Object.keys(DATABASES)) {
  const database = await DATABASES[name]();
  try {
    const rounds = VARIANTS.map(() => []);
    for (let round = 0; round < ROUNDS; round += 1)
      for (const [index, variant] of VARIANTS.entries()) rounds[index].push(await measure(database, variant));
    console.log(
      `\n| ${name} | Enqueues/s (ratio) | Runs/s (ratio) | Statements: enqueue, run | Index entries: pending, ended |`,
    );
    console.log('| --- | --: | --: | --: | --: |');
    let baseOf;
    for (const [index, { title, context }] of VARIANTS.entries()) {
      const of = (figure) => median(rounds[index].map((round) => round[figure]));
      if (!context) baseOf = of;
      const rate = (figure) => `${Math.round(of(figure))} (${(of(figure) / baseOf(figure)).toFixed(2)})`;
      const counts = (...figures) => figures.map((figure) => Number(of(figure).toFixed(2))).join(', ');
      const cells = [
        title,
        rate('enqueueRate'),
        rate('runRate'),
        counts('statements', 'runStatements'),
        counts('pendingEntries', 'endedEntries'),
      ];
      console.log(`| ${cells.join(' | ')} |`);
    }
    console.log(`\n${await firstPage(database)}`);
  } finally {
    await database.stop();
  }
}
