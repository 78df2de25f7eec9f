/** The option `transactional` of `@Job`: its types, and how it is read. */
import { type Input, isPlainObject } from '../support/input/reader.js';

/** How far a transactional handler is kept apart from other transactions. */
export type TransactionIsolation = 'READ COMMITTED' | 'REPEATABLE READ' | 'SERIALIZABLE';

const ISOLATIONS: readonly TransactionIsolation[] = ['READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE'];

/** The handler runs in a transaction. */
export type Transactional =
  | true
  | {
      /** @defaultValue the client's, usually `'READ COMMITTED'` */
      readonly isolation: TransactionIsolation;
    };

/** What `@Job` takes beside the definition: what concerns the node that runs the job. */
export interface JobOptions<T extends Transactional | undefined = Transactional | undefined> {
  /**
   * Runs the handler in a transaction of the app's database client, which also records the outcome: what it writes by
   * `ctx.transaction` (or `ctx.manager`), the children that it enqueues by `ctx.enqueue`, and the job's completion are committed together, or not at
   * all. Needs the module option `dataSource` or `handlerTransactions`.
   *
   * @defaultValue none: no transaction
   */
  transactional?: T;
}

/** {@link Transactional}, read. */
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
