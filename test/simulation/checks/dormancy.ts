/** Checks that a `@Recurring` schedule runs exactly while some node declares it, and as a live node declares it. */
import { AFTERMATH_MS, type Facts, problem, REACTION_MS, type Rules } from './facts.js';

type Declaration = Facts['history']['digest']['declarations'][number];

export const DORMANCY_RULES: Rules = {
  *'a schedule that no live node declares creates no jobs and starts none'(facts) {
    const { history } = facts;
    const fired = history.digest.end?.occurrences.filter(({ jobId }) => jobId) ?? [];
    for (const atMs of fired.map(({ decidedAt }) => history.msOf(decidedAt)))
      if (isCertainlyDormant(facts, atMs)) yield problem(`The dormant schedule created a job at ${atMs}.`);
    // A frozen or cut-off node can start a job that it had claimed earlier.
    for (const atMs of history.digest.startsMs)
      if (isCertainlyDormant(facts, atMs) && !hasOtherFault(facts, atMs - AFTERMATH_MS, atMs))
        yield problem(`A job of the dormant schedule started at ${atMs}.`);
  },

  *'a schedule that a node declares again accounts for each due time, and its jobs continue'(facts) {
    const { history, workload } = facts;
    const { end, declarations } = history.digest;
    const plan = workload.settings.decorator;
    if (!end || !plan) return;
    const sinceMs = end.atMs - AFTERMATH_MS;
    const isUp = declarations.some(
      ({ fromMs, toMs, node }) =>
        fromMs < sinceMs && toMs > end.atMs && facts.isCalm(sinceMs, end.atMs, node),
    );
    if (!isUp) return;
    if (end.schedule.dormant || end.paused > 0)
      yield problem(`The schedule is declared, but is dormant or has ${end.paused} paused jobs.`);
    // Retention deletes old occurrences.
    if (workload.settings.retention) return;
    const lastMs = Math.min(plan.untilMs, sinceMs) - facts.toleranceMs;
    const wanted = Math.floor((lastMs - history.msOf(end.schedule.createdAt)) / plan.everyMs);
    const decided = end.occurrences.reduce((sum, { count }) => sum + count, 0);
    if (decided < wanted) yield problem(`The schedule has decided ${decided} of ${wanted} due times.`);
  },

  *'a schedule has the payload of the only node that still declares it'(facts) {
    const { end, declarations } = facts.history.digest;
    if (!end) return;
    const sinceMs = end.atMs - AFTERMATH_MS;
    const [last, ...others] = declarations.filter((each) => !hasCertainlyEnded(facts, each, sinceMs));
    if (!last || others.length > 0 || last.fromMs >= sinceMs || last.toMs <= end.atMs) return;
    const { payload } = end.schedule.job;
    if (facts.isCalm(sinceMs, end.atMs, last.node) && payload !== last.process)
      yield problem(
        `Only ${last.process} declares the schedule, but its payload is that of ${String(payload)}.`,
      );
  },
};

function isCertainlyDormant(facts: Facts, atMs: number): boolean {
  return facts.history.digest.declarations.every(
    (each) => each.fromMs > atMs + facts.toleranceMs || hasCertainlyEnded(facts, each, atMs),
  );
}

/** A drained node stops counting at once. After any other end, a healthy node must have had the time to declare that node dead. */
function hasCertainlyEnded(facts: Facts, { toMs, process }: Declaration, atMs: number): boolean {
  const { history, workload } = facts;
  const noticeMs = 2 * workload.settings.graceMs + AFTERMATH_MS;
  const wasDrained = history.drains.some((drain) => drain.process === process && drain.fromMs === toMs);
  if (wasDrained && !hasOtherFault(facts, toMs - AFTERMATH_MS, toMs + REACTION_MS))
    return facts.isVirtual && atMs > toMs + REACTION_MS;
  return atMs > toMs + noticeMs && workload.nodes.some(({ id }) => facts.isCalm(atMs - noticeMs, atMs, id));
}

function hasOtherFault(facts: Facts, fromMs: number, toMs: number): boolean {
  return facts.faults(fromMs, toMs).some(({ kind }) => kind !== 'drain');
}
