/**
 * Declares and reads the option `retention.archive`, for options.ts and resolve-options.ts. The worker knows only the
 * stores' form of a job, so the function that this file returns converts each job to its public form.
 */
import { type JobInfo, jobInfo } from '../client/job-info.js';
import type { TerminalJobStatus } from '../jobs/job-status.js';
import { DEFAULTS } from '../settings/defaults.js';
import { PROGRAM } from '../store/findings/fixes.js';
import type { OptionSection } from '../support/input/option-section.js';
import type { WriteArchive } from '../worker/maintenance/archiver.js';
import { awaitWork, refuseGenerator } from './await-work.js';

/** A job that has ended, as the option `retention.archive` gets it. Its values are decrypted, and not redacted. */
export interface ArchivedJob extends Omit<JobInfo, 'unreadable' | 'waitingFor'> {
  readonly status: TerminalJobStatus;
  readonly endedAt: Date;
}

/**
 * Stores a page of up to 500 expired jobs. Retention deletes the jobs only after the returned promise has resolved, or
 * the returned Observable has completed. A job can arrive more than once, so write by its id. `signal` aborts when the
 * call times out, the node stops, or another node takes over. A call that ignores `signal` can overlap the next call.
 *
 * - The function runs when a node starts, and then every hour. No job expires in less than an hour, so call the function
 *   yourself to test it.
 * - A page also ends at about 8 MB. An interrupted page arrives again, and so does a job that is redriven afterwards.
 * - The function may also return an array of promises. A returned `fetch` response with an error status counts as a
 *   failure, and so does work that has not started, such as a query builder.
 * - The function can still read a job's logs, steps and stream with `JobScheduler`.
 * - A job that retention keeps for a parent or batch is archived at the usual time.
 * - `payload` is undefined if retention had deleted a large payload before you turned archiving on.
 * - A partition of the history that you have detached is not archived, but retention still drops it.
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
  refuseGenerator(retention, 'archive', given);
  const archive = given as ArchiveJobs;
  const write: WriteArchive = (views, context) =>
    awaitWork(
      'The function retention.archive',
      archive(views.map(jobInfo) as ArchivedJob[], context),
      context,
    );
  return { write, timeoutMs };
}
