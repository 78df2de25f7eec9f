/** Measures how long a single job waits for a worker that has nothing else to do. */
import { median, now, quantile } from '../numbers.mjs';
import { askAll, costPerJob, SLOTS, takeSample, untilHandled } from './rounds.mjs';

const PAUSE_MS = 5;
const JOBS = 200;
/** The first jobs are not counted, because they open connections and prepare statements. */
const LEAD_IN_JOBS = 20;

const latency = (where, { processes, atMost }) => ({
  title: `from the call of enqueue to the handler's first line, idle worker in ${where}, ${PAUSE_MS} ms between jobs`,
  entries: ['ratchet', 'graphile-default', 'pgboss-worker', 'bullmq', 'bullmq-postgres'],
  processes: () => processes,
  async round(entry) {
    const { nodes, storage } = entry;
    const [worker, producer = worker] = nodes;
    await worker.ask('serve', { slots: SLOTS, mostlyIdle: true });
    if (producer !== worker) await producer.ask('connect');
    let before;
    for (let jobs = 1; jobs <= LEAD_IN_JOBS + JOBS; jobs++) {
      const start = now();
      await producer.ask('enqueue', PAUSE_MS);
      await untilHandled([worker], jobs, start);
      if (jobs === LEAD_IN_JOBS) before = await takeSample(entry);
    }
    const { statements } = costPerJob(before, await takeSample(entry), JOBS);
    const executions = (await worker.ask('takeExecutions')).slice(LEAD_IN_JOBS);
    const waits = executions.map(({ enqueuedAt, startedAt }) => startedAt - enqueuedAt);
    await askAll(nodes, 'close');
    await storage.clear();
    return { p50: median(waits), p99: quantile(waits, 0.99), statements };
  },
  goals: ['p50', 'p99'].map((figure) => ({ figure, atMost, of: ['graphile-default'] })),
});

export const LATENCIES = {
  'latency-same': latency('the same process', { processes: 1, atMost: 0.5 }),
  'latency-other': latency('another process', { processes: 2, atMost: 1 }),
};
