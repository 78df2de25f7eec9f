/** The start of the app and of the command, and an app that has nothing to do. The bytes of a new process are not counted. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { beside, delayedJobs, each, numbers, PLAIN, range } from './shapes.mjs';

/** Leaves the lanes time to open. */
const SETTLE_MS = 3000;

const runNode = (parameters, env) =>
  promisify(execFile)(process.execPath, parameters, { env: { ...process.env, ...env } });

const idle = (lanes) => ({
  async given({ define, work }) {
    const laneOf = (n) => (n % lanes === 0 ? 'default' : `lane-${n % lanes}`);
    await Promise.all(range(300).map((n) => work(() => {}, define(`job-${n}`, { lane: laneOf(n) }))));
    await sleep(SETTLE_MS);
  },
  call: (_app, _items, seconds) => sleep(seconds * 1000),
});

const START_ONCE = join(import.meta.dirname, '../start-once.mjs');
const startProcess = each(({ settings }) => runNode([START_ONCE, JSON.stringify(settings)]));

/** Compares a command with a process that only loads the driver and connects. */
const command = (parameters) => ({
  size: 2,
  unit: 'runs beside 1 000 delayed jobs',
  isClient: true,
  skipsWarmUp: true,
  given: beside(delayedJobs, 1000),
  run: {
    ratchet: each(({ bin, settings }) => runNode([bin, ...parameters], { DATABASE_URL: settings.url })),
    plain: { given: numbers, call: startProcess },
  },
});

const jobsOf = ({ define }, size) => range(size).map((n) => define(`job-${n}`));
async function registeredJobs(app, size) {
  const jobs = jobsOf(app, size);
  await Promise.all(jobs.map((job) => app.work(() => {}, job)));
  return jobs;
}
const forEachHandler = (given, call) => ({
  size: 100,
  unit: 'calls',
  given,
  run: { ratchet: each(call), plain: PLAIN.writeEach() },
});

export const LIFECYCLE = {
  'app.start': {
    size: 2,
    unit: 'processes that load the library, start on a migrated database, and stop',
    skipsWarmUp: true,
    covers: ['runtime.start', 'runtime.drain', 'runtime.close'],
    run: {
      ratchet: startProcess,
      pgboss: startProcess,
      dbos: startProcess,
      graphile: startProcess,
      agenda: startProcess,
    },
  },
  'handlers.register': forEachHandler(jobsOf, ({ work }, job) => work(() => {}, job)),
  'handlers.registerFailureHandler': forEachHandler(registeredJobs, ({ handlers }, job) =>
    handlers.registerFailureHandler(job, () => {}),
  ),
  'handlers.unregister': forEachHandler(registeredJobs, ({ handlers }, job) => handlers.unregister(job)),
  'app.idle:first-seconds': {
    size: 3,
    unit: 'seconds with 300 handlers in 30 lanes, while the polls still slow down',
    skipsWarmUp: true,
    rankBy: 'statements',
    run: { ratchet: idle(30), 'ratchet/one-lane': idle(1) },
  },
  'app.idle': {
    size: 10,
    unit: 'seconds with 300 handlers in 30 lanes',
    // These options lead at once to the polls every 10 s that an app with the defaults reaches after half a minute.
    moduleOptions: { poll: { burst: '50ms', min: '10s' } },
    skipsWarmUp: true,
    rankBy: 'statements',
    goals: [{ figure: 'statements', atMost: 2, of: 'ratchet/one-lane' }],
    run: { ratchet: idle(30), 'ratchet/one-lane': idle(1) },
  },
  'command.help': {
    size: 3,
    unit: 'runs',
    isClient: true,
    goals: [{ figure: 'nodeCpu', atMost: 200, isForEach: true }],
    run: { ratchet: each(({ bin }) => runNode([bin, '--help'])), plain: each(() => runNode(['--eval', ''])) },
  },
  'command.status': command(['status']),
  'command.jobs': command(['jobs']),
};
