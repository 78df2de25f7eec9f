import { afterEach, beforeEach, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { type ClusterCoordinator, type CoordinatorHealth } from 'nestjs-ratchet';
import { until } from '../../support/until.js';

/** Short timeouts, so that a coordinator detects a silent network within seconds. */
export const QUICK = { pingInterval: 200, timeout: 1_500 };

/** A coordinator, and what it has heard. */
export class Party {
  readonly lanes: string[] = [];
  catchUps = 0;

  constructor(readonly coordinator: ClusterCoordinator) {
    coordinator.registerWakeupListener(({ lane }) => void this.lanes.push(lane));
    coordinator.registerCatchUpListener(() => void (this.catchUps += 1));
  }

  async is(state: CoordinatorHealth['state']): Promise<this> {
    await until(() => this.coordinator.health().state === state).catch(() => {
      throw new Error(`never ${state}: ${JSON.stringify(this.coordinator.health())}`);
    });
    return this;
  }

  wake(lane: string): void {
    this.coordinator.notifyNewWork(2, 'a', lane);
  }

  hears(lane: string): Promise<void> {
    return until(() => this.lanes.includes(lane));
  }
}

/** The coordinators of one test, and what they log. Registers its own hooks. */
export class Parties {
  readonly lines: string[] = [];
  readonly #closers: (() => unknown)[] = [];

  constructor() {
    const { lines } = this;
    beforeEach(() => {
      lines.length = 0;
      for (const level of ['log', 'warn', 'error'] as const) {
        jest.spyOn(Logger.prototype, level).mockImplementation(function (this: { context?: string }, line) {
          if (this.context === 'RatchetCoordinator') lines.push(`${level}: ${String(line)}`);
        });
      }
    });
    afterEach(async () => {
      for (const close of this.#closers.splice(0).reverse()) await close();
      jest.restoreAllMocks();
    });
  }

  add(coordinator: ClusterCoordinator): Party {
    return new Party(this.closing(coordinator));
  }

  /** Closes it after the test. */
  closing<T extends { close(): unknown }>(thing: T): T {
    this.#closers.push(() => thing.close());
    return thing;
  }
}
