/**
 * Records the order of the keys in a JSON value, and restores that order after `jsonb` has sorted the keys.
 * An order only moves the keys that an object has, so an order that belongs to another value cannot lose or add anything.
 *
 * An order is a string with one entry for each set of keys that `jsonb` would rearrange, however many objects have that
 * set. It names no key. Spaces separate the entries, which have one of two forms (see `Shape` for the terms):
 *
 * - `<signature>:<permutation>`, if all objects with these keys have the same order.
 * - `<signature>:<permutation>,<permutation>…:<choices>` otherwise. `choices` has the number of the permutation for each of
 *   these objects, in the order in which they start in the JSON text.
 *
 * The SQL function `enqueue` stores an outline instead, which is the JSON text with only its braces and keys, such as
 * `{"b":{"y":"x":}"a":}`. `_enqueue_key_order` writes the outline, and this file turns it into an order.
 */
import { decodeNumbers, emptyPath, encodeNumbers, type KeyPath, type Shape } from './shapes.js';

const QUOTE = 0x22;
const COLON = 0x3a;
const BACKSLASH = 0x5c;
const OPENING_BRACE = 0x7b;
const CLOSING_BRACE = 0x7d;

/** Parsed orders are kept, because the jobs of a backlog mostly have the same few orders. */
const MAX_KEPT_ORDERS = 500;
const MAX_KEPT_LENGTH = 1_000;

/** Returns the order of a value that is given as JSON text, or undefined if `jsonb` keeps that order. */
export function orderOfText(json: string | undefined): string | undefined {
  // A string may be long, as an encrypted value is, and has no keys.
  if (json === undefined || !(json.startsWith('{') || json.startsWith('['))) return undefined;
  return orderOfShapes(shapesInText(json));
}

/** Works like `orderOfText` for a value that was parsed from JSON. */
export function orderOfValue(value: unknown): string | undefined {
  const empty = emptyPath();
  const shapes: Shape[] = [];
  const visit = (part: unknown): void => {
    if (typeof part !== 'object' || part === null) return;
    if (!Array.isArray(part)) shapes.push(shapeOf(Object.keys(part), empty));
    for (const inner of Object.values(part)) visit(inner);
  };
  visit(value);
  return orderOfShapes(shapes);
}

/**
 * Returns a value that was just parsed from `jsonb`, with its keys in the recorded order. The given value may be changed.
 * An object stays as it is if the order has no entry for its set of keys.
 */
export function inOrder(value: unknown, order: unknown): unknown {
  if (typeof order !== 'string' || typeof value !== 'object' || value === null) return value;
  return new Restorer(parseOrder(order)).restore(value);
}

/** Lists the shape of each object in the text. This is several times faster than parsing the text. */
function shapesInText(json: string): Shape[] {
  const empty = emptyPath();
  const shapes: (Shape | undefined)[] = [];
  // These two stacks have an element for each object that has started and not ended.
  const outerPaths: KeyPath[] = [];
  const places: number[] = [];
  let path = empty;
  for (let at = 0; at < json.length; at++) {
    const code = json.charCodeAt(at);
    if (code === QUOTE) {
      const end = endOfString(json, at);
      if (json.charCodeAt(end + 1) === COLON) path = withKey(path, json.slice(at + 1, end));
      at = end;
    } else if (code === OPENING_BRACE) {
      outerPaths.push(path);
      places.push(shapes.push(undefined) - 1);
      path = empty;
    } else if (code === CLOSING_BRACE) {
      shapes[places.pop() ?? 0] = path.shape;
      path = outerPaths.pop() ?? empty;
    }
  }
  return shapes.filter((shape) => shape !== undefined);
}

/** Returns the index of the quote that closes the string which starts at `start`. */
function endOfString(json: string, start: number): number {
  for (let end = json.indexOf('"', start + 1); end >= 0; end = json.indexOf('"', end + 1)) {
    let backslashes = 0;
    while (json.charCodeAt(end - backslashes - 1) === BACKSLASH) backslashes++;
    if (backslashes % 2 === 0) return end;
  }
  return json.length;
}

