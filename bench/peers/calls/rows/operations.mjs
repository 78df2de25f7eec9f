/** The services with which an app operates its queue: lanes and buckets, nodes, statistics, locks and encryption keys. */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  counted,
  delayedJobs,
  each,
  eachFound,
  failedJobs,
  PLAIN,
  range,
  repeated,
  REPEATS,
  succeededJobs,
} from './shapes.mjs';

const PAGE = 50;
const TTL_MS = 600_000;
const POLL_MS = 10;

const overJobs = (given, call, plain, peers) => ({
  size: 1000,
  unit: `jobs, ${REPEATS} calls`,
  given,
  run: { ratchet: repeated(call), ...peers, plain },
});

/** Clears the cache before each call, because a cached answer would measure nothing. */
const uncached = (call) => (app) => {
  app.statistics.refresh();
  return call(app.statistics, app);
};

const calls = (size, unit, ratchet, plain, peers) => ({ size, unit, run: { ratchet, ...peers, plain } });

/** Registers a handler in each of `size` lanes, and returns the buckets of those lanes once they are open. */
async function bucketsOfLanes({ buckets, define, work, name }, size) {
  await Promise.all(range(size).map((n) => work(() => {}, define(`job-${n}`, { lane: `${name}-${n}` }))));
  for (; ; await sleep(POLL_MS)) {
    const open = (await buckets.list()).filter(({ lane }) => lane.startsWith(name));
    if (open.length >= size) return open;
  }
}

async function nodeIds({ monitor }, size) {
  const [{ id }] = await monitor.nodes();
  return range(size).map(() => id);
}

const lockOf = ({ name }, n) => [`${name}-${n}`, 'owner'];
const acquire = each(async (app, n) => (await app.locks.acquire(...lockOf(app, n), TTL_MS)).acquired);
async function heldLocks(app, size) {
  await acquire(app, range(size));
  return range(size);
}

export const OPERATIONS = {
  'buckets.list': calls(
    100,
    'calls',
    eachFound(({ buckets }) => buckets.list()),
    PLAIN.readEach,
  ),
  'buckets.lanes': overJobs(delayedJobs, ({ buckets }) => buckets.lanes(), PLAIN.countRepeatedly),
  'buckets.pauseLane': {
    ...calls(
      50,
      'pauses, each followed by a resume',
      each(async ({ buckets }) => (await buckets.pauseLane('default')) && buckets.resumeLane('default')),
      PLAIN.writeEach(2),
      {
        pgboss: each(({ boss, name }) => boss.pauseQueue(name).then(() => boss.resumeQueue(name))),
        bullmq: each(({ queue }) => queue.pause().then(() => queue.resume())),
      },
    ),
    covers: ['buckets.resumeLane'],
  },
  'buckets.drainLane': {
    ...calls(
      10,
      'lanes',
      each(({ buckets }, { lane }) => buckets.drainLane(lane)),
      PLAIN.writeEach(2),
    ),
    given: bucketsOfLanes,
  },
  'buckets.drainBucket': {
    ...calls(
      10,
      'buckets',
      each(({ buckets }, { id }) => buckets.drainBucket(id)),
      PLAIN.writeEach(2),
    ),
    given: bucketsOfLanes,
  },
  'buckets.drainNode': {
    ...calls(
      20,
      'drains, each followed by an undrain',
      each(({ buckets }, id) => buckets.drainNode(id).then(() => buckets.undrainNode(id))),
      PLAIN.writeEach(2),
    ),
    given: nodeIds,
    covers: ['buckets.undrainNode'],
  },
  'buckets.moveLane': {
    ...calls(
      1000,
      'jobs in one call',
      counted(({ buckets, name }) => buckets.moveLane(name, `${name}-new`)),
      PLAIN.updateAll,
    ),
    given: (app, size) => app.addDelayed(size, { lane: app.name }),
  },
  'monitor.nodes': calls(
    100,
    'calls',
    eachFound(({ monitor }) => monitor.nodes()),
    PLAIN.readEach,
    {
      pgboss: each(({ boss }) => boss.getInstances()),
    },
  ),
  'statistics.backlog': overJobs(
    delayedJobs,
    uncached((statistics) => statistics.backlog()),
    PLAIN.countRepeatedly,
    {
      bullmq: repeated(({ queue }) => queue.getJobCounts()),
      agenda: repeated(({ agenda }) => agenda.getJobsOverview()),
    },
  ),
  'statistics.series': overJobs(
    succeededJobs,
    uncached((statistics) => statistics.series()),
    PLAIN.countRepeatedly,
  ),
  'statistics.deadLetter': overJobs(
    failedJobs,
    uncached((statistics) => statistics.deadLetter()),
    PLAIN.countRepeatedly,
  ),
  'statistics.search': overJobs(
    succeededJobs,
    uncached((statistics, { job }) => statistics.search({ name: job }, { limit: PAGE })),
    PLAIN.readPages(PAGE),
  ),
  'statistics.count': overJobs(
    succeededJobs,
    uncached((statistics, { job }) => statistics.count({ name: job })),
    PLAIN.countRepeatedly,
  ),
  'locks.acquire': calls(100, 'calls', acquire, PLAIN.insertEach),
  'locks.renew': {
    ...calls(
      100,
      'calls',
      each((app, n) => app.locks.renew(...lockOf(app, n), TTL_MS)),
      PLAIN.writeEach(),
    ),
    given: heldLocks,
  },
  'locks.release': {
    ...calls(
      100,
      'calls',
      each((app, n) => app.locks.release(...lockOf(app, n))),
      PLAIN.writeEach(),
    ),
    given: heldLocks,
  },
  'encryption.rotateKey': {
    ...calls(
      10,
      'calls',
      each(({ encryption }) => encryption.rotateKey()),
      PLAIN.writeEach(2),
    ),
    moduleOptions: { encryption: { keys: { bench: randomBytes(32) } } },
  },
};
