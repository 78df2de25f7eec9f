/**
 * The public service for recurring schedules, which apps, the dashboard and the command line use.
 * It validates arguments and reads from the store. All changes go through `ScheduleControl`.
 */
import { recordActions } from '../replayable-actions.js';
import { JOB_LIMITS } from '../../jobs/rules/job-rules.js';
import { TransactionCallback } from '../../jobs/transaction-callback.js';
import { areOtherTenants, type TenantId } from '../../jobs/rules/tenants.js';
import type { TransactionOption } from '../../jobs/definition/transaction-types.js';
import { resolveDates } from '../../schedules/schedule-dates.js';
import { SCHEDULE_LIMITS, scheduleRefusal } from '../../schedules/schedule-options.js';
import { preview } from '../../schedules/time/occurrences.js';
import {
  anchorFor,
  parseRule,
  RuleCache,
  type RuleSource,
  withinDates,
} from '../../schedules/time/recurrence-rule.js';
import { parsed } from '../../store/rules/claims.js';
import type { ListSchedules, ScheduleRow } from '../../store/schedules/schedule-store.js';
import { accept } from '../../support/input/reader.js';
import type { Intake } from '../enqueue/intake/intake.js';
import { AwaitableHandle } from '../enqueue/job-handle.js';
import type { Results } from '../results/result-waiter.js';
import { transactionRule } from '../enqueue/transaction-option.js';
import {
  FILTER_RULES,
  labelOf,
  LIST_RULES,
  OCCURRENCES_RULES,
  PREVIEW_RULES,
  readNewSchedule,
  readOptions,
  readPatch,
  readText,
  readTrigger,
} from './schedule-arguments.js';
import { ScheduleControl, type ScheduleControlParts } from './schedule-control.js';
import {
  type RecurringOccurrence,
  type RecurringScheduleInfo,
  type RecurringSchedulePage,
  scheduleInfo,
} from './schedule-info.js';
import type {
  CancelSchedulesOptions,
  ListSchedulesFilter,
  ListSchedulesOptions,
  NewRecurringSchedule,
  OccurrencesOptions,
  PreviewScheduleOptions,
  RecurringSchedulePatch,
  ScheduleChangeOptions,
  TriggeredOccurrence,
  TriggerOptions,
} from './schedule-types.js';
import { isVisibleTo, listExactly } from './tenant-schedules.js';

export interface RecurringSchedulerParts extends ScheduleControlParts {
  readonly results: Results;
  readonly intake: Pick<Intake, 'inTransaction' | 'choose' | 'warnCannotJoin'>;
}

/** The number of schedules that `listAll` fetches in one page. */
const LIST_ALL_PAGE_SIZE = 100;
const DEFAULT_LIMIT = 50;
const DEFAULT_PREVIEW = 10;

/**
 * Manages recurring schedules at run time. Inject it to create, update and delete schedules in code. It can also pause,
 * resume, trigger and inspect any schedule, including those declared with `@Recurring`.
 *
 * The service is available once the module is initialized, also in processes with `worker: false`. A schedule that you
 * create stays in the database until you delete it, across restarts and deploys. To change a `@Recurring` schedule,
 * edit its decorator.
 *
 * With the module option `context.tenant`, a call in a tenant's request or job acts as
 * {@link RecurringScheduler.forTenant}. To work across tenants, use {@link RecurringScheduler.forAllTenants}.
 *
 * Other nodes learn of a change through the coordinator, or else with their next heartbeat.
 *
 * @example
 * constructor(private readonly recurring: RecurringScheduler) {}
 *
 * await this.recurring.create({
 *   id: `digest:${tenant.id}`,
 *   expression: '0 6 * * 1-5',
 *   timeZone: tenant.timeZone,
 *   job: SendDigest,
 *   payload: { tenantId: tenant.id },
 *   ifExists: 'replace',
 * });
 *
 * @hideconstructor
 */
