/**
 * Writes and logs all changes to schedules for `RecurringScheduler`, which has already validated the arguments.
 * If a change is part of the caller's transaction, it is logged and announced to other nodes only after the commit.
 */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { ratchetError, type RatchetErrorOf } from '../../errors/catalogue.js';
import { counted, nearest, showValue } from '../../errors/wording.js';
import { isLockTimeout, StoreError } from '../../store/faults/store-fault.js';
import type { TransactionEnd } from '../../store/transactions/transaction-end.js';
import type { Transactions } from '../../store/transactions/transactions.js';
import { makeDefinition } from '../../jobs/definition/define-job.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { EarlyPayload } from '../../jobs/values/captured-payload.js';
import { type JobExtras, tenantOf, withTenant } from '../../jobs/values/job-extras.js';
import { combineTags } from '../../jobs/definition/job-tags.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import { priorityOf } from '../../jobs/definition/priority.js';
import type { JobTemplate, ScheduleSpec } from '../../jobs/definition/recurrence.js';
import { bareKey } from '../../jobs/rules/job-rules.js';
import { findOwner, twinKeyOf } from '../../store/rules/keys.js';
import { takerOf } from '../../store/rules/occurrences.js';
import { areOtherTenants, contextAs, scopedKey, unscoped } from '../../jobs/rules/tenants.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { EngineEvents } from '../../events/engine-events.js';
import { notifyScheduleDue } from '../../schedules/recurring-parts.js';
import {
  refuseLongJitter,
  refuseRetries,
  scheduleSpecOf,
  templateOf,
} from '../../schedules/schedule-options.js';
import { whyNotStored } from '../../schedules/schedule-overrides.js';
import { annotatedWrite, shownIds, warnOfDroppedRuns } from '../../schedules/schedule-registration.js';
import { OccurrenceReport } from '../../schedules/schedule-reports.js';
import { droppingOverdue } from '../../schedules/schedule-suspension.js';
import {
  givenTags,
  parseExtras,
  refusePerTenant,
  withAdditions,
  withoutVersion,
} from '../../schedules/template-extras.js';
import { parseRule, RuleCache } from '../../schedules/time/recurrence-rule.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type {
  OccurrenceOutcome,
  ScheduleMark,
  ScheduleSnapshot,
  ScheduleStore,
  SchedulesWithin,
  StoredSchedule,
  TriggerRequest,
} from '../../store/schedules/schedule-store.js';
import { newId } from '../../support/randomness.js';
import { realTime } from '../../support/timing/clock.js';
import type { JobMaker } from '../enqueue/job-maker.js';
import { isPassed } from '../enqueue/transaction-option.js';
import { permitsOf } from '../../jobs/rules/permits.js';
import { decodeTemplate } from '../../jobs/values/stored-payload.js';
import { keptContext } from './kept-context.js';
import type { ReadNewSchedule, ReadPatch, ReadTrigger } from './schedule-arguments.js';
import { patchedSpec } from './schedule-patch.js';
import { certainTenantOf, isVisibleTo, schedulePages, tenantOfSchedule } from './tenant-schedules.js';

type Decided = Exclude<OccurrenceOutcome, { readonly outcome: 'disabled' }>;

export interface ScheduleControlParts {
  readonly store: ScheduleStore<unknown>;
  readonly jobs: Pick<JobRecords, 'get'>;
  readonly maker: Pick<
    JobMaker,
    | 'requireOwn'
    | 'overridden'
    | 'captureEarly'
    | 'schedulePayload'
    | 'tagsOf'
    | 'context'
    | 'origins'
    | 'forTenant'
    | 'forAllTenants'
    | 'isForAllTenants'
  >;
  readonly messages: ClusterMessages;
  readonly events: EngineEvents;
  readonly handlers: HandlerRegistry;
  /** The default time zone, for schedules that do not set one. */
  readonly timeZone: string;
  /**
   * Absent if there is no database. A transaction that the caller passes is then only a placeholder, and is ignored.
   */
  readonly transactions?: Pick<Transactions, 'join'> | undefined;
}

/**
 * Where changes are written (directly, or in the caller's transaction), and how to run code after they are committed.
 */
