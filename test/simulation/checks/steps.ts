/** Checks the steps of workflows: their results, their idempotency keys and their retries. */
import { type Result } from '../cluster/handlers.js';
import { type Call, hasTimedOut, type Work } from '../history.js';
import { stepsOf } from '../workload/workload.js';
import { mayBeTrial } from './breaker-states.js';
import { type Facts, isSameJson, type Job, problem, type Rules } from './facts.js';
import { pairsOf } from './lists.js';
import {
  isTransactional,
  type MarkInCall,
  marksOf,
  maxRetriesAt,
  roundsOf,
  workflowsOf,
  type WorkInCall,
  worksOf,
} from './workflows.js';

export const STEP_RULES: Rules = {
  *'a recorded step never runs again'(facts) {
    for (const { job, marks, works } of roundsOf(facts))
      for (const mark of marks.filter(({ kind }) => kind !== 'reached'))
        if (works.some((work) => repeats(work, mark)) && !mayBeRetriedByRedrive(job, mark))
          yield problem(`${mark.part} ran again after claim ${mark.call.claimSeq} had its result.`, job);
  },

  *'a step or compensation that has finished runs again only if its execution was interrupted'(facts) {
    for (const job of workflowsOf(facts))
      for (const [earlier, later] of pairsOf(worksOf(job.calls))) {
        const isRepeat =
          earlier.idempotencyKey !== undefined && earlier.idempotencyKey === later.idempotencyKey;
        // A conflict between two transactions repeats a step.
        const mayHaveConflict = !facts.isVirtual && isTransactional(job, earlier);
        const wasRecorded =
          earlier.end === 'done' &&
          !hasTimedOut(earlier) &&
          !facts.mayBeUnrecorded(earlier.call) &&
          !mayHaveConflict;
        if (isRepeat && wasRecorded && later.call.claimSeq >= earlier.call.claimSeq)
          yield problem(`"${earlier.at}" ran again.`, job);
      }
  },

  *'every replay gets the same results in the same order'(facts) {
    for (const { job, marks } of roundsOf(facts))
      for (const [first, second] of pairsOf(marks.filter(({ kind }) => kind === 'passed')))
        if (first.part === second.part && !isSameJson(first.value, second.value))
          yield problem(
            `${first.part} gave ${JSON.stringify(first.value)}, and then ${JSON.stringify(second.value)}.`,
            job,
          );
  },

  *'a replay after a wait gets the job that it has enqueued, until the workflow starts over'(facts) {
    for (const job of workflowsOf(facts))
      for (const call of job.calls) {
        if (facts.executionOf(call)?.outcome !== 'waited') continue;
        for (const later of job.calls.filter(({ claimSeq }) => claimSeq > call.claimSeq))
          for (const [part, id] of Object.entries(call.notices))
            if (part in later.notices && (later.notices[part] === id) === startsOver(job, part, call, later))
              yield problem(
                `${part} gave ${id}, and in claim ${later.claimSeq} ${later.notices[part]}.`,
                job,
              );
      }
  },

  *'a step gives a result that it has returned'(facts) {
    for (const job of workflowsOf(facts)) {
      const done = worksOf(job.calls).filter((work) => work.end === 'done' && !hasTimedOut(work));
      const steps = stepsOf(job.definition).map(({ name }) => name);
      for (const { kind, part, value } of marksOf(job.calls)) {
        if (kind !== 'passed' || !steps.includes(part)) continue;
        if (!done.some(({ id, at }) => id === (value as Result).workId && at === part))
          yield problem(`${part} gave ${JSON.stringify(value)}.`, job);
      }
    }
  },

  *'the attempts of a step share an idempotency key, which no other work has'(facts) {
    for (const { job, works } of roundsOf(facts))
      for (const [first, second] of pairsOf(works.filter(({ idempotencyKey }) => idempotencyKey)))
        if ((first.at === second.at) !== (first.idempotencyKey === second.idempotencyKey))
          yield problem(
            `"${first.at}" had the key ${first.idempotencyKey}, and "${second.at}" had ${second.idempotencyKey}.`,
            job,
          );
  },

  *'a step is retried as often as its options say'(facts) {
    for (const { job, name, attempts, hasGivenUp } of attemptsOf(facts)) {
      const failed = attempts.filter(hasFailed);
      const maxRetries = maxRetriesAt(job, name);
      const isFree = (call: Call): boolean => maxRetries > 0 && mayBeTrial(facts, job, call);
      if (failed.filter(({ call }) => !facts.mayBeUnrecorded(call) && !isFree(call)).length > maxRetries + 1)
        yield problem(`${name} failed ${failed.length} times.`, job);
      const hasOtherCause =
        attempts.some(({ end }) => end === 'unrecoverable') ||
        job.calls.some(({ end }) => end === 'canceled') ||
        stepsOf(job.definition).some((step) => step.name === name && step.atMostOnce);
      if (hasGivenUp && failed.length <= maxRetries && !hasOtherCause)
        yield problem(`${name} failed permanently after ${failed.length} attempts.`, job);
    }
  },

  *'the retry of a step waits for its backoff'(facts) {
    for (const { job, name, attempts } of attemptsOf(facts)) {
      // An undo runs a step again at once, if that step was waiting for a retry.
      const mayBeUndone = job.endings.some(({ status }) => status !== 'succeeded');
      if (mayBeUndone || facts.requestsOn(job, 'reschedule', 'cancel').length > 0) continue;
      for (const [index, attempt] of attempts.entries()) {
        const next = attempts[index + 1];
        if (
          !next ||
          facts.mayBeUnrecorded(attempt.call) ||
          (!hasFailed(attempt) && attempt.end !== 'retryAfter')
        )
          continue;
        const waitMs = hasFailed(attempt) ? job.definition.backoffMs : job.plan.trouble!.forMs;
        if (next.fromMs < (attempt.timedOutMs ?? attempt.toMs) + waitMs - facts.toleranceMs)
          yield problem(`${name} was retried after only ${next.fromMs - attempt.toMs} ms.`, job);
      }
    }
  },
};

