/** Checks rates with a cost, with the events `asks`. Both budgets apply to each of those jobs. */
import { type AskCall, type AskRun, overlaps } from '../history.js';
import { budgetsOf, PLAN_MAX } from '../workload/workload.js';
import { type Facts, problem, REACTION_MS, type Rules } from './facts.js';

export const COST_RULES: Rules = {
  *'a job starts only if its cost fits into each of its budgets'(facts) {
    const { calls, runs } = facts.history.asks;
    // The rate allows for a handler that starts up to 5 s after its claim, and a fault can delay it for longer.
    const timely = runs.filter(({ fromMs, node }) => facts.faults(fromMs - 5_000, fromMs, node).length === 0);
    for (const run of timely) {
      const { key, cost } = calls[run.no]!.ask;
      for (const [name, { max, duration }] of Object.entries(budgetsOf(facts.workload.settings))) {
        const others = timely.filter(
          (other) => other !== run && (name === 'provider' || calls[other.no]!.ask.key === key),
        );
        const used = others.reduce((sum, other) => sum + leastCostOf(facts, other, run, duration), 0);
        if (used + cost > max)
          yield problem(
            `Ask ${run.no} started at ${run.fromMs} with ${cost}, although ${name} had used ${used}.`,
          );
      }
    }
  },

  *'a job fails with COST_ABOVE_LIMIT if and only if its cost is above a max, and all other jobs with a cost end'(
    facts,
  ) {
    const { calls, runs } = facts.history.asks;
    for (const [no, call] of calls.entries()) {
      const { ask, end, fromMs, toMs } = call;
      if (isTooExpensive(call) && runs.some((run) => run.no === no))
        yield problem(`Ask ${no} started with a cost of ${ask.cost}.`);
      if (toMs === Infinity) continue;
      const isRefused = end?.error?.includes('COST_ABOVE_LIMIT') === true;
      // Crashes can use up the redeliveries of a job.
      const mayHaveCrashed =
        end?.status === 'failed' && !isRefused && facts.faults(fromMs, Infinity).length > 0;
      if (!mayHaveCrashed && !(isTooExpensive(call) ? isRefused : end?.status === 'succeeded'))
        yield problem(`Ask ${no} with a cost of ${ask.cost} ended as ${JSON.stringify(end)}.`);
    }
  },

  *'a later job of a key only overtakes the first waiting job of that key if the budget has room for both'(
    facts,
  ) {
    const { calls, runs } = facts.history.asks;
    const startMsOf = (no: number): number => runs.find((run) => run.no === no)?.fromMs ?? Infinity;
    for (const [no, call] of calls.entries()) {
      const { ask } = call;
      const startMs = startMsOf(no);
      if (ask.isByName === true || startMs === Infinity) continue;
      // Each start in the job's own queue makes the job younger, because keys take turns.
      const isInQueue = ({ ask: { name, key } }: AskCall): boolean => name === ask.name && key === ask.key;
      const earlierRuns = runs.filter((run) => run.fromMs < startMs && isInQueue(calls[run.no]!));
      const firstSinceMs = Math.max(call.toMs, ...earlierRuns.map(({ fromMs }) => fromMs));
      // A job without a cost is claimed once to get that cost, or to fail, and no handler shows that claim.
      const hasHiddenClaims = calls.some(
        (other) =>
          other.fromMs < startMs &&
          isInQueue(other) &&
          (other.ask.isByName === true || isTooExpensive(other)),
      );
      if (hasHiddenClaims || !facts.isCalm(call.fromMs, startMs)) continue;
      for (const [laterNo, later] of calls.entries()) {
        const isLater = later.ask.key === ask.key && later.fromMs > firstSinceMs + REACTION_MS;
        const hasOvertaken = isLater && startMsOf(laterNo) < startMs - REACTION_MS;
        if (hasOvertaken && later.ask.cost > 0 && later.ask.cost + ask.cost > PLAN_MAX)
          yield problem(`Ask ${laterNo} overtook ask ${no}, which waited for a cost of ${ask.cost}.`);
      }
    }
  },
};

/** Returns how many slots of the node the jobs with costs may have used. A claim, a report and an outcome each take a round trip. */
export function askSlotsOn({ history, workload }: Facts, node: string, fromMs: number, toMs: number): number {
  const marginMs = 10 * workload.settings.latencyMs;
  return history.asks.slots.filter(
    (slot) =>
      slot.node === node && slot.toMs < Infinity && overlaps(slot, fromMs - marginMs, toMs + marginMs),
  ).length;
}

function isTooExpensive({ ask }: AskCall): boolean {
  return ask.cost > PLAN_MAX;
}

/** Returns the least that `earlier` must have counted when `run` was claimed. */
function leastCostOf(facts: Facts, earlier: AskRun, run: AskRun, durationMs: number): number {
  const { cost, actual = cost } = facts.history.asks.calls[earlier.no]!.ask;
  const { report } = earlier;
  const isInWindow = (atMs: number): boolean =>
    atMs <= run.fromMs && atMs > run.fromMs - durationMs + facts.toleranceMs;
  const mayBeReported = report !== undefined && report.fromMs <= run.fromMs;
  const ofEstimate = isInWindow(earlier.fromMs) ? Math.min(cost, mayBeReported ? actual : cost) : 0;
  const isSaved =
    mayBeReported && report.toMs < run.fromMs - REACTION_MS && facts.isCalm(report.fromMs, run.fromMs);
  return ofEstimate + (isSaved && isInWindow(report.fromMs) ? Math.max(0, actual - cost) : 0);
}
