/** Reads the arguments of `find`, `count`, `handle` and the actions on jobs: filters, ids, options and cursors. */
import { defined } from '../support/collections/defined.js';
import { InvalidJobFilterError } from '../errors/control-errors.js';
import { InvalidEnqueueOptionError } from '../errors/enqueue-errors.js';
import { InvalidJobIdError } from '../errors/result-errors.js';
import {
  accept,
  type Input,
  type InputRefusal,
  type InputRule,
  isDate,
  isPlainObject,
  readInput,
  type RulesFor,
} from '../support/input/reader.js';
import { isAbortSignal, isUuid } from '../support/input/values.js';
import { FAILURE_SUFFIX } from '../jobs/define-job.js';
import { isErrorGroup } from '../jobs/error-group.js';
import type { JobDefinition } from '../jobs/job-definition.js';
import { batchIdOf } from '../jobs/batches.js';
import type { JobFilter } from '../jobs/job-filter.js';
import { JOB_LIMITS, JOB_RULES } from '../jobs/job-rules.js';
import { ACTS_ON, type JobAction, LIVE_STATUSES, TERMINAL_STATUSES } from '../jobs/job-status.js';
import { LIMIT_RULES, readLimitKey } from '../jobs/limits.js';
import { rankOf } from '../jobs/priority.js';
import { RECURRING_SUFFIX } from '../jobs/recurrence.js';
import type { JobQuery, PageRequest, TimeRange } from '../store/job-control.js';
import type { JobRecords } from '../store/job-records.js';
import type { AboutJob } from './results/lane-waits.js';

const STATUSES = [...LIVE_STATUSES, ...TERMINAL_STATUSES] as const;
const DEFAULT_LIMIT = 50;
const MAX_LIMIT = 1_000;
const ALL_SET = { refuseUndefined: 'all keys' } as const;

/** @throws InvalidJobFilterError */
export function readFilter(call: string, filter: unknown): JobQuery {
  return readInput(filter, 'filter', filterRefusal(call), (input) => queryOf(input, false));
}

/**
 * The filter of an action: it must say something, in each of its keys, and nothing that the action cannot act on.
 *
 * @throws InvalidJobFilterError
 */
export function readActionFilter(call: string, action: JobAction, filter: unknown): JobQuery {
  return readInput(filter, 'filter', filterRefusal(call), (input) => {
    const query = queryOf(input, true);
    const acted = ACTS_ON[action];
    if (Object.keys(query).length === 0) {
      const all = acted.map((status) => `'${status}'`).join(', ');
      input.refuse(`at least one condition; to ${action} every job say it: { status: [${all}] }`);
    }
    const other = query.statuses?.find((status) => !acted.includes(status));
    if (other) input.at('status', other).refuse(`what ${action} acts on: ${acted.join(', ')}`);
    if (query.ended && acted.every((status) => LIVE_STATUSES.some((live) => live === status))) {
      input
        .at('ended', query.ended)
        .refuse(`nothing here: ${action} acts on live jobs, which have not ended`);
    }
    if (query.errorGroups && !acted.includes('failed')) {
      input
        .at('errorGroup')
        .refuse(`nothing here: ${action} acts on live jobs, which are not in the dead letter`);
    }
    return query;
  });
}

/**
 * A store that ignored a condition would act on more jobs than were meant.
 *
 * @throws InvalidJobFilterError
 */
export function knownTo(store: Pick<JobRecords, 'features'>, call: string, query: JobQuery): JobQuery {
  const { errorGroups, limit, batchId } = query;
  const refuse = (path: string, value: unknown, lack: string): never => {
    throw new InvalidJobFilterError(call, path, value, `none: this jobStore ${lack}`);
  };
  if (errorGroups && !store.features?.errorGroups) refuse('errorGroup', errorGroups, 'does not group errors');
  if (limit !== undefined && !store.features?.limits) refuse('limit', limit, 'knows no limits');
  if (batchId !== undefined && !store.features?.steps) refuse('batchId', batchId, 'knows no batches');
  return query;
}