const hasFailed = (work: Work): boolean => work.end === 'error' || work.end === 'outage' || hasTimedOut(work);

/** Compares claims and not times, because a node that has lost its claim may still call a step that its successor has recorded. */
function repeats({ at, call, fromMs }: WorkInCall, mark: MarkInCall): boolean {
  return at === mark.part && (call === mark.call ? fromMs > mark.atMs : call.claimSeq > mark.call.claimSeq);
}

/** A redrive starts over only after a complete undo, and only at the first step that was compensated. */
function startsOver({ endings, definition }: Job, notice: string, earlier: Call, later: Call): boolean {
  const { parts = [] } = definition;
  const index = parts.findIndex(({ name }) => name === notice.split(' ')[0]);
  const before = stepsOf({ parts: parts.slice(0, index) }).map(({ name }) => name);
  return endings.some(
    ({ claimSeq, steps }) =>
      claimSeq >= earlier.claimSeq &&
      claimSeq < later.claimSeq &&
      steps.some(({ name }) => name === '@undone') &&
      steps.some(({ name, undone }) => undone && before.includes(name)),
  );
}

/** A redrive gives a step that has failed permanently new attempts. */
function mayBeRetriedByRedrive({ endings }: Job, { kind, call }: MarkInCall): boolean {
  return (
    kind === 'failed' &&
    endings.some(({ status, claimSeq }) => status === 'failed' && claimSeq >= call.claimSeq)
  );
}

/** Lists the attempts of each step, for the jobs that were never redriven. */
function attemptsOf(facts: Facts) {
  const jobs = workflowsOf(facts).filter((job) => facts.requestsOn(job, 'redrive').length === 0);
  return jobs.flatMap((job) =>
    stepsOf(job.definition).map(({ name }) => ({
      job,
      name,
      attempts: worksOf(job.calls).filter(({ at }) => at === name),
      hasGivenUp: marksOf(job.calls).some(({ kind, part }) => kind === 'failed' && part === name),
    })),
  );
}
