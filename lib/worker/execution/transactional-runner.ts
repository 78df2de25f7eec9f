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
import { ratchetError } from '../../errors/catalogue.js';
import { errorMessage } from '../../errors/describe-error.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { OwnTransaction } from '../../jobs/own-transaction.js';
import type { Settlement } from '../../store/queue/exchange.js';
import { isOutage } from '../../store/faults/store-fault.js';
import type { SettlementWithin } from '../../store/transactions/transactions.js';
import { type Clock, inOwnContext, realTime, sleep, type InContext } from '../../support/timing/clock.js';
import type { HandlerEnd } from '../steps/replay.js';
import { NodeStopping } from '../basics/store-retries.js';
import type { TransactionalExecutionContext } from './special-contexts.js';
import type { Decision } from './decision.js';
import type { HandlerTransaction } from './handler-transaction.js';
import type { TransactionSource } from './handler-transactions.js';
import { MarkUnconfirmed, type OnceGuard } from './once-guard.js';
import type { SettlementMaker } from './outcome.js';
import { type CommitState, endOfHandler, type RunEnd, type Runner, type Stages } from './runner.js';
import { NO_STEPS_IN_TRANSACTION } from './unrunnable.js';

export interface TransactionalParts {
  readonly transactions: TransactionSource;
  readonly handler: RegisteredHandler;
  readonly context: TransactionalExecutionContext;
  readonly outcome: SettlementMaker;
  readonly decision: Decision;
  readonly once: OnceGuard | undefined;
  readonly stages: Stages;
  readonly clock: Clock;
  readonly inJob: InContext;
  readonly beganMs: number;
}

const OUTDATED = 'the generated values of its payload were stored after its transaction had started';

export class TransactionalRunner implements Runner {
  commit: CommitState = 'none';
  #transaction: HandlerTransaction | undefined;
  #isOutdated = false;

  constructor(private readonly parts: TransactionalParts) {}

  run(): void {
    const { stages, inJob } = this.parts;
    void inJob(() => this.#runInTransaction()).then((end) => stages.finish(end));
  }

  enclose(invoke: () => unknown): Promise<unknown> {
    return this.#transaction?.enclose(invoke) ?? Promise.resolve(invoke());
  }

  /** A transaction with a snapshot could not record its outcome in a job that has changed since, so the job starts again. */
  jobWasChanged(): void {
    this.#isOutdated = this.#transaction?.started.isStrict === true;
    if (this.#isOutdated) throw new Error(OUTDATED);
  }

  continueAs(): never {
    return this.stepsFor('continue');
  }

  stepsFor(method: string): never {
    throw ratchetError('STEPS_UNSUPPORTED', `ctx.${method}`, NO_STEPS_IN_TRANSACTION);
  }

  settlementOfTimeout(timeout: Error): Settlement {
    return this.parts.decision.cancellation() ?? this.parts.outcome.failed(timeout);
  }

  abort(reason: Error): void {
    void this.#transaction?.rollBack(reason);
  }

  /** True while the handler's success may still be committed. */
  #mayCommit(): boolean {
    const { isOpen, isCanceled } = this.parts.decision;
    return isOpen && !isCanceled;
  }

  /** Never rejects. */
  async #runInTransaction(): Promise<RunEnd> {
    const { transactions, handler, context, outcome, decision, once } = this.parts;
    let transaction: HandlerTransaction | undefined;
    try {
      // A mark that followed the start of the transaction would conflict with the transaction's snapshot.
      transaction = await transactions.begin(
        outcome.job,
        handler,
        context.signal,
        once && (() => once.mark()),
      );
      if (!transaction || !decision.isOpen) {
        await transaction?.rollBack();
        return { settlement: () => outcome.lostClaim() };
      }
    } catch (error) {
      if (error instanceof MarkUnconfirmed) return { settlement: () => outcome.lostClaim() };
      const what = "the job's transaction could not be started";
      const settlement = () => (isOutage(error) ? outcome.troubled(what, error) : outcome.failed(error));
      return { settlement, isFailure: true };
    }
    const end = await this.#callHandler(transaction);
    if (!this.#mayCommit() || 'error' in end) return this.#rollBack(end, transaction);
    const { own } = transaction;
    return this.#complete(end, transaction).finally(() => own.end(this.commit === 'done'));
  }

  #callHandler(transaction: HandlerTransaction): Promise<HandlerEnd> {
    const { transactions, context, stages } = this.parts;
    this.#transaction = transaction;
    context.enter(transaction.started);
    if (transaction.started.isStrict) context.holdProgress();
    const start = (): Promise<unknown> =>
      OwnTransaction.run(transaction.own, () => {
        stages.startTimeout();
        return stages.callHandler();
      });
    const running = transactions.context?.run(transaction.started.handle, start) ?? start();
    return running.then(
      (result) => ({ result }),
      (error: unknown) => ({ error }),
    );
  }

