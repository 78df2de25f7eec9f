/**
 * Runs jobs whose durable steps do nothing. Ratchet claims its jobs from a backlog. DBOS uses no queue and creates each
 * workflow as it starts it, which is faster than taking workflows from one of its queues.
 */
import { timedDrains } from './backlog.mjs';
import { SLOTS } from './rounds.mjs';

const withSteps = (steps) => ({
  title: `jobs with ${steps} ${steps === 1 ? 'step' : 'steps'}, ${SLOTS} slots`,
  entries: ['ratchet', 'dbos-direct'],
  ...timedDrains({
    seconds: 2,
    workloadOf: () => ({ steps }),
    minBacklogOf: ({ system }) => (system === 'ratchet' ? 3000 : 200),
  }),
  goals: [{ figure: 'rate', atLeast: 20, of: ['dbos-direct'] }],
});

export const STEPS = { steps1: withSteps(1), steps5: withSteps(5) };
