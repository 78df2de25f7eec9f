/**
 * The transactions in which transactional handlers run, on the client of the option `handlerTransactions`. Clients lend a
 * transaction to a callback; ours waits there until the engine has decided, and then returns or throws.
 */
import { randomUUID } from 'node:crypto';
import { clientOf } from '../clients/any-client.js';
import type { ClientTransaction, HandlerTransactionSource } from '../clients/client.js';
import { InvalidOptionError } from '../../../errors/boot-errors.js';
import { ForeignTransactionError } from '../../../errors/enqueue-errors.js';
import {
  TransactionBrokenError,
  TransactionCutOffError,
  TransactionOverError,
} from '../../../errors/execution-errors.js';
import { loggerOf } from '../../../support/logging/line-logger.js';
import { redactedMessage } from '../../../support/logging/redact-error.js';
import type { CommitEnd } from '../../../store/transactions.js';
import type { JobStore } from '../../../store/job-store.js';
import { StoreError } from '../../../store/store-fault.js';
import { inTime, realTime, within } from '../../../support/timing/clock.js';
import { READ_ONLY_COLUMN, type Row, type SqlClient } from '../sql.js';
import { isRefusal, readOnlyFault, toConnectError, toStoreError } from '../connections/classify-fault.js';
import { driverErrorOf, sendThrough } from '../connections/client-statements.js';
import { ANSWER_MS, ROLLBACK_MS } from './data-source-transactions.js';
import { STATEMENT_GUARD_MS } from '../connections/driver.js';
import { ReadOnlyConnections } from '../connections/read-only-connections.js';
import type { BegunTransaction, SourceRequest, TransactionSource } from './sql-app-transactions.js';

const CONNECT_MS = 10_000;
const DISCARD_MS = 1_000;
/** Most clients hide the queue of their pool. A transaction that takes longer to begin is taken to be in it. */
const QUEUED_AFTER_MS = 250;

/** Names the transaction in pg_stat_activity, without giving it an id that would hold up vacuum. */
const SELECT_BACKEND = `select pg_backend_pid()::text as pid, extract(epoch from now())::text as began, ${READ_ONLY_COLUMN}`;
const CANCEL = `select pg_cancel_backend(pid) from pg_stat_activity
  where pid = $1::int and extract(epoch from xact_start) = $2::numeric and state = 'active' and query !~* '^rollback'`;

export interface LentTransactionsParts {
  readonly source: HandlerTransactionSource;
  /** For questions beside the transaction. */
  readonly beside: SqlClient;
  readonly store: Pick<JobStore, 'reachedBy'>;
  /** Told when one has ended, since its client may not tell. */
  readonly onEnd: () => void;
}

export class LentTransactions implements TransactionSource {
  readonly option = 'handlerTransactions';
  readonly #borrowers = new Set<{ readonly sinceMs: number }>();
  readonly #readOnly = new ReadOnlyConnections();
  /** The sessions that were discarded since a transaction last began. */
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

