/**
 * Creates placeholders for the parts of a store that only make sense with a database, for `RatchetTestingModule`. Nest needs
 * a value for each token. Every method of a placeholder rejects with an error that names the method, so a test that never
 * uses the part is not affected. That rule also covers a new method, so this file lists no methods.
 */
import { ratchetError } from '../errors/catalogue.js';
import { LockStore } from '../store/locks/lock-store.js';

/**
 * Nest, `await` and loggers read these properties of any object, so a placeholder must not treat them as its methods.
 */
const NOT_METHODS = /^(then|constructor|toJSON|toString|(on|before)(Module|Application)\w+)$/;

/** Returns a placeholder for a part, such as `BucketStore`. */
export function missingPart<Part extends object>(port: {
  readonly name: string;
  readonly prototype: Part;
}): Part {
  return new Proxy(Object.create(port.prototype) as Part, {
    get: (target, key) =>
      typeof key === 'symbol' || NOT_METHODS.test(key) || Object.hasOwn(target, key)
        ? (Reflect.get(target, key) as unknown)
        : () => Promise.reject(ratchetError('TESTING_NEEDS_DATABASE', `${port.name}.${key}`)),
  });
}

/** The method `fencedLeases` returns no promise, so it must throw. A rejection would go unhandled. */
export function missingLocks(): LockStore {
  return Object.assign(missingPart(LockStore), {
    fencedLeases(): never {
      throw ratchetError('TESTING_NEEDS_DATABASE', 'LockStore.fencedLeases');
    },
  });
}
