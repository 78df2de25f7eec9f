/** The calls that change schedules: the writes, what a patch makes of a schedule, and the lines in the log. */
import { uuidv7 } from 'uuidv7';
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { PriorityDisabledError } from '../../errors/control-errors.js';
import {
  AnnotatedScheduleError,
  InvalidRecurringOptionError,
  NodeScheduleError,
  RecurringScheduleExistsError,
  RecurringScheduleNotFoundError,
  ScheduleContendedError,
  ScheduleKeyHeldError,
} from '../../errors/recurring-errors.js';
import { counted, nearest, showValue } from '../../errors/wording.js';
import type { Transactions } from '../../store/transactions.js';
import { makeDefinition } from '../../jobs/define-job.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { JobDefinition } from '../../jobs/job-definition.js';
import { priorityOf } from '../../jobs/priority.js';
import type { JobTemplate, ScheduleSpec } from '../../jobs/recurrence.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { tellSchedule } from '../../schedules/recurring-parts.js';
import {
  refuseLongJitter,
  scheduleSpecOf,
  templateOf,
  withOptions,
} from '../../schedules/schedule-options.js';
import { annotatedWrite, shownIds } from '../../schedules/schedule-registration.js';
import { OccurrenceReport } from '../../schedules/schedule-reports.js';
import { parseRule, RuleCache } from '../../schedules/time/recurrence-rule.js';
import type {
  ListSchedules,
  OccurrenceOutcome,
  ScheduleMark,
  ScheduleRow,
  ScheduleStore,
  SchedulesWithin,
} from '../../store/schedule-store.js';
import { realTime } from '../../support/timing/clock.js';
import type { JobMaker } from '../job-maker.js';
import type { ReadNewSchedule, ReadPatch, ReadTrigger } from './schedule-arguments.js';

type Decided = Exclude<OccurrenceOutcome, { readonly outcome: 'disabled' }>;

export interface ScheduleControlParts {
  readonly store: ScheduleStore<unknown>;
  readonly maker: Pick<JobMaker, 'payload'>;
  readonly messages: ClusterMessages;
  readonly events: EngineEvents;
  readonly handlers: HandlerRegistry;
  /** Of schedules that do not say one. */
  readonly timeZone: string;
  /** Undefined: there is no database, and a transaction that is given is a stand-in. */
  readonly transactions?: Pick<Transactions, 'join'> | undefined;
}

/** Where changes are written, and when they count. */
interface Place {
  readonly store: SchedulesWithin;
  afterCommit(tell: () => void): void;
}

/** How often a change is tried while others keep changing the same schedule. */
const TRIES = 20;
/** Ids that a misspelt one is compared with. */
const NEAR_IDS = 1_000;
/** Schedules that one call of the store lists or deletes. */
const PAGE = 100;

/** A schedule as it was read, and when. */
interface Seen {
  readonly now: Date;
  readonly row: ScheduleRow;
}

/**
 * Makes, changes and ends schedules. Every change says which revision it has seen, and is made anew on what somebody else has
 * written meanwhile. What is done is told to all nodes after its commit: their timers may have to ring earlier.
 */
export class ScheduleControl {
  readonly #parts: ScheduleControlParts;
  readonly #place: Place;
  readonly #rules = new RuleCache();
  readonly #report: OccurrenceReport;
  /** Each change gets a line, which an operator looks for when a schedule is gone or stands still. */
  readonly #logger = loggerOf('RatchetRecurring');

  constructor(parts: ScheduleControlParts, place?: Place) {
    this.#place = place ?? { store: parts.store, afterCommit: (tell) => tell() };
    this.#parts = parts;
    this.#report = new OccurrenceReport(parts);
  }

