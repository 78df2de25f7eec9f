import type { OnModuleInit } from '@nestjs/common';
import { describeError } from '../../errors/describe-error.js';
import { RatchetAbort, TransactionalPoolTooSmallError } from '../../errors/execution-errors.js';
import { StoreCapabilityError } from '../../errors/store-capability-error.js';
import type { HandlerRegistry, RegisteredHandler } from '../../jobs/handler-registry.js';
import type { TransactionSettings } from '../../jobs/transactional.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import type { DebugPoints, EngineEvents } from '../../events/engine-events.js';
import type {
  AppTransaction,
  AppTransactionRequest,
  AppTransactions,
  TransactionPool,
} from '../../store/transactions.js';
import { FaultLog } from '../../store/fault-log.js';
import type { ClaimedJob } from '../../store/exchange.js';
import type { PoolLoad } from '../../store/node-vitals.js';
import { isReadOnlyFault } from '../../store/store-fault.js';
import type { StoreConnection } from '../../store/store.js';
import type { Clock } from '../../support/timing/clock.js';
import { NodeStopping, StoreRetries } from '../store-retries.js';
import { HandlerTransaction, UnchargedTries } from './handler-transaction.js';
import { TransactionTrouble } from './transaction-trouble.js';

/** Left for what runs beside transactional handlers: with all connections in their hands, two that ask for one more deadlock. */
const LEFT_TO_OTHERS = 2;
const LEAST_POOL_SIZE = LEFT_TO_OTHERS + 1;
/** While no writable connection is to be had, the whole pool is searched for one at most this often. */
const SEARCH_GAP_MS = 1_000;

/** What executions need. The test kit without a database only has `begin`. */
export type StepTransactionSource = Pick<HandlerTransactions, 'begin'> &
  Partial<Pick<HandlerTransactions, 'mayBeStrict'>>;

export interface HandlerTransactionsParts {
  readonly store: Pick<StoreConnection, 'name' | 'transactions' | 'repairFor'>;
  readonly handlers: HandlerRegistry;
  /** False: nothing runs here, and nothing is needed for it. */
  readonly worker: boolean;
  /** Of real time: it waits for the database. */
  readonly clock: Clock;
  readonly events: EngineEvents;
  readonly debug: DebugPoints;
}

/**
 * The transactions that transactional handlers run in: begins them, as many at once as the app's pool allows, and asks for the
 * fate of those whose commit was not answered.
 */
export class HandlerTransactions implements OnModuleInit {
  readonly #source: AppTransactions | undefined;
  readonly #retries: StoreRetries;
  readonly #trouble: TransactionTrouble;
  readonly #uncharged = new UnchargedTries();
  readonly #open = new Map<HandlerTransaction, ClaimedJob>();
  #permits: Permits | undefined;

  constructor(private readonly parts: HandlerTransactionsParts) {
    this.#source = parts.store.transactions?.forHandlers;
    const { clock, events } = parts;
    const faults = new FaultLog(clock, loggerOf('RatchetTransaction'), events);
    this.#retries = new StoreRetries(clock, faults);
    this.#retries.moveToBackground();
    this.#trouble = new TransactionTrouble(clock, events);
  }

  /** Why transactions fail at present, for a reason that is not their handlers'. */
  get fault(): string | undefined {
    return this.#trouble.message;
  }

  /** How many run at once; undefined without transactional handlers. */
  get limit(): ({ readonly atOnce: number } & TransactionPool) | undefined {
    const { handlers, worker } = this.parts;
    const pool = this.#source?.pool;
    if (!worker || !pool || transactionalOf(handlers).length === 0) return undefined;
    return { atOnce: atOnceOf(pool), poolSize: pool.poolSize, option: pool.option };
  }

  /** Their pool, while some wait for it though their turn has come. */
  get exhaustedPool(): PoolLoad | undefined {
    const pool = this.#source?.pool;
    return pool?.waiting ? { size: pool.poolSize, waiting: pool.waiting } : undefined;
  }

