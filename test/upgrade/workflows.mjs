/**
 * The jobs with steps that are under way in the fixtures. fill.mjs starts them on the last release, and workflow-cases.ts finishes them
 * with the same handlers on today's code. The records in the fixtures must still fit, so add workflows and do not change the existing ones.
 *
 * Every call of a step or a compensation is noted in the app's database, which is part of the fixture.
 */
const LANE = 'workflows';
/** A fixture is loaded as if it was made one to two hours ago, so `SOON` has passed by then and `LATE` has not. */
const SOON = '30m';
const LATE = '20d';
const RETRY_SOON = { backoff: { type: 'fixed', delay: SOON, jitter: 0 } };
/** Each of these gives an idempotency key that `fetch` accepts as a header. */
const STEP_NAMES = ['charge', 'charge:1', 'charge card #2 (50%)', 'charge café'];

/**
 * @param ratchet - the library of either release.
 * @param database - see app-database.mjs.
 * @param release - `old` or `new`. Services are down, or hang, only for the old release.
 */
export function defineWorkflows(ratchet, database, release) {
  const { defineJob, defineSignal, Job, UnrecoverableError } = ratchet;
  const isOld = release === 'old';
  const Workflow = defineJob('upgrade.workflow', { lane: LANE });
  const Ordered = defineJob('upgrade.ordered', {
    lane: LANE,
    concurrency: { limit: 1, key: ({ queue }) => queue },
  });
  const Go = defineSignal('upgrade.go');

  const permanentError = (message) => withPlainStack(new UnrecoverableError(message));
  const TROUBLES = {
    down: () => Promise.reject(withPlainStack(new Error('the service is down'))),
    refuses: () => Promise.reject(permanentError('the service refuses')),
    hangs: () => new Promise(() => {}),
  };

  async function call(ctx, name, { idempotencyKey, transaction }, trouble) {
    await database.addCall({ job: ctx.jobId, name, key: idempotencyKey, release }, transaction);
    if (isOld) await TROUBLES[trouble]?.();
    return `${release} ${name}`;
  }

  const hasCalled = async (id, ...names) =>
    (await database.calls()).some(({ job, name }) => job === id && names.includes(name));

  const step = (ctx, name, { trouble, ...options } = {}) =>
    ctx.step(name, (context) => call(ctx, name, context, trouble), options);
  /** The name of the compensation's call shows which result it was given. */
  const undoable = (ctx, name, { undoTrouble, ...options } = {}) =>
    step(ctx, name, {
      ...options,
      compensate: (result, context) => call(ctx, `undo ${result}`, context, undoTrouble),
    });
  const failsAfterThreeSteps = (options) => async (ctx) => {
    await undoable(ctx, 'a', { transactional: true });
    await undoable(ctx, 'b', options);
    await undoable(ctx, 'c');
    throw permanentError('out of stock');
  };

  const workflows = {
    sleep: async (ctx) => [
      await step(ctx, 'a', { transactional: true }),
      await ctx.changed('a change'),
      await ctx.sleep('nap', SOON).then(() => step(ctx, 'b')),
    ],
    async 'long sleep'(ctx) {
      await undoable(ctx, 'a');
      await ctx.commit('a stays');
      await undoable(ctx, 'b');
      await undoable(ctx, 'c', { transactional: true });
      await ctx.sleep('nap', LATE);
    },
    async signals(ctx) {
      const payloads = [];
      for (const index of [1, 2, 3, 4])
        payloads.push(await ctx.waitForSignal(`signal ${index}`, Go.for('signals')));
      return payloads;
    },
    async 'early signal'(ctx) {
      await ctx.sleep('nap', SOON);
      return ctx.waitForSignal('go', Go.for('early signal'));
    },
    'signal or timer': (ctx) =>
      ctx.waitForAny('either', { go: Go.for('signal or timer'), late: ctx.timer(LATE) }),
    'timer or signal': (ctx) => ctx.waitForAny('either', { go: Go.for('nobody'), late: ctx.timer(SOON) }),
    'long retry': (ctx) =>
      Promise.all(STEP_NAMES.map((name) => step(ctx, name, { ...RETRY_SOON, trouble: 'down' }))),
    'cut off': async (ctx) => [await step(ctx, 'a'), await undoable(ctx, 'b', { trouble: 'hangs' })],
    async parallel(ctx) {
      // The steps end in another order than they are called in.
      const b = Promise.resolve().then(() => step(ctx, 'b'));
      const results = await Promise.all([
        ctx.step('a', (context) => b.then(() => call(ctx, 'a', context))),
        b,
        step(ctx, 'c', { trouble: 'refuses' }).catch((error) => error.name),
      ]);
      const branches = await Promise.all([
        ctx.sleep('nap', SOON).then(() => step(ctx, 'd')),
        step(ctx, 'e').then(() => ctx.waitForSignal('go', Go.for('parallel'))),
      ]);
      return [...results, ...branches];
    },
    'undo cut off': failsAfterThreeSteps({ undoTrouble: 'hangs' }),
    'undo at a retry': failsAfterThreeSteps({ ...RETRY_SOON, undoTrouble: 'down' }),
    'undo failed': failsAfterThreeSteps({ undoTrouble: 'refuses' }),
    async undone(ctx) {
      const a = await undoable(ctx, 'a');
      if (isOld) throw permanentError('out of stock');
      return a;
    },
    async redriven(ctx) {
      const a = await undoable(ctx, 'a');
      if (!(await hasCalled(ctx.jobId, 'undo old a'))) throw permanentError('out of stock');
      return [a, await step(ctx, 'b', { ...RETRY_SOON, trouble: 'down' }), await step(ctx, 'c')];
    },
    async batch(ctx) {
      const children = ['quick', 'sleep', 'cut off'].map((workflow) => ({ workflow }));
      const results = [];
      for await (const { result } of await ctx.all('children', Workflow, children)) results.push(result);
      return results;
    },
    async 'canceled batch'(ctx) {
      await undoable(ctx, 'a');
      await ctx.all('children', Workflow, [{ workflow: 'long sleep' }]);
    },
    quick: (ctx) => step(ctx, 'a'),
    async gate(ctx) {
      await step(ctx, 'a');
      await ctx.waitForSignal('go', Go.for('gate'));
      return step(ctx, 'b');
    },
  };

  class Handlers {}
  for (const definition of [Workflow, Ordered]) {
    const value = ({ workflow }, ctx) => workflows[workflow](ctx);
    Object.defineProperty(Handlers.prototype, definition.name, { value });
    Job(definition)(Handlers.prototype, definition.name, { value });
  }

  /** Brings every workflow to the place where the fixture has it. `until` waits for a function to return a truthy value. */
  async function start(scheduler, until) {
    const ids = {};
    for (const workflow of Object.keys(workflows).filter((name) => !['quick', 'gate'].includes(name)))
      ids[workflow] = (await scheduler.enqueue(Workflow, { workflow }, { tags: [workflow] })).id;
    for (const [queue, head] of Object.entries({ 'behind a signal': 'gate', 'behind a sleep': 'sleep' }))
      for (const workflow of [head, 'quick', 'quick'])
        await scheduler.enqueue(Ordered, { workflow, queue }, { tags: [queue] });
    const payloads = [{ workflow: 'quick' }, { workflow: 'sleep' }];
    await scheduler.enqueueBatch(Workflow, payloads);
    for (const id of [1, 2]) await scheduler.signal(Go, `old ${id}`, { key: 'signals', id });
    await scheduler.signal(Go, 'old', { key: 'early signal' });

    await until(async () => (await scheduler.get(ids.redriven)).status === 'failed');
    await scheduler.redrive(ids.redriven);
    await until(async () => (await scheduler.steps(ids.signals)).some(({ name }) => name === 'signal 3'));
    // Three calls hang: in "cut off", in the batch's child of that name, and in "undo cut off".
    await until(async () => {
      const { jobs } = await scheduler.find({ lane: LANE, status: ['pending', 'running'] });
      const hanging = await Promise.all(jobs.map(({ id }) => hasCalled(id, 'b', 'undo old b')));
      return jobs.length === 3 && hanging.every(Boolean);
    });
  }

  return { Handlers, Go, start, lanes: { [LANE]: { concurrency: 10 } } };
}

/** A real stack would put the paths of this machine into the fixture. */
export function withPlainStack(error) {
  error.stack = `${error.name}: ${error.message}\n    at Handlers (app.js:1:1)`;
  return error;
}
