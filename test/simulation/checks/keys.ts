/** Checks idempotency keys, business keys and debouncing. */
import { type Request } from '../history.js';
import { type EnqueueEvent } from '../workload/workload.js';
import { isUndoFailure } from './endings.js';
import { AFTERMATH_MS, type Facts, type Job, problem, type Problem, type Rules } from './facts.js';
import { pairsOf } from './lists.js';
import { busySpanOf } from './permits.js';

type Enqueue = Request<EnqueueEvent>;

export const KEY_RULES: Rules = {
  *'all calls with one idempotency key get the same job'(facts) {
    for (const [first, second] of pairsOf(facts.requests('enqueue'))) {
      const key = first.action.idempotencyKey;
      if (key === undefined || key !== second.action.idempotencyKey) continue;
      // Only a call that has created its job has certainly stored its idempotency key.
      if (
        first.outcome === 'yes' &&
        second.jobId &&
        second.jobId !== first.jobId &&
        second.fromMs > first.toMs
      )
        yield problem(`The key ${key} has two jobs.`, ...jobsOf(facts, first, second));
    }
  },

  *'an idempotency key of another job name is rejected'(facts) {
    const keyed = facts.requests('enqueue').filter(({ action }) => action.idempotencyKey);
    for (const request of keyed) {
      const { action, jobId, errorCode } = request;
      const { idempotencyKey: key, definition } = action;
      const hasOtherName = keyed.some(
        ({ action: other }) => other.idempotencyKey === key && other.definition !== definition,
      );
      const job = facts.job(jobId);
      if (job && job.name !== definition)
        yield problem(`Job ${action.job.label} got a job of another name for the key ${key}.`, job);
      if (errorCode === 'IDEMPOTENCY_KEY_HELD' && !hasOtherName)
        yield problem(`Job ${action.job.label} was rejected for the key ${key}.`);
    }
  },

  *'a call returns or replaces only a job of its own name'(facts) {
    for (const { action, jobId } of facts.requests('enqueue')) {
      const replaced = facts.jobs.find(({ endings }) => endings.at(-1)?.error === `superseded by ${jobId}`);
      for (const job of [facts.job(jobId), replaced])
        if (job && job.name !== action.definition)
          yield problem(`The call ${action.job.label} for ${action.definition} affected the job.`, job);
    }
  },

  *'ctx.idempotencyKey stays the same for a job, and differs between the keys of tenants'(facts) {
    const keyed = facts.calls.filter(([call]) => call.ownKey !== undefined);
    for (const [[first, a], [second, b]] of pairsOf(keyed)) {
      if (a === b && first.ownKey !== second.ownKey)
        yield problem(`${first.ownKey} became ${second.ownKey}.`, a);
      if (a.definition.perTenant && a.plan.tenant !== b.plan.tenant && first.ownKey === second.ownKey)
        yield problem(`Two tenants had the key ${first.ownKey}.`, a, b);
    }
  },

  *'a handle has the name of its job'(facts) {
    for (const { action, jobId, jobName } of facts.requests('enqueue')) {
      const job = facts.job(jobId);
      if (job && jobName !== job.name)
        yield problem(`The handle of ${action.job.label} has the name ${jobName}.`, job);
    }
  },

  *'a child with an idempotency key is created once'(facts) {
    for (const parent of facts.jobs.filter(({ definition }) => definition.child)) {
      const children = facts.jobs.filter(({ parentId }) => parentId === parent.id);
      const isChildDropped = facts.workload.definitions.find(
        ({ name }) => name === parent.definition.child,
      )?.dropsHistory;
      const hasSucceeded = parent.endings.at(-1)?.status === 'succeeded';
      if (children.length > 1 || (hasSucceeded && children.length === 0 && !isChildDropped))
        yield problem(`The job has ${children.length} children.`, parent, ...children);
    }
  },

  *'at most one live job has a business key'(facts) {
    const holders = facts.jobs.flatMap((job) => {
      const enqueue = facts.enqueueOf(job);
      return enqueue?.action.businessKey ? [{ job, enqueue, key: enqueue.action.businessKey.key }] : [];
    });
    for (const [a, b] of pairsOf(holders).filter(([a, b]) => a.key === b.key)) {
      const wereBothLive =
        Math.max(a.enqueue.toMs, b.enqueue.toMs) <
          Math.min(facts.firstEndMs(a.job), facts.firstEndMs(b.job)) - facts.toleranceMs ||
        facts.history.samples.some(({ jobs }) => facts.isVirtual && jobs.has(a.job.id) && jobs.has(b.job.id));
      if (wereBothLive) yield problem(`Two jobs held the key ${a.key}.`, a.job, b.job);
    }
    for (const { action, outcome, errorCode, fromMs, toMs, jobId } of facts.requests('enqueue')) {
      const wasRefused =
        errorCode === 'BUSINESS_KEY_HELD' || (outcome === 'no' && jobId && !action.idempotencyKey);
      const mayBeHeld = holders.some(
        ({ key, enqueue, job }) =>
          key === action.businessKey?.key &&
          enqueue.fromMs <= toMs &&
          facts.endOf(job).toMs >= fromMs - (facts.isVirtual ? 0 : 2_000),
      );
      if (action.businessKey && wasRefused && !mayBeHeld)
        yield problem(`Job ${action.job.label} was refused for a free key.`);
    }
  },

  *'a running job is not replaced'(facts) {
    for (const job of facts.jobs) {
      const ending = job.endings.at(-1);
      if (job.definition.debounce || !ending?.error?.startsWith('superseded')) continue;
      const wasCutShort = job.calls.some(
        (call) => call.fromMs < ending.atMs && call.toMs > ending.atMs && !facts.executionOf(call),
      );
      if (wasCutShort || facts.executionsOf(job).at(-1)?.outcome === 'canceled')
        yield problem('The job was replaced while it ran.', job);
    }
  },

  *'the jobs of a debounce key never overlap'(facts) {
    const calls = facts.calls.filter(([, job]) => job.definition.debounce);
    for (const [[first, a], [second, b]] of pairsOf(calls)) {
      if (a.name !== b.name || a.plan.key !== b.plan.key) continue;
      const [one, other] = [busySpanOf(facts, first), busySpanOf(facts, second)];
      if (one && other && other.fromMs < one.toMs) yield problem(`Both ran at ${other.fromMs}.`, a, b);
    }
  },

  *'the last payload of a debounce key runs, and runs last'(facts) {
    yield* findStalePayloads(facts);
    for (const calls of debouncedCallsOf(facts)) {
      const last = calls.at(-1)!;
      const job = facts.job(last.jobId);
      const isCertainlyLast = calls.every((each) => each === last || each.toMs < last.fromMs);
      if (
        job &&
        isCertainlyLast &&
        !mayBeRepeated(facts, last) &&
        job.calls.some(({ label }) => label !== last.action.job.label)
      )
        yield problem(`The job did not run with the payload of ${last.action.job.label}.`, job);
    }
  },

  *'a redrive by filter does not bring back an old debounced payload'(facts) {
    for (const request of facts.requests('redrive')) {
      const job = facts.job(request.jobId);
      if (!request.action.isByFilter || request.outcome !== 'yes' || !job?.definition.debounce) continue;
      const failure = job.endings.findLast(({ atMs }) => atMs <= request.toMs);
      const mayOweUndo =
        failure && (isUndoFailure(failure) || (failure.steps.length > 0 && failure.crashes > 0));
      const later = facts.jobs.find((other) => supersedes(facts, other, job, request));
      if (later && !mayOweUndo) yield problem(`${job.label} was redriven after ${later.label}.`, job, later);
    }
  },

  *'debounced calls are merged, and the job is due after its period or its maxWait'(facts) {
    for (const calls of debouncedCallsOf(facts))
      for (const [index, call] of calls.entries()) {
        const job = facts.job(call.jobId);
        if (
          !job ||
          mayBeRepeated(facts, call) ||
          facts.requestsOn(job, 'reschedule', 'pause', 'cancel').length > 0
        )
          continue;
        const { periodMs, maxWaitMs } = job.definition.debounce!;
        const firstMs = Math.min(
          ...calls
            .filter(({ jobId, outcome }) => jobId === job.id || outcome === 'unknown')
            .map(({ fromMs }) => fromMs),
        );
        const earliestMs = Math.min(call.fromMs + periodMs, firstMs + maxWaitMs) - facts.toleranceMs;
        const hasSchedule = facts.requests('schedule').some(({ action }) => action.definition === job.name);
        if (hasSchedule) continue;
        if (job.calls.some(({ fromMs }) => fromMs < earliestMs))
          yield problem('The job started before its period was over.', job);
        if (!facts.isVirtual) continue;
        const next = calls[index + 1];
        const hasNamedCall = calls.some(
          ({ action, fromMs, toMs }) => action.isNamed && fromMs <= (next?.toMs ?? 0) && toMs >= firstMs,
        );
        if (!hasNamedCall && next?.outcome === 'yes' && next.fromMs > call.toMs && next.toMs < earliestMs)
          yield problem(`The call ${next.action.job.label} was not merged.`, job);
        const latestMs = (job.createdMs ?? Infinity) + maxWaitMs + facts.toleranceMs;
        if (
          facts.history.samples.some(
            ({ jobs }) => jobs.get(job.id)?.claimSeq === 0 && jobs.get(job.id)!.dueMs > latestMs,
          )
        )
          yield problem('The job was postponed beyond its maxWait.', job);
      }
  },
};

