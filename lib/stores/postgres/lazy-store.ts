/**
 * Declares the `Store` for PostgreSQL, which lib/nest and `postgresStore` create. The implementation and the `pg`
 * driver are only loaded by the first `connect`, so an app that uses another store loads neither.
 */
import type { Store, StoreConnection, StoreContext } from '../../store/store.js';
import type { DatabaseChoice } from './database-choice.js';
import type * as Implementation from './postgres-store.js';

export class PostgresStore implements Store {
  constructor(readonly database: DatabaseChoice) {}

  async connect(context: StoreContext): Promise<StoreConnection> {
    return (await loadPostgresStore()).connect(this.database, context);
  }
}

let loading: Promise<typeof Implementation> | undefined;

function loadPostgresStore(): Promise<typeof Implementation> {
  // The `webpackMode` comment makes webpack and rspack keep the imported code in the bundle's main file.
  return (loading ??= import(/* webpackMode: "eager" */ './postgres-store.js'));
}
