/**
 * Begins and ends the transactions of transactional handlers and steps on the client in the option
 * `handlerTransactions`, for `callers-transactions.ts`. Such a client keeps a transaction open only while a callback
 * runs. Ratchet's callback therefore waits until the handler or step has ended, and then returns to commit or throws to
 * roll back.
 */
import { randomUUID } from 'node:crypto';
import { ratchetError } from '../../../errors/catalogue.js';
import { clientOf } from '../clients/any-client.js';
import type { ClientTransaction, HandlerTransactionSource } from '../clients/client.js';
import { withFullStop } from '../../../errors/wording.js';
import { errorMessage } from '../../../errors/describe-error.js';
import type { OwnTransaction } from '../../../jobs/own-transaction.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import type { CommitEnd } from '../../../store/transactions/transactions.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { inTime, realTime, within } from '../../../support/timing/clock.js';
import { READ_ONLY_COLUMN, type Row, type SqlClient } from '../sql/statements.js';
import {
  classifyFault,
  isRefusal,
  readOnlyFault,
  toConnectError,
  toStoreError,
} from '../connections/classify-fault.js';
import { driverErrorOf, sendThrough } from '../connections/client-statements.js';
import { CANCEL_AFTER_MS, ROLLBACK_MS } from './data-source-transactions.js';
import { STATEMENT_GUARD_MS } from '../connections/driver.js';
import type { StartedTransaction, SourceRequest, TransactionSource } from './sql-app-transactions.js';
import type { TransactionStatements } from './transaction-statements.js';

const CONNECT_MS = 10_000;
const DISCARD_MS = 1_000;
/**
 * Most database clients do not report whether callers are waiting for their pool. A transaction that takes longer than
 * this to begin is assumed to be waiting for a connection.
 */
const QUEUED_AFTER_MS = 250;

/**
 * Identifies the transaction in pg_stat_activity by process id and start time. A transaction id is not used, because
 * assigning one would hold up vacuum.
 */
const SELECT_BACKEND = `select pg_backend_pid()::text as pid, extract(epoch from now())::text as began, ${READ_ONLY_COLUMN}`;
const CANCEL = `select pg_cancel_backend(pid) from pg_stat_activity
  where pid = $1::int and extract(epoch from xact_start) = $2::numeric and state = 'active' and query !~* '^rollback'`;

export interface LentTransactionsParts {
  readonly source: HandlerTransactionSource;
  /** The client for statements that must run outside the handler's transaction. */
  readonly outsideClient: SqlClient;
  readonly store: Pick<TransactionStatements, 'reachedBy'>;
  /** Called when a transaction has ended, because the app's client may not report the end itself. */
  readonly onEnd: () => void;
  readonly logger: EngineLogger;
}

export class LentTransactions implements TransactionSource {
  readonly option = 'handlerTransactions';
  readonly #borrowers = new Set<{ readonly sinceMs: number }>();
  /** The process ids of the read-only sessions that were discarded since a transaction last began successfully. */
  readonly #discardedPids = new Set<unknown>();
  #reaches = false;

  constructor(private readonly parts: LentTransactionsParts) {}

  get poolSize(): number {
    return this.parts.source.poolSize;
  }

