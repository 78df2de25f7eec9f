/** Drops `undefined` values from objects. Any folder may use this. */

/** Returns a copy without the keys whose value is `undefined`. Use it for objects that users see, compare or spread. */
export function defined<T extends object>(fields: T): T {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as T;
}
