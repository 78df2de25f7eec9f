/**
 * Lets `RatchetTester` run jobs with steps. This file adapts the timing of steps to the tester's clock, which does not
 * move by itself. It also wakes suspended jobs, which a real node does in the background.
 */

import type { StepParts } from '../client/workflows/step-parts.js';
import type { ClaimedJob, Settlement } from '../store/queue/exchange.js';
import { type NodeSteps, nodeSteps } from '../worker/steps/node-steps.js';

/**
 * The step timings for tests. `maxPauseMs` is negative so that no step waits for its retry inside the handler, because
 * that wait would use real time.
 *
 * `graceMs` is how long a replay waits, in real time, for the handler to reach a recorded step. It is short, because a
 * test of a changed handler waits that long. It must still be long enough for a parallel branch to reach its step on a
 * busy machine. `showAfterMs` is real time too, so a test that holds a step sees that step soon.
 */
const PACE = { maxPauseMs: -1, graceMs: 1_000, showAfterMs: 50 };

export class TestSteps {
  readonly node: NodeSteps;

  /**
   * @param batches - Returns the ids of the job batches that `sweep` should check, because they may have been closed
   * without a notification.
   */
  constructor(
    private readonly parts: StepParts,
    private readonly batches: () => Iterable<string>,
  ) {
    this.node = nodeSteps(parts, { maxBytes: undefined, onLoaded: () => undefined }, PACE);
  }

  /**
   * Resolves when all sent signals and finished job batches have been processed, and the jobs that waited for them have
   * been woken.
   */
  whenIdle(): Promise<void> {
    return this.parts.waker.whenIdle();
  }

  /** Reports an outcome. It may complete a batch and so wake the parent job, or leave signals that need a new job. */
  recorded(job: ClaimedJob, settlement: Settlement): Promise<void> {
    this.parts.waker.recorded(job, settlement);
    return this.whenIdle();
  }

  /**
   * Checks for signals and batches that were committed without a notification, as a real node does every second.
   * Returns false if the store says that steps are not in use.
   */
  async sweep(): Promise<boolean> {
    const { store, waker } = this.parts;
    if (!(await store.isInUse())) return false;
    for (const id of this.batches()) waker.check(id);
    waker.signaled();
    await waker.sweepInboxes();
    await this.whenIdle();
    return true;
  }
}
