/** Checks the life of single jobs: that none is lost or made up, and how retries, timeouts, crashes and expiry end a job. */
import { type Result } from '../cluster/handlers.js';
import { FAILURE_SUFFIX } from '../cluster/observer.js';
import { type Call, type Ending, type RecordedExecution } from '../history.js';
import { CLAIM_RULES, type ClaimHistory } from './claims.js';
import { type Facts, type Job, problem, REACTION_MS, type Rules } from './facts.js';

const claimRules: Rules = Object.fromEntries(
  Object.entries(CLAIM_RULES).map(([title, rule]) => [
    title,
    (facts: Facts) =>
      facts.jobs.flatMap((job) =>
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
      const jobs = facts.jobs.filter(({ label }) => label === action.job.label);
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
      for (const { outcome, claimSeq } of facts.executionsOf(job)) {
        const call = job.calls.find((each) => each.claimSeq === claimSeq);
        const hasFailed = call?.end === 'threw' || call?.abort?.cause === 'timeout';
        const isRight = {
          succeeded: call?.end === 'returned' && call.abort?.cause !== 'timeout',
          retried: hasFailed || !facts.isVirtual,
          snoozed:
            call?.end === 'snoozed' ||
            lastWorkOf(call) === 'retryAfter' ||
            job.definition.parts !== undefined ||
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
          ['retried', 'failed'].includes(outcome) &&
          lastWorkOf(call) === 'retryAfter' &&
          !call?.abort
        )
          yield problem(`Claim ${claimSeq} threw an error with retryAfter, which used a retry.`, job);
      }
  },

  *'a job fails permanently exactly when its retries are used up'(facts) {
    for (const job of facts.jobs)
      for (const [ending, executions] of livesOf(job)) {
        const { maxRetries, parts } = job.definition;
        const retries = executions.filter(({ outcome }) => outcome === 'retried');
        const failure = executions.find(
          ({ outcome }) =>
            outcome === 'failed' ||
            (outcome === 'crashed' && ending.status === 'failed' && isCrashEnding(ending)),
        );
        const call = job.calls.find(({ claimSeq }) => claimSeq === failure?.claimSeq);
        const isFinal = (each: Call | undefined): boolean =>
          !each?.abort &&
          ['UnrecoverableError', 'StepFailedError', 'BatchFailedError'].includes(each?.error?.name ?? '');
        if (!parts && retries.length > maxRetries)
          yield problem(`The job was retried ${retries.length} times.`, job);
        if (retries.some(({ claimSeq }) => isFinal(job.calls.find((each) => each.claimSeq === claimSeq))))
          yield problem('The job was retried after an unrecoverable error.', job);
        if (!parts && ending.failures !== retries.length + Number(failure?.outcome === 'failed'))
          yield problem(`The job counts ${ending.failures} failures, but its executions do not.`, job);
        if (ending.status !== 'failed' || isCrashEnding(ending) || isUndoFailure(ending) || isExpiry(ending))
          continue;
        const isContinuedUndo = job.endings.some(
          (earlier) => earlier.claimSeq < ending.claimSeq && isUndoFailure(earlier),
        );
        // The time limit can pass while a replay still loads its steps.
        const hasFailed = call
          ? call.end === 'threw' || call.abort?.cause === 'timeout'
          : /JOB_TIMEOUT/.test(ending.error ?? '');
        if (!isContinuedUndo && !isFinal(call) && (retries.length < maxRetries || !hasFailed))
          yield problem(
            `The job failed after ${retries.length} of ${maxRetries} retries: ${ending.error}`,
            job,
          );
      }
  },

  *'a job does not start before its delay, backoff or snooze is over'(facts) {
    for (const job of facts.jobs) {
      // A cancel makes a job due at once, so that the job can undo its steps.
      const mayBeCanceled = job.definition.parts && (job.parentId ?? facts.requestsOn(job, 'cancel')[0]);
      if (facts.requestsOn(job, 'reschedule').length > 0 || mayBeCanceled) continue;
      for (const call of job.calls) {
        const dueMs = earliestDueMs(facts, job, call.claimSeq);
        if (call.fromMs < dueMs - facts.toleranceMs)
          yield problem(`Claim ${call.claimSeq} started ${dueMs - call.fromMs} ms early.`, job);
      }
    }
  },

  *'a job is due when its delay, backoff, snooze or new time says'(facts) {
    if (!facts.isVirtual) return;
    for (const job of facts.jobs.filter(({ definition }) => !definition.debounce))
      for (const { jobs, fromMs } of facts.history.samples) {
        const seen = jobs.get(job.id);
        if (seen?.status !== 'pending' || seen.dueMs <= fromMs) continue;
        const last = facts.executionsOf(job).findLast(({ claimSeq }) => claimSeq <= seen.claimSeq);
        if ((!last && seen.claimSeq > 0) || facts.wasDropped(job)) continue;
        // The longest wait after a crash is a minute.
        const crashMs = last?.outcome === 'crashed' && seen.crashes > 1 ? 60_000 : 0;
        // Ratchet itself snoozes or releases a job whose requests fail, and chooses the wait.
        if (['snoozed', 'released'].includes(last?.outcome ?? '') && !facts.isCalm(0, fromMs)) continue;
        const waitMs = crashMs + plannedWaitMs(facts, job, last);
        const latestMs = Math.max(
          (last?.endedMs ?? job.createdMs ?? Infinity) + waitMs,
          ...facts
            .requestsOn(job, 'reschedule')
            .map(({ toMs, action }) => toMs + (action as { delayMs: number }).delayMs),
        );
        if (seen.dueMs > latestMs + facts.toleranceMs) {
          yield problem(`The job is due at ${seen.dueMs}, but should be due by ${latestMs}.`, job);
          break;
        }
      }
  },

  *'a handler is aborted at its timeout, and not before'(facts) {
    for (const [call, job] of facts.calls) {
      const { timeoutMs = Infinity, parts, isTransactional } = job.definition;
      const ranMs = Math.min(call.abort?.atMs ?? Infinity, call.toMs) - call.fromMs;
      // The time limit begins before a replay loads its steps, or a transaction is begun.
      const timedOutAfterMs = call.abort?.cause === 'timeout' ? call.abort.atMs - call.fromMs : Infinity;
      if (!parts && !isTransactional && facts.isVirtual && timedOutAfterMs < timeoutMs - facts.toleranceMs)
        yield problem(`Claim ${call.claimSeq} timed out after only ${timedOutAfterMs} ms.`, job);
      if (ranMs > timeoutMs + REACTION_MS && facts.isCalm(call.fromMs, call.fromMs + ranMs, call.node))
        yield problem(`Claim ${call.claimSeq} ran for ${ranMs} ms.`, job);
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

  *'a job expires when it is too old, and not before'(facts) {
    for (const job of facts.jobs) {
      const { expiresInMs = Infinity, debounce, parts } = job.definition;
      const createdMs = job.createdMs ?? facts.enqueueOf(job)?.toMs;
      if (createdMs === undefined || facts.requestsOn(job, 'reschedule').length > 0) continue;
      const delayMs = facts.enqueueOf(job)?.action.delayMs ?? 0;
      const [first] = job.endings;
      if (
        first &&
        isExpiry(first) &&
        !facts.history.schedules.has(job.label) &&
        first.atMs < createdMs + delayMs + expiresInMs - facts.toleranceMs
      )
        yield problem('The job expired too early.', job);
      for (const ending of job.endings.filter(isExpiry)) {
        const redrive = facts
          .requestsOn(job, 'redrive')
          .findLast(({ toMs, outcome }) => toMs < ending.atMs && outcome === 'yes');
        if (redrive && ending.atMs < redrive.fromMs + expiresInMs - facts.toleranceMs)
          yield problem('A redrive did not restart the time.', job);
        if (
          job.calls.some(
            ({ claimSeq, marks }) =>
              claimSeq < ending.claimSeq && marks.some(({ kind }) => kind === 'passed'),
          ) &&
          !redrive
        )
          yield problem('The job expired although it had recorded a step.', job);
      }
      const tooLateMs =
        createdMs + delayMs + (debounce?.maxWaitMs ?? 0) + expiresInMs + (facts.isVirtual ? 0 : 1_000);
      const attempts = job.calls
        .slice(0, parts ? 1 : undefined)
        .filter(({ claimSeq }) => claimSeq <= (first?.claimSeq ?? Infinity));
      if (attempts.some((call) => facts.wasClaimedIn(call, { fromMs: tooLateMs, toMs: Infinity })))
        yield problem('The job started although it had expired.', job);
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
            label !== job.label ||
            (workload.settings.hasTenants && !facts.wasRenamed(job) && tenant !== job.plan.tenant),
        )
      )
        yield problem('The failure handler got the wrong payload or context.', job);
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
      hasStoredResult:
        (ending?.result as Result | undefined)?.workId ===
        (call.works.find(({ at }) => at === 'handler')?.id ?? 0),
      needsRecord:
        ending !== undefined &&
        call.claimSeq <= ending.claimSeq &&
        !(call === job.calls[0] && wasCanceled(facts, job)),
    })),
  };
}