  async begin({ owner, isolation, wanted }: SourceRequest): Promise<BegunTransaction | undefined> {
    const { beside, store } = this.parts;
    const stands = (): Promise<boolean> =>
      wanted({ query: (text, parameters) => beside.query({ text }, parameters) });
    if (!(await stands())) return undefined;
    const borrower = { sinceMs: realTime.monotonicMs() };
    this.#borrowers.add(borrower);
    const loan = await borrow(this.parts.source, isolation).finally(() => this.#borrowers.delete(borrower));
    try {
      const transaction = new LentTransaction(this.parts, loan, owner, stands);
      const backend = await transaction.findBackend();
      if (backend?.['readonly'] === 'on') {
        await this.#discard(transaction, backend['pid']);
        throw readOnlyFault('a connection of handlerTransactions');
      }
      this.#discardedPids.clear();
      this.#reaches ||= await store.reachedBy(transaction);
      if (!this.#reaches) throw new ForeignTransactionError('database of the option handlerTransactions');
      return transaction;
    } catch (error) {
      loan.decide(false);
      await within(realTime, ROLLBACK_MS, loan.ended);
      throw error;
    }
  }

  /** Whether a discard works depends on the version of the client. It has not worked if the pool gives out the same session again. */
  async #discard(transaction: LentTransaction, pid: unknown): Promise<void> {
    if (this.#discardedPids.has(pid)) this.#readOnly.warnOfKept('client in handlerTransactions');
    if (this.#discardedPids.size > this.poolSize) this.#discardedPids.clear();
    this.#discardedPids.add(pid);
    await transaction.discard();
  }
}

interface Loan {
  readonly handle: unknown;
  /** Only the first call counts. */
  decide(commit: boolean): void;
  /** Resolves when the client has committed. */
  readonly ended: Promise<unknown>;
  /** The client has given it up. Nothing may be sent then: on a lost connection postgres.js 3 throws where nobody can catch it. */
  isLost(): boolean;
}

/** @throws StoreError. A connection that comes too late is given back at once. */
async function borrow(source: HandlerTransactionSource, isolation: string | undefined): Promise<Loan> {
  let decide!: Loan['decide'];
  const decision = new Promise<boolean>((resolve) => (decide = resolve));
  let ended!: Loan['ended'];
  let isLost = false;
  const lent = new Promise((resolve, reject) => {
    ended = source.run(async (handle) => {
      resolve(handle);
      const commit = await decision;
      // Nobody waits for this callback any more, and its end would send a ROLLBACK.
      if (isLost) await new Promise(() => undefined);
      if (!commit) throw new Error('Ratchet rolls the transaction of a handler back');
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
      () => new Error(`no connection came within ${waitMs} ms`),
    );
    return { handle, decide, ended, isLost: () => isLost };
  } catch (thrown) {
    decide(false);
    const error = driverErrorOf(thrown);
    if (isRefusal(error)) throw toConnectError(error);
    // Each pool has words of its own for being full or closed, and none of that is the job's fault.
    const words = `STORE_FAULT: handlerTransactions: its client did not begin a transaction: ${error.message}${advice ? ` (${advice})` : ''}`;
    throw new StoreError('unavailable', words, error.code, { cause: error });
  }
}

class LentTransaction implements BegunTransaction {
  readonly mark = randomUUID();
  readonly isForHandler = true;
  readonly handle: unknown;
  /** Ours, past the guard. */
  readonly #own: ClientTransaction;
  readonly #abandoned = new AbortController();
  readonly #beganMs = realTime.monotonicMs();
  #backend: Row | undefined;
  #isOpen = true;
  #ending: Promise<void> | undefined;
  /** Why it was ended before its handler had. */
  #reason: Error | undefined;

  constructor(
    private readonly parts: LentTransactionsParts,
    private readonly loan: Loan,
    private readonly owner: string,
    private readonly stands: () => Promise<boolean>,
  ) {
    const own = clientOf(loan.handle)?.open(loan.handle);
    if (!own) {
      const problem = 'its client began no transaction; switch transactions on in its settings';
      throw new InvalidOptionError([{ option: 'handlerTransactions', problem }]);
    }
    this.#own = own;
    const requireOpen = (statement: unknown): void => {
      if (!this.#isOpen) throw this.#reason ?? new TransactionOverError(owner, statement);
      if (loan.isLost()) throw new TransactionCutOffError(owner);
    };
    this.handle = parts.source.guard?.(loan.handle, requireOpen) ?? loan.handle;
  }

  async findBackend(): Promise<Row | undefined> {
    try {
      [this.#backend] = await this.query(SELECT_BACKEND, []);
      return this.#backend;
    } catch (error) {
      throw toConnectError(error);
    }
  }

  /** Keeps the pool from using the connection again, where the client allows that. A rollback must follow. Never rejects. */
  async discard(): Promise<void> {
    const { discardOnRelease, discardNow, dropsLate } = this.#own;
    if (discardOnRelease?.() || !discardNow) return;
    await within(realTime, DISCARD_MS, discardNow());
    // postgres.js must notice the loss before the callback ends (see Loan.isLost). After a blocked event loop, the first timer can
    // fire before the socket is read.
    if (dropsLate && !(await within(realTime, DISCARD_MS, this.loan.ended)))
      await within(realTime, DISCARD_MS, this.loan.ended);
  }

  query(text: string, parameters: readonly unknown[]): Promise<Row[]> {
    if (this.loan.isLost())
      return Promise.reject(
        new StoreError('unknown', 'STORE_FAULT: the connection to the database broke', undefined),
      );
    return this.#answered(sendThrough(this.#own, text, parameters));
  }

  async close(): Promise<void> {
    if (this.#isOpen) await this.parts.source.flush?.(this.handle);
    this.#isOpen = false;
    if (this.#ending) throw this.#reason ?? new TransactionCutOffError(this.owner);
    const { timeoutMs = Infinity } = this.parts.source;
    if (realTime.monotonicMs() - this.#beganMs < timeoutMs) return;
    const problem = `${this.owner} took longer than ${timeoutMs} ms, so the client rolled its transaction back. Raise the timeout, or do less in one transaction`;
    throw new InvalidOptionError([{ option: 'handlerTransactions.timeout', problem }]);
  }

  async commit(
    last: () => Promise<boolean>,
    isThere = async () => !(await this.stands()),
  ): Promise<CommitEnd> {
    if (!(await last())) return 'refused';
    this.loan.decide(true);
    try {
      await this.#answered(this.loan.ended);
    } catch (thrown) {
      const error = driverErrorOf(thrown);
      if (isRefusal(error)) throw error;
      return { inDoubt: toStoreError(error) };
    }
    // A statement that the handler left behind may have failed after ours. COMMIT then rolls back, and clients call that a success.
    try {
      if (await isThere()) return 'committed';
    } catch (error) {
      return { inDoubt: error };
    }
    throw new TransactionBrokenError(this.owner);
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
    this.#isOpen = false;
    this.loan.decide(false);
    const deadlineMs = realTime.monotonicMs() + ROLLBACK_MS;
    let trouble = 'its connection does not answer';
    // The ROLLBACK waits behind whatever the handler has sent.
    while (!(await within(realTime, ANSWER_MS, this.loan.ended))) {
      if (realTime.monotonicMs() > deadlineMs) {
        loggerOf('RatchetTransaction').warn(
          `${this.owner}: its transaction has not ended within ${ROLLBACK_MS} ms, and keeps its connection and locks until it does: ${trouble}`,
        );
        return;
      }
      const cancel = this.parts.beside
        .query({ text: CANCEL }, [this.#backend?.['pid'], this.#backend?.['began']])
        .catch((error: unknown) => (trouble = redactedMessage(error)));
      await within(realTime, ROLLBACK_MS, cancel);
    }
    this.parts.onEnd();
  }

  #answered<T>(reply: Promise<T>): Promise<T> {
    const silence = (): Error => new StoreError('unknown', 'STORE_FAULT: no reply came in time', 'ETIMEDOUT');
    return inTime(realTime, STATEMENT_GUARD_MS, reply, silence, this.#abandoned.signal);
  }
}
