/**
 * Validates the arguments of `find`, `count`, `handle` and the job actions: filters, ids, options and page cursors.
 * `JobScheduler`, `JobControl`, the admin services and the command line call this file.
 * A mistake in a filter must never make an action affect more jobs than the caller meant.
 */
import { ratchetError } from '../errors/catalogue.js';
import { recordedStepText } from '../errors/step-errors.js';
import { defined } from '../support/collections/defined.js';
import { hasTransaction } from '../support/input/no-transaction.js';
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
import { idTime, isAbortSignal, isUuid } from '../support/input/values.js';
import { FAILURE_SUFFIX } from '../jobs/definition/define-job.js';
import { isErrorGroup } from '../jobs/rules/error-group.js';
import type { InstanceRoute } from '../jobs/rules/instance-route.js';
import type { JobDefinition } from '../jobs/definition/job-definition.js';
import { batchIdOf } from '../jobs/definition/batches.js';
import type { JobFilter } from '../jobs/job-filter.js';
import { JOB_LIMITS, JOB_RULES, requireMeantDate } from '../jobs/rules/job-rules.js';
import { type JobAction, LIVE_STATUSES, statusesFor, TERMINAL_STATUSES } from '../jobs/job-status.js';
import { LIMIT_RULES, readLimitKey } from '../jobs/definition/limits.js';
import { rankOf } from '../jobs/definition/priority.js';
import { RECURRING_SUFFIX } from '../jobs/definition/recurrence.js';
import { readTenant, refuseUnsetTenant } from '../jobs/rules/tenants.js';
import {
  narrowedTo,
  type JobQuery,
  type Move,
  type PageRequest,
  type TimeRange,
} from '../store/jobs/job-control.js';
import type { KnownJob } from './results/lane-waits.js';
import { transactionRule } from './enqueue/transaction-option.js';

const STATUSES = [...LIVE_STATUSES, ...TERMINAL_STATUSES] as const;
/** The statuses that these conditions imply. A canceled or prefetched job may also have no execution. */
const IMPLIED_STATUSES = {
  started: ['pending', 'waiting', 'paused'],
  held: ['pending', 'waiting'],
} as const;
const DEFAULT_LIMIT = 50;
const MAX_LIMIT = 1_000;
const ALL_SET = { refuseUndefined: 'all keys' } as const;
/** Like `tenant`, these conditions say whose jobs are meant. Without such a condition, a search would list everybody's jobs. */
const OWNERS_SET = {
  neverUndefined: ['id', 'tag', 'businessKey', 'parentId', 'batchId', 'limitKey'],
} as const;

/**
 * Converts the filter of a search into a query for the store.
 *
 * @param route - Rejects the job definitions of other instances, which would silently match nothing.
 * @throws `INVALID_JOB_FILTER`
 */
export function readFilter(call: string, filter: unknown, route?: InstanceRoute): JobQuery {
  return readInput(filter, 'filter', filterRefusal(call), (input) =>
    withImpliedStatuses(queryOf(input, false, route)),
  );
}

/**
 * Converts the filter of an action, such as `cancel`, into a query for the store. The filter needs at least one
 * condition, no condition may be `undefined`, and no condition may select jobs that the action does not apply to.
 *
 * @throws `INVALID_JOB_FILTER`
 */
export function readActionFilter(
  call: string,
  action: JobAction | 'discard',
  filter: unknown,
  route?: InstanceRoute,
): JobQuery {
  return readInput(filter, 'filter', filterRefusal(call), (input) => {
    const query = queryOf(input, true, route);
    const acted = statusesFor(action);
    if (Object.keys(query).length === 0) {
      const all = acted.map((status) => `'${status}'`).join(', ');
      input.refuse(`needs at least one condition. To ${action} every job, pass { status: [${all}] }.`);
    }
    const other = query.statuses?.find((status) => !acted.includes(status));
    if (other) input.at('status', other).refuse(`a status that ${action} applies to (${acted.join(', ')})`);
    if (query.ended && acted.every((status) => LIVE_STATUSES.some((live) => live === status))) {
      input
        .at('ended', query.ended)
        .refuse(`cannot be used with ${action}, which applies only to jobs that have not ended.`);
    }
    if (query.errorGroups && !acted.includes('failed')) {
      input
        .at('errorGroup')
        .refuse(`cannot be used with ${action}, which applies only to live jobs, not to the dead letter.`);
    }
    const implying = implyingIn(query).at(-1);
    if (!implying) return query;
    const narrowed = withImpliedStatuses({ statuses: acted, ...query });
    if (narrowed.statuses?.length === 0) {
      const statuses = IMPLIED_STATUSES[implying].join(', ').replace(/, (?=\w+$)/, ' or ');
      input.at(implying).refuse(`cannot be used here, because this ${action} applies to no ${statuses} job.`);
    }
    return narrowed;
  });
}

