/**
 * Follows the transaction callbacks of the database clients that Ratchet was given, for `callers-transactions.ts`. No
 * client tells other code about its current transaction, so this file wraps the method that takes the callback. The
 * method is shared by all instances of its class. Other instances must notice nothing, and the last app that closes
 * must restore the method.
 */
import type { ModulesContainer } from '@nestjs/core';
import { at, isTransactionHostClass } from '../../../support/input/shapes.js';
import { TransactionCallback } from '../../../jobs/transaction-callback.js';
import type { CallbackMethod } from '../clients/client.js';

type Method = (this: unknown, ...given: unknown[]) => unknown;

export class FollowedCallbacks {
  readonly #stops: (() => void)[];
  readonly #methods: ReadonlySet<object>;

  constructor(methods: readonly CallbackMethod[], modules?: ModulesContainer) {
    const hosts = modules && methods.length > 0 ? transactionHostsIn(modules) : [];
    // Two apps may share one `handlerTransactions`, so each app registers a copy.
    const copies = methods.map((method) => ({ ...method, managers: [...(method.managers ?? []), ...hosts] }));
    this.#methods = new Set(copies);
    this.#stops = copies.flatMap((method) => holdersOf(method).map((holder) => follow(holder, method)));
  }

  /** Returns the innermost callback of these clients around the calling code, if its transaction is open. */
  current(): TransactionCallback | undefined {
    return TransactionCallback.followedBy(this.#methods);
  }

  /** Safe to call twice. */
  stop(): void {
    for (const stop of this.#stops.splice(0)) stop();
  }
}

/**
 * Returns a reader for each `TransactionHost` of nestjs-cls, which can suspend a transaction while its callback runs.
 * The app may use the plugin without `fromCls`. Nest may create a host later than Ratchet's store.
 */
function transactionHostsIn(modules: ModulesContainer): (() => unknown)[] {
  return [...modules.values()]
    .flatMap(({ providers }) => [...providers])
    .filter(([, { metatype }]) => isTransactionHostClass(metatype))
    .map(
      ([, provider]) =>
        () =>
          at(provider.instance, 'tx'),
    );
}

/** Returns the objects that define the method. An instance has its own if the app or a library has replaced the method. */
function holdersOf({ object, name }: CallbackMethod): object[] {
  const holders: object[] = [];
  for (let each: object | null = object; each; each = Reflect.getPrototypeOf(each))
    if (typeof Reflect.getOwnPropertyDescriptor(each, name)?.value === 'function') holders.push(each);
  return holders;
}

interface Wrapping {
  readonly followers: Set<CallbackMethod>;
  readonly original: Method;
  readonly wrapper: Method;
}

const wrappings = new WeakMap<object, Wrapping>();

/** Makes `holder` report its callbacks to `method`. Returns a function that stops this. */
function follow(holder: object, method: CallbackMethod): () => void {
  const { name } = method;
  const known = wrappings.get(holder);
  const isInPlace = (wrapping: Wrapping): boolean => Reflect.get(holder, name) === wrapping.wrapper;
  const wrapping = known && isInPlace(known) ? known : wrap(holder, method);
  wrapping.followers.add(method);
  return () => {
    wrapping.followers.delete(method);
    // If other code has wrapped the method since, the wrapper stays, and only passes calls on.
    if (wrapping.followers.size === 0 && isInPlace(wrapping))
      Reflect.defineProperty(holder, name, { value: wrapping.original });
  };
}

function wrap(holder: object, method: CallbackMethod): Wrapping {
  const { name } = method;
  const original = Reflect.get(holder, name) as Method;
  const followers = new Set<CallbackMethod>();
  function wrapper(this: unknown, ...given: unknown[]): unknown {
    const handle = method.handleIn?.(given);
    if (handle !== undefined) return followed(() => original.apply(this, given), followers, this)(handle);
    const index = given.findIndex((each) => typeof each === 'function');
    if (index >= 0) given[index] = followed(given[index] as Method, followers, this);
    return original.apply(this, given);
  }
  Object.defineProperties(wrapper, { name: { value: original.name }, length: { value: original.length } });
  Reflect.defineProperty(holder, name, { value: wrapper });
  const wrapping = { followers, original, wrapper };
  wrappings.set(holder, wrapping);
  return wrapping;
}

function followed(work: Method, followers: ReadonlySet<CallbackMethod>, receiver: unknown): Method {
  return function (this: unknown, handle, ...rest) {
    const call = (): unknown => work.call(this, handle, ...rest);
    const owners = [...followers].filter((method) => method.owns(handle, receiver));
    const [method] = owners;
    if (!method) return call();
    const inCallback = (part: () => unknown): unknown => {
      const callback = new TransactionCallback(handle, owners, method);
      callback.isReadOnly = method.isOnReplica?.(handle) ?? false;
      return callback.run(part, method.mayEndByHand);
    };
    if (!method.bindCommitHooks) return inCallback(call);
    return Promise.resolve(inCallback(call)).then((result) => {
      method.bindCommitHooks?.(handle, inCallback);
      return result;
    });
  };
}
