/**
 * Compares, copies and addresses the values that a schema or `upcast` returns. Such a value need not be JSON: it can
 * hold dates, class instances and cycles. `generated-values.ts` and `unknown-version.ts` call this file.
 */
import { types } from 'node:util';

/** The keys that lead from the root of a value to one of its parts. */
export type Path = readonly (string | number)[];

/** A part of a value. */
export interface Part {
  readonly path: Path;
  readonly value: unknown;
}

export type Container = Record<string | number, unknown>;

/** True for an array or object whose parts are its own keys. A `Date` or a `URL` has no such parts. */
export function isContainer(value: unknown): value is Container {
  if (typeof value !== 'object' || value === null) return false;
  if (isPlain(value)) return true;
  return !types.isUint8Array(value) && !types.isDate(value) && Object.keys(value).length > 0;
}

/** True for an array, and for an object of no class. `Object.prototype` is recognized in any realm. */
function isPlain(value: unknown): value is object {
  if (typeof value !== 'object' || value === null) return false;
  const prototype = Reflect.getPrototypeOf(value);
  return Array.isArray(value) || prototype === null || Reflect.getPrototypeOf(prototype) === null;
}

export function keysOf(container: object): Iterable<string | number> {
  return Array.isArray(container) ? container.keys() : Object.keys(container);
}

/** Reads only own properties, so that a key such as `constructor` finds nothing in a plain object. */
export function ownValue(container: unknown, key: string | number): unknown {
  const hasKey = typeof container === 'object' && container !== null && Object.hasOwn(container, key);
  return hasKey ? (container as Container)[key] : undefined;
}

export function valueAt(root: unknown, path: Path): unknown {
  return path.reduce(ownValue, root);
}

/** Copies the arrays and plain objects in a value, and shares everything else. */
export function copyOfPlain(value: unknown, copies = new Map<unknown, unknown>()): unknown {
  if (!isPlain(value)) return value;
  if (copies.has(value)) return copies.get(value);
  const copy = (Array.isArray(value) ? [...(value as unknown[])] : { ...value }) as Container;
  copies.set(value, copy);
  for (const key of keysOf(copy)) copy[key] = copyOfPlain(copy[key], copies);
  return copy;
}

/**
 * Puts a part into a value, and returns the value. Containers are changed in place, because the copy of an instance
 * would lack its private fields. Only a frozen container is copied. Nothing happens if the path leads nowhere.
 */
export function withPart(root: unknown, part: Part, depth = 0): unknown {
  const key = part.path[depth];
  if (key === undefined) return part.value;
  if (typeof root !== 'object' || root === null) return root;
  const old = ownValue(root, key);
  const value = withPart(old, part, depth + 1);
  if (value === old) return root;
  const property = { value, enumerable: true, writable: true, configurable: true };
  if (!Object.isFrozen(root)) return Object.defineProperty(root, key, property);
  const copy = Array.isArray(root) ? [...(root as unknown[])] : { ...root };
  Object.setPrototypeOf(copy, Object.getPrototypeOf(root) as object | null);
  return Object.freeze(Object.defineProperty(copy, key, property));
}

/** Yields the parts of `value` that are no containers. */
export function* leavesOf({ path, value }: Part, seen = new Set<unknown>()): Generator<Part> {
  if (!isContainer(value)) {
    yield { path, value };
    return;
  }
  if (seen.has(value)) return;
  seen.add(value);
  for (const key of keysOf(value)) yield* leavesOf({ path: [...path, key], value: value[key] }, seen);
}

/** Yields the smallest parts of `value` that `other` does not have. Arrays of different lengths differ as a whole. */
export function* differencesOf(
  { path, value }: Part,
  other: unknown,
  seen = new Set<unknown>(),
): Generator<Part> {
  if (Object.is(value, other)) return;
  if (!isContainer(value) || !isContainer(other) || lengthOf(value) !== lengthOf(other)) {
    if (!isSameLeaf(value, other)) yield { path, value };
    return;
  }
  if (seen.has(value)) return;
  seen.add(value);
  for (const key of new Set([...keysOf(value), ...keysOf(other)]))
    yield* differencesOf({ path: [...path, key], value: ownValue(value, key) }, ownValue(other, key), seen);
}

export function isSame(value: unknown, other: unknown): boolean {
  return differencesOf({ path: [], value }, other).next().done === true;
}

function lengthOf(container: object): number | undefined {
  return Array.isArray(container) ? container.length : undefined;
}

/** Each run of a schema makes new functions, symbols and objects, so only what such a value shows is compared. */
function isSameLeaf(value: unknown, other: unknown): boolean {
  if (typeof value !== typeof other || value === null || other === null) return false;
  if (typeof value === 'function' || typeof value === 'symbol') return true;
  if (typeof value !== 'object' || isContainer(value) || isContainer(other)) return false;
  return isSame(contentOf(value), contentOf(other as object));
}

function contentOf(value: object): unknown {
  if (types.isMap(value) || types.isSet(value) || types.isUint8Array(value)) return [...value];
  const { toJSON } = value as { readonly toJSON?: unknown };
  const shown: unknown = typeof toJSON === 'function' ? toJSON.call(value) : undefined;
  return shown === value ? undefined : shown;
}
