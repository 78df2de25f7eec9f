/** Lets a test patch the PostgreSQL job store of an app before the app's first call, which happens during the boot. */
import { type JobStore } from '../../lib/store/job-store.js';
import { PostgresStore } from '../../lib/stores/postgres/lazy-store.js';

/** Calls `patch` with the job store of each app that connects, until the returned function is called. */
export function patchJobStores(patch: (store: JobStore) => void): () => void {
  const connect = Reflect.get(PostgresStore.prototype, 'connect');
  PostgresStore.prototype.connect = async function (context) {
    const connection = await connect.call(this, context);
    patch(connection.jobs as JobStore);
    return connection;
  };
  return () => void (PostgresStore.prototype.connect = connect);
}
