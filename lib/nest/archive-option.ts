/**
 * Declares and reads the option `retention.archive`, for options.ts and resolve-options.ts. The worker knows only the
 * stores' form of a job, so the function that this file returns converts each job to its public form.
 */
import { type JobInfo, jobInfo } from '../client/job-info.js';
import type { TerminalJobStatus } from '../jobs/job-status.js';
import { LazyValueError, runLazy } from '../jobs/lazy-values.js';
import { DEFAULTS } from '../settings/defaults.js';
import { PROGRAM } from '../store/findings/fixes.js';
import type { OptionSection } from '../support/input/option-section.js';
import type { WriteArchive } from '../worker/maintenance/archiver.js';

/** A job that has ended, as the option `retention.archive` gets it. Its values are decrypted, and not redacted. */
export interface ArchivedJob extends Omit<JobInfo, 'unreadable' | 'waitingFor'> {
  readonly status: TerminalJobStatus;
  readonly endedAt: Date;
}

/**
 * Stores a page of up to 500 expired jobs. Retention deletes the jobs only after the returned promise has resolved, or
 * the returned Observable has completed. A job can arrive more than once, so write by its id. `signal` aborts when the
 * call times out or the node stops.
 */
export type ArchiveJobs = (jobs: ArchivedJob[], context: { readonly signal: AbortSignal }) => unknown;

export interface ArchiveSettings {
  readonly write: WriteArchive;
  readonly timeoutMs: number;
}

export function readArchive(retention: OptionSection): ArchiveSettings | undefined {
  const given = retention.peek('archive');
  const timeoutMs = retention.duration('archiveTimeout', DEFAULTS.retention.archiveTimeout, '100ms', '1h');
  if (given === undefined) return undefined;
  if (typeof given !== 'function') {
    const isOff = given === false || given === null;
    const advice = isOff
      ? `. To turn archiving off, leave the option out and run "${PROGRAM} stop-archiving"`
      : '';
    // The value is not shown, because it may be the URL of a bucket or a database, with a password.
    retention.refuse('archive', `must be a function, such as async (jobs) => { … }${advice}.`);
    return undefined;
  }
  // Calling a generator function runs none of its code, so every job would count as archived.
  if (Object.prototype.toString.call(given).includes('Generator'))
    retention.refuse('archive', 'must be a plain or async function, but it is a generator function.');
  const archive = given as ArchiveJobs;
  const write: WriteArchive = (views, context) =>
    awaitWork(archive(views.map(jobInfo) as ArchivedJob[], context), context);
  return { write, timeoutMs };
}

const SUBJECT = 'The function retention.archive';
/** The warnings of `runLazy` are about handlers. Here, `archiveTimeout` reports an Observable that stays open. */
const NO_WARNINGS = { warn: (): void => undefined };

/**
 * Resolves when the work that the app's function has returned is done, and rejects if that work has failed or cannot
 * be started. Retention deletes the jobs afterwards, so a value such as an unsubscribed Observable must not pass.
 */
async function awaitWork(returned: unknown, abortedBy: { readonly signal: AbortSignal }): Promise<void> {
  const source = { subject: SUBJECT, log: NO_WARNINGS, abortedBy };
  const value = await runLazy(returned, source);
  // `jobs.map(save)` returns an array of promises.
  const results = Array.isArray(value)
    ? await Promise.all(value.map(async (item) => await runLazy(item, source)))
    : [value];
  for (const result of results) {
    if (typeof result === 'function')
      throw new LazyValueError(
        SUBJECT,
        'a function, which Ratchet does not call. Call that function yourself.',
      );
    // `fetch` resolves even if the server has refused the request.
    if (Object.prototype.toString.call(result) === '[object Response]' && !(result as Response).ok)
      throw new Error(`${SUBJECT} returned a response with the HTTP status ${(result as Response).status}.`);
  }
}