/** @param written - The key as JSON writes it, without the quotes. */
function withKey(path: KeyPath, written: string): KeyPath {
  const { likelyNext } = path;
  if (likelyNext?.key === written && likelyNext.isVerbatim) return likelyNext;
  return path.followedBy(written.includes('\\') ? (JSON.parse(`"${written}"`) as string) : written);
}

function shapeOf(keys: readonly string[], empty: KeyPath): Shape {
  let path = empty;
  for (const key of keys) path = path.followedBy(key);
  return path.shape;
}

function orderOfShapes(shapes: readonly Shape[]): string | undefined {
  if (shapes.every(({ survives }) => survives)) return undefined;
  const bySignature = new Map<string, Shape[]>();
  for (const shape of shapes) {
    const alike = bySignature.get(shape.signature);
    if (alike) alike.push(shape);
    else bySignature.set(shape.signature, [shape]);
  }
  let order = '';
  for (const [signature, alike] of bySignature) {
    if (alike.every(({ survives }) => survives)) continue;
    order += `${order && ' '}${signature}:${permutationsOf(alike)}`;
  }
  return order;
}

function permutationsOf(alike: readonly Shape[]): string {
  const [first] = alike;
  if (first && alike.every((shape) => shape === first)) return first.permutation;
  const numbers = new Map([...new Set(alike)].map((shape, number) => [shape, number]));
  const choices = alike.map((shape) => numbers.get(shape) ?? 0);
  const permutations = [...numbers.keys()].map(({ permutation }) => permutation);
  return `${permutations.join()}:${encodeNumbers(choices, numbers.size)}`;
}

interface Entry {
  readonly permutations: readonly string[];
  readonly choices: readonly number[] | undefined;
}

type EntryBySignature = ReadonlyMap<string, Entry>;

const parsedOrders = new Map<string, EntryBySignature>();

function parseOrder(order: string): EntryBySignature {
  const known = parsedOrders.get(order);
  if (known) return known;
  const entries = new Map<string, Entry>();
  const isOutline = order.startsWith('{');
  for (const entry of (isOutline ? orderOfText(order) : order)?.split(' ') ?? []) {
    const [signature = '', listed = '', choices] = entry.split(':');
    const permutations = listed.split(',');
    entries.set(signature, {
      permutations,
      choices: choices === undefined ? undefined : decodeNumbers(choices, permutations.length),
    });
  }
  if (parsedOrders.size >= MAX_KEPT_ORDERS) parsedOrders.clear();
  if (order.length <= MAX_KEPT_LENGTH) parsedOrders.set(order, entries);
  return entries;
}

/** Restores one value. It visits the objects in the order of the original text, to which the choices refer. */
class Restorer {
  readonly #empty = emptyPath();
  #usedChoices: Map<Entry, number> | undefined;

  constructor(private readonly entries: EntryBySignature) {}

  restore(value: object): object {
    if (!Array.isArray(value)) return this.#object(value as Record<string, unknown>);
    const items: unknown[] = value;
    for (let at = 0; at < items.length; at++) items[at] = this.#any(items[at]);
    return items;
  }

  #any(value: unknown): unknown {
    return typeof value === 'object' && value !== null ? this.restore(value) : value;
  }

  #object(value: Record<string, unknown>): object {
    const storedKeys = Object.keys(value);
    const shape = shapeOf(storedKeys, this.#empty);
    const permutation = this.#nextPermutation(shape);
    const keys = (permutation === undefined ? undefined : shape.arranged(permutation)) ?? storedKeys;
    if (shape.hasInheritedKey) return Object.fromEntries(keys.map((key) => [key, this.#any(value[key])]));
    const restored: Record<string, unknown> = {};
    for (const key of keys) restored[key] = this.#any(value[key]);
    return restored;
  }

  #nextPermutation({ signature }: Shape): string | undefined {
    const entry = this.entries.get(signature);
    if (!entry?.choices) return entry?.permutations[0];
    const used = (this.#usedChoices ??= new Map<Entry, number>()).get(entry) ?? 0;
    this.#usedChoices.set(entry, used + 1);
    return entry.permutations[entry.choices[used] ?? 0];
  }
}
