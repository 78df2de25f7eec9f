/**
 * Serializes values to JSON that every store can keep, and reports the path of any part that is not valid JSON.
 * `payload-codec.ts` and `gap-finder.ts` use it for the app's values. The stores use `jsonText` and `isoText` for Ratchet's
 * own values.
 */
import { types } from 'node:util';
import { describeError, propertyOf } from '../../errors/describe-error.js';
import { isStorableText } from '../../support/input/reader.js';
import { isGuard } from './gap-guards.js';
import type { Loss } from './gaps.js';
import { httpFormOf } from './http-values.js';
import { mongoObjectOf } from './mongo-values.js';
import { isObjectLiteral } from './lazy-values.js';

/**
 * How the writer treats values that JSON or a database would reject or change.
 *
 * - `strict` rejects all such values. It accepts a class instance that has nothing but fields, such as a DTO.
 * - `schema` accepts values that have their own JSON form, such as dates and class instances. The caller then validates
 *   that form with the schema.
 * - `clean` rejects nothing, and keeps as much of the value as it can.
 */
type WriterMode = 'strict' | 'schema' | 'clean';

/**
 * An internal error that says which part of a value cannot be written, and why. Callers convert it to a public error.
 */
export class JsonFault extends Error {
  constructor(
    readonly path: string,
    readonly problem: string,
    options?: { cause?: unknown },
  ) {
    super(`${path} ${problem}`, options);
  }
}

/** An internal error that says that the JSON text would exceed the size limit. */
export class JsonTooLarge extends Error {}

/**
 * The ways in which the writer can change a value in `clean` mode, where it rejects nothing. `object` and `array` mean
 * that a value was written field by field, or item by item. The `ChangeListener` decides whether that lost any data.
 */
export type JsonChange =
  | Exclude<Loss, 'hidden' | 'promise'>
  | 'number'
  | 'characters'
  | 'collection'
  | 'error'
  | 'date'
  | 'bytes'
  | 'body'
  | 'object'
  | 'array';

export interface ChangeListener {
  /**
   * Called for each change that `clean` mode makes. The writer reuses the `path` array, so it is valid only during the
   * call. A `JsonFault` that this method throws ends the writing.
   */
  note(change: JsonChange, value: unknown, path: readonly (string | number)[]): void;
  /** Returns true for a value that must be written as null. `depth` is 0 for the whole value. */
  readonly omits?: ((value: unknown, depth: number) => boolean) | undefined;
  /** True if the JSON is stored as plain text, which can hold the escape of any character. */
  readonly keepsCharacters?: true;
}

/**
 * The maximum nesting depth. PostgreSQL is limited by its stack, which allows a few thousand levels with default
 * settings.
 */
const MAX_DEPTH = 1_000;

/**
 * Writes one value as JSON text. Create a new writer for each value.
 *
 * Each property is read only once, because a getter may return something else the second time. The writer stops as soon
 * as the text is too long, so that a huge object graph, or one with many shared references, cannot block the process.
 */
export class JsonWriter {
  /** True if the JSON form differs from the value in a way that could matter to a schema. */
  changed = false;
  /** True if the value holds a result with members that were not stored. See `gap-guards.ts`. */
  hasGuards = false;
  #out = '';
  readonly #path: (string | number)[] = [];
  readonly #ancestors: object[] = [];

  /** @param listener - Pass it if the app's code will continue with the written value, as with a result. */
  constructor(
    private readonly mode: WriterMode,
    private readonly root: string,
    private readonly maxBytes: number,
    private readonly listener?: ChangeListener,
  ) {}

