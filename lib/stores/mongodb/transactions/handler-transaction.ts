/**
 * Holds the transaction in which one transactional handler or step runs. `MongoHandlerTransactions` creates these
 * objects. The handler gets a view of the session that stays in this transaction for ever. So a command that comes after
 * a timeout or a rollback is rejected, and never commits by itself.
 */
import type { ClientSession } from 'mongodb';
import { ratchetError } from '../../../errors/catalogue.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import type { AppTransaction, CommitEnd } from '../../../store/transactions/transactions.js';
import { at } from '../../../support/input/shapes.js';
import { inTime, realTime, within } from '../../../support/timing/clock.js';
import { type MongoTransaction, UNCONFIRMED_COMMIT } from '../database.js';
import { CODE, codeOf, driverErrorOf, hasLabel, toStoreError } from '../faults.js';
import { JoinedTransaction } from './joined-transaction.js';
import { proxySession } from './session-view.js';

/** A rollback without a reply is no longer awaited after this long. `AbandonedTransactions` or the server then ends the transaction. */
const ROLLBACK_MS = 2_000;
const COMMIT_MS = 20_000;
const ENDING_METHODS = [
  'commitTransaction',
  'abortTransaction',
  'startTransaction',
  'withTransaction',
  'endSession',
];

const handlerSessions = new WeakMap<ClientSession, JoinedTransaction>();

/** Returns the transaction of a session that a handler has received as `ctx.transaction`. */
export function joinedOfHandler(handle: ClientSession): JoinedTransaction | undefined {
  return handlerSessions.get(handle);
}

export interface HandlerTransactionSettings {
  readonly owner: string;
  /** How long the server lets a transaction stay open. */
  readonly lifetimeMs: number;
  readonly onEnd: () => void;
  /** Aborts the transaction if the server still holds it. Never rejects. */
  readonly abortOnServer: () => Promise<void>;
}

export class HandlerTransaction implements MongoTransaction, AppTransaction {
  readonly isStrict = true;
  readonly handle: ClientSession;
  readonly session: ClientSession;
  readonly uncountedSession: ClientSession;
  readonly #joined: JoinedTransaction;
  readonly #expiresAtMs: number;
  readonly #abandoned = new AbortController();
  #isClosed = false;
  /** The error that prevents the commit, and that later commands of the handler get. */
  #reason: Error | undefined;
  #committing: Promise<unknown> | undefined;
  #ending: Promise<void> | undefined;

