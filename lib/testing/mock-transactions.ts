/**
 * Runs transactional handlers and steps without a database, for the option `mockTransaction` of `RatchetTestingModule`.
 * The test supplies the object that the handler sees. Ratchet's own writes in such a transaction, such as child jobs
 * and signals, are held back until the commit, so that a failed attempt leaves none of them behind.
 */
import { types } from 'node:util';
import { ratchetError } from '../errors/catalogue.js';
import { errorMessage } from '../errors/describe-error.js';
import { jobStorage } from '../jobs/current-job.js';
import type { EntityManager } from '../jobs/definition/transaction-types.js';
import type { Settlement } from '../store/queue/exchange.js';
import { TransactionEnd } from '../store/transactions/transaction-end.js';
import type { NumbersOverride } from '../store/limits/limit-store.js';
import type { NewJob } from '../store/jobs/new-job.js';
import type {
  AppTransaction,
  AppTransactionRequest,
  AppTransactions,
  CommitEnd,
} from '../store/transactions/transactions.js';
import { accept } from '../support/input/reader.js';
import { loggerOf } from '../support/logging/line-logger.js';
import type { StepScope } from '../worker/steps/step.js';

/** Lets a mock transaction find out how it has ended, for example to drop the writes of a fake repository. */
export interface MockTransactionHooks {
  readonly onCommit: (listener: () => unknown) => void;
  readonly onRollback: (listener: () => unknown) => void;
}

/** The option `mockTransaction`: one object for all transactions, or a function that is called for each of them. */
export type MockTransactionOption = ((hooks: MockTransactionHooks) => unknown) | object;

export const readMockTransaction = accept.when(
  (value): value is MockTransactionOption =>
    typeof value === 'function' || (typeof value === 'object' && value !== null),
  'an object, or a function that returns the object for each transaction',
);

export class MockTransactions {
  readonly #open = new Set<MockTransaction>();

  constructor(private readonly option: MockTransactionOption | undefined) {}

  /**
   * Returns the open transaction that the calling handler or step knows as `handle`. The handle alone does not identify
   * the transaction, because a test may use one object for all transactions.
   */
  find(handle: unknown): MockTransaction | undefined {
    const scope = jobStorage.getStore();
    const step = (scope?.step as StepScope | undefined)?.name;
    const ofJob = [...this.#open].filter(
      (open) => open.handle === handle && open.request.claim.id === scope?.job.jobId,
    );
    return ofJob.find(({ request }) => request.owner.endsWith(`, step "${step}"`)) ?? ofJob[0];
  }

  /**
   * Returns the source of the handlers' transactions, or `undefined` if the test has supplied no transaction.
   *
   * @param settle - Records the outcome of a job, and returns false if its claim is no longer held.
   */
  forHandlers(settle: (settlement: Settlement) => Promise<boolean>): AppTransactions | undefined {
    if (!this.option) return undefined;
    return {
      pool: { option: 'mockTransaction', poolSize: Infinity },
      mayBeStrict: () => false,
      begin: (request) => this.#begin(request),
      settle: (_, settlement) => settle(settlement),
      // The engine asks this only after a commit without a reply, which cannot happen in memory.
      fateOf: () => Promise.resolve('lost'),
    };
  }

  async #begin(request: AppTransactionRequest): Promise<MockTransaction> {
    const listeners: Listeners = { commit: [], rollback: [] };
    const hooks: MockTransactionHooks = {
      onCommit: (listener) => void listeners.commit.push(listener),
      onRollback: (listener) => void listeners.rollback.push(listener),
    };
    const { option } = this;
    const made: unknown = typeof option === 'function' ? option(hooks) : option;
    // A deep mock has a `then` method that never calls back, so only a real promise is awaited.
    const handle: unknown = types.isPromise(made) ? await made : made;
    if (!handle) throw new TypeError('The function in the option mockTransaction must return an object.');
    const transaction = new MockTransaction(handle, request, listeners, () => this.#open.delete(transaction));
    this.#open.add(transaction);
    return transaction;
  }
}

type Listeners = Record<'commit' | 'rollback', (() => unknown)[]>;

export class MockTransaction implements AppTransaction {
  readonly isStrict = false;
  /** The jobs with keys that the commit will insert. The keys of later jobs are checked against them. */
  keyedJobs: readonly NewJob[] = [];
  /** All jobs that the commit will insert. */
  readonly jobs: NewJob[] = [];
  /** Maps the id of each job that the commit will cancel to its business key. */
  readonly canceled = new Map<string, string | undefined>();
  /** The changes of limits that the commit will make. */
  readonly overrides: NumbersOverride[] = [];
  /** Lets `result()` reject a handler that waits for a job of its own transaction. */
  readonly arrival = new TransactionEnd({ owns: (other) => other === this.handle });
  readonly #writes: (() => Promise<unknown>)[] = [];
  /** Resolves when the last call that was passed to `serially` has ended. */
  #tail: Promise<unknown> = Promise.resolve();
  #isOpen = true;
  #isCommitted = false;
  #ending: Promise<void> | undefined;
  #reason: Error | undefined;

  constructor(
    readonly handle: unknown,
    readonly request: AppTransactionRequest,
    private readonly listeners: Listeners,
    private readonly onEnd: () => void,
  ) {}

  get manager(): EntityManager {
    return this.handle as EntityManager;
  }

  /** Runs a call such as an enqueue after the earlier calls in this transaction, as a database connection would. */
  serially<T>(call: () => Promise<T>): Promise<T> {
    const queued = this.#tail.then(call);
    this.#tail = queued.catch(() => undefined);
    return queued;
  }

  afterCommit(listener: () => void): void {
    this.listeners.commit.push(listener);
  }

  /**
   * Holds a write back until the commit.
   *
   * @throws `TRANSACTION_OVER` if the handler or step has ended.
   */
  atCommit(write: () => Promise<unknown>): void {
    if (!this.#isOpen)
      throw this.#reason ?? ratchetError('TRANSACTION_OVER', this.request.owner, 'an enqueue or a signal');
    this.#writes.push(write);
  }

  async close(): Promise<void> {
    await this.#tail;
    this.#isOpen = false;
    if (this.#reason) throw this.#reason;
  }

  async commit(last: () => Promise<boolean>): Promise<CommitEnd> {
    if (this.#ending) return 'refused';
    // The children come first, because the store accepts them only until the outcome of their parent is recorded.
    for (const write of this.#writes) await write();
    this.#isCommitted = await last();
    return this.#isCommitted ? 'committed' : 'refused';
  }

  end(reason?: Error): Promise<void> {
    if (!this.#ending) this.#reason = reason;
    return (this.#ending ??= this.#end());
  }

  abandon(reason: Error): Promise<void> {
    return this.end(reason);
  }

  async #end(): Promise<void> {
    this.#isOpen = false;
    this.arrival.notify();
    this.onEnd();
    const how = this.#isCommitted ? 'commit' : 'rollback';
    for (const listener of this.listeners[how]) {
      try {
        await listener();
      } catch (error) {
        loggerOf('RatchetTransaction').error(
          `A ${how} listener of the option mockTransaction has failed: ${errorMessage(error)}`,
        );
      }
    }
  }
}
