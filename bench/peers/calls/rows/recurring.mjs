/** The methods of `RecurringScheduler`. */
import {
  counted,
  each,
  eachFound,
  mapEntries,
  payloadOf,
  PLAIN,
  range,
  repeated,
  REPEATS,
} from './shapes.mjs';

/** Once a year, so that no schedule becomes due during a run. */
const CRON = '0 3 1 1 *';
const idOf = ({ name }, n) => `${name}-${n}`;

const OTHER_CRON = '0 4 1 1 *';
const PAGE = 50;

const CREATE = {
  ratchet: (app, n, options) =>
    app.recurring.create({
      id: idOf(app, n),
      expression: CRON,
      job: app.job,
      payload: payloadOf(n),
      ...options,
    }),
  pgboss: (app, n, { cron = CRON } = {}) =>
    app.boss.schedule(app.name, cron, payloadOf(n), { key: idOf(app, n) }),
  dbos: (app, n) =>
    app.DBOS.createSchedule({
      scheduleName: idOf(app, n),
      workflowFn: app.scheduled,
      schedule: CRON,
      context: payloadOf(n),
    }),
  bullmq: (app, n, { cron = CRON } = {}) =>
    app.queue.upsertJobScheduler(idOf(app, n), { pattern: cron }, { data: payloadOf(n) }),
  agenda: (app, n, { cron = CRON } = {}) => app.agenda.every(cron, idOf(app, n), payloadOf(n)),
};

/** Creates schedules, and returns their numbers. `optionsOf` adds to the options of Ratchet's schedules. */
const schedules = (optionsOf) => async (app, size) => {
  const create = CREATE[app.settings.system];
  for (let from = 0; from < size; from += PAGE)
    await Promise.all(
      range(Math.min(PAGE, size - from)).map((n) => create(app, from + n, optionsOf?.(app, from + n))),
    );
  return range(size);
};

/** Returns the row of a method that is called for one schedule after the other, with its id and its number. */
const byId = (calls, plain = PLAIN.writeEach(), given = schedules()) => ({
  size: 100,
  unit: 'calls',
  given,
  run: { ...mapEntries(calls, (call) => each((app, n) => call(app, idOf(app, n), n))), plain },
});

export const RECURRING = {
  'recurring.create': {
    size: 1000,
    unit: 'schedules',
    goals: [{ figure: 'cpu', atMost: 1, of: 'pgboss' }],
    run: mapEntries(CREATE, each),
  },
  'recurring.create:replace': byId({
    ...mapEntries(CREATE, (create) => (app, _, n) => create(app, n)),
    ratchet: (app, _, n) => CREATE.ratchet(app, n, { ifExists: 'replace' }),
    dbos: ({ DBOS, scheduled }, id, n) =>
      DBOS.applySchedules([
        { scheduleName: id, workflowFn: scheduled, schedule: CRON, context: payloadOf(n) },
      ]),
  }),
  'recurring.update': byId({
    ...mapEntries(CREATE, (create) => (app, _, n) => create(app, n, { cron: OTHER_CRON })),
    ratchet: ({ recurring }, id) => recurring.update(id, { expression: OTHER_CRON }),
    dbos: ({ DBOS }, id) => DBOS.updateSchedule(id, { schedule: OTHER_CRON }),
  }),
  'recurring.pause': {
    ...byId(
      {
        ratchet: async ({ recurring }, id) => (await recurring.pause(id)) && recurring.resume(id),
        dbos: ({ DBOS }, id) => DBOS.pauseSchedule(id).then(() => DBOS.resumeSchedule(id)),
        agenda: async ({ agenda }, name) => (await agenda.disable({ name })) && agenda.enable({ name }),
      },
      PLAIN.writeEach(2),
    ),
    unit: 'schedules, each paused and resumed',
    covers: ['recurring.resume'],
  },
  'recurring.trigger': byId({ ratchet: ({ recurring }, id) => recurring.trigger(id) }),
  'recurring.delete': byId({
    ratchet: ({ recurring }, id) => recurring.delete(id),
    pgboss: ({ boss, name }, id) => boss.unschedule(name, id),
    dbos: ({ DBOS }, id) => DBOS.deleteSchedule(id),
    bullmq: ({ queue }, id) => queue.removeJobScheduler(id),
    agenda: ({ agenda }, name) => agenda.cancel({ name }),
  }),
  'recurring.cancelRecurringJobByBusinessKey': byId(
    { ratchet: ({ recurring }, id) => recurring.cancelRecurringJobByBusinessKey(id) },
    PLAIN.writeEach(),
    schedules((app, n) => ({ businessKey: idOf(app, n) })),
  ),
  'recurring.cancelRecurringJobsByTag': {
    size: 100,
    unit: 'schedules in one call',
    given: schedules(({ name }) => ({ tags: [name] })),
    run: {
      ratchet: counted(({ recurring, name }) => recurring.cancelRecurringJobsByTag(name)),
      plain: PLAIN.updateAll,
    },
  },
  'recurring.get': byId(
    {
      ratchet: async ({ recurring }, id) => (await recurring.get(id)).id,
      pgboss: ({ boss, name }, id) => boss.getSchedule(name, id),
      dbos: ({ DBOS }, id) => DBOS.getSchedule(id),
      bullmq: async ({ queue }, id) => (await queue.getJobScheduler(id)).key,
    },
    PLAIN.readEach,
  ),
  'recurring.preview': {
    size: 100,
    unit: 'calls',
    run: { ratchet: eachFound(({ recurring }) => recurring.preview('0 3 * * *')), plain: PLAIN.readEach },
  },
  'recurring.occurrences': {
    size: 100,
    unit: 'calls',
    async given(app, size) {
      await schedules()(app, size);
      await Promise.all(range(size).map((n) => app.recurring.trigger(idOf(app, n))));
      return range(size);
    },
    run: { ratchet: eachFound((app, n) => app.recurring.occurrences(idOf(app, n))), plain: PLAIN.readEach },
  },
  'recurring.list': {
    size: 100,
    unit: `schedules, ${REPEATS} calls for a page`,
    given: schedules(),
    run: {
      ratchet: repeated(({ recurring }) => recurring.list({ limit: PAGE })),
      pgboss: repeated(({ boss, name }) => boss.getSchedules(name, undefined, { limit: PAGE })),
      bullmq: repeated(({ queue }) => queue.getJobSchedulers(0, PAGE - 1)),
      plain: PLAIN.readPages(PAGE),
    },
  },
  'recurring.listAll': {
    size: 100,
    unit: `schedules, ${REPEATS} calls`,
    given: schedules(),
    run: {
      ratchet: repeated(({ recurring }) => Array.fromAsync(recurring.listAll())),
      dbos: repeated(({ DBOS }) => DBOS.listSchedules()),
      agenda: repeated(async ({ agenda }, _, size) => (await agenda.queryJobs({ limit: 2 * size })).jobs),
    },
  },
};
