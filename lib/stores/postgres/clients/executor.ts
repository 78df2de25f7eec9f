/**
 * The fallback adapter of `any-client.ts`, for any object whose `query(text, parameters)` sends statements into one
 * transaction. An example is the result of `executor.wrapTransaction(tx)` in `@nestjs/store-kit`. The shape of such an
 * object does not show whether a transaction is open, so only the database can check that.
 */
import type { QueryHandle } from '../../../jobs/definition/transaction-types.js';
import type { Client, ClientRows } from './client.js';
import { at, hasMethods } from '../../../support/input/shapes.js';

export const executor: Client = {
  name: 'executor',
  transactionHint: 'the result of executor.wrapTransaction(tx)',
  owns: (handle) => hasMethods(handle, 'query') && !hasMethods(handle, 'createQueryBuilder'),
  open(handle: QueryHandle) {
    if (hasMethods(handle, 'wrapTransaction')) return undefined;
    return {
      // `key` identifies the transaction. It is new for every call, because the same executor object may use a
      // different transaction for each caller.
      key: Symbol(),
      database: handle,
      async query(text, parameters) {
        const answer = await handle.query(text, parameters as never[]);
        return (at(answer, 'rows') ?? answer) as ClientRows;
      },
    };
  },
};
