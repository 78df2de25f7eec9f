/** Checks that no job is lost or made up, and that its record agrees with what its handler did. */
import { whyNotKept } from '../../../lib/jobs/values/result-codec.js';
import { has } from '../cluster/habits.js';
import { type Result } from '../cluster/handlers.js';
import { type Call, type RecordedExecution } from '../history.js';
import { mayBeTrial } from './breaker-states.js';
import { CLAIM_RULES, type ClaimHistory } from './claims.js';
import { type Facts, type Job, problem, type Rules } from './facts.js';

const claimRules: Rules = Object.fromEntries(
  Object.entries(CLAIM_RULES).map(([title, rule]) => [
    title,
    (facts: Facts) =>
      facts.jobs
        .filter((job) => !facts.mayBeInsertedTwice(job))
        .flatMap((job) =>
          rule(claimHistoryOf(facts, job)).map((claimSeq) => problem(`See claim ${claimSeq}.`, job)),
        ),
  ]),
);

export const JOB_RULES: Rules = {
  ...claimRules,

  *'an accepted job is not lost'(facts) {
    for (const { jobId, action } of facts.requests('enqueue'))
      if (jobId && !facts.job(jobId)) yield problem(`Job ${action.job.label} was accepted, and never seen.`);
    const live = facts.history.samples.at(-1)?.jobs;
    for (const job of facts.jobs)
      if (!live?.has(job.id) && job.endings.length === 0 && !facts.wasDropped(job))
        yield problem('The job has disappeared.', job);
  },

  *'an enqueue creates one job at most, and none if it is rejected or rolled back'(facts) {
    for (const { action, outcome, jobId } of facts.requests('enqueue')) {
      const jobs = facts.jobs.filter((job) => job.label === action.job.label);
      const wasMerged = jobs[0]?.definition.debounce && jobId !== undefined;
      if (jobs.length > (outcome === 'no' && !wasMerged ? 0 : 1))
        yield problem(`The call answered "${outcome}", and created ${jobs.length} jobs.`, ...jobs);
    }
  },

  *'a job that has ended runs again only after a redrive'(facts) {
    for (const job of facts.jobs)
      for (const ending of job.endings) {
        const continues =
          job.calls.some(({ claimSeq }) => claimSeq > ending.claimSeq) ||
          job.endings.at(-1) !== ending ||
          facts.history.samples.some(
            ({ fromMs, jobs }) => facts.isVirtual && fromMs > ending.atMs && jobs.has(job.id),
          );
        const redrives = facts.requestsOn(job, 'redrive').filter(({ toMs }) => toMs >= ending.atMs);
        if (continues && (ending.status !== 'failed' || redrives.length === 0))
          yield problem(`The job went on after it had ${ending.status}.`, job);
        if (
          !continues &&
          redrives.some(({ outcome, fromMs }) => outcome === 'yes' && fromMs > ending.atMs) &&
          facts.endOf(job).toMs < Infinity
        )
          yield problem('The job did not run after its redrive.', job);
      }
  },

  *'the recorded outcome of an execution is what its handler did'(facts) {
    for (const job of facts.jobs)
      for (const execution of facts.executionsOf(job)) {
        const { outcome, claimSeq } = execution;
        const call = job.calls.find((each) => each.claimSeq === claimSeq);
        const hasFailed = call?.end === 'threw' || call?.abort?.cause === 'timeout';
        const isRight = {
          succeeded: call?.end === 'returned' && call.abort?.cause !== 'timeout',
          retried: hasFailed || (!call && mayHaveTimedOutEarly(facts, job, execution)) || !facts.isVirtual,
          snoozed:
            call?.end === 'snoozed' ||
            (hasFailed && job.maxRetries > 0 && mayBeTrial(facts, job, call)) ||
            call?.works.at(-1)?.end === 'retryAfter' ||
            isFirstFaultOfDatabase(facts, job, claimSeq) ||
            (call !== undefined && mayHaveAwaitedStream(facts, job, call)) ||
            job.definition.parts !== undefined ||
            (!call && mayHaveLackedAnswer(facts, job, execution)) ||
            !facts.isVirtual,
          waited: job.definition.parts !== undefined,
        }[outcome];
        if (isRight === false)
          yield problem(
            `Claim ${claimSeq} is recorded as ${outcome}, but the handler ${call?.end ?? 'never ran'}.`,
            job,
          );
        if (
          !job.definition.parts &&
          !job.definition.atMostOnce &&
          ['retried', 'failed'].includes(outcome) &&
          call?.works.at(-1)?.end === 'retryAfter' &&
          !call.abort
        )
          yield problem(`Claim ${claimSeq} threw an error with retryAfter, which used a retry.`, job);
      }
  },
};

