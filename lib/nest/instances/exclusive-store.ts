/**
 * Keeps two instances of one app from using the same tables. They would run each other's jobs and overwrite each other's
 * schedules. store-providers.ts wraps each connection with this file. The database itself is asked, because different
 * URLs can lead to the same database.
 */
import { override } from '../../encryption/override.js';
import { InstanceConflictError } from '../../errors/instance-error.js';
import { DEFAULT_INSTANCE } from '../../jobs/instance-route.js';
import { isOutage } from '../../store/store-fault.js';
import type { StoreConnection } from '../../store/store.js';
import { realTime, within } from '../../support/timing/clock.js';
import type { ResolvedOptions } from '../resolve-options.js';
import type { InstanceDirectory } from './instance-directory.js';

/** How long the boot waits for the check with `migrations: 'off'`, where the boot must not depend on the database. */
const LAZY_CHECK_MS = 3_000;

/** Returns a connection whose `open` rejects if another instance of the app has opened the same tables. */
export function exclusiveStore(
  store: StoreConnection,
  { engine, schema, migrations, startup }: ResolvedOptions,
  directory: InstanceDirectory,
): StoreConnection {
  if (directory.entries.length === 1 || !store.location) return store;
  const name = engine.instance ?? DEFAULT_INSTANCE;
  const check = async (): Promise<void> => {
    const owner = directory.claimLocation(`${store.name} ${await store.location?.()}`, name);
    if (owner === name) return;
    const [first, second] = [owner, name].sort();
    throw new InstanceConflictError(
      `The instances "${first}" and "${second}" use the same database and the same schema "${schema}", so they would ` +
        "take each other's jobs and schedules. Give one of them another database, or another option schema.",
    );
  };
  return override(store, {
    async open() {
      await store.open();
      if (migrations !== 'off' || startup.onDatabaseDown === 'continue') return await check();
      const checking = check().catch((error: unknown) => {
        if (!isOutage(error)) throw error;
      });
      checking.catch(() => undefined);
      if (await within(realTime, LAZY_CHECK_MS, checking)) await checking;
    },
  });
}
