/** Workers drain a backlog of jobs that do nothing, so that the figures show the cost of the queue alone. */
import { median, now } from '../numbers.mjs';
import { drain, timedDrains, timeWorkers } from './backlog.mjs';

const MILLION = 1_000_000;
const PG_BOSS = ['pgboss-fetch', 'pgboss-worker'];
const GRAPHILE = ['graphile-batched', 'graphile-2000'];
const BATCHING = [...GRAPHILE, 'pgboss-fetch'];
/** graphile-worker keeps no history, so the like-for-like entry is Ratchet with `history: 'drop'`. */
const WITHOUT_HISTORY = { subject: 'ratchet-drop', figure: 'rate', atLeast: 1, of: GRAPHILE };

/**
 * Until a process has run about this many jobs, V8 is still compiling, and a job costs the process up to four times the
 * usual CPU time. Eight processes need eight times as many jobs as a single process to get past that.
 */
const JOBS_UNTIL_COMPILED = 30_000;

export const MANY_PROCESSES = {
  processes8: {
    title: '8 processes on one backlog, all together',
    // BullMQ is left out, because it reaches only a fraction of these rates and takes long to fill.
    entries: ['ratchet', 'ratchet/alone', 'ratchet-drop', ...BATCHING],
    processes: (variant) => (variant === 'alone' ? 1 : 8),
    ...timedDrains({ seconds: 6, warmUpJobsPerProcess: JOBS_UNTIL_COMPILED }),
    goals: [
      { figure: 'rate', atLeast: 0.9, of: ['ratchet/alone'] },
      { figure: 'rate', atLeast: 1, of: ['pgboss-fetch'] },
    ],
  },
};

const drainWith = (slots) => ({
  title: `drain no-op jobs, ${slots} slots`,
  entries: [
    'ratchet',
    'ratchet-drop',
    'bare',
    'graphile-default',
    ...GRAPHILE,
    ...PG_BOSS,
    'bullmq',
    'bullmq-postgres',
  ],
  ...timedDrains({ seconds: 1.5, workloadOf: () => ({ slots }) }),
  goals: [
    { figure: 'rate', atLeast: 1.5, of: ['graphile-batched'] },
    { figure: 'rate', atLeast: 1.5, of: ['graphile-2000'] },
    { figure: 'rate', atLeast: 8, of: ['graphile-default'] },
    { figure: 'rate', atLeast: 2, of: PG_BOSS },
    { figure: 'rate', atLeast: 2, of: ['bullmq', 'bullmq-postgres'] },
    WITHOUT_HISTORY,
    { figure: 'rate', atLeast: 0.85, of: ['bare'] },
    { figure: 'cpu', atMost: 1.3, of: ['bare'] },
  ],
});

const drainUnsorted = (title, returnsPayload) => ({
  title,
  entries: ['ratchet'],
  ...timedDrains({ seconds: 1.5, workloadOf: () => ({ isUnsorted: true, returnsPayload }) }),
  goals: [],
});

export const DRAINS = {
  drain24: drainWith(24),
  drain100: drainWith(100),
  'drain-unsorted': drainUnsorted(
    'drain jobs whose payloads have their keys in another order than jsonb',
    false,
  ),
  'drain-unsorted-results': drainUnsorted('drain such jobs that return their payload', true),
  'drain-context': {
    title: 'drain no-op jobs in an app with the option `context`',
    entries: ['ratchet', 'ratchet/no-context'],
    ...timedDrains({ seconds: 1.5, workloadOf: ({ variant }) => ({ hasContext: variant !== 'no-context' }) }),
    goals: [],
  },
};

export const LARGE_BACKLOGS = {
  pinned: {
    title: 'drain while a long transaction pins a snapshot',
    entries: ['ratchet', 'ratchet/unpinned', ...BATCHING],
    // The warm-up has no long transaction, and sets the backlog for all rounds. A smaller backlog would hide the slowdown.
    warmUp: timedDrains({ seconds: 1.5 }).warmUp,
    round: (entry) => drain(entry, entry.backlog, { pinned: entry.variant !== 'unpinned' }),
    goals: [
      { figure: 'rate', atLeast: 0.8, of: ['ratchet/unpinned'] },
      { figure: 'rate', atLeast: 2, of: BATCHING },
    ],
  },
  deep: {
    title: '1 M pending + 1 M delayed + 1 M finished jobs, against 10 000 pending',
    entries: ['ratchet', 'ratchet/10k'],
    async warmUp(entry) {
      if (entry.variant !== '10k') {
        await entry.storage.addDelayedAndFinished(MILLION);
        await entry.storage.fill(MILLION);
      }
      await deepRound(entry);
    },
    round: deepRound,
    goals: [{ figure: 'rate', atLeast: 0.8, of: ['ratchet/10k'] }],
  },
  memory: {
    title: 'memory of a new process over 1 M jobs, one round',
    entries: ['ratchet', 'graphile-batched'],
    rounds: 1,
    warmUp() {},
    round: memoryRound,
    goals: [
      { figure: 'growth', atMost: 1.1 },
      { figure: 'peak', atMost: 1.3, of: ['graphile-batched'] },
    ],
  },
};

async function deepRound(entry) {
  const { storage } = entry;
  const isSmall = entry.variant === '10k';
  const before = await storage.succeeded();
  const rates = [];
  while (rates.length < 3) {
    if (isSmall) await storage.fill(10_000);
    rates.push(await sprint(entry));
    if (isSmall) await storage.clear();
  }
  if (!isSmall) await storage.fill((await storage.succeeded()) - before);
  return { rate: median(rates) };
}

/** Returns the rate over a worker's first 8 000 jobs. Both backlogs are larger than that, so both are timed alike. */
async function sprint(entry) {
  const before = await entry.storage.succeeded();
  const end = async (storage) => ({ at: now(), recorded: (await storage.succeeded()) - before });
  return (await timeWorkers(entry, 8000, { end })).rate;
}

async function memoryRound(entry) {
  // The heap is measured three times early and three times late, because the number of jobs in flight varies.
  const marks = [0.1, 0.15, 0.2, 0.85, 0.9, 0.95];
  const [node] = entry.nodes;
  const heaps = [];
  let peak = 0;
  async function watch(handled) {
    peak = Math.max(peak, await node.ask('rss'));
    if (handled / (MILLION * entry.scale) >= marks[heaps.length]) heaps.push(await node.ask('liveHeap'));
  }
  const { rate } = await drain(entry, MILLION, { watch });
  const [early, late] = [heaps.slice(0, 3), heaps.slice(3)].map(median);
  return { peak: peak / 1e6, heap: late / 1e6, growth: late / early, rate };
}
