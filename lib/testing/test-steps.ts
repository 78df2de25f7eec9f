/** The tester's part in steps: their pace on a clock that stands still, and the waking that a node does beside its jobs. */

import type { StepParts } from '../client/step-parts.js';
import { type NodeSteps, nodeSteps } from '../worker/steps/node-steps.js';

/**
 * No retry waits in place, since that is in real time. The grace is real time too: a test of a changed handler waits for it, and a
 * parallel branch must come to its step within it on a busy machine.
 */
const PACE = { inPlaceMs: -1, graceMs: 1_000 };

export class TestSteps {
  readonly node: NodeSteps;

  /** @param batches - the ids of those whose closing the waker may not have been told of. */
  constructor(
    private readonly parts: StepParts,
    private readonly batches: () => Iterable<string>,
  ) {
    this.node = nodeSteps(parts, PACE);
  }

  /** Resolves when the jobs are woken that wait for what this application is known to have done. */
  whenIdle(): Promise<void> {
    return this.parts.waker.whenIdle();
  }

  /** Its batch may have ended with it. */
  childEnded(jobId: string): Promise<void> {
    this.parts.waker.childEnded(jobId);
    return this.whenIdle();
  }

  /** As a node does each second, for commits that nobody has told of. False: nothing waits for any. */
  async sweep(): Promise<boolean> {
    const { store, waker } = this.parts;
    if (!(await store.isInUse())) return false;
    for (const id of this.batches()) waker.check(id);
    waker.signaled();
    await this.whenIdle();
    return true;
  }
}