  /** Makes a change in the caller's transaction, if one is given. The ambient one is never asked. */
  within<T>(transaction: unknown, change: (control: ScheduleControl) => Promise<T>): Promise<T> {
    const joined = transaction === undefined ? undefined : this.#parts.transactions?.join(transaction);
    if (!joined) return change(this);
    return joined.inTurn(async () => {
      try {
        await joined.requireOpen();
        const store = await this.#parts.store.within(joined.transaction);
        return await change(
          new ScheduleControl(this.#parts, { store, afterCommit: (tell) => joined.afterCommit(tell) }),
        );
      } catch (error) {
        joined.doubt?.();
        throw error;
      }
    });
  }

  async create(asked: ReadNewSchedule): Promise<ScheduleRow> {
    const { store } = this.#place;
    const { id, label, ifExists } = asked;
    const annotated = this.#parts.handlers.schedules().find(({ spec }) => spec.id === id);
    if (annotated) throw new RecurringScheduleExistsError(id, annotated.spec.owner ?? id);
    const spec = await this.#specOf(asked);
    this.#parts.events.emit('schedule_used', { scheduleId: id });
    for (let tries = 0; tries < TRIES; tries += 1) {
      const { now, schedules } = await store.byIds([id]);
      const [row] = schedules;
      if (row && row.removedAt === undefined) {
        if (row.origin === 'annotation') throw new RecurringScheduleExistsError(id, row.owner ?? id);
        if (ifExists === 'reject') throw new RecurringScheduleExistsError(id, undefined);
        if (ifExists === 'keep') return row;
      }
      const written = await this.#write(label, spec, row, now);
      if (!written) continue;
      // Of a removed annotation only the id is taken over, not that somebody had paused it.
      if (!row?.removedAt || !written.paused) return written;
      await this.resume(id);
      return (await this.#existing('create', id)).row;
    }
    throw new ScheduleContendedError('create', id, TRIES);
  }

  async update(id: string, patch: ReadPatch): Promise<ScheduleRow> {
    const { job, label, payload } = patch;
    this.#parts.events.emit('schedule_used', { scheduleId: id });
    for (let tries = 0; tries < TRIES; tries += 1) {
      const { now, row } = await this.#existing('update', id);
      if (row.origin === 'annotation') throw new AnnotatedScheduleError('update', id, row.owner ?? id);
      const definition = job ?? this.#definitionOf(row.template);
      const text = payload && (await this.#parts.maker.payload(definition, payload.value));
      const spec = patchedSpec(row, patch, text, definition.version);
      const written = await this.#write(label, spec, row, now);
      if (written) return written;
    }
    throw new ScheduleContendedError('update', id, TRIES);
  }

  /** False: it was paused. */
  pause(id: string): Promise<boolean> {
    return this.#mark('pause', id, ({ row }) => (row.paused ? undefined : { kind: 'paused' }));
  }

  /** False: it was neither paused nor broken. */
  async resume(id: string): Promise<boolean> {
    this.#parts.events.emit('schedule_used', { scheduleId: id });
    return await this.#mark('resume', id, ({ row, now }) => {
      if (!row.paused && row.fault === undefined) return undefined;
      const isDue = row.enabled && row.scope === 'cluster';
      return { kind: 'resumed', nextAt: isDue ? this.#rules.of(row).next(now, row.anchor) : undefined };
    });
  }

  async trigger(id: string, { label, payload, ifBusy }: ReadTrigger): Promise<Decided> {
    const { row } = await this.#existing('trigger', id);
    if (row.scope === 'node') throw new NodeScheduleError('trigger', id);
    this.#parts.events.emit('schedule_used', { scheduleId: id });
    const { template } = row;
    const text = payload && (await this.#payloadOf(label, template, payload.value, id));
    const occurrence = await this.#parts.store.trigger({ id, jobId: uuidv7(), ifBusy, payload: text });
    if (!occurrence) throw await this.notFound('trigger', id);
    if (occurrence.outcome === 'disabled') {
      const { lane, priority, nodes } = occurrence;
      throw new PriorityDisabledError(template.name, lane, priorityOf(priority), nodes);
    }
    // Only at debug level: an app may trigger as often as it likes.
    this.#logger.debug(`the recurring schedule ${showValue(id, 200)} was triggered: ${occurrence.outcome}`);
    if (occurrence.outcome === 'enqueued') this.#report.fired([occurrence.job]);
    else if (occurrence.heldBy !== undefined) {
      this.#report.held({ scheduleId: id, at: occurrence.at, heldBy: occurrence.heldBy });
    } else if (occurrence.outcome === 'skipped') {
      const reason = ifBusy === 'wait' || (!ifBusy && row.overlap === 'queue') ? 'queue_full' : 'overlap';
      const { events } = this.#parts;
      events.emit('schedule_skipped', { scheduleId: id, scheduledFor: occurrence.at, reason });
    }
    return occurrence;
  }

  /** Returns how many of its jobs were canceled. */
  async delete(id: string): Promise<number> {
    const { row } = await this.#existing('delete', id);
    if (row.origin === 'annotation') throw new AnnotatedScheduleError('delete', id, row.owner ?? id);
    const deleted = await this.#delete([row]);
    const canceled = deleted.get(id);
    if (!canceled) throw await this.notFound('delete', id);
    return canceled.length;
  }

  /** Returns how many schedules are gone. */
  async deleteAll(filter: { readonly tag?: string; readonly businessKey?: string }): Promise<number> {
    let count = 0;
    for await (const rows of this.#pages({ ...filter, origin: 'api' }))
      count += (await this.#delete(rows)).size;
    return count;
  }

  /** Those of annotations cannot be deleted, the next start would bring them back. Returns how many were deleted or paused. */
  async cancelByTag(label: string, tag: string, pauseAnnotated: boolean): Promise<number> {
    let count = await this.deleteAll({ tag });
    const staying: string[] = [];
    for await (const rows of this.#pages({ tag, origin: 'annotation' })) {
      for (const { id } of rows.filter(({ paused }) => !paused)) {
        if (!pauseAnnotated) staying.push(id);
        else if (await this.pause(id)) count += 1;
      }
    }
    if (staying.length > 0) {
      this.#logger.warn(
        `${label}: ${counted(staying.length, 'schedule of @Recurring stays', 'schedules of @Recurring stay')}: ${shownIds(staying, 200)}; ` +
          'pause(id) stops one, and the option { pauseAnnotated: true } all that have the tag',
      );
    }
    return count;
  }

  /** The error for an id that no schedule has. Asks for the ids that there are. */
  async notFound(call: string, id: string): Promise<RecurringScheduleNotFoundError> {
    const { handlers } = this.#parts;
    // What would be a hint only must not hide what is wrong.
    const rows = await this.#place.store.list({ limit: NEAR_IDS }).catch(() => []);
    const ids = [...rows.map((row) => row.id), ...handlers.schedules().map(({ spec }) => spec.id)];
    const near = nearest(
      id,
      ids.filter((one) => one !== id),
    );
    return new RecurringScheduleNotFoundError(call, id, near);
  }

  async *#pages(filter: Omit<ListSchedules, 'after' | 'limit'>): AsyncGenerator<readonly ScheduleRow[]> {
    for (let after: string | undefined; ;) {
      const rows = await this.#parts.store.list({ ...filter, after, limit: PAGE });
      yield rows;
      if (rows.length < PAGE) return;
      after = rows.at(-1)?.id;
    }
  }

  async #specOf(asked: ReadNewSchedule): Promise<ScheduleSpec> {
    const { id, label, source, options, job, businessKey } = asked;
    const rule = parseRule(source, options.timeZone ?? this.#parts.timeZone, { hashSeed: id, owner: label });
    refuseLongJitter(label, options.jitterMs, rule);
    const payload = await this.#parts.maker.payload(job, asked.payload);
    const identity = { id, origin: 'api', owner: undefined, scope: 'cluster', businessKey } as const;
    return scheduleSpecOf(identity, rule, templateOf(job, payload), options);
  }

  /** Undefined: somebody else was faster. */
  async #write(
    label: string,
    spec: ScheduleSpec,
    row: ScheduleRow | undefined,
    now: Date,
  ): Promise<ScheduleRow | undefined> {
    const { store } = this.#place;
    const write = annotatedWrite(spec, row, now, this.#rules);
    if (!write) return row;
    const [outcome] = await store.write([write]);
    if (typeof outcome === 'object')
      throw new ScheduleKeyHeldError(label, spec.businessKey ?? '', outcome.heldBy);
    if (outcome !== 'written') return undefined;
    this.#logChange(spec.id, row && row.removedAt === undefined ? 'changed' : 'created');
    const seen = await store.byIds([spec.id]);
    const [written] = seen.schedules;
    if (written?.nextAt) this.#tellDue(written.nextAt, seen.now);
    return written;
  }

  async #mark(call: string, id: string, markOf: (seen: Seen) => ScheduleMark | undefined): Promise<boolean> {
    const { store } = this.#place;
    for (let tries = 0; tries < TRIES; tries += 1) {
      const seen = await this.#existing(call, id);
      const mark = markOf(seen);
      if (!mark) return false;
      if (!(await store.mark(id, seen.row.revision, mark))) continue;
      this.#logChange(id, mark.kind);
      if (mark.kind === 'resumed' && mark.nextAt) this.#tellDue(mark.nextAt, seen.now);
      // Nodes that run it for themselves have no other way to hear of it soon.
      if (seen.row.scope === 'node') this.#place.afterCommit(() => tellSchedule(this.#parts.messages));
      return true;
    }
    throw new ScheduleContendedError(call, id, TRIES);
  }

  #logChange(id: string, what: string): void {
    this.#place.afterCommit(() =>
      this.#logger.log(`the recurring schedule ${showValue(id, 200)} was ${what}`),
    );
  }

