/**
 * Begins and ends the transactions of transactional handlers and steps on the app's TypeORM DataSource.
 * `callers-transactions.ts` uses this unless the option `handlerTransactions` is set. The job's outcome must be the
 * last statement before the COMMIT, and the handler must not end the transaction itself.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import { isRatchetError, ratchetError } from '../../../errors/catalogue.js';
import type { OwnTransaction } from '../../../jobs/own-transaction.js';
import type { DataSource, EntityManager, QueryRunner } from '../../../jobs/definition/transaction-types.js';
import { requireMember } from '../../../errors/private-member.js';
import { DEFAULT_POOL_SIZE, logFailedHook } from '../clients/client.js';
import { startWithoutHooks } from '../clients/typeorm-start-hooks.js';
import { describeError } from '../../../errors/describe-error.js';
import { Outstanding } from '../../../support/collections/renewed-map.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import type { CommitEnd } from '../../../store/transactions/transactions.js';
import { realTime, within } from '../../../support/timing/clock.js';
import { READ_ONLY_COLUMN, type Row } from '../sql/statements.js';
import { classifyFault, isRefusal, readOnlyFault, toStoreError } from '../connections/classify-fault.js';
import { borrowRunner, discardRunner, run } from '../connections/data-source-sql-client.js';
import { cancelStatement, destroySocket, guarded, STATEMENT_GUARD_MS } from '../connections/driver.js';
import type { StartedTransaction, SourceRequest, TransactionSource } from './sql-app-transactions.js';

/** The maximum wait for a rollback. After this time, the connection of a DataSource is closed. */
export const ROLLBACK_MS = 5_000;
/** How long a rollback waits for the handler's running statements before they are canceled. */
export const CANCEL_AFTER_MS = 250;

/** The members that a QueryRunner has at run time in both TypeORM 0.3 and 1.x, including internal ones. */
type Runner = Pick<QueryRunner, 'connect' | 'isTransactionActive' | 'manager'> & {
  isReleased: boolean;
  startTransaction: (...given: unknown[]) => Promise<void>;
  transactionDepth: number;
  query: (text: string, parameters?: unknown[], structured?: boolean) => Promise<unknown>;
  stream: (...given: unknown[]) => Promise<unknown>;
  commitTransaction: () => Promise<void>;
  rollbackTransaction: () => Promise<void>;
  release: () => Promise<void>;
  /** Releases the runner so that the pool closes the connection instead of reusing it. */
  releasePostgresConnection?: (error: unknown) => Promise<void>;
};

/** Begins transactions on the app's own TypeORM DataSource (0.3 or 1.x). */
export class DataSourceTransactions implements TransactionSource {
  readonly option = 'dataSource';

  /** @param guardMs - If a statement of Ratchet gets no reply within this time, the connection is closed. */
  constructor(
    private readonly dataSource: DataSource,
    private readonly logger: EngineLogger,
    private readonly guardMs = STATEMENT_GUARD_MS,
  ) {}

  get poolSize(): number {
    const { driver, options } = this.dataSource as unknown as {
      driver?: { master?: { options?: { max?: unknown } } };
      options: { poolSize?: unknown; extra?: { max?: unknown } };
    };
    const known = [driver?.master?.options?.max, options.extra?.max, options.poolSize].map(Number);
    return known.find((size) => Number.isInteger(size) && size > 0) ?? DEFAULT_POOL_SIZE;
  }

  async begin({ owner, isolation, wanted }: SourceRequest): Promise<StartedTransaction | undefined> {
    const { runner, client, session } = await borrowRunner(this.dataSource);
    try {
      requireInternals(runner as Partial<Runner>);
      const guard = <T>(reply: Promise<T>): Promise<T> => guarded(client, this.guardMs, reply);
      const query = (text: string, parameters: readonly unknown[]): Promise<Row[]> =>
        guard(run(runner, text, parameters));
      const isWanted = await wanted({ query });
      // Reject a read-only server. After a failover, it may be the old primary, where `isWanted` would check the job's
      // claim against outdated data. A connection pooler can switch servers unnoticed, so behind a pooler this check
      // needs a query.
      const isReadOnly = session.pooled
        ? (await query(`select ${READ_ONLY_COLUMN}`, []))[0]?.['readonly'] === 'on'
        : session.isReadOnly;
      if (isReadOnly) throw readOnlyFault('a connection of the DataSource');
      if (!isWanted) {
        await runner.release();
        return undefined;
      }
      const startHooks = await guard(startWithoutHooks(runner, () => runner.startTransaction(isolation)));
      return new DataSourceTransaction(
        runner as unknown as Runner,
        this.dataSource,
        owner,
        this.guardMs,
        this.logger,
        startHooks,
      );
    } catch (error) {
      await discardRunner(runner, error);
      throw isRatchetError(error, 'UNSUPPORTED_LIBRARY') ? error : toStoreError(error);
    }
  }
}

