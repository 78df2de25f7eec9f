/**
 * Validates the arguments of `ctx.step`, `ctx.defer`, `ctx.cancel`, `ctx.timer` and the methods that wait, such as
 * `ctx.waitForSignal`. `JobSteps` and the job context call these functions, which throw `INVALID_STEP` for an
 * invalid argument.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { cleanText } from '../../errors/wording.js';
import { redactAndCut } from '../../errors/secret-text.js';
import {
  accept,
  fieldsOf,
  type Input,
  isDate,
  isPlainObject,
  type RulesFor,
} from '../../support/input/reader.js';
import { earlyDateProblem, isTimestamp, timestampProblem } from '../../support/input/timestamps.js';
import { DURATION_WORDS, durationMs } from '../../support/input/values.js';
import { wallClockMs } from '../../support/timing/clock.js';
import {
  JOB_LIMITS,
  JOB_RULES,
  NO_RETRIES_AT_MOST_ONCE,
  readStorableDate,
} from '../../jobs/rules/job-rules.js';
import {
  readStepInput,
  readStepName,
  SIGNAL_RULES,
  type SignalDefinition,
  type SignalWait,
  notAwaitable,
  type TimerWait,
  type TransactionalStepOptions,
  type WaitForSignalOptions,
} from '../../jobs/definition/steps.js';
import { readTransactional } from '../../jobs/definition/transactional.js';
import { parseDate } from '../../schedules/schedule-dates.js';
import type { WaitBranch } from '../../store/steps/step-store.js';
import type { Step } from './step.js';
import { refuseMissingChoices, signalChoice } from '../../jobs/rules/tenant-choices.js';
import type { InstanceRoute } from '../../jobs/rules/instance-route.js';

export type Branch = Omit<WaitBranch, 'step'>;

const MAX_BRANCHES = 100;
const MAX_REASON_BYTES = 16_000;

const readFunction = accept.callable<(...given: unknown[]) => unknown>('a function');

const STEP_RULES = {
  compensate: readFunction,
  compensateAlways: readFunction,
  transactional: (input) => (input.value === false ? undefined : readTransactional(input)),
  maxRetries: JOB_RULES.maxRetries,
  backoff: JOB_RULES.backoff,
  formerly: accept.anything,
  timeout: JOB_RULES.timeout,
  atMostOnce: accept.flag,
} satisfies RulesFor<TransactionalStepOptions>;

export function readStep(
  call: string,
  name: string,
  run: unknown,
  options: unknown,
  surroundingTransaction: unknown,
): Step {
  const given =
    options === undefined ? {} : readStepInput(call, 'options', options, (input) => input.fields(STEP_RULES));
  const { compensate, compensateAlways, transactional, maxRetries, backoff, atMostOnce = false } = given;
  if (compensate && compensateAlways) {
    const allowed = 'cannot be combined with compensateAlways, which also undoes a step that has succeeded.';
    throw ratchetError('INVALID_STEP', call, 'options.compensate', compensate, allowed);
  }
  if (atMostOnce && maxRetries)
    throw ratchetError('INVALID_STEP', call, 'options.maxRetries', maxRetries, NO_RETRIES_AT_MOST_ONCE);
  if (atMostOnce && compensate) {
    const allowed =
      'cannot be combined with atMostOnce, because an undo would run an interrupted step again to get its result. ' +
      'Use compensateAlways instead.';
    throw ratchetError('INVALID_STEP', call, 'options.compensate', compensate, allowed);
  }
  return {
    name,
    run: readStepInput(call, 'run', run, readFunction),
    compensate: compensate ?? compensateAlways,
    compensatesFailure: compensateAlways !== undefined,
    surroundingTransaction,
    transactional,
    maxRetries,
    backoff,
    timeoutMs: given.timeout,
    atMostOnce,
  };
}

const NO_NAMES: readonly string[] = [];
/** These methods have no other option, so no other code checks their options. */
const METHODS_WITHOUT_OPTIONS = ['sleep', 'waitForAny', 'commit', 'changed'];

