/** Measures how much of the time a worker's slots run handlers, when handlers take a while and there is a backlog. */
import { now, sum } from '../numbers.mjs';
import { checkAndClear, untilDrained, untilHandled } from './rounds.mjs';

const WORKLOAD = { slots: 50, handlerMs: 100 };
/** The worker opens its connections and learns how long its jobs take during this time, which is not measured. */
const LEAD_IN_MS = 1000;

export const BUSY_SLOTS = {
  'busy-slots': {
    title: `slots busy, ${WORKLOAD.slots} slots, handlers of ${WORKLOAD.handlerMs} ms, 2 ms away`,
    entries: ['ratchet', 'graphile-default', 'graphile-tuned'],
    isFar: true,
    warmUp: (entry) => timeExecutions(entry, 1000, { ...WORKLOAD, handlerMs: 20 }),
    async round(entry) {
      const executions = await timeExecutions(entry, 1750, WORKLOAD);
      // After the last job has started, free slots have nothing to do.
      const starts = executions.map(({ startedAt }) => startedAt);
      const [from, to] = [Math.min(...starts) + LEAD_IN_MS, Math.max(...starts)];
      const busyMs = sum(
        executions.map(({ startedAt, endedAt }) =>
          Math.max(0, Math.min(endedAt, to) - Math.max(startedAt, from)),
        ),
      );
      const started = starts.filter((at) => at > from).length;
      return { busy: (100 * busyMs) / (to - from) / WORKLOAD.slots, rate: (started * 1000) / (to - from) };
    },
    goals: [{ figure: 'busy', atLeast: 98 }],
  },
};

/** Drains a backlog, and returns when each execution started and ended. Throws if more than `atOnce` ran at once. */
export async function timeExecutions(entry, jobs, workload, atOnce = workload.slots) {
  const { storage } = entry;
  const nodes = entry.nodes.slice(0, 1);
  await storage.fill(jobs, workload);
  await nodes[0].ask('serve', workload);
  await untilHandled(nodes, jobs, now());
  await untilDrained(storage);
  const executions = await nodes[0].ask('takeExecutions');
  await nodes[0].ask('close');
  await checkAndClear({ ...entry, nodes }, jobs);

  const runningAt = (at) =>
    executions.filter(({ startedAt, endedAt }) => startedAt <= at && at < endedAt).length;
  const most = Math.max(...executions.map(({ startedAt }) => runningAt(startedAt)));
  if (most > atOnce)
    throw new Error(`${entry.name}: ${most} jobs ran at once, but only ${atOnce} were allowed.`);
  return executions;
}