/** True if `later` certainly follows `job` under the same key, and was live or had succeeded during the whole redrive. */
function supersedes(facts: Facts, later: Job, job: Job, { fromMs, toMs }: Request): boolean {
  const firstRunMs = ({ calls, endings }: Job): number =>
    Math.min(calls[0]?.fromMs ?? Infinity, endings[0]?.atMs ?? Infinity);
  // The job of a schedule has no key before its first claim.
  const hasKey = firstRunMs(later) < fromMs || facts.enqueueOf(later) !== undefined;
  // A call that was merged after the other job's creation has given this job the newer payload.
  const hasNewerCall = facts
    .requests('enqueue')
    .some((call) => call.jobId === job.id && call.toMs + facts.toleranceMs >= later.createdMs!);
  // A job with `history: 'drop'` leaves no record of when it has succeeded.
  const hasEnded =
    later.endings.some(({ atMs }) => atMs <= toMs) ||
    (facts.wasDropped(later) && later.calls.some((call) => call.end === 'returned' && call.toMs <= toMs));
  return (
    !(hasNewerCall && hasEnded) &&
    later.name === job.name &&
    later.plan.key === job.plan.key &&
    (!facts.workload.settings.tenancy || later.plan.tenant === job.plan.tenant) &&
    later.createdMs! > job.createdMs! + facts.toleranceMs &&
    firstRunMs(later) > firstRunMs(job) &&
    hasKey &&
    facts.history.samples.some((sample) => sample.toMs < fromMs && sample.jobs.has(later.id)) &&
    later.endings.every(({ status, atMs }) => status === 'succeeded' || atMs > toMs + facts.toleranceMs)
  );
}

