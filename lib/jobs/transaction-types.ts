/** The types of the handles that apps give as `transaction`. Clients are known by shape, so an app needs only its own installed. */

// In this form the directive reaches the typings, which must compile in apps without TypeORM.
// eslint-disable-next-line @typescript-eslint/ban-ts-comment
/** @ts-ignore an optional peer */
import type * as TypeOrm from 'typeorm';

/** What cannot be imported has every key. */
export type IfTypeOrm<Installed, Missing> = string extends keyof TypeOrm.QueryRunner ? Missing : Installed;

export type DataSource = IfTypeOrm<TypeOrm.DataSource, never>;
export type EntityManager = IfTypeOrm<TypeOrm.EntityManager, never>;
export type QueryRunner = IfTypeOrm<TypeOrm.QueryRunner, never>;

/**
 * The handles that the option `transaction` takes, by client. The package of a store adds its own:
 * `declare module 'nestjs-ratchet' { interface TransactionHandles { mongodb: ClientSession } }`.
 */
export interface TransactionHandles {
  typeorm: EntityManager | QueryRunner;
  prisma: PrismaHandle;
  drizzle: DrizzleHandle;
  kysely: KyselyHandle;
  knex: KnexHandle;
  mikroOrm: MikroOrmHandle;
  pg: QueryHandle;
  postgresJs: { unsafe(text: string): unknown };
}

/**
 * A transaction of TypeORM, Prisma, Drizzle, Kysely, Knex, MikroORM, pg, pg-promise or postgres.js. Most of them give root handles the same
 * type, so those are refused when the call is made.
 */
export type AnyTransaction = TransactionHandles[keyof TransactionHandles];

/** What `transaction` is in a type of options that names none. The calls themselves take {@link AnyTransaction}. */
export type DefaultTransaction = IfTypeOrm<EntityManager | QueryRunner, AnyTransaction>;

/** The same for the module option `transaction`. */
export type DefaultAmbient = IfTypeOrm<EntityManager, AnyTransaction>;

/** A client of Prisma, inside a transaction or not. */
export interface PrismaHandle {
  $queryRawUnsafe(text: string, ...parameters: unknown[]): PromiseLike<unknown>;
}

/** A database or a transaction of Drizzle. */
export interface DrizzleHandle {
  readonly _: object;
  transaction(work: never, config?: never): Promise<unknown>;
}

/** An instance or a transaction of Kysely. */
export interface KyselyHandle {
  readonly isTransaction: boolean;
  withoutPlugins(): unknown;
}

/** An instance or a transaction of Knex. */
export interface KnexHandle {
  readonly isTransaction?: boolean;
  queryBuilder(): unknown;
}

/** An EntityManager of MikroORM. */
export interface MikroOrmHandle {
  getTransactionContext(): unknown;
}

/** A client of pg, or an executor's transaction. Its answer is the rows, or has them as `rows`. */
export interface QueryHandle {
  query(text: string, parameters: never[]): PromiseLike<unknown>;
  /** A DataSource or a repository of TypeORM is none. */
  readonly createQueryBuilder?: undefined;
}
