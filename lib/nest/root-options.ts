/** Declares what `forRoot` and `forRootAsync` take: the choice of a database, together with the settings of options.ts. */
import type { DefaultAmbient } from '../jobs/definition/transaction-types.js';
import type { Store } from '../store/store.js';
import type { PostgresStoreOptions } from '../stores/postgres/options.js';
import type { WithStrings } from '../support/input/with-strings.js';
import type { RatchetSettings } from './options.js';
import type { PortOverride } from './ports.js';

/**
 * The options that choose where jobs are stored. Set exactly one of `dataSource`, `connection`, `database` and `store`.
 * The first three are shorthands for the PostgreSQL store.
 */
export type RatchetDatabase =
  | (PostgresStoreOptions & { store?: Store | PortOverride<Store> | undefined })
  | {
      /**
       * The store that keeps the jobs, such as `memoryStore()`. See docs/stores.md.
       *
       * Each store has its own entry, such as `nestjs-ratchet/memory` or `nestjs-ratchet/postgres`. `forRoot` also
       * takes a class or a provider of a store, which replaces the provider `RatchetStore`.
       */
      store: Store | PortOverride<Store>;
      dataSource?: undefined;
      connection?: undefined;
      database?: undefined;
    };

/**
 * The options that `RatchetModule.forRoot` takes, and that the factory of `forRootAsync` returns. Invalid options fail
 * the boot with `INVALID_OPTION`. The error lists every invalid option, its value, and the allowed values.
 */
export type RatchetOptions<Ambient = DefaultAmbient> = RatchetSettings<Ambient> & RatchetDatabase;

/**
 * {@link RatchetOptions} as they may come from environment variables. Each number, boolean and duration may also be a
 * string, such as `'20'`, `'false'` or `'5 min'`. An empty or invalid string fails the boot with `INVALID_OPTION`.
 *
 * A boolean is `'true'`, `'false'`, `'1'` or `'0'`, in upper or lower case. Only `connection.password` may be empty. If
 * `connection.url` is `undefined`, Ratchet uses the other keys of `connection` and the `PG*` environment variables. The
 * coordinators, and functions such as `fromPrisma`, accept strings too.
 */
export type RatchetOptionsInput<Ambient = DefaultAmbient> = WithStrings<
  RatchetOptions<Ambient>,
  'store' | 'dataSource' | 'extra' | 'handlerTransactions' | 'context' | 'encryption'
>;

/**
 * The interface for the class that you pass to `forRootAsync` as `useClass` or `useExisting`. If your class returns
 * strings in place of numbers, omit this interface and declare `RatchetOptionsInput` as the return type.
 */
export interface RatchetOptionsFactory<Ambient = DefaultAmbient> {
  /** Returns the options of `RatchetModule`. */
  createRatchetOptions(): RatchetOptions<Ambient> | Promise<RatchetOptions<Ambient>>;
}