/**
 * Without `transactionDepth`, a handler could commit before its outcome is recorded. Without
 * `releasePostgresConnection`, a connection whose rollback has failed would return to the pool.
 */
function requireInternals({ transactionDepth, releasePostgresConnection }: Partial<Runner>): void {
  requireMember('TypeORM', 'QueryRunner.transactionDepth', typeof transactionDepth === 'number');
  requireMember('TypeORM', 'QueryRunner.releasePostgresConnection', releasePostgresConnection);
}

type State = 'open' | 'closed' | 'settling' | 'refused' | 'sent' | 'committed' | 'over' | 'gone';

/**
 * Holds the transaction that Ratchet is committing or rolling back. Statements sent in this async context come from
 * Ratchet or from TypeORM entity subscribers. This distinguishes them from statements that the handler sends too late.
 */
const ending = new AsyncLocalStorage<DataSourceTransaction>();

/**
 * One transaction of a handler. This class wraps the methods of the QueryRunner. The handler may send any statement and
 * nest transactions, but cannot end this transaction, and cannot send anything after the handler has finished.
 *
 * Nothing may run between the statement that records the job's outcome and the COMMIT. So that statement is sent only
 * when TypeORM has notified its entity subscribers and is about to send the COMMIT. The states are:
 *
 * - `open`: The handler is running.
 * - `closed`: The handler can no longer send statements. TypeORM entity subscribers still can, before the commit.
 * - `settling`: Only Ratchet's last statement, which records the outcome, may be sent.
 * - `refused`: The last statement did not record the outcome, so there is no commit.
 * - `sent`: The COMMIT has been sent, and has no reply yet.
 * - `committed`, `over`: The transaction is ending, and the entity subscribers are being notified.
 * - `gone`: The connection has been released, and other code may be using it.
 */
class DataSourceTransaction implements StartedTransaction {
  readonly mark = randomUUID();
  readonly isForHandler = true;
  readonly handle: EntityManager;
  readonly manager: EntityManager;
  wasCutOff = false;
  /** The original methods of the runner, which bypass the checks of this class. */
  readonly #own: Pick<
    Runner,
    | 'connect'
    | 'query'
    | 'stream'
    | 'startTransaction'
    | 'commitTransaction'
    | 'rollbackTransaction'
    | 'release'
  >;
  readonly #inFlight = new Outstanding();
  #state: State = 'open';
  #job: OwnTransaction | undefined;
  #last: () => Promise<boolean> = () => Promise.resolve(false);
  #ending: Promise<void> | undefined;
  /** The reason why the transaction was ended while its handler was still running. */
  #reason: Error | undefined;
  readonly #whenEnding: PromiseWithResolvers<void> = Promise.withResolvers();

  constructor(
    private readonly runner: Runner,
    private readonly dataSource: DataSource,
    private readonly owner: string,
    private readonly guardMs: number,
    private readonly logger: EngineLogger,
    /** Notifies the app's subscribers of the start. Undefined once that has happened. */
    private startHooks: (() => Promise<void>) | undefined,
  ) {
    this.handle = this.manager = runner.manager;
    this.#own = {
      connect: runner.connect.bind(runner),
      startTransaction: runner.startTransaction.bind(runner),
      query: runner.query.bind(runner),
      stream: runner.stream.bind(runner),
      commitTransaction: runner.commitTransaction.bind(runner),
      rollbackTransaction: runner.rollbackTransaction.bind(runner),
      release: runner.release.bind(runner),
    };
    const { connect, startTransaction, commitTransaction, rollbackTransaction, stream } = this.#own;
    Object.assign(runner, {
      connect: () => (this.#is('gone') ? this.#refuse('connect()') : connect()),
      startTransaction: (...given: unknown[]) =>
        this.#maySend() ? startTransaction(...given) : this.#refuse('START TRANSACTION'),
      query: (...given: Parameters<Runner['query']>) => this.#send(...given),
      stream: (...given: unknown[]) => this.#ifOpen(given[0], () => stream(...given)),
      commitTransaction: () => this.#nested('commitTransaction()', commitTransaction),
      rollbackTransaction: () => this.#nested('rollbackTransaction()', rollbackTransaction),
      // A handler must not call `release()`. TypeORM also calls it on connected runners when the app closes its
      // DataSource, so the call succeeds once the transaction is ending.
      release: () =>
        this.#ending ?? Promise.reject(ratchetError('TRANSACTION_ENDED_BY_HANDLER', owner, 'release()')),
    });
  }

