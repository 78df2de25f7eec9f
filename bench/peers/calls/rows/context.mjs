/** The methods of `JobContext`, and the signals that wake a job. These rows include the whole life of their jobs. */
import { textOf } from '../../numbers.mjs';
import { each, payloadOf, PLAIN, range } from './shapes.mjs';

const CHILDREN = range(5).map(payloadOf);

/** One signal wakes all jobs, each of which has recorded a step with a result of `bytes`. */
const wakeAll = (bytes) => ({
  async given(app, size) {
    await app.work(async (_, ctx) => {
      await ctx.step('load', () => textOf(bytes));
      await ctx.waitForSignal('go', app.signal, { key: 'all' });
    });
    return app.addUntil('job.waiting', size);
  },
  call: ({ scheduler, signal, until }, _, size) =>
    Promise.all([until('job.succeeded', size), scheduler.signal(signal, {}, { key: 'all' })]),
});

/** Runs `size` jobs, whose handler gets the definition of a child job as its third argument. */
const parents = (handler) => ({
  async given(app) {
    const child = app.define('child');
    await app.work(({ n }) => n, child);
    await app.work((payload, ctx) => handler(payload, ctx, child));
  },
  call: (app, _, size) => app.addUntil('job.succeeded', size),
});

const dbosParents =
  (payloads) =>
  ({ define, runAll }, _, size) => {
    const child = define('child', ({ n }) => n);
    const parent = define('parent', async () => {
      const handles = [];
      for (const payload of payloads) handles.push(await child(payload));
      for (const handle of handles) await handle.getResult();
    });
    return runAll(size, parent);
  };

const bullmqParents = (payloads) => ({
  async given({ name, work, openFlows }) {
    await work(async ({ data }) => data.n, `${name}-child`);
    return { worker: await work((job) => job.getChildrenValues()), flows: await openFlows() };
  },
  call({ name, until }, { worker, flows }, size) {
    const children = payloads.map((data) => ({ name, queueName: `${name}-child`, data }));
    const trees = range(size).map((n) => ({ name, queueName: name, data: payloadOf(n), children }));
    return Promise.all([until(worker, 'completed', size), flows.addBulk(trees)]);
  },
});

/** One job calls `call(ctx, n, app)` for one number after the other. */
const inOneJob = (call, policy) => ({
  async given(app, size) {
    const job = app.define('calls', policy);
    await app.work(async (_, ctx) => {
      for (const n of range(size)) await call(ctx, n, app);
    }, job);
    return job;
  },
  call: (app, job) => app.addUntil('job.succeeded', 1, { job }),
});

const inOneWorkflow =
  (call) =>
  ({ DBOS, define, runAll }, _, size) =>
    runAll(
      1,
      define('calls', async () => {
        for (const n of range(size)) await call(DBOS, n);
      }),
    );

const callsInOneJob = (call, peers) => ({
  size: 100,
  unit: 'calls in one job',
  run: { ratchet: inOneJob(call), ...peers, plain: PLAIN.writeEach() },
});

/** Runs `size` jobs with the handler. */
const jobsWith = (handler, policy, options) => ({
  async given(app) {
    const job = app.define('many', policy);
    await app.handlers.register(job, (payload, ctx) => handler(ctx, app, payload), options);
    return job;
  },
  call: (app, job, size) => app.addUntil('job.succeeded', size, { job }),
});

/** Compares jobs that make one call with jobs that do not. */
const callInEachJob = (handler, policy, peers) => ({
  size: 200,
  unit: 'jobs with one call each',
  run: { ratchet: jobsWith(handler, policy), 'ratchet/no-call': jobsWith(() => {}, policy), ...peers },
});

const bullmqJobsWith = (handler) => ({
  given: ({ work }) => work(handler),
  call: ({ until, add }, worker, size) => Promise.all([until(worker, 'completed', size), add(size)]),
});

const RATE = { rateLimit: { max: 1_000_000, duration: '1s', cost: () => 10 } };

/** Each job waits for a signal with a key of its own. The signals are sent one after the other. */
const signalEach = (wait) => ({
  size: 100,
  unit: 'waiting jobs, each woken by its own signal',
  run: {
    ratchet: {
      async given(app, size) {
        await app.work(({ n }, ctx) => wait(ctx, app.signal.for(n)));
        await app.addUntil('job.waiting', size);
        return range(size);
      },
      call: (app, keys, size) =>
        Promise.all([
          app.until('job.succeeded', size),
          each((_, key) => app.scheduler.signal(app.signal, {}, { key }))(app, keys),
        ]),
    },
    dbos: {
      given: ({ DBOS, define, startAll }, size) =>
        startAll(
          size,
          define('waiter', () => DBOS.recv('go', 600)),
        ),
      async call({ DBOS }, handles) {
        for (const { workflowID } of handles) await DBOS.send(workflowID, {}, 'go');
        await Promise.all(handles.map((handle) => handle.getResult()));
      },
    },
    plain: PLAIN.writeEach(3),
  },
});