/** @param forAction - refuses `undefined` too: without that condition an action would hit more jobs than were meant. */
function queryOf(input: Input, forAction: boolean): JobQuery {
  const timeRange = (given: Input) => readTimeRange(given, forAction);
  const rules = {
    id: accept.oneOrMore(readId),
    status: accept.oneOrMore(accept.oneOf(STATUSES)),
    name: accept.oneOrMore(readName),
    lane: accept.oneOrMore(JOB_RULES.lane),
    priority: accept.oneOrMore(JOB_RULES.priority),
    tag: accept.oneOrMore(JOB_RULES.tag),
    businessKey: accept.oneOrMore(JOB_RULES.key),
    parentId: readId,
    batchId: readBatchId,
    errorGroup: accept.oneOrMore(accept.when(isErrorGroup, 'the errorGroup of a group of the dead letter')),
    limit: LIMIT_RULES.name,
    limitKey: readLimitKey,
    created: timeRange,
    scheduled: timeRange,
    ended: timeRange,
  } satisfies RulesFor<JobFilter>;
  const { id, status, name, lane, priority, tag, businessKey, errorGroup, ...sameName } = input
    .orEmpty()
    .fields(rules, forAction ? ALL_SET : {});
  const { limit, limitKey } = sameName;
  if (limitKey !== undefined && limit === undefined)
    input.at('limitKey').refuse('a key only beside limit, the name of the limit whose key it is');
  const inHistory = status?.find((one) => one === 'succeeded' || one === 'canceled');
  if (limit !== undefined && inHistory)
    input.at('status', inHistory).refuse('a live status or failed beside limit: history keeps no limits');
  return defined({
    ids: id,
    statuses: status,
    names: name,
    lanes: lane,
    priorities: priority?.map(rankOf),
    tags: tag,
    businessKeys: businessKey,
    errorGroups: errorGroup?.map((group) => group.toLowerCase()),
    ...sameName,
  });
}

function readId(input: Input): string {
  return isUuid(input.value) ? input.value.toLowerCase() : input.refuse('the id of a job, a UUID');
}

export function readBatchId(input: Input): string {
  const id = isUuid(input.value) ? input.value.toLowerCase() : undefined;
  return id !== undefined && batchIdOf(id) === id ? id : input.refuse('the id of a batch');
}

/** A name, or a definition that has one. */
function readName(input: Input): string {
  const { value } = input;
  const isDefinition = isPlainObject(value) && 'name' in value && 'version' in value;
  const longest = JOB_LIMITS.nameLength + Math.max(FAILURE_SUFFIX.length, RECURRING_SUFFIX.length);
  return accept.text(longest)(isDefinition ? input.at('name') : input);
}

function readTimeRange(input: Input, forAction: boolean): TimeRange | undefined {
  // A Date would pass for a range without ends.
  if (isDate(input.value)) input.refuse('one of its ends: { from, until }');
  const range = input.fields({ from: accept.date, until: accept.date }, forAction ? ALL_SET : {});
  const { from, until } = range;
  if (!from && !until) return forAction ? input.refuse('from, until, or both') : undefined;
  return from && until && from >= until ? input.refuse('from before until') : range;
}

/** @throws InvalidJobFilterError */
export function readPage(call: string, options: unknown): PageRequest {
  return readArgument(call, 'options', options, (input) => {
    const { limit = DEFAULT_LIMIT, cursor } = input.orEmpty().fields({
      limit: accept.integer(1, MAX_LIMIT),
      cursor: (given: Input) =>
        idOfCursor(given.value) ?? given.refuse('the cursor of a page, as find() returned it'),
    });
    return { limit, before: cursor };
  });
}

/** @throws InvalidJobFilterError */
export function readLast(call: string, options: unknown): number | undefined {
  const rules = { last: accept.integer(1, MAX_LIMIT) };
  return readArgument(call, 'options', options, (input) => input.orEmpty().fields(rules).last);
}

/** @throws InvalidJobFilterError */
export function readBulkOptions(call: string, options: unknown): { preview?: boolean; signal?: AbortSignal } {
  return readArgument(call, 'options', options, (input) => {
    if (isJoining(options)) input.refuse(`preview, signal: ${NO_TRANSACTION}`);
    return input.orEmpty().fields({
      preview: accept.flag,
      signal: accept.when(isAbortSignal, 'the signal of an AbortController'),
    });
  });
}

