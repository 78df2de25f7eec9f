/**
 * Checks circuit breakers. The events of a breaker can be lost or late when a node is disturbed, so these rules judge only the
 * time before the first fault.
 */
import { type BreakerEvent, type Call, overlaps, type Span } from '../history.js';
import { type LimitPlan, stepsOf } from '../workload/workload.js';
import { AFTERMATH_MS, type Facts, type Job, problem, REACTION_MS, type Rules } from './facts.js';
import { pairsOf } from './lists.js';

interface Breaker extends NonNullable<LimitPlan['breaker']> {
  readonly name: string;
  readonly calls: readonly [Call, Job][];
  /** Each span begins when the breaker opens or a trial fails, and ends with the next such event or when the breaker closes. */
  readonly openSpans: readonly (Span & { readonly closedBy: string | undefined })[];
}

export const BREAKER_RULES: Rules = {
  *'a breaker opens when its failures are reached, and not before'(facts) {
    for (const { name, calls, openSpans, failures, windowMs } of breakersOf(facts)) {
      const failed = calls
        .flatMap(([call, job]) =>
          call.works
            .filter(
              ({ end, at }) =>
                (end === 'error' || end === 'outage') &&
                !at.startsWith('undo') &&
                !(at === 'handler' && isUndo(facts, call, job)) &&
                !facts.mayBeUnrecorded(call),
            )
            .slice(0, 1)
            .map(({ toMs }) => ({ call, job, toMs })),
        )
        .sort((a, b) => a.toMs - b.toMs);
      for (let index = failures; index <= failed.length; index++) {
        const counted = failed.slice(index - failures, index);
        const fromMs = Math.min(...counted.map(({ call }) => facts.claimedAfterMs(call))) - REACTION_MS;
        const toMs = Math.max(...counted.map(({ call }) => facts.slotEndMs(call))) + REACTION_MS;
        if (
          toMs - counted[0]!.toMs < windowMs &&
          toMs < calmUntilMs(facts) &&
          !openSpans.some((open) => open.fromMs <= toMs && open.toMs >= fromMs)
        )
          yield problem(`The breaker of ${name} stayed closed.`, ...counted.map(({ job }) => job));
      }
      for (const [index, { fromMs }] of openSpans.entries()) {
        if (index > 0 && !openSpans[index - 1]!.closedBy) continue;
        const recent = calls.filter(
          ([call]) => call.fromMs <= fromMs && facts.slotEndMs(call) >= fromMs - windowMs - REACTION_MS,
        );
        const count = recent.reduce((sum, [call]) => sum + countFailures(call), 0);
        if (count < failures)
          yield problem(
            `The breaker of ${name} opened at ${fromMs} after ${count} failures.`,
            ...recent.map(([, job]) => job),
          );
      }
    }
  },

  *'an open breaker holds its jobs, and then runs one trial at a time'(facts) {
    for (const { name, calls, openSpans, holdMs } of breakersOf(facts))
      for (const open of openSpans) {
        const trials = calls.filter(([call]) =>
          facts.wasClaimedIn(call, { ...open, toMs: open.toMs - REACTION_MS / 4 }),
        );
        for (const [call, job] of trials)
          if (call.fromMs < open.fromMs + holdMs - REACTION_MS / 4)
            yield problem(`The job started while ${name} was on hold.`, job);
        for (const [[first, a], [second, b]] of pairsOf(trials))
          if (second.fromMs < first.toMs && !facts.mayBeUnrecorded(first))
            yield problem(`${name} ran two trials at once.`, a, b);
      }
  },

  *'an open breaker holds the retry of a step, also while a parallel step is running'(facts) {
    for (const { name, calls, openSpans, holdMs } of breakersOf(facts))
      for (const [call, job] of calls)
        for (const [first, retry] of pairsOf(call.works)) {
          // A parallel step may be waiting for the result, so a retry is not held for ever.
          if (retry.fromMs >= call.fromMs + holdMs + 5_000) continue;
          const isHeld = ({ fromMs, toMs }: Span): boolean =>
            retry.fromMs > fromMs + REACTION_MS / 4 &&
            retry.fromMs < Math.min(toMs, fromMs + holdMs) - REACTION_MS / 4;
          if (first.at === retry.at && openSpans.some(isHeld))
            yield problem(`"${retry.at}" was retried while ${name} was on hold.`, job);
        }
  },

  *'a breaker closes when its trial succeeds'(facts) {
    for (const { name, call, job, open } of trialsOf(facts))
      if (
        facts.executionOf(call)?.outcome === 'succeeded' &&
        call.works.length > 0 &&
        !isUnprovenReplay(facts, job, call) &&
        countFailures(call) === 0 &&
        open.toMs > call.toMs + REACTION_MS &&
        !call.works.every(({ at }) => mayBeDoubted(facts, job, call, at))
      )
        yield problem(`The breaker of ${name} stayed open.`, job);
  },

  *'a breaker closes when its trial runs a step and is then suspended'(facts) {
    for (const { name, call, job, open } of trialsOf(facts))
      if (
        facts.executionOf(call)?.outcome === 'waited' &&
        call.works.length > 0 &&
        countFailures(call) === 0 &&
        open.toMs > call.toMs + REACTION_MS &&
        !call.works.every(({ at }) => mayBeDoubted(facts, job, call, at))
      )
        yield problem(`The breaker of ${name} stayed open.`, job);
  },

  *'a breaker is not closed by a trial that has failed'(facts) {
    for (const { name, call, job, open } of trialsOf(facts))
      if (
        open.closedBy === job.id &&
        Math.abs(open.toMs - call.toMs) < REACTION_MS / 4 &&
        call.end !== 'returned' &&
        call === job.calls.findLast(({ fromMs }) => fromMs < open.toMs) &&
        countFailures(call) > 0
      )
        yield problem(`The breaker of ${name} closed.`, job);
  },

  *'a breaker is not closed by a replay that ran nothing'(facts) {
    for (const { name, call, job, open } of trialsOf(facts))
      if (
        open.closedBy === job.id &&
        call.end === 'returned' &&
        call.works.length === 0 &&
        job.calls.indexOf(call) > 0 &&
        !worksOutsideSteps(facts, job, call)
      )
        yield problem(`The breaker of ${name} closed.`, job);
  },

  *'a failed trial uses no retry'(facts) {
    for (const { name, call, job } of trialsOf(facts))
      if (
        job.definition.maxRetries > 0 &&
        ['error', 'outage'].includes(call.works.at(-1)?.end ?? '') &&
        !(call.works.at(-1)?.at === 'handler' && isUndo(facts, call, job)) &&
        call.toMs < calmUntilMs(facts) &&
        ['retried', 'failed'].includes(facts.executionOf(call)?.outcome ?? '') &&
        call.works.every(({ end }) => end !== 'unrecoverable')
      )
        yield problem(`The trial of ${name} used a retry.`, job);
  },

  *'jobs take turns as the trial'(facts) {
    const trials = trialsOf(facts);
    for (const [index, { name, call, job }] of trials.entries()) {
      const before = trials[index - 1];
      const { debounce, chunk } = job.definition;
      const isFree =
        !debounce && !chunk && job.limits.every(({ concurrency, rate }) => !concurrency && !rate);
      if (before?.job !== job || before.name !== name || countFailures(before.call) === 0 || !isFree)
        continue;
      // A trial that fails permanently keeps its due time, so that its undo starts at once.
      if (isUndo(facts, call, job) && !isUndo(facts, before.call, job)) continue;
      const samples = facts.history.samples.filter((each) =>
        overlaps(each, before.call.fromMs, call.fromMs + 1_000),
      );
      const hasWaited = (other: Job): boolean =>
        samples.every(({ jobs }) => {
          const seen = jobs.get(other.id);
          return seen?.status === 'waiting' && seen.dueMs < before.call.fromMs && seen.crashes < 2;
        });
      const skipped = facts.jobs.find(
        (other) =>
          other.definition === job.definition &&
          [job, other].every(
            (each) => facts.enqueueOf(each) && facts.requestsOn(each, 'reschedule').length === 0,
          ) &&
          hasWaited(other),
      );
      if (skipped && samples.length > 0)
        yield problem(`The job was the trial of ${name} twice in a row.`, job, skipped);
    }
  },
};

