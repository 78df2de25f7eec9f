/** Validates the arguments of the methods of `RecurringScheduler`. */
import { showValue } from '../../errors/wording.js';
import { IF_BUSY } from '../../store/rules/occurrences.js';
import {
  accept,
  fieldsOf,
  type Input,
  type ReadFields,
  readInput,
  type RulesFor,
} from '../../support/input/reader.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { JOB_RULES } from '../../jobs/rules/job-rules.js';
import { readTenant, refuseUnsetTenant, type TenantId } from '../../jobs/rules/tenants.js';
import type { GivenDates } from '../../schedules/schedule-dates.js';
import {
  readScheduleId,
  type ReadScheduleOptions,
  SCHEDULE_RULES,
  scheduleOptionsOf,
  scheduleRefusal,
} from '../../schedules/schedule-options.js';
import type { RuleSource } from '../../schedules/time/recurrence-rule.js';
import type { ListSchedulesFilter } from './schedule-types.js';
import type { EarlyPayload } from '../../jobs/values/captured-payload.js';
import type { JobMaker } from '../enqueue/job-maker.js';
import { transactionRule } from '../enqueue/transaction-option.js';

const MAX_SEARCH_LENGTH = 1_000;

const readLimit = accept.integer(1, 1_000);

const CHANGE_RULES = {
  ...SCHEDULE_RULES,
  expression: accept.anything,
  every: accept.anything,
  job: accept.when(isDefinition, 'a job definition returned by defineJob()'),
  payload: accept.anything,
  businessKey: JOB_RULES.key,
};

const CREATE_RULES = {
  ...CHANGE_RULES,
  id: readScheduleId,
  tenant: readTenant,
  ifExists: accept.oneOf(['reject', 'keep', 'replace']),
};

/** The rules for `update`, in which `null` removes a setting. */
const PATCH_RULES = {
  ...CHANGE_RULES,
  backoff: accept.nullOr(JOB_RULES.backoff),
  timeout: accept.nullOr(JOB_RULES.timeout),
  businessKey: accept.nullOr(JOB_RULES.key),
  from: accept.nullOr(SCHEDULE_RULES.from),
  until: accept.nullOr(SCHEDULE_RULES.until),
};

export const FILTER_RULES = {
  tag: JOB_RULES.tag,
  origin: accept.oneOf(['annotation', 'api']),
  search: readSearch,
  removed: accept.flag,
  tenant: readTenant,
} satisfies RulesFor<ListSchedulesFilter>;

export const LIST_RULES = { ...FILTER_RULES, after: readScheduleId, limit: readLimit };

export const OCCURRENCES_RULES = { since: accept.date, before: accept.date, limit: readLimit };

export const PREVIEW_RULES = {
  id: readScheduleId,
  timeZone: SCHEDULE_RULES.timeZone,
  from: SCHEDULE_RULES.from,
  until: SCHEDULE_RULES.until,
  count: readLimit,
};

export interface ReadNewSchedule {
  /** The name of the call in error messages, such as `create("digest")`. */
  readonly label: string;
  readonly id: string;
  readonly source: RuleSource;
  readonly options: ReadScheduleOptions;
  readonly job: JobDefinition;
  readonly payload: EarlyPayload;
  readonly businessKey: string | undefined;
  readonly tenant?: TenantId | undefined;
  readonly ifExists: ReturnType<typeof CREATE_RULES.ifExists>;
}

/** @throws `INVALID_RECURRING_OPTION` */
export function readNewSchedule(maker: Pick<JobMaker, 'captureEarly'>, given: unknown): ReadNewSchedule {
  const label = readInput(given, 'schedule', scheduleRefusal('create'), () =>
    labelOf('create', { ...(given as { id?: unknown } | null) }.id),
  );
  return readInput(given, 'schedule', scheduleRefusal(label), (input) => {
    const { tenant: text, ...fields } = input.fields(CREATE_RULES, { required: ['id', 'job'] });
    refuseUnsetTenant(input);
    // A number stays a number in the context of the jobs.
    const tenant = text && (input.at('tenant').value as TenantId);
    const { id, expression, every, job, payload, businessKey, ifExists = 'reject', ...options } = fields;
    const source =
      sourceOf(input, expression, every) ??
      input.at('expression').refuse('is required unless every is given. Pass either expression or every.');
    return {
      label,
      id,
      source,
      options: scheduleOptionsOf(options),
      job,
      payload: maker.captureEarly(payload),
      businessKey,
      ifExists,
      tenant,
    };
  });
}

