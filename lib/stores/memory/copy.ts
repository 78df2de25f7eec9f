/**
 * Copies the values that go into or come out of the memory store, so that a caller cannot change stored data by
 * changing an object. A database gives the same isolation. `structuredClone` does not work here, because under Jest its
 * results belong to another realm and fail `instanceof Date`.
 */
import { types } from 'node:util';

export function deepCopy<Value>(value: Value): Value;
export function deepCopy(value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Error.isError(value)) return value;
  if (Array.isArray(value)) return value.map((item: unknown) => deepCopy(item));
  if (types.isDate(value)) return new Date(value.getTime());
  if (types.isSet(value)) return new Set(deepCopy([...value]));
  if (types.isMap(value)) return new Map(deepCopy([...value]));
  // `Object.fromEntries` treats a key named `__proto__` as an ordinary key, whereas an assignment would set the
  // prototype.
  return Object.fromEntries(Object.entries(value).map(([key, inner]) => [key, deepCopy(inner)]));
}
