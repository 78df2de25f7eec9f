/**
 * Declares the part of a store that the module option `retention.archive` needs. The archiver in
 * `worker/maintenance/` calls it. The store keeps the archiver's progress, so that retention on every node can respect
 * that progress, and so that any node can continue the work.
 */
import type { JobView } from '../jobs/job-control.js';
import type { RetentionRequest } from './upkeep.js';

/** Where ended jobs are kept. Failed jobs are in the dead letter, and all other ended jobs are in the history. */
export type ArchiveSource = 'deadLetter' | 'history';

/** The jobs that ended at or after `fromMs`, and before `untilMs`. Times are milliseconds since 1970. */
export interface ArchiveSpan {
  readonly fromMs: number;
  readonly untilMs: number;
}

/** How far one source is archived. */
export interface ArchivePosition {
  /** Every job that ended before this time is archived, so retention may delete it. */
  readonly beforeMs: number;
  /** The span that is being archived, with the cursor of its last archived page. */
  readonly span?: (ArchiveSpan & { readonly cursor?: string | undefined }) | undefined;
}

/** The archiver's progress. It is plain JSON. */
export interface ArchiveProgress extends Readonly<Record<ArchiveSource, ArchivePosition>> {
  /** Since when expired jobs have been waiting to be archived. Absent if the last run left none. */
  readonly busySinceMs?: number | undefined;
  readonly failure?: ArchiveFailure | undefined;
}

/** Says where and why the last attempt to archive failed. */
export interface ArchiveFailure {
  readonly node: string;
  readonly source: ArchiveSource;
  readonly error: string;
  /** When the attempts began to fail. */
  readonly sinceMs: number;
}

export interface ArchiveState {
  readonly progress: ArchiveProgress;
  /** When the progress was last saved, or else when archiving was turned on. */
  readonly savedAt: Date;
}

export interface ArchivePage {
  /** The jobs with their payloads. A payload that no longer exists is `undefined`. */
  readonly jobs: readonly JobView[];
  /** Leads to the next page. It is `undefined` only if the span has no more jobs. */
  readonly cursor: string | undefined;
}

/** The progress with which archiving starts. */
export const NOTHING_ARCHIVED: ArchiveProgress = { deadLetter: { beforeMs: 0 }, history: { beforeMs: 0 } };

/**
 * Keeps the progress of archiving, and reads the jobs that retention is about to delete.
 *
 * While archiving is on, `JobRecords.retain` of every connection must keep each job that ended at or after `beforeMs`
 * of its source, together with the job's payload, logs and steps.
 */
export interface ArchiveStore {
  /** Returns the state, or `undefined` if archiving is off. */
  state(): Promise<ArchiveState | undefined>;
  /** Turns archiving on, with the progress `NOTHING_ARCHIVED`. Does nothing if archiving is on. */
  turnOn(): Promise<void>;
  /** Turns archiving off, and forgets the progress. */
  turnOff(): Promise<void>;
  /** Makes `runId` the only run that may save progress, and returns the progress. Returns `undefined` if archiving is off. */
  takeOver(runId: string): Promise<ArchiveProgress | undefined>;
  /** Replaces the progress. Returns false and changes nothing if another run has taken over, or if archiving is off. */
  save(runId: string, progress: ArchiveProgress): Promise<boolean>;
  /**
   * Returns the next span that `retain` would delete if archiving were off, or `undefined` if there is none. No job of
   * the source may have ended between `fromMs` and the start of the span. No job may be added to a span after it was
   * returned, so the method rejects if an open transaction could still do that.
   */
  nextSpan(
    source: ArchiveSource,
    fromMs: number,
    request: RetentionRequest,
  ): Promise<ArchiveSpan | undefined>;
  /**
   * Returns at most `limit` jobs of the span, and fewer if the jobs are large. The cost must not grow with the number of
   * earlier pages. A cursor must stay valid when jobs are deleted or redriven, and on other connections.
   */
  page(source: ArchiveSource, span: ArchiveSpan, limit: number, cursor?: string): Promise<ArchivePage>;
}

/** Returns the time before which retention may delete the ended jobs of a source. */
export function deletableBeforeMs(state: ArchiveState | undefined, source: ArchiveSource, now: Date): number {
  return state ? trustedPosition(state.progress[source], now).beforeMs : Infinity;
}

/**
 * Discards a position that lies in the future, which happens after the store's clock was set back. Jobs that end from
 * now on would otherwise count as archived.
 */
export function trustedPosition(position: ArchivePosition, now: Date): ArchivePosition {
  return (position.span?.untilMs ?? position.beforeMs) > now.getTime() ? { beforeMs: 0 } : position;
}
