/**
 * Starts the transactions of transactional handlers and steps, on connections from the app's pool. `TransactionalRunner` and
 * `StepTransactions` call this. The transactions must never take every connection of the pool.
 */
import type { OnModuleInit } from '@nestjs/common';
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { RatchetAbort } from '../../errors/execution-errors.js';
import type { HandlerRegistry, RegisteredHandler } from '../../jobs/handler-registry.js';
import type { TransactionSettings } from '../../jobs/definition/transactional.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type {
  AppTransaction,
  AppTransactionRequest,
  AppTransactions,
  TransactionContext,
  TransactionPool,
} from '../../store/transactions/transactions.js';
import { FaultLog } from '../../store/faults/fault-log.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import type { PoolLoad } from '../../store/nodes/node-vitals.js';
import { isReadOnlyFault } from '../../store/faults/store-fault.js';
import type { StoreConnection } from '../../store/store.js';
import { OwnTransaction } from '../../jobs/own-transaction.js';
import type { Clock } from '../../support/timing/clock.js';
import { NodeStopping, StoreRetries } from '../basics/store-retries.js';
import type { StepTransactionSource } from '../steps/step.js';
import { HandlerTransaction } from './handler-transaction.js';
import { Streaks } from './streaks.js';
import { TransactionTrouble } from './transaction-trouble.js';
import type { NodeBasics } from '../basics/node-basics.js';

/**
 * The number of pool connections that transactional handlers leave free. If the handlers held all connections, handlers
 * that each need a second connection would deadlock.
 */
const RESERVED_CONNECTIONS = 2;
const MIN_POOL_SIZE = RESERVED_CONNECTIONS + 1;
/** The minimum time between two searches of the pool for a writable connection, while all connections are read-only. */
const SEARCH_GAP_MS = 1_000;

/** The members of `HandlerTransactions` that a running job needs. */
export type TransactionSource = Pick<HandlerTransactions, 'begin' | 'mayBeStrict' | 'context'>;

export interface HandlerTransactionsParts extends Pick<NodeBasics, 'events' | 'debug'> {
  readonly store: Pick<StoreConnection, 'name' | 'transactions' | 'repairFor'>;
  readonly handlers: HandlerRegistry;
  /** False if this process runs no jobs. The store and the pool size are then not checked at startup. */
  readonly worker: boolean;
  /** A clock that follows real time, because it times waits for the database. */
  readonly clock: Clock;
  /** True if the app's services look for an ambient transaction, and no option gives them that of a handler. */
  readonly isHiddenFromServices?: boolean;
}

/**
 * Starts the transactions of transactional handlers, as many at a time as the app's pool allows. If a commit gets no
 * reply, this class also keeps asking the database whether that commit succeeded.
 */
export class HandlerTransactions implements OnModuleInit, StepTransactionSource {
  readonly #source: AppTransactions | undefined;
  readonly #retries: StoreRetries;
  readonly #trouble: TransactionTrouble;
  readonly #logger: EngineLogger;
  readonly #conflicts: Streaks;
  readonly #open = new Map<HandlerTransaction, ClaimedJob>();
  #permits: Permits | undefined;

  constructor(private readonly parts: HandlerTransactionsParts) {
    this.#source = parts.store.transactions?.forHandlers;
    const { clock, events } = parts;
    this.#logger = events.logger.named('RatchetTransaction');
    const faults = new FaultLog(clock, this.#logger, events);
    this.#retries = new StoreRetries(clock, faults);
    this.#retries.moveToBackground();
    this.#conflicts = new Streaks(clock);
    this.#trouble = new TransactionTrouble(clock, events);
    parts.handlers.watch({
      check: (handler) => {
        if (parts.worker && handler.transactional) this.#sourceFor([handler]);
      },
    });
  }

  get context(): TransactionContext | undefined {
    return this.parts.store.transactions?.context;
  }

  /** The error message if transactions are currently failing for a reason outside the handlers' code. */
  get fault(): string | undefined {
    return this.#trouble.message;
  }

  /**
   * The number of handler transactions that can run at a time, and the size of the connection pool. Undefined if this
   * process runs no transactional handlers.
   */
  get limit(): ({ readonly atOnce: number } & TransactionPool) | undefined {
    const { handlers, worker } = this.parts;
    const pool = this.#source?.pool;
    if (!worker || !pool || transactionalOf(handlers).length === 0) return undefined;
    return { atOnce: atOnceOf(pool), poolSize: pool.poolSize, option: pool.option };
  }

  /** The load of the handlers' pool, if callers are waiting for one of its connections. Otherwise undefined. */
  get exhaustedPool(): PoolLoad | undefined {
    const pool = this.#source?.pool;
    return pool?.waiting ? { size: pool.poolSize, waiting: pool.waiting } : undefined;
  }

  /**
   * True if a transaction with these settings may read from a fixed snapshot, as it does under REPEATABLE READ or
   * SERIALIZABLE.
   */
  mayBeStrict({ isolation }: TransactionSettings): boolean {
    return this.#source?.mayBeStrict(isolation) ?? false;
  }

  /**
   * Checks at startup that the store and the pool can run the app's transactional handlers.
   *
   * @throws `TRANSACTIONAL_NEEDS_DATA_SOURCE`, `STORE_UNSUPPORTED`, `TRANSACTIONAL_POOL_TOO_SMALL`
   */
  onModuleInit(): void {
    const { handlers, worker } = this.parts;
    const transactional = worker ? transactionalOf(handlers) : [];
    if (transactional.length > 0) this.#sourceFor(transactional);
  }

  /**
   * Starts a transaction for a job, after waiting if too many transactions are already open. Returns undefined if this
   * node has lost its claim on the job. The handler must not run in that case.
   *
   * @param beforeBegin - Is awaited when it is the transaction's turn, just before the transaction starts.
   * @throws StoreError if no connection is available, or the signal's reason if the signal is aborted first.
   */
  async begin(
    job: ClaimedJob,
    { owner, transactional }: Pick<RegisteredHandler, 'owner' | 'transactional'>,
    signal: AbortSignal,
    beforeBegin?: () => Promise<void>,
  ): Promise<HandlerTransaction | undefined> {
    const { store, debug } = this.parts;
    const source = this.#sourceFor([{ owner, transactional }]);
    if (!this.#permits && this.parts.isHiddenFromServices) this.#logger.warn('TRANSACTION_HIDDEN', { owner });
    const permits = (this.#permits ??= new Permits(atOnceOf(source.pool)));
    await permits.take(signal);
    try {
      if (beforeBegin) await beforeBegin();
      const transaction = await this.#beginOnPrimary(source, signal, {
        claim: { id: job.id, claimSeq: job.claimSeq },
        owner,
        isolation: transactional?.isolation,
      });
      if (!transaction) {
        permits.release();
        return undefined;
      }
      const started: HandlerTransaction = new HandlerTransaction({
        job,
        owner,
        transaction,
        own: new OwnTransaction(transaction.handle, this.parts.events, job.name, signal),
        source,
        store,
        debug,
        retries: this.#retries,
        conflicts: this.#conflicts,
        trouble: this.#trouble,
        onEnd: () => {
          this.#open.delete(started);
          permits.release();
        },
      });
      this.#open.set(started, job);
      this.#trouble.worked('begin');
      return started;
    } catch (error) {
      permits.release();
      if (describeError(error).code === 'STORE_FAULT') this.#trouble.failed('begin', error);
      throw error;
    }
  }

  /**
   * Starts a transaction, and tries the pool's other connections if the first is read-only. After a failover, every
   * connection may still lead to the old primary. Each read-only connection that is found is discarded.
   */
  async #beginOnPrimary(
    source: AppTransactions,
    signal: AbortSignal,
    request: AppTransactionRequest,
  ): Promise<AppTransaction | undefined> {
    for (let triesLeft = source.pool.poolSize; ; triesLeft -= 1) {
      try {
        return await source.begin(request);
      } catch (error) {
        const givesUp = triesLeft === 0 || signal.aborted || this.#trouble.ageMs < SEARCH_GAP_MS;
        if (givesUp || !isReadOnlyFault(error)) throw error;
      }
    }
  }

