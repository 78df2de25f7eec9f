/** The runtime of an application under test, with or without a database. */

import { DebugPoints } from '../events/engine-events.js';
import { SystemClock } from '../support/timing/clock.js';
import { RatchetRuntime, type WorkerParts } from '../worker/runtime.js';
import type { RatchetTester } from './ratchet-tester.js';

/** The runtime of an application under test: it starts nothing, and its jobs run when the tester says so. */
export class ManualRuntime extends RatchetRuntime {
  constructor(
    parts: WorkerParts,
    readonly tester: RatchetTester,
  ) {
    super({
      ...parts,
      settings: { ...parts.settings, worker: false, shutdownSignals: false },
      // The clock only bounds the shutdown, in real time.
      clock: new SystemClock(),
      debug: new DebugPoints(),
    });
  }

  override onApplicationBootstrap(): Promise<void> {
    return this.start();
  }

  /** The annotated schedules are there from then on, as those of a node that has started. */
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
