/**
 * Anything with `query(text, parameters)` that sends into one transaction, as `wrapTransaction(tx)` of an executor of
 * @nestjs/store-kit returns it. Only the database can tell whether it does.
 */
import type { QueryHandle } from '../../../jobs/transaction-types.js';
import type { Client, ClientRows } from './client.js';
import { at, hasMethods } from '../../../support/input/shapes.js';

export const executor: Client = {
  name: 'executor',
  wanted: 'what executor.wrapTransaction(tx) returns',
  owns: (handle) => hasMethods(handle, 'query') && !hasMethods(handle, 'createQueryBuilder'),
  open(handle: QueryHandle) {
    if (hasMethods(handle, 'wrapTransaction')) return undefined;
    return {
      // It may send into another transaction for each caller.
      key: Symbol(),
      database: handle,
      async query(text, parameters) {
        const answer = await handle.query(text, parameters as never[]);
        return (at(answer, 'rows') ?? answer) as ClientRows;
      },
    };
  },
};
