/** The methods of `JobScheduler` that read jobs. */
import {
  counted,
  delayedJobs,
  eachFound,
  failedJobs,
  PLAIN,
  range,
  repeated,
  REPEATS,
  succeededJobs,
  TENANTS,
} from './shapes.mjs';

const PAGE = 50;

const GET = {
  ratchet: eachFound(({ scheduler }, id) => scheduler.get(id)),
  pgboss: eachFound(({ boss, name }, id) => boss.getJobById(name, id)),
  dbos: eachFound(({ DBOS }, id) => DBOS.getWorkflowStatus(id)),
  bullmq: eachFound(({ queue }, id) => queue.getJob(id)),
};

async function threeSteps(step) {
  for (const n of range(3)) await step(`step ${n}`, async () => n);
}

/** Returns the row of a method that reads one job by its id. */
const byId = (given, call, peers) => ({
  size: 100,
  unit: 'calls',
  given,
  run: { ratchet: eachFound(call), ...peers, plain: PLAIN.readEach },
});

/** Returns the row of a method that looks at many jobs. */
const overJobs = (run) => ({ size: 1000, unit: `delayed jobs, ${REPEATS} calls`, given: delayedJobs, run });

export const JOB_READS = {
  'scheduler.get': {
    size: 300,
    unit: 'calls for delayed jobs',
    given: delayedJobs,
    goals: [{ figure: 'cpu', atMost: 1, of: 'pgboss' }],
    run: { ...GET, agenda: eachFound(({ agenda }, id) => agenda.db.getJobById(id)) },
  },
  'scheduler.get:ended': {
    size: 100,
    unit: 'calls for jobs that have succeeded',
    given: succeededJobs,
    run: { ...GET, plain: PLAIN.readEach },
  },
  'scheduler.get:tenant': {
    ...byId(
      (app, size) => app.addDelayed(size, { tenant: app.name }),
      ({ scheduler, name }, id) => scheduler.forTenant(name).get(id),
    ),
    moduleOptions: TENANTS,
  },
  'scheduler.executions': byId(failedJobs, ({ scheduler }, id) => scheduler.executions(id)),
  'scheduler.explain': byId(delayedJobs, ({ scheduler }, id) => scheduler.explain(id)),
  'scheduler.steps': byId(
    (app, size) =>
      app.addHandled('job.succeeded', size, (_, ctx) => threeSteps((name, run) => ctx.step(name, run))),
    ({ scheduler }, id) => scheduler.steps(id),
    {
      dbos: {
        given: ({ DBOS, define, runAll }, size) =>
          runAll(
            size,
            define('steps', () => threeSteps((name, run) => DBOS.runStep(run, { name }))),
          ),
        call: eachFound(({ DBOS }, id) => DBOS.listWorkflowSteps(id)),
      },
    },
  ),
  'scheduler.logs': byId(
    (app, size) =>
      app.addHandled('job.succeeded', size, (_, ctx) => ctx.logger.log('A line.'), {
        job: app.define('logged', { keepLogs: true }),
      }),
    ({ scheduler }, id) => scheduler.logs(id),
    {
      bullmq: {
        given: (app, size) => app.addHandled('completed', size, (job) => job.log('A line.')),
        call: eachFound(async ({ queue }, id) => (await queue.getJobLogs(id)).logs),
      },
    },
  ),
  'scheduler.find': overJobs({
    ratchet: repeated(
      async ({ scheduler, job }) =>
        (await scheduler.find({ name: job, status: 'pending' }, { limit: PAGE })).jobs,
    ),
    pgboss: repeated(({ boss, name }) => boss.findJobs(name, { queued: true, limit: PAGE })),
    dbos: repeated(({ DBOS }) => DBOS.listWorkflows({ status: 'DELAYED', limit: PAGE, sortDesc: true })),
    bullmq: repeated(({ queue }) => queue.getDelayed(0, PAGE - 1)),
    agenda: repeated(async ({ agenda, name }) => (await agenda.queryJobs({ name, limit: PAGE })).jobs),
  }),
  'scheduler.find:business-key': byId(
    async ({ scheduler, job, name }, size) => {
      const keys = range(size).map((n) => `${name}-${n}`);
      await scheduler.enqueueMany(
        job,
        keys.map((businessKey) => ({ payload: {}, options: { businessKey, delay: '1d' } })),
      );
      return keys;
    },
    async ({ scheduler }, businessKey) => (await scheduler.find({ businessKey })).jobs,
  ),
  'scheduler.findAll': {
    size: 1000,
    unit: 'delayed jobs in one call',
    given: delayedJobs,
    run: {
      ratchet: counted(
        async ({ scheduler, job }) => (await Array.fromAsync(scheduler.findAll({ name: job }))).length,
      ),
      pgboss: counted(async ({ boss, name }, _, limit) => (await boss.findJobs(name, { limit })).length),
      bullmq: counted(async ({ queue }) => (await queue.getDelayed()).length),
      agenda: counted(
        async ({ agenda, name }, _, limit) => (await agenda.queryJobs({ name, limit })).jobs.length,
      ),
    },
  },
  'scheduler.count': overJobs({
    ratchet: repeated(({ scheduler, job }) => scheduler.count({ name: job, status: 'pending' })),
    bullmq: repeated(({ queue }) => queue.getDelayedCount()),
    plain: PLAIN.countRepeatedly,
  }),
  'scheduler.diagnose': overJobs({
    ratchet: repeated(async ({ scheduler }) => ({ findings: await scheduler.diagnose() })),
    plain: PLAIN.countRepeatedly,
  }),
};
