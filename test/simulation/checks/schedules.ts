/** Checks that each due time of a schedule is decided once, as the schedule's policies say. */
import { type RecurringOccurrence } from '../../../lib/index.js';
import { type ScheduleEvent } from '../workload/workload.js';
import { type Facts, type Job, problem, REACTION_MS, type Rules } from './facts.js';
import { pairsOf } from './lists.js';

/** An occurrence is missed if no node fires it for this long. */
const MISFIRE_MS = 10_000;

interface Schedule extends ScheduleEvent {
  readonly dueTimesMs: readonly number[];
  readonly occurrences: readonly RecurringOccurrence[];
  readonly jobs: readonly Job[];
}

export const SCHEDULE_RULES: Rules = {
  *'each due time of a schedule becomes one job, or is recorded as skipped or missed'(facts) {
    const msOf = (date: Date): number => facts.history.msOf(date);
    for (const { job, dueTimesMs, occurrences, jobs } of schedulesOf(facts)) {
      if (jobs.length > dueTimesMs.length + 1 && facts.isCalm(0, 5_000))
        yield problem(`${job.label} has ${jobs.length} jobs.`, ...jobs);
      // Retention deletes old occurrences.
      if (facts.workload.settings.retention) continue;
      for (const dueMs of dueTimesMs) {
        const found = occurrences.filter(
          ({ scheduledFor, through }) => msOf(scheduledFor) <= dueMs && dueMs <= msOf(through),
        );
        if (found.length !== 1 || found[0]!.outcome === 'waiting')
          yield problem(
            `${job.label} has the outcomes [${found.map(({ outcome }) => outcome).join()}] for ${dueMs}.`,
            ...jobs,
          );
      }
      const jobIds = occurrences.flatMap(({ jobId }) => jobId ?? []);
      if (jobs.some(({ id }) => !jobIds.includes(id)) || jobIds.some((id) => !facts.job(id)))
        yield problem(`${job.label} has ${jobs.length} jobs for ${jobIds.length} occurrences.`, ...jobs);
    }
  },

  *'a schedule fires on time while a node is healthy'(facts) {
    for (const { job, occurrences, overlap, jobs } of schedulesOf(facts))
      for (const { scheduledFor, outcome, jobId } of occurrences) {
        const dueMs = facts.history.msOf(scheduledFor);
        const firedMs = facts.job(jobId)?.createdMs ?? dueMs;
        if (firedMs < dueMs - facts.toleranceMs)
          yield problem(`${job.label} fired early for ${dueMs}.`, ...jobs);
        const isLate = outcome === 'missed' || (overlap === 'allow' && firedMs > dueMs + MISFIRE_MS / 2);
        // A lost wakeup can hide a new schedule until the next heartbeat.
        const isKnown = facts.isCalm(0, 5_000) || dueMs > facts.workload.settings.graceMs;
        if (
          isLate &&
          isKnown &&
          facts.workload.nodes.some(({ id }) => facts.isCalm(dueMs, dueMs + MISFIRE_MS, id))
        )
          yield problem(`${job.label} was late for ${dueMs}.`, ...jobs);
      }
  },

  *'after an outage, a schedule runs the missed times that its misfire policy says'(facts) {
    for (const { job, occurrences, misfire, overlap, jobs, dueTimesMs } of schedulesOf(facts)) {
      const lateMs = ({ decidedAt, scheduledFor }: RecurringOccurrence): number =>
        decidedAt.getTime() - scheduledFor.getTime();
      const runs = typeof misfire === 'object' ? misfire.catchUp : Number(misfire === 'once');
      const late = occurrences.filter(
        (each) => each.outcome !== 'missed' && lateMs(each) > MISFIRE_MS + REACTION_MS * 4,
      );
      // A queued occurrence is decided again when its job is created.
      if (
        facts.isVirtual &&
        late.some(({ outcome }) => outcome === 'enqueued') &&
        runs === 0 &&
        overlap === 'allow'
      )
        yield problem(`${job.label} ran a time that it should have skipped.`, ...jobs);
      const mustRun = runs === 0 ? [] : dueTimesMs.slice(-1);
      if (
        occurrences.some(
          ({ outcome, through }) => outcome === 'missed' && mustRun.includes(facts.history.msOf(through)),
        )
      )
        yield problem(`${job.label} has missed its last due time.`, ...jobs);
    }
  },

  *'a run knows the last run that had succeeded before it was created'(facts) {
    // Retention deletes old occurrences.
    if (facts.workload.settings.retention) return;
    for (const { occurrences } of schedulesOf(facts)) {
      const runs = occurrences.flatMap(({ jobId, scheduledFor }) => {
        const job = facts.job(jobId);
        return job ? { job, dueMs: facts.history.msOf(scheduledFor) } : [];
      });
      const successes = runs.filter(
        ({ job }) => facts.wasDropped(job) || job.endings.at(-1)?.status === 'succeeded',
      );
      for (const { job } of runs) {
        const sinceMs = (job.createdMs ?? 0) - (facts.isVirtual ? facts.toleranceMs : 2_000);
        const earlier = successes.filter((each) => facts.endOf(each.job).toMs < sinceMs);
        for (const { lastSucceededMs: seenMs } of job.calls) {
          const isSuccess = seenMs === undefined || successes.some(({ dueMs }) => dueMs === seenMs);
          if (!isSuccess || earlier.some(({ dueMs }) => dueMs > (seenMs ?? -Infinity)))
            yield problem(
              `The run saw ${seenMs} as the last success.`,
              job,
              ...earlier.map((each) => each.job),
            );
        }
      }
    }
  },

  *'the jobs of a schedule overlap only if the schedule allows it'(facts) {
    for (const { job, occurrences, overlap, jobs } of schedulesOf(facts)) {
      for (const [first, second] of overlap === 'allow'
        ? []
        : pairsOf(jobs.filter(({ createdMs }) => createdMs !== undefined))) {
        if (
          Math.max(first.createdMs!, second.createdMs!) <
          Math.min(facts.firstEndMs(first), facts.firstEndMs(second)) - facts.toleranceMs
        )
          yield problem(`Two jobs of ${job.label} were live at once.`, first, second);
      }
      for (const { decidedAt, scheduledFor } of occurrences.filter(({ outcome }) => outcome === 'skipped')) {
        const atMs = facts.history.msOf(decidedAt);
        const wasBusy = jobs.some(
          (each) =>
            (each.createdMs ?? 0) <= atMs + facts.toleranceMs &&
            facts.endOf(each).toMs >= atMs - (facts.isVirtual ? 0 : 2_000),
        );
        // Overdue runs wait for each other, and keep the schedule busy also between two of their jobs.
        const wasQueued = occurrences.some(
          (each) => each.scheduledFor < scheduledFor && (facts.job(each.jobId)?.createdMs ?? 0) > atMs,
        );
        if (overlap !== 'skip' || !(wasBusy || wasQueued))
          yield problem(`${job.label} skipped a run at ${atMs}.`, ...jobs);
      }
    }
  },
};

function schedulesOf(facts: Facts): Schedule[] {
  return [...facts.history.schedules].map(([id, { firstDueMs, occurrences }]) => {
    const { action, toMs } = facts
      .requests('schedule')
      .findLast((each) => each.action.job.label === id && !each.isReversal)!;
    const dueTimesMs = Array.from(
      { length: action.count },
      (_, index) => firstDueMs + index * action.everyMs,
    );
    const jobs = facts.jobs.filter(({ label }) => label === id);
    return { ...action, occurrences, jobs, dueTimesMs: dueTimesMs.filter((dueMs) => dueMs > toMs) };
  });
}
