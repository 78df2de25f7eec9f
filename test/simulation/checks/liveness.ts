/**
 * Checks that jobs make progress. A job that stays in one state for a while needs a reason that a user would accept, such as a full
 * limit. The reasons are computed from the workload and from what the handlers did, and never taken from the engine's `explain`.
 */
import { MAX_POLL_MS } from '../cluster/cluster.js';
import { type Disturbance, type JobSnapshot, overlaps, type Sample, type Span } from '../history.js';
import { type LimitPlan, type NodePlan } from '../workload/workload.js';
import { slotEndMs } from './breakers.js';
import { type Facts, type Job, problem, type Rules } from './facts.js';
import { concurrenciesOf, concurrencyKeyOf, orderingLimitOf, queueOf, rateKeyOf } from './limits.js';
import { childrenOf, signalsFor } from './steps.js';

/** The longest that a job may wait beside a free slot in a healthy cluster. The manual allows 1.25 s for a permit that is reserved. */
const MAX_WAIT_MS = 3_000;
/** Where no permit can be reserved, a job must start sooner than a poll would find it. So a missing wakeup shows. */
const MAX_WAKEUP_MS = 400;
/** After a fault a wakeup may be lost, so that only a poll finds the job. */
const MAX_WAIT_AFTER_FAULT_MS = 2 * MAX_POLL_MS;
/** A rate counts an unconfirmed start for this much longer, and a trial without a report blocks the next trial for as long. */
const UNCONFIRMED_MS = 5_000;

/** A time in which a job stayed in one state. */
interface Stay extends Span {
  readonly job: Job;
  readonly seen: JobSnapshot;
  readonly samples: readonly Sample[];
}

export const LIVENESS_RULES: Rules = {
  *'a job that could run does not wait beside a free slot'(facts) {
    const stays = [
      ...[...staysOf(facts, () => MAX_WAIT_MS), ...staysBeforeStartsOf(facts)].filter(({ fromMs, toMs }) =>
        facts.isCalm(fromMs - MAX_WAIT_AFTER_FAULT_MS, toMs),
      ),
      ...staysOf(facts, () => MAX_WAIT_AFTER_FAULT_MS),
    ];
    for (const stay of stays) {
      if (
        !['pending', 'waiting'].includes(stay.seen.status) ||
        !isReady(facts, stay) ||
        isHeldBack(facts, stay)
      )
        continue;
      const node = facts.workload.nodes.find((each) => hasFreeSlot(facts, each, stay));
      if (node)
        yield problem(
          `The job waited from ${stay.fromMs} to ${stay.toMs}, although ${node.id} had a free slot.`,
          stay.job,
        );
    }
  },

  *'a claimed job starts, and its outcome is recorded'(facts) {
    // An undo waits up to 5 s for a step that still runs.
    const limitMs = ({ definition }: Job): number =>
      MAX_WAIT_MS + (definition.chunk?.waitMs ?? 0) + (definition.parts ? 5_000 : 0);
    for (const stay of staysOf(facts, limitMs).filter(({ seen }) => seen.status === 'running')) {
      const { job, seen, fromMs, toMs } = stay;
      const node = facts.workload.nodes.find(({ id }) => id === seen.node?.split('.')[0])!;
      const call = job.calls.find(({ claimSeq }) => claimSeq === seen.claimSeq);
      const isInHandler = call && call.fromMs <= toMs && slotEndMs(facts, call) >= fromMs;
      const claimedAfterMs = facts.claimedAfterMs({ jobId: job.id, claimSeq: seen.claimSeq });
      const mayBeDead = stopsOf(facts, stay).some((stop) => stop.toMs >= claimedAfterMs);
      if (isInHandler || mayBeDead || !facts.isCalm(fromMs, toMs, node.id)) continue;
      if ((call && call.fromMs < fromMs) || hasFreeSlot(facts, node, stay))
        yield problem(`The job stayed claimed from ${fromMs} to ${toMs}.`, job);
    }
  },

  *'the jobs of a dead node are rescued soon after the grace'(facts) {
    for (const stay of staysOf(facts, () => rescueMs(facts))) {
      const { job, seen, fromMs, toMs } = stay;
      const call = job.calls.find(({ claimSeq }) => claimSeq === seen.claimSeq);
      const claimedByMs = Math.min(
        call?.fromMs ?? Infinity,
        facts.history.samples.find(({ jobs }) => jobs.get(job.id)?.claimSeq === seen.claimSeq)!.toMs,
      );
      const isDead = stopsOf(facts, stay).some(
        (stop) => stop.fromMs >= claimedByMs && (stop.kind === 'kill' ? stop.fromMs : stop.toMs) <= fromMs,
      );
      const rescuer = facts.workload.nodes.find(({ id }) => facts.isCalm(fromMs, toMs, id));
      if (seen.status === 'running' && isDead && rescuer)
        yield problem(`${rescuer.id} had not rescued the job by ${toMs}.`, job);
    }
  },

  *'a chunk that cannot grow starts at once'(facts) {
    for (const stay of staysOf(facts, () => 2_000)) {
      const { job, seen, fromMs, toMs } = stay;
      const isGathering =
        seen.status === 'running' &&
        job.definition.chunk &&
        !job.calls.some((call) => call.claimSeq === seen.claimSeq && call.fromMs <= toMs);
      const isAlone = job.limits.some(
        ({ concurrency }) =>
          concurrency?.limit === 1 && (!concurrency.hasKey || job.definition.chunk?.hasKey),
      );
      const node = facts.workload.nodes.find(({ id }) => id === seen.node?.split('.')[0]);
      if (
        isGathering &&
        isAlone &&
        facts.requests('setLimit').length === 0 &&
        facts.isCalm(0, toMs) &&
        hasFreeSlot(facts, node!, stay)
      )
        yield problem(
          `The job held the only permit from ${fromMs} to ${toMs}, and waited for more jobs.`,
          job,
        );
    }
  },
};