export interface ReadPatch {
  readonly label: string;
  /** The new timing, or `undefined` to keep the current timing. */
  readonly source: RuleSource | undefined;
  readonly options: ReadScheduleOptions;
  readonly job: JobDefinition | undefined;
  /** The new payload, or `undefined` to keep the current payload. */
  readonly payload: EarlyPayload | undefined;
  /** The new business key. `undefined` keeps the current key, and `null` removes it. */
  readonly businessKey: string | null | undefined;
  readonly dates: GivenDates;
  readonly clears: { readonly backoff: boolean; readonly timeout: boolean };
}

/** @throws `INVALID_RECURRING_OPTION` */
export function readPatch(maker: Pick<JobMaker, 'captureEarly'>, id: unknown, given: unknown): ReadPatch {
  const label = labelOf('update', id);
  return readInput(given, 'patch', scheduleRefusal(label), (input) => {
    // For the options in `SCHEDULE_RULES`, only own properties of the patch object count. Inherited properties are
    // ignored.
    const all = input.object(Object.keys(PATCH_RULES));
    const keys = Object.keys(PATCH_RULES).filter(
      (key) => !(key in SCHEDULE_RULES) || Object.hasOwn(all, key),
    );
    const patch = input.with(Object.fromEntries(keys.map((key) => [key, all[key]])));
    const { expression, every, job, payload, businessKey, backoff, timeout, from, until, ...options } =
      patch.fields(PATCH_RULES);
    return {
      label,
      source: sourceOf(input, expression, every),
      options: scheduleOptionsOf({
        ...options,
        backoff: backoff ?? undefined,
        timeout: timeout ?? undefined,
      }),
      job,
      payload: job || payload !== undefined ? maker.captureEarly(payload) : undefined,
      businessKey,
      dates: { from, until },
      clears: { backoff: backoff === null, timeout: timeout === null },
    };
  });
}

export interface ReadTrigger {
  readonly label: string;
  readonly payload: EarlyPayload | undefined;
  readonly ifBusy: 'run' | 'skip' | 'wait' | undefined;
  readonly transaction: unknown;
}

/** @throws `INVALID_RECURRING_OPTION` */
export function readTrigger(
  maker: Pick<JobMaker, 'captureEarly'>,
  id: unknown,
  given: unknown,
  isInTransaction: () => boolean,
): ReadTrigger {
  const label = labelOf('trigger', id);
  const { payload, overlap, transaction } = readOptions(label, given, {
    payload: accept.anything,
    overlap: SCHEDULE_RULES.overlap,
    transaction: transactionRule(isInTransaction),
  });
  return {
    label,
    payload: payload === undefined ? undefined : maker.captureEarly(payload),
    ifBusy: overlap && IF_BUSY[overlap],
    transaction,
  };
}

/** @throws `INVALID_RECURRING_OPTION` */
export function readOptions<Rules extends RulesFor<Rules>>(
  label: string,
  given: unknown,
  rules: Rules,
): ReadFields<Rules> {
  return readInput(given, 'options', scheduleRefusal(label), (input) => {
    // Without its tenant or its tag, a list would have everybody's schedules.
    if ('tenant' in rules) refuseUnsetTenant(input);
    return input.orEmpty().fields(rules, { neverUndefined: 'tag' in rules ? ['tag'] : [] });
  });
}

/**
 * Validates a schedule id, business key or tag that was passed to a call.
 *
 * @throws `INVALID_RECURRING_OPTION`
 */
export function readText(call: string, path: string, value: unknown, maxLength: number): string {
  return readInput(value, path, scheduleRefusal(call), accept.text(maxLength));
}

/** Returns the name of a call for error messages, such as `update("digest")`. */
export function labelOf(call: string, id: unknown): string {
  return typeof id === 'string' ? `${call}(${showValue(id, 200)})` : call;
}

/** Returns undefined for a blank string, so that the value of an empty search field lists all schedules. */
function readSearch(input: Input): string | undefined {
  if (typeof input.value === 'string' && input.value.trim() === '') return undefined;
  return accept.text(MAX_SEARCH_LENGTH)(input).trim();
}

function sourceOf(input: Input, expression: unknown, every: unknown): RuleSource | undefined {
  if (expression === null)
    input
      .at('expression')
      .refuse('a cron expression such as "0 6 * * *". Leave the key out instead of passing null.');
  if (every === undefined) return expression as RuleSource | undefined;
  if (expression !== undefined)
    input.at('every').refuse('cannot be combined with expression. Pass only one of them.');
  return { every } as RuleSource;
}

function isDefinition(value: unknown): value is JobDefinition {
  const { name, version, lane } = fieldsOf(value);
  return typeof name === 'string' && typeof version === 'number' && typeof lane === 'string';
}
