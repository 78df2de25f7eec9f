/** Adds bursts of jobs with costs, in which many cheap jobs compete with a few expensive ones. */
import { Random } from '../../support/random.js';
import { type Ask, ASK_NAMES, type Event, PLAN_MAX, type Workload } from './workload.js';

const FIRST_COST_SEED = 300_000;

/** It has its own random numbers, so that no other choice changes. Lower seeds have no costs, because tests rely on their workloads. */
export function addAsks(workload: Workload): Workload {
  if (workload.seed < FIRST_COST_SEED || workload.seed % 2 === 0) return workload;
  const choose = new Random(Math.imul(workload.seed, 0x6a09e667));
  const keys = ['a', 'b', 'c'].slice(0, choose.integer(1, 3));
  const ask = (): Ask => {
    const isExpensive = choose.chance(0.2);
    const cost = choose.one(isExpensive ? [70, 95, PLAN_MAX, PLAN_MAX + 1] : [0, 0.5, 10, 10, 25]);
    return {
      afterMs: choose.one([0, 0, 100, 400, 1_500]),
      name: ASK_NAMES[Number(choose.chance(isExpensive ? 0.8 : 0.1))]!,
      key: choose.one(keys),
      cost,
      ...(choose.chance(0.4) && { actual: choose.one([0, cost / 4, cost + 30, 120]) }),
      ...(choose.chance(0.25) && { habit: choose.one(['fails', 'sleeps'] as const) }),
      ...(choose.chance(0.15) && { isByName: true }),
    };
  };
  const burst = (): Event => ({
    kind: 'asks',
    atMs: choose.integer(0, workload.durationMs - 1_000),
    asks: Array.from({ length: choose.integer(5, 25) }, ask),
  });
  const bursts = Array.from({ length: choose.integer(1, 3) }, burst);
  const events = [...workload.events, ...bursts].sort((one, other) => one.atMs - other.atMs);
  return {
    ...workload,
    settings: { ...workload.settings, budgetWindowMs: choose.one([1_500, 3_000]) },
    events,
  };
}
