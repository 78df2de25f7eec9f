/**
 * Keeps the counts of the batches that watched jobs are waiting for. `ResultWaiter` calls it after each poll.
 * Counting a batch reads its unfinished jobs, so a large batch is counted less often. While no watched job has a
 * batch, this file sends no query.
 */
import type { BatchProgress } from '../../jobs/definition/batches.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { LiveJob } from '../../store/jobs/watched-jobs.js';
import type { Clock } from '../../support/timing/clock.js';
import type { WatchedBatch } from './job-watch.js';

/** After a count, a batch rests 1 ms for this many jobs that the count has read. That is 2 s for 100 000 jobs. */
const JOBS_PER_RESTING_MS = 50;

interface CountedBatch {
  /** `undefined` until the batch has been counted for the first time. */
  progress: BatchProgress | undefined;
  nextCountMs: number;
}

export class WatchedBatches {
  /** The batches that each watched job runs at the same time, by job id and batch id, oldest batch first. */
  readonly #byJob = new Map<string, Map<string, CountedBatch>>();

  constructor(
    private readonly store: Pick<JobRecords, 'progressOfBatches'>,
    private readonly clock: Pick<Clock, 'monotonicMs'>,
  ) {}

  /** True if no watched job has a batch. */
  get isEmpty(): boolean {
    return this.#byJob.size === 0;
  }

  /**
   * Notes which batches of a job are open. A batch that has ended stays in the sums while another batch from the same
   * time is open, so that `done` does not go back.
   */
  note({ id, openBatchIds = [] }: LiveJob): void {
    const known = this.#byJob.get(id);
    for (const [batchId, batch] of known ?? []) {
      // Count a batch immediately if it has just ended, or if a redrive has opened it again.
      if (openBatchIds.includes(batchId) === hasEnded(batch)) batch.nextCountMs = 0;
    }
    if (openBatchIds.length === 0) return;
    const isSameGroup = known && openBatchIds.some((batchId) => known.has(batchId));
    const batches = isSameGroup ? known : new Map<string, CountedBatch>();
    for (const batchId of openBatchIds)
      if (!batches.has(batchId)) batches.set(batchId, { progress: undefined, nextCountMs: 0 });
    this.#byJob.set(id, batches);
  }

  /**
   * Counts the batches of these jobs that are due for a count, in one query.
   *
   * @param isForced - Also counts the open batches that are not due yet.
   */
  async count(jobIds: Iterable<string>, isForced: boolean): Promise<void> {
    const startMs = this.clock.monotonicMs();
    const due = new Map(
      [...jobIds]
        .flatMap((id) => [...(this.#byJob.get(id) ?? [])])
        .filter(([, batch]) => batch.nextCountMs <= startMs || (isForced && !hasEnded(batch))),
    );
    if (due.size === 0) return;
    for (const progress of await this.store.progressOfBatches([...due.keys()])) {
      const batch = due.get(progress.id);
      if (!batch) continue;
      batch.progress = progress;
      const restMs = (progress.total - progress.succeeded) / JOBS_PER_RESTING_MS;
      batch.nextCountMs = hasEnded(batch) ? Infinity : startMs + restMs;
    }
  }

  /** Returns the sums of the job's batches, or `undefined` if no batch of the job has been counted. */
  of(jobId: string): WatchedBatch | undefined {
    const batches = this.#byJob.get(jobId);
    const counted = batches ? [...batches.values()].flatMap(({ progress }) => progress ?? []) : [];
    const [first] = counted;
    if (!first) return undefined;
    const sum = (key: 'total' | 'live' | 'failed' | 'canceled'): number =>
      counted.reduce((total, progress) => total + progress[key], 0);
    return {
      name: first.name,
      done: sum('total') - sum('live'),
      total: sum('total'),
      failed: sum('failed'),
      canceled: sum('canceled'),
      sending: counted.some(({ status }) => status === 'sending'),
    };
  }

  forget(jobId: string): void {
    this.#byJob.delete(jobId);
  }
}

function hasEnded({ progress }: CountedBatch): boolean {
  return progress?.status === 'succeeded' || progress?.status === 'failed';
}
