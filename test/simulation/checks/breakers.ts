/**
 * Checks what a circuit breaker does with the reports that reach it: when it opens and closes, and which jobs start meanwhile. The
 * rules rely on the order of requests and on lower bounds of time, so they also apply during faults and on real servers.
 */
import { overlaps, type Report } from '../history.js';
import { certainFailuresOf, failedWorksOf } from './breaker-reports.js';
import { type Breaker, breakersOf, isSameClaim, type Trial } from './breaker-states.js';
import { type Facts, type Job, problem, REACTION_MS, type Rules } from './facts.js';
import { pairsOf } from './lists.js';
import { isUndo, maxRetriesAt } from './workflows.js';

/** A trial that does not seem to be running blocks the next trial for this long. */
const TRIAL_REPORT_MS = 5_000;
/** A parallel step may be waiting for the result of a retry, so the retry is held only for this long beyond the hold. */
const PARALLEL_STEPS_MS = 5_000;
const CHANGE_BY_VERDICT = { succeeded: 'closed', failed: 'reopened', none: 'freed' } as const;

export const BREAKER_RULES: Rules = {
  *'a breaker opens when its failures are reached'(facts) {
    for (const breaker of breakersOf(facts)) {
      const { failures, windowMs } = breaker.plan;
      const counted = breaker.reports.filter((report) => {
        const claimedMs = (breaker.admissionOf(report)?.fromMs ?? 0) - facts.toleranceMs;
        return report.verdict === 'failed' && !breaker.mayBeOpen(claimedMs, report.toMs);
      });
      for (let index = failures; index <= counted.length; index++) {
        const reports = counted.slice(index - failures, index);
        const { fromMs } = reports[0]!;
        const toMs = Math.max(...reports.map((each) => each.toMs));
        if (toMs - fromMs + breaker.toleranceMsOf(reports[0]!) < windowMs && !breaker.mayBeOpen(fromMs, toMs))
          yield problem(`The breaker of ${breaker.name} stayed closed.`, ...jobsOf(facts, reports));
      }
    }
  },

  *'a breaker opens only after enough new failures within its window'(facts) {
    for (const breaker of breakersOf(facts))
      for (const opening of breaker.openings.filter(({ change }) => change === 'opened')) {
        const reports = breaker.reports.filter((report) => mayCountFor(breaker, opening, report));
        if (reports.length < breaker.plan.failures)
          yield problem(
            `The breaker of ${breaker.name} opened at ${opening.toMs} after ${reports.length} failures.`,
            ...jobsOf(facts, reports),
          );
      }
  },

  *'an open breaker holds its jobs'(facts) {
    for (const breaker of breakersOf(facts))
      for (const { admission, job } of breaker.starts)
        if (breaker.isHeld(admission.fromMs, admission.toMs))
          yield problem(`The job started while ${breaker.name} was on hold.`, job);
  },

  *'an open breaker runs one trial at a time'(facts) {
    for (const breaker of breakersOf(facts))
      for (const pair of pairsOf(breaker.trials)) {
        const claimedMs = Math.max(...pair.map(({ admission }) => admission.toMs));
        if (
          pair[0].opening === pair[1].opening &&
          pair.every((each) => claimedMs < blocksUntilMs(facts, breaker, each))
        )
          yield problem(`${breaker.name} ran two trials at once.`, ...pair.map(({ job }) => job));
      }
  },

  *'an open breaker holds the retry of a step, also while a parallel step is running'(facts) {
    for (const breaker of breakersOf(facts))
      for (const { call, job } of breaker.starts)
        for (const first of failedWorksOf(call)) {
          const retry = call.works.find(({ id, at }) => id > first.id && at === first.at);
          if (!retry || retry.fromMs >= call.fromMs + breaker.plan.holdMs + PARALLEL_STEPS_MS) continue;
          // The node asks the store before the retry, and a fault can delay the answer.
          const isPrompt = facts.isCalm(retry.fromMs, retry.fromMs, call.node);
          if (breaker.isHeld(isPrompt ? retry.fromMs - REACTION_MS / 4 : first.toMs, retry.fromMs))
            yield problem(`"${retry.at}" was retried while ${breaker.name} was on hold.`, job);
        }
  },

  *'the outcome of a trial closes its breaker, opens it again, or lets the next trial start'(facts) {
    for (const breaker of breakersOf(facts))
      for (const { admission, job } of breaker.trials) {
        const report = breaker.reports.find((each) => isSameClaim(each, admission));
        if (!report || [CHANGE_BY_VERDICT[report.verdict], 'unknown'].includes(report.change)) continue;
        // A late report can find the next trial in its place.
        const mayBeReplaced =
          report.toMs >= admission.fromMs + TRIAL_REPORT_MS - facts.toleranceMs &&
          breaker.admissions.some(
            (each) => each !== admission && overlaps(each, admission.fromMs, report.toMs),
          );
        if (!mayBeReplaced && !breaker.mayBeResumed(admission.fromMs, report.toMs))
          yield problem(`${breaker.name} answered "${report.verdict}" with "${report.change}".`, job);
      }
  },

  *'only a trial changes an open breaker'(facts) {
    for (const breaker of breakersOf(facts))
      for (const report of breaker.reports) {
        if (['opened', 'none', 'unknown'].includes(report.change)) continue;
        if (!breaker.mayBeTrial(report) || report.change !== CHANGE_BY_VERDICT[report.verdict])
          yield problem(
            `${breaker.name} answered "${report.verdict}" with "${report.change}".`,
            ...jobsOf(facts, [report]),
          );
      }
  },

  *'a breaker emits one event whenever it opens or closes'(facts) {
    for (const { name, reports } of breakersOf(facts))
      for (const job of facts.jobs)
        for (const kind of ['opened', 'closed']) {
          const count = facts.history.breakerEvents.filter(
            (event) => event.limit === name && event.jobId === job.id && event.kind === kind,
          ).length;
          const changes = reports.filter(({ jobId, change }) => jobId === job.id && change.endsWith(kind));
          const answered = changes.filter(
            ({ node, fromMs, toMs }) =>
              facts.faults(fromMs, facts.isVirtual ? toMs + REACTION_MS : Infinity, node).length === 0,
          );
          if (count < answered.length || count > changes.length)
            yield problem(`${name} ${kind} ${changes.length} times, with ${count} events.`, job);
        }
  },

  *'a trial that fails or times out uses no retry'(facts) {
    for (const { name, trials } of breakersOf(facts))
      for (const { call, job } of trials) {
        const places = call.abort ? ['handler'] : failedWorksOf(call).map(({ at }) => at);
        if (
          certainFailuresOf(facts, job, call) > 0 &&
          ['retried', 'failed'].includes(facts.executionOf(call)!.outcome) &&
          places.every((at) => maxRetriesAt(job, at) > 0) &&
          (call.abort !== undefined || failedWorksOf(call).includes(call.works.at(-1)!)) &&
          call.works.every(({ end }) => end !== 'unrecoverable') &&
          !(call.works.at(-1)?.at === 'handler' && isUndo(facts, call, job))
        )
          yield problem(`The trial of ${name} used a retry.`, job);
      }
  },

  *'jobs take turns as the trial'(facts) {
    for (const { name, trials } of breakersOf(facts))
      for (const [index, trial] of trials.entries()) {
        const before = trials[index - 1];
        const { job, call } = trial;
        if (before?.job !== job || before.call.claimSeq + 1 !== call.claimSeq) continue;
        const { debounce, chunk } = job.definition;
        const isFree =
          !debounce && !chunk && job.limits.every(({ concurrency, rate }) => !concurrency && !rate);
        if (!isFree || certainFailuresOf(facts, job, before.call) === 0 || !isUntouched(facts, job, trial))
          continue;
        // A trial that fails permanently keeps its due time, so that its undo starts at once.
        if (isUndo(facts, call, job) && !isUndo(facts, before.call, job)) continue;
        const skipped = facts.jobs.find(
          (other) =>
            other.definition === job.definition &&
            isUntouched(facts, other, trial) &&
            hasWaited(facts, other, before, trial),
        );
        if (skipped) yield problem(`The job was the trial of ${name} twice in a row.`, job, skipped);
      }
  },
};