  openJobIds(): string[] {
    return [...this.#open.values()].map(({ id }) => id);
  }

  /** Abandons all open transactions after a failover. They are on the old server, which may never reply. */
  abandonAll(): void {
    for (const [transaction, { name, id }] of this.#open)
      void transaction.abandon(new RatchetAbort('lost', name, id));
  }

  /**
   * Abandons the transactions that are still open at the end of a shutdown. They would otherwise keep their locks, and
   * stop the app's pool from closing.
   *
   * This node does not learn whether a commit in flight succeeded. That is safe, because the next node that locks the
   * job's row sees the true state.
   */
  async close(): Promise<void> {
    this.#retries.stop();
    const stopped = new NodeStopping('the node has stopped');
    await Promise.all([...this.#open.keys()].map((transaction) => transaction.abandon(stopped)));
  }

  #sourceFor(handlers: readonly Pick<RegisteredHandler, 'owner' | 'transactional'>[]): AppTransactions {
    const owners = handlers.map(({ owner }) => owner);
    const { name, transactions } = this.parts.store;
    const source = this.#source;
    if (!source) {
      const feature = `the option transactional (${owners.join(', ')})`;
      throw (
        transactions?.setUpError?.(owners) ??
        ratchetError('STORE_UNSUPPORTED', name, feature, 'transactions for handlers')
      );
    }
    const serializable = handlers.find(({ transactional }) => transactional?.isolation === 'SERIALIZABLE');
    if (serializable && source.lacksSerializable) {
      const feature = `the isolation level SERIALIZABLE (${serializable.owner})`;
      throw ratchetError('STORE_UNSUPPORTED', name, feature, 'serializable transactions');
    }
    const { poolSize, option, lendsPerCommand } = source.pool;
    if (poolSize < MIN_POOL_SIZE && !lendsPerCommand)
      throw ratchetError('TRANSACTIONAL_POOL_TOO_SMALL', owners, poolSize, MIN_POOL_SIZE, option);
    return source;
  }
}

function atOnceOf({ poolSize }: TransactionPool): number {
  return Math.max(1, poolSize - RESERVED_CONNECTIONS);
}

function transactionalOf(handlers: HandlerRegistry): readonly RegisteredHandler[] {
  return handlers.all().filter(({ transactional }) => transactional !== undefined);
}

/** A semaphore. Waiting callers get their permits in the order of arrival. */
export class Permits {
  #free: number;
  readonly #waiting = new Set<() => void>();

  constructor(count: number) {
    this.#free = count;
  }

  /** Waits for a permit. Rejects with the signal's reason if the signal is aborted first. */
  async take(signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    if (this.#free > 0) {
      this.#free -= 1;
      return;
    }
    await new Promise<void>((resolve, reject) => {
      const given = (): void => {
        signal.removeEventListener('abort', aborted);
        resolve();
      };
      const aborted = (): void => {
        this.#waiting.delete(given);
        reject(signal.reason as Error);
      };
      this.#waiting.add(given);
      signal.addEventListener('abort', aborted, { once: true });
    });
  }

  release(): void {
    const [next] = this.#waiting;
    if (!next) {
      this.#free += 1;
      return;
    }
    this.#waiting.delete(next);
    next();
  }
}
