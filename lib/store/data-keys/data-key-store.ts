/**
 * Declares the part of a store that keeps the data keys for the module option `encryption`. `encryption/` calls
 * it. A store never sees a usable key, and treats encrypted values like any other string.
 */

/** Every encrypted value starts with this text. */
export const ENVELOPE_PREFIX = 'ratchet.enc1.';

/** A key that encrypts the values of jobs. It is stored wrapped, which means encrypted by the app's key or KMS. */
export interface StoredDataKey {
  /** A random id of 16 hex digits. Every encrypted value names its data key by this id. */
  readonly id: string;
  /** 1 for the first key, and one more for each later key. New values are encrypted with the newest key. */
  readonly generation: number;
  /** The name of the app's key that wraps this key, or undefined if the app's function `wrap` was used. */
  readonly wrappedBy: string | undefined;
  /** The wrapped key as ASCII text, which the store must keep exactly. */
  readonly wrapped: string;
}

/**
 * Keeps the data keys. Ratchet never deletes a key.
 *
 * Ratchet adds the first key only after it has activated the feature `encryption` with `NodeRegistry.activateFeatures`.
 * For as long as any key exists, the store must reject the registration of a node that lacks this feature. Both
 * `registerNode` and `returnNode` reject it with a `fatal` error, because the node's handlers would get ciphertext.
 */
export interface DataKeyStore {
  /** Returns all keys, oldest generation first. */
  list(): Promise<readonly StoredDataKey[]>;
  /** Inserts the key. Does nothing if its id or its generation is taken, also by a concurrent call. */
  add(key: StoredDataKey): Promise<void>;
  /** Replaces the wrapping of the key with this id. Does nothing if there is no such key. */
  rewrap(key: Omit<StoredDataKey, 'generation'>): Promise<void>;
}
