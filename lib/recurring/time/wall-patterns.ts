import { InvalidRecurrenceError } from '../../errors/recurring-errors.js';
import { jsonText } from '../../jobs/json-writer.js';
import { cronFields, readFields } from './cron-text.js';
import { WallPattern } from './wall-pattern.js';

/** Thousands of schedules share a few texts. */
const KEPT = 2_000;
const patterns = new Map<string, WallPattern>();

/**
 * The pattern of a cron text, one for all who have the same.
 *
 * @throws InvalidRecurrenceError - it is wrong, or can never occur.
 */
export function wallPattern(text: string, hashSeed: string, owner: string): WallPattern {
  const fields = cronFields(text, owner);
  const written = fields.join(' ');
  // Only an H depends on the seed; that of THU does not.
  const key = /(?<![A-Z])H/i.test(written) ? jsonText([written, hashSeed]) : written;
  const known = patterns.get(key);
  if (known) return known;
  const pattern = new WallPattern(readFields(text, fields, hashSeed, owner));
  if (pattern.from(0) === undefined) {
    throw new InvalidRecurrenceError(owner, text, 'never occurs: none of its months has that day');
  }
  if (patterns.size >= KEPT) patterns.clear();
  patterns.set(key, pattern);
  return pattern;
}
