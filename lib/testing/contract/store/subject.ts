/** The subject that `describeStoreContract` examines, and the fixture that gives each case an empty store and closes it afterwards. */
import type { Store, StoreConnection, StoreContext } from '../../../store/store.js';
import type { JoinedCall } from '../../../store/transactions.js';
import type { ContractRunner } from '../contract-runner.js';
import { standaloneContext } from '../../../store/standalone-context.js';
import type { StoreCapability } from './capabilities.js';

/**
 * An empty store for one case of {@link describeStoreContract}.
 *
 * @experimental
 */
export interface StoreSubject {
  /** The suite connects to it, often more than once, and closes its own connections. */
  readonly store: Store;
  /**
   * Runs `work` in one of the app's own transactions, with the handle that an app would give as the option `transaction`. It commits
   * when `work` resolves, and rolls back when `work` rejects. A store with `transactions` needs it.
   */
  transaction?<T>(work: (handle: unknown) => Promise<T>): Promise<T>;
  /** The value of the module option of this name, if the store needs it to begin the transactions of handlers. */
  readonly handlerTransactions?: unknown;
  /** Deletes a bucket directly in the database and leaves its jobs running. No method of a store can cause that state. */
  deleteBucket?(id: string): Promise<void>;
  /** Is called after the case, when all of its connections are closed. */
  close?(): Promise<void> | void;
}

/** The store of one case, with everything that the case has opened. */
export class OpenedSubject {
  readonly #cleanups: (() => Promise<void> | void)[] = [];

  constructor(readonly subject: StoreSubject) {
    this.defer(() => subject.close?.());
  }

  /** Opens one more connection, as another process does. */
  async connect(context: Partial<StoreContext> = {}): Promise<StoreConnection> {
    const connection = await this.connectOnly(context);
    await connection.open();
    return connection;
  }

  /** Returns a connection that is not opened. */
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

  /** Joins a transaction of the app in the way that an enqueue does. */
  inJoinedTransaction<T>(
    { transactions }: StoreConnection,
    work: (transaction: unknown, call: JoinedCall) => Promise<T>,
  ): Promise<T> {
    return this.inTransaction((handle) => {
      const call = required(transactions, 'transactions').join(handle);
      return call.inTurn(async () => {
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

/** Registers cases that each get an empty store. The cases run one after another, so there is one current store. */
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

/** Returns a value that a case relies on, such as a part that the store was not declared to lack. */
export function required<T>(value: T | undefined, what: string): T {
  if (value === undefined) throw new Error(`The case needs ${what}, but there is none.`);
  return value;
}
