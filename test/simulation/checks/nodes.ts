/** Checks what a node runs: its slots and lanes, its chunks, and the order of its claims. */
import { FLOOD, priorityRank } from '../workload/workload.js';
import { type JobSnapshot, overlaps } from '../history.js';
import { AFTERMATH_MS, type Job, problem, REACTION_MS, type Rules } from './facts.js';
import { mayBeStopped } from './hung-handlers.js';
import { countLimitUses } from './limit-use.js';

/** The manual lets a waiting job rise by this many levels. */
const MAX_BOOSTS = 20;
/** A buffered job can wait for 3 s through stalls, which leaves a second for the time before and after such a freeze. */
const SHORT_FREEZE_MS = 2_000;
const MIN_STALL_MS = 50;

export const NODE_RULES: Rules = {
  *'a node runs only the jobs of its lanes, and no more than it has slots'(facts) {
    const planOf = (node: string) => facts.workload.nodes.find(({ id }) => id === node)!;
    for (const [call, job] of facts.calls)
      if (planOf(call.node).serveLanes?.includes(call.lane) === false)
        yield problem(`${call.node} ran the job.`, job);
    const uses = facts.calls
      .filter(([call], index) => call.slot === index)
      .flatMap(([call, start]) => {
        const { concurrency, mailSlots } = planOf(call.node);
        const use = { start, fromMs: call.fromMs, untilMs: facts.slotEndMs(call) };
        const ofLane =
          call.lane === 'mail' && mailSlots
            ? { ...use, group: `the lane mail of ${call.process}`, allowed: mailSlots }
            : [];
        return [{ ...use, group: call.process, allowed: concurrency }, ofLane].flat();
      });
    for (const [{ group, allowed, fromMs }, counted] of countLimitUses(uses))
      if (counted.length > allowed)
        yield problem(
          `At ${fromMs}, ${group} ran ${counted.length} handlers.`,
          ...counted.map(({ start }) => start),
        );
  },

  *'a handler does not run after unregister has resolved'(facts) {
    for (const { process, definition, fromMs, stoppedMs = Infinity, returnedMs = Infinity } of facts.history
      .absences) {
      if (stoppedMs - fromMs >= facts.workload.settings.drainTimeoutMs) continue;
      for (const [call, job] of facts.calls) {
        const isRunning = call.fromMs < returnedMs && (call.abort?.atMs ?? call.toMs) > stoppedMs;
        if (isRunning && call.process === process && job.definition.name === definition)
          yield problem(`${process} ran the job after ${stoppedMs}.`, job);
      }
    }
  },

  *'a node with only fast jobs keeps its buffered jobs through a short freeze'(facts) {
    // On a slower network, a check of the buffer is a stall too, and two stalls in a row may release the jobs.
    if (!facts.isVirtual || 2 * facts.workload.settings.latencyMs >= MIN_STALL_MS) return;
    const { disturbances, samples } = facts.history;
    for (const { kind, node, fromMs, toMs } of disturbances) {
      if (kind !== 'freeze' || node !== FLOOD || toMs - fromMs > SHORT_FREEZE_MS) continue;
      const [beforeMs, afterMs] = [fromMs - AFTERMATH_MS, toMs + REACTION_MS];
      const sample = samples.find((each) => each.fromMs > fromMs && each.toMs < toMs);
      if (facts.faults(beforeMs, afterMs, node).length > 1) continue;
      // A change of any limit releases all buffered jobs with limits, whether or not the node was frozen.
      const hasLimitChanged = [
        ...facts.requests('setLimit', 'pauseLimit', 'holdLimit'),
        ...facts.history.reports.filter(({ change }) => !['none', 'freed'].includes(change)),
      ].some((change) => overlaps(change, fromMs, afterMs));
      for (const [id, seen] of sample?.jobs ?? []) {
        const job = facts.job(id);
        if (hasLimitChanged && job?.limits.length) continue;
        if (!job || seen.status !== 'running' || seen.node?.split('.')[0] !== node) continue;
        const hasStarted = job.calls.some(({ claimSeq }) => claimSeq === seen.claimSeq);
        if (!hasStarted && facts.requestsOn(job, 'cancel').length === 0)
          yield problem(`${node} released the job after the freeze that ended at ${toMs}.`, job);
      }
    }
  },

  *'a chunk has one key, and no more jobs than its size'(facts) {
    const { calls } = facts;
    for (const [index, [call, job]] of calls.entries()) {
      const [, first] = calls[call.slot]!;
      const { size = 1, hasKey } = job.definition.chunk ?? {};
      if (index - call.slot >= size || (hasKey && first.plan.key !== job.plan.key))
        yield problem('The job is in the wrong chunk.', first, job);
    }
  },

  *'with split, later retries run in smaller chunks, and a last attempt runs alone'(facts) {
    for (const [{ slot, failures }, job] of facts.calls) {
      const { chunk } = job.definition;
      if (!chunk?.splits) continue;
      const most = failures >= job.maxRetries ? 1 : Math.ceil(chunk.size / 2 ** Math.max(0, failures - 1));
      if (facts.history.calls[slot + most]?.slot === slot)
        yield problem(`After ${failures} failures, the job's chunk had more than ${most} jobs.`, job);
    }
  },

  *'the most urgent job is claimed first'(facts) {
    if (!facts.isVirtual) return;
    const { samples } = facts.history;
    // Limits and chunks have orders of their own, and so has a job that was in two crashes. A job with atMostOnce waits
    // for a permit like a job under a limit.
    const jobs = facts.jobs.filter(
      ({ limits, definition, priority }) =>
        limits.length === 0 &&
        !definition.atMostOnce &&
        !definition.chunk &&
        !definition.debounce &&
        priority,
    );
    const levelOf = (job: Job, { dueMs }: JobSnapshot, atMs: number): number =>
      priorityRank(job.priority!) +
      Math.min(MAX_BOOSTS, Math.floor((atMs - dueMs) / facts.workload.settings.priorityBoostMs));
    for (const [index, after] of samples.entries()) {
      const before = samples[index - 1];
      if (!before) continue;
      const due = jobs.flatMap((job) => {
        const [seen, next] = [before.jobs.get(job.id), after.jobs.get(job.id)];
        const isDue = seen?.status === 'pending' && seen.dueMs < before.fromMs && seen.crashes < 2;
        return isDue && facts.requestsOn(job, 'pause', 'reschedule', 'move', 'cancel').length === 0
          ? { job, seen, stayed: next?.claimSeq === seen.claimSeq }
          : [];
      });
      for (const taken of due.filter(
        ({ job, seen, stayed }) =>
          !stayed &&
          job.calls.some(({ claimSeq, fromMs }) => claimSeq === seen.claimSeq + 1 && fromMs <= after.fromMs),
      ))
        for (const left of due.filter(
          ({ job, stayed }) => stayed && job.definition.lane === taken.job.definition.lane,
        )) {
          const lead =
            levelOf(left.job, left.seen, before.fromMs) - levelOf(taken.job, taken.seen, after.toMs);
          const isOlder = left.job.priority === taken.job.priority && left.seen.dueMs < taken.seen.dueMs;
          const span = [before.fromMs, after.toMs] as const;
          if (
            (lead > 0 || isOlder) &&
            !facts.lacksHandler(left.job, ...span) &&
            !mayBeStopped(facts, left.job, ...span)
          )
            yield problem(
              `${taken.job.label} was claimed before ${left.job.label}, at about ${after.fromMs}.`,
              left.job,
              taken.job,
            );
        }
    }
  },
};
