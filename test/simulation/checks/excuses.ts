/**
 * Decides whether a user would accept that a due job is waiting, for example because its limit is full. The reasons are computed from
 * the workload and from what the handlers did, and are never taken from the engine's `explain`. In doubt, the wait is excused.
 */
import { firstAbortMsOf, type JobSnapshot, overlaps, type Sample, type Span } from '../history.js';
import { type LimitPlan } from '../workload/workload.js';
import { breakersOf } from './breaker-states.js';
import { type Facts, type Job } from './facts.js';
import { concurrenciesOf, concurrencyKeyOf, orderingLimitOf, queueOf, rateKeyOf } from './permits.js';

/** A rate counts an unconfirmed start for this much longer, and a trial without a report blocks the next trial for as long. */
const UNCONFIRMED_MS = 5_000;

/** A time in which a job stayed in one state. */
export interface Stay extends Span {
  readonly job: Job;
  readonly seen: JobSnapshot;
  readonly samples: readonly Sample[];
}

export function isHeldBack(facts: Facts, stay: Stay): boolean {
  const { job, seen, fromMs, toMs } = stay;
  const isPaused = facts
    .requests('pause', 'reschedule', 'move', 'pauseLane', 'pauseLimit', 'holdLimit')
    .filter(({ isReversal }) => !isReversal)
    .some(
      (request) =>
        overlaps(facts.possibleSpanOf(request), fromMs, toMs) &&
        (request.jobId === job.id ||
          (request.action.kind === 'pauseLane' &&
            facts.lanesOf(job, fromMs, toMs).includes(request.action.lane)) ||
          ('limit' in request.action && job.definition.limits.includes(request.action.limit))),
    );
  // A node runs one job at a time that was in two crashes.
  const isSuspect =
    seen.crashes >= 2 && facts.jobs.some((other) => hadCrashes(facts, other, stay) && wasActive(other, stay));
  return (
    isPaused ||
    isSuspect ||
    isBehindInQueue(facts, stay) ||
    job.limits.some((limit) => mayLackPermit(facts, limit, stay))
  );
}

/** A job's count of crashes restarts when the job finishes a step, so the count at the start of a running call decides. */
function hadCrashes(facts: Facts, { id, calls }: Job, { fromMs, toMs, samples }: Stay): boolean {
  const samplesAtStarts = calls
    .filter((call) => overlaps(call, fromMs, toMs))
    .flatMap((call) => facts.history.samples.findLast((sample) => sample.toMs < call.fromMs) ?? []);
  return [...samplesAtStarts, ...samples].some(({ jobs }) => (jobs.get(id)?.crashes ?? 0) >= 2);
}

function isBehindInQueue(facts: Facts, stay: Stay): boolean {
  const queue = queueOf(stay.job);
  if (!queue) return false;
  const holds = orderingLimitOf(stay.job)?.concurrency?.holdsOnFailure === true;
  return facts.jobs
    .filter((other) => queueOf(other) === queue)
    .some(
      (other) =>
        wasActive(other, stay) ||
        (other.definition.debounce !== undefined && countPermits(facts, other, stay) > 0) ||
        isAhead(other, stay, holds) ||
        (holds && hasUnclearedFailure(facts, other, stay)),
    );
}

function isAhead(other: Job, { job, seen, samples }: Stay, holds: boolean): boolean {
  const positionOf = ({ createdMs = 0 }: Job, { executions, dueMs }: JobSnapshot): number =>
    executions > 0 ? createdMs : Math.max(createdMs, dueMs);
  // Merged calls postpone a debounced job, but the job stays ahead of later jobs.
  const isOlder = job.definition.debounce !== undefined && other.createdMs! <= job.createdMs!;
  const snapshots = other === job ? [] : samples.flatMap(({ jobs }) => jobs.get(other.id) ?? []);
  return snapshots.some((its) =>
    its.status === 'paused' ? holds : isOlder || positionOf(other, its) <= positionOf(job, seen),
  );
}

/** True if the job has failed, and nobody has redriven the job or unblocked its key since. */
function hasUnclearedFailure(facts: Facts, job: Job, { fromMs, toMs }: Stay): boolean {
  const ending = job.endings.findLast(({ atMs }) => atMs <= toMs);
  if (ending?.status !== 'failed') return false;
  const unblocks = facts
    .requests('unblock')
    .filter(({ action }) => `${action.limit} ${action.key ?? ''}` === queueOf(job));
  return ![...facts.requestsOn(job, 'redrive'), ...unblocks].some(
    (request) => request.outcome === 'yes' && request.fromMs > ending.atMs && request.toMs < fromMs,
  );
}

function mayLackPermit(facts: Facts, limit: LimitPlan, stay: Stay): boolean {
  const { job, fromMs, toMs } = stay;
  const { concurrency, rate, breaker } = limit;
  const jobs = facts.jobs.filter(({ limits }) => limits.includes(limit));
  if (concurrency) {
    const key = concurrencyKeyOf(job, limit);
    const running = jobs
      .filter((other) => concurrencyKeyOf(other, limit) === key)
      .reduce((sum, other) => sum + countPermits(facts, other, stay), 0);
    if (running >= Math.min(...concurrenciesOf(facts, limit, key, fromMs, toMs))) return true;
  }
  if (rate && countStarts(facts, limit, rate.durationMs, stay) >= rate.max) return true;
  if (!breaker) return false;
  const sinceMs = fromMs - Math.max(breaker.holdMs, UNCONFIRMED_MS) - 1_000;
  const since = {
    ...stay,
    fromMs: sinceMs,
    samples: facts.history.samples.filter((sample) => overlaps(sample, sinceMs - 1_000, toMs)),
  };
  return (
    breakersOf(facts).some((each) => each.name === limit.name && each.mayBeOpen(fromMs, toMs)) &&
    jobs.some((other) => wasActive(other, since) || countClaims(facts, other, sinceMs, toMs) > 0)
  );
}

