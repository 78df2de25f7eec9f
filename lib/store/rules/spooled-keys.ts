/**
 * Decides which spooled jobs are duplicates by their idempotency keys. The stores call this file in `restore`. A key
 * counts from the `enqueue` call, so the decision is the one that the database would have made during the outage.
 *
 * A key's own row holds only its latest period, and is deleted when that period has ended. So each restored job also
 * leaves a note of its period, which is a further key that lasts as long as a receipt.
 */
import { createHash } from 'node:crypto';
import type { Inserted } from '../jobs/new-job.js';
import { RECEIPT_MS, RECEIPT_PREFIX, type SpooledJob } from '../jobs/spooled-job.js';
import {
  findOwner,
  isHeldByItsJob,
  isHeldInScope,
  isKeyHeld,
  keyErrorOf,
  type KeyRow,
  type KeyOwner,
  type KnownTenants,
  repeatOf,
  seenBy,
  twinKeyOf,
} from './keys.js';
import { tenantInText } from '../../jobs/values/job-extras.js';

export interface KeyPlan {
  /**
   * The results of the jobs whose key was taken at the time of the call, by id. These jobs skip the usual insert.
   * If any result is `unread`, all jobs are listed without an id, and the store must write nothing.
   */
  readonly decided: ReadonlyMap<string, Inserted>;
  /** The jobs that the store must put into the dead letter, because their key was taken under another name or by another tenant. */
  readonly failed: readonly { readonly job: SpooledJob; readonly error: string }[];
  /** The keys that the store must free before the insert, because their owners belong to other periods. */
  readonly freed: readonly string[];
  /** The rows that the store must write after the insert. */
  readonly written: ReadonlyMap<string, KeyRow>;
}

const TENANT_MISSING: Inserted = { outcome: 'held', running: false, tenantFault: 'missing' };

type Key = NonNullable<SpooledJob['idempotencyKey']>;

/** Returns the notes and twin keys that `planKeys` needs besides the rows of the jobs' own keys. */
export function notesToRead(jobs: readonly SpooledJob[]): string[] {
  return jobs.flatMap((job) => {
    const { idempotencyKey: key } = job;
    if (!key) return [];
    const twin = twinKeyOf(key.key, tenantInText(job.metadata));
    return [...notesOf(job, key), ...(twin ? [twin, ...notesOf(job, { ...key, key: twin })] : [])];
  });
}

/** @param rowOf - Returns the row of a key or a note, even if that row has expired. */
export function planKeys(
  jobs: readonly SpooledJob[],
  rowOf: (key: string) => KeyRow | undefined,
  nowMs: number,
  known: KnownTenants = {},
): KeyPlan {
  const decided = new Map<string, Inserted>();
  const unread = new Map<string, Inserted>();
  const failed: KeyPlan['failed'][number][] = [];
  const written = new Map<string, KeyRow>();
  const freed: string[] = [];
  const ownerByKey = new Map<string, KeyOwner>();
  for (const job of jobs) {
    const { id, name, idempotencyKey: key } = job;
    if (!key) continue;
    const calledAtMs = job.acceptedAt.getTime();
    const row = rowOf(key.key);
    const tenant = tenantInText(job.metadata);
    const owner = findOwner(
      { name, tenant },
      key.key,
      (form) =>
        ownerByKey.get(form) ?? seenBy(job, ownerAt(job, { ...key, key: form }, rowOf, nowMs, known), known),
    );
    const result = owner && repeatOf(job, owner);
    if (result?.outcome === 'held' && result.unread) unread.set(id, result);
    if (result?.outcome === 'existing') {
      decided.set(id, result);
      continue;
    }
    const isAmbiguous = isHeldInScope(job, key.key, known, (form) => {
      const scoped = rowOf(form);
      return scoped && isKeyHeld(scoped, nowMs, known, job) ? scoped : undefined;
    });
    // This is the error that the call would have thrown if the database had been available.
    const error = keyErrorOf(job, isAmbiguous || job.lacksTenant ? TENANT_MISSING : result)?.toString();
    const note = { id, name, tenant, expiresAtMs: calledAtMs + RECEIPT_MS };
    ownerByKey.set(key.key, note);
    written.set(noteAt(error ? failedKey(key, job) : key, calledAtMs), note);
    if (error) {
      failed.push({ job, error });
      decided.set(id, { outcome: 'created', id, error });
      continue;
    }
    const expiresAtMs = calledAtMs + key.expiresInMs;
    freed.push(key.key);
    written.set(
      key.key,
      row && row.expiresAtMs > expiresAtMs
        ? row
        : { ...note, expiresAtMs, lastsWhileLive: key.lastsWhileLive === true },
    );
  }
  if (unread.size === 0) return { decided, failed, freed, written };
  const rejected = new Map(jobs.map(({ id }) => [id, unread.get(id) ?? ({ outcome: 'left_out' } as const)]));
  return { decided: rejected, failed: [], freed: [], written: new Map() };
}

/** Returns a job whose period overlaps the period of the call. Entries can be moved in any order, so that job may be a later one. */
function ownerAt(
  job: SpooledJob,
  key: Key,
  rowOf: (key: string) => KeyRow | undefined,
  nowMs: number,
  known: KnownTenants,
): KeyOwner | undefined {
  const { id, name, acceptedAt } = job;
  const calledAtMs = acceptedAt.getTime();
  const owners = notesOf(job, key)
    .flatMap((note) => rowOf(note) ?? [])
    .filter((note) => Math.abs(note.expiresAtMs - RECEIPT_MS - calledAtMs) < key.expiresInMs);
  const row = rowOf(key.key);
  if (row) {
    const takenAtMs = row.expiresAtMs - key.expiresInMs;
    // A time in the future shows that the key was taken with a longer `expiresIn`, at an unknown time.
    const overlaps = takenAtMs > nowMs || Math.abs(takenAtMs - calledAtMs) < key.expiresInMs;
    const isOutlasted = row.expiresAtMs <= calledAtMs && isHeldByItsJob(row, calledAtMs, known, job);
    if (row.id === id || overlaps || isOutlasted) owners.unshift(row);
  }
  return owners.find((owner) => (owner.name ?? name) === name && 'id' in repeatOf(job, owner)) ?? owners[0];
}

/** A dead-lettered job leaves a note for its own name and tenant, so that repeats of its call do not give more jobs to redrive. */
function failedKey({ key, expiresInMs }: Key, { name, metadata }: SpooledJob): Key {
  return { key: [name, key, tenantInText(metadata) ?? []].flat().join('\0'), expiresInMs };
}

function notesOf(job: SpooledJob, key: Key): string[] {
  const timesMs = [-1, 0, 1].map((periods) => job.acceptedAt.getTime() + periods * key.expiresInMs);
  return [key, failedKey(key, job)].flatMap((each) => timesMs.map((atMs) => noteAt(each, atMs)));
}

/** Two calls within one multiple of `expiresIn` are always duplicates, so one note for each multiple is enough. */
function noteAt({ key, expiresInMs }: Key, atMs: number): string {
  const hash = createHash('sha256').update(`${expiresInMs} ${key}`).digest('base64url');
  return `${RECEIPT_PREFIX}key:${hash}:${Math.floor(atMs / expiresInMs)}`;
}