  /** False only when a transaction with these settings is known not to work on a snapshot. */
  mayBeStrict({ isolation }: TransactionSettings): boolean {
    return this.#source?.mayBeStrict(isolation) ?? false;
  }

  /** @throws TransactionalNeedsDataSourceError, StoreCapabilityError, TransactionalPoolTooSmallError */
  onModuleInit(): void {
    const { handlers, worker } = this.parts;
    const transactional = worker ? transactionalOf(handlers) : [];
    if (transactional.length > 0) this.#sourceFor(transactional.map(({ owner }) => owner));
  }

  /**
   * Begins one when its turn has come. `undefined`: the claim no longer stands, and there is nothing to run.
   *
   * @throws StoreError when there is no connection to be had, the signal's reason when it is aborted first.
   */
  async begin(
    job: ClaimedJob,
    { owner, transactional }: Pick<RegisteredHandler, 'owner' | 'transactional'>,
    signal: AbortSignal,
  ): Promise<HandlerTransaction | undefined> {
    const { store, debug } = this.parts;
    const source = this.#sourceFor([owner]);
    const permits = (this.#permits ??= new Permits(atOnceOf(source.pool)));
    await permits.take(signal);
    try {
      const transaction = await this.#beginOnPrimary(source, signal, {
        claim: job,
        owner,
        isolation: transactional?.isolation,
      });
      if (!transaction) {
        permits.giveBack();
        return undefined;
      }
      const begun: HandlerTransaction = new HandlerTransaction({
        job,
        owner,
        transaction,
        source,
        store,
        debug,
        retries: this.#retries,
        uncharged: this.#uncharged,
        trouble: this.#trouble,
        onEnd: () => {
          this.#open.delete(begun);
          permits.giveBack();
        },
      });
      this.#open.set(begun, job);
      this.#trouble.worked('begin');
      return begun;
    } catch (error) {
      permits.giveBack();
      if (describeError(error).code === 'STORE_FAULT') this.#trouble.failed('begin', error);
      throw error;
    }
  }

  /** After a failover, every connection of the pool may lead to the old primary. The source discards each one that it finds read-only. */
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

  /** After a failover, the open transactions are on the old server, which may never answer them. */
  abandonAll(): void {
    for (const [transaction, { name, id }] of this.#open)
      void transaction.abandon(new RatchetAbort('lost', name, id));
  }

  /**
   * After the drain: nothing that is still open may keep its locks, nor the application's pool from its end. What is in doubt stays
   * so: the database knows, and whoever takes the job's row next finds it as it is.
   */
  async close(): Promise<void> {
    this.#retries.stop();
    const stopped = new NodeStopping('the node has stopped');
    await Promise.all([...this.#open.keys()].map((transaction) => transaction.abandon(stopped)));
  }

  #sourceFor(owners: readonly string[]): AppTransactions {
    const { name, transactions } = this.parts.store;
    const source = this.#source;
    if (!source) {
      const feature = `the option transactional (${owners.join(', ')})`;
      throw (
        transactions?.setUpError?.(owners) ??
        new StoreCapabilityError(name, feature, 'transactions for handlers')
      );
    }
    const { poolSize, option } = source.pool;
    if (poolSize < LEAST_POOL_SIZE)
      throw new TransactionalPoolTooSmallError(owners, poolSize, LEAST_POOL_SIZE, option);
    return source;
  }
}

function atOnceOf({ poolSize }: TransactionPool): number {
  return Math.max(1, poolSize - LEFT_TO_OTHERS);
}

function transactionalOf(handlers: HandlerRegistry): readonly RegisteredHandler[] {
  return handlers.all().filter(({ transactional }) => transactional !== undefined);
}

/** So many at once, first come, first served. */
export class Permits {
  #free: number;
  readonly #waiting = new Set<() => void>();

  constructor(count: number) {
    this.#free = count;
  }

  /** Rejects with the signal's reason when it is aborted first. */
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

  giveBack(): void {
    const [next] = this.#waiting;
    if (!next) {
      this.#free += 1;
      return;
    }
    this.#waiting.delete(next);
    next();
  }
}