const implyingIn = (query: JobQuery) =>
  (['started', 'held'] as const).filter((condition) => query[condition] !== undefined);

function withImpliedStatuses(query: JobQuery): JobQuery {
  return implyingIn(query).reduce((rest, condition) => narrowedTo(IMPLIED_STATUSES[condition], rest), query);
}

/**
 * Converts a filter into a query for the store.
 *
 * @param forAction - If true, a condition that is `undefined` is rejected. Ignoring that condition would make the
 * action affect more jobs than the caller meant.
 */
function queryOf(input: Input, forAction: boolean, route: InstanceRoute | undefined): JobQuery {
  const timeRange = (given: Input) => readTimeRange(given, forAction);
  const rules = {
    id: accept.oneOrMore(readId),
    status: accept.oneOrMore(accept.oneOf(STATUSES)),
    name: accept.oneOrMore((given) => readName(given, route)),
    lane: accept.oneOrMore(JOB_RULES.lane),
    priority: accept.oneOrMore(JOB_RULES.priority),
    tag: accept.oneOrMore(JOB_RULES.tag),
    tenant: readTenant,
    businessKey: accept.oneOrMore(JOB_RULES.key),
    parentId: readId,
    batchId: readBatchId,
    errorGroup: accept.oneOrMore(accept.when(isErrorGroup, 'the errorGroup value of a dead letter group')),
    limit: LIMIT_RULES.name,
    limitKey: readLimitKey,
    created: timeRange,
    scheduled: timeRange,
    ended: timeRange,
    started: accept.when((value): value is false => value === false, 'false'),
    held: accept.when((value): value is true => value === true, 'true'),
    heldAt: accept.text(JOB_LIMITS.nameLength * 2),
    version: accept.integer(1, JOB_LIMITS.version),
    node: accept.oneOrMore(accept.text(JOB_LIMITS.nameLength)),
  } satisfies RulesFor<JobFilter>;
  const { id, status, name, lane, priority, tag, businessKey, errorGroup, node, heldAt, ...sameName } = input
    .orEmpty()
    .fields(rules, forAction ? ALL_SET : OWNERS_SET);
  refuseUnsetTenant(input);
  const { limit, limitKey } = sameName;
  if (limitKey !== undefined && limit === undefined)
    input
      .at('limitKey')
      .refuse('must be combined with limit, the name of the limit that the key belongs to.');
  const inHistory = status?.find((one) => one === 'succeeded' || one === 'canceled');
  if (limit !== undefined && inHistory) {
    const allowed =
      "cannot be combined with limit, because the history does not store limits. Use a live status or 'failed'.";
    input.at('status', inHistory).refuse(allowed);
  }
  return defined({
    ids: id,
    statuses: status,
    names: name,
    lanes: lane,
    priorities: priority?.map(rankOf),
    tags: tag,
    businessKeys: businessKey,
    errorGroups: errorGroup?.map((group) => group.toLowerCase()),
    nodes: node,
    ...sameName,
    ...(heldAt !== undefined && { held: true as const, heldText: recordedStepText(heldAt) }),
  });
}

function readId(input: Input): string {
  return isUuid(input.value) ? input.value.toLowerCase() : input.refuse('a job id (a UUID)');
}

export function readBatchId(input: Input): string {
  const id = isUuid(input.value) ? input.value.toLowerCase() : undefined;
  return id !== undefined && batchIdOf(id) === id ? id : input.refuse('the id of a batch');
}

/** Reads a job name, which may be given as a string or as a job definition. */
function readName(input: Input, route: InstanceRoute | undefined): string {
  const { value } = input;
  const isDefinition = isPlainObject(value) && 'name' in value && 'version' in value;
  const maxLength = JOB_LIMITS.nameLength + Math.max(FAILURE_SUFFIX.length, RECURRING_SUFFIX.length);
  const name = accept.text(maxLength)(isDefinition ? input.at('name') : input);
  if (isDefinition) route?.requireOwnJob(value as unknown as JobDefinition);
  return name;
}

