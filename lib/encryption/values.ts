/**
 * Converts each kind of value to its stored form and back. `Cipher` creates the writers and readers. Both are
 * synchronous. A reader is given only the places in which Ratchet stores values, and never searches inside a value.
 *
 * - A JSON value is stored as a JSON string that holds the envelope. `null` reveals nothing, and stays as it is.
 * - An error is stored as `[encrypted <hash>] <envelope>`. A long error has a second line, with an envelope for the rest.
 *   Stores group errors by their first line and ignore words with digits, so they group by the hash. Stores also return
 *   only the start of an error for lists, and the first envelope is short enough to fit.
 * - Metadata is stored as an envelope in the job's extras, beside the extras that the stores read.
 * - A plain value that starts like an envelope gets `ESCAPE` in front, so that no reader mistakes it for one.
 */
import { createHmac } from 'node:crypto';
import { ratchetError } from '../errors/catalogue.js';
import { isDecryptionFailure } from '../errors/encryption-error.js';
import { groupedPartsOf } from '../jobs/rules/error-group.js';
import { jsonStartOf, resultGapsOf } from '../jobs/values/gaps.js';
import { EXTRAS_KEY, extrasOf, type JobExtras, withMoreExtras } from '../jobs/values/job-extras.js';
import { defined } from '../support/collections/defined.js';
import { type DataKey, isEnvelope, isKeyId, keyIdOf } from './data-key.js';
import type { KeyRing } from './key-ring.js';

/** The placeholder for a value that the process cannot decrypt. */
export const UNREADABLE = '[encrypted]';

/**
 * Says what a value is. It is part of the authentication, so an envelope cannot be moved to another kind of value. A
 * payload is also bound to its job's name. No value is bound to its row, because stores copy values to other rows.
 */
export type Label =
  | `payload of ${string}`
  | 'metadata'
  | 'result'
  | 'progress'
  | 'error'
  | 'rest of an error'
  | 'log line'
  | 'step value'
  | 'stream values'
  | 'baggage'
  | 'signal';

export const payloadLabel = (jobName: string): Label => `payload of ${jobName}`;

/** Every envelope and every escaped value starts with this text. */
export const RESERVED = 'ratchet.enc';
const ESCAPE = `${RESERVED}0.`;

/** The first envelope of an error holds this many bytes, so that the stored line stays below 500 characters. */
const ERROR_HEAD_BYTES = 270;
const HASH_LETTERS = 12;
/** The first character inside the first envelope of an error says whether a second envelope follows. */
const [HAS_REST, IS_WHOLE] = ['+', '.'];
/** A store puts this text in front of the error of a failed compensation. */
const STORE_PREFIX = /^(?:undo failed: )*/;
const ERROR_START = /^\[encrypted [a-z]+\] (?=ratchet\.enc1\.)/;

export class ValueWriter {
  /** Jobs of one call often share their metadata, and stores insert such jobs faster if the stored text is equal too. */
  #lastMetadata: readonly [plain: string, stored: string] | undefined;

  /** @param key - An error is thrown as soon as a value has to be encrypted. */
  constructor(private readonly key: DataKey | 'plain' | Error) {}

  get encrypts(): boolean {
    return this.key !== 'plain';
  }

  /** The argument and the result are JSON text. */
  json(label: Label, json: string): string {
    if (this.encrypts) return json === 'null' ? json : `"${this.#key().encrypt(label, json)}"`;
    // The gaps of a result come before its JSON.
    const start = jsonStartOf(json) + 1;
    const isEscaped = json[start - 1] === '"' && needsEscape(json.slice(start));
    return isEscaped ? json.slice(0, start) + ESCAPE + json.slice(start) : json;
  }

  text(label: Label, text: string): string {
    if (this.encrypts) return this.#key().encrypt(label, text);
    return needsEscape(text) ? ESCAPE + text : text;
  }

