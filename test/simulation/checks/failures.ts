/** Checks how errors and crashes are counted, when they end a job, and that its failure handler then runs. */
import { API_KEY } from '../cluster/service.js';
import { FAILURE_SUFFIX } from '../cluster/observer.js';
import { type Call, type Ending } from '../history.js';
import {
  isCrashEnding,
  isCutOff,
  isExpiry,
  isStoreFault,
  isTimeout,
  isUndoFailure,
  isUnknownOutcome,
  livesOf,
} from './endings.js';
import { type Facts, type Job, problem, type Rules } from './facts.js';
import { isUndo } from './workflows.js';

/** A job whose outcome the database has refused runs again this many times in a row without using a retry. */
const MAX_EXCUSED_TRIES = 3;

export const FAILURE_RULES: Rules = {
  *'a job fails permanently exactly when its retries are used up'(facts) {
    for (const job of facts.jobs)
      for (const [ending, executions] of livesOf(job)) {
        const { maxRetries } = job;
        const { parts } = job.definition;
        const retries = executions.filter(({ outcome }) => outcome === 'retried');
        const failure = executions.find(
          ({ outcome }) => outcome === 'failed' || (outcome === 'crashed' && isCrashEnding(ending)),
        );
        const call = job.calls.find(({ claimSeq }) => claimSeq === failure?.claimSeq);
        const isFinal = (each: Call | undefined): boolean =>
          !each?.abort &&
          [
            'UnrecoverableError',
            'StepFailedError',
            'BatchFailedError',
            'JobFailedError',
            'JobCanceledError',
          ].includes(each?.error?.name ?? '');
        if (!parts && retries.length > maxRetries)
          yield problem(`The job was retried ${retries.length} times.`, job);
        if (retries.some(({ claimSeq }) => isFinal(job.calls.find((each) => each.claimSeq === claimSeq))))
          yield problem('The job was retried after an unrecoverable error.', job);
        if (!parts && ending.failures !== retries.length + Number(failure?.outcome === 'failed'))
          yield problem(`The job counts ${ending.failures} failures, but its executions do not.`, job);
        if (ending.status !== 'failed' || isCrashEnding(ending) || isUndoFailure(ending) || isExpiry(ending))
          continue;
        if (job.definition.atMostOnce && isUnknownOutcome(ending)) continue;
        const isContinuedUndo = job.endings.some(
          (earlier) => earlier.claimSeq < ending.claimSeq && isUndoFailure(earlier),
        );
        // The time limit can pass while a replay still loads its steps.
        const hasFailed = call
          ? call.end === 'threw' ||
            call.abort?.cause === 'timeout' ||
            hasFailedCommit(facts, job, call, ending)
          : isTimeout(ending);
        if (!isContinuedUndo && !isFinal(call) && (retries.length < maxRetries || !hasFailed))
          yield problem(
            `The job failed after ${retries.length} of ${maxRetries} retries: ${ending.error}`,
            job,
          );
      }
  },

  *'without retries and redeliveries, the database never postpones a handler that has started'(facts) {
    for (const [call, job] of facts.calls) {
      if (!runsOnce(facts, job) || !facts.executionOf(call)?.isDatabaseFault) continue;
      // A workflow that is stopped between its steps repeats none of them.
      if (job.definition.parts && (!call.error || call.error.code === 'EXECUTION_ENDED')) continue;
      // An undo replays the handler in any case.
      if (!job.calls.some((each) => each.claimSeq <= call.claimSeq && isUndo(facts, each, job)))
        yield problem(`Claim ${call.claimSeq} was postponed.`, job);
    }
  },

  *'the first lost connection in a row uses no retry'(facts) {
    for (const job of facts.jobs.filter((each) => !each.definition.parts && !runsOnce(facts, each)))
      for (const [, executions] of livesOf(job)) {
        // A release and a crash leave an outage as it was.
        const decided = executions.filter(({ outcome }) => outcome !== 'released' && outcome !== 'crashed');
        for (const [index, { hasLostConnection, claimSeq }] of decided.entries())
          if (hasLostConnection && decided[index - 1]?.outcome !== 'snoozed')
            yield problem(`Claim ${claimSeq} used a retry.`, job);
      }
  },

  *'ctx.maxRetries is the option of the call, or else of the definition'(facts) {
    for (const [call, job] of facts.calls)
      if (call.maxRetries !== job.maxRetries)
        yield problem(`Claim ${call.claimSeq} had ${call.maxRetries} instead of ${job.maxRetries}.`, job);
  },

  *'isLastAttempt says whether an ordinary error fails the job'(facts) {
    for (const [call, job] of facts.calls) {
      if (job.definition.parts || call.error?.name === 'UnrecoverableError') continue;
      const outcome = facts.executionOf(call)?.outcome;
      // A retry that expires before it is due never calls the handler.
      const expires = job.endings.some((ending) => isExpiry(ending) && ending.claimSeq > call.claimSeq);
      const mayBeOver =
        job.definition.expiresInMs !== undefined &&
        (expires || facts.requestsOn(job, 'cancel', 'reschedule').length > 0 || job.calls.at(-1) === call);
      if (outcome === 'retried' && mayBeOver) continue;
      if (outcome === (call.isLastAttempt ? 'retried' : 'failed'))
        yield problem(
          `Claim ${call.claimSeq} was ${outcome}, but isLastAttempt was ${call.isLastAttempt}.`,
          job,
        );
    }
  },

  *'a failed job shows the error that its handler threw'(facts) {
    for (const job of facts.jobs)
      for (const [ending, executions] of livesOf(job)) {
        const failure = executions.find(({ outcome }) => outcome === 'failed');
        const call = job.calls.find(({ claimSeq }) => claimSeq === failure?.claimSeq);
        // An undo that is continued after a redrive ends with the error of an earlier life. If Ratchet has ended the
        // execution, the job shows the cause of that.
        if (
          ending.status !== 'failed' ||
          !call?.error ||
          call.error.code === 'EXECUTION_ENDED' ||
          call.abort ||
          isCrashEnding(ending) ||
          job.endings.some(isUndoFailure)
        )
          continue;
        if (!ending.error?.includes(call.error.message.replace(API_KEY, '[redacted]').split('\n', 1).join()))
          yield problem(`The job shows "${ending.error}" instead of "${call.error.message}".`, job);
      }
  },

  *'a job is taken from a node only if that node has stopped or was silent'(facts) {
    if (!facts.isVirtual) return;
    for (const job of facts.jobs)
      for (const { outcome, claimSeq, node = '', endedMs } of facts.executionsOf(job)) {
        const call = job.calls.find((each) => each.claimSeq === claimSeq);
        if (outcome !== 'crashed' && (outcome !== 'released' || !call)) continue;
        const sinceMs = call ? facts.claimedAfterMs(call) : 0;
        const faults = facts.faults(sinceMs - facts.workload.settings.graceMs, endedMs, node.split('.')[0]);
        const silentMs = faults
          .filter(({ kind }) => kind !== 'drain')
          .reduce(
            (sum, { kind, fromMs, toMs }) =>
              sum + (kind === 'kill' ? Infinity : Math.min(toMs, endedMs) - fromMs),
            0,
          );
        const wasDrainDisturbed = silentMs > 0 && faults.some(({ kind }) => kind === 'drain');
        const isJustified =
          outcome === 'released'
            ? faults.length > 0
            : wasDrainDisturbed || silentMs >= facts.workload.settings.graceMs / 3;
        if (!isJustified)
          yield problem(`Claim ${claimSeq} is recorded as ${outcome}, although ${node} was healthy.`, job);
      }
  },

  *'crashes are counted apart from failures, and end a job only beyond their budget'(facts) {
    const budget = facts.workload.settings.maxCrashRedeliveries;
    for (const job of facts.jobs)
      for (const [ending, executions] of livesOf(job)) {
        const crashes = executions.filter(({ outcome }) => outcome === 'crashed').length;
        if (isCrashEnding(ending) && crashes <= budget && !job.endings.some(isUndoFailure))
          yield problem(`The job failed after only ${crashes} crashes.`, job);
        // A workflow's counts start again with each step that it records.
        if (job.definition.parts) continue;
        if (ending.crashes !== crashes)
          yield problem(`The job counts ${ending.crashes} of its ${crashes} crashes.`, job);
        if (crashes > budget + Number(ending.status === 'failed'))
          yield problem(`The job survived ${crashes} crashes.`, job);
        const kills = job.calls.filter(
          ({ end, claimSeq }) =>
            end === 'killed' &&
            executions.some((each) => each.claimSeq === claimSeq && each.outcome === 'released'),
        );
        if (kills.length > 1 && facts.faults(0, Infinity).every(({ kind }) => kind === 'kill'))
          yield problem('More than one crash of the job was not counted.', job);
      }
  },

  *'a failure handler runs for each permanent failure, and for nothing else'(facts) {
    const { jobs, history, workload } = facts;
    for (const job of jobs) {
      const failures = job.definition.hasFailureHandler
        ? job.endings.filter(({ status }) => status === 'failed').length
        : 0;
      const failureJobs = [...history.jobs.values()].filter(
        ({ name, parentId }) => name.endsWith(FAILURE_SUFFIX) && parentId === job.id,
      );
      if (failureJobs.length !== failures)
        yield problem(`${failures} failures have ${failureJobs.length} failure jobs.`, job);
      const calls = history.failureCalls.filter(({ failedJobId }) => failedJobId === job.id);
      if (calls.length < failureJobs.filter(({ endings }) => !endings.some(isCrashEnding)).length)
        yield problem('The failure handler was not called.', job, ...failureJobs);
      if (
        calls.some(
          ({ label, tenant }) =>
            label !== job.label || (workload.settings.hasTenants && tenant !== job.plan.tenant),
        )
      )
        yield problem('The failure handler got the wrong payload or context.', job);
    }
  },
};

function runsOnce({ workload }: Facts, job: Job): boolean {
  return job.definition.atMostOnce ?? (job.maxRetries === 0 && workload.settings.maxCrashRedeliveries === 0);
}

/** True if a fault has kept a transactional handler from committing, in a way that uses a retry. */
function hasFailedCommit(facts: Facts, job: Job, call: Call, ending: Ending): boolean {
  const released = ending.executions.filter(
    ({ claimSeq, outcome }) => outcome === 'released' && claimSeq < call.claimSeq,
  );
  return (
    job.definition.isTransactional === true &&
    facts.faults(call.fromMs, facts.executionOf(call)!.endedMs, call.node).length > 0 &&
    (isCutOff(ending) ||
      (isStoreFault(ending) && (released.length >= MAX_EXCUSED_TRIES || runsOnce(facts, job))))
  );
}
