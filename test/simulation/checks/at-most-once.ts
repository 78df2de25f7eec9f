/** Checks the jobs and steps with `atMostOnce`. No fault excuses a second start. */
import { type Call } from '../history.js';
import { stepsOf } from '../workload/workload.js';
import { isCrashEnding, isUnknownOutcome, livesOf } from './endings.js';
import { type Facts, type Job, problem, type Rules } from './facts.js';
import { pairsOf } from './lists.js';
import { workflowsOf, worksOf } from './workflows.js';

export const AT_MOST_ONCE_RULES: Rules = {
  *'a job with atMostOnce starts again only after a redrive or its own snooze'(facts) {
    for (const job of onceJobsOf(facts))
      for (const [first, second] of pairsOf(job.calls.toSorted((a, b) => a.claimSeq - b.claimSeq)))
        if (first.end !== 'snoozed' && !hasEndedBetween(job, first, second))
          yield problem(`The handler started in the claims ${first.claimSeq} and ${second.claimSeq}.`, job);
  },

  *'a step with atMostOnce starts again only after a redrive'(facts) {
    for (const job of workflowsOf(facts))
      for (const { name } of stepsOf(job.definition).filter(({ atMostOnce }) => atMostOnce)) {
        const calls = worksOf(job.calls).flatMap(({ at, call }) => (at === name ? call : []));
        for (const [first, second] of pairsOf(calls.sort((a, b) => a.claimSeq - b.claimSeq)))
          if (!hasEndedBetween(job, first, second))
            yield problem(`${name} started in the claims ${first.claimSeq} and ${second.claimSeq}.`, job);
      }
  },

  *'a step with atMostOnce that has succeeded starts again only if it was undone'(facts) {
    for (const job of workflowsOf(facts))
      for (const { claimSeq, steps } of job.endings)
        for (const { name } of stepsOf(job.definition).filter(({ atMostOnce }) => atMostOnce)) {
          if (!steps.some((step) => step.name === name && step.state === 'succeeded')) continue;
          const again = worksOf(job.calls).find(({ at, call }) => at === name && call.claimSeq > claimSeq);
          const wasUndone = job.endings.some(
            (ending) =>
              ending.claimSeq >= claimSeq &&
              ending.claimSeq < (again?.call.claimSeq ?? 0) &&
              ending.steps.some((step) => step.name === name && step.undone),
          );
          if (again && !wasUndone)
            yield problem(`${name} started again in claim ${again.call.claimSeq}.`, job);
        }
  },

  *'an interrupted job with atMostOnce says that its outcome is unknown'(facts) {
    for (const job of onceJobsOf(facts))
      for (const [ending, executions] of livesOf(job)) {
        const wasInterrupted = executions.some(({ claimSeq, outcome }) => {
          const call = job.calls.find((each) => each.claimSeq === claimSeq);
          const hasTimedOut = call?.abort?.cause === 'timeout' && outcome === 'failed';
          return call && call.end !== 'snoozed' && (hasTimedOut || ['crashed', 'released'].includes(outcome));
        });
        if (
          wasInterrupted &&
          ending.status === 'failed' &&
          !isUnknownOutcome(ending) &&
          !isCrashEnding(ending)
        )
          yield problem(`The job failed with ${ending.error}.`, job);
      }
  },

  *'the outcome of a job is only unknown if it had a slot when it was interrupted'(facts) {
    for (const job of onceJobsOf(facts))
      for (const [ending, executions] of livesOf(job)) {
        // A job that was only claimed ahead, or that was released before its start, has no such execution.
        const mayHaveStarted = executions.some(
          ({ claimSeq, outcome, endedMs, node = '' }) =>
            job.calls.some((call) => call.claimSeq === claimSeq) ||
            (['crashed', 'released', 'snoozed'].includes(outcome) &&
              facts.faults(facts.claimedAfterMs({ jobId: job.id, claimSeq }), endedMs, node.split('.')[0])
                .length > 0),
        );
        if (facts.isVirtual && isUnknownOutcome(ending) && !mayHaveStarted)
          yield problem('The outcome is unknown, although the job has not started.', job);
      }
  },
};

function onceJobsOf({ jobs }: Facts): Job[] {
  return jobs.filter(({ definition }) => definition.atMostOnce);
}

/** Only a redrive lets a job go on after it has ended. */
function hasEndedBetween({ endings }: Job, first: Call, second: Call): boolean {
  return endings.some(({ claimSeq }) => claimSeq >= first.claimSeq && claimSeq < second.claimSeq);
}
