/**
 * The store for PostgreSQL. The module options `connection`, `dataSource` and `database` are short for it.
 *
 * @packageDocumentation
 */
import type { Store } from '../../store/store.js';
import { OptionSection } from '../../support/input/option-section.js';
import type { WithStrings } from '../../support/input/with-strings.js';
import { type DatabaseChoice, readDatabase } from './database-choice.js';
import type { PostgresStoreOptions } from './options.js';
import { PostgresStore } from './lazy-store.js';

export { type PostgresStoreOptions } from './options.js';

/**
 * Creates the PostgreSQL store. `schema`, `migrations`, `pool` and `startup` remain options of the module. Like those,
 * its options are checked when the app boots.
 *
 * @example
 * RatchetModule.forRoot({ store: postgresStore({ connection: process.env.DATABASE_URL }) });
 */
export function postgresStore(options: WithStrings<PostgresStoreOptions, 'dataSource' | 'extra'>): Store {
  const given = typeof options === 'string' ? { connection: options } : { ...options };
  return { connect: async (context) => new PostgresStore(readOptions(given)).connect(context) };
}

/** @throws InvalidOptionError */
function readOptions(given: Record<string, unknown>): DatabaseChoice {
  return OptionSection.collect(given, (reader) => {
    const database = readDatabase(reader);
    reader.refuseUnasked();
    return database;
  });
}