  error(text: string): string {
    if (!this.encrypts) {
      const body = text.replace(STORE_PREFIX, '');
      const isAmbiguous = body.startsWith(RESERVED) || ERROR_START.test(body);
      return isAmbiguous ? text.slice(0, -body.length) + ESCAPE + body : text;
    }
    const key = this.#key();
    const { read } = new TextEncoder().encodeInto(text, new Uint8Array(ERROR_HEAD_BYTES));
    const rest = text.slice(read);
    const head = key.encrypt('error', (rest ? HAS_REST : IS_WHOLE) + text.slice(0, read));
    const line = `[encrypted ${groupHashOf(key, text)}] ${head}`;
    return rest ? `${line}\n${key.encrypt('rest of an error', rest)}` : line;
  }

  /** The argument and the result are JSON text. */
  metadata(json: string, hasNoTenant = false): string {
    if (!this.encrypts) return json;
    if (hasNoTenant) return `{"${EXTRAS_KEY}":{"hasNoTenant":true,${this.#extrasFor(json).slice(1)}}`;
    if (this.#lastMetadata?.[0] !== json)
      this.#lastMetadata = [json, `{"${EXTRAS_KEY}":${this.#extrasFor(json)}}`];
    return this.#lastMetadata[1];
  }

  /** Converts the extras of a schedule, which the store copies into the metadata of each job. */
  extras(json: string): string {
    const hasContext = (JSON.parse(json) as JobExtras).context !== undefined;
    return this.encrypts && hasContext ? this.#extrasFor(`{"${EXTRAS_KEY}":${json}}`) : json;
  }

  #extrasFor(metadata: string): string {
    const { tenant, cleanupDepth, expiresInMs, inheritedTags, fork } =
      (metadata.includes(EXTRAS_KEY) ? extrasOf(JSON.parse(metadata)) : undefined) ?? {};
    return JSON.stringify({
      tenant,
      cleanupDepth,
      expiresInMs,
      inheritedTags,
      fork,
      encrypted: this.#key().encrypt('metadata', metadata),
    });
  }

  #key(): DataKey {
    if (typeof this.key === 'object' && 'groupSecret' in this.key) return this.key;
    throw this.key as Error;
  }
}

export const PLAIN_WRITER = new ValueWriter('plain');

function needsEscape(text: string): boolean {
  return text.startsWith(RESERVED) || isEnvelope(text);
}

/** Returns a keyed hash of the error's group. It has only letters, because the stores ignore words with digits. */
function groupHashOf({ groupSecret }: DataKey, error: string): string {
  const { text, codes } = groupedPartsOf(error);
  const hash = createHmac('sha256', groupSecret)
    .update(text + codes)
    .digest()
    .subarray(0, HASH_LETTERS);
  return String.fromCharCode(...hash.map((byte) => 'a'.charCodeAt(0) + (byte % 26)));
}

/** Reads stored values. A value that cannot be decrypted becomes `UNREADABLE`, and `takeFault` returns the reason. */
export class ValueReader {
  /** The ids of the data keys that were needed, but have not been unwrapped. */
  readonly missingKeys = new Set<string>();
  #fault: Error | undefined;

  constructor(private readonly keys: KeyRing) {}

  /** Returns why a value was unreadable since the last call. A changed value takes precedence over a missing key. */
  takeFault(): Error | undefined {
    const fault = this.#fault;
    this.#fault = undefined;
    return fault;
  }

  /** Reads a value that the store has already parsed from JSON. */
  json(label: Label, stored: unknown): unknown {
    return this.#parsed(label, stored).value;
  }

  /** Works like `json` for the result of a job, whose gaps are encrypted with it. */
  result(stored: unknown): { readonly result: unknown; readonly resultGaps?: string } {
    const { value, decrypted } = this.#parsed('result', stored);
    return { result: value, ...resultGapsOf(decrypted) };
  }

  jsonText(label: Label, stored: string): string {
    const start = jsonStartOf(stored) + 1;
    if (stored[start - 1] !== '"') return stored;
    const text = stored.slice(start, -1);
    if (!isEnvelope(text)) return `${stored.slice(0, start)}${this.#unescape(text)}"`;
    return this.#decrypt(label, text) ?? (this.#isPlain() ? stored : `"${UNREADABLE}"`);
  }

  text(label: Label, stored: string): string {
    if (!isEnvelope(stored)) return this.#unescape(stored);
    return this.#decrypt(label, stored) ?? (this.#isPlain() ? stored : UNREADABLE);
  }

