/**
 * Creates placeholders for the optional parts that a store lacks, because Nest needs a value for each token. `nest/` and the
 * test kit provide them. Every method of a placeholder rejects with an error that names the missing part, so an app that
 * never uses the part is not affected. That rule also covers a new method, so this file lists no methods.
 */
const missingParts = new WeakMap<object, (method: string) => Error>();

/**
 * Nest, `await` and loggers read these properties of any object, so a placeholder must not treat them as its methods.
 */
const NOT_METHODS = /^(then|constructor|toJSON|toString|(on|before)(Module|Application)\w+)$/;

/**
 * Returns a placeholder for an optional part that the store lacks, such as `BucketStore`.
 *
 * @param errorFor - Creates the error for a call of the named method.
 */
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

/** Returns `part`, or `undefined` if it is only a placeholder for a feature that the store lacks. */
export function unlessMissing<Part extends object>(part: Part | undefined): Part | undefined {
  return part && !missingParts.has(part) ? part : undefined;
}

/** Throws the placeholder's error synchronously if `part` is a placeholder. The error may name `method`. */
export function requirePart(part: object, method = ''): void {
  const errorFor = missingParts.get(part);
  if (errorFor) throw errorFor(method);
}
