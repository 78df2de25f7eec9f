/** Declares the injection token of the store. `nest/store-providers.ts` provides it, and connects to whatever it holds. */
import type { Store, StoreConnection, StoreContext } from './store.js';

/**
 * The provider of the store, which keeps all of Ratchet's data. By default it is the store that the option `store`,
 * `connection`, `dataSource` or `database` selects. Any `Store` can take its place, whether or not it extends this
 * class. Ratchet adds encryption around the replacement, too. See docs/stores.md.
 *
 * After `overrideProvider`, the app does not contact the database in its options, but the options must still be valid. A
 * store cannot inject providers that need the store, such as `JobScheduler` or `LockStore`. The factory of `forRootAsync`
 * returns the store itself, and not a provider.
 *
 * @example
 * builder.overrideProvider(RatchetStore).useValue(memoryStore());
 */
export abstract class RatchetStore implements Store {
  /** Creates the connection for one app. Ratchet calls this method once, while Nest creates the providers. */
  abstract connect(context: StoreContext): StoreConnection | Promise<StoreConnection>;
}
