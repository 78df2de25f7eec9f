/** The methods of `RatchetLimits`. The limit has a key for each job, and the name of its job. */
import { beside, each, eachFound, numbers, PLAIN, range, repeated, REPEATS } from './shapes.mjs';

const PAGE = 50;

const keyedJob = ({ define }, options) =>
  define('limited', { concurrency: { limit: 1, ordered: false, key: ({ n }) => n, ...options } });

/** Registers the limit, and gives each of `size` keys a job that waits behind a pause. */
async function busyKeys(app, size) {
  const job = keyedJob(app);
  await app.work(() => {}, job);
  await app.limits.pause(job.name);
  await app.add(size, { job });
  app.limit = job.name;
  return range(size);
}

async function blockedKeys(app, size) {
  const job = keyedJob(app, { ordered: true, onFailure: 'hold' });
  await app.work(() => Promise.reject(new Error('Failed on purpose.')), job);
  await app.addUntil('job.failed', size, { job });
  app.limit = job.name;
  return range(size);
}

const overKeys = (call, plain) => ({
  size: 200,
  unit: `keys with a job, ${REPEATS} calls`,
  given: busyKeys,
  run: { ratchet: repeated(call), plain },
});

const forEachKey = (unit, call, plain, peers) => ({
  size: 50,
  unit,
  given: busyKeys,
  run: { ratchet: each(call), ...peers, plain },
});
const withoutKeys = (call) => ({ given: numbers, call: each(call) });

export const LIMITS = {
  'limits.list': overKeys(({ limits }) => limits.list(), PLAIN.countRepeatedly),
  'limits.get': overKeys(({ limits, limit }) => limits.get(limit), PLAIN.countRepeatedly),
  'limits.keys': overKeys(({ limits, limit }) => limits.keys(limit, { limit: PAGE }), PLAIN.readPages(PAGE)),
  'limits.keys:one': {
    size: 50,
    unit: 'calls for one key',
    given: busyKeys,
    run: {
      ratchet: eachFound(({ limits, limit }, key) => limits.keys(limit, { key })),
      plain: PLAIN.readEach,
    },
  },
  'limits.pause': {
    ...forEachKey(
      'resumes, each followed by a pause',
      async ({ limits, limit }) => (await limits.resume(limit)) && limits.pause(limit),
      PLAIN.writeEach(2),
    ),
    // With jobs, a resume would also run them.
    given: beside(busyKeys, 0),
    covers: ['limits.resume'],
  },
  'limits.hold': forEachKey(
    'calls for one key',
    ({ limits, limit }, key) => limits.hold(limit, '1h', { key }),
    PLAIN.writeEach(),
  ),
  'limits.set': {
    ...forEachKey(
      'changes, each set and cleared',
      async ({ limits, limit }, n) =>
        (await limits.set(limit, { concurrency: n + 2 })) && limits.clear(limit),
      PLAIN.writeEach(2),
      {
        bullmq: withoutKeys(({ queue }, n) =>
          queue.setGlobalConcurrency(n + 2).then(() => queue.removeGlobalConcurrency()),
        ),
      },
    ),
    covers: ['limits.clear'],
  },
  'limits.unblock': {
    ...forEachKey('blocked keys', ({ limits, limit }, key) => limits.unblock(limit, key), PLAIN.writeEach()),
    given: blockedKeys,
  },
};
