/** Checks that an outdated debounced job gives way to a later job of its key. */
import { type Call } from '../history.js';
import { type Facts, type Job, problem, type Rules } from './facts.js';

export const SUCCESSOR_RULES: Rules = {
  *'the successor of a debounced job waits for at most one backoff, and a resumed job gives way to it'(
    facts,
  ) {
    for (const [call, job] of facts.calls) {
      if (!job.definition.debounce || job.definition.parts || !isBack(facts, job, call)) continue;
      // The search for a successor comes after the claim, and before the call.
      const claimedMs = facts.claimedAfterMs(call);
      const later = facts.jobs.find(
        (other) =>
          sharesKey(facts, job, other) &&
          other.createdMs! > job.createdMs! + facts.toleranceMs &&
          (facts.enqueueOf(other)?.toMs ?? Infinity) < claimedMs &&
          facts.endOf(other).fromMs > call.fromMs + facts.toleranceMs &&
          facts.firstEndMs(other) > call.fromMs + facts.toleranceMs,
      );
      if (later) yield problem(`Claim ${call.claimSeq} ran while ${later.label} was waiting.`, job, later);
    }
  },

  *'a debounced job is superseded only by a later job of its key that is live or has succeeded'(facts) {
    for (const job of facts.jobs) {
      const [ending, id] = [job.endings.at(-1), successorIdOf(job)];
      if (!ending || id === undefined) continue;
      const later = facts.job(id);
      const hadSetback = ending.executions.some(({ outcome }) =>
        ['retried', 'crashed', 'snoozed'].includes(outcome),
      );
      if (ending.steps.length > 0) yield problem('The job must not give way.', job);
      else if (!hadSetback && facts.requestsOn(job, 'pause').length === 0)
        yield problem('The job had neither failed nor been paused.', job);
      else if (!later || later === job || !sharesKey(facts, job, later))
        yield problem(`The job gave way to ${id}, which is not another job of its key.`, job);
      else if (!mayBeLater(facts, later, job, ending.atMs))
        yield problem(`The job gave way to ${later.label}, which is older.`, job, later);
      else if (
        hadEndedInVain(facts, later, facts.claimedAfterMs({ jobId: job.id, claimSeq: ending.claimSeq }))
      )
        yield problem(`The job gave way to ${later.label}, which had failed or was canceled.`, job, later);
    }
  },
};

/** Returns the id of the job that a debounced job has given way to. */
export function successorIdOf({ definition, endings }: Job): string | undefined {
  return definition.debounce && /^superseded by (\S+) \(debounce\)$/.exec(endings.at(-1)?.error ?? '')?.[1];
}

/** True if the job has certainly failed, crashed or been paused since its last redrive, and before the call's claim. */
function isBack(facts: Facts, job: Job, call: Call): boolean {
  const lastEnding = job.endings.findLast(({ claimSeq }) => claimSeq < call.claimSeq);
  const claimedMs = facts.claimedAfterMs(call);
  return (
    call.failures > 0 ||
    (facts.executionOf({ jobId: job.id, claimSeq: call.claimSeq - 2 })?.outcome === 'crashed' &&
      !lastEnding) ||
    facts
      .requestsOn(job, 'pause')
      .some(
        ({ outcome, isReversal, fromMs, toMs }) =>
          outcome === 'yes' && !isReversal && toMs < claimedMs && fromMs > (lastEnding?.atMs ?? -Infinity),
      )
  );
}

function sharesKey(facts: Facts, job: Job, other: Job): boolean {
  const isSameTenant = !facts.workload.settings.tenancy || other.plan.tenant === job.plan.tenant;
  return other.name === job.name && other.plan.key === job.plan.key && isSameTenant;
}

/** A job that has succeeded must have the newer payload. A live job only has to be the one that runs last. */
function mayBeLater(facts: Facts, later: Job, job: Job, canceledMs: number): boolean {
  const [own, other] = [facts.enqueueOf(job), facts.enqueueOf(later)];
  if (facts.endOf(later).toMs < canceledMs && own && other && other.toMs < own.fromMs) return false;
  // On a server, a job whose transaction has committed late is later too.
  return !facts.isVirtual || (later.createdMs ?? Infinity) >= job.createdMs!;
}

function hadEndedInVain(facts: Facts, later: Job, atMs: number): boolean {
  const ending = later.endings.findLast((each) => each.atMs < atMs - facts.toleranceMs);
  return (
    ending !== undefined && ending.status !== 'succeeded' && facts.requestsOn(later, 'redrive').length === 0
  );
}