/** Neither a failure from before the last opening counts, nor that of a job which was running then. */
function mayCountFor(breaker: Breaker, opening: Report, report: Report): boolean {
  const toleranceMs = breaker.toleranceMsOf(opening) + breaker.toleranceMsOf(report);
  const claimedMs = breaker.admissionOf(report)?.toMs ?? report.fromMs;
  const isOld = (earlier: Report): boolean =>
    earlier.toMs < opening.fromMs &&
    (report === earlier ||
      report.toMs < earlier.fromMs ||
      (earlier.change === 'opened' && claimedMs < earlier.fromMs - breaker.toleranceMsOf(earlier)));
  return (
    report.verdict === 'failed' &&
    overlaps(report, opening.fromMs - breaker.plan.windowMs - toleranceMs, opening.toMs) &&
    !breaker.openings.some(isOld)
  );
}

/** Returns a time until which the trial certainly kept other jobs from starting. */
function blocksUntilMs(facts: Facts, { reports }: Breaker, { admission }: Trial): number {
  // MongoDB's store reserves a trial before it claims the job, and that reservation can expire in a very slow request.
  const isSlow = admission.toMs - admission.fromMs >= TRIAL_REPORT_MS / 2;
  const endedMs = isSlow ? undefined : facts.executionOf(admission)?.endedMs;
  return Math.min(
    (endedMs ?? admission.fromMs) - facts.toleranceMs,
    reports.find((each) => isSameClaim(each, admission))?.fromMs ?? Infinity,
  );
}

/** True if the app has enqueued the job, and nobody has changed when the job is due before the trial was claimed. */
function isUntouched(facts: Facts, job: Job, { admission }: Trial): boolean {
  return (
    facts.enqueueOf(job) !== undefined &&
    facts
      .requestsOn(job, 'reschedule', 'pause', 'cancel', 'redrive')
      .every(({ fromMs }) => fromMs > admission.toMs)
  );
}

/** True if the job was due before the first trial, and was still waiting after the claim of the second. */
function hasWaited({ history: { samples } }: Facts, { id }: Job, first: Trial, second: Trial): boolean {
  const before = samples.findLast(({ toMs }) => toMs < second.admission.fromMs)?.jobs.get(id);
  const after = samples.find(({ fromMs }) => fromMs > second.admission.toMs)?.jobs.get(id);
  return [before, after].every(
    (seen) =>
      seen?.status === 'waiting' &&
      seen.claimSeq === before?.claimSeq &&
      seen.dueMs < first.admission.fromMs &&
      seen.crashes < 2,
  );
}

function jobsOf(facts: Facts, reports: readonly Report[]): Job[] {
  return reports.flatMap(({ jobId }) => facts.job(jobId) ?? []);
}
