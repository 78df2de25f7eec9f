/** Lets a test patch the PostgreSQL store of an app before the app's first call, which happens during the boot. */
import { type StoreConnection } from '../../lib/store/store.js';
import { PostgresStore } from '../../lib/stores/postgres/lazy-store.js';
import { type PostgresJobStore } from '../../lib/stores/postgres/postgres-job-store.js';

/** Calls `patch` with the job store of each app that connects, until the returned function is called. */
export function patchJobStores(
  patch: (store: PostgresJobStore, connection: StoreConnection) => void,
): () => void {
  const connect = Reflect.get(PostgresStore.prototype, 'connect');
  PostgresStore.prototype.connect = async function (context) {
    const connection = await connect.call(this, context);
    patch(connection.jobs as PostgresJobStore, connection);
    return connection;
  };
  return () => void (PostgresStore.prototype.connect = connect);
}