/** Finds the calls of a handler that got an older payload than an earlier call for the same key. */
function* findStalePayloads(facts: Facts): Iterable<Problem> {
  for (const calls of debouncedCallsOf(facts))
    for (const [older, newer] of pairsOf(calls).filter(([a, b]) => a.toMs < b.fromMs)) {
      const runsOf = ({ action }: Enqueue) =>
        facts.calls.filter(([call]) => call.label === action.job.label && busySpanOf(facts, call));
      const [newerRun, newerJob] = runsOf(newer)[0] ?? [];
      const [olderRun, olderJob] = runsOf(older).at(-1) ?? [];
      // A redrive by id runs an old payload on purpose. Another rule checks a redrive by filter.
      if (!newerRun || !olderRun || facts.requestsOn(olderJob!, 'redrive').length > 0) continue;
      // A resumed job does not give way to a job that has failed or was canceled.
      const wasResumed = facts.requestsOn(olderJob!, 'pause').length > 0;
      if (
        wasResumed &&
        newerJob!.endings.some(
          ({ status, atMs }) => status !== 'succeeded' && atMs <= olderRun.fromMs + facts.toleranceMs,
        )
      )
        continue;
      if (olderRun.fromMs > newerRun.fromMs && !wasMovedWithWarning(facts, olderJob!, newerJob!))
        yield problem(`${olderRun.label} ran after ${newerRun.label}.`, olderJob!, newerJob!);
    }
}

/**
 * True if an operator has paused or rescheduled one of the jobs, and was warned. A fault can prevent the warning. A
 * pause is no excuse, unless the job has steps.
 */
function wasMovedWithWarning(facts: Facts, ...jobs: Job[]): boolean {
  const wasWarned = ({ name }: Job, { toMs }: Request): boolean =>
    facts.history.logs.some(
      ({ atMs, line }) => atMs <= toMs && line.includes(`("${name}")`) && line.includes('DEBOUNCE_REORDERED'),
    );
  return jobs.some((job) =>
    facts
      .requestsOn(job, 'reschedule', ...(job.definition.parts ? (['pause'] as const) : []))
      .some(
        (request) =>
          facts.faults(request.fromMs - AFTERMATH_MS, request.toMs).length > 0 || wasWarned(job, request),
      ),
  );
}

/** Lists the calls of `enqueue` that may have had an effect, for each debounce key and tenant, in the order in which they began. */
function debouncedCallsOf(facts: Facts): Enqueue[][] {
  const groups = new Map<string, Enqueue[]>();
  for (const request of facts.requests('enqueue')) {
    const { definition, job } = request.action;
    if (!facts.workload.definitions.find(({ name }) => name === definition)?.debounce) continue;
    const key = `${definition} ${job.key} ${facts.workload.settings.tenancy && job.tenant}`;
    if (request.jobId ?? request.outcome === 'unknown')
      groups.set(key, [...(groups.get(key) ?? []), request]);
  }
  return [...groups.values()];
}

/** True if an idempotency key may have made the call a repetition, which changes nothing. */
function mayBeRepeated(facts: Facts, call: Enqueue): boolean {
  const key = call.action.idempotencyKey;
  return (
    key !== undefined &&
    facts
      .requests('enqueue')
      .some((other) => other !== call && other.action.idempotencyKey === key && other.fromMs <= call.toMs)
  );
}

function jobsOf(facts: Facts, ...requests: Request[]): Job[] {
  return requests.flatMap(({ jobId }) => facts.job(jobId) ?? []);
}