/** Lists the kills and drains of the node that holds the job's claim, up to the end of the stay. */
function stopsOf(facts: Facts, { seen, toMs }: Stay): Disturbance[] {
  const faults = seen.node === undefined ? [] : facts.faults(0, toMs, seen.node.split('.')[0]);
  return faults.filter(({ kind }) => kind === 'kill' || kind === 'drain');
}

/** The manual says 40 s for a grace of 30 s. A node that has just started or reconnected first waits for half of the grace. */
function rescueMs({ workload }: Facts): number {
  return workload.settings.graceMs * 1.5 + MAX_WAIT_MS;
}

/** Lists the times of the given length in which a job kept its claim number and status. */
function staysOf(facts: Facts, lengthMs: (job: Job) => number): Stay[] {
  if (!facts.isVirtual) return [];
  const { samples } = facts.history;
  return facts.jobs.flatMap((job) => {
    const stays: Stay[] = [];
    let first = 0;
    for (const [index, sample] of samples.entries()) {
      const [seen, before] = [sample.jobs.get(job.id), samples[index - 1]?.jobs.get(job.id)];
      if (!seen || seen.claimSeq !== before?.claimSeq || seen.status !== before.status) first = index;
      while (first < index && sample.fromMs - samples[first + 1]!.toMs >= lengthMs(job)) first++;
      const { toMs: fromMs, jobs } = samples[first]!;
      if (seen && sample.fromMs - fromMs >= lengthMs(job))
        stays.push({
          job,
          seen: { ...jobs.get(job.id)!, dueMs: Math.max(seen.dueMs, jobs.get(job.id)!.dueMs) },
          fromMs,
          toMs: sample.fromMs,
          samples: samples.slice(first, index + 1),
        });
    }
    return stays;
  });
}

