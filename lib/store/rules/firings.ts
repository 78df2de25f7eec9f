/**
 * Turns the decisions of `occurrences.ts` into the occurrences and jobs that a store writes, and into the store's answer.
 * The memory store and the MongoDB store call these pure functions when they fire, promote or trigger a schedule. A store
 * must write all parts of a `FiringPlan` atomically.
 */
import { SCHEDULE_ATTRIBUTES } from '../../jobs/definition/job-attributes.js';
import { type JobExtras, withTenant } from '../../jobs/values/job-extras.js';
import {
  recurrenceMetadata,
  type ScheduleDates,
  type ScheduleSpec,
} from '../../jobs/definition/recurrence.js';
import type { NewJob } from '../jobs/new-job.js';
import type {
  FiredJob,
  FiringOutcome,
  MissedRange,
  OccurrenceOutcome,
  OccurrenceRow,
  PlannedRun,
  TriggerRequest,
} from '../schedules/schedule-store.js';
import { IF_BUSY, jobKeyOf, type OccurrenceDecision, type ScheduleState } from './occurrences.js';
import { pick } from '../../support/collections/pick.js';

export interface Run extends PlannedRun {
  /** Set if the run was triggered manually. Its fields replace those of the schedule's job template. */
  readonly trigger?: Pick<TriggerRequest, 'payload' | 'derived'> | undefined;
}

export type Occurrence = Omit<OccurrenceRow, 'jobStatus'>;

export interface FiringState extends ScheduleState {
  /** The live job that holds the schedule's business key. It may be one of the schedule's own jobs. */
  readonly keyHolderId: string | undefined;
  /** The planned time of the schedule's latest run that has succeeded. */
  readonly lastSucceeded?: Date | undefined;
}

export interface FiringPlan {
  /** Each run with its occurrence. */
  readonly occurrences: readonly (readonly [Run, Occurrence])[];
  readonly jobs: readonly NewJob[];
  readonly lastAt: Date | undefined;
  readonly outcome: Extract<FiringOutcome, { outcome: 'fired' }>;
}

/** @param decided - The runs of one schedule, oldest first. It must not contain a run that was decided before. */
export function planFiring(
  { spec, lastAt }: { readonly spec: ScheduleSpec; readonly lastAt?: Date | undefined },
  decided: readonly (readonly [Run, OccurrenceDecision])[],
  { keyHolderId, isSwitchedOff, lastSucceeded }: FiringState,
  now: Date,
): FiringPlan {
  const { id } = spec;
  const runsThatAre = (wanted: OccurrenceDecision): Run[] =>
    decided.filter(([, decision]) => decision === wanted).map(([run]) => run);
  const timesOf = (wanted: OccurrenceDecision): Date[] => runsThatAre(wanted).map(({ at }) => at);
  const jobs: NewJob[] = [];
  const about = withTenant(
    { scheduleId: id },
    (JSON.parse(spec.template.extras ?? '{}') as JobExtras).tenant,
  );
  const fired: FiredJob[] = [];
  for (const run of runsThatAre('enqueued')) {
    const { at, jobId, missed, delayMs } = run;
    const { lane, priority, name } = spec.template;
    const isKeyFree = keyHolderId === undefined && jobs.length === 0;
    jobs.push(jobOf(spec, run, lastAt, lastSucceeded, isKeyFree ? jobKeyOf(spec) : undefined));
    const dueInMs = Math.max(0, at.getTime() + delayMs - now.getTime());
    fired.push({ ...about, at, jobId, lane, priority, name, missed, dueInMs });
    if (!lastAt || lastAt < at) lastAt = at;
  }
  const held = timesOf('held').map((at) => ({ ...about, at, heldBy: keyHolderId ?? '' }));
  return {
    occurrences: decided.map(([run, decision]) => [run, occurrenceOf(run, decision, now, keyHolderId)]),
    jobs,
    lastAt,
    outcome: {
      id,
      outcome: 'fired',
      jobs: fired,
      waiting: timesOf('waiting'),
      skipped: timesOf('skipped'),
      ...(held.length > 0 && { held }),
      ...(isSwitchedOff && { refused: timesOf('refused') }),
    },
  };
}

