/**
 * The entry point `nestjs-ratchet/mongodb`. It exports `mongoStore`, a store that keeps jobs in a MongoDB replica set.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet/mongodb
 */
import type { Store } from '../../store/store.js';
import { connect } from './mongo-store.js';
import { checkOptions, type MongoStoreOptions } from './options.js';

export type { MongoStoreOptions };

/**
 * Creates a store that keeps jobs in MongoDB 7 or later. The server must be a replica set, which may have only one
 * member, or a sharded cluster. The names of the collections start with the module option `schema`, as in `ratchet.job`.
 *
 * @throws `INVALID_OPTION` if an option is invalid, or if both `client` and `url` are missing.
 *
 * @example
 * RatchetModule.forRootAsync({
 *   inject: [getConnectionToken()],
 *   useFactory: (client: Connection) => ({ store: mongoStore({ client, url }) }),
 * });
 */
export function mongoStore(options: MongoStoreOptions): Store {
  const checked = checkOptions(options);
  return { connect: (context) => connect(checked, context) };
}
