/**
 * Declares and validates the module option `encryption`, for `nest/resolve-options.ts`. A key may have been put in the
 * wrong place, so no message in this file shows a value of the option.
 */
import { createSecretKey, type KeyObject } from 'node:crypto';
import { types } from 'node:util';
import { counted, listOf } from '../errors/wording.js';
import type { OptionSection } from '../support/input/option-section.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { isPlainObject } from '../support/input/reader.js';
import { KEY_BYTES } from './aes-gcm.js';
import { isObjectLiteral } from '../jobs/values/lazy-values.js';
import { hasMethods } from '../support/input/shapes.js';

/**
 * The module option `encryption`. Set either `keys`, or `wrap` and `unwrap`. Your key or KMS never encrypts jobs. It
 * only wraps (encrypts) the data keys, which Ratchet generates and stores in the database. You can also pass an
 * instance of a class that has the methods `wrap` and `unwrap`.
 *
 * - An encrypted value takes a third more space, plus about 85 bytes. The size limits apply to the plain value, except that a
 *   job may keep more log lines than `limits.logBytes` allows.
 * - Workflow signals are always encrypted. So are the payload and metadata of a job that is enqueued by name in a process
 *   without its handler, even if its definition has `encrypted: false`.
 * - A payload from SQL that is a string starting with `ratchet.enc` can be mistaken for an encrypted value. Use an object.
 * - Ratchet does not notice a value that was replaced by plain text, or by the same kind of value from another job.
 * - If a job's payload or metadata was changed in the database, its failure handler cannot run either. An ended job whose
 *   result or error was changed keeps its status, but `result()` rejects.
 * - In lists, the first line of an encrypted error is cut at 270 bytes.
 * - A store that you wrap or replace sees the encrypted values.
 */
export interface EncryptionOptions {
  /**
   * Your keys by name. A key has 32 random bytes, given as a Buffer, base64 or hex. The boot fails if a key is
   * `undefined`, so you can pass an environment variable directly. It also fails if the current key is clearly not random.
   * The names are stored in the database.
   *
   * A name has 1 to 40 characters. Never reuse a name for another key.
   */
  keys?: Readonly<Record<string, Uint8Array | string | undefined>> | undefined;
  /** The name of the key that wraps new data keys. It may be left out if there is only one key. */
  current?: string | undefined;
  /**
   * Encrypts a data key of 32 bytes with your KMS.
   *
   * Ratchet checks that `unwrap` reverses the result before it stores a key. Each call of either function may take 10 s, and
   * an enqueue that needs the key waits that long. The boot waits at most 5 s. A failed call is retried in the background.
   */
  wrap?: ((dataKey: Buffer) => Uint8Array | string | PromiseLike<Uint8Array | string>) | undefined;
  /**
   * Decrypts what `wrap` returned, and returns the 32 bytes. The argument is a Buffer if `wrap` returned bytes, and a
   * string if `wrap` returned a string. Each process calls this function once for each data key that it needs.
   */
  unwrap?: ((wrapped: Buffer & string) => Uint8Array | PromiseLike<Uint8Array>) | undefined;
  /**
   * With `false`, the process can read encrypted values, but stores new values plain. Use this in the first deploy,
   * which can then still be rolled back. The strings `'true'` and `'false'` work too.
   *
   * That first deploy matters for processes with `worker: false`, which the database does not know. While such a process runs
   * without the option `encryption`, its enqueues stay plain and its `result()` rejects. Its next boot without the option
   * fails. With `migrations: 'off'`, it rejects its writes instead, once it has checked at its first write. Writes in a
   * transaction do not wait for that check, and are stored plain until it has ended.
   *
   * Handlers are safe with a single deploy too, because values stay plain while a node lacks the option `encryption`. Encryption
   * starts a few seconds after the last such node has stopped, or has died and its jobs have been rescued. An earlier schedule
   * stays plain until a process with the job's handler fires or triggers it, or an `update` changes a setting.
   *
   * @defaultValue `true`
   */
  write?: boolean | string | undefined;
}

