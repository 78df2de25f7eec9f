/** The transactions in which transactional handlers run, on the application's TypeORM DataSource. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import type { DataSource, EntityManager, QueryRunner } from '../../../jobs/transaction-types.js';
import { DEFAULT_POOL_SIZE } from '../clients/client.js';
import { describeError } from '../../../errors/describe-error.js';
import {
  NestedTransactionOpenError,
  TransactionBrokenError,
  TransactionCutOffError,
  TransactionEndedByHandlerError,
  TransactionOverError,
} from '../../../errors/execution-errors.js';
import { Outstanding } from '../../../support/collections/renewed-map.js';
import { loggerOf } from '../../../support/logging/line-logger.js';
import { redactedMessage } from '../../../support/logging/redact-error.js';
import type { CommitEnd } from '../../../store/transactions.js';
import { realTime, within } from '../../../support/timing/clock.js';
import { READ_ONLY_COLUMN, type Row } from '../sql.js';
import { isRefusal, readOnlyFault, toStoreError } from '../connections/classify-fault.js';
import { borrowRunner, giveUp, run } from '../connections/data-source-sql-client.js';
import { cancelStatement, destroySocket, guarded, STATEMENT_GUARD_MS } from '../connections/driver.js';
import type { BegunTransaction, SourceRequest, TransactionSource } from './sql-app-transactions.js';

/** A rollback that is not answered in this time costs the pool the connection. */
export const ROLLBACK_MS = 5_000;
/** What is still under way at a rollback may take so long; then it is canceled. */
export const ANSWER_MS = 250;

/** What is there at run time, in TypeORM 0.3 and 1.x alike. */
type Runner = Pick<QueryRunner, 'connect' | 'isTransactionActive' | 'manager'> & {
  isReleased: boolean;
  startTransaction: (...given: unknown[]) => Promise<void>;
  transactionDepth: number;
  query: (text: string, parameters?: unknown[], structured?: boolean) => Promise<unknown>;
  stream: (...given: unknown[]) => Promise<unknown>;
  commitTransaction: () => Promise<void>;
  rollbackTransaction: () => Promise<void>;
  release: () => Promise<void>;
  /** Gives the connection up instead of back. */
  releasePostgresConnection?: (error: unknown) => Promise<void>;
};

/** Transactions on the application's own TypeORM DataSource (0.3 and 1.x). */
export class DataSourceTransactions implements TransactionSource {
  readonly option = 'dataSource';

  /** @param guardMs - a statement of ours that gets no answer for so long costs the connection. */
  constructor(
    private readonly dataSource: DataSource,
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

  async begin({ owner, isolation, wanted }: SourceRequest): Promise<BegunTransaction | undefined> {
    const { runner, client, session } = await borrowRunner(this.dataSource);
    try {
      const guard = <T>(reply: Promise<T>): Promise<T> => guarded(client, this.guardMs, reply);
      const query = (text: string, parameters: readonly unknown[]): Promise<Row[]> =>
        guard(run(runner, text, parameters));
      const isWanted = await wanted({ query });
      // An old primary knows no new claim, so its answer does not count. A pooler does not report that its server has changed.
      const isReadOnly = session.pooled
        ? (await query(`select ${READ_ONLY_COLUMN}`, []))[0]?.['readonly'] === 'on'
        : session.isReadOnly;
      if (isReadOnly) throw readOnlyFault('a connection of the DataSource');
      if (!isWanted) {
        await runner.release();
        return undefined;
      }
      await guard(runner.startTransaction(isolation));
      return new DataSourceTransaction(runner as unknown as Runner, owner, this.guardMs);
    } catch (error) {
      await giveUp(runner, error);
      throw toStoreError(error);
    }
  }
}

type State = 'open' | 'closed' | 'settling' | 'refused' | 'sent' | 'committed' | 'over' | 'gone';

/** Whose end the calling code is part of: ours, and what subscribers of the application do when they hear of it. */
const ending = new AsyncLocalStorage<DataSourceTransaction>();

/**
 * One of them. It stands between the handler's manager and the connection: the handler may send what it likes and nest
 * transactions, but not end this one, nor send anything once it has ended itself. So nothing can come between the statement
 * that records the outcome and the COMMIT: that statement is sent when TypeORM, having told its subscribers, asks for the COMMIT.
 *
 * - `open`: the handler works.
 * - `closed`: nothing of the handler's is sent any more, only what subscribers do before the commit.
 * - `settling`: nothing but our last statement.
 * - `refused`: that statement said no.
 * - `sent`: the COMMIT is on its way.
 * - `committed`, `over`: subscribers hear of it.
 * - `gone`: the connection is another's.
 */
class DataSourceTransaction implements BegunTransaction {
  readonly mark = randomUUID();
  readonly isForHandler = true;
  readonly handle: EntityManager;
  readonly manager: EntityManager;
  /** The runner's own methods. */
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
  #last: () => Promise<boolean> = () => Promise.resolve(false);
  #ending: Promise<void> | undefined;
  /** Why it was ended before its handler had. */
  #reason: Error | undefined;
  readonly #whenEnding: Promise<void>;
  #tellEnding!: () => void;

