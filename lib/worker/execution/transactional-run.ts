/**
 * Runs a transactional handler for its `Execution`: starts the transaction, and then commits or rolls it back.
 *
 * A transactional handler records its success as the last write of its own transaction. While that write may be in
 * flight (`commit` is `pending`), the execution cannot be aborted, and the lock on the job decides the outcome. Until
 * then the handler counts as running, because the statements and child jobs that it started are still awaited.
 *
 * After a failure, the transaction is rolled back first, and the job is then settled as usual. After an abort or
 * timeout it is rolled back immediately, even if the handler still runs, so that its locks cannot block the next
 * execution.
 */
import { ClaimLostError } from '../../errors/execution-errors.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { OwnTransaction } from '../../jobs/own-transaction.js';
import type { Settlement } from '../../store/queue/exchange.js';
import type { LateOutcome } from '../../store/queue/job-queue.js';
import { isOutage } from '../../store/faults/store-fault.js';
import type { SettlementWithin } from '../../store/transactions/transactions.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import type { HandlerEnd } from '../steps/replay.js';
import { NodeStopping } from '../basics/store-retries.js';
import type { TransactionalExecutionContext } from './context.js';
import type { HandlerTransaction } from './handler-transaction.js';
import type { TransactionSource } from './handler-transactions.js';
import type { Affected, Setbacks } from './setbacks.js';

/** The members that a transactional run needs from its `Execution`. */
export interface TransactionHost {
  /** True until the execution has an outcome, or is aborted or released. */
  isOpen(): boolean;
  /** True if the handler has called `ctx.cancel`. */
  isCanceled(): boolean;
  ranMs(): number;
  startHandler(): Promise<unknown>;
  /** Reads what the decision about a retry needs. Call this after the transaction has released its connection. */
  beforeFailure(): Promise<void> | undefined;
  markHandlerEnded(): void;
  settlementOf(end: HandlerEnd): Settlement;
  /** Stops progress reports, and adds the last progress to the settlement. */
  withLastProgress(settlement: Settlement): Settlement;
  /** Records the handler's result or error. If the execution is no longer open, returns it as a late outcome. */
  settle(end: HandlerEnd): LateOutcome | undefined;
  record(settlement: Settlement): void;
  /** Reports an outcome that the handler's own transaction has committed. */
  committed(settlement: Settlement): void;
  /** Closes the execution without an outcome, because its claim is lost. */
  cut(): void;
}

export class TransactionalRun {
  /**
   * - `none`: the transaction has not recorded an outcome.
   * - `pending`: the commit may be in flight. Only the database knows the result, so no other code may settle or
   *   release the claim.
   * - `done`: the outcome is committed.
   */
  commit: 'none' | 'pending' | 'done' = 'none';
  #transaction: HandlerTransaction | undefined;

  constructor(
    private readonly parts: { readonly transactions: TransactionSource; readonly setbacks: Setbacks },
    private readonly affected: Affected,
    private readonly handler: RegisteredHandler,
    private readonly context: TransactionalExecutionContext,
    private readonly host: TransactionHost,
  ) {}

  /** Rolls the transaction back, although the handler may still run. */
  abort(reason: Error): void {
    void this.#transaction?.rollBack(reason);
  }

  /** Runs the handler in its transaction. Returns the handler's outcome if it came too late. Never rejects. */
  async run(): Promise<LateOutcome | undefined> {
    const { host, context } = this;
    const transaction = await this.#beginTransaction();
    if (!transaction) return undefined;
    this.#transaction = transaction;
    context.enter(transaction.begun);
    if (transaction.begun.isStrict) context.holdProgress();
    const start = (): Promise<unknown> => OwnTransaction.run(transaction.own, () => host.startHandler());
    const running = this.parts.transactions.context?.run(transaction.begun.handle, start) ?? start();
    const end: HandlerEnd = await running.then(
      (result) => ({ result }),
      (error: unknown) => ({ error }),
    );
    if (host.isOpen() && !host.isCanceled() && 'result' in end)
      return this.#complete(end, transaction).finally(() => transaction.own.end(this.commit === 'done'));
    return this.#rollBackAndSettle(end, transaction);
  }

