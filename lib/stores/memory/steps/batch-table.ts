/**
 * Holds the batches of one schema in the memory store, mainly for `MemorySteps`. The counts of a batch are updated
 * whenever a job of the batch changes, so checking a batch does not need to read any job.
 */
import { batchIdOf, type BatchProgress } from '../../../jobs/definition/batches.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { isLive, type JobState } from '../../../store/rules/job-state.js';
import { batchAfterRedrive, batchProgressOf, type StoredBatch } from '../../../store/rules/waits.js';
import { ageMs } from '../cluster-table.js';
import type { JobTable } from '../job-table.js';
import type { MemoryJob } from '../memory-job.js';

export interface MemoryBatch {
  state: StoredBatch;
  readonly jobs: { live: number; failed: number; canceled: number };
  /** True if the batch's parent job was redriven and will send the batch again. */
  isSuperseded?: boolean;
}

export class BatchTable {
  readonly byId = new Map<string, MemoryBatch>();
  /** The ids of the batches that have not ended. */
  readonly openIds = new Set<string>();

  constructor(
    private readonly jobs: JobTable,
    now: () => Date,
  ) {
    jobs.watch(({ job }, before, change) => {
      const batch = job.batch && this.byId.get(job.batch.id);
      if (!batch) return;
      // A canceled job must still count as canceled after it has been deleted from the history.
      if (before && before.status !== 'canceled') count(batch, before, -1);
      if (change) count(batch, change.state, 1);
      if (!before) this.set(batch, { ...batch.state, sent: batch.state.sent + 1, sentAt: now() });
      if (before?.status === 'failed' && change) this.set(batch, batchAfterRedrive(batch.state));
    });
  }

  set(batch: MemoryBatch, state: StoredBatch): void {
    batch.state = state;
    this.byId.set(state.id, batch);
    if (state.end) this.openIds.delete(state.id);
    else this.openIds.add(state.id);
  }

  /**
   * True if these jobs may be inserted. Jobs that belong to no batch always may. Jobs of a batch may only if the batch
   * is not closed, and their indexes continue where the batch left off.
   */
  accepts([first]: readonly NewJob[]): boolean {
    if (!first?.batch) return true;
    const state = this.byId.get(first.batch.id)?.state;
    return state?.sent === first.batch.index && !state.isClosed;
  }

  /** Counts a failed job as canceled in its batch. Call this when the job is discarded. */
  countAsCanceled({ job }: MemoryJob): void {
    const batch = job.batch && this.byId.get(job.batch.id);
    if (batch) batch.jobs.canceled += 1;
  }

  /** Returns the ids of a job's batches that have not ended, oldest first. */
  openIdsOf(parentId: string): string[] {
    return [...this.openIds].filter((id) => this.byId.get(id)?.state.parentId === parentId).sort();
  }

  progress(id: string): BatchProgress | undefined {
    const batch = this.byId.get(id.toLowerCase());
    return batch && batchProgressOf(batch.state, batch.jobs);
  }

  /**
   * Yields the jobs of a batch in order. A range scan is enough, because the job ids directly follow the id of the
   * batch.
   */
  *jobsOf(id: string, which: 'live' | 'all'): Generator<MemoryJob> {
    for (const job of this.jobs[which].from((one) => one.id > id)) {
      if (batchIdOf(job.id) !== id) return;
      yield job;
    }
  }

  /**
   * Deletes the job batches that ended more than `historyMs` ago and have no jobs left. A batch is kept while its
   * parent job is live or failed. A failed parent can be redriven, and then reads the batch's result again.
   */
  retain(historyMs: number, now: Date): void {
    for (const [id, { state }] of this.byId) {
      const parent = this.jobs.get(state.parentId ?? '');
      if (
        !state.end ||
        ageMs(state.end.at, now) <= historyMs ||
        parent?.isLive ||
        parent?.state.status === 'failed'
      )
        continue;
      if (this.jobsOf(id, 'all').next().done) this.byId.delete(id);
    }
  }
}

function count({ jobs }: MemoryBatch, state: JobState, by: number): void {
  if (isLive(state)) jobs.live += by;
  else if (state.status === 'failed' || state.status === 'canceled') jobs[state.status] += by;
}