/** The validated option. Exactly one of `current` and `wrap` is set. */
export interface EncryptionSettings {
  readonly keys: ReadonlyMap<string, KeyObject>;
  readonly current: string | undefined;
  readonly wrap: ((dataKey: Buffer) => unknown) | undefined;
  readonly unwrap: ((wrapped: Buffer | string) => unknown) | undefined;
  readonly write: boolean;
  /** True for the command line, which uses the data keys that exist, but never starts encryption. */
  readonly isPassive?: true;
}

/** The command line passes this as the option `encryption` if `--config` has keys, which it has already validated. */
export class PassiveEncryption {
  readonly settings: EncryptionSettings;

  constructor(settings: EncryptionSettings) {
    this.settings = { ...settings, isPassive: true };
  }
}

/**
 * The command line passes this as the option `encryption` if it has no keys. It then starts on an encrypted database, shows
 * placeholders instead of values, and rejects new jobs, signals and schedules.
 */
export const WITHOUT_KEYS = Symbol('ratchet: without keys');

/** A name is shorter than any key in base64, so a key that is used as a name is rejected before it can be shown. */
const KEY_NAME = /^[^\p{Cc}\p{Cs}]{1,40}$/u;

const GENERATE_COMMAND = 'openssl rand -base64 32';
/** The options are read before the database, so it is unknown whether the key has already been used. */
const HOW_TO_FIX =
  'If this key has been in use, restore its value, because no other key can read the stored jobs. ' +
  `For a first key, run: ${GENERATE_COMMAND}`;
const WEAK_KEY =
  `is not random, so anyone with a copy of the database could guess it. For a random key, run: ${GENERATE_COMMAND}. ` +
  'If the weak key has been in use, keep it in keys, add the random key under a new name, make that name current, and call rotateKey().';
/** 32 random bytes have about 30 different values. The chance of fewer than this number is below 1 in 10 to the power of 25. */
const MIN_DIFFERENT_BYTES = 12;

export function readEncryption(options: OptionSection): EncryptionSettings | undefined {
  const given = options.peek('encryption');
  if (given === undefined) return undefined;
  if (given instanceof PassiveEncryption) return given.settings;
  if (!isPlainObject(given) || ArrayBuffer.isView(given)) {
    options.refuse('encryption', 'must be an object, either { keys, current } or { wrap, unwrap }.');
    return undefined;
  }
  if (isKmsService(given)) {
    const [wrap, unwrap] = [given.wrap.bind(given), given.unwrap.bind(given)];
    return { keys: new Map(), current: undefined, wrap, unwrap, write: true };
  }
  if (!Object.keys(given).every((name) => KEY_NAME.test(name))) {
    options.refuse(
      'encryption',
      'has an unknown option, whose name may be a key. Write { keys: { first: key } }.',
    );
    return undefined;
  }
  return options.section('encryption', (section) => {
    const keys = readKeys(section);
    const [wrap, unwrap] = ['wrap', 'unwrap'].map((name) => readFunction(section, name, given));
    if (section.has('wrap') && !section.has('unwrap'))
      section.refuse('unwrap', 'is missing. It must be a function that decrypts what wrap returned.');
    if (!section.has('wrap') && !section.has('keys'))
      section.refuse('keys', 'is missing. Set keys, such as { first: key }, or set wrap and unwrap.');
    const current = readCurrent(section);
    const write = readWrite(section);
    if (write && hasWeakCurrentKey({ keys, current }))
      section.refuse(`keys[${JSON.stringify(current)}]`, WEAK_KEY);
    return { keys, current, wrap, unwrap, write };
  });
}

/** Warns of each weak key that the app has only for reading. Such a key must stay until a rotation has replaced it. */
export function warnOfWeakKeys(settings: EncryptionSettings | undefined, logger: EngineLogger): void {
  // The command line also passes here, but the app's own boot has already warned.
  if (!settings || settings.isPassive) return;
  for (const [name, key] of settings.keys)
    if (isWeak(key)) logger.warn('ENCRYPTION_KEY_WEAK', { name, command: GENERATE_COMMAND });
}

export function hasWeakCurrentKey({ keys, current }: Pick<EncryptionSettings, 'keys' | 'current'>): boolean {
  return current !== undefined && isWeak(keys.get(current));
}

/** True for a key that is clearly not random, such as a placeholder of zeros. */
function isWeak(key: KeyObject | undefined): boolean {
  return key !== undefined && new Set(key.export()).size < MIN_DIFFERENT_BYTES;
}

