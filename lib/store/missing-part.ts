/**
 * Stands in for a part that a store lacks, because Nest needs a value for each token. An app that never uses the part is not
 * affected. Every call of it rejects with the error that says what is missing.
 */
const missingParts = new WeakMap<object, (method: string) => Error>();

/** Nest, `await` and printers read these properties of every object. */
const NOT_METHODS = /^(then|constructor|toJSON|toString|(on|before)(Module|Application)\w+)$/;

/** @param errorFor - makes the error for a call of that method. */
export function missingPart<Part extends object>(
  port: { readonly prototype: Part },
  errorFor: (method: string) => Error,
): Part {
  const part = new Proxy(Object.create(port.prototype) as Part, {
    get: (target, key) =>
      typeof key === 'symbol' || NOT_METHODS.test(key) || Object.hasOwn(target, key)
        ? (Reflect.get(target, key) as unknown)
        : () => Promise.reject(errorFor(key)),
  });
  missingParts.set(part, errorFor);
  return part;
}

/** Returns `undefined` for a stand-in. */
export function unlessMissing<Part extends object>(part: Part | undefined): Part | undefined {
  return part && !missingParts.has(part) ? part : undefined;
}

/** Throws the error of a stand-in at once. */
export function requirePart(part: object): void {
  const errorFor = missingParts.get(part);
  if (errorFor) throw errorFor('');
}
