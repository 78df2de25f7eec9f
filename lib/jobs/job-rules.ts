/** What the settings of a job may be: their bounds, and the reader's rules for them. */
import { accept, type Input } from '../support/input/reader.js';
import { MAX_DURATION_MS } from '../support/input/values.js';
import { readBackoff } from './backoff.js';
import { JOB_PRIORITIES } from './priority.js';

/** Bounds of the texts and numbers that a job carries. Beyond them is a mistake, and an index row has room for no more. */
export const JOB_LIMITS = Object.freeze({
  nameLength: 200,
  laneLength: 100,
  keyLength: 200,
  tags: 20,
  tagLength: 100,
  metadataBytes: 16_000,
  progressBytes: 16_000,
  /** More failures than a row's integer can count usefully. */
  maxRetries: 1_000_000,
  version: 2_147_483_647,
});

/** The settings that definitions, enqueues, schedules and filters have in common. */
export const JOB_RULES = {
  lane: accept.text(JOB_LIMITS.laneLength),
  priority: accept.oneOf(JOB_PRIORITIES),
  maxRetries: accept.integer(0, JOB_LIMITS.maxRetries),
  backoff: readBackoff,
  timeout: accept.positiveDuration,
  key: accept.text(JOB_LIMITS.keyLength),
  tag: accept.text(JOB_LIMITS.tagLength),
  tags: readTags,
  runAt: readRunAt,
};

function readTags(input: Input): readonly string[] {
  const { value } = input;
  if (!Array.isArray(value) || value.length > JOB_LIMITS.tags) {
    input.refuse(`at most ${JOB_LIMITS.tags} texts of 1 to ${JOB_LIMITS.tagLength} characters`);
  }
  // By `from`, which also visits holes.
  return [...new Set(Array.from(value, (tag, index) => JOB_RULES.tag(input.item(index, tag ?? null))))];
}

/** The database's clock says when a job is due; this is only about what it can store. */
function readRunAt(input: Input): Date {
  return accept.dateUntil(Date.now() + MAX_DURATION_MS, 'a valid Date, from 1970 to 100 years ahead')(input);
}
