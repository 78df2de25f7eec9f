/** Measures Ratchet on MongoDB beside Agenda on the same server, and beside Ratchet on PostgreSQL. */
import { baselineOf } from '../baseline.mjs';
import { timedDrains } from './backlog.mjs';
import { LARGE_BACKLOGS } from './drains.mjs';
import { LATENCIES } from './latencies.mjs';
import { LIMITS } from './limits.mjs';
import { SLOTS } from './rounds.mjs';
import { STEPS } from './steps.mjs';

const SUBJECT = 'ratchet-mongodb';
const AGENDA = ['agenda-default', 'agenda-tuned'];
/** This goal is meant for release 0.2.0 as the baseline. */
const LESS_SERVER_CPU = { figure: 'serverCpu', atMost: 0.667, of: [baselineOf(SUBJECT)] };

const drainBy = (processes) => ({
  title: `drain no-op jobs on MongoDB, ${processes} × ${SLOTS} slots`,
  subject: SUBJECT,
  entries: [SUBJECT, ...AGENDA, 'ratchet'],
  processes: () => processes,
  ...timedDrains({
    seconds: 8,
    // By default, Agenda claims the whole backlog before it calls the first handler.
    includesStart: true,
    minBacklogOf: ({ name }) => (AGENDA.includes(name) ? 500 : 20_000) * processes,
  }),
  goals: [
    { figure: 'rate', atLeast: 10, of: AGENDA },
    { figure: 'rate', atLeast: 0.167, of: ['ratchet'] },
  ],
});

/** Runs a scenario that exists for PostgreSQL on both databases, without its goals. */
const onBoth = (scenario, ...peers) => ({
  ...scenario,
  subject: SUBJECT,
  entries: [SUBJECT, ...peers, 'ratchet'],
  goals: [],
});

export const MONGODB = {
  'mongodb-drain': drainBy(1),
  'mongodb-processes4': drainBy(4),
  'mongodb-deep': {
    ...LARGE_BACKLOGS.deep,
    subject: SUBJECT,
    entries: [SUBJECT, `${SUBJECT}/10k`],
    goals: [{ figure: 'rate', atLeast: 0.8, of: [`${SUBJECT}/10k`] }],
  },
  'mongodb-steps': onBoth(STEPS.steps5),
  'mongodb-keys': {
    ...onBoth(LIMITS['ordered-keys']),
    title: 'drain jobs of 10 000 keys, in order and one at a time for each key',
    goals: [LESS_SERVER_CPU],
  },
  'mongodb-latency': {
    ...onBoth(LATENCIES['latency-other'], 'agenda-default'),
    goals: [{ figure: 'p50', atMost: 1, of: ['agenda-default'] }],
  },
};
