import { describeError } from '../../errors/describe-error.js';
import { DatabaseUnavailableError, StoreClosedError } from '../../errors/store-errors.js';
import { loggerOf } from '../../logging/line-logger.js';
import { realTime } from '../../timing/clock.js';
import { retry, retryDelayMs, type RetryPace } from '../../timing/retry.js';
import { faultKindOf } from '../store-fault.js';
import { type Migrator } from './migrations/migrator.js';

export interface StartUpOptions {
  /** The database is away at start: wait for it, or fail at once. */
  readonly onDatabaseDown: 'wait' | 'fail';
  readonly timeoutMs: number;
}

const RETRIES: RetryPace = { firstMs: 100, mostMs: 2_000, jitter: 0.5 };

/** The first contact with the database: migrates, and waits for a database that is still starting. */
export class StartUp {
  static readonly #logger = loggerOf('RatchetStore');
  readonly #stopped = new AbortController();

  constructor(
    private readonly migrator: Migrator,
    private readonly options: StartUpOptions,
  ) {}

  stop(): void {
    this.#stopped.abort(new StoreClosedError());
  }

  async run(): Promise<void> {
    const startedAt = realTime.monotonicMs();
    await retry(() => this.migrator.migrate(), {
      clock: realTime,
      signal: this.#stopped.signal,
      delayMs: (error, failures) => {
        if (!['unavailable', 'unknown', 'rolled_back'].includes(faultKindOf(error))) return undefined;
        const waited = realTime.monotonicMs() - startedAt;
        const { message } = describeError(error);
        if (this.options.onDatabaseDown === 'fail' || waited >= this.options.timeoutMs) {
          throw new DatabaseUnavailableError(waited, message, { cause: error });
        }
        if (failures === 1) StartUp.#logger.warn(`The database is not there yet, waiting for it: ${message}`);
        return retryDelayMs(RETRIES, failures);
      },
    });
  }
}
