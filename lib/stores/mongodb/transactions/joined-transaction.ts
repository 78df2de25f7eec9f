/**
 * Represents one transaction of a `ClientSession` while Ratchet writes in it. `MongoTransactions` creates these objects.
 * The driver reuses a session for the retry of a transaction, and sends a late command outside any transaction. So the
 * commit and the abort wait for Ratchet's calls, and Ratchet's commands are refused once their transaction has ended.
 */
import type { ClientSession, WriteConcernSettings } from 'mongodb';
import { ratchetError, type RatchetErrorOf } from '../../../errors/catalogue.js';
import { withoutValues } from '../../../errors/driver-error.js';
import { TransactionEnd } from '../../../store/transactions/transaction-end.js';
import type { JoinedCall } from '../../../store/transactions/transactions.js';
import { at } from '../../../support/input/shapes.js';
import { realTime } from '../../../support/timing/clock.js';
import type { MongoTransaction } from '../database.js';
import { driverErrorOf, hasLabel } from '../faults.js';
import { countCommands, serverSessionOf, proxySession } from './session-view.js';

/** After a commit without a reply, the app may repeat the commit. A missing job proves nothing for this long. */
const IN_DOUBT_MS = 60_000;

/** The keys are the driver's objects for single transactions. Several stores on one client share the entries. */
const joined = new WeakMap<object, JoinedTransaction>();
const watchedSessions = new WeakSet<ClientSession>();

export class JoinedTransaction implements MongoTransaction, JoinedCall<MongoTransaction> {
  readonly transaction = this;
  /** The session for Ratchet's commands. The driver checks `hasEnded` at the moment when it sends a command. */
  readonly session: ClientSession;
  readonly uncountedSession: ClientSession;
  readonly end: TransactionEnd;
  /** Turns the error of a call into the error for the app. `withTransaction` only retries after the driver's own errors. */
  toAppError = (error: unknown): unknown =>
    hasLabel(driverErrorOf(error), 'TransientTransactionError') ? withoutValues(driverErrorOf(error)) : error;

  readonly #original: ClientSession;
  readonly #identity: object;
  readonly #checks: (() => Promise<void>)[] = [];
  readonly #listeners: (() => void)[] = [];
  #lastCall: Promise<unknown> = Promise.resolve();
  #isClosed = false;
  #inDoubtUntilMs = 0;
  #mayHaveCommitted = false;
  /** Set if a call may have written only a part of its documents. */
  #failure: { readonly error: unknown } | undefined;

  /** Returns the transaction that the session is in right now. */
  static of(session: ClientSession): JoinedTransaction {
    const transaction = joined.get(identityOf(session)) ?? new JoinedTransaction(session);
    joined.set(identityOf(session), transaction);
    if (!watchedSessions.has(session)) watchEnds(session);
    return transaction;
  }

