/** Checks the times of a job: its delay, its backoff, its timeout and its expiry. */
import { has } from '../cluster/habits.js';
import { type Call, type RecordedExecution, STOP_MS, type Work } from '../history.js';
import { stepsOf } from '../workload/workload.js';
import { mayBeTrial } from './breaker-states.js';
import { isExpiry, livesOf } from './endings.js';
import { type Facts, type Job, problem, REACTION_MS, type Rules } from './facts.js';
import { FIRST_HOLD_MS } from './repairs.js';
import { isUndo } from './workflows.js';

/** A replay waits this long for the handler to reach a recorded step. */
const STEP_WAIT_MS = 5_000;

export const TIME_RULES: Rules = {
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
        const waitMs =
          crashMs +
          Math.max(plannedWaitMs(facts, job, last), trialWaitMs(facts, job, last), holdMs(facts, job, last));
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
      const { timeoutMs = Infinity, restoreMs = 0, parts, isTransactional } = job.definition;
      const { fromMs, ranMs } = longestOwnRunOf(call);
      // The time limit begins before a replay loads its steps, a transaction is begun, a generated default is stored, or
      // the context is restored.
      const timedOutAfterMs = call.abort?.cause === 'timeout' ? call.abort.atMs - call.fromMs : Infinity;
      // A request may wait for an earlier one, and each takes the latency there and back.
      const storeMs = has(job.definition, 'generatesDefault') ? 4 * facts.workload.settings.latencyMs : 0;
      const hasKnownStart =
        restoreMs + storeMs === 0 ? facts.isVirtual : facts.isCalm(call.fromMs, call.fromMs, call.node);
      if (
        !parts &&
        !isTransactional &&
        hasKnownStart &&
        timedOutAfterMs < timeoutMs - restoreMs - storeMs - facts.toleranceMs
      )
        yield problem(`Claim ${call.claimSeq} timed out after only ${timedOutAfterMs} ms.`, job);
      // The time in which Ratchet waits for a recorded step does not count. A replay may wait twice: before and after it
      // gives up the recorded order of results.
      const waitedMs = REACTION_MS + (call.misfit ? 2 * STEP_WAIT_MS : 0);
      // A wait that has lost its race restarts the clock when it ends, and leaves no mark in the call.
      const races = has(job.definition, 'racesWaits')
        ? parts?.filter((part) => part.kind === 'signal' && part.timeoutMs !== undefined)
        : [];
      const limitMs = timeoutMs * (1 + (races?.length ?? 0)) + waitedMs;
      if (ranMs > limitMs && facts.isCalm(fromMs, fromMs + ranMs, call.node))
        yield problem(`Claim ${call.claimSeq} ran for ${ranMs} ms.`, job);
      const isInStep = ({ at, fromMs, toMs, timedOutMs = Infinity }: Work): boolean =>
        at !== 'handler' && fromMs < call.abort!.atMs && call.abort!.atMs < Math.min(toMs, timedOutMs);
      if (call.abort?.cause === 'timeout' && call.works.some(isInStep))
        yield problem(`Claim ${call.claimSeq} timed out while a step was running.`, job);
    }
  },

  *'each attempt of a step or a compensation is aborted at its own timeout, and not before'(facts) {
    for (const [call, { definition, ...job }] of facts.calls)
      for (const { at, fromMs, toMs, timedOutMs } of call.works) {
        const step = stepsOf(definition).find(({ name }) => at === name || at === `undo ${name}`);
        const timeoutMs = step?.timeoutMs ?? definition.timeoutMs ?? Infinity;
        const ranMs = Math.min(timedOutMs ?? toMs, call.abort?.atMs ?? Infinity) - fromMs;
        // The attempt may first have removed a tenant, or restored a context.
        const earliestMs = definition.removesTenant ? 0 : timeoutMs - (definition.restoreMs ?? 0);
        const isEarly = timedOutMs !== undefined && ranMs < earliestMs - facts.toleranceMs;
        const isLate = ranMs > timeoutMs + facts.toleranceMs;
        if (step && (isEarly || isLate) && facts.isCalm(fromMs, fromMs + ranMs, call.node))
          yield problem(`"${at}" ran for ${ranMs} ms of its ${timeoutMs} ms.`, job);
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
        // A parent's redrive can revive its child and then fail, or its parent can fail again. The next call finds that child live already.
        const failedAtMs =
          job.endings.findLast(({ claimSeq }) => claimSeq < ending.claimSeq)?.atMs ?? Infinity;
        const revival = facts
          .requestsOn(job, 'redrive')
          .find(({ toMs, outcome }) => toMs >= failedAtMs && (outcome === 'unknown' || outcome === 'yes'));
        const revivedMs = Math.min(redrive?.fromMs ?? 0, revival?.fromMs ?? Infinity);
        if (redrive && ending.atMs < revivedMs + expiresInMs - facts.toleranceMs)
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
};

/** Returns the longest time in which the handler ran without a step running or a part ending. */
function longestOwnRunOf({ fromMs, toMs, abort, works, marks }: Call): { fromMs: number; ranMs: number } {
  const endMs = Math.min(abort?.atMs ?? Infinity, toMs);
  const pauses = [
    ...works.flatMap(({ at, fromMs, toMs, timedOutMs = Infinity }) =>
      at === 'handler' ? [] : { fromMs, toMs: Math.min(toMs, timedOutMs + STOP_MS) },
    ),
    ...marks.flatMap(({ kind, atMs }) => (kind === 'reached' ? [] : { fromMs: atMs, toMs: atMs })),
    { fromMs: endMs, toMs: endMs },
  ].sort((one, other) => one.fromMs - other.fromMs);
  let longest = { fromMs, ranMs: 0 };
  let sinceMs = fromMs;
  for (const pause of pauses) {
    const ranMs = Math.min(pause.fromMs, endMs) - sinceMs;
    if (ranMs > longest.ranMs) longest = { fromMs: sinceMs, ranMs };
    sinceMs = Math.max(sinceMs, pause.toMs);
  }
  return longest;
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

/** Returns how long a hold lasts at most, which is a minute longer than the time since the job's first hold. */
function holdMs(facts: Facts, job: Job, last: RecordedExecution | undefined): number {
  const first = facts.executionsOf(job).find(({ isHeld }) => isHeld);
  return first && last?.isHeld ? FIRST_HOLD_MS + last.endedMs - first.endedMs + gapsMs(facts, last) : 0;
}

/**
 * A node puts each replay 50 ms after that of a job which it has just held. A hold that follows another outage begins with
 * a plain snooze, which takes such a gap too.
 */
function gapsMs(facts: Facts, { endedMs }: RecordedExecution): number {
  const holds = facts.jobs.flatMap((job) =>
    facts
      .executionsOf(job)
      .filter(
        ({ isHeld, outcome, claimSeq }) =>
          isHeld ||
          (outcome === 'snoozed' && job.calls.some((call) => call.claimSeq === claimSeq && call.misfit)),
      ),
  );
  return 50 * (holds.filter((other) => Math.abs(other.endedMs - endedMs) < STEP_WAIT_MS).length - 1);
}

/** Returns how long a failed trial is snoozed at most. */
function trialWaitMs(facts: Facts, job: Job, last: RecordedExecution | undefined): number {
  const call = job.calls.find(({ claimSeq }) => claimSeq === last?.claimSeq);
  if (last?.outcome !== 'snoozed' || !call || call.end === 'snoozed') return 0;
  // An undo that times out under an open breaker is snoozed like a trial.
  const isTimedOutUndo =
    call.abort?.cause === 'timeout' && job.limits.some(({ breaker }) => breaker) && isUndo(facts, call, job);
  if (!isTimedOutUndo && !mayBeTrial(facts, job, call)) return 0;
  return Math.max(job.definition.backoffMs, 100);
}

/** Returns how long the job must wait after an execution, or after its enqueue. */
function plannedWaitMs(facts: Facts, job: Job, last: RecordedExecution | undefined): number {
  if (!last) return facts.enqueueOf(job)?.action.delayMs ?? 0;
  const call = job.calls.find(({ claimSeq }) => claimSeq === last.claimSeq);
  if (last.outcome === 'snoozed' && (call?.end === 'snoozed' || call?.works.at(-1)?.end === 'retryAfter'))
    return job.plan.trouble!.forMs;
  if (last.outcome !== 'retried') return 0;
  const [, executions = []] =
    livesOf(job).find(([, life]) => life.some(({ claimSeq }) => claimSeq === last.claimSeq)) ?? [];
  const earlier = executions.filter(
    ({ outcome, claimSeq }) => outcome === 'retried' && claimSeq < last.claimSeq,
  );
  return job.definition.backoffMs * (job.definition.doublesBackoff ? 2 ** earlier.length : 1);
}
