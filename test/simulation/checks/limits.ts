/** Checks concurrency limits, rates and ordered keys, by what the handlers have seen. */
import { type Call, overlaps, type Span } from '../history.js';
import { type LimitPlan } from '../workload/workload.js';
import { type Facts, type Job, problem, type Problem, type Rules } from './facts.js';
import { countLimitUses, type LimitUse } from './limit-use.js';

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
        if (
          later.calls.some(
            ({ fromMs }) =>
              fromMs > atMs &&
              fromMs < toMs &&
              (earlier.endings[0]!.atMs === atMs ||
                facts.wasClaimedIn(
                  later.calls.find((call) => call.fromMs === fromMs)!,
                  { fromMs: atMs, toMs },
                )),
          )
        )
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
  for (const [{ group, allowed, fromMs }, counted] of countLimitUses(uses))
    if (
      counted.length >
      Math.max(allowed, ...counted.map((use) => (use.fromMs > fromMs - 1_000 ? use.allowed : 0)))
    )
      yield problem(
        `At ${fromMs}, "${group}" had ${counted.length} jobs instead of ${allowed}.`,
        ...counted.map(({ start }) => start),
      );
}

/**
 * Returns the time in which a call used the service and must have held its permits. Returns undefined for a call that had lost its
 * claim before it began, as after a freeze.
 */
export function busySpanOf(facts: Facts, call: Call): Span | undefined {
  const { fromMs, works, abort, node } = call;
  const execution = facts.executionOf(call);
  const job = facts.job(call.jobId)!;
  const cancel = facts.requestsOn(job, 'cancel').find(({ toMs }) => toMs >= facts.claimedAfterMs(call));
  const stoppedMs = Math.min(abort?.atMs ?? Infinity, execution?.endedMs ?? cancel?.fromMs ?? Infinity);
  const workedUntilMs = Math.max(fromMs + 1, ...works.map(({ toMs }) => toMs));
  const isRecorded = execution !== undefined && !['crashed', 'released'].includes(execution.outcome);
  // A handler that outlives its claim keeps its permits for the grace, but only on a node that stays in the cluster.
  const leftMs = Math.min(
    ...facts
      .faults(facts.claimedAfterMs(call) - facts.workload.settings.graceMs, workedUntilMs, node)
      .map((fault) => Math.max(fault.fromMs, isRecorded ? stoppedMs : -Infinity)),
  );
  const lostMs =
    execution && !isRecorded
      ? execution.endedMs
      : Math.min(
          leftMs,
          stoppedMs + (facts.isVirtual || isRecorded ? facts.workload.settings.permitGraceMs : 0),
        );
  const isUnknown = !execution && !facts.isVirtual && call !== job.calls.at(-1);
  const toMs = Math.min(workedUntilMs, lostMs - facts.toleranceMs);
  return toMs > fromMs && !isUnknown ? { fromMs, toMs } : undefined;
}

/** Lists the values that a concurrency limit may have had in the given time. */
export function concurrenciesOf(
  facts: Facts,
  limit: LimitPlan,
  key: string,
  fromMs: number,
  toMs: number,
): number[] {
  const set = facts
    .requests('setLimit')
    .find(
      ({ action, isReversal }) => !isReversal && action.limit === limit.name && (action.key ?? key) === key,
    );
  const declared = limit.concurrency!.limit;
  if (!set || !overlaps(facts.possibleSpanOf(set), fromMs, toMs)) return [declared];
  const certain = facts.certainSpanOf(set);
  const isCertain =
    set.outcome === 'yes' && certain.fromMs + facts.toleranceMs < fromMs && toMs < certain.toMs;
  return isCertain ? [set.action.concurrency] : [declared, set.action.concurrency];
}

export function concurrencyKeyOf({ plan }: Job, { concurrency }: LimitPlan): string {
  return concurrency?.hasKey ? plan.key : '';
}

export function rateKeyOf({ plan }: Job, { rate }: LimitPlan): string {
  return rate?.hasKey ? plan.key : '';
}

/** Returns the limit that decides the order of the job, as `docs/limits-reference.md` describes it under "Order". */
export function orderingLimitOf({ definition, limits }: Job): LimitPlan | undefined {
  const ordered = definition.debounce ? [] : limits.filter(({ concurrency }) => concurrency?.isOrdered);
  return ordered.find(({ concurrency }) => concurrency!.hasKey) ?? ordered[0];
}

/** Names the key queue in which the job waits for earlier jobs. */
export function queueOf(job: Job): string | undefined {
  const limit = orderingLimitOf(job);
  if (limit) return `${limit.name} ${concurrencyKeyOf(job, limit)}`;
  return job.definition.debounce && `${job.name} debounce ${job.plan.key}`;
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
    const isFixed = a.enqueue.outcome === 'yes' && facts.requestsOn(a.job, 'reschedule').length === 0;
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