  private constructor(session: ClientSession) {
    this.#original = session;
    this.#identity = identityOf(session);
    // A transaction inherits the read preference of the URL. It runs on the primary anyway, but the driver would refuse every read.
    if (at(this.#identity, 'options', 'readPreference', 'mode') !== 'primary')
      Reflect.deleteProperty(at(this.#identity, 'options') as object, 'readPreference');
    this.session = proxySession(session, { hasEnded: () => !this.isActive });
    this.uncountedSession = proxySession(session, {
      hasEnded: () => !this.isActive,
      serverSession: () => serverSessionOf(session),
    });
    this.end = new TransactionEnd({
      owns: (handle) => handle === this || at(handle, 'transaction') === this.#identity,
      isOpen: () => this.isActive || realTime.monotonicMs() < this.#inDoubtUntilMs,
    });
  }

  get isActive(): boolean {
    return identityOf(this.#original) === this.#identity && this.#original.inTransaction();
  }

  get wasRolledBack(): boolean {
    return !this.isActive && !this.#mayHaveCommitted;
  }

  /** @throws `TRANSACTION_NOT_ACTIVE` once the commit or the abort was called. */
  join(): this {
    if (this.#isClosed || !this.isActive) throw hasEnded();
    return this;
  }

  serially<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#lastCall.then(work).catch((error: unknown) => {
      if (at(driverErrorOf(error), 'name') === 'MongoExpiredSessionError') throw hasEnded();
      const appError = this.toAppError(error);
      const wasCutShort = at(error, 'kind') === 'unknown' || at(error, 'reason') === 'timed_out';
      if (driverErrorOf(error) || wasCutShort) this.#failure ??= { error: appError };
      throw appError;
    });
    this.#lastCall = result.catch(() => undefined);
    return result;
  }

  requireOpen(): Promise<void> {
    return this.isActive ? Promise.resolve() : Promise.reject(hasEnded());
  }

  countCommands(): number {
    return countCommands(this.#original);
  }

  beforeCommit(check: () => Promise<void>): void {
    this.#checks.push(check);
  }

  afterCommit(listener: () => void): void {
    this.#listeners.push(listener);
  }

  /** Refuses further calls, and waits for the earlier ones. Never rejects. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#lastCall;
  }

  /** Runs the app's commit, unless a call or a check has failed. The transaction is then aborted instead. */
  async commit<T>(commit: () => Promise<T>): Promise<T> {
    await this.close();
    try {
      if (this.#failure && this.isActive) throw this.#failure.error;
      for (const check of this.#checks.splice(0)) if (this.isActive) await this.serially(check);
    } catch (error) {
      await this.#original.abortTransaction().catch(() => undefined);
      // `withTransaction` calls this method on every error of a commit.
      throw Object.assign(error as Error, { hasErrorLabel: at(error, 'hasErrorLabel') ?? (() => false) });
    }
    try {
      this.#mayHaveCommitted = true;
      const result = await commitWithMajority(this.#identity, commit);
      this.#inDoubtUntilMs = 0;
      for (const listener of this.#listeners.splice(0)) listener();
      return result;
    } catch (error) {
      // The driver leaves some errors of the connection without a label, so only the server's refusal is certain.
      const isInDoubt =
        hasLabel(error, 'UnknownTransactionCommitResult') || at(error, 'name') !== 'MongoServerError';
      this.#mayHaveCommitted = !hasLabel(error, 'TransientTransactionError');
      this.#inDoubtUntilMs = isInDoubt ? realTime.monotonicMs() + IN_DOUBT_MS : 0;
      throw error;
    }
  }
}

/** The driver creates a new object for each transaction of a session. */
function identityOf(session: ClientSession): object {
  return at(session, 'transaction') as object;
}

/**
 * Commits with the write concern `majority`. Ratchet only reads what a majority has, so it would otherwise miss the job
 * after the wakeup, and an election could lose the job. A concern such as `w: 3` may be weaker or stronger than a
 * majority, so the commit is sent with both concerns. The server only waits when it gets a commit again.
 */
async function commitWithMajority<T>(transaction: object, commit: () => Promise<T>): Promise<T> {
  const { options } = transaction as { options: { writeConcern?: WriteConcernSettings } };
  const { w = 1 } = options.writeConcern ?? {};
  if (w !== 1 && w !== 'majority') await commit();
  options.writeConcern = { ...options.writeConcern, w: 'majority' };
  return await commit();
}

/** `withTransaction` and `endSession` also end a transaction through these two methods. */
function watchEnds(session: ClientSession): void {
  watchedSessions.add(session);
  const [commit, abort] = [session.commitTransaction.bind(session), session.abortTransaction.bind(session)];
  session.commitTransaction = (...given) =>
    joined.get(identityOf(session))?.commit(() => commit(...given)) ?? commit(...given);
  session.abortTransaction = async (...given) => {
    const closing = joined.get(identityOf(session))?.close();
    if (closing) await closing;
    return await abort(...given);
  };
}

function hasEnded(): RatchetErrorOf<'TRANSACTION_NOT_ACTIVE'> {
  return ratchetError(
    'TRANSACTION_NOT_ACTIVE',
    'session',
    'has already ended the transaction of this call',
    'Make the call inside the transaction, and await it before the commit.',
  );
}
