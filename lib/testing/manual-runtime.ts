/** Replaces `RatchetRuntime` in an application under test. Both `manualRatchet` and `RatchetTestingModule` use it. */

import { DebugPoints } from '../events/engine-events.js';
import { SystemClock } from '../support/timing/clock.js';
import { RatchetRuntime, type WorkerParts } from '../worker/runtime.js';
import type { RatchetTester } from './ratchet-tester.js';

/** A runtime that starts no worker. Jobs run only when the test calls the tester. */
export class ManualRuntime extends RatchetRuntime {
  constructor(
    parts: WorkerParts,
    readonly tester: RatchetTester,
  ) {
    super({
      ...parts,
      settings: { ...parts.settings, worker: false, shutdownSignals: false },
      // The runtime uses this clock only for the shutdown timeout, which must pass in real time.
      clock: new SystemClock(),
      debug: new DebugPoints(),
    });
  }

  override onApplicationBootstrap(): Promise<void> {
    return this.start();
  }

  /** Also registers the limits and the `@Recurring` schedules, as a starting node does. */
  override async start(): Promise<void> {
    await super.start();
    await this.tester.register();
  }

  override get running(): number {
    return this.tester.running;
  }

  override async close(): Promise<void> {
    await this.tester.close();
    await super.close();
  }
}
