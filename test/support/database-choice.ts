import { resolveOptions } from '../../lib/nest/resolve-options.js';
import { type DatabaseChoice } from '../../lib/stores/postgres/database-choice.js';
import { type PostgresStore } from '../../lib/stores/postgres/lazy-store.js';

/** Checks module options as a boot does, and returns the way to PostgreSQL that they choose. */
export function databaseOf(options: object): DatabaseChoice {
  return (resolveOptions(options as never).store as PostgresStore).database;
}
