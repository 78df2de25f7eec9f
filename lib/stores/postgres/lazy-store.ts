/** The `Store` for PostgreSQL. Its code, and with it `pg`, is loaded at the first connect, so an app on another store loads neither. */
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

export function loadPostgresStore(): Promise<typeof Implementation> {
  // The comment keeps the code in the main file of a webpack or rspack bundle.
  return (loading ??= import(/* webpackMode: "eager" */ './postgres-store.js'));
}
