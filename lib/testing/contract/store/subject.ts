/**
 * Defines the store under test for `describeStoreContract`, and the fixture that opens an empty store for each case and
 * closes it afterwards.
 */
import type { Store, StoreConnection, StoreContext } from '../../../store/store.js';
import type { JoinedCall } from '../../../store/transactions/transactions.js';
import type { ContractRunner } from '../contract-runner.js';
import { standaloneContext } from '../../../store/standalone-context.js';
import type { StoreCapability } from './capabilities.js';

/**
 * An empty store for one case of {@link describeStoreContract}.
 *
 * @experimental
 */
export interface StoreSubject {
  /** The store to test. The suite may connect to it several times, and closes every connection that it opens. */
  readonly store: Store;
  /**
   * Runs `work` in an application transaction. `work` receives the handle that an application would pass as the
   * `transaction` option. The method must commit when `work` resolves, and roll back when `work` rejects. Required if
   * the store supports `transactions`.
   */
  transaction?<T>(work: (handle: unknown) => Promise<T>): Promise<T>;
  /** The value of the module option `handlerTransactions`, if the store needs it to begin transactions for handlers. */
  readonly handlerTransactions?: unknown;
  /**
   * Deletes a bucket directly in the database, and leaves its jobs `running`. The suite needs this method because no
   * store method can leave running jobs without a bucket.
   */
  deleteBucket?(id: string): Promise<void>;
  /** Cleans up after the case. The suite calls this method after it has closed all of its connections. */
  close?(): Promise<void> | void;
}

/** Holds the store of one case, and tracks everything that must be closed after the case. */
export class OpenedSubject {
  readonly #cleanups: (() => Promise<void> | void)[] = [];

  constructor(readonly subject: StoreSubject) {
    this.defer(() => subject.close?.());
  }

  /** Opens another connection to the store, as a second process would. */
  async connect(context: Partial<StoreContext> = {}): Promise<StoreConnection> {
    const connection = await this.connectOnly(context);
    await connection.open();
    return connection;
  }

  /** Creates a connection without calling its `open` method. */
  async connectOnly(context: Partial<StoreContext> = {}): Promise<StoreConnection> {
    const { store, handlerTransactions } = this.subject;
    const connection = await store.connect(standaloneContext({ handlerTransactions, ...context }));
    this.defer(() => connection.disconnect?.());
    this.defer(() => connection.close());
    this.defer(() => connection.transactions?.close());
    return connection;
  }

  inTransaction<T>(work: (handle: unknown) => Promise<T>): Promise<T> {
    return required(this.subject.transaction?.(work), 'the method "transaction" of its subject');
  }

  /** Runs `work` in an application transaction, which the store joins in the same way as for an enqueue. */
  inJoinedTransaction<T>(
    { transactions }: StoreConnection,
    work: (transaction: unknown, call: JoinedCall) => Promise<T>,
  ): Promise<T> {
    return this.inTransaction((handle) => {
      const call = required(transactions, 'transactions').join(handle);
      return call.serially(async () => {
        await call.requireOpen();
        return work(call.transaction, call);
      });
    });
  }

  /** Runs `cleanup` after the case. Cleanups run in reverse order. */
  defer(cleanup: () => Promise<void> | void): void {
    this.#cleanups.push(cleanup);
  }

  async close(): Promise<void> {
    const cleanup = this.#cleanups.pop();
    if (!cleanup) return;
    try {
      await cleanup();
    } finally {
      await this.close();
    }
  }
}

/**
 * Registers cases that each get an empty store. The cases must run one after another, because the suite tracks only one
 * current store.
 */
export class StoreSuite {
  /** A runner whose `it` opens the store before the case, and closes it afterwards. */
  readonly runner: ContractRunner;
  #current: { readonly opened: OpenedSubject; readonly connection: StoreConnection } | undefined;

  constructor(
    { describe, it, beforeAll, afterAll, expect }: ContractRunner,
    private readonly create: () => Promise<StoreSubject> | StoreSubject,
    private readonly lacks: readonly StoreCapability[],
  ) {
    this.runner = {
      describe,
      beforeAll,
      afterAll,
      expect,
      it: (name, body) => it(name, () => this.#run(body)),
    };
  }

  get current(): { readonly opened: OpenedSubject; readonly connection: StoreConnection } {
    if (!this.#current) throw new Error('The store of the contract suite was used outside a case.');
    return this.#current;
  }

  has(...capabilities: readonly StoreCapability[]): boolean {
    return capabilities.every((capability) => !this.lacks.includes(capability));
  }

  async #run(body: () => Promise<void>): Promise<void> {
    const opened = new OpenedSubject(await this.create());
    try {
      this.#current = { opened, connection: await opened.connect() };
      await body();
    } finally {
      await opened.close();
    }
  }
}

/** Returns `value`, or throws if it is `undefined`. `what` names the missing value in the error message. */
export function required<T>(value: T | undefined, what: string): T {
  if (value === undefined) throw new Error(`The case needs ${what}, but got undefined.`);
  return value;
}