type KmsService = Record<'wrap' | 'unwrap', (argument: unknown) => unknown>;

/** True for an instance of a class with both methods, such as a provider of the app. Its other members are not options. */
function isKmsService(given: Record<string, unknown>): given is KmsService {
  const hasOptions = ['keys', 'current', 'write'].some((name) => Object.hasOwn(given, name));
  return !isObjectLiteral(given) && !hasOptions && hasMethods(given, 'wrap', 'unwrap');
}

function readWrite(section: OptionSection): boolean {
  const given = section.peek('write');
  // The usual message would show the value.
  if (given === undefined || typeof given === 'boolean' || (typeof given === 'string' && given.length <= 10))
    return section.flag('write', true);
  section.refuse('write', 'must be true or false.');
  return true;
}

function readKeys(section: OptionSection): Map<string, KeyObject> {
  const keys = new Map<string, KeyObject>();
  const given = section.peek('keys');
  if (given === undefined) return keys;
  if (!isPlainObject(given) || ArrayBuffer.isView(given) || Object.keys(given).length === 0) {
    section.refuse('keys', 'must be an object that gives each key a name, such as { first: key }.');
    return keys;
  }
  for (const [name, value] of Object.entries(given)) {
    const key = keyOf(value);
    if (!KEY_NAME.test(name))
      section.refuse('keys', 'has an invalid name. A name has 1 to 40 characters, and the key is its value.');
    else if (typeof key === 'string')
      section.refuse(
        `keys[${JSON.stringify(name)}]`,
        `must have ${KEY_BYTES} bytes as a Buffer, base64 or hex, but ${key}. ${HOW_TO_FIX}`,
      );
    else keys.set(name, key);
  }
  return keys;
}

/** Returns the key, or a clause that says what is wrong with the value. */
function keyOf(value: unknown): KeyObject | string {
  if (value === undefined || value === null || value === '')
    return 'it is not set. If the key comes from an environment variable, set that variable';
  const bytes = typeof value === 'string' ? decode(withoutQuotes(value)) : value;
  if (!types.isUint8Array(bytes))
    return typeof value === 'string' ? 'it is a string in neither encoding' : `its type is ${typeof value}`;
  return bytes.length === KEY_BYTES ? createSecretKey(bytes) : `it has ${counted(bytes.length, 'byte')}`;
}

/** Docker's `--env-file` and some CI systems keep the quotes of `KEY="…"`. Neither encoding contains a quote. */
function withoutQuotes(text: string): string {
  return text
    .trim()
    .replace(/^(["'`])([^]*)\1$/, '$2')
    .trim();
}

function decode(text: string): Buffer | undefined {
  const hex = /^(?:0x)?((?:[0-9a-f]{2})+)$/i.exec(text)?.[1];
  if (hex !== undefined) return Buffer.from(hex, 'hex');
  return /^[\w+/-]+={0,2}$/.test(text) ? Buffer.from(text, 'base64') : undefined;
}

function readFunction(
  section: OptionSection,
  name: string,
  owner: object,
): ((argument: unknown) => unknown) | undefined {
  const given = section.peek(name);
  if (typeof given === 'function') return (argument) => given.call(owner, argument) as unknown;
  if (given !== undefined) section.refuse(name, `must be a function, but its type is ${typeof given}.`);
  return undefined;
}

function readCurrent(section: OptionSection): string | undefined {
  const [current, keys] = [section.peek('current'), section.peek('keys')];
  if (section.has('wrap')) {
    if (current !== undefined)
      section.refuse('current', 'cannot be combined with wrap. Keep the one that should wrap new data keys.');
    return undefined;
  }
  const names = isPlainObject(keys) && !ArrayBuffer.isView(keys) ? Object.keys(keys) : [];
  if (names.length === 0 || !names.every((name) => KEY_NAME.test(name))) return undefined;
  if (current === undefined && names.length === 1) return names[0];
  const name = typeof current === 'number' ? String(current) : current;
  if (typeof name === 'string' && names.includes(name)) return name;
  const quoted = names.map((each) => JSON.stringify(each));
  section.refuse('current', `must be the name of one of the keys: ${listOf(quoted, 'or')}.`);
  return undefined;
}
