/** The methods of `RecurringScheduler`. */
import { each, payloadOf } from './shapes.mjs';

/** Once a year, so that no schedule becomes due during a run. */
const CRON = '0 3 1 1 *';
const idOf = ({ name }, n) => `${name}-${n}`;

const CREATE = {
  ratchet: (app, n) =>
    app.recurring.create({ id: idOf(app, n), expression: CRON, job: app.job, payload: payloadOf(n) }),
  pgboss: (app, n) => app.boss.schedule(app.name, CRON, payloadOf(n), { key: idOf(app, n) }),
  bullmq: (app, n) => app.queue.upsertJobScheduler(idOf(app, n), { pattern: CRON }, { data: payloadOf(n) }),
  agenda: (app, n) => app.agenda.every(CRON, idOf(app, n), payloadOf(n)),
};

export const RECURRING = {
  'recurring.create': {
    size: 1000,
    unit: 'schedules',
    goals: [{ figure: 'cpu', atMost: 1, of: 'pgboss' }],
    run: Object.fromEntries(Object.entries(CREATE).map(([system, create]) => [system, each(create)])),
  },
};
