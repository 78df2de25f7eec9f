/** The methods of `JobScheduler` that read jobs. */
import { delayedJobs, eachFound } from './shapes.mjs';

export const JOB_READS = {
  'scheduler.get': {
    size: 300,
    unit: 'calls for delayed jobs',
    given: delayedJobs,
    goals: [{ figure: 'cpu', atMost: 1, of: 'pgboss' }],
    run: {
      ratchet: eachFound(({ scheduler }, id) => scheduler.get(id)),
      pgboss: eachFound(({ boss, name }, id) => boss.getJobById(name, id)),
      dbos: eachFound(({ DBOS }, id) => DBOS.getWorkflowStatus(id)),
      bullmq: eachFound(({ queue }, id) => queue.getJob(id)),
      agenda: eachFound(({ agenda }, id) => agenda.db.getJobById(id)),
    },
  },
};