function readTimeRange(input: Input, forAction: boolean): TimeRange | undefined {
  // Reject a Date explicitly. It is an object without keys, so it would otherwise pass as a time range with neither
  // `from` nor `until`, and match every job.
  if (isDate(input.value)) input.refuse('a time range { from, until }. Pass the Date as from or as until.');
  const readEdge = (edge: Input): Date => requireMeantDate(edge, accept.date(edge));
  const range = input.fields({ from: readEdge, until: readEdge }, forAction ? ALL_SET : {});
  const { from, until } = range;
  if (!from && !until) return forAction ? input.refuse('a time range with from, until or both') : undefined;
  return from && until && from >= until ? input.refuse('a time range whose from is before its until') : range;
}

/**
 * Reads the paging options `limit` and `cursor`.
 *
 * @throws `INVALID_JOB_FILTER`
 */
export function readPage(call: string, options: unknown): PageRequest {
  return readArgument(call, 'options', options, (input) => {
    const { limit = DEFAULT_LIMIT, cursor } = input.orEmpty().fields({
      limit: accept.integer(1, MAX_LIMIT),
      cursor: (given: Input) => idOfCursor(given.value) ?? given.refuse('a cursor that find() returned'),
    });
    return { limit, before: cursor };
  });
}

/**
 * Reads the option `last`, which is the number of newest entries to return.
 *
 * @throws `INVALID_JOB_FILTER`
 */
export function readLast(call: string, options: unknown): number | undefined {
  const rules = { last: accept.integer(1, MAX_LIMIT) };
  return readArgument(call, 'options', options, (input) => input.orEmpty().fields(rules).last);
}

/**
 * Reads the options of an action that takes a filter.
 *
 * @throws `INVALID_JOB_FILTER`
 */
export function readBulkOptions(call: string, options: unknown): { preview?: boolean; signal?: AbortSignal } {
  return readArgument(call, 'options', options, (input) => {
    if (hasTransaction(options))
      input.refuse(`cannot contain transaction, only preview and signal. ${NO_TRANSACTION}`);
    return input.orEmpty().fields({
      preview: accept.flag,
      signal: accept.when(isAbortSignal, 'an AbortSignal'),
    });
  });
}

/**
 * True if the target of an action is a single job id, and false for a filter. Every value that is not an object
 * counts as an id here. `readJobId` validates the id later.
 *
 * @throws `INVALID_JOB_ID` if the target is a job handle.
 * @throws `INVALID_JOB_FILTER` if an id comes with options. Only filters take options, and ignoring `preview: true`
 * would run the action for real.
 */
export function isSingleJob(call: string, target: unknown, options: unknown): target is string {
  if (typeof target === 'object') {
    if (isHandle(target)) throw ratchetError('INVALID_JOB_ID', call, target);
    return false;
  }
  if (options === undefined) return true;
  throw ratchetError(
    'INVALID_JOB_FILTER',
    call,
    'options',
    options,
    hasTransaction(options)
      ? `cannot be combined with a job id. ${NO_TRANSACTION}`
      : 'cannot be combined with a job id. For a preview, pass the filter { id } instead of the id.',
  );
}

/**
 * Separates `transaction` from the other options of `cancel`. `rest` is undefined if `transaction` is the only option.
 *
 * @throws `INVALID_JOB_FILTER`
 */
export function splitCancelOptions(
  options: unknown,
  inTransaction: () => boolean,
): { readonly transaction?: unknown; readonly rest: unknown } {
  return readArgument('cancel', 'options', options, (input) => {
    if (!isPlainObject(options)) return { rest: options };
    // A spread would miss a `preview` that the object inherits.
    const { preview, signal } = options;
    const rest = defined({ ...options, preview, signal, transaction: undefined });
    const transaction = transactionRule(inTransaction)(input.at('transaction'));
    return { transaction, rest: Object.keys(rest).length > 0 ? rest : undefined };
  });
}

/**
 * Checks that a cancel in a transaction names its jobs. Any other filter could lock a whole backlog until the commit.
 *
 * @throws `INVALID_JOB_FILTER`
 */
export function requireNamedJobs({ ids, businessKeys }: JobQuery, preview: boolean | undefined): void {
  if ((ids ?? businessKeys) && !preview) return;
  const allowed = `cannot be combined with ${preview ? 'preview' : 'this filter'}. ${NO_TRANSACTION}`;
  throw ratchetError('INVALID_JOB_FILTER', 'cancel', 'options.transaction', undefined, allowed);
}

const NO_TRANSACTION =
  'Only cancel can join a transaction, for a job id or a filter with id or businessKey, and without preview. ' +
  'Call any other action after your transaction has committed.';

/**
 * Reads the new due time for `reschedule`. If `runAt` is set, `delayMs` is 0 and has no effect.
 *
 * @throws `INVALID_JOB_FILTER`
 */