/**
 * True if a call that has failed may have been a trial. The breaker must have opened a hold earlier, and not closed since. The
 * failure must also have opened the breaker again, unless that event can be missing.
 */
export function mayBeTrial(facts: Facts, job: Job, call: Call): boolean {
  const { fromMs, toMs, mayBeLost } = reportsOf(facts, call);
  return job.limits.some(({ name, breaker }) => {
    if (!breaker) return false;
    const events = facts.history.breakerEvents.filter(({ limit }) => limit === name);
    const isConfirmed = events.some((event) => event.kind === 'opened' && reporterOf(facts, event) === call);
    // Resuming a limit closes its breaker without an event.
    const mayBeResumed = facts
      .requests('pauseLimit')
      .some(
        (each) =>
          each.isReversal && each.action.limit === name && overlaps(each, facts.claimedAfterMs(call), toMs),
      );
    if (!isConfirmed && !mayBeLost && !mayBeResumed) return false;
    const spansOf = (kind: BreakerEvent['kind']): Span[] =>
      events
        .filter((event) => event.kind === kind)
        .map((event) => ({ fromMs: reporterOf(facts, event)?.fromMs ?? 0, toMs: event.atMs }));
    const closings = spansOf('closed');
    return [...spansOf('opened'), ...unseenOpeningsOf(facts, name, breaker)].some(
      (opening) =>
        opening.fromMs + breaker.holdMs <= fromMs + facts.toleranceMs &&
        !closings.some((closing) => closing.fromMs > opening.toMs && closing.toMs < fromMs),
    );
  });
}

