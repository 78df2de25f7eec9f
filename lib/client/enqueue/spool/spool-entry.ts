/**
 * Converts the jobs of enqueue calls to an entry of the spool, and back. Entries outlive a deploy, so a change that the
 * last release cannot read needs a new format. No error shows the content of an entry.
 */
import { createHash } from 'node:crypto';
import { types } from 'node:util';
import { deflateSync, inflateSync } from 'node:zlib';
import type { EntryCipher, EntryKey } from '../../../encryption/entry-cipher.js';
import { ratchetError, type RatchetErrorOf } from '../../../errors/catalogue.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import type { SpooledJob } from '../../../store/jobs/spooled-job.js';
import { fieldsOf, isPlainObject } from '../../../support/input/reader.js';
import { isUuid } from '../../../support/input/values.js';
import { realTime } from '../../../support/timing/clock.js';
import type { ProcessOrigin } from './process-origin.js';

const PLAIN_FORMAT = 1;
/** The content is compressed and in base64. A release before this format asks for the entry to be delivered again. */
const PACKED_FORMAT = 1.1;
/** The plain format escapes each payload twice, so an entry can be several times as large. NATS accepts 1 MiB by default. */
const MAX_PLAIN_BYTES = 1_000_000;

export interface EntryContent {
  /** The instance that the jobs belong to. Receipts hold only within one database. */
  readonly instance: string;
  readonly jobs: readonly (NewJob & Pick<SpooledJob, 'call'>)[];
  /** Converts the jobs' `calledAtMs` to the database's clock. */
  readonly origin: ProcessOrigin;
  /** True if an insert of the jobs may have committed without a reply. */
  readonly isInDoubt: boolean;
  /** The last job with the same name that the same process has spooled before this entry. */
  readonly previousId?: string | undefined;
}

type StoredJob = Omit<NewJob, 'runAt'> & { readonly runAtMs?: number };

export async function writeEntry({ jobs, ...content }: EntryContent, cipher: EntryCipher): Promise<string> {
  const local = { isBuffered: undefined, mayBeSpooled: undefined, keyWaitedMs: undefined, runAt: undefined };
  const text = JSON.stringify({
    ...content,
    jobs: jobs.map((job) => {
      const { calledAtMs = realTime.monotonicMs(), runAt } = job;
      return { ...job, ...local, calledAtMs, runAtMs: runAt?.getTime() };
    }),
  });
  const isPlain = jobs.every((job) => job.isPlain);
  const wrap = async (format: number, inner: string): Promise<string> => {
    const { key, body } = isPlain ? { key: undefined, body: inner } : await cipher.encrypt(inner);
    return JSON.stringify({ ratchetSpool: format, key, checksum: checksumOf(body), body });
  };
  const plain = await wrap(PLAIN_FORMAT, text);
  const bytes = Buffer.byteLength(plain);
  if (bytes <= MAX_PLAIN_BYTES) return plain;
  const packed = await wrap(PACKED_FORMAT, deflateSync(text, { level: 1 }).toString('base64'));
  return packed.length < bytes ? packed : plain;
}

export async function readEntry(entry: unknown, cipher: EntryCipher): Promise<EntryContent> {
  if (typeof entry !== 'string' && !types.isUint8Array(entry))
    throw invalid(`It must be a string or bytes, but its type is ${entry === null ? 'null' : typeof entry}.`);
  const outer = parse(typeof entry === 'string' ? entry : Buffer.from(entry).toString());
  const { ratchetSpool: format, key, checksum, body } = fieldsOf(outer);
  if (typeof format === 'number' && format > PACKED_FORMAT) {
    const problem = `The entry has the format ${format}, but this release reads only formats up to ${PACKED_FORMAT}.`;
    throw ratchetError('SPOOL_ENTRY_TOO_NEW', `${problem} Keep the entry, and upgrade nestjs-ratchet.`);
  }
  if ((format !== PLAIN_FORMAT && format !== PACKED_FORMAT) || typeof body !== 'string')
    throw invalid('It was not written by Ratchet.');
  if (checksum !== checksumOf(body) || !(key === undefined || isKey(key))) throw invalid('It was changed.');
  const text = key ? await cipher.decrypt(key, body) : body;
  if (text === undefined) throw invalid('It cannot be decrypted, because it was changed.');
  const content = parse(format === PACKED_FORMAT ? unpack(text) : text);
  const { instance, jobs, origin, isInDoubt, previousId } = fieldsOf(content);
  if (
    !Array.isArray(jobs) ||
    jobs.length === 0 ||
    !jobs.every(isJob) ||
    !isOrigin(origin) ||
    typeof instance !== 'string'
  )
    throw invalid('It holds no valid jobs.');
  return {
    jobs: jobs.map(({ runAtMs, ...job }) =>
      runAtMs === undefined ? job : { ...job, runAt: new Date(runAtMs) },
    ),
    instance,
    origin,
    isInDoubt: isInDoubt === true,
    previousId: isUuid(previousId) ? previousId : undefined,
  };
}

/** Dates the jobs of an entry on the database's clock. An explicit `runAt` stays as it is. */
export function datedJobs(jobs: EntryContent['jobs'], { earliestMs, latestMs }: ProcessOrigin): SpooledJob[] {
  return jobs.map(({ calledAtMs = 0, ...job }) => {
    const acceptedAt = new Date(Math.floor(earliestMs + calledAtMs));
    const dueAt = job.delayMs > 0 ? new Date(Math.ceil(latestMs + calledAtMs + job.delayMs)) : acceptedAt;
    return { ...job, acceptedAt, runAt: job.runAt ?? dueAt };
  });
}

function isOrigin(origin: unknown): origin is ProcessOrigin {
  return (
    isPlainObject(origin) && Number.isFinite(origin['earliestMs']) && Number.isFinite(origin['latestMs'])
  );
}

function isKey(key: unknown): key is EntryKey {
  return isPlainObject(key) && typeof key['id'] === 'string' && typeof key['wrapped'] === 'string';
}

function isJob(job: unknown): job is StoredJob {
  return (
    isPlainObject(job) &&
    isUuid(job['id']) &&
    Array.isArray(job['tags']) &&
    ['name', 'lane', 'payload'].every((field) => typeof job[field] === 'string') &&
    ['version', 'priority', 'delayMs', 'calledAtMs'].every((field) => Number.isFinite(job[field]))
  );
}

function checksumOf(body: string): string {
  return createHash('sha256').update(body).digest('base64url');
}

function unpack(text: string): string {
  try {
    return inflateSync(Buffer.from(text, 'base64')).toString();
  } catch {
    throw invalid('It was changed.');
  }
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw invalid('It is not JSON.');
  }
}

function invalid(problem: string): RatchetErrorOf<'SPOOL_ENTRY_INVALID'> {
  const fix = 'Pass restore() exactly what spool.put received.';
  return ratchetError('SPOOL_ENTRY_INVALID', `The entry cannot be restored. ${problem} ${fix}`);
}
