/**
 * Encrypts bytes with AES-256-GCM, for the data keys and for the values of jobs. The result is the nonce, the
 * ciphertext and the tag, as base64url. Every call uses a new random nonce.
 */
import { createCipheriv, createDecipheriv, type KeyObject, randomBytes } from 'node:crypto';

export const KEY_BYTES = 32;

const ALGORITHM = 'aes-256-gcm';
const NONCE_BYTES = 12;
const TAG_BYTES = 16;

/** @param label - Says what the bytes are. It is not stored, and decryption fails with any other label. */
export function encrypt(key: KeyObject, label: string, plain: Uint8Array): string {
  const nonce = randomBytes(NONCE_BYTES);
  const cipher = createCipheriv(ALGORITHM, key, nonce).setAAD(Buffer.from(label));
  return Buffer.concat([nonce, cipher.update(plain), cipher.final(), cipher.getAuthTag()]).toString(
    'base64url',
  );
}

/** Returns undefined if the key or the label is wrong, or if the text was changed. */
export function decrypt(key: KeyObject, label: string, text: string): Buffer | undefined {
  const bytes = Buffer.from(text, 'base64url');
  // The decoder ignores invalid characters and the spare bits of the last character.
  if (bytes.length < NONCE_BYTES + TAG_BYTES || bytes.toString('base64url') !== text) return undefined;
  const decipher = createDecipheriv(ALGORITHM, key, bytes.subarray(0, NONCE_BYTES), {
    authTagLength: TAG_BYTES,
  });
  decipher.setAAD(Buffer.from(label)).setAuthTag(bytes.subarray(-TAG_BYTES));
  const plain = decipher.update(bytes.subarray(NONCE_BYTES, -TAG_BYTES));
  try {
    decipher.final();
    return plain;
  } catch {
    return undefined;
  }
}
