/** Waits for the database when a store opens, as the option `startup` says. The stores call this from `open`. */
import { ratchetError } from '../errors/catalogue.js';
import { describeError } from '../errors/describe-error.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { realTime } from '../support/timing/clock.js';
import { retry, retryDelayMs, type RetryPace } from '../support/timing/retry.js';
import { isOutage } from './faults/store-fault.js';

export interface StartUpOptions {
  /** Whether to wait or to fail immediately if the database is unavailable at startup. */
  readonly onDatabaseDown: 'wait' | 'fail';
  readonly timeoutMs: number;
}

const RETRIES: RetryPace = { firstMs: 100, maxMs: 2_000, jitter: 0.5 };

/**
 * Runs the migrator at startup, and retries while the database is unavailable, for example because it is still
 * starting.
 */
export class StartUp {
  readonly #stopped = new AbortController();

  constructor(
    private readonly migrator: { migrate(): Promise<unknown> },
    private readonly options: StartUpOptions,
    private readonly logger: EngineLogger,
  ) {}

  stop(): void {
    this.#stopped.abort(ratchetError('STORE_CLOSED'));
  }

  async run(): Promise<void> {
    const startedAt = realTime.monotonicMs();
    await retry(() => this.migrator.migrate(), {
      clock: realTime,
      signal: this.#stopped.signal,
      delayMs: (error, failures) => {
        if (!isOutage(error)) return undefined;
        const waited = realTime.monotonicMs() - startedAt;
        const { message } = describeError(error);
        if (this.options.onDatabaseDown === 'fail' || waited >= this.options.timeoutMs) {
          throw ratchetError('DATABASE_UNAVAILABLE', waited, message, { cause: error });
        }
        if (failures === 1) this.logger.warn('DATABASE_STARTING', { error });
        return retryDelayMs(RETRIES, failures);
      },
    });
  }
}
