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
 *
 * - Await every call before you commit, and before you send savepoint commands as raw SQL. The commit waits for an
 *   unfinished call only with TypeORM, or if the call has joined a callback by itself. Otherwise the call is rejected or the
 *   commit fails.
 * - Ratchet cannot detect that the transaction of a pg client has ended, or that of a Drizzle `tx` that it has never seen.
 *   The call then joins the next transaction on that connection.
 * - With pg, Drizzle, Kysely and TypeORM, the object of a savepoint that was rolled back joins the outer transaction.
 * - With TypeORM, a call after `RESET ALL` is rejected with `TRANSACTION_NOT_ACTIVE`, because that statement removes the
 *   setting by which Ratchet recognizes the transaction.
 * - At levels stricter than `READ COMMITTED`, a conflict over a key aborts the transaction, and throws `ENQUEUE_CONFLICT`.
 *
 * Ratchet sees the commit at once with TypeORM, pg, Knex, Sequelize, MikroORM 6, and Drizzle on node-postgres. With the
 * other PostgreSQL clients, it polls for the commit.
 *
 * An enqueue usually sends one statement. It sends two or three if Ratchet must first make sure that the transaction is
 * open, as in the first call on a connection. With a client that Ratchet polls, or a pg without `getTransactionStatus`, that
 * also applies to the first write of a transaction, so write your own rows first.
 *
 * After a failover, Ratchet discards the read-only connections that it meets with TypeORM, pg, Knex, Sequelize, MikroORM 6,
 * and Drizzle on node-postgres. With postgres.js and Prisma 7, it does so only before a transactional handler or step. With
 * Kysely and MikroORM 7, that also depends on whether Kysely closes a connection whose rollback has failed.
 */
export type AnyTransaction = TransactionHandles[keyof TransactionHandles];

/**
 * The values that every call accepts as its option `transaction`.
 *
 * - A transaction: the call is committed or rolled back with that transaction.
 * - `false`: the call commits separately, even inside a transaction that the call would otherwise join.
 * - `null`: the same as `false`, but the call throws if the module option `transaction` finds an open transaction.
 *   `ctx.enqueue` also throws in a transactional handler or step.
 *
 * `undefined` is the same as leaving the option out. Sequelize's hooks and Mongoose's `$session()` can produce `null`.
 *
 * A call without this option joins the surrounding callback of the module option `dataSource` or `handlerTransactions`, also
 * from a subscriber's `beforeTransactionCommit`. The commit waits for such a call even if you do not await it. The call does
 * not join on a replica, or while `@Transactional()` has suspended the transaction. To see the callbacks, Ratchet wraps the
 * client's method until the app closes.
 *
 * If the module option `transaction` returns a committed transaction of Knex, Sequelize or MikroORM, the call commits
 * separately. After a released savepoint of Knex or Sequelize, the call uses the transaction around that savepoint. After a
 * rollback, the call is rejected.
 */
export type TransactionOption = AnyTransaction | false | null;

/**
 * The types that an app declares once for all of its jobs.
 *
 * The member `transaction` is the type that transactional handlers, steps and compensations receive. Ratchet does not
 * check that the type matches the module option `handlerTransactions`.
 *
 * The file with the declaration must have an `import` or an `export`. Otherwise TypeScript replaces Ratchet's types instead
 * of extending them. On MongoDB, declare `transaction: ClientSession`.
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