/** Returns the spans in which the breaker may have opened without an event, because a disturbed node reported the last failure. */
function unseenOpeningsOf(
  facts: Facts,
  name: string,
  { failures, windowMs }: NonNullable<LimitPlan['breaker']>,
): Span[] {
  const failed = facts.calls
    .filter(([call, job]) => job.definition.limits.includes(name) && countFailures(call) > 0)
    .map(([call]) => ({ ...reportsOf(facts, call), count: countFailures(call) }));
  return failed.filter(
    ({ fromMs, toMs, mayBeLost }) =>
      mayBeLost &&
      failed.reduce((sum, each) => sum + (overlaps(each, fromMs - windowMs, toMs) ? each.count : 0), 0) >=
        failures,
  );
}

/** Returns the time in which the call's reports can reach its breakers, and whether a report or its reply may be lost. */
function reportsOf(facts: Facts, call: Call): Span & { readonly mayBeLost: boolean } {
  const { fromMs, node } = call;
  let toMs = facts.isVirtual ? facts.slotEndMs(call) + REACTION_MS : Infinity;
  for (const fault of facts.faults(fromMs - AFTERMATH_MS, Infinity, node))
    if (fault.fromMs <= toMs) toMs = Math.max(toMs, fault.toMs) + AFTERMATH_MS;
  return { fromMs, toMs, mayBeLost: !facts.isCalm(fromMs, toMs, node) };
}

/** Returns the call whose report caused the event. */
function reporterOf(facts: Facts, { jobId, process, atMs }: BreakerEvent): Call | undefined {
  return facts.job(jobId)?.calls.findLast((call) => call.process === process && call.fromMs <= atMs);
}