  attach(own: OwnTransaction): void {
    this.#job = own;
  }

  fireStartHooks(): Promise<void> | undefined {
    const fire = this.#takeStartHooks();
    return fire && (this.#job?.fireHooks('outside', fire) ?? fire());
  }

  #takeStartHooks(): (() => Promise<void>) | undefined {
    const { startHooks } = this;
    this.startHooks = undefined;
    return startHooks;
  }

  query(text: string, parameters: readonly unknown[]): Promise<Row[]> {
    // The statement is sent before anything is awaited, as `TransactionStatements.enlist` requires.
    const reply = run(this.#own as unknown as QueryRunner, text, parameters);
    return this.#client().then(
      (client) => guarded(client, this.guardMs, reply),
      () => reply,
    );
  }

  async close(): Promise<void> {
    if (this.#is('open')) this.#state = 'closed';
    await Promise.race([this.#waitForStatements(), this.#whenEnding.promise]);
    if (this.#ending) throw this.#reason ?? ratchetError('TRANSACTION_CUT_OFF', this.owner);
    const { isReleased, isTransactionActive, transactionDepth } = this.runner;
    // The handler cannot release the runner, so a released runner means that TypeORM has lost the connection.
    if (isReleased) throw ratchetError('TRANSACTION_CUT_OFF', this.owner);
    if (!isTransactionActive)
      throw ratchetError('TRANSACTION_ENDED_BY_HANDLER', this.owner, 'one of its calls');
    if (transactionDepth > 1) throw ratchetError('NESTED_TRANSACTION_OPEN', this.owner);
  }

  async commit(last: () => Promise<boolean>): Promise<CommitEnd> {
    this.#last = last;
    try {
      await this.#withSubscribers('inside', this.#own.commitTransaction);
    } catch (error) {
      if (this.#is('refused')) return 'refused';
      if (this.#is('sent') && !isRefusal(error) && describeError(error).code !== 'TRANSACTION_BROKEN') {
        destroySocket(await this.#client());
        return { inDoubt: error };
      }
      if (!this.#is('committed')) throw error;
      this.logger.warn('SUBSCRIBER_FAILED', { handler: this.owner, error });
    }
    // If a TypeORM entity subscriber left a nested transaction open, TypeORM has committed only that nested
    // transaction.
    if (!this.#is('committed')) throw ratchetError('NESTED_TRANSACTION_OPEN', this.owner);
    return 'committed';
  }

  end(reason?: Error): Promise<void> {
    if (!this.#ending) {
      this.#reason = reason;
      this.#ending = this.#end();
      this.#whenEnding.resolve();
    }
    return this.#ending;
  }

  async abandon(reason: Error): Promise<void> {
    if (!this.#is('settling') && !this.#is('sent')) return this.end(reason);
    // Destroying the socket makes the pending statement fail. The code that waits for that statement then ends the
    // transaction.
    destroySocket(await this.#client());
    await this.#whenEnding.promise;
    await this.#ending;
  }

  async #end(): Promise<void> {
    const { runner } = this;
    const committed = this.#state === 'committed';
    this.#state = 'over';
    try {
      this.wasCutOff = runner.isReleased;
      if (runner.isReleased) return;
      if (!committed && runner.isTransactionActive) await this.#rollBack();
      await this.#own.release();
    } catch (error) {
      this.wasCutOff = runner.isReleased || classifyFault(error) === 'unknown';
      this.logger.warn('ROLLBACK_FAILED', { handler: this.owner, error });
      await this.#discardConnection(error);
    } finally {
      this.#state = 'gone';
      // While `isReleased` is set, TypeORM rejects any further statement of the handler with its own error. Reset the
      // flag, so that the handler gets Ratchet's error, which explains the cause better.
      runner.isReleased = false;
    }
  }

  async #rollBack(): Promise<void> {
    const { runner } = this;
    const canceled = !(await within(realTime, CANCEL_AFTER_MS, this.#waitForStatements()));
    if (canceled) {
      await cancelStatement(await this.#client());
      // Canceling a statement aborts the transaction, so the handler's queued statements fail too. The ROLLBACK can
      // only be sent after all of them have failed.
      await this.#awaitReply(this.#waitForStatements());
    }
    // The hooks of the start are still due if the handler was never called, and a hook of the rollback may rely on them.
    const startHooks = this.#takeStartHooks();
    if (startHooks)
      await this.#awaitReply(
        this.#withSubscribers('outside', startHooks).catch((error: unknown) => logFailedHook('start', error)),
      );
    // A depth of 1 makes TypeORM roll back the whole transaction, even if savepoints are still open.
    runner.transactionDepth = 1;
    await this.#awaitReply(this.#withSubscribers('outside', this.#own.rollbackTransaction));
    if (runner.isTransactionActive) throw new Error('A nested transaction began during the rollback.');
    if (canceled) await this.#discardConnection(new Error('A statement on this connection was canceled.'));
  }

  /** Commits or rolls back, so that TypeORM notifies its entity subscribers in the async context of the handler. */
  #withSubscribers(hooks: 'inside' | 'outside', end: () => Promise<void>): Promise<void> {
    const fire = (): Promise<void> => ending.run(this, end);
    return this.#job?.fireHooks(hooks, fire) ?? fire();
  }

  /** Resolves when all statements that the handler has sent are answered. */
  #waitForStatements(): Promise<unknown> {
    return Promise.allSettled(this.#inFlight);
  }

  /** Waits for a reply. If the reply takes longer than `ROLLBACK_MS`, this closes the connection and throws. */
  async #awaitReply(reply: Promise<unknown>): Promise<void> {
    if (!(await within(realTime, ROLLBACK_MS, reply))) {
      destroySocket(await this.#client());
      throw new Error(`The database did not reply within ${String(ROLLBACK_MS)} ms.`);
    }
    await reply;
  }

  #discardConnection(error: unknown): Promise<void> {
    const releaseWithError = this.runner.releasePostgresConnection?.bind(this.runner);
    return discardRunner({ release: this.#own.release, releasePostgresConnection: releaseWithError }, error);
  }

  /**
   * Replaces `runner.query`. It receives the handler's statements, and also the COMMIT or ROLLBACK that TypeORM sends.
   */
  #send(...given: Parameters<Runner['query']>): Promise<unknown> {
    const [text] = given;
    if (text === 'COMMIT' && ending.getStore() === this)
      return this.#is('closed') ? this.#commit() : this.#refuse(text);
    // The app's services cannot know that the handler has returned. As in a request, their statements join or follow the commit.
    if (this.#job?.isAdopted && this.#is('closed')) return this.#inFlight.add(this.#own.query(...given));
    if (this.#job?.isAdopted && (this.#is('settling') || this.#is('sent')))
      return this.#sendAfterCommit(given);
    return this.#ifOpen(text, () => this.#own.query(...given));
  }

  async #sendAfterCommit(given: Parameters<Runner['query']>): Promise<unknown> {
    if (!(await this.#job?.committed)) return this.#refuse(given[0]);
    const runner = this.dataSource.createQueryRunner() as unknown as Runner;
    return runner.query(...given).finally(() => runner.release());
  }

  /**
   * Records the outcome and commits. The COMMIT goes directly to the pg client, because the runner hides the command
   * tag. An aborted transaction answers a COMMIT with the tag ROLLBACK instead of an error.
   */
  async #commit(): Promise<void> {
    // A subscriber may not have awaited its calls.
    await Promise.race([this.#job?.close(), this.#whenEnding.promise]);
    if (!this.#is('closed')) return this.#refuse('COMMIT');
    this.#state = 'settling';
    await Promise.race([this.#waitForStatements(), this.#whenEnding.promise]);
    if (!(await this.#last())) {
      this.#state = 'refused';
      throw ratchetError('TRANSACTION_OVER', this.owner, 'COMMIT');
    }
    const client = await this.#client();
    this.#state = 'sent';
    const { command } = await guarded(client, this.guardMs, client.query('COMMIT'));
    if (command !== 'COMMIT') throw ratchetError('TRANSACTION_BROKEN', this.owner);
    this.#state = 'committed';
    this.#job?.end(true);
  }

  #client(): Promise<{ query(text: string): Promise<{ command: string }> }> {
    return this.#own.connect() as Promise<{ query(text: string): Promise<{ command: string }> }>;
  }

  /**
   * Handles a commit or rollback from the app's code, which may only end a nested transaction. Ratchet's own commit and
   * rollback bypass this method.
   */
  #nested(call: string, end: () => Promise<void>): Promise<void> {
    if (!this.#maySend()) return this.#refuse(call);
    if (this.runner.transactionDepth <= 1)
      return Promise.reject(ratchetError('TRANSACTION_ENDED_BY_HANDLER', this.owner, call));
    return end();
  }

  #refuse(what: unknown): Promise<never> {
    return Promise.reject(this.#reason ?? ratchetError('TRANSACTION_OVER', this.owner, what));
  }

  #is(state: State): boolean {
    return this.#state === state;
  }

  #maySend(): boolean {
    if (this.#state === 'open') return true;
    return ending.getStore() === this && ['closed', 'committed', 'over'].includes(this.#state);
  }

  #ifOpen<T>(what: unknown, send: () => Promise<T>): Promise<T> {
    if (!this.#maySend()) return this.#refuse(what);
    return this.#inFlight.add(send());
  }
}
