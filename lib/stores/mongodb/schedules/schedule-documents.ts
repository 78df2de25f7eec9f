/**
 * Declares the documents of schedules and their occurrences, and converts them. Every transaction that creates a job or
 * changes the waiting occurrences of a schedule also writes the schedule's document. So two such transactions conflict,
 * and one of them is repeated with what the other has written.
 */
import type { Collection, Filter, UpdateFilter } from 'mongodb';
import { showValue } from '../../../errors/wording.js';
import { SCHEDULE_ATTRIBUTES } from '../../../jobs/definition/job-attributes.js';
import { PRIORITY_RANKS, rankOf } from '../../../jobs/definition/priority.js';
import type { JobTemplate, ScheduleSpec } from '../../../jobs/definition/recurrence.js';
import type { Occurrence, Run } from '../../../store/rules/firings.js';
import { defined } from '../../../support/collections/defined.js';
import { pick } from '../../../support/collections/pick.js';
import { at } from '../../../support/input/shapes.js';
import { chance } from '../../../support/randomness.js';
import type { Database } from '../database.js';

export interface ScheduleDocument extends Omit<ScheduleSpec, 'id'> {
  readonly _id: string;
  readonly revision: string;
  /** Identifies the schedule's occurrences. A new schedule with the id of a deleted one gets another value. */
  readonly history: string;
  /** Counts the writes, because a write that changes nothing does not lock the document. */
  readonly writes: number;
  readonly anchor: Date;
  readonly nextAt?: Date | undefined;
  readonly lastAt?: Date | undefined;
  /** The planned time of the latest run that is known to have succeeded. */
  readonly lastSucceeded?: Date | undefined;
  /** The runs after `lastSucceeded`, whose jobs may have succeeded since. Absent until this release fires the schedule. */
  readonly laterRuns?: readonly { readonly at: Date; readonly jobId: string }[] | undefined;
  readonly paused: boolean;
  readonly fault?: string | undefined;
  readonly untold: number;
  /** The number of waiting occurrences. Absent if there are none. */
  readonly waiting?: number | undefined;
  /** Since when no live node declares the schedule. `dormant-document.ts` explains this field and `awake`. */
  readonly dormantAt?: Date | undefined;
  readonly awake?: { readonly anchor: Date; readonly updatedAt: Date } | undefined;
  /** When the last dormancy ended. */
  readonly wokeAt?: Date | undefined;
  /** Far in the future while the schedule is dormant. A removed schedule keeps this field until its jobs are canceled. */
  readonly orphanedAt?: Date | undefined;
  readonly removedAt?: Date | undefined;
  readonly createdAt: Date;
  readonly updatedAt: Date;
}

export interface OccurrenceDocument extends Omit<Occurrence, 'scheduledFor'> {
  /** The id makes an occurrence unique by schedule and time. Ids are compared field by field, so the order matters. */
  readonly _id: { readonly history: string; readonly at: Date };
  /** Set while the occurrence waits. */
  readonly run?: Run | undefined;
}

/** The earliest and the latest time that a `Date` can have. */
export const [FIRST_DATE, LAST_DATE] = [new Date(-8.64e15), new Date(8.64e15)];

export function schedulesOf(database: Database): Collection<ScheduleDocument> {
  return database.collection('schedule');
}

export function occurrencesOf(database: Database): Collection<OccurrenceDocument> {
  return database.collection('occurrence');
}

export function occurrenceId({ history }: ScheduleDocument, time: Date): OccurrenceDocument['_id'] {
  return { history, at: time };
}

/** Matches the occurrences of a schedule from `since` until before `before`. */
export function historyOf(
  schedule: ScheduleDocument,
  since = FIRST_DATE,
  before = LAST_DATE,
): Filter<OccurrenceDocument> {
  return { _id: { $gte: occurrenceId(schedule, since), $lt: occurrenceId(schedule, before) } };
}

export function waitingOf({ history }: ScheduleDocument): Filter<OccurrenceDocument> {
  return { '_id.history': history, run: { $exists: true } };
}

export function toOccurrenceDocument(
  schedule: ScheduleDocument,
  { scheduledFor, ...occurrence }: Occurrence,
  run?: Run,
): OccurrenceDocument {
  const waitingRun = occurrence.outcome === 'waiting' ? run : undefined;
  return { _id: occurrenceId(schedule, scheduledFor), ...occurrence, run: waitingRun };
}

