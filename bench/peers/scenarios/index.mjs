/**
 * Lists the scenarios in the order in which they run. A scenario has these properties:
 *
 * - `title` says what is measured.
 * - `entries` lists what is compared, each as `system` or `system/variant`. Every entry gets its own database and its
 *   own processes (`nodes`). `processes(variant)` gives the number of processes, which is 1 by default.
 * - `servers(variant)` makes the entry a group of that many database servers, which are started for the scenario.
 * - `isFar` puts a delay of 2 ms between those processes and the database.
 * - `round(entry, number)` measures once and returns the figures. It throws if jobs were lost or ran twice.
 * - `warmUp(entry)` runs before the rounds. By default, it is a round whose figures are discarded.
 * - `goals` lists bounds (`atLeast` or `atMost`) for a `figure` of the entry `subject`, which is `ratchet` by default.
 *   With `of`, the bound applies to the ratio between that figure and the best figure among the listed entries.
 *   A goal can name a `subject` of its own. With `isOptional`, a goal is left out if its figure was not measured.
 */
import { DRAINS, LARGE_BACKLOGS, MANY_PROCESSES } from './drains.mjs';
import { ENQUEUES } from './enqueues.mjs';
import { SERVER_GROUPS } from './groups.mjs';
import { IMPORT } from './import.mjs';
import { LATENCIES } from './latencies.mjs';
import { LIMITS } from './limits.mjs';
import { MANY_NODES } from './many-nodes.mjs';
import { MONGODB } from './mongodb.mjs';
import { BUSY_SLOTS } from './slots.mjs';
import { STEADY } from './steady.mjs';
import { STEPS } from './steps.mjs';
import { STREAMS } from './streams.mjs';
import { TRANSACTIONS } from './transactions.mjs';
import { MONGODB_TRICKLES, TRICKLES } from './trickle.mjs';
import { AGENT_TURNS, MONGODB_TURNS } from './turns.mjs';

const EVERYDAY = {
  ...TRANSACTIONS,
  ...STEADY,
  ...TRICKLES,
  ...MANY_PROCESSES,
  ...BUSY_SLOTS,
  ...LIMITS,
  ...STEPS,
  ...IMPORT,
};

export const SCENARIOS = {
  ...EVERYDAY,
  ...DRAINS,
  ...ENQUEUES,
  ...LATENCIES,
  ...LARGE_BACKLOGS,
  ...MANY_NODES,
  ...STREAMS,
  ...AGENT_TURNS,
  ...MONGODB,
  ...MONGODB_TURNS,
  ...MONGODB_TRICKLES,
  ...SERVER_GROUPS,
};

/** The names that `--only` accepts for several scenarios at once. */
export const GROUPS = {
  everyday: Object.keys(EVERYDAY),
  transactions: Object.keys(TRANSACTIONS),
  steady: Object.keys(STEADY),
  trickle: Object.keys(TRICKLES),
  'many-nodes': Object.keys(MANY_NODES),
  streams: Object.keys(STREAMS),
  turns: Object.keys(AGENT_TURNS),
  groups: Object.keys(SERVER_GROUPS),
  mongodb: Object.keys({ ...MONGODB, ...MONGODB_TURNS, ...MONGODB_TRICKLES }),
};
