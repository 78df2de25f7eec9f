/** The methods of `JobScheduler` that change jobs, by id and by filter. */
import {
  counted,
  DAY_MS,
  each,
  failedJobs,
  payloadOf,
  delayedJobs,
  PLAIN,
  eachFound,
  TENANTS,
  tomorrow,
} from './shapes.mjs';

const FEW_STATEMENTS = [{ figure: 'statements', atMost: 0.05, isForEach: true }];

/** Adds parents that have failed because their one child has failed. */
async function failedParents(app, size, options) {
  const child = app.define('child');
  const { unregister } = await app.work(() => Promise.reject(new Error('Failed on purpose.')), child);
  const ids = await app.addHandled(
    'job.failed',
    size,
    (payload, ctx) => ctx.call('child', child, payload),
    options,
  );
  await unregister();
  return ids;
}

const redriveAll = counted(async ({ scheduler, job }) => (await scheduler.redrive({ name: job })).changed);
const previewRedrive = counted(
  async ({ scheduler, job }) => (await scheduler.redrive({ name: job }, { preview: true })).matched,
);

async function pausedJobs(app, size) {
  const ids = await app.addDelayed(size);
  await app.scheduler.pause({ name: app.job });
  return ids;
}

/** Adds jobs that have recorded a step with a compensation, and now wait. */
async function waitingJobs(app, size) {
  return app.addHandled('job.waiting', size, async (_, ctx) => {
    await ctx.step('reserve', () => 1, { compensate() {} });
    await ctx.sleep('wait', '1d');
  });
}

const inTwoDays = () => new Date(Date.now() + 2 * DAY_MS);

/** Returns the row of an action that is called for one id after the other. */
const byId = (action, given, parameters, peers) => ({
  size: 100,
  unit: 'calls by id',
  given,
  run: {
    ratchet: each(({ scheduler }, id) => scheduler[action](id, ...parameters)),
    ...peers,
    plain: PLAIN.writeEach(),
  },
});

/** Returns the row of an action that is called once, with a filter. A peer that has no filters gets the ids. */
const byFilter = (action, given, parameters, peers) => ({
  size: 500,
  unit: 'jobs in one call',
  given,
  run: {
    ratchet: counted(
      async ({ scheduler, job }) => (await scheduler[action]({ name: job }, ...parameters)).changed,
    ),
    ...peers,
    plain: PLAIN.updateAll,
  },
});

const removeTenant = (unit, given) => ({
  size: 500,
  unit,
  moduleOptions: TENANTS,
  given: (app, size) => given(app, size, { tenant: app.name }),
  // The last call also cleans a dozen other tables, whatever the size is.
  goals: [{ figure: 'statements', atMost: 0.1, isForEach: true }],
  run: {
    async ratchet({ scheduler, name }) {
      while ((await scheduler.removeTenant(name)).left > 0);
    },
    plain: PLAIN.updateAll,
  },
});

