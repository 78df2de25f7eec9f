/** What a store must offer, beyond its interface, to run the behaviour specs. `test-store.ts` lists the entries. */
import type { TransactionalAdapter } from '@nestjs-cls/transactional';
import { type InjectionToken } from '@nestjs/common';
import { type AnyTransaction, type RatchetModuleOptions } from 'nestjs-ratchet';
import { type Store } from '../../../lib/store/store.js';

export interface StoreEntry {
  /** The name in the titles of tests. */
  readonly name: string;
  readonly hasTransactions: boolean;
  /** Every transaction reads from a snapshot, so the store has nothing like READ COMMITTED. */
  readonly hasOnlySnapshots?: true;
  /** How many jobs one call of `JobRecords.control` changes at most. A store that changes all of them at once leaves it out. */
  readonly controlPageSize?: number;
  /** Its queue has `probe`, and starts a claim at the cursors that the worker sends. */
  readonly hasProbe: boolean;
  /** It puts at most about 8 MB of payloads into one answer, and declines `insertClaimed` for a payload of 200 kB. */
  readonly boundsPayloads: boolean;
  /** The names of the clients that `appOrm` offers. The tests of a commit run with each of them. */
  readonly appClients?: readonly string[];
  create(): Promise<CreatedStore>;
}

export interface CreatedStore {
  /** For `RatchetModule.forRoot`. */
  readonly store: Store;
  /** Creates the app's own data beside the jobs. Call it once, and only in `itWithTransactions`. `drop` ends it. */
  appData(options?: AppDataOptions): Promise<AppData>;
  /** Does the same for an app that gives Ratchet its own client, and begins transactions around steps with it. */
  appOrm(options?: AppOrmOptions): Promise<AppOrm>;
  /** Lists the live jobs of an ordered limit that has one key, in the order in which they will start. */
  orderedJobIds(limit: string): Promise<string[]>;
  /** Marks buckets as `lost` and raises their epochs, although their owners are still registered. Their jobs stay claimed. */
  loseBuckets(ids: readonly string[]): Promise<void>;
  /** Deletes the lost buckets. Their running jobs become pending and get the next `claimSeq`. That counts as no crash. */
  removeLostBuckets(): Promise<void>;
  /** Lists the messages of all stored log lines, also of jobs that are gone. */
  listLogMessages(): Promise<string[]>;
  /** Names the open connections of all nodes but one. */
  listConnections(exceptNodeId: string): Promise<string[]>;
  /** Returns everything that the database holds now, as text. */
  dump?(): Promise<string>;
  /** Returns a function that dumps the database as text, with every value that was written since this call, however briefly. */
  recordWrites?(): Promise<() => Promise<string>>;
  /** Creates a second way to the same jobs, which a test can block. Without it, the specs make the calls of a node fail instead. */
  createNetwork?(): Promise<Network & { readonly store: Store }>;
  /** Empties the store, and ends `appData` and `appOrm`. Only a store for which that is quicker than to create a new one needs it. */
  clear?(): Promise<void>;
  drop(): Promise<void>;
}

/** Registers what `drop` must end before it drops the database. */
export type OnDrop = (end: () => Promise<unknown>) => void;

export interface Network {
  /** Cuts all connections and refuses new ones, as a stopped server does. */
  refuse(): void;
  /** Keeps the connections open, and lets nothing through. */
  swallow(): void;
  restore(): void;
  close(): Promise<void>;
}

export interface AppOrmOptions {
  /** One of `appClients`. The default is the first. */
  readonly client?: string | undefined;
  /** The size of the client's pool. */
  readonly connections?: number;
}

export interface AppDataOptions {
  /** The size of the client's pool. */
  readonly connections?: number;
  /** How long the client waits for a connection. By default it waits for ever. */
  readonly connectTimeoutMs?: number;
  /** Allows `cutOff`. */
  readonly canBeCutOff?: boolean;
}

/** A list of strings that belongs to the app, in the database of the jobs, and the app's client for that database. */
export interface AppData {
  /** For the module option of this name. It is undefined for a store that does not need the option. */
  readonly handlerTransactions: RatchetModuleOptions['handlerTransactions'];
  /** Begins a transaction on a connection that does not count towards `connections`. */
  begin(): Promise<AppTransaction>;
  /** Adds a string inside a transaction: the `handle` of `begin`, or the `transaction` of a handler or a step. */
  write(transaction: unknown, what: string): Promise<void>;
  /** Returns the committed strings, in the order in which they were written. */
  committed(): Promise<string[]>;
  /** Takes every connection of the client's pool, until the returned function is called. */
  exhaustPool(): Promise<() => void>;
  /** Ends the client's connections and refuses new ones, until the returned function is called. Ratchet keeps its own connections. */
  cutOff(): () => void;
}

export interface AppTransaction {
  /** For the option `transaction` of `enqueue` and `signal`. */
  readonly handle: AnyTransaction;
  readonly commit: () => Promise<void>;
  readonly rollback: () => Promise<void>;
}

/** An app's list of strings, behind a client that nestjs-cls has an adapter for. A handle is `root`, or that of a transaction. */
export interface AppOrm extends Pick<AppData, 'write' | 'committed'> {
  /** The module options that put Ratchet on this client. They take the place of `TestStore.store`. */
  readonly options: Partial<RatchetModuleOptions>;
  /** What the app provides for the adapter. */
  readonly client: { readonly provide: InjectionToken; readonly useValue: unknown };
  readonly clsAdapter: TransactionalAdapter<unknown, unknown, object>;
  /** The handle outside of any transaction. */
  readonly root: unknown;
  /** Commits when `work` resolves, and rolls back when it rejects. */
  transaction<T>(work: (handle: unknown) => Promise<T>): Promise<T>;
  /** Sends a request that fails, after which the transaction can only be rolled back. Rejects with the error of that request. */
  breakTransaction(handle: unknown): Promise<unknown>;
  /** Lets the transaction go on, and makes its commit fail. */
  failCommit(handle: unknown): Promise<unknown>;
  /** Counts the transactions that the client has open. */
  openTransactions(): Promise<number>;
}