/** True if the workflow has no steps, and one of its jobs has failed before the call. Its replays then count like plain jobs. */
function worksOutsideSteps(facts: Facts, { definition }: Job, { fromMs }: Call): boolean {
  return (
    stepsOf(definition).length === 0 &&
    facts.calls.some(
      ([call, job]) => job.definition === definition && call.fromMs < fromMs && countFailures(call) > 0,
    )
  );
}

function breakersOf(facts: Facts): Breaker[] {
  if (!facts.isVirtual) return [];
  const untilMs = calmUntilMs(facts);
  return facts.workload.limits.flatMap(({ name, breaker }) => {
    // Resuming a limit closes its breaker without an event.
    if (!breaker || facts.requests('pauseLimit').some(({ action }) => action.limit === name)) return [];
    const events = facts.history.breakerEvents.filter(({ limit, atMs }) => limit === name && atMs < untilMs);
    const openSpans = events.flatMap(({ kind, atMs }, index) => {
      const next = events[index + 1];
      const closedBy = next?.kind === 'closed' ? next.jobId : undefined;
      return kind === 'opened' ? { fromMs: atMs, toMs: next?.atMs ?? untilMs, closedBy } : [];
    });
    const calls = facts.calls.filter(
      ([call, job]) => job.definition.limits.includes(name) && call.fromMs < untilMs,
    );
    return { name, ...breaker, calls, openSpans };
  });
}

function trialsOf(facts: Facts) {
  return breakersOf(facts).flatMap(({ name, calls, openSpans }) =>
    openSpans.flatMap((open) =>
      calls
        .filter(([call]) => facts.wasClaimedIn(call, open))
        // The event comes a moment after the breaker has closed, and other jobs can start in that moment.
        .filter(([call, { id }]) => (open.closedBy ?? id) === id || call.fromMs < open.toMs - REACTION_MS / 4)
        .map(([call, job]) => ({ name, call, job, open })),
    ),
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
  const failures = breakersOf(facts)
    .flatMap(({ calls }) => calls.filter(([, { definition }]) => definition === job.definition))
    .flatMap(([call]) => call.works.map((work) => ({ ...work, call })))
    .filter(({ end, toMs }) => end !== 'done' && toMs <= trial.fromMs);
  const earlierSteps = trialsOf(facts)
    .filter((each) => each.job.definition === job.definition && each.call.process === trial.process)
    .flatMap(({ call }) =>
      call.works.filter(({ end, toMs }) => end === 'done' && call !== trial && toMs <= trial.toMs),
    );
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
            call.works.some(({ end }) => end !== 'done'),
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

/** An undo replays the handler only to find the compensations, and ignores what the handler throws afterwards. */
export function isUndo(facts: Facts, call: Call, job: Job): boolean {
  const executions = facts.executionsOf(job);
  const index = executions.findIndex(({ claimSeq }) => claimSeq === call.claimSeq);
  return (
    call.works.some(({ undoes }) => undoes !== undefined) ||
    executions[index]?.outcome === 'undone' ||
    facts.history.samples.some(({ jobs }) => {
      const seen = jobs.get(job.id);
      return seen?.status === 'running' && seen.claimSeq === call.claimSeq && seen.isUndoing;
    }) ||
    (job.definition.parts !== undefined && executions[index - 1]?.outcome === 'failed')
  );
}

function calmUntilMs(facts: Facts): number {
  return Math.min(...facts.faults(0, Infinity).map(({ fromMs }) => fromMs - REACTION_MS));
}

/** Returns how many failures a call can have reported at most. */
function countFailures({ works, abort, end, error }: Call): number {
  const failedWorks = works.filter((work) =>
    ['error', 'outage', 'retryAfter'].includes(work.end ?? ''),
  ).length;
  return (
    failedWorks +
    Number(abort?.cause === 'timeout') +
    Number(end === 'threw' && failedWorks === 0 && error?.code === 'STORE_FAULT')
  );
}