  /**
   * Returns the JSON text of the value.
   *
   * @throws JsonFault if a part of the value cannot be written.
   * @throws JsonTooLarge if the text is longer than `maxBytes`.
   */
  write(value: unknown): string {
    try {
      this.#value(value);
    } catch (error) {
      if (error instanceof JsonFault || error instanceof JsonTooLarge) throw error;
      throw new JsonFault(
        this.#currentPath(),
        `cannot be read: ${describeError(error).message.slice(0, 300)}`,
        {
          cause: error,
        },
      );
    }
    if (this.#out.length * 3 > this.maxBytes && Buffer.byteLength(this.#out) > this.maxBytes)
      throw new JsonTooLarge();
    return this.#out;
  }

  #value(value: unknown): void {
    if (this.listener?.omits?.(value, this.#path.length)) {
      this.#report('size', value);
      return this.#emit('null');
    }
    switch (typeof value) {
      case 'string':
        this.#emit(this.#text(value));
        return;
      case 'number':
        if (Number.isFinite(value)) return this.#emit(JSON.stringify(value));
        this.#report('number', value);
        this.#rejectOrReplace(`is ${String(value)}, which JSON would turn into null.`, 'null');
        return;
      case 'boolean':
        this.#emit(value ? 'true' : 'false');
        return;
      case 'bigint':
        this.#rejectOrReplace(
          'is a bigint, which JSON cannot represent. Pass a string instead.',
          `"${String(value)}"`,
        );
        return;
      case 'undefined':
        this.#rejectOrReplace('is undefined, which JSON would turn into null.', 'null');
        return;
      case 'function':
      case 'symbol':
        this.#rejectOrReplace(`is a ${typeof value}, which JSON would leave out.`, 'null');
        return;
      default:
        if (value === null) this.#emit('null');
        else this.#composite(value as object);
    }
  }

