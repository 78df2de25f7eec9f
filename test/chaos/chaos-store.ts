/**
 * Declares what the chaos fixture and the mixes need from the store under test. The checkers always read a PostgreSQL
 * database, in which the handlers also note what they really did. Another store copies its history into that database,
 * so that the same rules judge every store.
 */
import { type AnyTransaction, type RatchetModuleOptions } from 'nestjs-ratchet';
import { type TestDatabase } from '../support/database.js';
import { type FlakyNetwork } from '../support/flaky-network.js';
import { type Random } from '../support/random.js';

export interface ChaosStore {
  /** Creates an empty store for one test. Returns the database of the checkers, with its side tables. */
  open(): Promise<TestDatabase>;
  /** Where the workers find the store. */
  readonly url: string;
  /** The module options of an app that has no database client of its own. */
  readonly options: RatchetModuleOptions;
  connectApp(): Promise<ChaosApp>;
  /** Counts the jobs that have not ended, by their names. */
  countLive(): Promise<Map<string, number>>;
  /** Brings the database of the checkers up to date. Call it before reading the schema `ratchet` there. */
  publishHistory(): Promise<void>;
  /** Creates a way to the store for one node, which a test can block. */
  createRoad(): Promise<FlakyNetwork>;
  /** The requests of a node with steps whose replies the steps mix loses, by name. */
  readonly stepRequests: Readonly<Record<string, RegExp>>;
  /** The ways in which the store's primary is replaced, by name. Each resolves when there is a new primary. */
  readonly elections: Readonly<Record<string, (random: Random) => Promise<void>>>;
  close(): Promise<void>;
}

/** The database client of an app that shares it with Ratchet. */
export interface ChaosApp {
  readonly options: RatchetModuleOptions;
  /** Commits when `work` resolves, and rolls back when it rejects. The client may run `work` again after a conflict. */
  transaction<T>(work: (transaction: AnyTransaction) => Promise<T>): Promise<T>;
  /** Takes all connections of the client's pool while `work` runs. */
  withoutConnections?(work: () => Promise<void>): Promise<void>;
  close(): Promise<void>;
}

export async function countAllLive(store: ChaosStore): Promise<number> {
  return [...(await store.countLive()).values()].reduce((sum, count) => sum + count, 0);
}
