/**
 * What a store supplies so that heartbeats come from a worker thread. A handler that blocks the event loop then does not make its node
 * look dead. `worker/heartbeat/worker-thread-beater.ts` starts and restarts the thread, and defines its shared memory and its messages.
 */
import type { BeatAnswer, BeatRequest } from './membership.js';

export interface HeartbeatThread {
  /** The package that the script connects with, for log lines. */
  readonly driver: string;
  /** Is added to the thread's `workerData`, so it must contain no functions. */
  readonly data: object;
  /** Returns the script that the thread runs. After an error with the code `MODULE_NOT_FOUND`, the main thread sends the heartbeats. */
  script(): string | URL;
  /** Returns the settings for one connect, without functions in them. */
  settings(): Promise<object>;
  /** Reads the reply to a heartbeat, as the script has posted it. */
  decode(reply: unknown): BeatAnswer;
  /** Makes a `StoreError` of the error that the script has posted. */
  fault(error: { readonly message: string }): Error;
  /** Sends one heartbeat from the main thread, in place of one that the thread could not send. */
  standIn?(request: BeatRequest): Promise<BeatAnswer>;
}

/** Says why this connection can have no thread. The node logs the reason, and sends its heartbeats from the main thread. */
export interface NoHeartbeatThread {
  readonly reason: string;
}
