/**
 * Lists the gaps of one result while `JsonWriter` writes it. `result-codec.ts` and `step-value.ts` call this file. Members
 * are found by their descriptors, because calling a getter can start a query or reveal a secret.
 *
 * A conversion that the type `Recorded` shows, such as that of a `Date` to a string, is not a gap.
 */
import { types } from 'node:util';
import { describeError } from '../../errors/describe-error.js';
import { isStandIn, LOSS_REASONS, PROBED_NAMES, readableGuardOf } from './gap-guards.js';
import { type Gap, type Loss, withGaps } from './gaps.js';
import {
  type ChangeListener,
  type JsonChange,
  JsonFault,
  JsonTooLarge,
  JsonWriter,
  pathText,
} from './json-writer.js';
import { hasMethod, isObjectLiteral, isObservable } from './lazy-values.js';

/** The gaps do not count against `limits.resultBytes`, but this limit keeps their text small enough for every store. */
const MAX_GAPS_LENGTH = 250_000;

/** The members that code expects of values whose stored form is an array or a plain object. */
const MISSING_MEMBERS = {
  collection: ['size'],
  bytes: ['length', 'byteLength', 'toString'],
  body: ['body', 'json', 'text', 'arrayBuffer', 'blob'],
} as const;

export interface GapOptions {
  /** The losses that make the whole result unstorable. The loss of the result itself always does. */
  readonly refuses?: readonly Loss[];
  /** Returns true for a value that must be left out, so that the rest of the result fits. */
  readonly omits?: ChangeListener['omits'];
}

/**
 * Returns the text to store for a result, which is its JSON together with its gaps.
 *
 * @throws JsonFault if the result as a whole cannot be stored.
 * @throws JsonTooLarge if the JSON is longer than `maxBytes`.
 */
export function writeResult(result: unknown, maxBytes: number, options: GapOptions = {}): string {
  const finder = new GapFinder(options);
  const json = new JsonWriter('clean', 'result', maxBytes, finder).write(result);
  return withGaps(json, finder.gaps());
}

/** Copies the fields of an entity. Its getters become guards of the copy, so that no reader takes them for `undefined`. */
export function fieldsOf(entity: object): object {
  const copy = { ...entity };
  const own = hiddenOwnMembersOf(entity).filter((name) => isGetter(entity, name));
  for (const name of [...own, ...gettersOf(Reflect.getPrototypeOf(entity))]) {
    if (!Object.hasOwn(copy, name))
      Object.defineProperty(
        copy,
        name,
        readableGuardOf(() => Reflect.get(entity, name)),
      );
  }
  return copy;
}

/** A `Gap` that is still being collected. */
interface Place {
  lost?: Loss;
  is?: string;
  characters?: Gap['characters'];
  hidden?: readonly string[];
  below?: Map<string | number, Place>;
}

class GapFinder implements ChangeListener {
  readonly omits: ChangeListener['omits'];
  #root: Place | undefined;

  constructor(private readonly options: GapOptions) {
    this.omits = options.omits;
  }

  note(change: JsonChange, value: unknown, path: readonly (string | number)[]): void {
    switch (change) {
      case 'object':
        return this.#noteObject(value as object, path);
      case 'array':
        return this.#hide(path, extraMembersOf(value as unknown[]));
      case 'error':
        return this.#hide(path, errorFieldsOf(value as object));
      case 'collection':
      case 'bytes':
      case 'body':
        return this.#hide(path, MISSING_MEMBERS[change]);
      case 'number':
        this.#placeAt(path).is = String(value);
        return;
      case 'date':
        this.#placeAt(path).is = 'Invalid Date';
        return;
      case 'characters':
        this.#placeAt(path).characters = unstorableCharactersOf(value as string);
        return;
      default:
        return this.#lose(path, change, value);
    }
  }

  /** Returns the JSON of the `GapList` in ASCII, or undefined if the result has no gaps. */
  gaps(): string | undefined {
    if (!this.#root) return undefined;
    const list = new GapListWriter();
    list.add(this.#root);
    return list.text();
  }

  #noteObject(value: object, path: readonly (string | number)[]): void {
    if (isStandIn(value)) return this.#lose(path, 'hidden');
    const own = hiddenOwnMembersOf(value);
    if (isObjectLiteral(value)) return this.#hide(path, own);
    if (hasMethod(value, 'then') || isObservable(value)) return this.#lose(path, 'promise');
    const inherited = membersOf(Reflect.getPrototypeOf(value));
    this.#hide(path, own.length === 0 ? inherited : [...own, ...inherited]);
  }

  #hide(path: readonly (string | number)[], names: readonly string[]): void {
    if (names.length === 0) return;
    const place = this.#placeAt(path);
    place.hidden = place.hidden ? [...place.hidden, ...names] : names;
  }

  /** @param detail - The thrown error for the loss `threw`, and the description of the object for `mongo`. */
  #lose(path: readonly (string | number)[], loss: Loss, detail?: unknown): void {
    if (path.length > 0 && !this.options.refuses?.includes(loss)) {
      this.#placeAt(path).lost ??= loss;
      return;
    }
    const where = pathText('result', loss === 'depth' ? path.slice(0, 5) : path);
    if (loss !== 'threw')
      throw new JsonFault(where, loss === 'mongo' ? String(detail) : LOSS_REASONS[loss].is);
    const problem = `cannot be read: ${describeError(detail).message.slice(0, 300)}`;
    throw new JsonFault(where, problem, { cause: detail });
  }

  #placeAt(path: readonly (string | number)[]): Place {
    let place = (this.#root ??= {});
    for (const key of path) {
      const below = (place.below ??= new Map<string | number, Place>());
      const next = below.get(key) ?? {};
      below.set(key, next);
      place = next;
    }
    return place;
  }
}