  constructor(
    private readonly runner: Runner,
    private readonly owner: string,
    private readonly guardMs: number,
  ) {
    this.handle = this.manager = runner.manager;
    this.#whenEnding = new Promise((resolve) => (this.#tellEnding = resolve));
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
      // TypeORM releases what is still connected when the application closes its DataSource.
      release: () => this.#ending ?? Promise.reject(new TransactionEndedByHandlerError(owner, 'release()')),
    });
  }

  query(text: string, parameters: readonly unknown[]): Promise<Row[]> {
    // Within the call, as the store's enlistment has it.
    const reply = run(this.#own as unknown as QueryRunner, text, parameters);
    return this.#client().then(
      (client) => guarded(client, this.guardMs, reply),
      () => reply,
    );
  }

  async close(): Promise<void> {
    if (this.#is('open')) this.#state = 'closed';
    await Promise.race([this.#quiet(), this.#whenEnding]);
    if (this.#ending) throw this.#reason ?? new TransactionCutOffError(this.owner);
    const { isReleased, isTransactionActive, transactionDepth } = this.runner;
    // TypeORM releases a runner whose connection is lost; the handler cannot.
    if (isReleased) throw new TransactionCutOffError(this.owner);
    if (!isTransactionActive) throw new TransactionEndedByHandlerError(this.owner, 'what it called');
    if (transactionDepth > 1) throw new NestedTransactionOpenError(this.owner);
  }

  async commit(last: () => Promise<boolean>): Promise<CommitEnd> {
    this.#last = last;
    try {
      await ending.run(this, () => this.#own.commitTransaction());
    } catch (error) {
      if (this.#is('refused')) return 'refused';
      if (this.#is('sent') && !isRefusal(error) && describeError(error).code !== 'TRANSACTION_BROKEN') {
        destroySocket(await this.#client());
        return { inDoubt: error };
      }
      if (!this.#is('committed')) throw error;
      loggerOf('RatchetTransaction').warn(
        `${this.owner}: a subscriber failed after the commit, which stands: ${redactedMessage(error)}`,
      );
    }
    // A subscriber that left a nested transaction open: TypeORM has ended that instead.
    if (!this.#is('committed')) throw new NestedTransactionOpenError(this.owner);
    return 'committed';
  }

  end(reason?: Error): Promise<void> {
    if (!this.#ending) {
      this.#reason = reason;
      this.#ending = this.#end();
      this.#tellEnding();
    }
    return this.#ending;
  }

  async abandon(reason: Error): Promise<void> {
    if (!this.#is('settling') && !this.#is('sent')) return this.end(reason);
    // What was sent is answered by the socket's end, and whoever waits for it ends the transaction.
    destroySocket(await this.#client());
    await this.#whenEnding;
    await this.#ending;
  }

  async #end(): Promise<void> {
    const { runner } = this;
    const committed = this.#state === 'committed';
    this.#state = 'over';
    try {
      if (runner.isReleased) return;
      if (!committed && runner.isTransactionActive) await this.#rollBack();
      await this.#own.release();
    } catch (error) {
      loggerOf('RatchetTransaction').warn(
        `${this.owner}: its transaction could not be rolled back, so its connection is closed: ${redactedMessage(error)}`,
      );
      await this.#giveUp(error);
    } finally {
      this.#state = 'gone';
      // TypeORM would refuse with an error of its own that does not say why.
      runner.isReleased = false;
    }
  }

  async #rollBack(): Promise<void> {
    const { runner } = this;
    const canceled = !(await within(realTime, ANSWER_MS, this.#quiet()));
    if (canceled) {
      await cancelStatement(await this.#client());
      // What was sent behind it is refused by the broken transaction. Only then is the connection free for the ROLLBACK.
      await this.#answered(this.#quiet());
    }
    // Whatever savepoints are open: all of it.
    runner.transactionDepth = 1;
    await this.#answered(ending.run(this, () => this.#own.rollbackTransaction()));
    if (runner.isTransactionActive) throw new Error('a nested transaction began meanwhile');
    if (canceled) await this.#giveUp(new Error('a statement was canceled'));
  }

  /** What the handler has sent is answered. */
  #quiet(): Promise<unknown> {
    return Promise.allSettled(this.#inFlight);
  }

  /** Costs the connection when it takes too long. */
  async #answered(reply: Promise<unknown>): Promise<void> {
    if (!(await within(realTime, ROLLBACK_MS, reply))) {
      destroySocket(await this.#client());
      throw new Error(`no answer within ${String(ROLLBACK_MS)} ms`);
    }
    await reply;
  }

  #giveUp(error: unknown): Promise<void> {
    const giving = this.runner.releasePostgresConnection?.bind(this.runner);
    return giveUp({ release: this.#own.release, releasePostgresConnection: giving }, error);
  }

  /** What the manager sends, and what the runner sends of itself to end the transaction. */
  #send(...given: Parameters<Runner['query']>): Promise<unknown> {
    const [text] = given;
    if (text === 'COMMIT' && ending.getStore() === this)
      return this.#is('closed') ? this.#commit() : this.#refuse(text);
    return this.#ifOpen(text, () => this.#own.query(...given));
  }

  /** Past the runner, which does not tell what was answered: a broken transaction answers COMMIT with ROLLBACK, not with an error. */
  async #commit(): Promise<void> {
    this.#state = 'settling';
    await Promise.race([this.#quiet(), this.#whenEnding]);
    if (!(await this.#last())) {
      this.#state = 'refused';
      throw new TransactionOverError(this.owner, 'COMMIT');
    }
    const client = await this.#client();
    this.#state = 'sent';
    const { command } = await guarded(client, this.guardMs, client.query('COMMIT'));
    if (command !== 'COMMIT') throw new TransactionBrokenError(this.owner);
    this.#state = 'committed';
  }

  #client(): Promise<{ query(text: string): Promise<{ command: string }> }> {
    return this.#own.connect() as Promise<{ query(text: string): Promise<{ command: string }> }>;
  }

  /** Ours do not come this way. */
  #nested(call: string, end: () => Promise<void>): Promise<void> {
    if (!this.#maySend()) return this.#refuse(call);
    if (this.runner.transactionDepth <= 1)
      return Promise.reject(new TransactionEndedByHandlerError(this.owner, call));
    return end();
  }

  #refuse(what: unknown): Promise<never> {
    return Promise.reject(this.#reason ?? new TransactionOverError(this.owner, what));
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