function wasCanceled(facts: Facts, job: Job): boolean {
  return (
    facts.requestsOn(job, 'cancel').length > 0 || job.endings.some(({ status }) => status === 'canceled')
  );
}

/** Returns each ending with the executions since the previous ending. */
function livesOf({ endings }: Job): [Ending, RecordedExecution[]][] {
  return endings.map((ending, index) => [
    ending,
    ending.executions.filter(({ claimSeq }) => claimSeq > (endings[index - 1]?.claimSeq ?? 0)),
  ]);
}

/** Returns the earliest time at which the job can be due for a claim, by what happened before that claim. */
function earliestDueMs(facts: Facts, job: Job, claimSeq: number): number {
  const last = facts.executionsOf(job).findLast((execution) => execution.claimSeq < claimSeq);
  const call = job.calls.find((each) => each.claimSeq === last?.claimSeq);
  const sinceMs = last
    ? Math.min(last.endedMs, call?.toMs ?? -Infinity, call?.abort?.atMs ?? Infinity)
    : facts.enqueueOf(job)?.fromMs;
  return (sinceMs ?? -Infinity) + plannedWaitMs(facts, job, last);
}

/** Returns how long the job must wait after an execution, or after its enqueue. */
function plannedWaitMs(facts: Facts, job: Job, last: RecordedExecution | undefined): number {
  if (!last) return facts.enqueueOf(job)?.action.delayMs ?? 0;
  const call = job.calls.find(({ claimSeq }) => claimSeq === last.claimSeq);
  if (last.outcome === 'snoozed' && (call?.end === 'snoozed' || lastWorkOf(call) === 'retryAfter'))
    return job.plan.trouble!.forMs;
  if (last.outcome !== 'retried') return 0;
  const [, executions = []] =
    livesOf(job).find(([, life]) => life.some(({ claimSeq }) => claimSeq === last.claimSeq)) ?? [];
  const earlier = executions.filter(
    ({ outcome, claimSeq }) => outcome === 'retried' && claimSeq < last.claimSeq,
  );
  return job.definition.backoffMs * (job.definition.doublesBackoff ? 2 ** earlier.length : 1);
}

const lastWorkOf = (call: Call | undefined): string | undefined => call?.works.at(-1)?.end;
const isCrashEnding = ({ status, error }: Ending): boolean =>
  status === 'failed' && /crash \d+, the budget/.test(error ?? '');
const isExpiry = ({ status, error }: Ending): boolean =>
  status === 'failed' && /JOB_EXPIRED/.test(error ?? '');
export const isUndoFailure = ({ status, error }: Ending): boolean =>
  status === 'failed' && /undo failed|UNDO_FAILED/.test(error ?? '');