function claimHistoryOf(facts: Facts, job: Job): ClaimHistory {
  const ending = facts.wasDropped(job) ? undefined : job.endings.at(-1);
  return {
    isEnded: !facts.history.samples.at(-1)?.jobs.has(job.id),
    succeededClaimSeq: ending?.status === 'succeeded' ? ending.claimSeq : undefined,
    recordedClaimSeqs: facts.executionsOf(job).map(({ claimSeq }) => claimSeq),
    calls: job.calls.map((call) => ({
      claimSeq: call.claimSeq,
      hasReturned: call.end === 'returned',
      hasStoredResult: facts.history.plans.get(call.label)?.returnsTooMuch
        ? whyNotKept(ending?.result) !== undefined
        : (ending?.result as Result | undefined)?.workId ===
          (call.works.find(({ at }) => at === 'handler')?.id ?? 0),
      needsRecord:
        ending !== undefined &&
        call.claimSeq <= ending.claimSeq &&
        !(call === job.calls[0] && wasCanceled(facts, job)),
    })),
  };
}

/**
 * A node that cannot load a job's data key, search for its successor, or store its generated default or its mark snoozes the job
 * without calling its handler.
 */
function mayHaveLackedAnswer(facts: Facts, job: Job, { endedMs, node = '' }: RecordedExecution): boolean {
  const { isEncrypted } = facts.workload.settings;
  const asks =
    isEncrypted === true ||
    job.definition.atMostOnce === true ||
    job.definition.debounce !== undefined ||
    has(job.definition, 'generatesDefault');
  return asks && !facts.isCalm(endedMs, endedMs, node.split('.')[0]);
}

/** A timeout uses no retry if the database cannot store the job's values at that moment, because the job cannot end without them. */
function mayHaveAwaitedStream(facts: Facts, { definition }: Job, { abort, node }: Call): boolean {
  return (
    definition.emits === true && abort?.cause === 'timeout' && !facts.isCalm(abort.atMs, abort.atMs, node)
  );
}

/**
 * The time limit begins before the handler. With a slow database, it can end while the context is restored, or while an undo
 * stops the job's batches.
 */
function mayHaveTimedOutEarly(
  facts: Facts,
  { definition }: Job,
  { endedMs, node = '' }: RecordedExecution,
): boolean {
  const { timeoutMs, restoreMs, parts } = definition;
  if (!timeoutMs || !parts || !(restoreMs || parts.some(({ kind }) => kind === 'batch'))) return false;
  return !facts.isCalm(endedMs - timeoutMs, endedMs, node.split('.')[0]);
}

/** A job is postponed if the database fails its `ctx.enqueue`, but not twice in a row. */
function isFirstFaultOfDatabase(facts: Facts, job: Job, claimSeq: number): boolean {
  const wasPostponed = (claim: number): boolean =>
    job.calls.some(
      (call) =>
        call.claimSeq === claim &&
        ['STORE_FAULT', 'ENQUEUE_IN_DOUBT'].includes(call.error?.code ?? '') &&
        facts.executionOf(call)?.outcome === 'snoozed',
    );
  return wasPostponed(claimSeq) && !wasPostponed(claimSeq - 1);
}

function wasCanceled(facts: Facts, job: Job): boolean {
  return (
    facts.requestsOn(job, 'cancel').length > 0 || job.endings.some(({ status }) => status === 'canceled')
  );
}
