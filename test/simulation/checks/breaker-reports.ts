/**
 * Checks that a node tells its circuit breakers what the handlers did. `breakers.ts` checks what the store makes of these reports.
 * A report counts here once it is sent, so a fault of the network excuses nothing.
 */
import { type Call, hasTimedOut, type Work } from '../history.js';
import { stepsOf } from '../workload/workload.js';
import { breakersOf, isSameClaim, mayBeTrial, type Start } from './breaker-states.js';
import { type Facts, type Job, problem, REACTION_MS, type Rules } from './facts.js';
import { isUndo } from './workflows.js';

export const BREAKER_REPORT_RULES: Rules = {
  *'each error and each timeout counts once for a breaker, and nothing else does'(facts) {
    for (const { name, starts, reports } of breakersOf(facts))
      for (const { call, job } of starts) {
        const count = sentBy(facts, name, call).filter(({ verdict }) => verdict === 'failed').length;
        // Whatever a killed process sends never arrives.
        const arrived = reports.filter((each) => each.verdict === 'failed' && isSameClaim(each, call)).length;
        if (count < certainFailuresOf(facts, job, call) || arrived > mostFailuresOf(facts, job, call))
          yield problem(`Claim ${call.claimSeq} reported ${count} failures to ${name}.`, job);
      }
  },

  *'a breaker learns of an outcome at once'(facts) {
    for (const { name, starts } of breakersOf(facts))
      for (const { call, job } of starts) {
        const endMs = call.abort?.cause === 'timeout' ? call.abort.atMs : facts.slotEndMs(call);
        const isLate = sentBy(facts, name, call).some(({ atMs }) => atMs > endMs + REACTION_MS);
        if (isLate && facts.isCalm(endMs, endMs + REACTION_MS, call.node))
          yield problem(`Claim ${call.claimSeq} reported late to ${name}.`, job);
      }
  },

  *'a breaker closes when its trial succeeds, or runs a step and is then suspended'(facts) {
    for (const { name, trials } of breakersOf(facts))
      for (const trial of trials)
        if (showsRecovery(facts, trial) && !reportsSuccess(facts, name, trial.call))
          yield problem(`The breaker of ${name} stayed open.`, trial.job);
  },

  *'a breaker is not closed by a trial that has failed, was aborted, or has only snoozed'(facts) {
    for (const { name, starts } of breakersOf(facts))
      for (const { call, job } of starts) {
        if (!reportsSuccess(facts, name, call) || call.end === 'killed') continue;
        const hasWorked =
          call.end === 'returned' || call.works.some(({ at, end }) => at !== 'handler' && end === 'done');
        // A handler that has canceled its job can still run into its timeout.
        const wasAborted = call.abort !== undefined && call.end !== 'canceled';
        if (!hasWorked || wasAborted || certainFailuresOf(facts, job, call) > 0)
          yield problem(`The breaker of ${name} closed.`, job);
      }
  },

  *'a breaker is not closed by a replay that ran nothing'(facts) {
    for (const { name, starts } of breakersOf(facts))
      for (const { call, job } of starts)
        if (
          call.end === 'returned' &&
          call.works.length === 0 &&
          call.forgottenSteps.length === 0 &&
          job.calls.some((each) => each.claimSeq < call.claimSeq && hasRecorded(facts, each)) &&
          reportsSuccess(facts, name, call) &&
          !worksOutsideSteps(facts, job, call)
        )
          yield problem(`The breaker of ${name} closed.`, job);
  },
};

function sentBy({ history }: Facts, name: string, call: Call) {
  return history.sentReports.filter((each) => each.limit === name && isSameClaim(each, call));
}

function reportsSuccess(facts: Facts, name: string, call: Call): boolean {
  return sentBy(facts, name, call).some(({ verdict }) => verdict === 'succeeded');
}

function hasRecorded(facts: Facts, call: Call): boolean {
  return facts.executionOf(call)?.outcome === 'waited' || call.marks.some(({ kind }) => kind === 'passed');
}

function showsRecovery(facts: Facts, { call, job }: Start): boolean {
  const outcome = facts.executionOf(call)?.outcome;
  return (
    (outcome === 'waited' || (outcome === 'succeeded' && !isUnprovenReplay(facts, job, call))) &&
    mostFailuresOf(facts, job, call) === 0 &&
    !call.works.some(hasTimedOut) &&
    call.works.every(({ end }) => end === 'done') &&
    call.works.some(({ at }) => !mayBeDoubted(facts, job, call, at))
  );
}

