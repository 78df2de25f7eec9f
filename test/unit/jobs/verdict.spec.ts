/** The table of what each failure costs. docs/handlers.md shows the same table to users. */
import { expect, it } from '@jest/globals';
import { type Cause, type Facts, type Verdict, verdictOn } from '../../../lib/jobs/rules/verdict.js';

const DAY_MS = 86_400_000;
/** The policy waits a second for each failure, so that a delay shows which count the policy was given. */
const USUAL: Facts = {
  subject: 'job',
  failures: 1,
  maxRetries: 3,
  handlerRetries: 3,
  hasHadOnlyRun: false,
  maxCrashRedeliveries: 3,
  backoff: { type: 'fixed', delayMs: 700, maxDelayMs: 700, jitter: 0 },
  policy: (failures, maxRetries) => (failures > maxRetries ? undefined : failures * 1_000),
  outageMs: 0,
  postponedMs: undefined,
  isBreakerOpen: false,
  deadlineMs: Infinity,
};
const STEP = { subject: 'step' } as const;
const COMPENSATION = { subject: 'compensation' } as const;
const TRIAL = { isBreakerOpen: true };
const NO_RETRIES = { maxRetries: 0, handlerRetries: 0 };
const ONCE = { ...NO_RETRIES, maxCrashRedeliveries: 0 };

const ERROR: Cause = { kind: 'error' };
const TIMEOUT: Cause = { kind: 'timeout' };
const DOWN: Cause = { kind: 'databaseDown' };
const LOST: Cause = { kind: 'lostConnection' };
const CHANGED: Cause = { kind: 'changedSteps' };
const NO_KEY: Cause = { kind: 'missingKey' };
const retryAfter = (retryAfterMs?: number): Cause => ({ kind: 'retryAfter', outage: { retryAfterMs } });
const nth = (count: number, kind: 'unconfirmed' | 'conflict' | 'locked'): Cause => ({ kind, count });

/** A pair is the range of a delay with jitter. */
type Delay = number | [min: number, max: number] | undefined;
type Expected = [delay: Delay, usesRetry: boolean, reason: Verdict['reason']];
const free = (delay: Delay, reason: Verdict['reason']): Expected => [delay, false, reason];
const RETRIED: Expected = [2_000, true, 'policy'];
const FAILED: Expected = [undefined, true, 'policy'];

