/** The error for a feature that the app's store does not have. It is known by its code, and its class is not exported. */
import { RatchetError } from './ratchet-error.js';

export class StoreCapabilityError extends RatchetError {
  readonly code = 'STORE_UNSUPPORTED';

  /** @param feature - what the app has used, and `part` is the member of `StoreConnection` that it needs. */
  constructor(store: string, feature: string, part: string) {
    super(
      `STORE_UNSUPPORTED: ${feature} needs a store with ${part}, but the ${store} store has none. Use another store, or do not use ${feature}.`,
    );
  }
}
