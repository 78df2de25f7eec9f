/**
 * Computes the error group of a failed job for the memory store and the MongoDB store, and builds the summary of the dead
 * letter for all stores. Errors are grouped as in the PostgreSQL store, but the hash values differ.
 */
import { createHash } from 'node:crypto';
import { ERROR_GROUP, groupedPartsOf } from '../../jobs/rules/error-group.js';
import {
  type DeadLetterGroup,
  type DeadLetterMessage,
  type DeadLetterSummary,
  MAX_ERROR_GROUPS,
} from '../operations/statistics-store.js';

export const HEADLINE_LENGTH = 500;

/**
 * Returns the first line of an error, for display. When a long line is cut, its last word is removed completely, because
 * redaction would not recognize a secret that was cut in half.
 */
export function headlineOf(error = ''): string {
  const line = error.slice(0, HEADLINE_LENGTH).split('\n', 1).join();
  return line.length < HEADLINE_LENGTH ? line : line.replace(/(^| )[^ ]*$/, ' ...');
}

/** Returns a hash that is the same for similar errors of one job name. */
export function errorGroupOf(name: string, error: string | undefined): string {
  const { text, codes } = groupedPartsOf(error);
  return hashOf(name, text + codes);
}

/** Works like `errorGroupOf`, but ignores the codes. MongoDB stores this hash, so it must not change. */
export function textGroupOf(name: string, error: string | undefined): string {
  return hashOf(name, groupedPartsOf(error).text);
}

function hashOf(name: string, text: string): string {
  return createHash('sha256').update(`${name}\n${text}`).digest('hex').slice(0, ERROR_GROUP.hashLength);
}

/** Some failed jobs of one group with the same message. In a sample, `count` can be a fraction. */
export type Failures = Omit<DeadLetterGroup, 'messages'>;

export function summaryOf(failures: readonly Failures[], estimated: boolean): DeadLetterSummary {
  const groups = Array.from(Map.groupBy(failures, ({ errorGroup }) => errorGroup).values(), (parts) => {
    const group = parts.reduce((one, other) => ({
      ...merged(one, other),
      firstAt: one.firstAt < other.firstAt ? one.firstAt : other.firstAt,
      lastAt: one.lastAt > other.lastAt ? one.lastAt : other.lastAt,
    }));
    return { ...group, count: Math.round(group.count), messages: countMessages(parts) };
  }).sort(largestFirst);
  const total = groups.reduce((sum, { count }) => sum + count, 0);
  return { total, estimated, groups: groups.slice(0, MAX_ERROR_GROUPS) };
}

/** Adds up the counts of equal messages, and sorts the most frequent message first. */
export function countMessages(messages: readonly DeadLetterMessage[]): DeadLetterMessage[] {
  return Array.from(Map.groupBy(messages, ({ error }) => error).values(), (equal) => {
    const { error, count, exampleId } = equal.reduce(merged);
    return { error, count: Math.round(count), exampleId };
  }).sort(largestFirst);
}

/** The newer job becomes the example. */
function merged<T extends DeadLetterMessage>(one: T, other: T): T {
  return { ...(one.exampleId > other.exampleId ? one : other), count: one.count + other.count };
}

function largestFirst(one: DeadLetterMessage, other: DeadLetterMessage): number {
  return other.count - one.count || (one.exampleId < other.exampleId ? 1 : -1);
}