  #composite(value: object): void {
    const depth = this.#ancestors.length;
    if (depth >= MAX_DEPTH) {
      this.#report('depth', value);
      this.#rejectOrReplace(`is nested deeper than ${MAX_DEPTH} levels.`, '"[too deep]"');
      return;
    }
    const ancestorIndex = this.#ancestors.indexOf(value);
    if (ancestorIndex >= 0) {
      this.#report('circular', value);
      this.#rejectOrReplace(
        `is a circular reference to ${this.#currentPath(ancestorIndex)}, which JSON cannot represent.`,
        '"[circular]"',
      );
      return;
    }
    this.#ancestors.push(value);
    if (Array.isArray(value)) this.#checkedArray(value);
    else this.#nonArray(value);
    this.#ancestors.pop();
  }

  #nonArray(value: object): void {
    const http = this.mode === 'clean' ? httpFormOf(value) : undefined;
    if (http) {
      if (http.lost === 'body') this.#report('body', value);
      if (http.kept) this.#object(http.kept);
      else this.#emit('null');
    } else if (this.#isPlain(value)) this.#fields(value);
    else this.#instance(value);
  }

  #checkedArray(value: readonly unknown[]): void {
    if (this.mode === 'clean') {
      if (this.#toJsonOf(value)) return this.#ownForm(value);
      this.#array(value);
      this.#report('array', value);
      return;
    }
    // An array's own keys are its indexes and `length`, so any further key is an extra property. A sparse array has
    // fewer keys and could hide an extra property, but sparse arrays are rejected anyway.
    const own = Reflect.ownKeys(value);
    if (own.length > value.length + 1) {
      const extraKeys = own.slice(value.length).filter((key) => key !== 'length');
      this.#checkOmittedKey(value, extraKeys.find((key) => !isGuard(value, key)) ?? extraKeys[0]);
    }
    this.#array(value);
  }

  #array(items: readonly unknown[]): void {
    this.#emit('[');
    for (let index = 0; index < items.length; index++) {
      if (index > 0) this.#emit(',');
      this.#path.push(index);
      this.#value(this.#read(items, index));
      this.#path.pop();
    }
    this.#emit(']');
  }

  /** Writes an object of the app, and not one that the writer has made in its place. */
  #fields(value: object): void {
    this.#object(value);
    this.#report('object', value);
  }

  #object(value: object): void {
    this.#emit('{');
    let separator = '';
    const keys = Object.keys(value);
    for (const key of keys) {
      this.#path.push(key);
      const item = this.#read(value, key);
      if (item === undefined) {
        this.changed = true;
      } else if (this.mode !== 'clean' || (typeof item !== 'function' && typeof item !== 'symbol')) {
        this.#emit(`${separator}${this.#text(key, 'key')}:`);
        this.#value(item);
        separator = ',';
      } else {
        this.#report('function', item);
      }
      this.#path.pop();
    }
    if (this.mode !== 'clean') this.#checkOmittedKey(value, firstOmittedKey(value, keys));
    this.#emit('}');
  }

  /**
   * Checks a property that JSON would leave out, and rejects it in `strict` mode. `key` is undefined if the value has
   * no such property.
   */
  #checkOmittedKey(value: object, key: PropertyKey | undefined): void {
    if (key === undefined) return;
    this.changed = true;
    if (isGuard(value, key)) this.hasGuards = true;
    if (this.mode !== 'strict' || isGuard(value, key)) return;
    const shown = pathText('', [key]);
    const why =
      typeof key === 'symbol'
        ? 'has a symbol as its key'
        : Array.isArray(value)
          ? 'is not an array index'
          : 'is not enumerable';
    this.#rejectOrReplace(`has the property ${shown}, which JSON would leave out because it ${why}.`, '');
  }

  /** Writes an object that is not plain data, such as a class instance or an object with a `toJSON` method. */
  #instance(value: object): void {
    if (this.mode === 'clean') {
      this.#cleanInstance(value);
      return;
    }
    const kind = kindOf(value);
    if (
      NO_JSON_FORM.has(kind) ||
      types.isBoxedPrimitive(value) ||
      (types.isTypedArray(value) && kind !== 'Buffer')
    ) {
      this.#rejectOrReplace(
        `is an instance of ${kind}, which JSON would change. ${FIXES[kind] ?? 'Pass plain data instead.'}`,
        'null',
      );
    }
    const lost = this.mode === 'strict' ? lostMemberOf(value) : undefined;
    if (lost !== undefined) {
      const fix = FIXES[kind];
      this.#rejectOrReplace(
        fix
          ? `is an instance of ${kind}, not a plain object. ${fix}`
          : `is an instance of ${kind}, whose ${lost} would be lost in JSON. Pass a plain object, or use a schema.`,
        'null',
      );
    }
    this.changed = true;
    this.#ownForm(value);
  }

  #cleanInstance(value: object): void {
    if (types.isMap(value) || types.isSet(value)) {
      this.#report('collection', value);
      this.#array([...value]);
    } else if (types.isBoxedPrimitive(value)) this.#value(this.#guarded(() => value.valueOf()));
    else if (Error.isError(value)) {
      this.#report('error', value);
      const { name, message } = describeError(value);
      this.#object({ name, message });
    } else {
      const mongo = mongoObjectOf(value);
      if (!mongo) return this.#ownForm(value);
      this.#report('mongo', mongo.problem);
      this.#value(mongo.placeholder);
    }
  }

  #ownForm(value: object): void {
    const toJson = this.#toJsonOf(value);
    if (toJson) {
      const key = String(this.#path.at(-1) ?? '');
      this.#value(this.#guarded(() => toJson.call(value, key)));
    } else if (types.isDate(value)) {
      const isValid = !Number.isNaN(value.getTime());
      if (!isValid) this.#report('date', value);
      this.#value(isValid ? isoText(value) : null);
    } else if (Buffer.isBuffer(value)) {
      this.#report('bytes', value);
      this.#object({ type: 'Buffer', data: [...value.subarray(0, this.maxBytes)] });
    } else if (types.isTypedArray(value)) {
      this.#report('bytes', value);
      this.#object(value);
    } else this.#fields(value);
  }

  /**
   * Returns the `toJSON` method of the value or its class. A `toJSON` on a built-in prototype is ignored, because the
   * app may have patched it to format its HTTP responses.
   */
  #toJsonOf(value: object): ((key: string) => unknown) | undefined {
    // `propertyOf` catches errors. Some proxies throw for every unknown property, although their data can be read.
    const toJson = this.mode === 'clean' ? propertyOf(value, 'toJSON') : this.#read(value, 'toJSON');
    if (typeof toJson !== 'function' || inheritsBuiltInToJson(value)) return undefined;
    return toJson as (key: string) => unknown;
  }

  #isPlain(value: object): boolean {
    if (!isObjectLiteral(value) || Error.isError(value) || types.isArgumentsObject(value)) return false;
    if (!this.#toJsonOf(value)) return true;
    if (this.mode === 'strict')
      this.#rejectOrReplace('has a toJSON method, which would change the value when it is stored.', 'null');
    return false;
  }

  #text(text: string, change: 'characters' | 'key' = 'characters'): string {
    if (this.listener?.keepsCharacters ?? isStorableText(text)) return JSON.stringify(text);
    if (this.mode !== 'clean') {
      const fault = text.includes('\0') ? 'a NUL character' : 'an unpaired surrogate';
      this.#rejectOrReplace(`contains ${fault}, which databases cannot store.`, '');
    }
    this.#report(change, text);
    return JSON.stringify(text.replaceAll('\0', '').toWellFormed());
  }

  #read(from: object, key: string | number): unknown {
    return this.#guarded(() => (from as Record<string | number, unknown>)[key]);
  }

  #guarded(read: () => unknown): unknown {
    if (this.mode !== 'clean') return read();
    try {
      return read();
    } catch (error) {
      this.#report('threw', error);
      return `[threw: ${describeError(error).message.slice(0, 200)}]`;
    }
  }

  /**
   * Writes `replacement` instead of a value that JSON cannot represent exactly. Only `clean` mode does this, and the
   * other modes throw.
   */
  #rejectOrReplace(problem: string, replacement: string): void {
    if (this.mode !== 'clean') throw new JsonFault(this.#currentPath(), problem);
    this.#emit(replacement);
  }

  #report(change: JsonChange, value: unknown): void {
    this.listener?.note(change, value, this.#path);
  }

  #emit(text: string): void {
    this.#out += text;
    if (this.#out.length > this.maxBytes) throw new JsonTooLarge();
  }

  #currentPath(length = this.#path.length): string {
    return pathText(this.root, this.#path.slice(0, length));
  }
}