  /** Starts the handler's transaction. Returns undefined if the handler must not run, as after a lost claim. */
  async #beginTransaction(): Promise<HandlerTransaction | undefined> {
    const { host, affected } = this;
    const { transactions, setbacks } = this.parts;
    try {
      const transaction = await transactions.begin(affected.job, this.handler, this.context.signal);
      if (transaction && host.isOpen()) return transaction;
      await transaction?.rollBack();
      if (host.isOpen()) host.record(setbacks.lostClaim(affected));
    } catch (error) {
      await host.beforeFailure();
      if (host.isOpen() && isOutage(error))
        host.record(this.#outage("the job's transaction could not be started", error));
      else if (host.isOpen()) host.record(affected.outcome.failed(error));
    }
    host.markHandlerEnded();
    return undefined;
  }

  async #complete(end: HandlerEnd, transaction: HandlerTransaction): Promise<LateOutcome | undefined> {
    const { host, context } = this;
    const { job, outcome } = this.affected;
    let settlement = host.settlementOf(end);
    const calls = Promise.all([context.missedRefusal(), transaction.own.close()]);
    const [missed] = (await unlessAborted(context.signal, calls)) ?? [];
    if (missed || !host.isOpen() || host.isCanceled())
      return this.#rollBackAndSettle(missed ?? end, transaction);
    try {
      const completed = await transaction.complete(() => {
        if (!host.isOpen() || host.isCanceled()) throw new ClaimLostError(job.id, job.claimSeq);
        this.commit = 'pending';
        host.markHandlerEnded();
        settlement = host.withLastProgress(settlement);
        // The database has no start time for a job that waited in the node's buffer.
        return (job.begun ? settlement : { ...settlement, ranMs: host.ranMs() }) as SettlementWithin;
      });
      this.commit = completed === 'recorded' ? 'done' : 'none';
      if (completed === 'recorded') {
        host.committed(settlement);
        return undefined;
      }
      if (completed !== 'lost') return this.#release(completed.excused, transaction);
    } catch (error) {
      // The node is stopping and will never learn whether the commit succeeded, so `commit` stays `pending`.
      if (error instanceof NodeStopping) return undefined;
      this.commit = 'none';
      host.markHandlerEnded();
      const serverFault = host.isOpen() ? await transaction.serverFault(error) : undefined;
      if (host.isOpen() && !serverFault) await host.beforeFailure();
      if (!host.isOpen() || host.isCanceled()) return host.settle(end);
      host.record(serverFault ? this.#outage(serverFault, error) : outcome.failed(error));
      return undefined;
    }
    host.cut();
    return host.settle(end);
  }

  async #rollBackAndSettle(
    end: HandlerEnd,
    transaction: HandlerTransaction,
  ): Promise<LateOutcome | undefined> {
    const { host } = this;
    host.markHandlerEnded();
    transaction.own.end(false);
    // Roll back before the failure is recorded, so that the next execution does not wait for this transaction's locks.
    await transaction.rollBack();
    this.commit = 'none';
    if (!host.isOpen() || host.isCanceled() || !('error' in end)) return host.settle(end);
    if (await transaction.excuses(end.error)) return this.#release(end.error, transaction);
    const serverFault = await transaction.serverFault(end.error);
    if (!serverFault) await host.beforeFailure();
    if (!host.isOpen() || !serverFault) return host.settle(end);
    host.record(this.#outage(serverFault, end.error));
    return undefined;
  }

  /** Releases the job after an error that the handler did not cause. The job is due immediately, and uses no retry. */
  #release(cause: unknown, transaction: HandlerTransaction): undefined {
    const { log, outcome } = this.affected;
    // A wait for a lock is routine, and needs no warning.
    if (transaction.wasLocked(cause))
      log.debug(
        `The job is released and will run again. This does not use a retry. Cause: ${redactedMessage(cause)}`,
      );
    else log.warn('JOB_RELEASED', { error: cause });
    this.host.record(outcome.released(cause));
  }

  #outage(what: string, cause: unknown): Settlement {
    return this.parts.setbacks.outage(this.affected, what, cause);
  }
}

/** Waits for `work`, but resolves to undefined as soon as the signal is aborted. */
function unlessAborted<T>(signal: AbortSignal, work: Promise<T>): Promise<T | undefined> {
  if (signal.aborted) return Promise.resolve(undefined);
  return new Promise((resolve, reject) => {
    const aborted = (): void => resolve(undefined);
    signal.addEventListener('abort', aborted, { once: true });
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', aborted));
  });
}