  get waiting(): number {
    const nowMs = realTime.monotonicMs();
    return [...this.#borrowers].filter(({ sinceMs }) => nowMs - sinceMs >= QUEUED_AFTER_MS).length;
  }

  async begin({ owner, isolation, wanted }: SourceRequest): Promise<StartedTransaction | undefined> {
    const { outsideClient, store } = this.parts;
    const isClaimHeld = (): Promise<boolean> =>
      wanted({ query: (text, parameters) => outsideClient.query({ text }, parameters) });
    if (!(await isClaimHeld())) return undefined;
    const borrower = { sinceMs: realTime.monotonicMs() };
    this.#borrowers.add(borrower);
    const loan = await borrow(this.parts.source, isolation).finally(() => this.#borrowers.delete(borrower));
    try {
      const transaction = new LentTransaction(this.parts, loan, owner, isClaimHeld);
      const backend = await transaction.findBackend();
      if (backend?.['readonly'] === 'on') {
        await this.#discard(transaction, backend['pid']);
        throw readOnlyFault('a connection of the client in handlerTransactions');
      }
      this.#discardedPids.clear();
      this.#reaches ||= await store.reachedBy(transaction);
      if (!this.#reaches)
        throw ratchetError('FOREIGN_TRANSACTION', 'database of the option handlerTransactions');
      return transaction;
    } catch (error) {
      loan.decide(false);
      await within(realTime, ROLLBACK_MS, loan.ended);
      throw error;
    }
  }

  /**
   * Discards a read-only connection. Not every version of a client supports this, so a warning is logged if the pool
   * returns the same session again.
   */
  async #discard(transaction: LentTransaction, pid: unknown): Promise<void> {
    if (this.#discardedPids.has(pid))
      this.parts.logger.warn('CONNECTION_READ_ONLY', { client: 'client in handlerTransactions' });
    if (this.#discardedPids.size > this.poolSize) this.#discardedPids.clear();
    this.#discardedPids.add(pid);
    await transaction.discard();
  }
}

/** A transaction that the client has begun, and that stays open until `decide` is called. */
interface Loan {
  readonly handle: unknown;
  /** Makes the client commit or roll back. Only the first call has an effect. */
  decide(commit: boolean): void;
  /** Resolves when the client has committed, and rejects when the transaction has failed or was rolled back. */
  readonly ended: Promise<unknown>;
  /**
   * True if the client has given up the transaction. Nothing may be sent after that, because on a lost connection
   * postgres.js 3 throws an error that cannot be caught.
   */
  isLost(): boolean;
}

/**
 * Makes the client begin a transaction. If the connection only arrives after the time limit, the transaction is rolled
 * back immediately.
 *
 * @throws StoreError if the client does not begin a transaction in time.
 */
async function borrow(source: HandlerTransactionSource, isolation: string | undefined): Promise<Loan> {
  const { promise: decision, resolve: decide } = Promise.withResolvers<boolean>();
  let ended!: Loan['ended'];
  let isLost = false;
  const lent = new Promise((resolve, reject) => {
    ended = source.run(async (handle) => {
      resolve(handle);
      const commit = await decision;
      // After the connection is lost, this callback must never finish, because the client would then send a ROLLBACK.
      // Nothing waits for the callback any more.
      if (isLost) await new Promise(() => undefined);
      if (!commit) throw new Error("Ratchet threw this error to roll back a handler's transaction.");
    }, isolation?.toLowerCase());
    ended.catch(() => (isLost = true));
    ended.catch(reject);
  });
  const { maxWaitMs = 0, advice } = source;
  const waitMs = Math.max(CONNECT_MS, maxWaitMs);
  try {
    const handle = await inTime(
      realTime,
      waitMs,
      lent,
      () => new Error(`No connection became available within ${waitMs} ms.`),
    );
    return { handle, decide, ended, isLost: () => isLost };
  } catch (thrown) {
    decide(false);
    const error = driverErrorOf(thrown);
    if (isRefusal(error)) throw toConnectError(error);
    // Every pool reports being full or closed in its own way. The job is never the cause, so all such errors count as
    // `unavailable`.
    const message =
      'STORE_FAULT: The client in handlerTransactions did not begin a transaction: ' +
      `${withFullStop(error.message)}${advice ? ` ${withFullStop(advice)}` : ''}`;
    throw new StoreError('unavailable', message, error.code, { cause: error });
  }
}

class LentTransaction implements StartedTransaction {
  readonly mark = randomUUID();
  readonly isForHandler = true;
  readonly handle: unknown;
  wasCutOff = false;
  /** The transaction as Ratchet's own statements use it, without the checks that restrict the handler's statements. */
  readonly #own: ClientTransaction;
  readonly #abandoned = new AbortController();
  readonly #beganMs = realTime.monotonicMs();
  #job: OwnTransaction | undefined;
  #isDecided = false;
  #backend: Row | undefined;
  #isOpen = true;
  #ending: Promise<void> | undefined;
  /** The reason why the transaction was ended while its handler was still running. */
  #reason: Error | undefined;

  constructor(
    private readonly parts: LentTransactionsParts,
    private readonly loan: Loan,
    private readonly owner: string,
    private readonly isClaimHeld: () => Promise<boolean>,
  ) {
    const own = clientOf(loan.handle)?.open(loan.handle);
    if (!own) {
      const problem =
        'has a client that did not begin a transaction. Turn on transactions in the settings of that client.';
      throw ratchetError('INVALID_OPTION', [{ option: 'handlerTransactions', problem }]);
    }
    if (own.hasEscapingQueries) parts.logger.warn('PRISMA_EXTENSION_ESCAPES');
    this.#own = own;
    const requireOpen = (statement: unknown): void => {
      if (!this.#isOpen) throw this.#reason ?? ratchetError('TRANSACTION_OVER', owner, statement);
      if (loan.isLost()) throw ratchetError('TRANSACTION_CUT_OFF', owner);
    };
    this.handle = parts.source.guard?.(loan.handle, requireOpen) ?? loan.handle;
  }

  attach(own: OwnTransaction): void {
    this.#job = own;
    own.watchSuspension(() => this.#isOpen && this.parts.source.isSuspended?.(this.handle) === true);
  }

  async findBackend(): Promise<Row | undefined> {
    try {
      [this.#backend] = await this.query(SELECT_BACKEND, []);
      return this.#backend;
    } catch (error) {
      throw toConnectError(error);
    }
  }

  /** Stops the pool from reusing the connection, if the client allows that. A rollback must follow. Never rejects. */
  async discard(): Promise<void> {
    const { discardOnRelease, discardNow, dropsLateStatements } = this.#own;
    if (discardOnRelease?.() || !discardNow) return;
    await within(realTime, DISCARD_MS, discardNow());
    // postgres.js must notice the lost connection before the callback ends (see `Loan.isLost`). The wait is repeated,
    // because after a blocked event loop the first timer can fire before the socket is read.
    if (dropsLateStatements && !(await within(realTime, DISCARD_MS, this.loan.ended)))
      await within(realTime, DISCARD_MS, this.loan.ended);
  }

  query(text: string, parameters: readonly unknown[]): Promise<Row[]> {
    if (this.loan.isLost())
      return Promise.reject(
        new StoreError('unknown', 'STORE_FAULT: The connection to the database was lost.', undefined),
      );
    return this.#awaitReply(sendThrough(this.#own, text, parameters));
  }

  fireStartHooks(): Promise<unknown> | undefined {
    const job = this.#job;
    return job && this.parts.source.afterBegin?.(this.handle, (work) => job.fireHooks('outside', work));
  }

  async flush(): Promise<void> {
    if (this.#isOpen) await this.parts.source.flush?.(this.handle);
  }

  async close(): Promise<void> {
    const { source } = this.parts;
    if (this.#isOpen && source.flush) {
      await this.#job?.fireHooks('inside', async () => {
        // The hooks of the start are still due if the app's `context.run` has not called the handler.
        await this.fireStartHooks();
        await (source.beforeCommit ? source.beforeCommit(this.handle) : this.flush());
      });
      // A hook may not have awaited its calls.
      await this.#job?.close();
    }
    this.#isOpen = false;
    if (this.#ending) throw this.#reason ?? ratchetError('TRANSACTION_CUT_OFF', this.owner);
    const { timeoutMs = Infinity } = source;
    if (realTime.monotonicMs() - this.#beganMs < timeoutMs) return;
    const problem =
      `was exceeded. ${this.owner} took longer than ${timeoutMs} ms, so the client rolled its transaction back. ` +
      'Raise the timeout, or do less work in one transaction.';
    throw ratchetError('INVALID_OPTION', [{ option: 'handlerTransactions.timeout', problem }]);
  }

  async commit(
    last: () => Promise<boolean>,
    isThere = async () => !(await this.isClaimHeld()),
  ): Promise<CommitEnd> {
    if (!(await last())) return 'refused';
    this.#decide(true);
    try {
      await this.#awaitReply(this.loan.ended);
      this.#job?.noteReported();
    } catch (thrown) {
      const error = driverErrorOf(thrown);
      if (isRefusal(error)) throw error;
      return { inDoubt: toStoreError(error) };
    }
    // Check that the commit really happened. A statement that the handler did not await may have failed after Ratchet's
    // last statement. COMMIT then rolls back, and clients still report a success.
    try {
      if (await isThere()) return 'committed';
    } catch (error) {
      return { inDoubt: error };
    }
    throw ratchetError('TRANSACTION_BROKEN', this.owner);
  }

  end(reason?: Error): Promise<void> {
    if (!this.#ending) this.#reason = reason;
    return (this.#ending ??= this.#end());
  }

  abandon(reason: Error): Promise<void> {
    this.#abandoned.abort();
    return this.end(reason);
  }

  async #end(): Promise<void> {
    const hasThrown = this.#isOpen && !this.#reason;
    this.#isOpen = false;
    // Some clients hide a failed ROLLBACK, and the handler's error may be about another server. So the connection is tested.
    if (hasThrown) {
      const noteFault = (error: unknown): boolean => (this.wasCutOff = classifyFault(error) === 'unknown');
      await within(realTime, CANCEL_AFTER_MS, this.query('select 1', []).catch(noteFault));
    }
    this.#decide(false);
    const deadlineMs = realTime.monotonicMs() + ROLLBACK_MS;
    let cause = 'The connection does not respond.';
    // The ROLLBACK is queued behind the handler's statements, so those statements are canceled until the ROLLBACK has
    // run.
    while (!(await within(realTime, CANCEL_AFTER_MS, this.loan.ended))) {
      if (realTime.monotonicMs() > deadlineMs) {
        this.parts.logger.warn('ROLLBACK_SLOW', { handler: this.owner, ms: ROLLBACK_MS, cause });
        return;
      }
      const cancel = this.parts.outsideClient
        .query({ text: CANCEL }, [this.#backend?.['pid'], this.#backend?.['began']])
        .catch((error: unknown) => (cause = errorMessage(error)));
      await within(realTime, ROLLBACK_MS, cancel);
    }
    this.parts.onEnd();
  }

  /** The client commits in the async context in which it began the transaction, so its hooks would lack the job's values. */
  #decide(commit: boolean): void {
    const job = this.#job;
    if (job && !this.#isDecided)
      this.parts.source.bindHooks?.(this.loan.handle, (work) => job.fireHooks('outside', work));
    this.#isDecided = true;
    this.loan.decide(commit);
  }

  #awaitReply<T>(reply: Promise<T>): Promise<T> {
    const timeoutError = (): Error =>
      new StoreError('unknown', 'STORE_FAULT: The database did not reply in time.', 'ETIMEDOUT');
    return inTime(realTime, STATEMENT_GUARD_MS, reply, timeoutError, this.#abandoned.signal);
  }
}