/**
 * Serializes Ratchet's own objects and arrays. Use this instead of `JSON.stringify`, which would call any `toJSON` that
 * the app has added to a built-in prototype.
 */
export function jsonText(value: object | string | number | boolean | null): string {
  return new JsonWriter('clean', 'value', Number.POSITIVE_INFINITY).write(value);
}

/**
 * Formats a date like the built-in `toISOString`. That method is not called, because an app may have replaced it, even
 * before this file was loaded.
 *
 * @throws RangeError if the date is invalid.
 */
export function isoText(date: Date): string {
  const year = date.getUTCFullYear();
  if (Number.isNaN(year)) throw new RangeError('Invalid time value');
  const pad = (part: number, digits = 2): string => String(part).padStart(digits, '0');
  const years = year >= 0 && year <= 9_999 ? pad(year, 4) : (year < 0 ? '-' : '+') + pad(Math.abs(year), 6);
  const time = `${pad(date.getUTCHours())}:${pad(date.getUTCMinutes())}:${pad(date.getUTCSeconds())}`;
  return `${years}-${pad(date.getUTCMonth() + 1)}-${pad(date.getUTCDate())}T${time}.${pad(date.getUTCMilliseconds(), 3)}Z`;
}

/** Matches the built-in constructors by name, because each realm (jest, vm) has its own copies. */
const BUILT_IN = /^(Object|Array|Date|RegExp|Error|Buffer|(Typed|(Big)?(Int|Uint|Float)\d+(Clamped)?)Array)$/;

function inheritsBuiltInToJson(value: object): boolean {
  let owner: object | null = value;
  while (owner && !Object.hasOwn(owner, 'toJSON')) owner = Object.getPrototypeOf(owner) as object | null;
  const type: unknown = owner && Object.getOwnPropertyDescriptor(owner, 'constructor')?.value;
  return typeof type === 'function' && BUILT_IN.test(type.name);
}