/** Lists the last moments before each claim, for the jobs that a sample has shown as waiting for that claim. */
function staysBeforeStartsOf(facts: Facts): Stay[] {
  const { definitions, settings } = facts.workload;
  // A chunk takes slots and permits before any handler can note that.
  if (!facts.isVirtual || definitions.some(({ chunk }) => chunk)) return [];
  const mayReserve = new Set(definitions.map(({ lane }) => lane)).size > 1;
  return facts.calls.flatMap(([call, job]) => {
    // The claim and the load of a replay each take a round trip, and may have to wait for an earlier request.
    const toMs = call.fromMs - 10 * settings.latencyMs;
    const fromMs = toMs - MAX_WAKEUP_MS;
    const sample = facts.history.samples.findLast((each) => each.toMs <= fromMs);
    const seen = sample?.jobs.get(job.id);
    if (
      !sample ||
      seen?.claimSeq !== call.claimSeq - 1 ||
      (mayReserve && job.limits.length > 0) ||
      job.definition.debounce
    )
      return [];
    return {
      job,
      seen,
      fromMs,
      toMs,
      samples: facts.history.samples.filter((each) => overlaps(each, sample.fromMs, toMs)),
    };
  });
}

/** True if the job was due, or what the job was waiting for had happened. */
function isReady(facts: Facts, { job, seen, fromMs, samples }: Stay): boolean {
  if (seen.dueMs <= fromMs) return true;
  const part = job.definition.parts?.find(({ name }) => name === seen.waitsAt);
  if (seen.isUndoing || !part) return false;
  if (part.kind === 'batch')
    return childrenOf(facts, job, part.name).every(({ id }) => samples.every(({ jobs }) => !jobs.has(id)));
  const received = job.calls
    .flatMap(({ marks }) => marks)
    .flatMap(({ value, atMs }) => (atMs <= fromMs ? ((value as { id?: string } | null)?.id ?? []) : []));
  const isFirstLife = job.endings.every(({ atMs }) => atMs > fromMs);
  return (
    part.kind === 'signal' &&
    isFirstLife &&
    signalsFor(facts, job, fromMs).some((id) => !received.includes(id))
  );
}

function hasFreeSlot(
  facts: Facts,
  { id, concurrency, serveLanes, mailSlots = Infinity }: NodePlan,
  { job, fromMs, toMs }: Stay,
): boolean {
  if (serveLanes?.includes(job.definition.lane) === false || !facts.isCalm(fromMs, toMs, id)) return false;
  const calls = facts.history.calls.filter(
    (call) =>
      call.node === id &&
      call.fromMs <= toMs &&
      Math.max(slotEndMs(facts, call), ...call.works.map((work) => work.toMs)) >= fromMs,
  );
  const slotsOf = (some: typeof calls): number => new Set(some.map(({ slot }) => slot)).size;
  const mails = calls.filter(({ jobId }) => facts.job(jobId)!.definition.lane === 'mail');
  return slotsOf(calls) < concurrency && (job.definition.lane !== 'mail' || slotsOf(mails) < mailSlots);
}

function isHeldBack(facts: Facts, stay: Stay): boolean {
  const { job, seen, fromMs, toMs, samples } = stay;
  const isPaused = facts
    .requests('pause', 'reschedule', 'pauseLane', 'pauseLimit', 'holdLimit')
    .filter(({ isReversal }) => !isReversal)
    .some(
      (request) =>
        overlaps(facts.possibleSpanOf(request), fromMs, toMs) &&
        (request.jobId === job.id ||
          ('lane' in request.action && request.action.lane === job.definition.lane) ||
          ('limit' in request.action && job.definition.limits.includes(request.action.limit))),
    );
  // A node runs one job at a time that was in two crashes.
  const isSuspect =
    seen.crashes >= 2 &&
    samples.some(({ jobs }) =>
      [...jobs.values()].some(({ status, crashes }) => status === 'running' && crashes >= 2),
    );
  return (
    isPaused ||
    isSuspect ||
    isBehindInQueue(facts, stay) ||
    job.limits.some((limit) => mayLackPermit(facts, limit, stay))
  );
}

