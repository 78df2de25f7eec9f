/**
 * Defines the bounds of a job's settings, and the rules that validate them. Definitions, enqueue options, schedules and
 * filters all use these rules, so that they accept the same values.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { accept, type Input, type InputRefusal } from '../../support/input/reader.js';
import { earlyDateProblem } from '../../support/input/timestamps.js';
import { MAX_DURATION_MS } from '../../support/input/values.js';
import { wallClockMs } from '../../support/timing/clock.js';
import { readBackoff } from '../definition/backoff.js';
import type { PlainAttributes } from '../definition/job-attributes.js';
import { JOB_PRIORITIES } from '../definition/priority.js';
import { SUPERSEDED_MARK, withoutSupersededMark } from './superseded-keys.js';
import { SCOPE_PREFIX, unscoped } from './tenants.js';

/**
 * The maximum sizes of a job's strings and numbers. A larger value is probably a mistake, and a longer string might not
 * fit in an index row.
 */
export const JOB_LIMITS = Object.freeze({
  nameLength: 200,
  laneLength: 100,
  keyLength: 200,
  tags: 20,
  tagLength: 100,
  metadataBytes: 16_000,
  progressBytes: 16_000,
  /** This is more retries than any job needs, and the failure count still fits in an integer column. */
  maxRetries: 1_000_000,
  version: 2_147_483_647,
});

/** The hidden limit of a debounced definition has the name of the job, followed by this suffix. */
export const DEBOUNCE_SUFFIX = '#debounce';

/**
 * A reserved job needs a permit of the limit with this name, whose key is a feature. The limit has no numbers, and only
 * nodes that know the feature get the permit. The name is also the lane of the wakeup that announces reserved jobs.
 */
export const FEATURE_LIMIT = '#feature';

const readUnscopedKey = accept.textWithoutPrefix(
  JOB_LIMITS.keyLength,
  SCOPE_PREFIX,
  'marks the keys of tenants',
);

/** The validation rules for the settings that definitions, enqueue options, schedules and filters share. */
export const JOB_RULES = {
  /** Any lane that may exist. The lane of a new job is read with `readNewLane`. */
  lane: accept.text(JOB_LIMITS.laneLength),
  priority: accept.oneOf(JOB_PRIORITIES),
  maxRetries: accept.integer(0, JOB_LIMITS.maxRetries),
  backoff: readBackoff,
  timeout: accept.positiveDuration,
  expiresIn: accept.positiveDuration,
  key: readKey,
  tag: accept.text(JOB_LIMITS.tagLength),
  tags: readTags,
  runAt: (input: Input): Date => requireMeantDate(input, readStorableDate(input)),
} satisfies Record<keyof PlainAttributes, unknown> & Record<string, unknown>;

/** Returns a stored business key or idempotency key as the app gave it. */
export function bareKey<Key extends string | null | undefined>(stored: Key): Key {
  return withoutSupersededMark(stored?.startsWith(SCOPE_PREFIX) ? (unscoped(stored).key as Key) : stored);
}

function readKey(input: Input): string {
  const key = readUnscopedKey(input);
  return key.includes(SUPERSEDED_MARK)
    ? input.refuse(
        'cannot contain the text that marks the keys of superseded jobs. Remove the characters U+001E.',
      )
    : key;
}

function readTags(input: Input): readonly string[] {
  const { value } = input;
  if (!Array.isArray(value) || value.length > JOB_LIMITS.tags) {
    input.refuse(
      `an array of at most ${JOB_LIMITS.tags} strings, each 1 to ${JOB_LIMITS.tagLength} characters long`,
    );
  }
  // Unlike `map`, `Array.from` also visits the holes of a sparse array, so they are rejected.
  return [...new Set(Array.from(value, (tag, index) => JOB_RULES.tag(input.item(index, tag ?? null))))];
}

/**
 * Checks only that the date is in a range that can be stored. The database's clock, not `Date.now()`, decides when the
 * job is due.
 */
export function readStorableDate(input: Input): Date {
  const allowed = 'a valid Date between 1970 and 100 years from now';
  return accept.dateUntil(wallClockMs() + MAX_DURATION_MS, allowed)(input);
}

/** Rejects a Date that was made from seconds or from a duration. */
export function requireMeantDate(input: Input, date: Date): Date {
  const problem = earlyDateProblem(date, wallClockMs());
  return problem === undefined ? date : input.refuse(problem);
}

export function enqueueRefusal(jobName: string): InputRefusal {
  return (...fault) => ratchetError('INVALID_ENQUEUE_OPTION', jobName, ...fault);
}

/** Completes the error for a `maxRetries` above 0 on a job or a step with `atMostOnce`. */
export const NO_RETRIES_AT_MOST_ONCE =
  'cannot be combined with atMostOnce, because a retry would start the work a second time. Remove one of the two options.';
