/** Measures what concurrency limits cost, both for the jobs that have a limit and for the other jobs on the same node. */
import { drain, timedDrains } from './backlog.mjs';
import { SLOTS } from './rounds.mjs';
import { timeExecutions } from './slots.mjs';

/** Without a local queue, graphile-worker is about a hundred times slower with this many named queues. */
export const NAMED_QUEUES = ['graphile-batched', 'graphile-2000'];
export const KEYS = 10_000;

export const LIMITS = {
  'beside-limit': {
    title: 'drain jobs without limits on a node that also has a handler with a limit',
    entries: ['ratchet', 'ratchet/no-limit'],
    // The expected difference is smaller than the noise of a round, so this scenario needs more rounds.
    rounds: 9,
    ...timedDrains({
      seconds: 1.5,
      workloadOf: ({ variant }) => ({ hasLimitedHandler: variant !== 'no-limit' }),
    }),
    goals: [{ figure: 'rate', atLeast: 0.95, of: ['ratchet/no-limit'] }],
  },
  'ordered-keys': orderedKeys(4),
  // The depth of the queues changes what a job costs graphile-worker, so one depth alone would mislead.
  'ordered-keys-deep': orderedKeys(12),
};

function orderedKeys(jobsPerKey) {
  return {
    title: `drain ${jobsPerKey} jobs for each of 10 000 keys, in order and one at a time for each key (graphile-worker's named queues)`,
    entries: ['ratchet', 'ratchet-drop', ...NAMED_QUEUES],
    async warmUp(entry) {
      // The handlers of the rounds check the order, but are too short to overlap. Slower handlers check the limit here.
      await timeExecutions(entry, 5, { slots: SLOTS, keys: 1, handlerMs: 20 }, 1);
      await drain(entry, 2 * KEYS, { workload: { keys: KEYS } });
    },
    round: (entry) => drain(entry, jobsPerKey * KEYS, { workload: { keys: KEYS } }),
    goals: [],
  };
}
