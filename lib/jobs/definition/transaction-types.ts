/**
 * Declares the types that apps can pass as `transaction`. Database clients are described by their shape, so an app
 * needs to install only the client that it uses.
 */

// The directive below is a doc comment so that it is kept in the .d.ts file, which must compile without TypeORM.
// oxlint-disable-next-line typescript/ban-ts-comment
/** @ts-ignore an optional peer */
import type * as TypeOrm from 'typeorm';

/**
 * Resolves to `Installed` if TypeORM is installed, and otherwise to `Missing`. A type that cannot be imported is `any`,
 * which has every key.
 */
export type IfTypeOrm<Installed, Missing> = string extends keyof TypeOrm.QueryRunner ? Missing : Installed;

export type DataSource = IfTypeOrm<TypeOrm.DataSource, never>;
/** @inline */
export type EntityManager = IfTypeOrm<TypeOrm.EntityManager, never>;
/** @inline */
export type QueryRunner = IfTypeOrm<TypeOrm.QueryRunner, never>;

/**
 * The types that the `transaction` option accepts, by database client. A package that provides a store can add its own
 * type:
 * `declare module 'nestjs-ratchet' { interface TransactionHandles { myStore: MyTransaction } }`.
 */
export interface TransactionHandles {
  typeorm: EntityManager | QueryRunner;
  prisma: PrismaHandle;
  drizzle: DrizzleHandle;
  kysely: KyselyHandle;
  knex: KnexHandle;
  mikroOrm: MikroOrmHandle;
  sequelize: SequelizeHandle;
  pg: QueryHandle;
  postgresJs: { unsafe(text: string): unknown };
  mongoSession: { inTransaction(): boolean; commitTransaction(): Promise<unknown> };
}

/**
 * A transaction of TypeORM, Prisma, Drizzle, Kysely, Knex, MikroORM, Sequelize, pg, pg-promise or postgres.js, or a
 * session of the MongoDB driver or Mongoose. In most of these libraries, a plain client has the same type as a
 * transaction. Passing a plain client therefore compiles, but is rejected at run time.
 */
export type AnyTransaction = TransactionHandles[keyof TransactionHandles];

/**
 * The values that every call accepts as its option `transaction`.
 *
 * - A transaction: the call is committed or rolled back with that transaction.
 * - `false`: the call commits separately, even inside a transaction that the call would otherwise join.
 * - `null`: the same as `false`, but the call throws if the module option `transaction` finds an open transaction.
 *   `ctx.enqueue` also throws in a transactional handler or step.
 */
export type TransactionOption = AnyTransaction | false | null;

/**
 * The types that an app declares once for all of its jobs.
 *
 * The member `transaction` is the type that transactional handlers, steps and compensations receive. Ratchet does not
 * check that the type matches the module option `handlerTransactions`.
 *
 * @example
 * declare module 'nestjs-ratchet' {
 *   interface RatchetTypes {
 *     transaction: Prisma.TransactionClient;
 *   }
 * }
 */
// oxlint-disable-next-line typescript/no-empty-object-type -- apps add the members
export interface RatchetTypes {}

/** The transaction type that the app has declared in {@link RatchetTypes}, or else `Otherwise`. */
export type DeclaredTransaction<Otherwise = EntityManager> = RatchetTypes extends {
  transaction: infer Declared;
}
  ? Declared
  : Otherwise;

/**
 * The default type of the option `transaction`, used when you name an options type without a type argument. Methods
 * such as `enqueue` accept the wider {@link TransactionOption}.
 */
// oxlint-disable-next-line typescript/no-duplicate-type-constituents -- the types differ once an app declares its own
export type DefaultTransaction = IfTypeOrm<EntityManager | QueryRunner | DeclaredTransaction, AnyTransaction>;

/** The default type of the transaction that the module option `transaction` returns. */
// oxlint-disable-next-line typescript/no-duplicate-type-constituents -- the types differ once an app declares its own
export type DefaultAmbient = IfTypeOrm<EntityManager | DeclaredTransaction, AnyTransaction>;

/** A Prisma client or transaction. */
export interface PrismaHandle {
  $queryRawUnsafe(text: string, ...parameters: unknown[]): PromiseLike<unknown>;
}

/** A Drizzle database or transaction. */
export interface DrizzleHandle {
  readonly _: object;
  transaction(work: never, config?: never): Promise<unknown>;
}

/** A Kysely instance or transaction. */
export interface KyselyHandle {
  readonly isTransaction: boolean;
  withoutPlugins(): unknown;
}

/** A Knex instance or transaction. */
export interface KnexHandle {
  readonly isTransaction?: boolean;
  queryBuilder(): unknown;
}

/** A MikroORM `EntityManager`. */
export interface MikroOrmHandle {
  getTransactionContext(): unknown;
}

/** A Sequelize `Transaction`. */
export interface SequelizeHandle {
  readonly LOCK: object;
  afterCommit(hook: never): void;
}

/** An instance of `Sequelize`. */
export interface SequelizeInstance {
  getDialect(): string;
  getQueryInterface(): unknown;
}

/** A pg client, or a transaction of an SQL executor. `query` resolves to the rows, or to an object with `rows`. */
export interface QueryHandle {
  query(text: string, parameters: never[]): PromiseLike<unknown>;
  /** Excludes TypeORM's `DataSource` and repositories, which also have a `query` method but are not transactions. */
  readonly createQueryBuilder?: undefined;
}
