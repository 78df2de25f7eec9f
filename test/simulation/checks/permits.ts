/** Works out from the manual which permits a job needs, and for how long a call must have held them. */
import { type Call, overlaps, type Span } from '../history.js';
import { type LimitPlan } from '../workload/workload.js';
import { type Facts, type Job } from './facts.js';

/**
 * Returns the time in which a call used the service and must have held its permits. Returns undefined for a call that had lost its
 * claim before it began, as after a freeze.
 */
export function busySpanOf(facts: Facts, call: Call): Span | undefined {
  const { fromMs, works, abort, node } = call;
  const execution = facts.executionOf(call);
  const job = facts.job(call.jobId)!;
  const cancel = facts.requestsOn(job, 'cancel').find(({ toMs }) => toMs >= facts.claimedAfterMs(call));
  // A step that has timed out can outlive its execution, of which a job that drops its history leaves no record.
  const endedMs =
    execution?.endedMs ??
    Math.min(cancel?.fromMs ?? Infinity, call.end === 'suspended' ? call.toMs : Infinity);
  const stoppedMs = Math.min(abort?.atMs ?? Infinity, endedMs);
  // The code between steps must have no effects, so an undo does not wait for a replay that calls the service there.
  const effects = call.end === 'suspended' ? works.filter(({ at }) => at !== 'handler') : works;
  const workedUntilMs = Math.max(fromMs + 1, ...effects.map(({ toMs }) => toMs));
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

/** Returns the limit that decides the order of the job, as `docs/limits.md` describes it under "Order". */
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
