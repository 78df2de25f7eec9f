/**
 * Passes expired jobs to the app's function `retention.archive`, page by page. `Maintenance` runs this under a lease of
 * its own, so that a slow archive delays no other task.
 * The progress must be saved only after the function has resolved, because retention deletes what counts as archived.
 */
import { randomUUID } from 'node:crypto';
import { describeError, errorMessage } from '../../errors/describe-error.js';
import { counted } from '../../errors/wording.js';
import {
  type ArchivePage,
  type ArchivePosition,
  type ArchiveProgress,
  type ArchiveSource,
  type ArchiveSpan,
  type ArchiveStore,
  trustedPosition,
} from '../../store/upkeep/archive-store.js';
import { firstLine, roundedDuration } from '../../store/findings/words.js';
import type { JobView } from '../../store/jobs/job-control.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { RetentionRequest } from '../../store/upkeep/upkeep.js';
import { inTime, isolated } from '../../support/timing/clock.js';
import type { NodeBasics } from '../basics/node-basics.js';
import { withRunbook } from '../../store/findings/finding.js';

/** The maximum number of jobs that the app's function gets in one call. */
export const ARCHIVE_PAGE_JOBS = 500;

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
/** How soon a node tries again when another node held the lease. That node may have died in the middle of its run. */
const LEASE_RETRY_MS = 5 * MINUTE_MS;

/** The app's function, which takes the jobs in the form that stores return. */
export type WriteArchive = (jobs: readonly JobView[], context: { readonly signal: AbortSignal }) => unknown;

export interface ArchiverParts extends Pick<NodeBasics, 'clock' | 'events' | 'logger'> {
  readonly nodeId: string;
  readonly store: ArchiveStore;
  readonly jobs: Pick<JobRecords, 'now'>;
  readonly retention: RetentionRequest;
  readonly write: WriteArchive;
  readonly timeoutMs: number;
  /** True if values are encrypted. An error of the app's function may quote a payload, so its message is not stored. */
  readonly isEncrypted: boolean;
}

/** The state of one run. `progress` is what the run has last saved, and the empty spans that it has passed since. */
interface Run {
  readonly id: string;
  readonly signal: AbortSignal;
  progress: ArchiveProgress;
  source: ArchiveSource;
  archived: number;
  /** The text to store for the error that ends the run, if the error's own message must not be stored. */
  storedError?: string;
  isSuperseded?: boolean;
}

export class Archiver {
  #failures = 0;
  #pauseMs = LEASE_RETRY_MS;

  constructor(private readonly parts: ArchiverParts) {}

  /** From now on, retention on every node deletes only archived jobs. */
  turnOn(): Promise<void> {
    return this.parts.store.turnOn();
  }

  /** Returns the pause before the next run. Call this once after each attempt to get the lease. */
  takePauseMs(): number {
    const pauseMs = this.#pauseMs;
    this.#pauseMs = LEASE_RETRY_MS;
    return pauseMs;
  }

  /**
   * Archives all jobs that have expired, and returns their number. A failure is logged and stored for `diagnose`, and
   * the next run continues with the page that failed.
   */
  async run(signal: AbortSignal): Promise<number> {
    const { store, logger } = this.parts;
    await store.turnOn();
    const id = randomUUID();
    const progress = await store.takeOver(id);
    if (!progress) return 0;
    const run: Run = { id, signal, progress, source: 'deadLetter', archived: 0 };
    try {
      await this.#archiveAll(run);
      this.#failures = 0;
      this.#pauseMs = HOUR_MS;
    } catch (error) {
      if (!signal.aborted && !run.isSuperseded) await this.#reportFailure(run, error);
    }
    if (run.archived > 0) logger.log(`Archived ${counted(run.archived, 'job')}.`);
    return run.archived;
  }