export function readWhen(call: string, when: unknown): { delayMs: number; runAt?: Date } {
  return readArgument(call, 'when', when, (input) => {
    if (isDate(when)) return { delayMs: 0, runAt: JOB_RULES.runAt(input) };
    // A bare number is rejected below, because it could be a delay or a timestamp.
    if (typeof when === 'string' && Number.isNaN(Number(when))) return { delayMs: accept.duration(input) };
    const { delay, runAt } = input.fields({ delay: accept.duration, runAt: JOB_RULES.runAt });
    if ((delay === undefined) === (runAt === undefined))
      input.refuse('an object with exactly one of delay and runAt');
    return delay === undefined ? { delayMs: 0, runAt } : { delayMs: delay };
  });
}

/** @throws `INVALID_JOB_FILTER` */
export function readMove(destination: unknown): Move {
  return readArgument('move', 'to', destination, (input) => {
    const { lane, priority } = input.fields({ lane: JOB_RULES.lane, priority: JOB_RULES.priority });
    if (!lane && !priority) input.refuse('an object with lane, priority or both');
    return defined({ kind: 'move' as const, lane, priority: priority && rankOf(priority) });
  });
}

/** Reads an object argument. Error messages prefix its keys with the argument's name, as in `options.limit`. */
export function readArgument<T>(call: string, path: string, value: unknown, rule: InputRule<T>): T {
  return readInput(value, path, filterRefusal(call), rule, `${path}.`);
}

export function filterRefusal(call: string): InputRefusal {
  return (...fault) => ratchetError('INVALID_JOB_FILTER', call, ...fault);
}

/**
 * Returns a validated job id in lower case, which is the form in which the database returns ids. A value that
 * is not a UUID is a mistake of the caller, and throws instead of counting as a missing job.
 *
 * @throws `INVALID_JOB_ID`
 */
export function readJobId(call: string, id: unknown): string {
  if (!isUuid(id)) throw ratchetError('INVALID_JOB_ID', call, id);
  return id.toLowerCase();
}

/** True if the value is a job handle. A handle has an `id`, and could otherwise be mistaken for a filter. */
function isHandle(target: object | null): boolean {
  return target !== null && 'result' in target && typeof target.result === 'function';
}

/**
 * Reads the arguments of `scheduler.handle`: either an id, or a definition and an id.
 *
 * @throws `INVALID_JOB_ID`, `INVALID_ENQUEUE_OPTION`
 */
export function readHandleTarget(
  args: readonly unknown[],
  route: InstanceRoute | undefined,
): { id: string; about: KnownJob | undefined } {
  const [first, second] = args;
  if (args.length < 2) return { id: readJobId('handle', first), about: undefined };
  const { name, lane, history } = (first ?? {}) as Partial<JobDefinition>;
  if (typeof name === 'string' && typeof lane === 'string') {
    route?.requireOwnJob(first as JobDefinition);
    return { id: readJobId('handle', second), about: { name, lane, dropsHistory: history === 'drop' } };
  }
  throw ratchetError(
    'INVALID_ENQUEUE_OPTION',
    'handle',
    'definition',
    first,
    'a job definition from defineJob(). Pass a definition and an id, or only the id.',
  );
}

/** The first byte of a cursor is its format version, so that the format can change later. */
const CURSOR_VERSION = 1;
const CURSOR_LENGTH = 17;

/** Returns the cursor for the page that follows this job. The cursor is an opaque string that is safe in a URL. */
export function cursorAfter(id: string): string {
  return Buffer.from([CURSOR_VERSION, ...Buffer.from(id.replaceAll('-', ''), 'hex')]).toString('base64url');
}

/** Says how far back a list has come: the time at which the job at its cursor was enqueued. */
export function timeOfCursor(cursor: string | undefined): Date | undefined {
  const ms = idTime(idOfCursor(cursor) ?? '');
  return ms === undefined ? undefined : new Date(ms);
}

/** Returns the job id that a cursor contains, or `undefined` if the value is not a valid cursor. */
export function idOfCursor(cursor: unknown): string | undefined {
  if (typeof cursor !== 'string') return undefined;
  const bytes = Buffer.from(cursor, 'base64url');
  // `Buffer.from` skips invalid characters, so encode the bytes again and compare them with the input.
  if (bytes.length !== CURSOR_LENGTH || bytes[0] !== CURSOR_VERSION || bytes.toString('base64url') !== cursor)
    return undefined;
  return bytes
    .subarray(1)
    .toString('hex')
    .replace(/^(.{8})(.{4})(.{4})(.{4})(.{12})$/, '$1-$2-$3-$4-$5');
}
