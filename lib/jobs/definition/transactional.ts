/** Declares and validates the `transactional` option, which `@Job` and `ctx.step` share. */
import { type Input, isPlainObject } from '../../support/input/reader.js';

/** The isolation level of the transaction in which a handler or a step runs. */
export type TransactionIsolation = 'READ COMMITTED' | 'REPEATABLE READ' | 'SERIALIZABLE';

const ISOLATIONS: readonly TransactionIsolation[] = ['READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE'];

/** Runs a handler or a step in a transaction. Pass `true`, or an object with an isolation level. */
export type Transactional =
  | true
  | {
      /** The isolation level. @defaultValue the database client's default, usually `'READ COMMITTED'` */
      readonly isolation: TransactionIsolation;
    };

/** The options of `@Job`. Unlike the definition, they matter only to the node that runs the job. */
export interface JobOptions<T extends Transactional | undefined = Transactional | undefined> {
  /**
   * Runs the handler in a transaction of the app's database client. Writes through `ctx.transaction` (or
   * `ctx.manager`), child jobs from `ctx.enqueue`, and the job's completion are committed together or not at all. Needs
   * the module option `dataSource` or `handlerTransactions`.
   *
   * @defaultValue none: no transaction
   */
  transactional?: T;
}

/** The validated form of the `transactional` option. */
export interface TransactionSettings {
  readonly isolation: TransactionIsolation | undefined;
}

const ALLOWED = `true, or { isolation: ${ISOLATIONS.map((level) => `'${level}'`).join(' | ')} }`;

export function readTransactional(input: Input): TransactionSettings {
  const { value } = input;
  if (value === true) return { isolation: undefined };
  const isolation = isPlainObject(value) && Object.keys(value).join() === 'isolation' && value['isolation'];
  return { isolation: ISOLATIONS.find((level) => level === isolation) ?? input.refuse(ALLOWED) };
}