// prettier-ignore
it.each<[string, Cause, Partial<Facts>, Expected]>([
  ['an error uses a retry', ERROR, {}, RETRIED],
  ['a timeout uses a retry', TIMEOUT, {}, RETRIED],
  ['an error of a step uses a retry', ERROR, STEP, RETRIED],
  ['an error after the last retry fails', ERROR, { failures: 3 }, FAILED],
  ['a permanent cause fails although retries are left', { kind: 'permanent' }, TRIAL, [undefined, true, 'permanent']],
  ['changed steps hold a job for a minute, even if it may run once', CHANGED, ONCE, free(60_000, 'changedSteps')],
  ['the third hold lasts four minutes', CHANGED, { outageMs: 180_000 }, free(240_000, 'changedSteps')],
  ['a hold lasts at most an hour', CHANGED, { outageMs: DAY_MS / 2 }, free(3_600_000, 'changedSteps')],
  ['the last hold ends with the day', CHANGED, { outageMs: DAY_MS - 5 }, free(5, 'changedSteps')],
  ['changed steps fail after a day although retries are left', CHANGED, { ...TRIAL, outageMs: DAY_MS }, [undefined, true, 'changedSteps']],
  ['a retry before the deadline is made', ERROR, { deadlineMs: 2_001 }, RETRIED],
  ['a retry at the deadline is not made', ERROR, { deadlineMs: 2_000 }, [undefined, true, 'deadline']],

  ['retryAfter waits as long as it says', retryAfter(9_000), NO_RETRIES, free(9_000, 'retryAfter')],
  ['retryAfter without a time waits for the backoff', retryAfter(), {}, free(700, 'retryAfter')],
  ['retryAfter ignores the deadline', retryAfter(9_000), { deadlineMs: 1 }, free(9_000, 'retryAfter')],
  ['retryAfter in a trial keeps its own time', retryAfter(9_000), TRIAL, free(9_000, 'retryAfter')],
  ['retryAfter uses a retry after a day', retryAfter(9_000), { outageMs: DAY_MS }, RETRIED],
  ['retryAfter repeats a job that may otherwise run only once', retryAfter(9_000), ONCE, free(9_000, 'retryAfter')],

  ['a failed trial waits as for a first retry', ERROR, { ...TRIAL, failures: 3 }, free(1_000, 'breaker')],
  ['a trial that times out is a failed trial', TIMEOUT, TRIAL, free(1_000, 'breaker')],
  ['a failed trial uses a retry after a day', ERROR, { ...TRIAL, outageMs: DAY_MS }, RETRIED],
  ['a failed trial without retries fails', ERROR, { ...TRIAL, ...NO_RETRIES }, FAILED],
  ['a step without retries fails in a trial', ERROR, { ...TRIAL, ...NO_RETRIES, ...STEP }, FAILED],
  ['a compensation without retries waits for the breaker', ERROR, { ...TRIAL, ...NO_RETRIES, ...COMPENSATION }, free(1_000, 'breaker')],

  ['a database that is down postpones for 5 s', DOWN, NO_RETRIES, free(5_000, 'databaseDown')],
  ['a longer outage postpones for half its length', DOWN, { postponedMs: 40_000 }, free(20_000, 'databaseDown')],
  ['an outage postpones for at most a minute', DOWN, { postponedMs: DAY_MS - 1 }, free(60_000, 'databaseDown')],
  ['an outage uses a retry after a day', DOWN, { postponedMs: DAY_MS }, RETRIED],
  ['a step leaves a long outage to its job', DOWN, { ...STEP, postponedMs: DAY_MS }, free(60_000, 'databaseDown')],
  ['a lost connection postpones', LOST, NO_RETRIES, free(5_000, 'lostConnection')],
  ['a lost connection postpones a step', LOST, { ...STEP, ...NO_RETRIES }, free(5_000, 'lostConnection')],
  ['a second lost connection in a row uses a retry', LOST, { postponedMs: 0 }, RETRIED],
  ['a missing key postpones without a time limit', NO_KEY, { postponedMs: 9 * DAY_MS }, free(60_000, 'missingKey')],
  ['an unconfirmed claim runs again at once', nth(1, 'unconfirmed'), {}, free(0, 'unconfirmed')],
  ['a third unconfirmed claim waits', nth(3, 'unconfirmed'), {}, free(1_000, 'unconfirmed')],
  ['unconfirmed claims use a retry after a day', nth(3, 'unconfirmed'), { postponedMs: DAY_MS }, RETRIED],
  ["a job's third conflict runs again at once", nth(3, 'conflict'), {}, free(0, 'conflict')],
  ["a job's fourth conflict uses a retry", nth(4, 'conflict'), {}, RETRIED],
  ["a step's eighth conflict waits briefly", nth(8, 'conflict'), STEP, free([400, 800], 'conflict')],
  ["a step's ninth conflict uses a retry", nth(9, 'conflict'), STEP, RETRIED],
  ['locked data is tried 240 times', nth(240, 'locked'), {}, free([200, 1_000], 'locked')],
  ['data that stays locked uses a retry', nth(241, 'locked'), {}, RETRIED],

  ['a job that may run once fails if the database is down', DOWN, ONCE, FAILED],
  ['a job that may run once fails after a lost connection', LOST, ONCE, FAILED],
  ['a job that may run once fails after a missing key', NO_KEY, ONCE, FAILED],
  ['a job that may run once fails after an unconfirmed write', nth(1, 'unconfirmed'), ONCE, FAILED],
  ['a job that may run once fails after a conflict', nth(1, 'conflict'), ONCE, FAILED],
  ['a job that may run once is postponed before its handler starts', DOWN, { ...ONCE, handlerRetries: undefined }, free(5_000, 'databaseDown')],
  ['work that has had its only run fails even if the policy would retry it', ERROR, { hasHadOnlyRun: true }, [undefined, true, 'permanent']],
  ['work that has had its only run is not postponed', LOST, { hasHadOnlyRun: true }, [undefined, true, 'permanent']],
  ['a job with retries is postponed without redeliveries', LOST, { maxCrashRedeliveries: 0 }, free(5_000, 'lostConnection')],
  ['a step that may run once fails in a job with retries', LOST, { ...ONCE, ...STEP, handlerRetries: 3 }, FAILED],
  ['a compensation that may run once fails', LOST, { ...ONCE, ...COMPENSATION, handlerRetries: undefined }, FAILED],
  ['a step uses its retry instead of repeating a handler that may run once', LOST, { ...ONCE, ...STEP, maxRetries: 3 }, RETRIED],
  ['a conflict repeats only the step of a handler that may run once', nth(1, 'conflict'), { ...ONCE, ...STEP, maxRetries: 3 }, free([2, 5], 'conflict')],
])('%s', (_, cause, facts, [delay, usesRetry, reason]) => {
  const verdict = verdictOn(cause, { ...USUAL, ...facts });
  expect(verdict).toMatchObject({ usesRetry, reason });
  const [min = Infinity, max = Infinity] = Array.isArray(delay) ? delay : [delay, delay];
  expect(verdict.delayMs ?? Infinity).toBeGreaterThanOrEqual(min);
  expect(verdict.delayMs ?? Infinity).toBeLessThanOrEqual(max);
});

it.each<[Cause, Partial<Facts>, boolean]>([
  [retryAfter(1), { outageMs: DAY_MS }, true],
  [DOWN, { postponedMs: DAY_MS }, true],
  [ERROR, { ...TRIAL, outageMs: DAY_MS }, true],
  [LOST, { postponedMs: 0 }, false],
  [ERROR, {}, false],
])('after %j with %j has used a retry, the outage goes on: %j', (cause, facts, isOutage) => {
  expect(verdictOn(cause, { ...USUAL, ...facts })).toMatchObject({ usesRetry: true, isOutage });
});