/** Returns the names in the option `formerly` of any step, wait, batch or call. */
export function readFormerly(
  method: string,
  call: string,
  name: string,
  options: unknown,
): readonly string[] {
  if (options === undefined) return NO_NAMES;
  if (METHODS_WITHOUT_OPTIONS.includes(method))
    readStepInput(call, 'options', options, (input) => input.object(['formerly']));
  const formerly = isPlainObject(options) ? options['formerly'] : undefined;
  if (formerly === undefined) return NO_NAMES;
  const readFormer = (input: Input): string =>
    input.value === name
      ? input.refuse('cannot be the current name. Pass the name that this call had before.')
      : readStepName(input);
  return readStepInput(call, 'options.formerly', formerly, (input) =>
    Array.isArray(formerly)
      ? Array.from(formerly, (item) => readFormer(input.with(item)))
      : [readFormer(input)],
  );
}

export function readCleanup(cleanup: unknown): () => unknown {
  return readStepInput('ctx.defer', 'cleanup', cleanup, readFunction);
}

const readReason = accept.when(
  (value): value is string => typeof value === 'string',
  "a string, such as 'The card was declined.'",
);

/** Also accepts a caught error or no reason, because rejecting the call would send the job to the dead letter. */
export function readCancelReason(reason: unknown = 'No reason was given.'): string {
  const text = Error.isError(reason) ? reason.message : reason;
  // The reason is stored as the job's error, and often quotes an error.
  const reasonText = readStepInput('ctx.cancel', 'reason', text, readReason);
  return cleanText(redactAndCut(reasonText, MAX_REASON_BYTES), MAX_REASON_BYTES, reasonText.length);
}

/**
 * Returns the delay of `ctx.snooze`. A date in the past means no delay.
 *
 * @throws `INVALID_SNOOZE`
 */
export function readSnoozeMs(jobName: string, delay: unknown, nowMs: number): number {
  const problem = misreadTimeProblem(delay);
  if (problem) throw ratchetError('INVALID_SNOOZE', jobName, delay, problem);
  const ms = durationMs(isDate(delay) ? Math.max(0, delay.getTime() - nowMs) : delay);
  if (ms === undefined)
    throw ratchetError('INVALID_SNOOZE', jobName, delay, `a valid Date or ${DURATION_WORDS}`);
  return ms;
}

/** Implements `ctx.timer`. */
export function timerWait(time: unknown): TimerWait {
  const fix =
    'To pause the job, use ctx.sleep. To race the timer against signals, pass it to ctx.waitForAny.';
  return notAwaitable('ctx.timer', fix, readTimer('ctx.timer', time));
}

export function readTimer(call: string, time: unknown): TimerWait {
  return readStepInput(call, 'time', time, (input) => {
    if (isDate(time)) return { until: readStorableDate(input) };
    return isPlainObject(time)
      ? input.fields({ until: readUntil }, { required: ['until'] })
      : { delayMs: readWaitMs(input) };
  });
}

/** Lets a timestamp and a negative number pass, because only `requireMeantTimes` knows whether the wait is new. */
function readWaitMs(input: Input): number {
  const { value } = input;
  return isTimestamp(value) || isNegative(value) ? Math.round(value) : accept.duration(input);
}

function isNegative(value: unknown): value is number {
  return typeof value === 'number' && value < 0;
}

/**
 * Rejects a new wait whose duration is a timestamp or negative, or whose Date was made from seconds. A recorded wait must
 * not be checked: an earlier release may have accepted it, and `due - Date.now()` is negative in the replay after the wait.
 *
 * @throws `INVALID_STEP`
 */
export function requireMeantTimes(call: string, branches: readonly Omit<Branch, 'branch'>[]): void {
  for (const { delayMs, until } of branches) {
    const problem = misreadTimeProblem(until ?? delayMs);
    if (problem) throw ratchetError('INVALID_STEP', call, 'time', until ?? delayMs, problem);
  }
}

function misreadTimeProblem(time: unknown): string | undefined {
  if (isDate(time)) return earlyDateProblem(time, wallClockMs());
  const fix = 'To wait until a date, pass the Date itself to ctx.sleep, ctx.timer or ctx.snooze.';
  if (isNegative(time))
    return `cannot be ${time}, because a duration cannot be negative. If it is the time until a date, that date has passed. ${fix}`;
  return isTimestamp(time) ? timestampProblem(time, fix) : undefined;
}