function jobOf(
  spec: ScheduleSpec,
  run: Run,
  previous?: Date,
  lastSucceeded?: Date,
  businessKey?: string,
): NewJob {
  const { at, jobId, missed, trigger } = run;
  const { name, version, lane, priority, backoff, timeoutMs } = spec.template;
  const { tags, extras } = trigger?.derived ?? spec.template;
  return {
    name,
    version,
    lane,
    priority,
    ...pick(spec.template, SCHEDULE_ATTRIBUTES),
    backoff,
    timeoutMs,
    tags,
    businessKey,
    id: jobId,
    payload: trigger?.payload ?? spec.template.payload,
    delayMs: 0,
    runAt: new Date(at.getTime() + run.delayMs),
    metadata: recurrenceMetadata(
      { scheduleId: spec.id, scheduledFor: at, previous, lastSucceeded, missed },
      extras,
    ),
  };
}

export function occurrenceOf(
  run: Run,
  decision: OccurrenceDecision,
  decidedAt: Date,
  heldBy = '',
): Occurrence {
  return {
    scheduledFor: run.at,
    through: run.at,
    count: 1,
    triggered: !!run.trigger,
    decidedAt,
    outcome: decision === 'held' || decision === 'refused' ? 'skipped' : decision,
    jobId: decision === 'enqueued' ? run.jobId : undefined,
    ...(decision === 'held' && { heldBy }),
  };
}

export function missedOccurrenceOf({ from, to, count }: MissedRange, decidedAt: Date): Occurrence {
  return {
    scheduledFor: from,
    through: to,
    count,
    triggered: false,
    decidedAt,
    outcome: 'missed',
    jobId: undefined,
  };
}

/** Returns the schedule's `untold` after a firing. A run that becomes a job or waits reports all missed occurrences. */
export function untoldAfter(untold: number, missed: readonly MissedRange[], { outcome }: FiringPlan): number {
  const isReported = outcome.jobs.length + outcome.waiting.length > 0;
  return isReported ? 0 : missed.reduce((sum, { count }) => sum + count, untold);
}

/** @param atMs - The result of `triggerTimeMs`. */
export function triggeredRun(request: TriggerRequest, spec: ScheduleSpec, atMs: number, now: Date): Run {
  const { jobId, ifBusy = IF_BUSY[spec.overlap], payload, derived } = request;
  // The time can be slightly in the future. The negative delay makes the job due immediately, even on a frozen test clock.
  const delayMs = now.getTime() - atMs;
  return { at: new Date(atMs), jobId, delayMs, missed: 0, ifBusy, trigger: { payload, derived } };
}

export function triggerOutcomeOf({ at }: Run, { outcome }: FiringPlan): OccurrenceOutcome {
  const [[job], [held]] = [outcome.jobs, outcome.held ?? []];
  if (job) return { outcome: 'enqueued', job };
  return {
    outcome: outcome.waiting.length > 0 ? 'waiting' : 'skipped',
    at,
    ...(held && { heldBy: held.heldBy }),
  };
}

/** True if a waiting run must be skipped because of new dates. PostgreSQL has this rule in `skip_waiting_out_of_range`. */
export function isOutsideDates({ at, trigger }: Run, { from, until }: ScheduleDates): boolean {
  return !trigger && ((from !== undefined && at < from) || (until !== undefined && at > until));
}

/** True if one of the nodes has a handler for the schedule's jobs. */
export function isServed(
  { id, scope, template }: ScheduleSpec,
  nodes: readonly {
    readonly schedules?: readonly string[] | undefined;
    readonly handlers: readonly string[];
  }[],
): boolean {
  return nodes.some(({ schedules = [], handlers }) =>
    scope === 'node' ? schedules.includes(id) : handlers.includes(template.name),
  );
}
