/**
 * Guards the public methods that write and have no options. Plain JavaScript can still pass `{ transaction }` to such a
 * method, and the change would then survive a rollback. Methods with options reject the key like any unknown option.
 */
import type { InputRefusal } from './reader.js';

const FIX =
  'cannot be used, because this call always commits separately. Make the call after your transaction has committed.';

/** Makes the methods reject a surplus argument with the key `transaction`. Other arguments, such as the index that `map` passes, do no harm. */
export function rejectTransactions<Target extends object>(
  target: Target,
  names: readonly (keyof Target & string)[],
  refusalOf: (call: string) => InputRefusal,
): Target {
  for (const name of names) {
    const method = target[name] as (...args: unknown[]) => Promise<unknown>;
    const apply = (_: unknown, self: unknown, args: unknown[]): Promise<unknown> =>
      args.slice(method.length).some(hasTransaction)
        ? Promise.reject(refusalOf(name)('options.transaction', undefined, FIX))
        : method.apply(self, args);
    Object.assign(target, { [name]: new Proxy(method, { apply }) });
  }
  return target;
}

export function hasTransaction(options: unknown): boolean {
  return typeof options === 'object' && options !== null && 'transaction' in options;
}
