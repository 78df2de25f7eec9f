/**
 * Wraps and unwraps data keys with the app's key or KMS, for `KeyRing` and the rotation. A wrapping is never returned
 * before it has been unwrapped once, because storing a faulty wrapping would lose every value of that key.
 *
 * The stored text is `<form>.<wrapped key>.<group secret>`. The group secret is encrypted with the data key, so it also
 * proves that `unwrap` returned the right key.
 */
import { createSecretKey } from 'node:crypto';
import { types } from 'node:util';
import { ratchetError } from '../errors/catalogue.js';
import { errorHeadline, errorText, propertyOf } from '../errors/describe-error.js';
import type { StoredDataKey } from '../store/data-keys/data-key-store.js';
import { inTime, realTime } from '../support/timing/clock.js';
import { decrypt, encrypt, KEY_BYTES } from './aes-gcm.js';
import { DataKey } from './data-key.js';
import type { EncryptionSettings } from './encryption-options.js';

export type Wrapping = Omit<StoredDataKey, 'generation'>;

const KMS_TIMEOUT_MS = 10_000;
const GROUP_SECRET_LABEL = 'group secret';

/** Matches a key in hex, in base64 or as a list of bytes. The error of a KMS client may quote its request. */
const POSSIBLE_KEY = /[\w+/-]{43,}={0,2}|(?:[0-9a-f]{1,3}[, ]\s*){16,}/gi;

const DENIED =
  /denied|forbidden|permission|un-?auth|not authori[sz]ed|credential|expired.?token|security token/i;
const UNREACHABLE =
  /\bE(?:CONN|NOTFOUND|AI_AGAIN|HOST|NET|PIPE)|time.?d?.?out|deadline|no answer|unavailable|socket|network|fetch failed/i;

/** @throws `ENCRYPTION_KEY_UNAVAILABLE` */
export async function wrapKey(settings: EncryptionSettings, key: DataKey): Promise<Wrapping> {
  const { current, keys, wrap } = settings;
  const appKey = current === undefined ? undefined : keys.get(current);
  const wrapped = appKey
    ? `key.${encrypt(appKey, key.id, key.secret.export())}`
    : kmsText(await askKms('wrap', () => wrap?.(key.secret.export())));
  const groupSecret = encrypt(key.secret, GROUP_SECRET_LABEL, key.groupSecret.export());
  const wrapping = { id: key.id, wrappedBy: current, wrapped: `${wrapped}.${groupSecret}` };
  await unwrapKey(settings, wrapping);
  return wrapping;
}

/** @throws `ENCRYPTION_KEY_UNAVAILABLE` */
export async function unwrapKey(settings: EncryptionSettings, wrapping: Wrapping): Promise<DataKey> {
  const { id, wrappedBy } = wrapping;
  const [form = '', body = '', groupText = ''] = wrapping.wrapped.split('.');
  const bytes =
    wrappedBy === undefined
      ? await unwrapByKms(settings, id, form, body)
      : unwrapByName(settings, id, wrappedBy, body);
  const secret = types.isUint8Array(bytes) && bytes.length === KEY_BYTES ? createSecretKey(bytes) : undefined;
  const groupSecret = secret && decrypt(secret, GROUP_SECRET_LABEL, groupText);
  if (secret && groupSecret) return new DataKey(id, secret, createSecretKey(groupSecret));
  throw ratchetError(
    'ENCRYPTION_KEY_UNAVAILABLE',
    wrappedBy === undefined
      ? `encryption.unwrap did not return the data key ${id}. It must return the ${KEY_BYTES} bytes that wrap was given.`
      : `The key ${JSON.stringify(wrappedBy)} in encryption.keys does not unwrap the data key ${id}. ` +
          'Restore the original value of that key. A new key needs a new name.',
  );
}

function unwrapByName({ keys }: EncryptionSettings, id: string, name: string, body: string): unknown {
  const appKey = keys.get(name);
  if (appKey) return decrypt(appKey, id, body);
  throw ratchetError(
    'ENCRYPTION_KEY_UNAVAILABLE',
    `The data key ${id} is wrapped by the key ${JSON.stringify(name)}, which this process does not have. ` +
      'Add that key to encryption.keys.',
  );
}

function unwrapByKms(
  { unwrap }: EncryptionSettings,
  id: string,
  form: string,
  body: string,
): Promise<unknown> {
  if (!unwrap)
    throw ratchetError(
      'ENCRYPTION_KEY_UNAVAILABLE',
      `The data key ${id} is wrapped by a KMS, but this process has no encryption.unwrap. Add that function.`,
    );
  const bytes = Buffer.from(body, 'base64url');
  return askKms('unwrap', () => unwrap(form === 'text' ? bytes.toString() : bytes));
}

function kmsText(wrapped: unknown): string {
  if (typeof wrapped === 'string') return `text.${Buffer.from(wrapped).toString('base64url')}`;
  if (types.isUint8Array(wrapped)) return `bytes.${Buffer.from(wrapped).toString('base64url')}`;
  throw ratchetError(
    'ENCRYPTION_KEY_UNAVAILABLE',
    `encryption.wrap must return a Buffer or a string, but the type of its result is ${typeof wrapped}.`,
  );
}

async function askKms(name: 'wrap' | 'unwrap', call: () => unknown): Promise<unknown> {
  const timedOut = (): Error => new Error(`There was no answer within ${KMS_TIMEOUT_MS / 1_000} s.`);
  try {
    return await inTime(realTime, KMS_TIMEOUT_MS, Promise.resolve().then(call), timedOut);
  } catch (error) {
    // The original error is not attached as the cause, because it may contain the key.
    const headline = errorHeadline(error).replace(POSSIBLE_KEY, '[hidden]');
    throw ratchetError(
      'ENCRYPTION_KEY_UNAVAILABLE',
      `encryption.${name} failed. ${adviceOn(error)} The error was: ${headline}`,
    );
  }
}

/** Each KMS client has its own errors, so this reads their words and statuses. A wrong guess only changes the advice. */
function adviceOn(error: unknown): string {
  const text = errorText(error).replace(/^\s+at .*/gm, '');
  const statuses = [
    ...['status', 'statusCode', 'code'].map((name) => propertyOf(error, name)),
    propertyOf(propertyOf(error, 'response'), 'status'),
    propertyOf(propertyOf(error, '$metadata'), 'httpStatusCode'),
  ];
  if (DENIED.test(text) || statuses.some((status) => status === 401 || status === 403))
    return "The KMS has denied the request. Check this process's credentials, and its permission to use the key.";
  if (UNREACHABLE.test(text)) return 'Check that this process can reach the KMS.';
  return 'Check the KMS, its key and your function.';
}
