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
import { realTime, sleep } from '../../support/timing/clock.js';
import type { HandlerEnd } from '../steps/replay.js';
import { NodeStopping } from '../basics/store-retries.js';
import type { TransactionalExecutionContext } from './context.js';
import type { HandlerTransaction } from './handler-transaction.js';
import type { TransactionSource } from './handler-transactions.js';
import type { SettlementMaker } from './outcome.js';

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
    private readonly transactions: TransactionSource,
    private readonly outcome: SettlementMaker,
    private readonly handler: RegisteredHandler,
    private readonly context: TransactionalExecutionContext,
    private readonly host: TransactionHost,
  ) {}

  /** Rolls the transaction back, although the handler may still run. */
  abort(reason: Error): void {
    void this.#transaction?.rollBack(reason);
  }

  /** See `HandlerTransaction.enclose`. */
  enclose(invoke: () => unknown): Promise<unknown> | undefined {
    return this.#transaction?.enclose(invoke);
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
    const running = this.transactions.context?.run(transaction.begun.handle, start) ?? start();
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
    const { host, outcome, transactions } = this;
    try {
      const transaction = await transactions.begin(outcome.job, this.handler, this.context.signal);
      if (transaction && host.isOpen()) return transaction;
      await transaction?.rollBack();
      if (host.isOpen()) host.record(outcome.lostClaim());
    } catch (error) {
      await host.beforeFailure();
      if (host.isOpen() && isOutage(error))
        host.record(outcome.troubled("the job's transaction could not be started", error));
      else if (host.isOpen()) host.record(outcome.failed(error));
    }
    host.markHandlerEnded();
    return undefined;
  }

  async #complete(end: HandlerEnd, transaction: HandlerTransaction): Promise<LateOutcome | undefined> {
    const { host, context, outcome } = this;
    const { job } = outcome;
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
      transaction.conflicts.forget(job.id);
      this.commit = completed === 'recorded' ? 'done' : 'none';
      if (completed === 'recorded') {
        host.committed(settlement);
        return undefined;
      }
    } catch (error) {
      // The node is stopping and will never learn whether the commit succeeded, so `commit` stays `pending`.
      if (error instanceof NodeStopping) return undefined;
      this.commit = 'none';
      host.markHandlerEnded();
      const settlement = host.isOpen() ? await this.#settlementOfTrouble(error, transaction) : undefined;
      if (!host.isOpen() || host.isCanceled()) return host.settle(end);
      host.record(settlement ?? outcome.failed(error));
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
    const settlement = await this.#settlementOfTrouble(end.error, transaction);
    if (!host.isOpen() || !settlement) return host.settle(end);
    host.record(settlement);
    return undefined;
  }

  /** Returns the settlement if the database and not the handler has caused the error. Otherwise returns undefined. */
  async #settlementOfTrouble(
    error: unknown,
    transaction: HandlerTransaction,
  ): Promise<Settlement | undefined> {
    const { outcome, host } = this;
    const { conflicts } = transaction;
    const conflict = await transaction.conflictIn(error, 'job');
    const delayMs = conflict && outcome.excuse(conflicts.add(outcome.job.id, conflict))?.delayMs;
    if (delayMs !== undefined) {
      // A wait for a lock is routine, and needs no warning.
      if (conflict === 'locked')
        outcome.log.debug(
          `The job is released and will run again. This does not use a retry. Cause: ${redactedMessage(error)}`,
        );
      else outcome.log.warn('JOB_RELEASED', { error });
      if (delayMs > 0) await sleep(realTime, delayMs);
      return outcome.released(error);
    }
    conflicts.forget(outcome.job.id);
    const outage = await transaction.outageIn(error);
    if (!outage || !outcome.excuse(outage)) await host.beforeFailure();
    return outage && host.isOpen() ? outcome.troubled(outage.what, error, outage) : undefined;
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
