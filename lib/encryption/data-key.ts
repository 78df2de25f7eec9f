/**
 * Encrypts and decrypts text with one data key, and defines the stored form of an encrypted value, the envelope:
 * `ratchet.enc1.<id of the data key>.<salt>.<nonce, ciphertext and tag>`. `KeyRing` holds the keys. The format is stored,
 * so it must never change.
 *
 * GCM allows about 2^32 random nonces for one key. So values are not encrypted with the data key itself, but with a key
 * that is derived from the data key and a random salt. Each process has its own salt, and replaces it long before that
 * limit. A data key therefore never wears out.
 */
import { createHash, createHmac, createSecretKey, type KeyObject, randomBytes } from 'node:crypto';
import { ENVELOPE_PREFIX } from '../store/data-keys/data-key-store.js';
import { decrypt, encrypt, KEY_BYTES } from './aes-gcm.js';

const ID_LENGTH = 16;
const ID_CHECK_LENGTH = 4;
const SALT_BYTES = 12;
const SALT_START = ENVELOPE_PREFIX.length + ID_LENGTH + 1;
const BODY_START = SALT_START + (SALT_BYTES / 3) * 4 + 1;
const MAX_VALUES_PER_SALT = 2 ** 24;
const MAX_CACHED_SALTS = 1_000;
/** Matches the key id and the salt, after a prefix that has up to five characters more or less than the real one. */
const AFTER_CHANGED_PREFIX = /^.{8,18}?([0-9a-f]{16})\.[\w-]{16}\./s;

/** An envelope is at most this much longer than four thirds of the bytes that it holds. */
export const ENVELOPE_OVERHEAD = BODY_START + 38;

export class DataKey {
  readonly #derived = new Map<string, KeyObject>();
  #writer: { readonly header: string; readonly key: KeyObject; uses: number } | undefined;

  /**
   * @param groupSecret - The key of the hashes by which the dead letter groups errors. A new data key inherits it, so
   * that a rotation does not split the groups.
   */
  constructor(
    readonly id: string,
    readonly secret: KeyObject,
    readonly groupSecret: KeyObject,
  ) {}

  static generate(previous?: DataKey): DataKey {
    const random = randomBytes((ID_LENGTH - ID_CHECK_LENGTH) / 2).toString('hex');
    const newKey = (): KeyObject => createSecretKey(randomBytes(KEY_BYTES));
    return new DataKey(random + checkDigitsOf(random), newKey(), previous?.groupSecret ?? newKey());
  }

  /** Returns the envelope. It has only characters that need no escaping in JSON. */
  encrypt(label: string, text: string): string {
    if (!this.#writer || this.#writer.uses >= MAX_VALUES_PER_SALT) {
      const header = `${ENVELOPE_PREFIX}${this.id}.${randomBytes(SALT_BYTES).toString('base64url')}.`;
      this.#writer = { header, key: this.#derive(header), uses: 0 };
    }
    this.#writer.uses += 1;
    return this.#writer.header + encrypt(this.#writer.key, label, Buffer.from(text));
  }

  /** Returns undefined if the envelope was changed, or was made with another label. */
  decrypt(label: string, envelope: string): string | undefined {
    const key = this.#derive(envelope.slice(0, BODY_START));
    return decrypt(key, label, envelope.slice(BODY_START))?.toString();
  }

  #derive(header: string): KeyObject {
    let key = this.#derived.get(header);
    if (!key) {
      if (this.#derived.size >= MAX_CACHED_SALTS) this.#derived.clear();
      key = createSecretKey(createHmac('sha256', this.secret).update(header).digest());
      // A sliced string would keep the whole envelope in memory, so the cache gets a copy.
      this.#derived.set(Buffer.from(header).toString(), key);
    }
    return key;
  }
}

/** True for an envelope, even if its prefix was changed. Such a value must fail to decrypt, and not pass as plain text. */
export function isEnvelope(text: string): boolean {
  if (text.startsWith(ENVELOPE_PREFIX)) return true;
  const id = AFTER_CHANGED_PREFIX.exec(text)?.[1];
  return id !== undefined && isKeyId(id);
}

/** Returns an empty string if the prefix was changed, because the id may then be at another position. */
export function keyIdOf(envelope: string): string {
  return envelope.startsWith(ENVELOPE_PREFIX) ? envelope.slice(ENVELOPE_PREFIX.length, SALT_START - 1) : '';
}

/** True if the id has the right check digits. The digits distinguish a changed id from the id of a missing key. */
export function isKeyId(id: string): boolean {
  return (
    id.length === ID_LENGTH && id.slice(-ID_CHECK_LENGTH) === checkDigitsOf(id.slice(0, -ID_CHECK_LENGTH))
  );
}

function checkDigitsOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, ID_CHECK_LENGTH);
}