  /** @param original - A session whose transaction the server has started already. */
  constructor(
    private readonly original: ClientSession,
    private readonly settings: HandlerTransactionSettings,
  ) {
    this.#expiresAtMs = realTime.monotonicMs() + settings.lifetimeMs;
    this.#joined = JoinedTransaction.of(original);
    this.#joined.toAppError = (error) => this.#explain(error);
    this.session = this.#joined.session;
    this.uncountedSession = this.#joined.uncountedSession;
    this.handle = this.#createHandle();
    handlerSessions.set(this.handle, this.#joined);
  }

  countCommands(): number {
    return this.#joined.countCommands();
  }

  beforeCommit(check: () => Promise<void>): void {
    this.#joined.beforeCommit(check);
  }

  afterCommit(listener: () => void): void {
    this.#joined.afterCommit(listener);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#joined.close();
    this.#requireUsable();
  }

  async commit(last: () => Promise<boolean>): Promise<CommitEnd> {
    await this.close();
    try {
      if (!(await last())) return 'refused';
    } catch (error) {
      throw this.#reason ?? this.#explain(error);
    }
    this.#requireUsable();
    const late = (): Error => new StoreError('unknown', UNCONFIRMED_COMMIT, 'ETIMEDOUT');
    const committing = this.original.commitTransaction();
    this.#committing = inTime(realTime, COMMIT_MS, committing, late, this.#abandoned.signal);
    try {
      await this.#committing;
      return 'committed';
    } catch (error) {
      const isRolledBack =
        hasLabel(error, 'TransientTransactionError') ||
        at(this.original, 'transaction', 'state') === 'TRANSACTION_ABORTED';
      if (isRolledBack) throw this.#explain(toStoreError(error));
      // The driver sends no abort after a commit. If the commit was refused or lost, the job would stay locked for a minute.
      await within(realTime, ROLLBACK_MS, this.settings.abortOnServer());
      return { inDoubt: toStoreError(error) };
    }
  }

  end(reason?: Error): Promise<void> {
    this.#isClosed = true;
    this.#reason ??= reason ?? this.#over();
    return (this.#ending ??= this.#end());
  }

  abandon(reason: Error): Promise<void> {
    this.#abandoned.abort();
    return this.end(reason);
  }

  async #end(): Promise<void> {
    await this.#committing?.catch(() => undefined);
    await within(realTime, ROLLBACK_MS, this.original.endSession());
    this.settings.onEnd();
  }

  #createHandle(): ClientSession {
    const { original } = this;
    const frozen = Object.create(at(original, 'transaction') as object, {
      state: { value: 'TRANSACTION_IN_PROGRESS', writable: true },
    }) as object;
    const refuse = (method: string) => (): never => {
      const error = ratchetError('TRANSACTION_ENDED_BY_HANDLER', this.settings.owner, `${method}()`, false);
      this.#reason ??= error;
      throw error;
    };
    return proxySession(original, {
      ...Object.fromEntries(ENDING_METHODS.map((method) => [method, () => refuse(method)])),
      // `await using` calls this method, which would end the session.
      [Symbol.asyncDispose]: () => refuse('endSession'),
      // The driver reads this property when an operation begins, so a late command fails here with a clear error.
      client: () => {
        const error = this.#whyUnusable() ?? (this.#isClosed ? this.#over() : undefined);
        if (!error) return at(original, 'client');
        // A bulk write copies the enumerable properties to an error of its own, and that fails for `name`.
        if (Object.hasOwn(error, 'name')) Reflect.defineProperty(error, 'name', { enumerable: false });
        throw error;
      },
      // A command that is already on its way still names the transaction, so the server refuses it. Mongoose would
      // save a document without any session if `hasEnded` were true.
      hasEnded: () => false,
      inTransaction: () => () => true,
      transaction: () => (original.inTransaction() ? at(original, 'transaction') : frozen),
    });
  }

  #over(): Error {
    return ratchetError('TRANSACTION_OVER', this.settings.owner, 'a command with the session');
  }

  #requireUsable(): void {
    const error = this.#whyUnusable();
    if (error) throw error;
  }

  #whyUnusable(): Error | undefined {
    return this.#reason ?? (realTime.monotonicMs() >= this.#expiresAtMs ? this.#tooLong() : undefined);
  }

  /** The server gives the same error for a transaction that has expired and for one in which a command has failed. */
  #explain(error: unknown): unknown {
    if (!driverErrorOf(error)) return error;
    if (realTime.monotonicMs() >= this.#expiresAtMs) return this.#tooLong();
    if (codeOf(error) !== CODE.noSuchTransaction) return error;
    const fix =
      'MongoDB has no nested transactions, so rethrow the error, or avoid it, for example with an upsert.';
    return ratchetError('TRANSACTION_BROKEN', this.settings.owner, { cause: error }, fix);
  }

  #tooLong(): Error {
    const { owner, lifetimeMs } = this.settings;
    const message =
      `${owner}: The transaction was open for longer than ${lifetimeMs / 1_000} s, so nothing in it was saved. ` +
      "This limit is MongoDB's transactionLifetimeLimitSeconds. Do slow work outside the transaction, for example in " +
      'a step of its own. If you have raised the limit, the database user needs the privilege getParameter to see that.';
    return new StoreError('fatal', message, undefined, { reason: 'timed_out' });
  }
}
