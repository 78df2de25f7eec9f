/**
 * Describes the list of keys of an object, which is called its shape, for value-order.ts. Apps use the same few shapes
 * again and again, so each shape is analyzed once, and is then found by its keys.
 */

/** The remembered keys are forgotten when their size exceeds this number. Each key counts as its length plus `KEY_OVERHEAD`. */
const MAX_REMEMBERED_SIZE = 1_000_000;
const KEY_OVERHEAD = 100;
const RADIX = 36;
const MAX_ARRAY_INDEX = 2 ** 32 - 2;

let empty: KeyPath | undefined;
let rememberedSize = 0;

/** Call this once for each value, because the paths of two calls may be different objects for the same keys. */
export function emptyPath(): KeyPath {
  if (!empty || rememberedSize > MAX_REMEMBERED_SIZE) {
    empty = new KeyPath(undefined, '');
    rememberedSize = 0;
  }
  return empty;
}

/** One list of keys. `emptyPath()` is the empty list, and `followedBy` appends a key. */
export class KeyPath {
  /** The path that `followedBy` has returned last. The next object probably has the same key at this position. */
  likelyNext: KeyPath | undefined;
  /** True if JSON writes the last key without an escape. */
  readonly isVerbatim: boolean;
  #next: Map<string, KeyPath> | undefined;
  #shape: Shape | undefined;

  constructor(
    readonly before: KeyPath | undefined,
    readonly key: string,
  ) {
    this.isVerbatim = !/["\\]/.test(key);
  }

  followedBy(key: string): KeyPath {
    const { likelyNext } = this;
    if (likelyNext?.key === key) return likelyNext;
    // Most paths have only one successor, and need no map.
    if (likelyNext) this.#next ??= new Map([[likelyNext.key, likelyNext]]);
    return (this.likelyNext = this.#next?.get(key) ?? this.#add(key));
  }

  get shape(): Shape {
    return (this.#shape ??= new Shape(keysOf(this)));
  }

  #add(key: string): KeyPath {
    rememberedSize += key.length + KEY_OVERHEAD;
    // A key may be a slice of a large JSON text, which would keep that text in memory. Parsing makes a copy.
    const path = new KeyPath(this, JSON.parse(JSON.stringify(key)) as string);
    this.#next?.set(path.key, path);
    return path;
  }
}

function keysOf(last: KeyPath): string[] {
  const keys: string[] = [];
  for (let path = last; path.before; path = path.before) keys.push(path.key);
  return keys.reverse();
}

/**
 * The keys of an object, in their order. An order is written as a permutation: the position that each key has among the
 * sorted keys. Keys like `"7"` have no position, because JavaScript always lists them first, in ascending order.
 */
export class Shape {
  /** A short hash that is the same for every order of these keys. */
  readonly signature: string;
  readonly permutation: string;
  /** True if `jsonb` returns these keys in this order. */
  readonly survives: boolean;
  /** True if a key such as `__proto__` exists in every object, so that an assignment may not create the property. */
  readonly hasInheritedKey: boolean;
  readonly #indexKeys: readonly string[];
  readonly #sorted: readonly string[];
  #lastArranged: { readonly permutation: string; readonly keys: readonly string[] | undefined } | undefined;

  constructor(keys: readonly string[]) {
    const named = keys.filter((key) => !isArrayIndex(key));
    const sorted = named.map((_, at) => at).sort((a, b) => compareLikeJsonb(named[a] ?? '', named[b] ?? ''));
    const positions = Array.from<number>({ length: named.length });
    for (const [position, at] of sorted.entries()) positions[at] = position;
    this.#indexKeys = keys.filter(isArrayIndex);
    this.#sorted = sorted.map((at) => named[at] ?? '');
    this.signature = hashOf(this.#sorted);
    this.permutation = encodeNumbers(positions, named.length);
    // PostgreSQL compares the bytes of two keys, so the order of other keys than ASCII depends on the database's encoding.
    const isSorted = positions.every((position, at) => position === at);
    this.survives = named.length < 2 || (isSorted && !named.some((key) => /\P{ASCII}/u.test(key)));
    this.hasInheritedKey = named.some((key) => key in Object.prototype);
  }

  /** Returns all keys in the order of `permutation`, or undefined unless that names each key exactly once. */
  arranged(permutation: string): readonly string[] | undefined {
    if (this.#lastArranged?.permutation !== permutation) {
      const sorted = this.#sorted;
      const positions = decodeNumbers(permutation, sorted.length);
      const named = positions.flatMap((position) => sorted[position] ?? []);
      const isComplete = named.length === sorted.length && new Set(positions).size === sorted.length;
      const isExact = isComplete && positions.length === sorted.length;
      this.#lastArranged = { permutation, keys: isExact ? [...this.#indexKeys, ...named] : undefined };
    }
    return this.#lastArranged.keys;
  }
}

/** Writes numbers below `count` with the same number of digits each, so that they need no separator. */
export function encodeNumbers(numbers: readonly number[], count: number): string {
  const digits = digitsFor(count);
  return numbers.map((number) => number.toString(RADIX).padStart(digits, '0')).join('');
}

export function decodeNumbers(text: string, count: number): number[] {
  const digits = digitsFor(count);
  const numbers: number[] = [];
  for (let at = 0; at < text.length; at += digits)
    numbers.push(Number.parseInt(text.slice(at, at + digits), RADIX));
  return numbers;
}

function digitsFor(count: number): number {
  return Math.max(0, count - 1).toString(RADIX).length;
}

/** Stored permutations refer to this order, so it must never change. For ASCII, it is the order of `jsonb`. */
function compareLikeJsonb(a: string, b: string): number {
  return a.length - b.length || (a < b ? -1 : 1);
}

function isArrayIndex(key: string): boolean {
  return /^(?:0|[1-9]\d{0,9})$/.test(key) && Number(key) <= MAX_ARRAY_INDEX;
}

/** Computes FNV-1a. The hash is stored, so it must never change. */
function hashOf(keys: readonly string[]): string {
  const prime = 0x01000193;
  let hash = 0x811c9dc5;
  for (const key of keys) {
    for (let at = 0; at < key.length; at++) hash = Math.imul(hash ^ key.charCodeAt(at), prime);
    hash = Math.imul(hash, prime);
  }
  return (hash >>> 0).toString(RADIX);
}