function isBehindInQueue(facts: Facts, stay: Stay): boolean {
  const { job, seen, fromMs, toMs, samples } = stay;
  const queue = queueOf(job);
  if (!queue) return false;
  const holds = orderingLimitOf(job)?.concurrency?.holdsOnFailure;
  const positionOf = ({ createdMs = 0 }: Job, { executions, dueMs }: JobSnapshot): number =>
    executions > 0 ? createdMs : Math.max(createdMs, dueMs);
  return facts.jobs.some((other) => {
    if (queueOf(other) !== queue) return false;
    if (wasActive(other, stay)) return true;
    const isAhead = (its: JobSnapshot | undefined): boolean =>
      its !== undefined &&
      (its.status === 'paused'
        ? holds === true
        : job.definition.debounce
          ? other.createdMs! <= job.createdMs! || positionOf(other, its) <= positionOf(job, seen)
          : positionOf(other, its) <= positionOf(job, seen));
    if (other !== job && samples.some(({ jobs }) => isAhead(jobs.get(other.id)))) return true;
    const failure = other.endings.findLast(({ atMs }) => atMs <= toMs);
    const isCleared = [
      ...facts.requestsOn(other, 'redrive'),
      ...facts.requests('unblock').filter(({ action }) => `${action.limit} ${action.key ?? ''}` === queue),
    ].some(
      (request) => request.outcome === 'yes' && request.fromMs > failure?.atMs! && request.toMs < fromMs,
    );
    return holds && failure?.status === 'failed' && !isCleared;
  });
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
  if (rate) {
    const sinceMs =
      fromMs - rate.durationMs - (facts.isCalm(fromMs - rate.durationMs, toMs) ? 0 : UNCONFIRMED_MS);
    const starts = jobs
      .filter((other) => rateKeyOf(other, limit) === rateKeyOf(job, limit))
      .reduce((sum, other) => sum + countClaims(facts, other, sinceMs, toMs), 0);
    if (starts >= rate.max) return true;
  }
  if (!breaker) return false;
  const lastEvent = facts.history.breakerEvents.findLast(
    (event) => event.limit === limit.name && event.atMs <= toMs,
  );
  const mayBeOpen =
    !facts.isCalm(0, toMs) || (lastEvent && (lastEvent.kind === 'opened' || lastEvent.atMs >= fromMs));
  const sinceMs = fromMs - Math.max(breaker.holdMs, UNCONFIRMED_MS) - 1_000;
  const since = {
    ...stay,
    fromMs: sinceMs,
    samples: facts.history.samples.filter((sample) => overlaps(sample, sinceMs - 1_000, toMs)),
  };
  return (
    mayBeOpen === true &&
    jobs.some((other) => wasActive(other, since) || countClaims(facts, other, sinceMs, toMs) > 0)
  );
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
      const endMs = Math.max(slotEndMs(facts, call), ...call.works.map((work) => work.toMs));
      const mayBeKept =
        (call.abort ?? call.end === 'killed') && !facts.isCalm(call.fromMs, endMs + 1_000, call.node);
      return call.fromMs <= toMs && (mayBeKept ? endMs + permitGraceMs : endMs) >= fromMs;
    })
    .map(({ claimSeq }) => claimSeq);
  for (const { jobs } of samples)
    if (jobs.get(job.id)?.status === 'running') claims.push(jobs.get(job.id)!.claimSeq);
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
  const known = before
    ? before.claimSeq -
      Number(
        before.status === 'running' &&
          !job.calls.some((call) => call.claimSeq === before.claimSeq && call.fromMs < fromMs),
      )
    : (endedBefore?.claimSeq ?? 0);
  return Math.max(0, ...seen.map(({ claimSeq }) => claimSeq - known));
}
