/**
 * Keeps the cleanup functions that a handler passed to `ctx.defer`. The context runs them when the execution ends, for
 * any reason. A cleanup never changes the outcome of the job: an error is logged, and a cleanup that hangs is not
 * awaited any longer.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { types } from 'node:util';
import { errorHeadline, errorText } from '../../errors/describe-error.js';
import { runLazy } from '../../jobs/values/lazy-values.js';
import { OwnTransaction } from '../../jobs/own-transaction.js';
import { realTime, within } from '../../support/timing/clock.js';
import type { ExecutionLog } from './outcome.js';

const MAX_CLEANUP_MS = 5_000;

export class Cleanups {
  readonly #pending: (() => Promise<unknown> | undefined)[] = [];
  #hasRun = false;

  constructor(private readonly log: ExecutionLog) {}

  /**
   * Adds a cleanup, which will run in the caller's async context. If the execution has already ended, the cleanup runs
   * immediately.
   */
  add(cleanup: () => unknown): void {
    // A cleanup also runs after a rollback, so its calls must not belong to the handler's transaction.
    const inCallersContext = OwnTransaction.run(undefined, () => AsyncLocalStorage.snapshot());
    this.#pending.push(() => inCallersContext(() => this.#call(cleanup)));
    if (this.#hasRun) void this.run();
  }

  /** Runs the cleanups one at a time, in the reverse order of registration. Never rejects. */
  async run(): Promise<void> {
    this.#hasRun = false;
    for (let cleanup = this.#pending.pop(); cleanup; cleanup = this.#pending.pop()) {
      const running = cleanup();
      if (!running || (await within(realTime, MAX_CLEANUP_MS, running))) continue;
      this.log.warn('CLEANUP_SLOW', { seconds: MAX_CLEANUP_MS / 1_000 });
    }
    this.#hasRun = true;
  }

  /**
   * Calls one cleanup. Returns undefined if the cleanup finished synchronously, and otherwise a promise that never
   * rejects.
   */
  #call(cleanup: () => unknown): Promise<unknown> | undefined {
    try {
      const result = runLazy(cleanup(), { subject: 'A function given to ctx.defer', log: this.log });
      return types.isPromise(result) ? result.catch((error: unknown) => this.#failed(error)) : undefined;
    } catch (error) {
      this.#failed(error);
      return undefined;
    }
  }

  #failed(error: unknown): void {
    this.log.error(
      `A function given to ctx.defer failed. This does not change the outcome of the job. ${errorHeadline(error)}`,
      errorText(error),
    );
  }
}