  error<Text extends string | undefined>(stored: Text): Text {
    return (stored && this.#error(stored, false)) as Text;
  }

  /** Reads an error of which the store returned only the start. The result is at most the error's first line. */
  headline<Text extends string | undefined>(stored: Text): Text {
    return (stored && this.#error(stored, true)) as Text;
  }

  metadata(stored: unknown): unknown {
    const { encrypted, ...readable }: JobExtras = extrasOf(stored) ?? {};
    if (encrypted === undefined) return stored;
    const json = this.#decrypt('metadata', typeof encrypted === 'string' ? encrypted : '');
    // The store adds its own keys to the metadata of a schedule's job.
    const added = stored as object;
    if (json === undefined) return { ...added, [EXTRAS_KEY]: { ...readable, metadata: UNREADABLE } };
    const { waitsFor, hasStream } = readable;
    const ofStore = defined({ waitsFor, hasStream });
    const original: unknown = JSON.parse((waitsFor ?? hasStream) ? withMoreExtras(json, ofStore) : json);
    return Object.keys(added).length > 1 ? { ...added, ...(original as object) } : original;
  }

  /** Reads the extras of a schedule. The argument and the result are JSON text. */
  extras(stored: string): string {
    const extras = JSON.parse(stored) as JobExtras;
    if (extras.encrypted === undefined) return stored;
    return JSON.stringify(extrasOf(this.metadata({ [EXTRAS_KEY]: extras })) ?? {});
  }

  #parsed(label: Label, stored: unknown): { readonly value: unknown; readonly decrypted?: string } {
    if (typeof stored !== 'string') return { value: stored };
    if (!isEnvelope(stored)) return { value: this.#unescape(stored) };
    const decrypted = this.#decrypt(label, stored);
    if (decrypted !== undefined) return { value: JSON.parse(decrypted), decrypted };
    return { value: this.#isPlain() ? stored : UNREADABLE };
  }

  #error(stored: string, isCut: boolean): string {
    const body = stored.replace(STORE_PREFIX, '');
    const prefix = stored.slice(0, stored.length - body.length);
    if (!ERROR_START.test(body)) return prefix + this.#unescape(body);
    const [first = '', second = ''] = body.replace(ERROR_START, '').split('\n');
    const marked = this.#decrypt('error', first);
    if (marked === undefined) return this.#isPlain() ? stored : prefix + UNREADABLE;
    const [hasRest, head] = [marked.startsWith(HAS_REST), marked.slice(1)];
    if (isCut) return prefix + firstLineOf(head, hasRest);
    const rest = hasRest ? this.#decrypt('rest of an error', second) : '';
    return prefix + (rest === undefined ? UNREADABLE : head + rest);
  }

  #unescape(stored: string): string {
    return stored.startsWith(ESCAPE) && this.keys.isConfigured ? stored.slice(ESCAPE.length) : stored;
  }

  #decrypt(label: Label, envelope: string): string | undefined {
    const id = keyIdOf(envelope);
    const key = this.keys.get(id);
    const text = key?.decrypt(label, envelope);
    if (text !== undefined) return text;
    const isMissing = !key && (isKeyId(id) || !this.keys.isConfigured);
    if (isMissing) this.missingKeys.add(id);
    if (!this.#isPlain() && !isDecryptionFailure(this.#fault))
      this.#fault = isMissing
        ? this.keys.faultOf(id)
        : ratchetError('DECRYPTION_FAILED', label.startsWith('payload') ? 'payload' : label);
    return undefined;
  }

  /** In a database that has never used encryption, a value that looks like an envelope is an ordinary string. */
  #isPlain(): boolean {
    return !this.keys.isConfigured && this.keys.isStoreEmpty;
  }
}

/** A line that was cut loses its last word of ASCII characters, because redaction would not recognize half of a secret. */
function firstLineOf(head: string, hasRest: boolean): string {
  const end = head.indexOf('\n');
  if (end >= 0) return head.slice(0, end);
  return hasRest ? `${head.replace(/ ?[!-~]*$/, '')} ...` : head;
}
