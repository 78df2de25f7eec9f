/**
 * The error for a feature that the app's store does not support, thrown by lib/nest and lib/worker. The package does
 * not export the class, so users recognize the error by its code.
 */
import { RatchetError } from './ratchet-error.js';

/** The app uses a feature that its store does not support. See docs/stores.md. */
export class StoreCapabilityError extends RatchetError {
  readonly code = 'STORE_UNSUPPORTED';

  /**
   * @param feature - The feature that the app used, such as `the option transaction`.
   * @param part - What the store lacks, such as `transactions`. The message shows it after "a store with".
   */
  constructor(store: string, feature: string, part: string) {
    super(
      `STORE_UNSUPPORTED: ${feature} needs a store with ${part}, but the ${store} store has none. ` +
        `Use another store, or do not use ${feature}.`,
    );
  }
}
