/** The methods of `JobScheduler` that add jobs. No worker runs the jobs. `npm run bench:peers` measures transactions. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { textOf } from '../../numbers.mjs';
import { each, payloadOf, PLAIN, range, TENANTS } from './shapes.mjs';

const LARGE_TEXT = textOf(100_000);

const keyOf = ({ name }, n) => `${name}-${n}`;

const oneByOne = (call, peers, unit = 'calls') => ({
  size: 200,
  unit,
  isClient: true,
  run: { ratchet: each(call), ...peers, plain: PLAIN.insertEach },
});

const peersWith = (dataOf) => ({
  pgboss: each(({ boss, name }, n) => boss.send(name, dataOf(n))),
  graphile: each(({ utils, name }, n) => utils.addJob(name, dataOf(n))),
  bullmq: each(({ queue, name }, n) => queue.add(name, dataOf(n))),
  agenda: each(({ agenda, name }, n) => agenda.now(name, dataOf(n))),
});

const peersWithKeys = (keyFor) => ({
  graphile: each((app, n) => app.utils.addJob(app.name, payloadOf(n), { jobKey: keyFor(app, n) })),
  bullmq: each((app, n) => app.queue.add(app.name, payloadOf(n), { deduplication: { id: keyFor(app, n) } })),
  agenda: each((app, n) =>
    app.agenda
      .create(app.name, { ...payloadOf(n), key: keyFor(app, n) })
      .unique({ 'data.key': keyFor(app, n) })
      .save(),
  ),
});
const tenKeys = (app, n) => keyOf(app, n % 10);

const withPolicy = (policy, peers) => ({
  size: 200,
  unit: 'calls for 10 keys',
  isClient: true,
  run: {
    ratchet({ scheduler, define }, items) {
      const job = define('keyed', policy);
      return each((_, n) => scheduler.enqueue(job, payloadOf(n)))(undefined, items);
    },
    ...peers,
    plain: PLAIN.insertEach,
  },
});

const atOnce = (call, peers) => ({
  size: 1000,
  unit: 'jobs at once',
  isClient: true,
  run: { ratchet: call, ...peers, plain: PLAIN.insertAll },
});
const BULK_PEERS = {
  pgboss: ({ boss, name }, items) =>
    boss.insert(
      name,
      items.map((n) => ({ data: payloadOf(n) })),
    ),
  graphile: ({ utils, name }, items) =>
    utils.addJobs(items.map((n) => ({ identifier: name, payload: payloadOf(n) }))),
  bullmq: (app, _, size) => app.add(size),
};

/** Returns the entries that an app spools while its database, a server of this function, closes every connection. */
async function spooledEntries({ openAnother, settings, job }, size) {
  const server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = new URL(settings.url);
  url.host = `127.0.0.1:${server.address().port}`;
  const entries = [];
  const spool = { put: async (entry) => void entries.push(entry) };
  const { scheduler, close } = await openAnother({
    url: url.href,
    moduleOptions: { spool, startup: { onDatabaseDown: 'continue' } },
  });
  await Promise.all(range(size).map((n) => scheduler.enqueue(job, payloadOf(n))));
  await close();
  server.close();
  assert.equal(entries.length, size);
  return entries;
}

async function twoSteps(step) {
  await step('first', async () => 1);
  await step('second', async () => 2);
}