/** The jobs of a long backlog all ask for the same counts, and counting again would take hours. */
const startCounts = new WeakMap<Facts, Map<string, number>>();

/** Returns how many starts may have counted against the rate of the job's key during the stay. */
function countStarts(
  facts: Facts,
  limit: LimitPlan,
  durationMs: number,
  { job, fromMs, toMs }: Stay,
): number {
  const key = rateKeyOf(job, limit);
  const counts = startCounts.getOrInsertComputed(facts, () => new Map());
  return counts.getOrInsertComputed(JSON.stringify([limit.name, key, fromMs, toMs]), () => {
    const sinceMs = fromMs - durationMs - (facts.isCalm(fromMs - durationMs, toMs) ? 0 : UNCONFIRMED_MS);
    const ofKey = facts.jobs.filter(
      (other) => other.limits.includes(limit) && rateKeyOf(other, limit) === key,
    );
    // The starts that follow a claim count as long as that claim, also if its handler is called late.
    const firstMs = Math.min(sinceMs, ...ofKey.flatMap((other) => lateClaimsOf(other, sinceMs, toMs)));
    return ofKey.reduce((sum, other) => sum + countClaims(facts, other, firstMs, toMs), 0);
  });
}

/** Returns the earliest claim time of each call in the given time that may first have waited for an aborted handler, as an undo does. */
function lateClaimsOf({ calls }: Job, fromMs: number, toMs: number): number[] {
  return calls.flatMap((call, index) => {
    const earlier = calls[index - 1];
    if (call.fromMs < fromMs || call.fromMs > toMs || earlier?.process !== call.process) return [];
    const claimMs = Math.max(firstAbortMsOf(earlier), call.fromMs - UNCONFIRMED_MS);
    return [earlier, ...earlier.works].some((span) => span.toMs > claimMs) ? claimMs : [];
  });
}

function wasActive({ id, calls }: Job, { fromMs, toMs, samples }: Stay): boolean {
  return (
    samples.some(({ jobs }) => jobs.get(id)?.status === 'running') ||
    calls.some((call) => [call, ...call.works].some((span) => overlaps(span, fromMs, toMs)))
  );
}

/** Returns how many permits a job may have held. A handler that outlives its claim keeps a permit of its own. */
function countPermits(facts: Facts, job: Job, { fromMs, toMs, samples }: Stay): number {
  const { permitGraceMs } = facts.workload.settings;
  const claims = job.calls
    .filter((call) => {
      const endMs = Math.max(facts.slotEndMs(call), ...call.works.map((work) => work.toMs));
      const mayBeKept =
        (firstAbortMsOf(call) < Infinity || call.end === 'killed') &&
        !facts.isCalm(call.fromMs, endMs + 1_000, call.node);
      return call.fromMs <= toMs && (mayBeKept ? endMs + permitGraceMs : endMs) >= fromMs;
    })
    .map(({ claimSeq }) => claimSeq);
  for (const { jobs } of samples)
    if (jobs.get(job.id)?.status === 'running') claims.push(jobs.get(job.id)!.claimSeq);
  // If the reply to a claim is lost and the job is then canceled, no node can report that the handler is not running.
  for (const { outcome, claimSeq, endedMs, node } of facts.executionsOf(job))
    if (
      outcome === 'canceled' &&
      !job.calls.some((call) => call.claimSeq === claimSeq) &&
      overlaps({ fromMs: endedMs, toMs: endedMs + permitGraceMs }, fromMs, toMs) &&
      !facts.isCalm(endedMs, endedMs, node?.split('.')[0])
    )
      claims.push(claimSeq);
  return new Set(claims).size;
}

/** Returns how often the job may have been claimed in the given time. A claim counts against a rate even if no handler runs. */
function countClaims(facts: Facts, job: Job, fromMs: number, toMs: number): number {
  const { samples } = facts.history;
  const before = samples.findLast((sample) => sample.toMs < fromMs)?.jobs.get(job.id);
  const endedBefore = job.endings.findLast(({ atMs }) => atMs < fromMs);
  const seen = [
    ...samples
      .filter((sample) => overlaps(sample, fromMs, toMs))
      .flatMap(({ jobs }) => jobs.get(job.id) ?? []),
    ...job.calls.filter((call) => call.fromMs >= fromMs && call.fromMs <= toMs),
    ...job.endings.filter(({ atMs }) => atMs >= fromMs && atMs <= toMs),
  ];
  // A job that was claimed earlier but has not started yet counts from its start.
  const isStartPending =
    before?.status === 'running' &&
    !job.calls.some((call) => call.claimSeq === before.claimSeq && call.fromMs < fromMs);
  const known = (before ?? endedBefore ?? { claimSeq: 0 }).claimSeq - Number(isStartPending);
  return Math.max(0, ...seen.map(({ claimSeq }) => claimSeq - known));
}
