/**
 * The load of a typical app: a steady stream of jobs (steady.mjs) with a context, and with a limit for each customer. Few
 * jobs have to wait for their limit. The variant `ordered` runs the jobs of each key in order, `tenants` runs two jobs of
 * each key at a time, and `plain` has no limit.
 */
import { steadyRounds } from './steady.mjs';

const LIMIT_OF = { ordered: { keys: 1000 }, tenants: { keys: 1000, limit: 2 }, plain: {} };
/** graphile-worker has named queues, but no limit of 2. pg-boss has `groupConcurrency`. */
const GRAPHILE = ['graphile-default/ordered', 'graphile-tuned/ordered'];
const PG_BOSS = 'pgboss-worker/tenants';
const SECONDS_AT = { 20: 5, 200: 2.5 };

export const TRICKLES = trickles('trickle', [20, 200], (load) => {
  const { entries, goals, ...scenario } = trickle('ratchet', { ...load, warmUp: { rate: 200, seconds: 12 } });
  const waits = limited('ratchet').map((subject) => ({ subject, figure: 'p50', atMost: 1, of: GRAPHILE }));
  return { ...scenario, entries: [...entries, ...GRAPHILE, PG_BOSS], goals: [...goals, ...waits] };
});

/** On two cores, MongoDB cannot sustain 200 single jobs a second with a limit. */
export const MONGODB_TRICKLES = trickles('mongodb-trickle', [20], (load) =>
  trickle('ratchet-mongodb', { ...load, warmUp: { rate: 50, seconds: 12 } }),
);

function trickles(name, rates, scenarioOf) {
  const loads = rates.flatMap((rate) => [3, 8].map((workers) => ({ rate, workers })));
  return Object.fromEntries(loads.map((load) => [`${name}${load.rate}x${load.workers}`, scenarioOf(load)]));
}

function limited(system) {
  return [`${system}/ordered`, `${system}/tenants`];
}

function trickle(system, { rate, workers, warmUp }) {
  const workloadOf = ({ variant }) => ({ ...LIMIT_OF[variant], hasContext: true });
  return {
    title: `${rate} jobs a second with a context and a limit for each of 1 000 keys, ${workers} workers`,
    subject: `${system}/ordered`,
    entries: [...limited(system), `${system}/plain`],
    ...steadyRounds({ rate, seconds: SECONDS_AT[rate], workers, warmUp, workloadOf }),
    goals: limited(system).flatMap((subject) => [
      { subject, figure: 'admissions', atMost: 2 },
      { subject, figure: 'cpu', atMost: 1.3, of: [`${system}/plain`] },
    ]),
  };
}