interface WriteTarget {
  readonly store: SchedulesWithin;
  /** Set in the caller's transaction. */
  readonly end?: TransactionEnd;
  afterCommit(callback: () => void): void;
}

/** How many times a change to a schedule is attempted if other writers keep changing the same schedule. */
const MAX_TRIES = 20;
/** When a schedule id is not found, at most this many existing ids are searched for a "did you mean" suggestion. */
const MAX_SUGGESTION_IDS = 1_000;
const JOIN_HINT = ' If your own open transaction has created or changed the schedule, pass { transaction }.';

/** The tenant and the context of a call or of a schedule. */
type Origin = Pick<JobExtras, 'tenant' | 'context'>;

/**
 * Creates, changes and deletes schedules with optimistic locking. Each write names the revision that it is based on,
 * and is retried if another writer was faster. Nodes are notified of a new due time after the commit, because their
 * timers may have to fire earlier. An instance serves one call. If the caller has a tenant, the instance changes no
 * schedule but that tenant's.
 */
export class ScheduleControl {
  readonly #parts: ScheduleControlParts;
  readonly #target: WriteTarget;
  readonly #caller: Origin;
  /** The module option `context.tenant`. */
  readonly #field: string | undefined;
  readonly #rules = new RuleCache();
  readonly #report: OccurrenceReport;
  /** Every change is logged, so that an operator can find out why a schedule has disappeared or stopped. */
  readonly #logger: EngineLogger;

  constructor(parts: ScheduleControlParts, caller: Origin, target?: WriteTarget) {
    this.#caller = caller;
    this.#field = parts.maker.context?.tenant;
    this.#target = target ?? { store: parts.store, afterCommit: (callback) => callback() };
    this.#parts = parts;
    this.#logger = parts.events.logger.named('RatchetRecurring');
    this.#report = new OccurrenceReport(parts);
  }

