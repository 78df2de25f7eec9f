/** Checks that an execution cannot change its job once a newer execution has begun. */
import { AFTERMATH_MS, problem, type Rules } from './facts.js';

export const FENCING_RULES: Rules = {
  *'the store refuses a write of an old claim while a newer execution runs'(facts) {
    // A server can also reply that it has skipped a locked row, or that an earlier try was recorded.
    if (!facts.isVirtual) return;
    for (const { kind, jobId, claimSeq, atMs, wasAccepted } of facts.history.staleWrites) {
      const job = facts.job(jobId)!;
      if (wasAccepted && !facts.mayBeInsertedTwice(job))
        yield problem(`The ${kind} of claim ${claimSeq} was accepted at ${atMs}.`, job);
    }
  },

  *'a handler whose job was rescued is aborted soon after its node is back'(facts) {
    if (!facts.isVirtual) return;
    for (const [call, job] of facts.calls) {
      const execution = facts.executionOf(call);
      if (execution?.outcome !== 'crashed') continue;
      // A claim's reply can arrive after a freeze, so the handler may start only when the freeze is over.
      const faults = facts.faults(Math.min(call.fromMs, execution.endedMs), call.toMs, call.node);
      const backMs = Math.max(execution.endedMs, ...faults.map(({ toMs }) => toMs));
      const limitMs = backMs + AFTERMATH_MS + facts.workload.settings.graceMs / 2;
      if ((call.abort?.atMs ?? Infinity) > limitMs && call.works.some(({ toMs }) => toMs > limitMs))
        yield problem(`Claim ${call.claimSeq} was not aborted by ${limitMs}.`, job);
    }
  },

  *'the progress of a job never goes back to an older execution'(facts) {
    for (const job of facts.jobs.filter(({ plan }) => plan.reportsProgress)) {
      const shown = facts.history.samples.flatMap(({ jobs }) => jobs.get(job.id)?.progress ?? []);
      if (shown.some((claimSeq, index) => claimSeq < (shown[index - 1] ?? 0)))
        yield problem(`The job showed the progress of the claims ${[...new Set(shown)].join(', ')}.`, job);
    }
  },
};
