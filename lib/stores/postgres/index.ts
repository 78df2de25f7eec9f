/**
 * The store for PostgreSQL. The module options `connection`, `dataSource` and `database` are short for it.
 *
 * @packageDocumentation
 */
import type { Store } from '../../store/store.js';
import { OptionSection } from '../../support/input/option-section.js';
import type { WithStrings } from '../../support/input/with-strings.js';
import { readDatabase } from './database-choice.js';
import type { PostgresStoreOptions } from './options.js';
import { PostgresStore } from './lazy-store.js';

export { type PostgresStoreOptions } from './options.js';

/**
 * Creates the PostgreSQL store. `schema`, `migrations`, `pool` and `startup` remain options of the module.
 *
 * @throws InvalidOptionError
 * @example
 * RatchetModule.forRoot({ store: postgresStore({ connection: process.env.DATABASE_URL }) });
 */
export function postgresStore(options: WithStrings<PostgresStoreOptions, 'dataSource' | 'extra'>): Store {
  return OptionSection.collect(
    typeof options === 'string' ? { connection: options } : { ...options },
    (reader) => {
      const database = readDatabase(reader);
      reader.refuseUnasked();
      return new PostgresStore(database);
    },
  );
}
