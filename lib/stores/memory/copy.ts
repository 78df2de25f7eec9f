/**
 * Copies what enters or leaves the memory store, as the way to a database does. A caller can then change a value without changing the
 * store. `structuredClone` would not do, because under Jest its results belong to another realm and fail `instanceof Date`.
 */
import { types } from 'node:util';

export function deepCopy<Value>(value: Value): Value;
export function deepCopy(value: unknown): unknown {
  if (typeof value !== 'object' || value === null || types.isNativeError(value)) return value;
  if (Array.isArray(value)) return value.map((item: unknown) => deepCopy(item));
  if (types.isDate(value)) return new Date(value.getTime());
  if (types.isSet(value)) return new Set(deepCopy([...value]));
  if (types.isMap(value)) return new Map(deepCopy([...value]));
  // `fromEntries` keeps a key named `__proto__` as an ordinary key.
  return Object.fromEntries(Object.entries(value).map(([key, inner]) => [key, deepCopy(inner)]));
}