  #tellDue(nextAt: Date, now: Date): void {
    const writtenMs = realTime.monotonicMs();
    this.#place.afterCommit(() => {
      const openMs = Math.floor(realTime.monotonicMs() - writtenMs);
      tellSchedule(this.#parts.messages, Math.max(0, nextAt.getTime() - now.getTime() - openMs));
    });
  }

  async #delete(rows: readonly ScheduleRow[]): Promise<ReadonlyMap<string, readonly string[]>> {
    const { events } = this.#parts;
    const templates = new Map(rows.map(({ id, template }) => [id, template]));
    const deleted = rows.length > 0 ? await this.#place.store.delete([...templates.keys()]) : [];
    this.#place.afterCommit(() => {
      for (const { id, canceled } of deleted) {
        const { name, lane } = templates.get(id) ?? {};
        const about = name === undefined || lane === undefined ? {} : { name, lane };
        for (const jobId of canceled) events.emit('withdrawn', { jobId, ...about, running: false });
      }
      const ids = deleted.map(({ id }) => id);
      if (ids.length === 0) return;
      const those = ids.length === 1 ? 'the recurring schedule' : `${ids.length} recurring schedules:`;
      const canceledJobs = deleted.reduce((sum, { canceled }) => sum + canceled.length, 0);
      this.#logger.log(
        `${those} ${shownIds(ids, 200)} ${ids.length === 1 ? 'was' : 'were'} deleted, with ${counted(canceledJobs, 'job')} canceled`,
      );
    });
    return new Map(deleted.map(({ id, canceled }) => [id, canceled]));
  }

  async #existing(call: string, id: string): Promise<Seen> {
    const { now, schedules } = await this.#place.store.byIds([id]);
    const [row] = schedules;
    if (row && row.removedAt === undefined) return { now, row };
    throw await this.notFound(call, id);
  }

  async #payloadOf(label: string, template: JobTemplate, value: unknown, id: string): Promise<string> {
    const { handlers, maker } = this.#parts;
    const annotated = handlers.schedules().find(({ spec }) => spec.id === id);
    if (annotated && !annotated.takesPayload) {
      const allowed = `none: ${annotated.spec.owner ?? id} takes the context alone`;
      throw new InvalidRecurringOptionError(label, 'payload', value, allowed);
    }
    return await maker.payload(this.#definitionOf(template), value);
  }

  /** That of this process, if it is the one that the payload is for; else one with nothing but the name. */
  #definitionOf({ name, version, lane }: JobTemplate): JobDefinition {
    const known = this.#parts.handlers.find(name)?.definition;
    return known?.version === version ? known : { ...makeDefinition('schedule'), name, version, lane };
  }
}