  async #archiveAll(run: Run): Promise<void> {
    const now = await this.parts.jobs.now();
    const { deadLetter, history, busySinceMs = now.getTime() } = run.progress;
    run.progress = {
      ...run.progress,
      deadLetter: trustedPosition(deadLetter, now),
      history: trustedPosition(history, now),
      busySinceMs,
    };
    // Failed jobs expire continuously, so waiting for their last span would never end. Each round archives one span of them.
    for (;;) {
      await this.#archiveNextSpan(run, 'deadLetter');
      const span = await this.#archiveNextSpan(run, 'history');
      // In some stores the history expires continuously too. A short span then shows that the run has caught up.
      if (!span || span.untilMs - span.fromMs < HOUR_MS) break;
    }
    await this.#save(run, { busySinceMs: undefined, failure: undefined });
  }

  /** Finishes the span that an earlier run began, or else archives the next span. Returns the span, if there was one. */
  async #archiveNextSpan(run: Run, source: ArchiveSource): Promise<ArchiveSpan | undefined> {
    const { store, retention, events } = this.parts;
    run.source = source;
    const { beforeMs, span: unfinished } = run.progress[source];
    const span: ArchivePosition['span'] = unfinished ?? (await store.nextSpan(source, beforeMs, retention));
    if (!span) return undefined;
    let { cursor } = span;
    do {
      run.signal.throwIfAborted();
      const page = await store.page(source, span, ARCHIVE_PAGE_JOBS, cursor);
      const count = page.jobs.length;
      cursor = page.cursor;
      const position =
        cursor === undefined ? { beforeMs: span.untilMs } : { beforeMs, span: { ...span, cursor } };
      if (count === 0) {
        // A save here would look like progress to `diagnose`, even if every run then crashes on the same page.
        run.progress = { ...run.progress, [source]: position };
        continue;
      }
      await this.#write(run, page);
      run.archived += count;
      events.emit('archived', { jobs: count });
      // A page of the other source does not show that the page which failed would work now.
      const hasRecovered = run.progress.failure?.source === source;
      if (hasRecovered) this.#failures = 0;
      await this.#save(run, { [source]: position, ...(hasRecovered && { failure: undefined }) });
    } while (cursor !== undefined);
    return span;
  }

  async #write(run: Run, { jobs }: ArchivePage): Promise<void> {
    const { write, clock, timeoutMs, isEncrypted } = this.parts;
    run.signal.throwIfAborted();
    requireReadable(jobs);
    const call = new AbortController();
    const writing = (async () => {
      await isolated(() => write(jobs, { signal: call.signal }));
    })();
    const giveUp = (): Error => {
      const reason = run.signal.aborted
        ? (run.signal.reason as Error)
        : new Error(
            `The function did not finish within retention.archiveTimeout, ${roundedDuration(timeoutMs)}.`,
          );
      call.abort(reason);
      return reason;
    };
    try {
      await inTime(clock, timeoutMs, writing, giveUp, run.signal);
    } catch (error) {
      if (isEncrypted && !call.signal.aborted)
        run.storedError = `${describeError(error).name}; with encryption, only the node's log has the message`;
      throw error;
    }
  }

  async #save(run: Run, change: Partial<ArchiveProgress>): Promise<void> {
    const progress = { ...run.progress, ...change };
    run.isSuperseded = !(await this.parts.store.save(run.id, progress));
    if (run.isSuperseded) throw new Error('Another node has taken over, or archiving was turned off.');
    run.progress = progress;
  }

  async #reportFailure(run: Run, error: unknown): Promise<void> {
    const { nodeId: node, jobs, events, logger } = this.parts;
    this.#pauseMs = Math.min(HOUR_MS, MINUTE_MS * 2 ** this.#failures);
    this.#failures += 1;
    const message = errorMessage(error);
    logger.error(
      withRunbook(
        'archive_failing',
        'Archiving failed, so retention keeps the expired jobs that are not archived yet. ' +
          `This node tries again in ${roundedDuration(this.#pauseMs)}. The error was: ${message}`,
      ),
    );
    try {
      const sinceMs = run.progress.failure?.sinceMs ?? (await jobs.now()).getTime();
      await this.#save(run, {
        failure: { node, source: run.source, error: firstLine(run.storedError ?? message), sinceMs },
      });
    } catch {
      // The failure is already logged. If the database stays away, `diagnose` reports that no progress is saved.
    }
    events.emit('archive_failed', {});
  }
}

/** Throws if a job could not be decrypted. The archive would otherwise get placeholders, and the values would be lost. */
function requireReadable(jobs: readonly (JobView & { readonly unreadable?: Error })[]): void {
  const job = jobs.find(({ unreadable }) => unreadable);
  if (!job) return;
  const { code } = describeError(job.unreadable);
  throw new Error(
    `Job ${job.id} cannot be decrypted: ${code}. Restore its key or its values, or discard the job.`,
  );
}
