import { type RatchetModuleOptions } from 'nestjs-ratchet';
import type * as MongoDb from 'nestjs-ratchet/mongodb';

/** A call of a handler, a step or a compensation. */
export interface Call {
  readonly job: string;
  readonly name: string;
  readonly key: string;
  readonly release: 'old' | 'new';
}

export interface AppDatabase {
  readonly url: string;
  /** The module options with which Ratchet shares the app's client. */
  readonly options: RatchetModuleOptions;
  /** Returns the module options with which Ratchet connects by itself. */
  ownConnection(): RatchetModuleOptions;
  /** Only PostgreSQL has this method. */
  query?<Row>(text: string, parameters?: unknown[]): Promise<Row[]>;
  /** Returns the names of the schema's tables or collections in which this text occurs. */
  tablesWith(schema: string, text: string): Promise<string[]>;
  /** Returns all calls, oldest first. */
  calls(): Promise<Call[]>;
  /** Makes a suspended job of the default schema due, so that it is replayed before its wait has ended. */
  wake(id: string): Promise<unknown>;
  /** Moves the stored times of all idempotency keys back. */
  ageKeys(ms: number): Promise<unknown>;
  /** Returns the number of stored idempotency keys. */
  countKeys(): Promise<number>;
  /** Returns the numbers of the migrations that the default schema has. */
  migrations(): Promise<number[]>;
  close(): Promise<void>;
}

export function isMongoUrl(url: string): boolean;

export function openAppDatabase(url: string, mongoStore?: typeof MongoDb.mongoStore): Promise<AppDatabase>;