/**
 * The schedule as a patch makes it. Pure.
 *
 * @param payload - JSON text; undefined: it stays.
 * @param version - of that payload.
 * @throws InvalidRecurrenceError, InvalidTimeZoneError, InvalidRecurringOptionError
 */
function patchedSpec(
  spec: ScheduleSpec,
  patch: ReadPatch,
  payload: string | undefined,
  version: number,
): ScheduleSpec {
  const { source, options, businessKey, clears } = patch;
  const isTimed = source !== undefined || options.timeZone !== undefined;
  const judged =
    isTimed || options.jitterMs !== undefined
      ? parseRule(source ?? spec.expression, options.timeZone ?? spec.timeZone, {
          hashSeed: spec.id,
          owner: patch.label,
        })
      : undefined;
  if (judged) refuseLongJitter(patch.label, options.jitterMs ?? spec.jitterMs, judged);
  const rule = (isTimed && judged) || spec;
  const changed = withOptions(
    { ...spec, template: withJob(spec.template, patch, payload, version) },
    options,
  );
  const { template } = changed;
  return {
    ...changed,
    expression: rule.expression,
    timeZone: rule.timeZone,
    businessKey: businessKey === undefined ? spec.businessKey : (businessKey ?? undefined),
    template: {
      ...template,
      backoff: clears.backoff ? undefined : template.backoff,
      timeoutMs: clears.timeout ? undefined : template.timeoutMs,
    },
  };
}

/** The same job, named for the type of its payload, changes nothing else. */
function withJob(
  template: JobTemplate,
  { job }: ReadPatch,
  payload: string | undefined,
  version: number,
): JobTemplate {
  if (payload === undefined) return template;
  if (!job || job.name === template.name) return { ...template, payload, version };
  return { ...templateOf(job, payload), tags: template.tags };
}
