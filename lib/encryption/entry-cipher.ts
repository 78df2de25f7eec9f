/**
 * Encrypts the entries of the spool, for lib/client/enqueue/spool. An entry carries its wrapped data key, because the database
 * that holds the data keys is away. A process that has no data key yet generates one for its entries.
 */
import { ratchetError } from '../errors/catalogue.js';
import { DataKey } from './data-key.js';
import type { EncryptionSettings } from './encryption-options.js';
import type { KeyRing } from './key-ring.js';
import { unwrapKey, wrapKey, type Wrapping } from './key-wrapping.js';

export type EntryKey = Wrapping;

const LABEL = 'spool entry';

export class EntryCipher {
  #own: Promise<{ key: DataKey; stored: Wrapping }> | undefined;
  readonly #unwrapped = new Map<string, DataKey>();

  constructor(
    private readonly settings: EncryptionSettings | undefined,
    private readonly keys: KeyRing,
  ) {}

  /** Returns the text unchanged only if the process does not encrypt. Rejects if no key can be wrapped. */
  async encrypt(text: string): Promise<{ key?: EntryKey; body: string }> {
    if (!this.settings?.write) return { body: text };
    const { key, stored } = this.keys.writer ?? (await (this.#own ??= this.#generate(this.settings)));
    const { id, wrappedBy, wrapped } = stored;
    return { key: { id, wrappedBy, wrapped }, body: key.encrypt(LABEL, text) };
  }

  /** Returns undefined if the text was changed. */
  async decrypt(wrapping: EntryKey, body: string): Promise<string | undefined> {
    const { id } = wrapping;
    const key = this.keys.get(id) ?? this.#unwrapped.get(id) ?? (await this.#unwrap(wrapping));
    return key.decrypt(LABEL, body);
  }

  async #generate(settings: EncryptionSettings): Promise<{ key: DataKey; stored: Wrapping }> {
    const key = DataKey.generate();
    try {
      return { key, stored: await wrapKey(settings, key) };
    } catch (error) {
      this.#own = undefined;
      throw error;
    }
  }

  async #unwrap(wrapping: EntryKey): Promise<DataKey> {
    if (!this.settings)
      throw ratchetError(
        'ENCRYPTION_KEY_UNAVAILABLE',
        'The spool entry is encrypted. Set the option encryption in this process.',
      );
    const key = await unwrapKey(this.settings, wrapping);
    this.#unwrapped.set(key.id, key);
    return key;
  }
}
