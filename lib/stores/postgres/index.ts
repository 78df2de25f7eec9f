/**
 * The PostgreSQL store. The module options `connection`, `dataSource` and `database` are shorthands for this store.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet/postgres
 */
import type { Store } from '../../store/store.js';
import { OptionSection } from '../../support/input/option-section.js';
import type { WithStrings } from '../../support/input/with-strings.js';
import { type DatabaseChoice, readDatabase } from './database-choice.js';
import type { PostgresStoreOptions } from './options.js';
import { PostgresStore } from './lazy-store.js';

export { type PostgresStoreOptions } from './options.js';

/**
 * Creates the PostgreSQL store, for the module option `store`. Set `schema`, `migrations`, `pool` and `startup` on the
 * module, not here. Invalid options cause the error `INVALID_OPTION` when the app starts.
 *
 * @example
 * RatchetModule.forRoot({ store: postgresStore({ connection: process.env.DATABASE_URL }) });
 */
export function postgresStore(options: WithStrings<PostgresStoreOptions, 'dataSource' | 'extra'>): Store {
  const given = typeof options === 'string' ? { connection: options } : { ...options };
  return { connect: async (context) => new PostgresStore(readOptions(given)).connect(context) };
}

/** @throws `INVALID_OPTION` if an option is missing, invalid or unknown. */
function readOptions(given: Record<string, unknown>): DatabaseChoice {
  return OptionSection.collect(given, (reader) => {
    const database = readDatabase(reader);
    reader.refuseUnasked();
    return database;
  });
}
