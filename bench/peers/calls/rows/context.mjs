/** The methods of `JobContext`, and the signals that wake a job. These rows include the whole life of their jobs. */
import { textOf } from '../../numbers.mjs';
import { payloadOf, PLAIN, range } from './shapes.mjs';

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
};