export const CONTEXT = {
  'scheduler.signal:wake-all': {
    size: 1000,
    unit: 'waiting jobs, each with a step result of 2 kB',
    goals: [{ figure: 'cpu', atMost: 1.3, of: 'ratchet/20-bytes' }],
    run: { ratchet: wakeAll(2000), 'ratchet/20-bytes': wakeAll(20) },
  },
  'ctx.all': {
    size: 100,
    unit: 'parents with 5 children each',
    goals: [{ figure: 'cpu', atMost: 0.25, of: 'dbos' }],
    run: {
      ratchet: parents(async (_, ctx, child) => void (await ctx.all('children', child, CHILDREN))),
      dbos: dbosParents(CHILDREN),
      bullmq: bullmqParents(CHILDREN),
      plain: PLAIN.writeEach(6),
    },
  },
  'ctx.call': {
    size: 100,
    unit: 'parents with one child each',
    run: {
      ratchet: parents((payload, ctx, child) => ctx.call('child', child, payload)),
      dbos: dbosParents([payloadOf(0)]),
      bullmq: bullmqParents([payloadOf(0)]),
      plain: PLAIN.writeEach(4),
    },
  },
  'ctx.all:wide': {
    size: 500,
    unit: 'children of one parent',
    run: {
      ratchet: {
        given: (app, size) =>
          parents(
            async (_, ctx, child) => void (await ctx.all('children', child, range(size).map(payloadOf))),
          ).given(app),
        call: (app) => app.addUntil('job.succeeded', 1),
      },
      'ratchet/no-parent': jobsWith((_ctx, _app, { n }) => n),
    },
  },
  'ctx.waitForSignal': {
    ...signalEach((ctx, signal) => ctx.waitForSignal('go', signal)),
    covers: ['scheduler.signal'],
  },
  'ctx.waitForAny': signalEach((ctx, go) => ctx.waitForAny('go', { go, late: ctx.timer('1d') })),
  'ctx.step': callsInOneJob((ctx, n) => ctx.step(`step ${n}`, () => n), {
    dbos: inOneWorkflow((DBOS, n) => DBOS.runStep(async () => n, { name: `step ${n}` })),
  }),
  'ctx.step:transactional': {
    ...callsInOneJob((ctx, n) => ctx.step(`step ${n}`, () => n, { transactional: true })),
    hasOwnPool: true,
  },
  'ctx.sleep': callsInOneJob((ctx, n) => ctx.sleep(`sleep ${n}`, '1ms'), {
    dbos: inOneWorkflow((DBOS) => DBOS.sleep(1)),
  }),
  'ctx.commit': callsInOneJob((ctx, n) => ctx.commit(`commit ${n}`)),
  'ctx.changed': callsInOneJob((ctx, n) => ctx.changed(`change ${n}`)),
  'ctx.enqueue': callsInOneJob((ctx, n, { job }) => ctx.enqueue(job, payloadOf(n))),
  'ctx.continue': {
    size: 100,
    unit: 'jobs in a chain',
    run: {
      ratchet: {
        given: (app, size) =>
          app.work(({ n }, ctx) => (n + 1 < size ? ctx.continue(payloadOf(n + 1)) : undefined)),
        call: (app, _, size) => Promise.all([app.until('job.succeeded', size), app.add(1)]),
      },
      plain: PLAIN.writeEach(3),
    },
  },
  'ctx.progress': callInEachJob(
    (ctx) => ctx.progress(50),
    {},
    { bullmq: bullmqJobsWith((job) => job.updateProgress(50)) },
  ),
  'ctx.emit': callInEachJob((ctx) => ctx.emit('A value.')),
  'ctx.logger': callInEachJob(
    (ctx) => ctx.logger.log('A line.'),
    { keepLogs: true },
    { bullmq: bullmqJobsWith((job) => job.log('A line.')) },
  ),
  'ctx.snooze': callInEachJob((ctx) => (ctx.execution === 1 ? ctx.snooze('1ms') : undefined)),
  'ctx.cancel': {
    size: 200,
    unit: 'jobs that cancel themselves',
    run: {
      ratchet: {
        given: (app) => app.work((_, ctx) => ctx.cancel('No longer needed.')),
        call: (app, _, size) => app.addUntil('job.canceled', size),
      },
      'ratchet/no-call': jobsWith(() => {}),
    },
  },
  'ctx.reportCost': { ...callInEachJob((ctx) => ctx.reportCost(5), RATE), covers: ['jobLimit.reportCost'] },
  'jobLimit.hold': callInEachJob((ctx) => ctx.limit(ctx.name).hold('1ms', { scope: 'key' }), {
    concurrency: { limit: 1, key: ({ n }) => n },
  }),
  'handlers.register:transactional': {
    size: 200,
    unit: 'jobs with a transactional handler',
    hasOwnPool: true,
    run: { ratchet: jobsWith(() => {}, {}, { transactional: true }), plain: PLAIN.writeEach(3) },
  },
};
