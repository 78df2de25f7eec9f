/**
 * Lets the idle buckets of a node poll together, so that an idle node sends about as many statements for many lanes as
 * for one. Whenever a bucket's timer makes it claim, the claimer calls this, and one peek then polls for the other buckets.
 *
 * A peek may only save claims, and must never delay a job. So the claimer does not wait for a peek, and a bucket whose
 * peek is slow or fails polls for itself. A bucket also claims if its peek has found anything that needs a decision.
 */
import type { ClaimSource } from '../../store/wrappers/claimed-jobs.js';
import type { NodeBasics } from '../basics/node-basics.js';
import type { WorkerBucket } from '../buckets/bucket.js';

export interface SharedPollParts extends Pick<NodeBasics, 'clock' | 'faults'> {
  readonly source: Pick<ClaimSource, 'queue'>;
}

export class SharedPoll {
  #isPeeking = false;

  /** @param onAnswer - Called when a peek has changed the times at which buckets claim. */
  constructor(
    private readonly parts: SharedPollParts,
    private readonly buckets: ReadonlySet<WorkerBucket>,
    private readonly onAnswer: () => void,
  ) {}

  /** Starts a peek for the buckets whose next poll is near, unless a peek is in flight. */
  start(nowMs: number): void {
    if (this.#isPeeking) return;
    const buckets = [...this.buckets].filter(
      (bucket) => mayPeek(bucket) && bucket.poll.joinPeek(nowMs, bucket.pollSituation),
    );
    if (buckets.length > 0) void this.#peek(buckets);
  }

  /** Never rejects. */
  async #peek(buckets: readonly WorkerBucket[]): Promise<void> {
    const { source, clock, faults } = this.parts;
    this.#isPeeking = true;
    try {
      const answers = await source.queue.peek(buckets.map(({ ref }) => ref));
      const nowMs = clock.monotonicMs();
      for (const [index, { poll, isPaused }] of buckets.entries()) {
        const answer = answers[index];
        // Only the reply to a claim changes the state of a bucket.
        const isUnchanged = answer?.owned && !answer.completing && answer.paused === isPaused;
        poll.peeked(nowMs, isUnchanged ? answer.firstDueInMs : 0);
      }
      this.onAnswer();
    } catch (error) {
      if (buckets.some(({ hasEnded }) => !hasEnded)) faults.failed('poll of idle lanes', error);
    }
    this.#isPeeking = false;
  }
}

/** A peek has no cursors, so it would read all the entries that the claims of a bucket with cursors skip. */
function mayPeek({ state, hasRequestInFlight, claimFailures, cursors }: WorkerBucket): boolean {
  const isResting = state === 'serving' && !hasRequestInFlight && claimFailures.count === 0;
  return isResting && Object.keys(cursors.inUse().cursors).length === 0;
}
