/** MikroORM: an EntityManager inside a transaction, which is one of Knex in version 6 and one of Kysely in version 7. */
import type { MikroOrmHandle } from '../../../jobs/transaction-types.js';
import { ForeignTransactionError } from '../../../errors/enqueue-errors.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import {
  type Client,
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
  poolSizeOf,
  requireRoot,
} from './client.js';
import { at, hasMethods } from '../../../support/input/shapes.js';
import { knex } from './knex.js';
import { kysely } from './kysely.js';

interface Manager extends MikroOrmHandle {
  readonly config: { get(key: string): unknown };
  fork(): Manager;
  flush(): Promise<void>;
  transactional(work: (em: unknown) => Promise<void>, options: object): Promise<unknown>;
}

export const mikroOrm: Client = {
  name: 'EntityManager of MikroORM',
  wanted: 'the em that em.transactional() hands to its callback',
  defersWrites: true,
  owns: (handle) => hasMethods(handle, 'getTransactionContext'),
  open(em: Manager) {
    const inner = em.getTransactionContext();
    if (!inner) return undefined;
    const client = [knex, kysely].find((one) => one.owns(inner));
    if (!client) throw new ForeignTransactionError('database of a MikroORM driver without SQL');
    return client.open(inner);
  },
};

/**
 * For the module option `handlerTransactions`: `ctx.transaction` is a fork of the EntityManager, which is flushed when the handler
 * returns.
 *
 * @throws InvalidOptionError
 */
export function fromMikroOrm(
  orm: MikroOrmHandle | { readonly em: MikroOrmHandle },
  options?: WithStrings<HandlerTransactionOptions>,
): HandlerTransactionSource {
  const em = (at(orm, 'em') ?? orm) as Manager;
  requireRoot('fromMikroOrm', mikroOrm.owns(em), 'an instance of MikroORM, or its EntityManager');
  return {
    poolSize: poolSizeOf(options, at(em.config.get('pool'), 'max')),
    run: (work, isolationLevel) => em.fork().transactional(work, { isolationLevel }),
    flush: (fork: Manager) => fork.flush(),
  };
}