/** Also accepts a string, because a `Date` that a step returns reaches the handler as a string. */
function readUntil(input: Input): Date {
  if (typeof input.value !== 'string') return readStorableDate(input);
  const date = parseDate(input.value);
  return date?.kind === 'instant'
    ? readStorableDate(input.with(new Date(date.ms)))
    : input.refuse('a Date or an ISO 8601 time with a zone, such as "2027-03-31T18:00:00Z"');
}

export function readBranches(call: string, waits: unknown, route?: InstanceRoute): Branch[] {
  return readStepInput(call, 'waits', waits, (input) => {
    const names = isPlainObject(waits) ? Object.keys(waits) : [];
    if (names.length === 0 || names.length > MAX_BRANCHES)
      input.refuse(`an object with 1 to ${MAX_BRANCHES} named signals or timers`);
    return names.map((name) => ({
      branch: accept.text(JOB_LIMITS.nameLength)(input.at(name, name)),
      ...readWait(input.at(name), route),
    }));
  });
}

const SIGNAL_WAIT_RULES = {
  ...SIGNAL_RULES,
  timeout: readWaitMs,
  formerly: accept.anything,
} satisfies RulesFor<WaitForSignalOptions>;

/**
 * Returns the events (branches) that can end a `ctx.waitForSignal` call. There is one named `signal`, and one named
 * `timeout` if that option is set.
 */
export function readSignalBranches(
  call: string,
  signal: unknown,
  options: unknown,
  route?: InstanceRoute,
): Branch[] {
  const { key, since, timeout } = readStepInput(call, 'options', options, (input) => {
    if (isPlainObject(options) && 'key' in options) SIGNAL_RULES.key(input.at('key'));
    return input.orEmpty().fields(SIGNAL_WAIT_RULES);
  });
  const wait = readStepInput(call, 'signal', signal, (input) => {
    const read = readWait(input, route);
    return read.signal === undefined
      ? input.refuse('a signal from defineSignal(), or the result of its for(key) method')
      : read;
  });
  return [
    { branch: 'signal', ...wait, key: key ?? wait.key, sinceMs: since ?? wait.sinceMs },
    ...(timeout === undefined ? [] : [{ branch: 'timeout', delayMs: timeout }]),
  ];
}

/** A job without a tenant cannot wait for a `perTenant` signal, and a tenant's job cannot wait for a signal that does not say. */
export function requireTenantFor(branches: readonly Branch[], tenant: string | undefined): void {
  for (const { signal, perTenant } of branches) {
    if (signal === undefined) continue;
    if (tenant === undefined && perTenant) {
      const problem =
        "the job that waits for it has no tenant. Enqueue this job in a tenant's context, or with forTenant(id). " +
        'With createJobContext, pass its option tenant.';
      throw ratchetError('TENANT_REQUIRED', `The signal ${JSON.stringify(signal)}`, problem);
    }
    if (tenant !== undefined && perTenant === undefined) refuseMissingChoices([signalChoice(signal)]);
  }
}

/** Returns a branch as it is stored. A stored branch has `perTenant` only if that is true. */
export function storedBranch({ perTenant, ...branch }: Branch): Branch {
  return perTenant ? { ...branch, perTenant } : branch;
}

const WRONG_SIGNAL_FIX =
  'A job receives only the signals of its own instance, so give the signal the same option instance as the job.';

function readWait(input: Input, route: InstanceRoute | undefined): Omit<Branch, 'branch'> {
  const given = fieldsOf(input.value) as Partial<SignalDefinition & SignalWait & TimerWait>;
  const { signal, key, sinceMs, delayMs, until, instance, perTenant } =
    typeof given.for === 'function' ? { ...given, ...given.for() } : given;
  if (typeof signal === 'string' && typeof key === 'string' && typeof sinceMs === 'number') {
    route?.requireOwn(`The signal ${JSON.stringify(signal)}`, instance, WRONG_SIGNAL_FIX);
    return { signal, key, sinceMs, perTenant };
  }
  if (isDate(until)) return { until };
  return typeof delayMs === 'number'
    ? { delayMs }
    : input.refuse('a signal from defineSignal(), the result of its for(key) method, or a ctx.timer()');
}