/** Formats a path such as `payload.lines[2]["odd key"]`. A very long path is truncated. */
export function pathText(root: string, path: readonly PropertyKey[]): string {
  let text = root;
  for (const part of path) {
    if (text.length > 300) return `${text}…`;
    if (typeof part === 'number') text += `[${part}]`;
    else if (typeof part === 'symbol') text += `[${String(part)}]`;
    else
      text += /^[\p{L}_$][\p{L}\p{N}_$]*$/u.test(part)
        ? `.${part}`
        : `[${JSON.stringify(part.slice(0, 100))}]`;
  }
  return text;
}

const NO_JSON_FORM = new Set([
  'Map',
  'Set',
  'WeakMap',
  'WeakSet',
  'RegExp',
  'Promise',
  'ArrayBuffer',
  'DataView',
  'Error',
  'Arguments',
]);

const FIXES: Readonly<Record<string, string>> = {
  Date: 'Pass date.toISOString(), or use a schema that accepts the string, such as z.coerce.date().',
  Buffer: "Pass buffer.toString('base64'), or store the bytes elsewhere and pass a reference to them.",
  Map: 'Pass Object.fromEntries(map) or an array instead.',
  Set: 'Pass an array instead.',
  ObjectId: 'Pass id.toString() instead.',
  Decimal128: 'Pass value.toString(), and call Decimal128.fromString() in the handler.',
  Long: 'Pass value.toString(), and call Long.fromString() in the handler.',
  'a Mongoose document': 'Pass document.id, and load the document in the handler.',
  Arguments: 'Pass [...arguments] instead.',
};

function kindOf(value: object): string {
  if (Error.isError(value)) return 'Error';
  if (types.isDate(value)) return 'Date';
  const tag = Object.prototype.toString.call(value).slice(8, -1);
  if (NO_JSON_FORM.has(tag)) return tag;
  if ('$isNew' in value && 'toObject' in value) return 'a Mongoose document';
  const { constructor } = value;
  return typeof constructor === 'function' && constructor.name !== '' ? constructor.name : 'a class';
}

/**
 * Names the first member of a class instance that JSON would lose, such as `method total`. Returns undefined if the
 * instance has nothing but enumerable fields. Built-in classes need no list here, because all of them have methods.
 */
function lostMemberOf(instance: object): string | undefined {
  for (let owner: object | null = instance; owner; owner = Reflect.getPrototypeOf(owner)) {
    const isOwn = owner === instance;
    // This finds the `Object.prototype` of any realm.
    if (!isOwn && !Reflect.getPrototypeOf(owner) && Object.hasOwn(owner, 'isPrototypeOf')) break;
    for (const key of Reflect.ownKeys(owner)) {
      if (!isOwn && key === 'constructor') continue;
      const member = Reflect.getOwnPropertyDescriptor(owner, key) ?? {};
      const name = String(key).slice(0, 100);
      if (!('value' in member)) return `accessor ${name}`;
      if (typeof member.value === 'function') return `method ${name}`;
      if (!isOwn) return `inherited property ${name}`;
      if (!member.enumerable || typeof key === 'symbol') return `hidden property ${name}`;
    }
  }
  return undefined;
}

/**
 * Returns the first own property that JSON would leave out. A non-enumerable symbol is ignored, because it is a
 * deliberately hidden marker and not data. A guard counts last, because it does not keep a result from being a payload.
 */
function firstOmittedKey(value: object, keys: readonly string[]): PropertyKey | undefined {
  // These two calls are several times faster than `Reflect.ownKeys`, and this function runs for every object.
  const names = Object.getOwnPropertyNames(value);
  const symbol = Object.getOwnPropertySymbols(value).find((key) => isEnumerable(value, key));
  if (names.length === keys.length) return symbol;
  const hidden = names.filter((key) => !isEnumerable(value, key));
  return hidden.find((key) => !isGuard(value, key)) ?? symbol ?? hidden[0];
}

function isEnumerable(value: object, key: PropertyKey): boolean {
  return Object.prototype.propertyIsEnumerable.call(value, key);
}
