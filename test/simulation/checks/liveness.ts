/** Checks that jobs make progress. A job that stays in one state for a while needs one of the reasons in `excuses.ts`. */
import { has } from '../cluster/habits.js';
import { MAX_POLL_MS } from '../cluster/cluster.js';
import { type Call, firstAbortMsOf, type Disturbance, overlaps, type Span } from '../history.js';
import { type NodePlan } from '../workload/workload.js';
import { isExpiry } from './endings.js';
import { chatSlotsOn } from './chats.js';
import { askSlotsOn } from './costs.js';
import { isHeldBack, type Stay } from './excuses.js';
import { type Facts, type Job, problem, type Rules } from './facts.js';
import { mayBeStopped } from './hung-handlers.js';
import { childrenOf, signalsFor } from './workflows.js';

/** The longest that a job may wait beside a free slot in a healthy cluster. The manual allows 1.25 s for a permit that is reserved. */
const MAX_WAIT_MS = 3_000;
/** Where no permit can be reserved, a job must start sooner than a poll would find it. So a missing wakeup shows. */
const MAX_WAKEUP_MS = 400;
/** After a fault a wakeup may be lost, so that only a poll finds the job. */
const MAX_WAIT_AFTER_FAULT_MS = 2 * MAX_POLL_MS;
/** An undo waits this long for a step that still runs. */
const UNDO_WAIT_MS = 5_000;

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
    const limitMs = ({ definition }: Job): number =>
      MAX_WAIT_MS + (definition.chunk?.waitMs ?? 0) + (definition.parts ? UNDO_WAIT_MS : 0);
    for (const stay of staysOf(facts, limitMs).filter(({ seen }) => seen.status === 'running')) {
      const { job, seen, fromMs, toMs } = stay;
      const node = facts.workload.nodes.find(({ id }) => id === seen.node?.split('.')[0])!;
      const call = job.calls.find(({ claimSeq }) => claimSeq === seen.claimSeq);
      const isInHandler = call && call.fromMs <= toMs && facts.slotEndMs(call) >= fromMs;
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
      const hasStarted = ({ id, calls }: Job): boolean =>
        calls.some(
          (call) => call.claimSeq === stay.samples[0]!.jobs.get(id)?.claimSeq && call.fromMs <= toMs,
        );
      if (seen.status !== 'running' || !job.definition.chunk || hasStarted(job)) continue;
      // A node learns only with its next claim that a running job of another node has taken a permit.
      const holders = facts.jobs.filter((other) => {
        const first = stay.samples[0]!.jobs.get(other.id);
        const isHeld = stay.samples.every(({ jobs }) => {
          const each = jobs.get(other.id);
          return each?.status === 'running' && each.claimSeq === first?.claimSeq;
        });
        return isHeld && (first?.node === seen.node || (other.definition.chunk && !hasStarted(other)));
      });
      const isFull = job.limits.some(
        (limit) =>
          holders.filter(
            ({ limits, plan }) =>
              limits.includes(limit) && (!limit.concurrency?.hasKey || plan.key === job.plan.key),
          ).length >= (limit.concurrency?.limit ?? Infinity),
      );
      const node = facts.workload.nodes.find(({ id }) => id === seen.node?.split('.')[0]);
      if (
        isFull &&
        facts.requests('setLimit').length === 0 &&
        facts.isCalm(0, toMs) &&
        hasFreeSlot(facts, node!, stay)
      )
        yield problem(
          `The job waited for more jobs from ${fromMs} to ${toMs}, although its limit was full.`,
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
  // A permit can be reserved for another lane. And while an ordered limit is raised, a retry can wait for the next poll.
  const mayNeedPoll =
    new Set(definitions.map(({ lane }) => lane)).size > 1 || facts.requests('setLimit').length > 0;
  return facts.calls.flatMap(([call, job]) => {
    // The claim and the load of a replay each take a round trip, and may have to wait for an earlier request.
    const toMs = call.fromMs - 10 * settings.latencyMs;
    const fromMs = toMs - MAX_WAKEUP_MS;
    const sample = facts.history.samples.findLast((each) => each.toMs <= fromMs);
    const seen = sample?.jobs.get(job.id);
    if (
      !sample ||
      seen?.claimSeq !== call.claimSeq - 1 ||
      (mayNeedPoll && job.limits.length > 0) ||
      mayKeepSlotEmpty(facts, job, sample) ||
      job.definition.debounce ||
      // An undo is claimed earlier than its call shows, if it first waits for a step that still runs.
      slotUsesWithoutHandler(facts, job, call.node).some((span) => overlaps(span, fromMs, toMs))
    )
      return [];
    // The sample does not show a change of the due time that came after it.
    const laterDueTimes = facts
      .requests('reschedule')
      .filter((each) => each.jobId === job.id && each.outcome !== 'no' && overlaps(each, sample.fromMs, toMs))
      .map((each) => each.toMs + each.action.delayMs);
    return {
      job,
      seen: { ...seen, dueMs: Math.max(seen.dueMs, ...laterDueTimes) },
      fromMs,
      toMs,
      samples: facts.history.samples.filter((each) => overlaps(each, sample.fromMs, toMs)),
    };
  });
}

/**
 * True if a limit has waiting jobs both in the job's lane and in another lane. A node that was too busy for a permit which
 * the other lane had left to it then keeps its next free slot empty for a second.
 */
function mayKeepSlotEmpty(facts: Facts, job: Job, { jobs, fromMs, toMs }: Stay['samples'][number]): boolean {
  const lanesOf = (one: Job) => facts.lanesOf(one, fromMs, toMs);
  const waiting = facts.jobs.filter(({ id }) => jobs.get(id)?.status === 'waiting');
  const [beside, elsewhere] = [true, false].map((isBeside) =>
    waiting
      .filter((other) => lanesOf(other).some((lane) => lanesOf(job).includes(lane) === isBeside))
      .flatMap(({ limits }) => limits),
  );
  return beside!.some((limit) => elsewhere!.includes(limit));
}

/** True if the job was due, or what the job was waiting for had happened. */
function isReady(facts: Facts, { job, seen, fromMs, samples }: Stay): boolean {
  if (seen.dueMs <= fromMs) return true;
  const part = job.definition.parts?.find(({ name }) => name === seen.waitsAt);
  if (seen.isUndoing || !part) return false;
  if (part.kind === 'batch')
    return childrenOf(facts, job, part.name).every(({ id }) => samples.every(({ jobs }) => !jobs.has(id)));
  // A wait that has lost its race stays open, although the handler has gone on.
  const isPassed = job.calls.some(({ marks }) =>
    marks.some((mark) => mark.kind === 'passed' && mark.part === part.name && mark.atMs <= fromMs),
  );
  if (isPassed && has(job.definition, 'racesWaits')) return false;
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
  const lanes = facts.lanesOf(job, fromMs, toMs);
  if (lanes.some((lane) => serveLanes?.includes(lane) === false) || !facts.isCalm(fromMs, toMs, id))
    return false;
  if (facts.lacksHandler(job, fromMs, toMs, id) || mayBeStopped(facts, job, fromMs, toMs, id)) return false;
  const calls = facts.history.calls.filter(
    (call) =>
      call.node === id &&
      call.fromMs - (call.jobId === job.id ? 0 : preparationMs(facts, call)) <= toMs &&
      Math.max(facts.slotEndMs(call), ...call.works.map((work) => work.toMs)) >= fromMs,
  );
  const others = facts.jobs.filter((other) =>
    slotUsesWithoutHandler(facts, other, id).some((span) => overlaps(span, fromMs, toMs)),
  );
  const slotsIn = (lane?: string): number => {
    const isInLane = (other: Job): boolean => !lane || facts.lanesOf(other, 0, toMs).includes(lane);
    const slots = calls.filter((call) => (lane ?? call.lane) === call.lane).map(({ slot }) => slot);
    return new Set(slots).size + others.filter((other) => other !== job && isInLane(other)).length;
  };
  const digestSlots = isBusyWithDigests(facts, fromMs, toMs) ? 1 : 0;
  const draftSlots = facts.history.drafts.executions.filter((span) => overlaps(span, fromMs, toMs)).length;
  // The claim, the load of the steps and the outcome of an account's job each take a round trip.
  const marginMs = 10 * facts.workload.settings.latencyMs;
  const accountSlots = facts.history.accounts.slots.filter(
    (slot) => slot.node === id && overlaps(slot, fromMs - marginMs, toMs + marginMs),
  ).length;
  const sideSlots =
    digestSlots +
    draftSlots +
    accountSlots +
    chatSlotsOn(facts, id, fromMs, toMs) +
    askSlotsOn(facts, id, fromMs, toMs);
  return slotsIn() + sideSlots < concurrency && (!lanes.includes('mail') || slotsIn('mail') < mailSlots);
}

/**
 * Returns how long a job may have had its slot before this call. The job restores its context, and in a later execution it first
 * loads its steps and continues its stream. Each request takes the latency there and back.
 */
function preparationMs(facts: Facts, call: Call): number {
  const job = facts.job(call.jobId);
  if (!job) return 0;
  const { restoreMs = 0, parts, emits } = job.definition;
  const requests = call === job.calls[0] ? 0 : (parts ? 1 : 0) + (emits ? 2 : 0);
  return restoreMs + requests * 2 * facts.workload.settings.latencyMs;
}

/** A job of the decorated schedule takes no time, but a backlog of them uses a slot from one round trip to the next. */
function isBusyWithDigests({ history, workload }: Facts, fromMs: number, toMs: number): boolean {
  const startsMs = history.digest.startsMs.filter((atMs) => atMs >= fromMs && atMs <= toMs);
  const gapsMs = [...startsMs, toMs].map((atMs, index) => atMs - (startsMs[index - 1] ?? fromMs));
  return startsMs.length > 0 && gapsMs.every((gapMs) => gapMs <= 5 * workload.settings.latencyMs);
}

/** Lists the times in which the job took a slot of the node although no handler was called: to expire, for an undo, or for its mark. */
function slotUsesWithoutHandler(facts: Facts, job: Job, node: string): Span[] {
  const expiries = job.endings
    .filter((ending) => isExpiry(ending) && ending.executions.at(-1)?.node?.split('.')[0] === node)
    .map(({ atMs }) => ({ fromMs: atMs, toMs: atMs }));
  const undoWaits = job.calls.flatMap((call, index) => {
    const inProcess = job.calls.slice(0, index).filter(({ process }) => process === call.process);
    const earlier = inProcess.at(-1);
    if (call.node !== node || !earlier) return [];
    const isUndo =
      facts.executionOf(call)?.outcome === 'undone' ||
      call.works.some(({ undoes }) => undoes !== undefined) ||
      facts.history.samples.some(({ jobs }) => {
        const seen = jobs.get(job.id);
        return seen?.claimSeq === call.claimSeq && seen.isUndoing;
      });
    const fromMs = Math.max(Math.min(...inProcess.map(firstAbortMsOf)), call.fromMs - UNDO_WAIT_MS);
    // The step that still runs may belong to any earlier call.
    const endsMs = inProcess.flatMap((each) => [each, ...each.works].map((span) => span.toMs));
    const toMs = Math.min(call.fromMs, Math.max(...endsMs));
    return isUndo && fromMs < toMs ? { fromMs, toMs } : [];
  });
  // An undo with nothing to compensate calls no handler. Its claim and its load each take a round trip.
  const emptyUndos = facts
    .executionsOf(job)
    .filter((each) => ['undone', 'failed'].includes(each.outcome) && each.node?.split('.')[0] === node)
    .filter(({ claimSeq }) => !job.calls.some((call) => call.claimSeq === claimSeq))
    .map(({ endedMs }) => ({ fromMs: endedMs - 10 * facts.workload.settings.latencyMs, toMs: endedMs }));
  // Before its handler, a job with atMostOnce loads any records and writes its mark. Each may wait for an earlier request.
  const marks = job.calls
    .filter((call) => job.definition.atMostOnce && call.node === node)
    .map(({ fromMs }) => ({ fromMs: fromMs - 8 * facts.workload.settings.latencyMs, toMs: fromMs }));
  return [...expiries, ...undoWaits, ...emptyUndos, ...marks];
}