export const JOB_ACTIONS = {
  'scheduler.cancel': {
    size: 300,
    unit: 'jobs, each enqueued and canceled',
    goals: [{ figure: 'cpu', atMost: 1, of: 'pgboss' }],
    run: {
      ratchet: each(async ({ scheduler, job }, n) =>
        scheduler.cancel((await scheduler.enqueue(job, payloadOf(n), { delay: '1d' })).id),
      ),
      pgboss: each(async ({ boss, name }, n) =>
        boss.cancel(name, await boss.send(name, payloadOf(n), { startAfter: tomorrow() })),
      ),
      dbos: each(async ({ DBOS, startDelayed }, n) =>
        DBOS.cancelWorkflow((await startDelayed(payloadOf(n))).workflowID),
      ),
      bullmq: each(async ({ queue, name }, n) =>
        (await queue.add(name, payloadOf(n), { delay: DAY_MS })).remove(),
      ),
      agenda: each(async ({ agenda, name }, n) =>
        (await agenda.schedule(tomorrow(), name, payloadOf(n))).remove(),
      ),
    },
  },
  'scheduler.cancel:filter': byFilter('cancel', delayedJobs, [], {
    pgboss: counted(async ({ boss, name }, ids) => (await boss.cancel(name, ids)).affected),
    dbos: ({ DBOS }, ids) => DBOS.cancelWorkflows(ids),
    graphile: counted(async ({ utils }, ids) => (await utils.permanentlyFailJobs(ids)).length),
    agenda: counted(({ agenda, name }) => agenda.cancel({ name })),
  }),
  'scheduler.cancel:waiting': byFilter('cancel', waitingJobs, []),
  'scheduler.abandon': byId('abandon', waitingJobs, []),
  'scheduler.abandon:filter': byFilter('abandon', waitingJobs, []),
  'scheduler.pause': byId('pause', delayedJobs, [], {
    agenda: each(({ agenda }, id) => agenda.disable({ id })),
  }),
  'scheduler.pause:filter': byFilter('pause', delayedJobs, [], {
    agenda: counted(({ agenda, name }) => agenda.disable({ name })),
  }),
  'scheduler.resume': byId('resume', pausedJobs, []),
  'scheduler.resume:filter': byFilter('resume', pausedJobs, []),
  'scheduler.reschedule': byId('reschedule', delayedJobs, ['2d'], {
    pgboss: each(({ boss, name }, id) => boss.update(name, undefined, { id, startAfter: inTwoDays() })),
    dbos: each(({ DBOS }, id) => DBOS.setWorkflowDelay(id, { delayUntilEpochMS: inTwoDays().getTime() })),
    graphile: eachFound(({ utils }, id) => utils.rescheduleJobs([id], { runAt: inTwoDays() })),
  }),
  'scheduler.reschedule:filter': byFilter('reschedule', delayedJobs, ['2d'], {
    graphile: counted(
      async ({ utils }, ids) => (await utils.rescheduleJobs(ids, { runAt: inTwoDays() })).length,
    ),
  }),
  'scheduler.move': byId('move', delayedJobs, [{ priority: 'high' }], {
    pgboss: each(({ boss, name }, id) => boss.update(name, undefined, { id, priority: 1 })),
    dbos: each(({ DBOS }, id) => DBOS.setWorkflowPriority(id, 1)),
    graphile: eachFound(({ utils }, id) => utils.rescheduleJobs([id], { priority: 1 })),
  }),
  'scheduler.move:filter': byFilter('move', delayedJobs, [{ priority: 'high' }], {
    graphile: counted(async ({ utils }, ids) => (await utils.rescheduleJobs(ids, { priority: 1 })).length),
  }),
  'scheduler.discard': byId('discard', failedJobs, [], {
    pgboss: each(({ boss, name }, id) => boss.deleteJob(name, id)),
    bullmq: each(({ queue }, id) => queue.remove(id)),
  }),
  'scheduler.discard:filter': byFilter('discard', failedJobs, [], {
    pgboss: counted(async ({ boss, name }, ids) => (await boss.deleteJob(name, ids)).affected),
    bullmq: counted(async ({ queue }) => (await queue.clean(0, 0, 'failed')).length),
  }),
  'scheduler.redrive': byId('redrive', failedJobs, [], {
    pgboss: each(({ boss, name }, id) => boss.retry(name, id)),
    bullmq: each(async ({ queue }, id) => (await queue.getJob(id)).retry()),
  }),
  'scheduler.redrive:filter': {
    size: 500,
    unit: 'failed jobs',
    given: failedJobs,
    goals: FEW_STATEMENTS,
    run: {
      ratchet: redriveAll,
      pgboss: counted(async ({ boss, name }, ids) => (await boss.retry(name, ids)).affected),
      bullmq: ({ queue }) => queue.retryJobs(),
      plain: PLAIN.updateAll,
    },
  },
  'scheduler.redrive:preview': {
    size: 500,
    unit: 'failed jobs',
    given: failedJobs,
    goals: FEW_STATEMENTS,
    run: { ratchet: previewRedrive, plain: PLAIN.readAll },
  },
  'scheduler.redrive:parents': {
    size: 500,
    unit: 'failed parents, each with a failed child',
    given: failedParents,
    goals: FEW_STATEMENTS,
    run: { ratchet: redriveAll, plain: PLAIN.updateAll },
  },
  'scheduler.redrive:preview-parents': {
    size: 500,
    unit: 'failed parents, each with a failed child',
    given: failedParents,
    goals: FEW_STATEMENTS,
    run: { ratchet: previewRedrive, plain: PLAIN.readAll },
  },
  'scheduler.removeTenant': removeTenant('failed jobs', (app, size, options) => app.addFailed(size, options)),
  'scheduler.removeTenant:parents': removeTenant('failed parents, each with a failed child', failedParents),
};