export const ENQUEUES = {
  'scheduler.enqueue': oneByOne(
    ({ scheduler, job }, n) => scheduler.enqueue(job, payloadOf(n)),
    peersWith(payloadOf),
  ),
  'scheduler.enqueue:100-kb': {
    ...oneByOne(
      ({ scheduler, job }, n) => scheduler.enqueue(job, { n, text: LARGE_TEXT }),
      peersWith((n) => ({ n, text: LARGE_TEXT })),
    ),
    size: 30,
  },
  'scheduler.enqueue:idempotency-key': oneByOne(
    (app, n) => app.scheduler.enqueue(app.job, payloadOf(n), { idempotencyKey: keyOf(app, n) }),
    peersWithKeys(keyOf),
  ),
  'scheduler.enqueue:business-key': oneByOne(
    (app, n) => app.scheduler.enqueue(app.job, payloadOf(n), { businessKey: keyOf(app, n) }),
    peersWithKeys(keyOf),
  ),
  'scheduler.enqueue:replace': oneByOne(
    (app, n) =>
      app.scheduler.enqueue(app.job, payloadOf(n), { businessKey: tenKeys(app, n), onConflict: 'replace' }),
    { graphile: peersWithKeys(tenKeys).graphile, agenda: peersWithKeys(tenKeys).agenda },
    'calls for 10 keys',
  ),
  'scheduler.enqueue:debounce': withPolicy(
    { debounce: { key: ({ n }) => n % 10, period: '1h' } },
    { graphile: peersWithKeys(tenKeys).graphile, agenda: peersWithKeys(tenKeys).agenda },
  ),
  'scheduler.enqueue:ordered': withPolicy(
    { concurrency: { limit: 1, key: ({ n }) => n % 10 } },
    { graphile: each((app, n) => app.utils.addJob(app.name, payloadOf(n), { queueName: tenKeys(app, n) })) },
  ),
  'scheduler.enqueue:tenant': {
    ...oneByOne((app, n) =>
      app.scheduler.forTenant(app.name).enqueue(app.job, payloadOf(n), { idempotencyKey: keyOf(app, n) }),
    ),
    moduleOptions: TENANTS,
  },
  'scheduler.enqueue:buffered': atOnce(async ({ scheduler, job }, items) => {
    const handles = await Promise.all(
      items.map((n) => scheduler.enqueue(job, payloadOf(n), { durability: 'buffered' })),
    );
    await Promise.all(handles.map(({ saved }) => saved));
  }, BULK_PEERS),
  'scheduler.enqueueNamed': oneByOne(
    ({ scheduler, job }, n) => scheduler.enqueueNamed(job.name, payloadOf(n)),
    peersWith(payloadOf),
  ),
  'scheduler.enqueueMany': atOnce((app, _, size) => app.add(size), BULK_PEERS),
  'scheduler.enqueueMany:business-keys': atOnce(
    (app, items) =>
      app.scheduler.enqueueMany(
        app.job,
        items.map((n) => ({ payload: payloadOf(n), options: { businessKey: keyOf(app, n) } })),
      ),
    {
      graphile: (app, items) =>
        app.utils.addJobs(
          items.map((n) => ({ identifier: app.name, payload: payloadOf(n), jobKey: keyOf(app, n) })),
        ),
    },
  ),
  'scheduler.enqueueBatch': atOnce(
    ({ scheduler, job }, items) => scheduler.enqueueBatch(job, items.map(payloadOf)),
    BULK_PEERS,
  ),
  'scheduler.signalOrStart': oneByOne(
    (app, n) =>
      app.scheduler.signalOrStart(app.signal, payloadOf(n), {
        job: app.job,
        payload: {},
        businessKey: tenKeys(app, n),
      }),
    {},
    'calls for 10 keys',
  ),
  'scheduler.restore': {
    ...oneByOne(({ scheduler }, entry) => scheduler.restore(entry)),
    size: 100,
    given: spooledEntries,
  },
  'scheduler.fork': {
    size: 100,
    unit: 'calls for jobs with 2 steps',
    run: {
      ratchet: {
        given: (app, size) =>
          app.addHandled('job.succeeded', size, (_, ctx) => twoSteps((name, run) => ctx.step(name, run))),
        call: each(({ scheduler }, id) => scheduler.fork(id, { from: 'second' })),
      },
      dbos: {
        given: ({ DBOS, define, runAll }, size) =>
          runAll(
            size,
            define('steps', () => twoSteps((name, run) => DBOS.runStep(run, { name }))),
          ),
        call: each(({ DBOS }, id) => DBOS.forkWorkflow(id, 1, { queueName: 'unserved' })),
      },
      plain: PLAIN.insertEach,
    },
  },
};