/**
 * Whether an action is for the one job of an id. Whatever is no object counts as an id, and is nobody's if it is none.
 *
 * @throws InvalidJobIdError for a handle.
 * @throws InvalidJobFilterError for an id with options, which are those of a filter: it would act where a preview was asked for.
 */
export function isOne(call: string, target: unknown, options: unknown): target is string {
  if (typeof target === 'object') {
    if (isHandle(target)) throw new InvalidJobIdError(call, target);
    return false;
  }
  if (options === undefined) return true;
  throw new InvalidJobFilterError(
    call,
    'options',
    options,
    isJoining(options)
      ? `none beside an id: ${NO_TRANSACTION}`
      : 'none beside an id; for a preview give { id }',
  );
}

const NO_TRANSACTION =
  'actions take part in no transaction, each is committed at once; call it after the commit of yours';

/** Meant for the caller's transaction. */
function isJoining(options: unknown): boolean {
  return typeof options === 'object' && options !== null && 'transaction' in options;
}

/** With `runAt`, `delayMs` does not count. @throws InvalidJobFilterError */
export function readWhen(call: string, when: unknown): { delayMs: number; runAt?: Date } {
  return readArgument(call, 'when', when, (input) => {
    const { delay, runAt } = input.fields({ delay: accept.duration, runAt: JOB_RULES.runAt });
    if ((delay === undefined) === (runAt === undefined)) input.refuse('one of { delay } and { runAt }');
    return delay === undefined ? { delayMs: 0, runAt } : { delayMs: delay };
  });
}

/** An argument whose keys are named with it: `options.limit`. */
export function readArgument<T>(call: string, path: string, value: unknown, rule: InputRule<T>): T {
  return readInput(value, path, filterRefusal(call), rule, `${path}.`);
}

function filterRefusal(call: string): InputRefusal {
  return (...fault) => new InvalidJobFilterError(call, ...fault);
}

/**
 * The id of a job that a call was given, as the database writes it, whose answers are told apart by it. What can be nobody's id
 * is a mistake of the caller, not a job that is gone.
 *
 * @throws InvalidJobIdError
 */
export function readJobId(call: string, id: unknown): string {
  if (!isUuid(id)) throw new InvalidJobIdError(call, id);
  return id.toLowerCase();
}

/** A handle where an id or a filter is expected. It has an `id`, so that it would be read as a strange filter. */
function isHandle(target: object | null): boolean {
  return target !== null && 'result' in target && typeof target.result === 'function';
}

/**
 * The arguments of `scheduler.handle`: an id, or a definition and an id.
 *
 * @throws InvalidJobIdError, InvalidEnqueueOptionError
 */
export function handleTarget(args: readonly unknown[]): { id: string; about: AboutJob | undefined } {
  const [first, second] = args;
  if (args.length < 2) return { id: readJobId('handle', first), about: undefined };
  const { name, lane } = (first ?? {}) as Partial<JobDefinition>;
  if (typeof name === 'string' && typeof lane === 'string')
    return { id: readJobId('handle', second), about: { name, lane } };
  throw new InvalidEnqueueOptionError(
    'handle',
    'definition',
    first,
    'what defineJob() returned, before the id; or the id alone',
  );
}

/** Cursors of another form may follow: what is read back says which it is. */
const CURSOR_FORM = 1;
const CURSOR_LENGTH = 17;

/** The place behind a job, as opaque text that fits in a URL. */
export function cursorBehind(id: string): string {
  return Buffer.from([CURSOR_FORM, ...Buffer.from(id.replaceAll('-', ''), 'hex')]).toString('base64url');
}

/** The id of the job that a cursor stands behind; `undefined` for what is none. */
export function idOfCursor(cursor: unknown): string | undefined {
  if (typeof cursor !== 'string') return undefined;
  const bytes = Buffer.from(cursor, 'base64url');
  // What Buffer does not understand it skips: only what it would write itself was understood.
  if (bytes.length !== CURSOR_LENGTH || bytes[0] !== CURSOR_FORM || bytes.toString('base64url') !== cursor)
    return undefined;
  return bytes
    .subarray(1)
    .toString('hex')
    .replace(/^(.{8})(.{4})(.{4})(.{4})(.{12})$/, '$1-$2-$3-$4-$5');
}
