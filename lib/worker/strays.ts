/** Strays are claims that the database has for a bucket and that its node does not know. Nobody else would ever run them. */

import type { JobQueue } from '../store/job-queue.js';
import type { ReconcileAnswer, ReconcileRequest } from '../store/exchange.js';
import { PeriodicTask } from '../support/timing/periodic-task.js';
import type { WorkerBucket } from './bucket.js';
import type { NodeBasics } from './node-basics.js';

const LOOK_EVERY_MS = 60_000;

export interface StraysParts extends Pick<NodeBasics, 'clock' | 'events' | 'debug' | 'logger' | 'faults'> {
  readonly queue: Pick<JobQueue, 'reconcile'>;
}

export class Strays {
  readonly watch: PeriodicTask;

  constructor(
    private readonly parts: StraysParts,
    private readonly all: ReadonlySet<WorkerBucket>,
  ) {
    this.watch = new PeriodicTask({
      clock: parts.clock,
      everyMs: LOOK_EVERY_MS,
      run: () => this.#scan(),
      onError: (error) => void parts.faults.failed('reconcile', error),
    });
  }

  /** Takes the place of a claim of the bucket, so that what the node knows cannot grow meanwhile. Never rejects. */
  async adopt(bucket: WorkerBucket): Promise<void> {
    const { clock, events, logger } = this.parts;
    const { unsure: cause = 'interval', ref } = bucket;
    bucket.beginRequest(0, true);
    try {
      const { strays } = await this.reconcile([bucket], ref.id);
      bucket.claimFailures.worked('reconcile');
      bucket.unsure = undefined;

      const jobs = strays.map(({ job }) => job);
      bucket.accept(jobs.filter(({ turns }) => !turns));
      // Their admission is old: its starts may no longer count for a rate, and a limit may have been paused since.
      bucket.giveBack(jobs.filter(({ turns }) => turns));
      // They may have been paused while nobody knew of them.
      bucket.buffer.requireCheck();
      events.emit('reconciled', { cause, buckets: 1, strays: jobs.length, recorded: 0, lost: 0 });
      if (cause === 'interval' && jobs.length > 0) {
        logger.error(
          `${jobs.length} claimed jobs were known to nobody on this node and are run now; no work was lost, ` +
            `but please report it with the log lines before this one`,
        );
      }
    } catch (error) {
      bucket.claimFailures.failed('reconcile', error, clock.monotonicMs());
    }
    bucket.endRequest();
  }

  /** Compares what buckets know with the database; those that are no longer ours are told. `who` asks: for debug points. */
  async reconcile(
    buckets: readonly WorkerBucket[],
    who: string,
    unsettled: ReconcileRequest['unsettled'] = [],
  ): Promise<ReconcileAnswer> {
    const { queue, debug } = this.parts;
    await debug.reach('reconcile.sending', who);
    const known = buckets.flatMap((bucket) => bucket.known());
    const answer = await queue.reconcile({ buckets: buckets.map(({ ref }) => ref), known, unsettled });
    await debug.reach('reconcile.answered', who);
    for (const bucket of buckets) if (answer.deposed.includes(bucket.ref.id)) bucket.lose();
    return answer;
  }

  /**
   * The safety net: once a minute it looks for strays in all buckets at once, while they go on claiming. What it finds may have been
   * claimed meanwhile, so it looks twice before it asks the claimer to stop and {@link Strays.adopt}.
   */
  async #scan(): Promise<void> {
    const buckets = [...this.all];
    if (buckets.length === 0) return;
    const look = async (): Promise<ReconcileAnswer['strays']> =>
      (await this.reconcile(buckets, 'interval')).strays;
    const first = new Set((await look()).map(({ job }) => job.id));
    const strays = first.size === 0 ? [] : (await look()).filter(({ job }) => first.has(job.id));
    if (strays.length === 0)
      this.parts.events.emit('reconciled', {
        cause: 'interval',
        buckets: buckets.length,
        strays: 0,
        recorded: 0,
        lost: 0,
      });
    for (const bucket of buckets) {
      if (bucket.hasEnded && bucket.isIdle) continue;
      if (!strays.some(({ bucketId }) => bucketId === bucket.ref.id)) continue;
      bucket.unsure ??= 'interval';
      bucket.changed();
    }
  }
}
