/** Checks that an execution cannot change its job once a newer execution has begun. */
import { problem, type Rules } from './facts.js';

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

  *'the progress of a job never goes back to an older execution'(facts) {
    for (const job of facts.jobs.filter(({ plan }) => plan.reportsProgress)) {
      const shown = facts.history.samples.flatMap(({ jobs }) => jobs.get(job.id)?.progress ?? []);
      if (shown.some((claimSeq, index) => claimSeq < (shown[index - 1] ?? 0)))
        yield problem(`The job showed the progress of the claims ${[...new Set(shown)].join(', ')}.`, job);
    }
  },
};