/** Lists the requests that have failed while the execution lasted, in a way that counts for a breaker. */
export function failedWorksOf({ works, abort }: Call): Work[] {
  return works.filter(
    ({ end = '', toMs, timedOutMs }) =>
      timedOutMs !== undefined ||
      (['error', 'outage', 'retryAfter'].includes(end) && toMs <= (abort?.atMs ?? Infinity)),
  );
}

/** Returns how many failures a call must report. A timeout is no failure if the job was waiting for the database. */
export function certainFailuresOf(facts: Facts, job: Job, call: Call): number {
  const { outcome = 'crashed', isDatabaseFault } = facts.executionOf(call) ?? {};
  if (isDatabaseFault || ['crashed', 'released', 'canceled'].includes(outcome)) return 0;
  if (call.abort) return Number(call.abort.cause === 'timeout');
  return failedWorksOf(call).filter(({ at }) => at !== 'handler' || !isUndo(facts, call, job)).length;
}

/** Returns how many failures a call may report. */
function mostFailuresOf(facts: Facts, { definition }: Job, call: Call): number {
  // The history does not show the errors with which a real database ends a transaction.
  const hasTransactions = [definition, ...stepsOf(definition)].some((each) => each.isTransactional);
  if (hasTransactions && !facts.isVirtual) return Infinity;
  const hasFailedCall = call.error?.code === 'STORE_FAULT';
  return failedWorksOf(call).length + Number(call.abort?.cause === 'timeout') + Number(hasFailedCall);
}

/** True if the workflow has no steps, and one of its jobs has failed before the call. Its replays then count like plain jobs. */
function worksOutsideSteps(facts: Facts, { definition }: Job, { fromMs }: Call): boolean {
  return (
    stepsOf(definition).length === 0 &&
    facts.calls.some(
      ([call, job]) =>
        job.definition === definition && call.fromMs < fromMs && mostFailuresOf(facts, job, call) > 0,
    )
  );
}

/**
 * True if a step of the job's definition has succeeded in an earlier trial of this process, and a node has warned of a wrong close.
 * A step that has failed in this job is never doubted. A step that has failed in this process is doubted only if it has since
 * succeeded in a trial, after which a call has failed.
 */
function mayBeDoubted(facts: Facts, job: Job, trial: Call, step: string): boolean {
  const hasWarned = facts.history.logs.some(
    ({ atMs, line }) => atMs <= trial.toMs && line.includes(`"${job.name}" has closed a circuit breaker`),
  );
  const calls = facts.calls.flatMap(([call, { definition }]) => (definition === job.definition ? call : []));
  const failures = calls
    .filter((call) => !facts.mayBeUnrecorded(call))
    .flatMap((call) => call.works.map((work) => ({ ...work, call })))
    .filter(({ toMs }) => toMs <= trial.fromMs);
  const earlierSteps = calls
    .filter((call) => call !== trial && call.process === trial.process && mayBeTrial(facts, job, call))
    .flatMap(({ works }) => works.filter(({ end, toMs }) => end === 'done' && toMs <= trial.toMs));
  const hasMisledSince = (sinceMs: number): boolean =>
    earlierSteps.some(
      ({ at, toMs }) =>
        at === step &&
        toMs >= sinceMs &&
        facts.calls.some(
          ([call]) =>
            call.process === trial.process &&
            call.fromMs >= toMs &&
            call.fromMs < trial.toMs &&
            (call.abort !== undefined || call.works.some(({ end }) => end !== 'done')),
        ),
    );
  const hasFailed = failures.some(
    ({ at, end, call }) =>
      at === step &&
      end === 'error' &&
      (call.jobId === job.id || (call.process === trial.process && !hasMisledSince(call.fromMs))),
  );
  return hasWarned && earlierSteps.length > 0 && !hasFailed;
}

/** True for a replay that has called the service only outside steps, unless the job has no steps and has used a retry. */
function isUnprovenReplay(facts: Facts, job: Job, call: Call): boolean {
  const earlier = job.calls.slice(0, job.calls.indexOf(call));
  const hasUsedRetry = earlier.some((each) => facts.executionOf(each)?.outcome === 'retried');
  return (
    call.works.every(({ at }) => at === 'handler') &&
    earlier.some(({ end, works }) => end === 'suspended' || works.some(({ at }) => at !== 'handler')) &&
    !(stepsOf(job.definition).length === 0 && hasUsedRetry)
  );
}
