/**
 * Follows a handler through its steps and waits, to say between which of them the handler makes a call to Ratchet.
 * `JobSteps` reports the steps, and `RecordedCalls` stores the position with each call.
 */

export interface Position {
  /** The name of the step or wait whose result the handler has received last. Empty before the first result. */
  readonly after: string;
  /**
   * True if the handler had several branches at the time. The branches run at another pace in a replay, so the call
   * may then come at another position.
   */
  readonly isParallel?: true | undefined;
}

export class CallPosition {
  #after = '';
  #pendingSteps = 0;
  /** True from when two pieces of work overlap, until a step or wait starts alone. */
  #hasBranches = false;

  noteStep(isBesideCall: boolean): void {
    this.#hasBranches = isBesideCall || this.#pendingSteps > 0;
    this.#pendingSteps += 1;
  }

  noteResult(name: string): void {
    this.#pendingSteps -= 1;
    this.#after = name;
  }

  /** Notes a call to Ratchet, and returns its position. */
  noteCall(): Position {
    this.#hasBranches ||= this.#pendingSteps > 0;
    return { after: this.#after, isParallel: this.#hasBranches || undefined };
  }
}
