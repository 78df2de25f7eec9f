/** The methods of `JobScheduler` that change jobs, by id and by filter. */
import { counted, DAY_MS, each, failedJobs, payloadOf, PLAIN, tomorrow } from './shapes.mjs';

const TENANTS = { context: { capture() {}, run: (_saved, _ctx, next) => next(), tenant: 'tenantId' } };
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
