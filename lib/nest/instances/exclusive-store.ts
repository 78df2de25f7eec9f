/**
 * Keeps two instances of one app from using the same tables. They would run each other's jobs and overwrite each other's
 * schedules. store-providers.ts wraps each connection with this file. The database itself is asked, because different
 * URLs can lead to the same database. No other member needs a wrapper, because the engine sends no request before `open`.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { DEFAULT_INSTANCE } from '../../jobs/rules/instance-route.js';
import type { StoreConnection } from '../../store/store.js';
import { withMembers } from '../../support/with-members.js';
import type { ResolvedOptions } from '../resolve-options.js';
import type { InstanceDirectory } from './instance-directory.js';

/** Returns a connection whose `open` rejects if another instance of the app has opened the same tables. */
export function exclusiveStore(
  store: StoreConnection,
  { engine, schema }: ResolvedOptions,
  directory: InstanceDirectory,
): StoreConnection {
  if (directory.entries.length === 1) return store;
  const name = engine.instance ?? DEFAULT_INSTANCE;
  return withMembers(store, {
    async open() {
      await store.open();
      const owner = directory.claimLocation(`${store.name} ${await store.location()}`, name);
      if (owner === name) return;
      const [first, second] = [owner, name].sort();
      throw ratchetError(
        'INSTANCE_CONFLICT',
        `The instances "${first}" and "${second}" use the same database and the same schema "${schema}", so they would ` +
          "take each other's jobs and schedules. Give one of them another database, or another option schema.",
      );
    },
  });
}
