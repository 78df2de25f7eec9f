/**
 * Decides which spooled jobs are duplicates by their idempotency keys. The stores call this file in `restore`. A key
 * counts from the `enqueue` call, so the decision is the one that the database would have made during the outage.
 *
 * A key's own row holds only its latest period, and is deleted when that period has ended. So each restored job also
 * leaves a note of its period, which is a further key that lasts as long as a receipt.
 */
import { createHash } from 'node:crypto';
import { RECEIPT_MS, RECEIPT_PREFIX, type SpooledJob } from '../jobs/spooled-job.js';

export interface KeyRow {
  readonly id: string;
  readonly expiresAtMs: number;
}

export interface KeyPlan {
  /** Maps the id of each duplicate to the job that owned its key at the time of the call. */
  readonly owners: ReadonlyMap<string, string>;
  /** The keys that the store must free before the insert, because their owners belong to other periods. */
  readonly freed: readonly string[];
  /** The rows that the store must write after the insert. */
  readonly written: ReadonlyMap<string, KeyRow>;
}

type Key = NonNullable<SpooledJob['idempotencyKey']>;

/** Returns the notes that `planKeys` needs besides the rows of the jobs' own keys. */
export function notesToRead(jobs: readonly SpooledJob[]): string[] {
  return jobs.flatMap(({ idempotencyKey: key, acceptedAt }) =>
    key ? notesAround(key, acceptedAt.getTime()) : [],
  );
}

/** @param rowOf - Returns the row of a key or a note, even if that row has expired. */
export function planKeys(
  jobs: readonly SpooledJob[],
  rowOf: (key: string) => KeyRow | undefined,
  nowMs: number,
): KeyPlan {
  const owners = new Map<string, string>();
  const written = new Map<string, KeyRow>();
  const freed: string[] = [];
  const ownerByKey = new Map<string, string>();
  for (const { id, idempotencyKey: key, acceptedAt } of jobs) {
    if (!key) continue;
    const calledAtMs = acceptedAt.getTime();
    const row = rowOf(key.key);
    const owner = ownerByKey.get(key.key) ?? ownerAt(calledAtMs, id, key, rowOf, nowMs);
    ownerByKey.set(key.key, owner ?? id);
    if (owner !== undefined) {
      owners.set(id, owner);
      continue;
    }
    const expiresAtMs = calledAtMs + key.expiresInMs;
    freed.push(key.key);
    written.set(key.key, row && row.expiresAtMs > expiresAtMs ? row : { id, expiresAtMs });
    written.set(noteAt(key, calledAtMs), { id, expiresAtMs: calledAtMs + RECEIPT_MS });
  }
  return { owners, freed, written };
}

/** Returns a job whose period overlaps the period of the call. Entries can be moved in any order, so that job may be a later one. */
function ownerAt(
  calledAtMs: number,
  id: string,
  key: Key,
  rowOf: (key: string) => KeyRow | undefined,
  nowMs: number,
): string | undefined {
  const row = rowOf(key.key);
  if (row) {
    const takenAtMs = row.expiresAtMs - key.expiresInMs;
    // A time in the future shows that the key was taken with a longer `expiresIn`, at an unknown time.
    if (row.id === id || takenAtMs > nowMs || Math.abs(takenAtMs - calledAtMs) < key.expiresInMs)
      return row.id;
  }
  return notesAround(key, calledAtMs)
    .map(rowOf)
    .find((note) => note && Math.abs(note.expiresAtMs - RECEIPT_MS - calledAtMs) < key.expiresInMs)?.id;
}

function notesAround(key: Key, atMs: number): string[] {
  return [-1, 0, 1].map((periods) => noteAt(key, atMs + periods * key.expiresInMs));
}

/** Two calls within one multiple of `expiresIn` are always duplicates, so one note for each multiple is enough. */
function noteAt({ key, expiresInMs }: Key, atMs: number): string {
  const hash = createHash('sha256').update(`${expiresInMs} ${key}`).digest('base64url');
  return `${RECEIPT_PREFIX}key:${hash}:${Math.floor(atMs / expiresInMs)}`;
}
