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
 * Stored jobs do not move when you change the database's name, so check that name in the log line at boot. An app with only
 * this store can leave the peer dependency `pg` out of its image or bundle.
 *
 * docs/mongodb.md lists the main differences from PostgreSQL. These are rarer:
 *
 * - If an index is missing, as after `mongorestore --noIndexRestore`, the next boot or `migrate` creates it, and
 *   `migrations: 'check'` fails the boot. Until then, an enqueue with a `businessKey` is rejected.
 * - With `migrations: 'off'`, the first call may report a standalone server instead of the boot.
 * - `enqueueMany` also fails if it needs too much of the server's cache. A debounced `enqueueMany` waits 2 seconds for an
 *   open transaction that holds one of its keys, and then creates a new job for each of its keys.
 * - The names and keys of a job's open waits may have 6 MB, because a job is one document.
 * - While a handler that hangs keeps its permits, neither `discard` nor retention deletes its job. A transactional handler
 *   runs again if such an earlier execution gives up its permits.
 * - The counts of jobs that wait for a limit read at most 20 000 due jobs. Beyond that, they are lower bounds with
 *   `approximate: true`, and the backlog counts the other jobs as waiting instead of due.
 * - `JobRowHeldError` has no `holder`. On Atlas's free and Flex tiers, `diagnose` reports no long transactions.
 * - A claim can arrive after its node was declared dead. Its jobs run again, and one crash may be counted for each.
 * - An unknown error code on one of Ratchet's writes counts as an outage for a minute, and then as a failure. On a handler's
 *   own command, such a code fails the attempt at once, unless it has an error label.
 * - On a sharded cluster, a transactional handler that has ignored a failed command is postponed for about half a minute
 *   before it fails with `TRANSACTION_BROKEN`.
 * - Ratchet aborts the transactions that a lost process or connection has left open. It never aborts your app's own
 *   transactions, or an enqueue of more than 100 jobs or 1 MB.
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
