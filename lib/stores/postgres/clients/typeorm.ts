/**
 * Describes the parts of TypeORM 0.3 and 1.x that the code in `transactions/` uses. Objects are recognized by their
 * shape and never with `instanceof`, because a process may have loaded two copies of TypeORM.
 */
import { at } from '../../../support/input/shapes.js';
import type { CallbackMethod, FireHooks } from './client.js';
import { isIdle, type PgClient } from './pg.js';

/** A TypeORM QueryRunner, which is one connection that may be inside a transaction. */
export interface QueryRunnerShape {
  readonly isTransactionActive: boolean;
  readonly isReleased: boolean;
  /** The underlying pg client. It is set once the runner is connected. */
  readonly databaseConnection?: object;
  /** The runner's DataSource in TypeORM 1.x. */
  readonly dataSource?: DataSourceShape;
  /** The runner's DataSource in TypeORM 0.3. */
  readonly connection?: DataSourceShape;
  /** Notifies the subscribers of the DataSource. */
  readonly broadcaster?: { broadcast: (event: string, ...rest: unknown[]) => unknown };
  query(
    text: string,
    parameters: unknown[],
    structured: true,
  ): Promise<{ records?: Record<string, unknown>[] }>;
}

export interface DataSourceShape {
  /** `DataSource.initialize()` rebuilds this list, which removes Ratchet's subscriber. */
  readonly subscribers: SubscriberShape[];
  readonly options: { readonly type: string };
  /** The driver knows the name of the database, even if the name was only given as part of a URL. */
  readonly driver?: { readonly database?: unknown };
}

/**
 * The EntitySubscriber events that Ratchet listens to. The `after…` listeners must not throw or reject, because TypeORM
 * awaits them and would report a committed transaction as failed.
 */
export interface SubscriberShape {
  readonly isOfRatchet?: true;
  beforeTransactionStart?(event: { readonly queryRunner: object }): Promise<void> | undefined;
  afterTransactionStart?(event: { readonly queryRunner: object }): Promise<void> | undefined;
  beforeTransactionCommit?(event: { readonly queryRunner: object }): Promise<void> | undefined;
  beforeTransactionRollback?(event: { readonly queryRunner: object }): void;
  afterTransactionCommit?(event: { readonly queryRunner: object }): void;
  afterTransactionRollback?(event: { readonly queryRunner: object }): void;
  beforeQuery?(event: { readonly queryRunner: object; readonly query: unknown }): void;
}

export function isQueryRunner(value: unknown): value is QueryRunnerShape {
  return (
    typeof value === 'object' &&
    value !== null &&
    'isTransactionActive' in value &&
    typeof value.isTransactionActive === 'boolean' &&
    'query' in value &&
    typeof value.query === 'function'
  );
}

/** True if the value is an EntityManager. Outside a transaction, the manager's `queryRunner` is undefined. */
export function isEntityManager(
  value: unknown,
): value is { readonly queryRunner: QueryRunnerShape | undefined } {
  return (
    typeof value === 'object' &&
    value !== null &&
    'transaction' in value &&
    typeof value.transaction === 'function' &&
    'getRepository' in value &&
    !('subscribers' in value) &&
    // The `Sequelize` of sequelize-typescript has the two methods above as well.
    !('getDialect' in value) &&
    (!('queryRunner' in value) || value.queryRunner === undefined || isQueryRunner(value.queryRunner))
  );
}

export function runnerOf(candidate: unknown): QueryRunnerShape | undefined {
  if (isQueryRunner(candidate)) return candidate;
  return isEntityManager(candidate) ? candidate.queryRunner : undefined;
}

/** `dataSource.transaction()` calls the same method of its manager, and so do the transaction managers of Nest apps. */
export function callbacksOf(dataSource: { readonly manager: object }): CallbackMethod {
  return {
    object: dataSource.manager,
    name: 'transaction',
    owns(handle) {
      const runner = runnerOf(handle);
      return runner !== undefined && Object.is(dataSourceOf(runner), dataSource);
    },
    isOpen(handle) {
      const runner = runnerOf(handle);
      // After a lost connection, a call must fail with the transaction instead of committing separately.
      return (
        runner?.isTransactionActive === true &&
        (runner.isReleased || !isIdle(runner.databaseConnection as PgClient))
      );
    },
    isOnReplica: (handle) =>
      at(runnerOf(handle), 'mode') === 'slave' && at(dataSource, 'driver', 'isReplicated') === true,
    bindCommitHooks,
    // typeorm-transactional replaces this property with a getter.
    managers: [() => dataSource.manager],
  };
}

/** Only the next commit is bound, because the app may go on to use the runner for a transaction without a callback. */
function bindCommitHooks(handle: unknown, fire: FireHooks): void {
  const runner = runnerOf(handle);
  const broadcaster = runner?.broadcaster;
  if (!broadcaster || !runner.isTransactionActive) return;
  const { broadcast } = broadcaster;
  broadcaster.broadcast = (event, ...rest) => {
    const fireHooks = (): unknown => broadcast.call(broadcaster, event, ...rest);
    if (!event.includes('Transaction')) return fireHooks();
    broadcaster.broadcast = broadcast;
    return event === 'BeforeTransactionCommit' ? fire(fireHooks) : fireHooks();
  };
}

export function dataSourceOf(runner: QueryRunnerShape): DataSourceShape | undefined {
  return runner.dataSource ?? runner.connection;
}