/** Builds the JSON of a `GapList`. A thousand instances of one class take no more room than one. */
class GapListWriter {
  readonly #indexByText = new Map<string, number>();
  readonly #indexByNames = new Map<readonly string[], number>();

  /** Adds the gap of a place after the entries that it refers to, and returns its index. */
  add({ lost, is, characters, hidden, below }: Place): number {
    if (lost) return this.#indexOf({ lost });
    const fields: [string, number][] = [];
    const items: [number, number, number][] = [];
    for (const [key, place] of below ?? []) {
      const index = this.add(place);
      const range = items.at(-1);
      if (typeof key === 'string') fields.push([key, index]);
      else if (range?.[1] === key - 1 && range[2] === index) range[1] = key;
      else items.push([key, key, index]);
    }
    return this.#indexOf({
      is,
      characters,
      hidden: hidden && this.#indexOfNames(hidden),
      fields: fields.length > 0 ? fields : undefined,
      items: items.length > 0 ? items : undefined,
    });
  }

  text(): string {
    const text = `[${[...this.#indexByText.keys()].join(',')}]`.replace(
      /[^\0-~]/g,
      (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
    );
    if (text.length > MAX_GAPS_LENGTH) throw new JsonTooLarge();
    return text;
  }

  #indexOfNames(names: readonly string[]): number {
    const index = this.#indexByNames.get(names) ?? this.#indexOf(names);
    this.#indexByNames.set(names, index);
    return index;
  }

  #indexOf(entry: Gap | readonly string[]): number {
    const text = JSON.stringify(entry, ownForm);
    const index = this.#indexByText.get(text) ?? this.#indexByText.size;
    this.#indexByText.set(text, index);
    return index;
  }
}

/** Ignores a `toJSON` that the app has added to a built-in prototype. `jsonText` would remove characters from keys. */
function ownForm(this: Readonly<Record<string, unknown>>, key: string): unknown {
  return this[key];
}

const NONE: readonly string[] = [];

function hiddenOwnMembersOf(value: object): readonly string[] {
  const names = Object.getOwnPropertyNames(value);
  if (names.length === Object.keys(value).length) return NONE;
  return names.filter(
    (name) => !Object.prototype.propertyIsEnumerable.call(value, name) && hasValue(value, name),
  );
}

/** Returns the members that an array has besides its items, such as the `count` of a database driver's rows. */
function extraMembersOf(array: readonly unknown[]): readonly string[] {
  // The indexes come first, and `length` is the first of the other names.
  const names = Object.getOwnPropertyNames(array);
  const own = names.slice(names.lastIndexOf('length') + 1).filter((name) => hasValue(array, name));
  const inherited = membersOf(Reflect.getPrototypeOf(array));
  return own.length + inherited.length === 0 ? NONE : [...own, ...inherited].filter((name) => !(name in []));
}

/** The stack is not listed, because code reads it only for a log, which must not fail. */
function errorFieldsOf(error: object): readonly string[] {
  return Object.keys(error).filter(
    (name) => !['name', 'message', 'stack'].includes(name) && hasValue(error, name),
  );
}

/** A result often contains many instances of one class. */
const membersByPrototype = new WeakMap<object, readonly string[]>();

/** Returns the names that a class and its base classes give to an instance. */
function membersOf(prototype: object | null): readonly string[] {
  // These checks find the `Object.prototype` and the `Array.prototype` of any realm.
  const base = prototype && Reflect.getPrototypeOf(prototype);
  if (!prototype || !base || Array.isArray(prototype) || types.isProxy(prototype)) return NONE;
  let members = membersByPrototype.get(prototype);
  if (!members) {
    const own = Object.getOwnPropertyNames(prototype).filter((name) => hasValue(prototype, name));
    members = [...new Set([...own, ...membersOf(base)])];
    membersByPrototype.set(prototype, members);
  }
  return members;
}

const gettersByPrototype = new WeakMap<object, readonly string[]>();

function gettersOf(prototype: object | null): readonly string[] {
  if (!prototype) return NONE;
  return gettersByPrototype.getOrInsertComputed(prototype, () =>
    membersOf(prototype).filter((name) => isGetter(prototype, name)),
  );
}

function isGetter(owner: object | null, name: string): boolean {
  if (!owner) return false;
  const member = Reflect.getOwnPropertyDescriptor(owner, name);
  return member ? member.get !== undefined : isGetter(Reflect.getPrototypeOf(owner), name);
}

/** False for a member that reads as undefined anyway, or that must stay readable. */
function hasValue(owner: object, name: string): boolean {
  const member = Reflect.getOwnPropertyDescriptor(owner, name);
  return !PROBED_NAMES.has(name) && (member?.get !== undefined || member?.value !== undefined);
}

function unstorableCharactersOf(text: string): Gap['characters'] {
  const characters: [number, number][] = [];
  for (const { index } of text.matchAll(/[\0\p{Cs}]/gu)) {
    if (characters.push([index, text.charCodeAt(index)]) > MAX_GAPS_LENGTH) throw new JsonTooLarge();
  }
  return characters;
}
