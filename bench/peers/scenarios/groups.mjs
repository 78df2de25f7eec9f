/**
 * Measures the work for each job in a group of 1, 2 and 4 database servers, and its split between the servers. One process
 * enqueues a backlog through `pick`, and then drains it. The figures cover both. There is no rate, because all servers share
 * the cores of this machine. On MongoDB, statements are commands, rows are documents, and the WAL is the journal.
 */
import { growthPerJob } from '../numbers.mjs';
import { timeWorkers } from './backlog.mjs';
import { addUp, checkAndClear, costPerJob, takeSample } from './rounds.mjs';

const JOBS_PER_ENQUEUE = 1000;

const groupOf = (system, database, jobsPerServer) => ({
  title: `enqueue and run no-op jobs in a group of 1, 2 and 4 ${database} servers`,
  subject: `${system}/4`,
  entries: [1, 2, 4].map((servers) => `${system}/${servers}`),
  servers: Number,
  // Every process gets the same number of jobs to compile its code with.
  warmUp: (entry) => round(entry, jobsPerServer),
  round: (entry) => round(entry, jobsPerServer * entry.members.length),
  // The bound is not 1, because timing sets the size of each claim.
  goals: [{ figure: 'statements', atMost: 1.1, of: [`${system}/1`] }],
});

export const SERVER_GROUPS = {
  group: groupOf('ratchet', 'PostgreSQL', 40_000),
  'mongodb-group': groupOf('ratchet-mongodb', 'MongoDB', 10_000),
};

async function round(entry, fullSize) {
  const jobs = Math.ceil(fullSize * entry.scale);
  const totalsBefore = await readTotals(entry);
  const phases = [await enqueue(entry, jobs)];
  await entry.storage.settle();
  await timeWorkers(entry, jobs, { observe: () => (before, after) => void phases.push({ before, after }) });
  const servers = (await readTotals(entry)).map((totals, n) => ({
    ...growthPerJob(totalsBefore[n], totals, jobs),
    ...addUp(phases.map(({ before, after }) => growthPerJob(before.servers[n], after.servers[n], jobs))),
  }));
  await checkAndClear(entry, jobs);

  const costs = phases.map(({ before, after }) => costPerJob(before, after, jobs));
  const all = addUp(servers);
  const largestShare = (name) => (100 * Math.max(...servers.map((server) => server[name]))) / all[name];
  return {
    statements: all.statements,
    rows: all.rows,
    ...addUp(costs),
    enqueueServerCpu: costs[0].serverCpu,
    enqueueProcessCpu: costs[0].processCpu,
    ...Object.fromEntries(Object.keys(all).map((name) => [`${name}Share`, largestShare(name)])),
    jobs,
  };
}

function readTotals({ members }) {
  return Promise.all(
    members.map(async ({ storage }) => ({
      jobs: await storage.succeeded(),
      rows: (await storage.totals()).rows,
    })),
  );
}

async function enqueue(entry, jobs) {
  const [node] = entry.nodes;
  await node.ask('connect');
  const before = await takeSample(entry);
  await node.ask('enqueueBacklog', { jobs, size: JOBS_PER_ENQUEUE * entry.members.length });
  const after = await takeSample(entry);
  await node.ask('close');
  return { before, after };
}
