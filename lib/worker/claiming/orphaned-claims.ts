/**
 * Finds orphaned claims: jobs that the database has assigned to a bucket of this node, but that the node does not know
 * about. This happens when the reply to a claim is lost. The claimer calls this before it claims again, and a scan runs
 * once a minute. No other node rescues these jobs, because this node is still alive.
 */

import { counted } from '../../errors/wording.js';
import type { ClaimSource } from '../../store/wrappers/claimed-jobs.js';
import type { ReconcileAnswer, ReconcileRequest } from '../../store/queue/exchange.js';
import { PeriodicTask } from '../../support/timing/periodic-task.js';
import type { WorkerBucket } from '../buckets/bucket.js';
import type { NodeBasics } from '../basics/node-basics.js';

const SCAN_INTERVAL_MS = 60_000;

export interface OrphanedClaimsParts extends Pick<
  NodeBasics,
  'clock' | 'events' | 'debug' | 'logger' | 'faults'
> {
  readonly source: Pick<ClaimSource, 'queue'>;
}

export class OrphanedClaims {
  readonly watch: PeriodicTask;
  /** The buckets that have had a claim without a reply. Such a claim can still reach the database after `adopt` has read. */
  readonly #withLostReply = new WeakSet<WorkerBucket>();

  constructor(
    private readonly parts: OrphanedClaimsParts,
    private readonly all: ReadonlySet<WorkerBucket>,
  ) {
    this.watch = new PeriodicTask({
      clock: parts.clock,
      everyMs: SCAN_INTERVAL_MS,
      run: () => this.#scan(),
      onError: (error) => void parts.faults.failed('reconcile', error),
    });
  }

  /**
   * Finds the jobs that the database has assigned to the bucket without the node knowing, and adds them to the bucket.
   * The search takes the place of the bucket's claim request, so the bucket claims no new jobs meanwhile. Never
   * rejects.
   */
  async adopt(bucket: WorkerBucket): Promise<void> {
    const { clock, events } = this.parts;
    const { reconcileReason: cause = 'interval', ref } = bucket;
    if (cause === 'unknown_commit') this.#withLostReply.add(bucket);
    bucket.beginRequest(0, true);
    try {
      const { orphanedClaims } = await this.reconcile([bucket], ref.id, { isReadOnly: false });
      bucket.claimFailures.worked('reconcile');
      bucket.markReconciled();

      const jobs = orphanedClaims.map(({ job }) => job);
      for (const job of jobs) {
        // The claim was made a while ago. By now another job may have its slot, the job may no longer count against a
        // rate limit, or a limit may have been paused.
        if (job.permits || (job.started && bucket.slots.free === 0)) bucket.releaseUnstarted([job]);
        else bucket.accept([job]);
      }
      // The adopted jobs may have been paused while the node did not know about them.
      bucket.buffer.requireCheck();
      events.emit('reconciled', { cause, buckets: 1, orphanedClaims: jobs.length, recorded: 0, lost: 0 });
      if (cause === 'interval' && jobs.length > 0) this.#logFound(bucket, jobs.length);
    } catch (error) {
      bucket.claimFailures.failed('reconcile', error, clock.monotonicMs());
    }
    bucket.endRequest();
  }

  /**
   * Compares the claims that the buckets know about with the database. A bucket that this node no longer owns is marked
   * as lost. `who` identifies the caller at debug points.
   */
  async reconcile(
    buckets: readonly WorkerBucket[],
    who: string,
    { unsettled = [], isReadOnly = true }: Partial<ReconcileRequest> = {},
  ): Promise<ReconcileAnswer> {
    const { source, debug } = this.parts;
    await debug.reach('reconcile.sending', who);
    const known = buckets.flatMap((bucket) => bucket.knownClaims());
    const answer = await source.queue.reconcile({
      buckets: buckets.map(({ ref }) => ref),
      known,
      unsettled,
      isReadOnly,
    });
    await debug.reach('reconcile.answered', who);
    for (const bucket of buckets) if (answer.superseded.includes(bucket.ref.id)) bucket.lose();
    return answer;
  }

  #logFound(bucket: WorkerBucket, count: number): void {
    const { logger } = this.parts;
    const jobs = counted(count, 'claimed job');
    if (this.#withLostReply.has(bucket)) logger.warn('CLAIMS_FOUND', { jobs });
    else
      logger.error(
        `This node had lost track of ${jobs}, which will run now. No work was lost. ` +
          'Please report this as a bug, and include the log lines before this one.',
      );
  }

  /**
   * Scans all buckets for orphaned claims, as a safety net that runs once a minute. The buckets keep claiming
   * meanwhile, so a job that was only just claimed can look orphaned. For that reason, the claimer is asked to call
   * `adopt` only if a job looks orphaned in two queries in a row.
   */
  async #scan(): Promise<void> {
    const buckets = [...this.all];
    if (buckets.length === 0) return;
    const findOrphans = async (): Promise<ReconcileAnswer['orphanedClaims']> =>
      (await this.reconcile(buckets, 'interval')).orphanedClaims;
    const first = new Set((await findOrphans()).map(({ job }) => job.id));
    const orphanedClaims =
      first.size === 0 ? [] : (await findOrphans()).filter(({ job }) => first.has(job.id));
    if (orphanedClaims.length === 0)
      this.parts.events.emit('reconciled', {
        cause: 'interval',
        buckets: buckets.length,
        orphanedClaims: 0,
        recorded: 0,
        lost: 0,
      });
    for (const bucket of buckets) {
      if (bucket.hasEnded && bucket.isIdle) continue;
      if (!orphanedClaims.some(({ bucketId }) => bucketId === bucket.ref.id)) continue;
      bucket.requireReconcile('interval');
      bucket.changed();
    }
  }
}