  /** Runs a change in the caller's transaction, if one is given. */
  within<T>(transaction: unknown, change: (control: ScheduleControl) => Promise<T>): Promise<T> {
    const joined = isPassed(transaction) ? this.#parts.transactions?.join(transaction) : undefined;
    if (!joined) return change(this);
    return joined.serially(async () => {
      try {
        await joined.requireOpen();
        const store = await this.#parts.store.within?.(joined.transaction);
        if (!store)
          throw ratchetError(
            'STORE_UNSUPPORTED',
            'custom',
            'a schedule in a transaction',
            'schedules.within',
          );
        return await change(
          new ScheduleControl(this.#parts, this.#caller, {
            store,
            end: joined.end,
            afterCommit: (callback) => joined.afterCommit(callback),
          }),
        );
      } catch (error) {
        joined.doubt?.();
        throw error;
      }
    });
  }

  async create(request: ReadNewSchedule): Promise<ScheduleSnapshot> {
    const { store } = this.#target;
    const { id, label, ifExists } = request;
    const annotated = this.#parts.handlers.schedules().find(({ spec }) => spec.id === id);
    if (annotated) throw ratchetError('RECURRING_SCHEDULE_EXISTS', id, annotated.spec.owner ?? id);
    const given = await this.#specOf(request);
    this.#parts.events.emit('schedule_used', { scheduleId: id });
    for (let tries = 0; tries < MAX_TRIES; tries += 1) {
      const { now, schedules } = await store.byIds([id]);
      const [row] = schedules;
      if (row && row.removedAt === undefined) {
        if (row.origin === 'annotation') throw ratchetError('RECURRING_SCHEDULE_EXISTS', id, row.owner ?? id);
        // The option `tenant` is how a schedule without a tenant gets one.
        const isAssigned = request.tenant !== undefined && ifExists === 'replace';
        if (!isAssigned || certainTenantOf(row, this.#field) !== undefined) this.#requireOwn('create', row);
        if (ifExists === 'reject') throw ratchetError('RECURRING_SCHEDULE_EXISTS', id, undefined);
        if (ifExists === 'keep') return { now, row };
      }
      // A caller without a tenant leaves a tenant's schedule with that tenant.
      const stored = row && this.#caller.tenant === undefined ? this.#originOf(row) : {};
      const origin = stored.tenant === undefined ? this.#caller : stored;
      const spec = await this.#completed(label, given, request.job, origin);
      const written = await this.#write(label, spec, row, now, tries > 0);
      if (written === 'unchanged' && row) return { now, row };
      if (typeof written !== 'object') continue;
      // A schedule whose `@Recurring` decorator was removed keeps its row for a while. A new schedule with the same id
      // must not inherit the paused state from that row.
      if (!row?.removedAt || !written.row.paused) return written;
      await this.resume(id);
      const resumed = await this.#read(id);
      if (!resumed) throw await this.notFound('create', id);
      return resumed;
    }
    throw ratchetError('RECURRING_SCHEDULE_CONTENDED', 'create', id, MAX_TRIES);
  }

  async update(id: string, patch: ReadPatch): Promise<ScheduleSnapshot> {
    this.#parts.events.emit('schedule_used', { scheduleId: id });
    for (let tries = 0; tries < MAX_TRIES; tries += 1) {
      const { now, row } = await this.#existing('update', id);
      if (row.origin === 'annotation')
        throw ratchetError('RECURRING_SCHEDULE_ANNOTATED', 'update', id, row.owner ?? id);
      const job = patch.job && this.#parts.maker.overridden(patch.job);
      const spec = await this.#patched(row, { ...patch, job });
      const written = await this.#write(patch.label, spec, row, now, tries > 0);
      const result = written === 'unchanged' ? await this.#read(id) : written;
      if (result) return result;
    }
    throw ratchetError('RECURRING_SCHEDULE_CONTENDED', 'update', id, MAX_TRIES);
  }

  /** Returns false if the schedule was already paused. */
  pause(id: string): Promise<boolean> {
    return this.#mark('pause', id, ({ row }) => (row.paused ? undefined : { kind: 'paused' }));
  }

  /** Resumes a schedule that is paused, or that was stopped by an error. Returns false if neither was the case. */
  async resume(id: string): Promise<boolean> {
    this.#parts.events.emit('schedule_used', { scheduleId: id });
    return await this.#mark('resume', id, ({ row, now }) => {
      if (!row.paused && row.fault === undefined) return undefined;
      const isDue = row.enabled && row.scope === 'cluster';
      return { kind: 'resumed', nextAt: isDue ? this.#rules.of(row).next(now, row.anchor) : undefined };
    });
  }

  async trigger(
    id: string,
    { label, payload, ifBusy, transaction }: ReadTrigger,
  ): Promise<{ occurrence: Decided; end: TransactionEnd | undefined }> {
    const { store, end } = this.#target;
    const hint = transaction === undefined && !end ? JOIN_HINT : '';
    const { row } = await this.#existing('trigger', id, hint);
    if (row.scope === 'node') throw ratchetError('RECURRING_SCHEDULE_OF_NODES', 'trigger', id);
    this.#parts.events.emit('schedule_used', { scheduleId: id });
    const { template } = row;
    const text = payload && (await this.#payloadOf(label, template, payload, id));
    const derived = text === undefined ? undefined : await this.#derivedFrom(text, row);
    const request = { id, jobId: newId(), ifBusy, payload: text, ...(derived && { derived }) };
    const occurrence = await store.trigger(request).catch((error: unknown) => {
      throw !end && isLockTimeout(error) ? lockedError(id, error as StoreError, hint) : error;
    });
    if (!occurrence) throw await this.notFound('trigger', id);
    if (occurrence.outcome === 'disabled') {
      const { lane, priority, nodes } = occurrence;
      throw ratchetError('PRIORITY_DISABLED', template.name, lane, priorityOf(priority), nodes);
    }
    this.#target.afterCommit(() => this.#reportTriggered(row, occurrence, ifBusy));
    if (occurrence.outcome !== 'enqueued' && occurrence.heldBy !== undefined) {
      const tenant = tenantOfSchedule(row, this.#field) ?? this.#caller.tenant;
      const holder = tenant && (await this.#parts.jobs.get(occurrence.heldBy));
      if (holder && areOtherTenants(tenant, tenantOf(holder.metadata))) throw keyConflict(label, row, 'job');
    }
    return { occurrence, end };
  }

  #reportTriggered(row: StoredSchedule, occurrence: Decided, ifBusy: ReadTrigger['ifBusy']): void {
    // Triggers are logged at debug level, because an app may trigger a schedule very often.
    this.#logger.debug(
      `Recurring schedule ${showValue(row.id, 200)} was triggered, with the outcome "${occurrence.outcome}".`,
    );
    const about = withTenant({ scheduleId: row.id }, tenantOfSchedule(row, undefined));
    if (occurrence.outcome === 'enqueued') this.#report.fired([occurrence.job]);
    else if (occurrence.heldBy !== undefined) {
      this.#report.held({ ...about, at: occurrence.at, heldBy: occurrence.heldBy });
    } else if (occurrence.outcome === 'skipped') {
      const reason = ifBusy === 'wait' || (!ifBusy && row.overlap === 'queue') ? 'queue_full' : 'overlap';
      const { events } = this.#parts;
      events.emit('schedule_skipped', { ...about, scheduledFor: occurrence.at, reason });
    } else if (this.#target.end) {
      // The job that the run waits for may have ended before the commit, when no node could see the run.
      notifyScheduleDue(this.#parts.messages);
    }
  }

  /** Deletes a schedule, and returns the number of its jobs that were canceled. */
  async delete(id: string): Promise<number> {
    // The store keeps a schedule that a node has declared since the read, so the next read finds the reason.
    for (let tries = 0; tries < MAX_TRIES; tries += 1) {
      const { row } = await this.#existing('delete', id);
      if (row.origin === 'annotation' && (await this.#read(id))?.row.dormant === false)
        throw ratchetError('RECURRING_SCHEDULE_ANNOTATED', 'delete', id, row.owner ?? id);
      const canceled = (await this.#delete([row])).get(id);
      if (canceled) return canceled.length;
    }
    throw ratchetError('RECURRING_SCHEDULE_CONTENDED', 'delete', id, MAX_TRIES);
  }

  /** Returns false if no schedule has the business key. The caller's own key takes precedence over a global key. */
  async deleteByKey(label: string, key: string): Promise<boolean> {
    const { store } = this.#target;
    const { tenant } = this.#caller;
    if (this.#parts.maker.isForAllTenants) return await this.#deleteInAnyScope(key);
    for (const businessKey of tenant === undefined ? [key] : [scopedKey(tenant, key), key]) {
      const { row } = await store.find({ businessKey });
      if (row?.origin !== 'api' || row.removedAt || this.#isOfOtherTenant(row)) continue;
      this.#requireOwn(label, row);
      if ((await this.#delete([row])).size > 0) return true;
    }
    if (tenant !== undefined || this.#field === undefined) return false;
    const problem = 'the call has no tenant. Use forTenant(id), or forAllTenants() to reach every tenant.';
    for await (const rows of this.#withKeyInAnyScope(key))
      if (rows.length > 0)
        throw ratchetError('TENANT_REQUIRED', `${label}: The job of a schedule with this key`, problem);
    return false;
  }

  async #deleteInAnyScope(key: string): Promise<boolean> {
    let count = 0;
    for await (const rows of this.#withKeyInAnyScope(key)) count += (await this.#delete(rows)).size;
    return count > 0;
  }

  async *#withKeyInAnyScope(key: string): AsyncGenerator<StoredSchedule[]> {
    for await (const rows of schedulePages(this.#target.store, { origin: 'api' }))
      yield rows.filter(({ businessKey = '' }) => unscoped(businessKey).key === key);
  }

  /**
   * Returns the number of schedules that were deleted or paused. `@Recurring` schedules are never deleted here, because
   * the app would register them again at its next start.
   */
  async cancelByTag(label: string, tag: string, pauseAnnotated: boolean): Promise<number> {
    const { store } = this.#target;
    let count = 0;
    // The pauses come first, so that a tenant's call fails before it has deleted anything.
    const staying: string[] = [];
    for await (const rows of schedulePages(store, { tag, origin: 'annotation' })) {
      for (const row of rows.filter(({ paused }) => !paused)) {
        if (pauseAnnotated) count += Number(await this.pause(row.id));
        else if (this.#mayChange(row)) staying.push(row.id);
      }
    }
    for await (const rows of schedulePages(store, { tag, origin: 'api', tenant: this.#caller.tenant }))
      count += (await this.#delete(rows.filter((row) => this.#mayChange(row)))).size;
    if (staying.length > 0)
      this.#logger.warn('SCHEDULES_NOT_DELETED', {
        call: label,
        count: staying.length,
        ids: shownIds(staying, 200),
      });
    return count;
  }

  /** Builds the error for an unknown id. The existing ids are read from the store in order to suggest a similar id. */
  async notFound(
    call: string,
    id: string,
    hint?: string,
  ): Promise<RatchetErrorOf<'RECURRING_SCHEDULE_NOT_FOUND'>> {
    const { handlers } = this.#parts;
    // The list is needed only for the suggestion, so a failed query must not replace the not-found error.
    const rows = await this.#target.store
      .list({ limit: MAX_SUGGESTION_IDS })
      .then((all) => all.filter((row) => isVisibleTo(this.#caller.tenant, row, this.#field)))
      .catch(() => []);
    const ids = [...rows.map((row) => row.id), ...handlers.schedules().map(({ spec }) => spec.id)];
    const near = nearest(
      id,
      ids.filter((one) => one !== id),
    );
    return ratchetError(
      'RECURRING_SCHEDULE_NOT_FOUND',
      call,
      id,
      near,
      whyNotStored(handlers.schedules(), id),
      hint,
    );
  }

  #isOfOtherTenant(row: StoredSchedule): boolean {
    const { tenant } = this.#caller;
    return tenant !== undefined && areOtherTenants(tenant, certainTenantOf(row, this.#field));
  }

  #mayChange(row: StoredSchedule): boolean {
    const { tenant } = this.#caller;
    return tenant === undefined || certainTenantOf(row, this.#field) === tenant;
  }

  #requireOwn(call: string, row: StoredSchedule): void {
    if (this.#mayChange(row)) return;
    const adoption =
      row.origin === 'api'
        ? ", or give the schedule a tenant with create({ tenant, ifExists: 'replace' })"
        : '';
    const problem = this.#isOfOtherTenant(row)
      ? 'belongs to another tenant. All tenants share the ids of schedules, so put the tenant into the id.'
      : `has no tenant, but the call has one. Make the call with forAllTenants()${adoption}.`;
    throw ratchetError('TENANT_CONFLICT', `${call}: The schedule ${showValue(row.id, 200)} ${problem}`);
  }

  #requireOwnKey(label: string, holder: StoredSchedule | undefined): void {
    if (holder && this.#isOfOtherTenant(holder)) throw keyConflict(label, holder, 'schedule');
  }

  #originOf(row: StoredSchedule): Origin {
    const tenant = tenantOfSchedule(row, this.#field);
    const { context } = parseExtras(row.template.extras);
    // The context is missing if it cannot be decrypted.
    return { tenant, context: tenant && this.#field ? contextAs(tenant, context, this.#field) : context };
  }

  /**
   * Adds the tenant, the context and the derived tags, and gives the business key the scope of the job's definition.
   *
   * @param derivedTags - The derived tags to keep, if the payload has not changed.
   */
  async #completed(
    label: string,
    spec: ScheduleSpec,
    definition: JobDefinition | undefined,
    { tenant, context: whole }: Origin,
    derivedTags?: readonly string[],
  ): Promise<ScheduleSpec> {
    const { maker } = this.#parts;
    const { template } = spec;
    if (definition && tenant === undefined) refusePerTenant(label, definition);
    // A stored context is not cut without the definition, whose key functions may need any field.
    const hooks = !definition && derivedTags ? undefined : maker.context;
    const context = await keptContext(label, definition, template.payload, whole, hooks);
    // An invalid cost would otherwise fail each run, long after this call.
    if (!derivedTags && definition?.limits?.some(({ rateLimit }) => rateLimit?.cost))
      permitsOf(definition, await decodeTemplate(definition, template.payload), undefined, {
        tenant,
        context,
      });
    const tags =
      definition && !derivedTags
        ? await maker.tagsOf(definition, template.payload, template.tags, { tenant, context })
        : combineTags(template.tags, derivedTags ?? []);
    const completed = {
      ...spec,
      template: withAdditions(template, { ...tags, tenant, context }),
    };
    if (!definition || tenant === undefined || spec.businessKey === undefined) return completed;
    const { key } = unscoped(spec.businessKey);
    return { ...completed, businessKey: definition.perTenant === false ? key : scopedKey(tenant, key) };
  }

  async #specOf(request: ReadNewSchedule): Promise<ScheduleSpec> {
    const { id, label, source, options, businessKey } = request;
    const job = this.#parts.maker.overridden(request.job);
    const rule = parseRule(source, options.timeZone ?? this.#parts.timeZone, { hashSeed: id, owner: label });
    refuseLongJitter(label, options.jitterMs, rule);
    refuseRetries(label, job, options);
    this.#parts.maker.requireOwn(job);
    const payload = await this.#parts.maker.schedulePayload(job, request.payload);
    const identity = { id, origin: 'api', owner: undefined, scope: 'cluster', businessKey } as const;
    return scheduleSpecOf(identity, rule, templateOf(job, payload), options, label);
  }

  async #patched(row: StoredSchedule, patch: ReadPatch): Promise<ScheduleSpec> {
    const { maker } = this.#parts;
    // The patched schedule would lose the stored payload or context.
    if (row.template.unreadable) throw row.template.unreadable;
    const { label, payload } = patch;
    const { inheritedTags, hasNoVersion } = parseExtras(row.template.extras);
    const stored = this.#originOf(row);
    if (patch.job) maker.requireOwn(patch.job);
    const definition = patch.job ?? this.#knownDefinition(row.template);
    if (payload && !definition && inheritedTags) {
      const problem =
        `is required with a new payload, because the definition of ${showValue(row.template.name)} has tags, and ` +
        'this process does not have its handler. Pass the definition as job.';
      throw ratchetError('INVALID_RECURRING_OPTION', label, 'job', undefined, problem);
    }
    if (patch.businessKey && !definition && stored.tenant !== undefined) {
      const problem =
        `is required with a new businessKey, because ${showValue(row.template.name)} may be perTenant, and this ` +
        'process does not have its handler. Pass the definition as job, with the payload.';
      throw ratchetError('INVALID_RECURRING_OPTION', label, 'job', undefined, problem);
    }
    const checkedBy = definition ?? placeholderFor(row.template);
    const text = payload && (await maker.schedulePayload(checkedBy, payload));
    const spec = patchedSpec(row, patch, text, checkedBy.version);
    const template = { ...spec.template, tags: patch.options.tags ?? givenTags(row.template) };
    // Only a new job or payload brings a context. Other changes often come from an operator who is not the tenant.
    const { tenant, context } = this.#caller;
    const origin = payload && context !== undefined && tenant === stored.tenant ? this.#caller : stored;
    const derivedTags = payload ? undefined : (inheritedTags ?? []);
    const done = await this.#completed(label, { ...spec, template }, definition, origin, derivedTags);
    const isVersionKnown = payload ? definition !== undefined : !hasNoVersion;
    return isVersionKnown
      ? done
      : { ...done, template: { ...done.template, ...withoutVersion(done.template) } };
  }

  /** Returns the tags and extras for a triggered run with its own payload, or undefined if the schedule's apply. */
  async #derivedFrom(payload: string, row: StoredSchedule): Promise<TriggerRequest['derived']> {
    const { template } = row;
    const definition = this.#knownDefinition(template);
    if (definition && typeof definition.tags !== 'function') return undefined;
    if (template.unreadable) throw template.unreadable;
    if (!definition) return withoutVersion(template);
    const origin = this.#originOf(row);
    const all = await this.#parts.maker.tagsOf(definition, payload, givenTags(template), origin);
    const { tags, extras } = withAdditions(template, { ...all, ...origin });
    return { tags, extras };
  }

  /**
   * Returns the written schedule, `unchanged` if `row` needs no write, or `undefined` if a concurrent change came first and
   * the caller must retry.
   *
   * @param isRetry - True if a concurrent change has already come first.
   */
  async #write(
    label: string,
    spec: ScheduleSpec,
    row: StoredSchedule | undefined,
    now: Date,
    isRetry: boolean,
  ): Promise<ScheduleSnapshot | 'unchanged' | undefined> {
    const { store } = this.#target;
    // Concurrent requests that upsert the same schedule differ only in their context, such as a request id. The first
    // write counts for all of them. Otherwise they would use up each other's attempts.
    if (isRetry && row && !annotatedWrite(withContextOf(row, spec), row, now, this.#rules))
      return 'unchanged';
    const write = annotatedWrite(spec, row, now, this.#rules);
    if (!write) return 'unchanged';
    const twin = await this.#holderOfTwin(spec, row);
    const [outcome] = twin ? [{ heldBy: twin.id }] : await store.write([{ ...write, wantsRow: true }]);
    if (outcome === undefined || outcome === 'conflict') return undefined;
    if (outcome !== 'written' && 'heldBy' in outcome) {
      if (this.#caller.tenant) this.#requireOwnKey(label, (await store.find({ id: outcome.heldBy })).row);
      throw ratchetError(
        'RECURRING_BUSINESS_KEY_HELD',
        label,
        unscoped(spec.businessKey ?? '').key,
        outcome.heldBy,
      );
    }
    this.#logChange(spec.id, row && row.removedAt === undefined ? 'changed' : 'created');
    this.#target.afterCommit(() => warnOfDroppedRuns(this.#logger, row, write.nextAt, now));
    const written = outcome === 'written' ? await this.#read(spec.id) : outcome;
    if (written?.row.nextAt) this.#notifyDue(written.row.nextAt, written.now);
    return written;
  }

  async #read(id: string): Promise<ScheduleSnapshot | undefined> {
    const { now, schedules } = await this.#target.store.byIds([id]);
    return schedules[0] && { now, row: schedules[0] };
  }

  /** Returns the schedule that has a tenant's new business key in its other form, for example because 0.4.0 has stored it. */
  async #holderOfTwin(
    spec: ScheduleSpec,
    row: StoredSchedule | undefined,
  ): Promise<{ id: string } | undefined> {
    if (bareKey(spec.businessKey) === bareKey(row?.businessKey)) return undefined;
    const taker = takerOf(spec);
    const businessKey = twinKeyOf(spec.businessKey, taker.tenant);
    const found = businessKey ? (await this.#target.store.find({ businessKey })).row : undefined;
    const twin = found?.removedAt ? undefined : found;
    const holder = twin && {
      id: twin.id,
      name: twin.template.name,
      tenant: tenantOfSchedule(twin, this.#field),
    };
    return findOwner(taker, spec.businessKey, (key) => (key === businessKey ? holder : undefined));
  }

  async #mark(
    call: string,
    id: string,
    markOf: (seen: ScheduleSnapshot<StoredSchedule>) => ScheduleMark | undefined,
  ): Promise<boolean> {
    const { store } = this.#target;
    let hasDropped = false;
    for (let tries = 0; tries < MAX_TRIES; tries += 1) {
      const seen = await this.#existing(call, id);
      const mark = markOf(seen);
      if (!mark) return false;
      const drop = mark.kind === 'resumed' && droppingOverdue(seen.row, seen.now, this.#rules);
      if (drop && !hasDropped) {
        hasDropped = (await store.write([drop])).includes('written');
        continue;
      }
      if (!(await store.mark(id, seen.row.revision, mark))) continue;
      this.#logChange(id, mark.kind);
      if (mark.kind === 'paused')
        this.#target.afterCommit(() => warnOfDroppedRuns(this.#logger, seen.row, undefined, seen.now));
      if (mark.kind === 'resumed' && mark.nextAt) this.#notifyDue(mark.nextAt, seen.now);
      // With `scope: 'node'`, each node runs the schedule by itself. Notify the nodes, so that they apply the change
      // without delay.
      if (seen.row.scope === 'node') this.#target.afterCommit(() => notifyScheduleDue(this.#parts.messages));
      return true;
    }
    throw ratchetError('RECURRING_SCHEDULE_CONTENDED', call, id, MAX_TRIES);
  }

  #logChange(id: string, what: string): void {
    this.#target.afterCommit(() => this.#logger.log(`Recurring schedule ${showValue(id, 200)} was ${what}.`));
  }

  #notifyDue(nextAt: Date, now: Date): void {
    const writtenMs = realTime.monotonicMs();
    this.#target.afterCommit(() => {
      const openMs = Math.floor(realTime.monotonicMs() - writtenMs);
      notifyScheduleDue(this.#parts.messages, Math.max(0, nextAt.getTime() - now.getTime() - openMs));
    });
  }

  async #delete(rows: readonly StoredSchedule[]): Promise<ReadonlyMap<string, readonly string[]>> {
    const { events } = this.#parts;
    const templates = new Map(rows.map(({ id, template }) => [id, template]));
    const deleted = rows.length > 0 ? await this.#target.store.delete([...templates.keys()], [], true) : [];
    this.#target.afterCommit(() => {
      for (const { id, canceled } of deleted) {
        const { name, lane, extras = '{}' } = templates.get(id) ?? {};
        const { tenant } = JSON.parse(extras) as JobExtras;
        const about = name === undefined || lane === undefined ? {} : { name, lane };
        for (const jobId of canceled)
          events.emit('job_canceled', withTenant({ jobId, ...about, running: false }, tenant));
      }
      const ids = deleted.map(({ id }) => id);
      if (ids.length === 0) return;
      const subject = ids.length === 1 ? 'Recurring schedule' : `${ids.length} recurring schedules`;
      const canceledJobs = deleted.reduce((sum, { canceled }) => sum + canceled.length, 0);
      this.#logger.log(
        (ids.length === 1
          ? `${subject} ${shownIds(ids, 200)} was deleted`
          : `${subject} (${shownIds(ids, 200)}) were deleted`) +
          `, and ${counted(canceledJobs, 'job was', 'jobs were')} canceled.`,
      );
    });
    return new Map(deleted.map(({ id, canceled }) => [id, canceled]));
  }

  async #existing(call: string, id: string, hint?: string): Promise<ScheduleSnapshot<StoredSchedule>> {
    const { now, row } = await this.#target.store.find({ id });
    if (!row || row.removedAt) throw await this.notFound(call, id, hint);
    this.#requireOwn(call, row);
    return { now, row };
  }

  async #payloadOf(label: string, template: JobTemplate, payload: EarlyPayload, id: string): Promise<string> {
    const { handlers, maker } = this.#parts;
    const annotated = handlers.schedules().find(({ spec }) => spec.id === id);
    if (annotated && !annotated.takesPayload) {
      const allowed = `cannot be passed, because ${annotated.spec.owner ?? id} takes only the context and no payload.`;
      throw ratchetError('INVALID_RECURRING_OPTION', label, 'payload', payload.withSchema.value, allowed);
    }
    return await maker.schedulePayload(this.#knownDefinition(template) ?? placeholderFor(template), payload);
  }

  /** Returns undefined if this process has no handler with the job's name and version. */
  #knownDefinition({ name, version }: JobTemplate): JobDefinition | undefined {
    const known = this.#parts.handlers.find(name)?.definition;
    return known?.version === version ? known : undefined;
  }
}

function lockedError(id: string, cause: StoreError, hint: string): StoreError {
  const message =
    `STORE_FAULT: The schedule ${showValue(id, 200)} cannot be triggered now, because an open transaction has changed ` +
    `it or holds its business key. Try again when that transaction has ended.${hint}`;
  return new StoreError('unavailable', message, cause.sourceCode, { cause, reason: 'locked' });
}

function keyConflict(label: string, { businessKey }: StoredSchedule, holder: 'schedule' | 'job'): Error {
  return ratchetError(
    'TENANT_CONFLICT',
    `${label}: A ${holder} of another tenant holds the businessKey ${showValue(businessKey, 200)}. ` +
      'Put the tenant into the key, or remove perTenant: false from the definition of the job.',
  );
}

/** Returns a definition without a schema, for a job whose real definition this process does not have. */
function placeholderFor({ name, version, lane }: JobTemplate): JobDefinition {
  return { ...makeDefinition('schedule'), name, version, lane };
}

/** Returns `spec` with the context of `row`, if both have a context. */
function withContextOf(row: StoredSchedule, spec: ScheduleSpec): ScheduleSpec {
  const own = parseExtras(spec.template.extras);
  const { context } = parseExtras(row.template.extras);
  if (own.context === undefined || context === undefined) return spec;
  return { ...spec, template: { ...spec.template, extras: jsonText({ ...own, context }) } };
}
