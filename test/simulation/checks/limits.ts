/** Checks concurrency limits, rates and ordered keys, by what the handlers have seen. */
import { type Call, type Span } from '../history.js';
import { type LimitPlan } from '../workload/workload.js';
import { type Facts, type Job, problem, type Problem, REACTION_MS, type Rules } from './facts.js';
import { countLimitUses, type LimitUse } from './limit-use.js';
import {
  busySpanOf,
  concurrenciesOf,
  concurrencyKeyOf,
  orderingLimitOf,
  queueOf,
  rateKeyOf,
} from './permits.js';

export const LIMIT_RULES: Rules = {
  'no more jobs run at once than their limit allows': (facts) =>
    findExcess(facts, (call, job, limit, busy) => {
      if (!limit.concurrency) return undefined;
      const key = concurrencyKeyOf(job, limit);
      const allowed = Math.max(
        ...concurrenciesOf(facts, limit, key, facts.claimedAfterMs(call), call.fromMs),
      );
      return { group: `${limit.name} ${key}`, untilMs: busy.toMs, allowed };
    }),

  'no more jobs start in a window than their rate allows': (facts) =>
    findExcess(facts, (call, job, limit) => {
      // The rate allows for a handler that starts up to 5 s after its claim.
      const mayBeLate =
        call.fromMs - facts.claimedAfterMs(call) > 4_000 &&
        !facts.isCalm(call.fromMs, call.fromMs, call.node);
      if (!limit.rate || mayBeLate) return undefined;
      const untilMs = call.fromMs + limit.rate.durationMs - facts.toleranceMs;
      return { group: `${limit.name} ${rateKeyOf(job, limit)}`, untilMs, allowed: limit.rate.max };
    }),

  *'the jobs of an ordered key start in order'(facts) {
    for (const [earlier, later] of queuedPairsOf(facts)) {
      if (facts.requestsOn(earlier, 'pause').length > 0) continue;
      for (const live of liveSpansOf(facts, earlier))
        if (
          later.calls.some(
            (call) =>
              facts.wasClaimedIn(call, live) ||
              (live.fromMs === -Infinity && call.fromMs < live.toMs - facts.toleranceMs),
          )
        )
          yield problem(`${later.label} started while ${earlier.label} had not ended.`, earlier, later);
    }
  },

  *'with onFailure hold, a failed job blocks its key'(facts) {
    for (const [earlier, later] of queuedPairsOf(facts)) {
      const limit = orderingLimitOf(earlier)!;
      if (!limit.concurrency?.holdsOnFailure) continue;
      for (const { atMs } of earlier.endings.filter(({ status }) => status === 'failed')) {
        const ends = [
          ...facts.requestsOn(earlier, 'redrive'),
          ...facts.requests('unblock').filter(({ action }) => action.limit === limit.name),
        ];
        const toMs = Math.min(...ends.filter((each) => each.toMs >= atMs).map(({ fromMs }) => fromMs));
        // Before the first failure, the later job cannot have been claimed at all.
        const isBlocked = (call: Call): boolean =>
          earlier.endings[0]!.atMs === atMs
            ? call.fromMs > atMs && call.fromMs < toMs
            : facts.wasClaimedIn(call, { fromMs: atMs, toMs });
        if (later.calls.some(isBlocked))
          yield problem(`${later.label} started although ${earlier.label} had failed.`, earlier, later);
      }
    }
  },

  *'no job is claimed while its limit is paused or on hold'(facts) {
    for (const request of facts.requests('pauseLimit', 'holdLimit')) {
      const { limit } = request.action;
      if (request.outcome !== 'yes' || request.isReversal) continue;
      // Resuming a limit also ends its holds.
      const resumes = facts
        .requests('pauseLimit')
        .filter((each) => each.isReversal && each.action.limit === limit && each.toMs >= request.fromMs);
      const span = facts.certainSpanOf(request);
      const toMs = Math.min(span.toMs, ...resumes.map(({ fromMs }) => fromMs));
      for (const [call, job] of facts.calls)
        if (job.definition.limits.includes(limit) && facts.wasClaimedIn(call, { ...span, toMs }))
          yield problem(`Claim ${call.claimSeq} started under ${limit}.`, job);
    }
  },
};

function* findExcess(
  facts: Facts,
  useOf: (
    call: Call,
    job: Job,
    limit: LimitPlan,
    busy: Span,
  ) => Omit<LimitUse<Job>, 'start' | 'fromMs'> | undefined,
): Iterable<Problem> {
  const uses = facts.calls.flatMap(([call, job]) => {
    const busy = busySpanOf(facts, call);
    return job.limits.flatMap((limit) => {
      const use = busy && useOf(call, job, limit, busy);
      return use ? { ...use, start: job, fromMs: call.fromMs } : [];
    });
  });
  for (const [{ group, allowed, fromMs }, counted] of countLimitUses(uses)) {
    // A job that was claimed just before the limit was lowered can start just after this job.
    const recent = counted.filter((use) => use.fromMs > fromMs - REACTION_MS);
    if (counted.length > Math.max(...recent.map((use) => use.allowed)))
      yield problem(
        `At ${fromMs}, "${group}" had ${counted.length} jobs instead of ${allowed}.`,
        ...counted.map(({ start }) => start),
      );
  }
}

/** Lists the pairs of jobs in one ordered queue, of which the first was accepted and due before the second was enqueued. */
function queuedPairsOf(facts: Facts): [Job, Job][] {
  const queued = facts.jobs.flatMap((job) => {
    const [limit, enqueue] = [orderingLimitOf(job), facts.enqueueOf(job)];
    const wasRaised = facts
      .requests('setLimit')
      .some(({ action }) => action.limit === limit?.name && action.concurrency > 1);
    return limit && enqueue && !wasRaised ? [{ job, enqueue, queue: queueOf(job) }] : [];
  });
  return queued.flatMap((a) => {
    const dueMs = a.enqueue.toMs + (a.enqueue.action.delayMs ?? 0) + facts.toleranceMs;
    // "Run now" never puts a job behind others.
    const mayBeLater = facts
      .requestsOn(a.job, 'reschedule')
      .some(({ action }) => (action as { delayMs: number }).delayMs > 0);
    const isFixed = a.enqueue.outcome === 'yes' && !mayBeLater;
    return queued
      .filter((b) => isFixed && b.queue === a.queue && dueMs < b.enqueue.fromMs)
      .map((b): [Job, Job] => [a.job, b.job]);
  });
}

/** Lists the times in which the job was certainly live: until its first end, and after each redrive. */
function liveSpansOf(facts: Facts, job: Job): Span[] {
  const endAfterMs = (atMs: number): number =>
    job.endings.find((ending) => ending.atMs >= atMs)?.atMs ?? facts.endOf(job).fromMs;
  const redrives = facts.requestsOn(job, 'redrive').filter(({ outcome }) => outcome === 'yes');
  return [
    { fromMs: -Infinity, toMs: endAfterMs(-Infinity) },
    ...redrives.map(({ fromMs, toMs }) => ({ fromMs: toMs, toMs: endAfterMs(fromMs) })),
  ];
}