export class RecurringScheduler {
  static {
    const rules = {
      label: 'recurring',
      tenantOf: (self: RecurringScheduler) => self.#callersTenant(),
    };
    const joining = {
      ...rules,
      inTransaction: (self: RecurringScheduler) => self.#parts.intake.inTransaction(),
    };
    recordActions(
      this.prototype,
      ['create', 'update', 'pause', 'resume', 'delete', 'cancelRecurringJobByBusinessKey'],
      joining,
    );
    recordActions(this.prototype, ['cancelRecurringJobsByTag'], rules);
    recordActions(this.prototype, ['trigger'], {
      ...joining,
      createdJobOf: (answer) => (answer as TriggeredOccurrence).job?.id,
      revive: (self, stored) => {
        const { job, ...occurrence } = stored as TriggeredOccurrence;
        return { ...occurrence, job: job && new AwaitableHandle(self.#parts.results, job, undefined) };
      },
    });
  }

  readonly #parts: RecurringSchedulerParts;
  readonly #rules = new RuleCache();

  constructor(parts: RecurringSchedulerParts) {
    this.#parts = parts;
  }

  /**
   * Creates a schedule. Each occurrence enqueues a job with the given definition and payload. With the module option
   * `context`, the jobs get the context and the tenant of this call. See also `context.keepInSchedules`.
   *
   * @throws `INVALID_RECURRING_OPTION`, `RECURRING_BAD_EXPRESSION`, `RECURRING_BAD_TIME_ZONE` if an argument is
   * invalid. Nothing is written in that case. An invalid payload throws the same errors as in `enqueue`.
   * @throws `RECURRING_SCHEDULE_EXISTS` if a schedule with this id exists (see `ifExists`), or a `@Recurring` uses the
   * id.
   * @throws `RECURRING_BUSINESS_KEY_HELD` if another schedule has the same business key.
   *
   * @example
   * await recurring.create({ id: 'heartbeat', every: '15s', job: Ping });
   */
  async create<In, Out, Result>(
    schedule: NewRecurringSchedule<In, Out, Result>,
    options?: ScheduleChangeOptions<TransactionOption>,
  ): Promise<RecurringScheduleInfo> {
    const read = readNewSchedule(this.#parts.maker, schedule);
    const caller = this.#control(read.job.name, true, read.tenant);
    const { row, now } = await this.#within(read.label, options, (control) => control.create(read), caller);
    return this.#info(row, now);
  }

  /**
   * Changes the settings in `patch` and keeps all others. If the timing changes, the schedule is next due at the first
   * new time from now. Otherwise its next due time stays the same. If this call changes the job or the payload and
   * has a context (module option `context`), later jobs get that context. Otherwise they keep the schedule's context.
   * The schedule's tenant never changes.
   *
   * @throws `RECURRING_SCHEDULE_NOT_FOUND`
   * @throws `RECURRING_SCHEDULE_ANNOTATED` if the schedule was declared with `@Recurring`.
   * @throws the same errors as {@link RecurringScheduler.create} for invalid settings or a business key that is in use.
   *
   * @example
   * await recurring.update('digest:7', { expression: '0 7 * * 1-5' });
   * await recurring.update('digest:7', { job: SendDigest, payload: { tenantId: 8 } });
   */
  async update<In, Out, Result>(
    id: string,
    patch: RecurringSchedulePatch<In, Out, Result>,
    options?: ScheduleChangeOptions<TransactionOption>,
  ): Promise<RecurringScheduleInfo> {
    const read = readPatch(this.#parts.maker, id, patch);
    readId('update', id);
    const caller = this.#control(read.job?.name ?? read.label, read.payload !== undefined);
    const { row, now } = await this.#within(
      read.label,
      options,
      (control) => control.update(id, read),
      caller,
    );
    return this.#info(row, now);
  }

  /**
   * Pauses a schedule on all nodes until you resume it, even across deploys. This also works for `@Recurring`
   * schedules. Occurrences during the pause never run and do not count as misfires. Jobs that the schedule has already
   * created still run.
   *
   * @returns `false` if the schedule was already paused.
   * @throws `RECURRING_SCHEDULE_NOT_FOUND`
   * @throws `TENANT_CONFLICT` if the caller has a tenant, and the schedule is not that tenant's, such as a `@Recurring` schedule.
   *
   * @example
   * await recurring.pause('daily-digest');
   */
  async pause(id: string, options?: ScheduleChangeOptions<TransactionOption>): Promise<boolean> {
    return await this.#change('pause', id, options, (control) => control.pause(id));
  }

  /**
   * Resumes a schedule that was paused, or that has stopped because of an error (see `fault`). The schedule continues
   * with its next occurrence.
   *
   * @returns `false` if there was nothing to resume.
   * @throws `RECURRING_SCHEDULE_NOT_FOUND`
   * @throws `TENANT_CONFLICT` if the caller has a tenant, and the schedule is not that tenant's, such as a `@Recurring` schedule.
   *
   * @example
   * await recurring.resume('daily-digest');
   */
  async resume(id: string, options?: ScheduleChangeOptions<TransactionOption>): Promise<boolean> {
    return await this.#change('resume', id, options, (control) => control.resume(id));
  }

  /**
   * Adds an extra occurrence now, without changing the regular due times. This also works for a schedule that is
   * paused, has not started or has ended. The job gets the schedule's context, and not the caller's.
   *
   * A triggered run counts for `ctx.previous` and `ctx.lastSucceeded`. If it overtakes a queued run, both can be later than
   * that run's `scheduledFor`, which then has nothing left to cover.
   *
   * @throws `RECURRING_SCHEDULE_NOT_FOUND`
   * @throws `RECURRING_SCHEDULE_OF_NODES` if the schedule has `scope: 'node'`.
   * @throws `TENANT_CONFLICT` if the caller has a tenant, and the schedule is not that tenant's, such as a `@Recurring` schedule.
   * @throws `PRIORITY_DISABLED` if every live node that serves the schedule's lane has disabled its priority.
   * @throws `INVALID_RECURRING_OPTION` if an option is invalid. An invalid payload throws the same errors as in
   * `enqueue`.
   *
   * @example
   * const { job } = await recurring.trigger('daily-digest', { overlap: 'allow' });
   * await job?.result({ timeout: '1m' });
   */
  async trigger(id: string, options?: TriggerOptions<TransactionOption>): Promise<TriggeredOccurrence> {
    const { intake, results } = this.#parts;
    const read = readTrigger(this.#parts.maker, id, options, () => intake.inTransaction());
    readId('trigger', id);
    const { transaction } = read;
    const { occurrence, end, handle } = await this.#within(
      read.label,
      { transaction },
      async (control, handle) => ({
        ...(await control.trigger(id, read)),
        handle,
      }),
    );
    if (occurrence.outcome !== 'enqueued') {
      const { at: scheduledFor, ...decided } = occurrence;
      return { ...decided, scheduledFor, job: undefined };
    }
    const { at, jobId, name, lane } = occurrence.job;
    if (end) TransactionCallback.holderOf(handle)?.noteHeld(jobId);
    end?.bring(jobId);
    return {
      outcome: 'enqueued',
      scheduledFor: at,
      job: new AwaitableHandle(results, { id: jobId, created: true }, { name, lane }, end),
    };
  }

  /**
   * Deletes a schedule that was made with `create` or is dormant, together with its recorded occurrences. Its jobs are
   * canceled. A running job finishes its attempt, and is canceled if it would have to start again.
   *
   * Such a cancel undoes the job's steps. On MongoDB, the attempt of a transactional handler is rolled back, unless the
   * handler itself deletes the schedule in its transaction. If you later redrive a failed job of the schedule, that job runs
   * like any other.
   *
   * @throws `RECURRING_SCHEDULE_NOT_FOUND`
   * @throws `RECURRING_SCHEDULE_ANNOTATED` if a live node declares the schedule with `@Recurring`.
   * @throws `TENANT_CONFLICT` if the caller has a tenant, and the schedule is not that tenant's.
   *
   * @example
   * await recurring.delete('digest:7');
   */
  async delete(
    id: string,
    options?: ScheduleChangeOptions<TransactionOption>,
  ): Promise<{ readonly canceledJobs: number }> {
    return { canceledJobs: await this.#change('delete', id, options, (control) => control.delete(id)) };
  }

  /**
   * Deletes the schedule that has this business key, in the same way as {@link RecurringScheduler.delete}.
   *
   * @returns `false` if no schedule has the key.
   * @throws `INVALID_RECURRING_OPTION`
   *
   * @example
   * await recurring.cancelRecurringJobByBusinessKey(`digest:${tenant.id}`);
   */
  async cancelRecurringJobByBusinessKey(
    businessKey: string,
    options?: ScheduleChangeOptions<TransactionOption>,
  ): Promise<boolean> {
    const call = labelOf('cancelRecurringJobByBusinessKey', businessKey);
    const key = readText(call, 'businessKey', businessKey, JOB_LIMITS.keyLength);
    return await this.#within(call, options, (control) => control.deleteByKey(call, key));
  }

  /**
   * Deletes all schedules that have this tag, in the same way as {@link RecurringScheduler.delete}. `@Recurring`
   * schedules cannot be deleted. They keep running and are listed in a warning, unless you pass `pauseAnnotated` to
   * pause them. A caller with a tenant deletes only that tenant's schedules.
   *
   * @returns the number of schedules that were deleted or paused.
   * @throws `INVALID_RECURRING_OPTION`
   *
   * @example
   * await recurring.cancelRecurringJobsByTag(`tenant:${tenant.id}`);
   */
  async cancelRecurringJobsByTag(tag: string, options?: CancelSchedulesOptions): Promise<number> {
    const call = labelOf('cancelRecurringJobsByTag', tag);
    const text = readText(call, 'tag', tag, JOB_LIMITS.tagLength);
    const { pauseAnnotated = false } = readOptions(call, options, { pauseAnnotated: accept.flag });
    this.#parts.intake.warnCannotJoin('recurring.cancelRecurringJobsByTag');
    return await this.#control(call).cancelByTag(call, text, pauseAnnotated);
  }

  /**
   * Returns the current state of a schedule, or `undefined` if no schedule has this id.
   *
   * @throws `INVALID_RECURRING_OPTION`
   *
   * @example
   * const { nextOccurrence, paused, fault } = (await recurring.get('daily-digest'))!;
   */
  async get(id: string): Promise<RecurringScheduleInfo | undefined> {
    const { row, now } = await this.#find(readId('get', id), this.#callersTenant());
    return row && this.#info(row, now);
  }

  /**
   * Returns one page of schedules, sorted by id. Each schedule includes its next and last occurrence, and the fields
   * that show why it may not run: `paused`, `dormant`, `fault`, `handlerMissing` and `liveJobs`.
   *
   * @throws `INVALID_RECURRING_OPTION`
   *
   * @example
   * const { schedules, after } = await recurring.list({ tag: 'tenant:7', limit: 20 });
   * const next = after && (await recurring.list({ tag: 'tenant:7', limit: 20, after }));
   */
  async list(options?: ListSchedulesOptions): Promise<RecurringSchedulePage> {
    const { limit = DEFAULT_LIMIT, ...filter } = readOptions('list', options, LIST_RULES);
    return await this.#page({ ...filter, limit }, this.#callersTenant());
  }

  /**
   * Iterates over all matching schedules, sorted by id. The schedules are fetched one page at a time.
   *
   * @throws `INVALID_RECURRING_OPTION` from the call itself, before the iteration starts.
   *
   * @example
   * for await (const { id, handlerMissing } of recurring.listAll()) if (handlerMissing) console.log(id);
   */
  listAll(filter?: ListSchedulesFilter): AsyncIterableIterator<RecurringScheduleInfo> {
    return this.#each(readOptions('listAll', filter, FILTER_RULES), this.#callersTenant());
  }

  /**
   * Calculates the times at which an expression would be due. If you pass `from`, the database is not queried.
   *
   * @returns the next `count` occurrences, earliest first. The list is shorter if the expression has no further
   * occurrences.
   * @throws `INVALID_RECURRING_OPTION`, `RECURRING_BAD_EXPRESSION`, `RECURRING_BAD_TIME_ZONE`
   *
   * @example
   * await recurring.preview('30 2 * * *', { timeZone: 'America/New_York', count: 3 });
   */
  async preview(expression: RuleSource, options?: PreviewScheduleOptions): Promise<Date[]> {
    const { id = 'preview', timeZone, count, ...dates } = readOptions('preview', options, PREVIEW_RULES);
    const zone = timeZone ?? this.#parts.timeZone;
    const rule = parseRule(expression, zone, { hashSeed: id, owner: 'preview' });
    const { from, until } = resolveDates(dates, rule.timeZone, scheduleRefusal('preview'));
    const start = from ?? (await this.#parts.store.now());
    const includesStart = dates.from?.kind === 'local-day';
    return preview(withinDates(rule, { until }), {
      from: includesStart ? new Date(start.getTime() - 1) : start,
      count: count ?? DEFAULT_PREVIEW,
      anchor: (includesStart && anchorFor(rule, { from })) || start,
    });
  }

  /**
   * Lists the past occurrences of a schedule with their outcomes, newest first. Use it to find out why a schedule did
   * not run. If a time is missing from the list, the schedule was not due then, did not exist yet, or was disabled or
   * paused.
   *
   * @throws `RECURRING_SCHEDULE_NOT_FOUND`
   * @throws `INVALID_RECURRING_OPTION`
   *
   * @example
   * const occurrences = await recurring.occurrences('daily-digest', { since: yesterday });
   * for (const { scheduledFor, outcome, jobStatus } of occurrences) console.log(scheduledFor, outcome, jobStatus);
   */
  async occurrences(id: string, options?: OccurrencesOptions): Promise<readonly RecurringOccurrence[]> {
    const { store } = this.#parts;
    const label = labelOf('occurrences', id);
    const { since, before, limit = DEFAULT_LIMIT } = readOptions(label, options, OCCURRENCES_RULES);
    const scheduleId = readId('occurrences', id);
    const tenant = this.#callersTenant();
    const rows = await store.occurrences({ scheduleId, since, before, limit });
    if ((tenant === undefined && rows.length > 0) || (await this.#find(scheduleId, tenant)).row) return rows;
    throw await this.#control(label).notFound('occurrences', scheduleId);
  }

  /**
   * Returns a scheduler that creates schedules as this tenant, whatever the caller's context says. That scheduler finds
   * no other run-time schedule, and throws `TENANT_CONFLICT` if a call would change or trigger any other schedule.
   * `@Recurring` schedules can still be read by their ids, and with the filter `origin: 'annotation'`.
   *
   * @throws `INVALID_TENANT` if the id is missing or empty, or if the module has no option `context.tenant`.
   */
  forTenant(id: TenantId): Omit<RecurringScheduler, 'forTenant' | 'forAllTenants'> {
    return new RecurringScheduler({ ...this.#parts, maker: this.#parts.maker.forTenant(id) });
  }

  /**
   * Returns a scheduler that ignores the caller's tenant, and reads and changes every schedule. A schedule keeps its
   * tenant, and a new schedule has a tenant only if you pass `tenant`. Without the module option `context.tenant`, this
   * method returns the scheduler itself.
   */
  forAllTenants(): RecurringScheduler {
    const { maker } = this.#parts;
    if (maker.context?.tenant === undefined) return this;
    return new RecurringScheduler({ ...this.#parts, maker: maker.forAllTenants() });
  }

  async #find(id: string, tenant: string | undefined): Promise<{ row: ScheduleRow | undefined; now: Date }> {
    const { store, maker } = this.#parts;
    const { now, schedules } = await store.byIds([id]);
    return { row: schedules.find((row) => isVisibleTo(tenant, row, maker.context?.tenant)), now };
  }

  async #page(request: ListSchedules, callersTenant: string | undefined): Promise<RecurringSchedulePage> {
    const { store, maker } = this.#parts;
    const { limit, origin } = request;
    const scope = origin === 'annotation' ? undefined : callersTenant;
    if (areOtherTenants(scope, request.tenant)) return { schedules: [], after: undefined };
    const tenant = scope ?? request.tenant;
    const rows = await listExactly(store, { ...request, tenant, limit: limit + 1 }, maker.context?.tenant);
    const now = rows.some(({ until }) => until) ? await store.now() : undefined;
    const schedules = rows.slice(0, limit).map((row) => this.#info(row, now));
    return { schedules, after: rows.length > limit ? schedules.at(-1)?.id : undefined };
  }

  /** The context is captured before the first `await`, because the caller may change it while the call is pending. */
  #control(name: string, needsContext = false, asTenant?: TenantId): ScheduleControl {
    const maker = asTenant === undefined ? this.#parts.maker : this.#parts.maker.forTenant(asTenant);
    const origin = needsContext || maker.context?.tenant ? maker.origins.of(name) : undefined;
    return new ScheduleControl(this.#parts, { tenant: origin?.tenant, context: parsed(origin?.context) });
  }

  #callersTenant(): string | undefined {
    return this.#parts.maker.origins.callerTenant();
  }

  #info(row: ScheduleRow, now: Date | undefined): RecurringScheduleInfo {
    return scheduleInfo(row, this.#rules, now, this.#parts.maker.context?.tenant);
  }

  #change<T>(
    call: string,
    id: string,
    options: unknown,
    change: (control: ScheduleControl) => Promise<T>,
  ): Promise<T> {
    return this.#within(labelOf(call, readId(call, id)), options, change);
  }

  #within<T>(
    label: string,
    options: unknown,
    change: (control: ScheduleControl, handle: unknown) => Promise<T>,
    control = this.#control(label),
  ): Promise<T> {
    const { intake, transactions } = this.#parts;
    const rules = { transaction: transactionRule(() => intake.inTransaction()) };
    const { transaction } = readOptions(label, options, rules);
    // The label contains the schedule's id, and would cause one warning for each schedule.
    const name = 'A method that changes a schedule';
    if (!transactions && transaction === undefined)
      intake.warnCannotJoin(name, 'A mock transaction cannot hold schedules. Test this with manualRatchet.');
    return intake.choose({ name, isAction: true }, transaction, (chosen) =>
      control.within(chosen, (joined) => change(joined, chosen)),
    );
  }

  async *#each(
    filter: Omit<ListSchedules, 'limit'>,
    tenant: string | undefined,
  ): AsyncGenerator<RecurringScheduleInfo, undefined> {
    for (let after: string | undefined; ;) {
      const page = await this.#page({ ...filter, after, limit: LIST_ALL_PAGE_SIZE }, tenant);
      yield* page.schedules;
      if (page.after === undefined) return undefined;
      after = page.after;
    }
  }
}

function readId(call: string, id: unknown): string {
  return readText(call, 'id', id, SCHEDULE_LIMITS.idLength);
}