/** Returns the update that sets these fields, and removes those whose value is `undefined`. */
export function scheduleUpdate(fields: Partial<ScheduleDocument>): UpdateFilter<ScheduleDocument> {
  const removed = Object.entries<unknown>(fields).filter(([, value]) => value === undefined);
  return {
    $inc: { writes: 1 },
    $set: defined(fields),
    $unset: Object.fromEntries(removed.map(([field]) => [field, true])),
  };
}

/** The number starts from the time, so that it also differs from the revisions of a deleted schedule with the same id. */
export function nextRevision(schedule: Pick<ScheduleDocument, 'revision'> | undefined, now: Date): string {
  const fromTime = now.getTime() * 1_000 + Math.floor(chance.random() * 1_000);
  return String(Math.max(fromTime, (Number(schedule?.revision) || 0) + 1));
}

/** Picks the settings of a schedule, because the engine may pass a whole `ScheduleRow` as a spec. */
export function settingsOf(spec: Omit<ScheduleSpec, 'id'>): Omit<ScheduleSpec, 'id'> {
  const { template } = spec;
  return {
    ...pick(spec, ['name', 'origin', 'owner', 'scope', 'enabled', 'businessKey']),
    ...pick(spec, ['expression', 'timeZone', 'misfire', 'overlap', 'jitterMs', 'from', 'until']),
    template: {
      ...pick(template, ['name', 'version', 'lane', 'priority', 'payload']),
      ...pick(template, [...SCHEDULE_ATTRIBUTES, 'backoff', 'timeoutMs', 'tags']),
      ...defined(pick(template, ['extras'])),
    },
  };
}

export function specOf(schedule: ScheduleDocument): ScheduleSpec {
  const template = faultOf(schedule) ? placeholderFor(schedule) : schedule.template;
  const { from, until, ...settings } = settingsOf({ ...schedule, template });
  return { id: schedule._id, ...settings, ...defined({ from, until }) };
}

const isText = (value: unknown): boolean => typeof value === 'string' && value !== '';
const isCount = (value: unknown): boolean => typeof value === 'number' && value >= 0;
const isDate = (value: unknown): boolean => Object.prototype.toString.call(value) === '[object Date]';
const isBackoff = (value: unknown): boolean =>
  ['none', 'fixed', 'exponential'].includes(at(value, 'type') as string) &&
  ['delayMs', 'maxDelayMs', 'jitter'].every((field) => isCount(at(value, field))) &&
  isCount(at(value, 'factor') ?? 0);
const optional = (isValid: (value: unknown) => boolean) => (value: unknown) =>
  value === undefined || isValid(value);

const CHECKS = Object.entries<(value: unknown) => boolean>({
  expression: isText,
  timeZone: isText,
  misfire: (value) => value === 'skip' || value === 'once' || isCount(at(value, 'catchUp')),
  overlap: (value) => value === 'skip' || value === 'queue' || value === 'allow',
  jitterMs: isCount,
  anchor: isDate,
  nextAt: optional(isDate),
  from: optional(isDate),
  until: optional(isDate),
  'template.name': isText,
  'template.lane': isText,
  'template.payload': isText,
  'template.version': isCount,
  'template.priority': (value) => PRIORITY_RANKS.some((rank) => rank === value),
  'template.backoff': optional(isBackoff),
  'template.tags': Array.isArray,
}).map(([field, isValid]) => ({ field, path: field.split('.'), isValid }));

/** Describes the first invalid field of a document that was edited by hand. Such a schedule must not stop the others. */
export function faultOf(schedule: ScheduleDocument): string | undefined {
  const invalid = CHECKS.find(({ path, isValid }) => !isValid(at(schedule, ...path)));
  const value = invalid && showValue(at(schedule, ...invalid.path), 80);
  return invalid && `The field ${invalid.field} of the stored schedule has the invalid value ${value}.`;
}

/** Returns the template with harmless values in place of its invalid ones. */
function placeholderFor(schedule: ScheduleDocument): JobTemplate {
  const harmless = { name: '', lane: '', payload: 'null', version: 0, priority: rankOf('normal'), tags: [] };
  const invalid = Object.entries({ ...harmless, backoff: undefined }).filter(([name]) =>
    CHECKS.some(
      ({ field, path, isValid }) => field === `template.${name}` && !isValid(at(schedule, ...path)),
    ),
  );
  return { ...schedule.template, ...Object.fromEntries(invalid) };
}
