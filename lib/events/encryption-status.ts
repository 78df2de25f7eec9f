/** Declares what a process reports about encryption. Health, the metrics and `diagnose` read this status. */

/** The state of encryption in one process. */
export interface EncryptionStatus {
  /**
   * How the process stores new values:
   * - `encrypted`: the values are encrypted.
   * - `waiting`: the values are plain, because the nodes in `waitingFor` cannot decrypt.
   * - `plain`: the values are plain, because of the option `write: false`.
   * - `blocked`: the process has no usable data key. Its enqueues are rejected, and its jobs are delayed.
   * - `starting`: the process has not read the data keys yet.
   */
  readonly writes: 'encrypted' | 'waiting' | 'plain' | 'blocked' | 'starting';
  /** The ids of the nodes without encryption that must stop before values are encrypted. */
  readonly waitingFor: readonly string[];
  /** One sentence or more for each data key that the process needs but cannot use, with the cause and the fix. */
  readonly problems: readonly string[];
}

/** Returns the current status, or undefined if the process lacks the option `encryption`. Reads only memory. */
export interface EncryptionSource {
  status(): EncryptionStatus | undefined;
}
