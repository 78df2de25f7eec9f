/** What a store must offer, beyond its interface, to run the behaviour specs. `test-store.ts` lists the entries. */
import { type AnyTransaction, type RatchetModuleOptions } from 'nestjs-ratchet';
import { type Store } from '../../../lib/store/store.js';

export interface StoreEntry {
  readonly hasTransactions: boolean;
  create(): Promise<CreatedStore>;
}

export interface CreatedStore {
  /** For `RatchetModule.forRoot`. */
  readonly store: Store;
  /** Creates the app's own data beside the jobs. Call it once, and only in `itWithTransactions`. `drop` ends it. */
  appData(options?: { connections?: number }): Promise<AppData>;
  drop(): Promise<void>;
}

/** A list of strings that belongs to the app, in the database of the jobs, and the app's client for that database. */
export interface AppData {
  /** For the module option of this name. */
  readonly handlerTransactions: NonNullable<RatchetModuleOptions['handlerTransactions']>;
  /** Begins a transaction on a connection that does not count towards `connections`. */
  begin(): Promise<AppTransaction>;
  /** Adds a string inside a transaction: the `handle` of `begin`, or the `transaction` of a handler or a step. */
  write(transaction: unknown, what: string): Promise<void>;
  /** Returns the committed strings, in the order in which they were written. */
  committed(): Promise<string[]>;
}

export interface AppTransaction {
  /** For the option `transaction` of `enqueue` and `signal`. */
  readonly handle: AnyTransaction;
  commit(): Promise<void>;
  rollback(): Promise<void>;
}