  async #complete(end: HandlerEnd, transaction: HandlerTransaction): Promise<RunEnd> {
    const { context, outcome, decision, stages, clock, beganMs } = this.parts;
    const { job } = outcome;
    let settlement = decision.settlementOf(end);
    const calls = Promise.all([context.missedRefusal(), transaction.own.close()]);
    let [missed] = (await unlessAborted(context.signal, calls)) ?? [];
    if (!missed && context.stream)
      await context.stream.finish().catch((error: unknown) => (missed = { error }));
    if (missed || !this.#mayCommit()) return this.#rollBack(missed ?? end, transaction);
    try {
      const completed = await transaction.complete(() => {
        if (!this.#mayCommit()) throw ratchetError('CLAIM_LOST', job.id, job.claimSeq);
        this.commit = 'pending';
        stages.stopTimeout();
        settlement = decision.withLastProgress(settlement);
        // The database has no start time for a job that waited in the node's buffer.
        const ranMs = clock.monotonicMs() - beganMs;
        return (job.started ? settlement : { ...settlement, ranMs }) as SettlementWithin;
      });
      transaction.conflicts.forget(job.id);
      this.commit = completed === 'recorded' ? 'done' : 'none';
    } catch (error) {
      // The node is stopping and will never learn whether the commit succeeded, so `commit` stays `pending`.
      if (error instanceof NodeStopping) return {};
      this.commit = 'none';
      stages.stopTimeout();
      if (!this.#mayCommit()) return endOfHandler(end);
      const trouble = await this.#endOfTrouble(error, transaction);
      return { handler: end, ...(trouble ?? { settlement: () => outcome.failed(error), isFailure: true }) };
    }
    if (this.commit !== 'done') {
      decision.cut();
      return endOfHandler(end);
    }
    // Leave the job's async context, because the event listeners that this call triggers are not part of the job.
    inOwnContext(() => decision.record(settlement));
    return {};
  }

  async #rollBack(end: HandlerEnd, transaction: HandlerTransaction): Promise<RunEnd> {
    this.parts.stages.stopTimeout();
    transaction.own.end(false);
    // Roll back before the failure is recorded, so that the next execution does not wait for this transaction's locks.
    await transaction.rollBack();
    if (this.#isOutdated && this.#mayCommit())
      return { settlement: () => this.parts.outcome.releasedFor(OUTDATED) };
    if (!this.#mayCommit() || !('error' in end)) return endOfHandler(end);
    return { ...endOfHandler(end), ...(await this.#endOfTrouble(end.error, transaction)) };
  }

  /** Returns the end if the database and not the handler has caused the error. Otherwise returns undefined. */
  async #endOfTrouble(error: unknown, transaction: HandlerTransaction): Promise<RunEnd | undefined> {
    const { outcome } = this.parts;
    const { conflicts } = transaction;
    const conflict = await transaction.conflictIn(error, 'job');
    const delayMs = conflict && outcome.excuse(conflicts.add(outcome.job.id, conflict))?.delayMs;
    if (delayMs !== undefined) {
      // A wait for a lock is routine, and needs no warning.
      if (conflict === 'locked')
        outcome.log.debug(
          `The job is released and will run again. This does not use a retry. Cause: ${errorMessage(error)}`,
        );
      else outcome.log.warn('JOB_RELEASED', { error });
      if (delayMs > 0) await sleep(realTime, delayMs);
      return { settlement: () => outcome.released(error), isFailure: false };
    }
    conflicts.forget(outcome.job.id);
    const outage = await transaction.outageIn(error);
    if (!outage) return undefined;
    return {
      settlement: () => outcome.troubled(outage.what, error, outage),
      isFailure: !outcome.excuse(outage),
    };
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
