/**
 * Describes a job's stream for the command line and the dashboard. Called by `Operator`. The cost must not grow with the number of
 * values, so only the last entries are read. Tokens are joined before the `redact` hook sees them, and are shortened afterwards,
 * because the hook would not recognize a part of a secret.
 */
import { isDeepStrictEqual } from 'node:util';
import type { JobInfo } from '../../client/job-info.js';
import { attemptsIn, runsIn } from '../../store/streams/entries.js';
import type { ReadEntry, StreamStore } from '../../store/streams/stream-store.js';
import { isPlainObject } from '../../support/input/reader.js';
import type { Redaction } from './redaction.js';

export interface StreamTail {
  /** The number of values that have not been dropped, and their size as JSON. */
  readonly values: number;
  readonly bytes: number;
  /** True if both numbers can be too low, because a running attempt records them only at its end. */
  readonly isMinimum: boolean;
  readonly droppedAttempts: number;
  /** The end of the last attempts that count, oldest first. A value that is not a string is a line of JSON. */
  readonly texts: readonly { readonly step?: string | undefined; readonly text: string }[];
  /** True if earlier values are left out. */
  readonly isCut: boolean;
}

const READ = { entries: 5_000, bytes: 500_000 };
const SHOWN = { attempts: 10, length: 4_000 };
/** A text whose start was not read can begin inside a secret, so this many characters are left out. A private key is shorter. */
const UNSAFE_START = 4_000;
/** Model SDKs put each token into an object, under one of these keys. */
const TOKEN_KEYS = ['text', 'delta'];
/** The password of a URL is only recognized once the `@` has been emitted. */
const OPEN_PASSWORD = /(:\/\/[^\s/@:]{0,200}:)[^\s/@]{1,200}$/;

/** Returns undefined if the job has emitted nothing. */
export async function streamTailOf(
  store: Pick<StreamStore, 'outlines' | 'read'>,
  job: JobInfo,
  redaction: Redaction,
): Promise<StreamTail | undefined> {
  const [outline] = await store.outlines([job.id], 'app');
  if (!outline?.lastNo) return undefined;
  const entries = await lastEntries(store, job.id, outline.lastNo);
  const attempts = attemptsIn(outline.changes);
  const unreadChanges = outline.changes.length - entries.filter(({ changes }) => changes).length;
  const begunEarlier = attemptsIn(outline.changes.slice(0, unreadChanges));
  const unreadable = entries.find((entry) => entry.unreadable);
  const runs = Map.groupBy(unreadable ? [] : entries.flatMap(runsIn), ([no]) => no);
  const kept = [...attempts.values()]
    .filter(({ isDropped }) => !isDropped)
    .map((attempt) => ({ ...attempt, read: runs.get(attempt.no)?.flatMap((run) => run.slice(1)) ?? [] }));
  const tail = { values: 0, bytes: 0, isCut: false };
  for (const { count, bytes, read } of kept) {
    tail.values += Math.max(count, read.length);
    // The brackets and commas of the list are not part of the values.
    tail.bytes += count < read.length ? Buffer.byteLength(JSON.stringify(read)) - read.length - 1 : bytes;
  }
  const shown = kept.filter(({ read }) => read.length > 0).slice(-SHOWN.attempts);
  // A step's values are its result in parts, so a hook that hides results hides them too.
  const redact = (result: unknown): string => {
    const value = redaction.of({ result }, job.name).result;
    return typeof value === 'string' ? value : JSON.stringify(value);
  };
  const texts = shown.map(({ no, step, read }) => {
    const values = joined(read);
    let text = '';
    while (values.length > 0 && text.length <= SHOWN.length + UNSAFE_START)
      text = redact(values.pop()) + (text && `\n${text}`);
    const from = Math.max(text.length - SHOWN.length, begunEarlier.has(no) ? UNSAFE_START : 0);
    tail.isCut ||= from > 0;
    if (from > 0) text = `…${(text.slice(from) || redact('')).toWellFormed()}`;
    return { step, text: job.status === 'succeeded' ? text : text.replace(OPEN_PASSWORD, '$1…') };
  });
  return {
    ...tail,
    isMinimum: !job.endedAt && (unreadChanges > 0 || unreadable !== undefined),
    droppedAttempts: attempts.size - kept.length,
    texts: unreadable ? [{ text: unreadable.values }] : texts,
    isCut: !unreadable && (tail.isCut || shown.length < kept.length),
  };
}

/** A store cuts a large reply at its end. So this asks for fewer entries until the last one fits. */
async function lastEntries(
  store: Pick<StreamStore, 'read'>,
  jobId: string,
  lastNo: number,
): Promise<ReadEntry[]> {
  for (let count = Math.min(lastNo, READ.entries); ;) {
    const { entries, isCut } = await store.read([{ jobId, from: lastNo - count + 1, count }], READ.bytes);
    if (!isCut || count === 1 || entries.length === count)
      return entries.toSorted((one, other) => one.no - other.no);
    count = Math.max(1, Math.min(entries.length, count >> 1));
  }
}

/** Joins neighbouring strings, and neighbouring objects that differ only in their token. */
function joined(values: readonly unknown[]): unknown[] {
  const all: unknown[] = [];
  for (const value of values) {
    const both = join(all.at(-1), value);
    if (both === undefined) all.push(value);
    else all[all.length - 1] = both;
  }
  return all;
}

function join(one: unknown, other: unknown): unknown {
  if (typeof one === 'string' && typeof other === 'string') return one + other;
  if (!isPlainObject(one) || !isPlainObject(other)) return undefined;
  const key = TOKEN_KEYS.find((name) => typeof one[name] === 'string' && typeof other[name] === 'string');
  if (!key || !isDeepStrictEqual({ ...one, [key]: '' }, { ...other, [key]: '' })) return undefined;
  return { ...one, [key]: join(one[key], other[key]) };
}
