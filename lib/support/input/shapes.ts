/** Recognises the objects of other packages by their shape, without importing those packages. */

/** What is at the end of a path of properties, if anything. */
export function at(value: unknown, ...path: PropertyKey[]): unknown {
  return path.reduce(
    (inner, key) => (inner as Record<PropertyKey, unknown> | null | undefined)?.[key],
    value,
  );
}

export function hasMethods(value: unknown, ...names: string[]): boolean {
  return names.every((name) => typeof at(value, name) === 'function');
}
