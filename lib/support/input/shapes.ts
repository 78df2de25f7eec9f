/**
 * Recognizes objects of other packages, such as database and broker clients, by their properties. Those packages are
 * optional, so Ratchet cannot import them for an `instanceof` check.
 */

/** Returns the value at the end of a path of properties, or `undefined`. */
export function at(value: unknown, ...path: PropertyKey[]): unknown {
  return path.reduce(
    (inner, key) => (inner as Record<PropertyKey, unknown> | null | undefined)?.[key],
    value,
  );
}

export function hasMethods(value: unknown, ...names: string[]): boolean {
  return names.every((name) => typeof at(value, name) === 'function');
}

/** True for the class `TransactionHost` of any copy of `@nestjs-cls/transactional`. */
export function isTransactionHostClass(value: unknown): boolean {
  return (
    hasMethods(value, 'getInstance') &&
    hasMethods(at(value, 'prototype'), 'withTransaction', 'isTransactionActive')
  );
}
