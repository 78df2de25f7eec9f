/**
 * Records what a handler does with the promise of a `ctx` call, so that the engine can tell a call that the handler waits
 * for from one that has lost a race or was forgotten. `HandlerCalls` creates these promises. Their timing must equal that
 * of a plain promise, because one more microtask changes how parallel branches interleave in a replay.
 *
 * The language makes each use visible. `await` reads `constructor`. `Promise.race` and its siblings read `constructor`,
 * and then call `then` with built-in functions. The members of one `race` or `any` get the same `resolve` function, and
 * the members of one `all` get the same `reject` function.
 */

/** How code waits for a promise. */
export type Role =
  /** An async function awaits or returns the promise. What waits for that function is not visible. */
  | 'await'
  /** A callback of `then` or `finally` runs, and nothing waits for that callback. */
  | 'listener'
  /** The promise is in a `Promise.all` together with another `ctx` call. */
  | 'all'
  /** The promise is in a `Promise.race` or `Promise.any` together with another `ctx` call. */
  | 'race'
  /** The promise is in `Promise.allSettled`, or is the only `ctx` call in any of these four functions. */
  | 'combinator';

/** One of the two functions that settle the promise of, for example, `Promise.race`. */
interface Resolver {
  memberCount: number;
  isCalled: boolean;
}

type Use =
  | { readonly kind: 'await' }
  | { readonly kind: 'callback'; readonly next: PromiseUses; readonly takesValue: boolean }
  | { readonly kind: 'combinator' | 'forward'; readonly resolve: Resolver; readonly reject: Resolver };

const AWAIT: Use = { kind: 'await' };
const resolvers = new WeakMap<object, Resolver>();

export class PromiseUses {
  readonly #uses: Use[] = [];

  /** @param onUse - Called for each use of the promise, or of a promise that `then` has derived from it. */
  constructor(readonly onUse: () => void) {}

  get isUsed(): boolean {
    return this.#uses.length > 0;
  }

  /** The ways in which code still waits for the promise. */
  get roles(): ReadonlySet<Role> {
    return this.#scan().roles;
  }

  /** True if the promise was in a race that another call has decided, and nothing else waits for it. */
  get hasLost(): boolean {
    const { roles, hasDecidedRace } = this.#scan();
    return hasDecidedRace && roles.size === 0;
  }

  /** True if a callback of `then` takes the value. Such a callback may act on it, even after a lost race. */
  get hasCallback(): boolean {
    return this.#uses.some((use) => use.kind === 'callback' && use.takesValue);
  }

  add(use: Use): void {
    this.#uses.push(use);
    this.onUse();
  }

  /** Removes the `await` that a read of `constructor` has just added. Returns false if there is none. */
  takeBackAwait(): boolean {
    return this.#uses.at(-1) === AWAIT && this.#uses.pop() === AWAIT;
  }

  #scan(): { readonly roles: Set<Role>; readonly hasDecidedRace: boolean } {
    const roles = new Set<Role>();
    let hasDecidedRace = false;
    // A chain of `then` calls can be thousands long, so this is a loop and not a recursion.
    const chain = [{ uses: this.#uses, hasListener: false }];
    for (const { uses, hasListener } of chain) {
      if (uses.length === 0 && hasListener) roles.add('listener');
      for (const use of uses) {
        if (use.kind === 'await') roles.add('await');
        else if (use.kind === 'callback')
          chain.push({ uses: use.next.#uses, hasListener: hasListener || use.takesValue });
        else if (use.resolve.isCalled || use.reject.isCalled) hasDecidedRace = true;
        else if (use.resolve.memberCount > 1) roles.add('race');
        else if (use.kind === 'forward') roles.add('await');
        else roles.add(use.reject.memberCount > 1 ? 'all' : 'combinator');
      }
    }
    return { roles, hasDecidedRace };
  }
}

type Callback<Value, Result> = ((value: Value) => Result | PromiseLike<Result>) | null | undefined;

/** A promise that reports its uses once `watch` was called. */
export class WatchedPromise<T> extends Promise<T> {
  #uses: PromiseUses | undefined;
  /** The class of the promise that the running call of `then` creates. */
  #derivesAs: unknown;
  #isInFinally = false;

  static {
    // Any value but `Promise` would add microtasks to each `await`.
    Reflect.defineProperty(this.prototype, 'constructor', {
      get(this: object) {
        if (!(#uses in this)) return Promise;
        if (this.#derivesAs) return this.#derivesAs;
        if (!this.#isInFinally) this.#uses?.add(AWAIT);
        return Promise;
      },
    });
  }

  watch(uses: PromiseUses): void {
    this.#uses = uses;
  }

  /** Calls `listener` when the promise has settled, and keeps Node from reporting a rejection. This is not a use. */
  whenSettled(listener: () => void = () => undefined): void {
    void this.#derive(Promise, listener, listener);
  }

  // oxlint-disable-next-line unicorn/no-thenable -- this class is a promise
  override then<A = T, B = never>(onValue?: Callback<T, A>, onError?: Callback<unknown, B>): Promise<A | B> {
    const uses = this.#uses;
    if (!uses) return super.then(onValue, onError);
    if (this.#isInFinally || !isBuiltIn(onValue) || !isBuiltIn(onError)) {
      const next = new PromiseUses(uses.onUse);
      const derived = this.#derive(WatchedPromise, onValue, onError) as WatchedPromise<A | B>;
      derived.watch(next);
      uses.add({ kind: 'callback', next, takesValue: typeof onValue === 'function' });
      return derived;
    }
    const [resolve, reject] = [joinResolver(onValue), joinResolver(onError)];
    uses.add({ kind: uses.takeBackAwait() ? 'combinator' : 'forward', resolve, reject });
    return this.#derive(Promise, noting(resolve, onValue), noting(reject, onError));
  }

  /** `finally` calls `then` with built-in functions, although they run a callback of the handler. */
  override finally(onEnd?: (() => void) | null): Promise<T> {
    this.#isInFinally = true;
    try {
      return super.finally(onEnd);
    } finally {
      this.#isInFinally = false;
    }
  }

  #derive<A, B>(as: unknown, onValue: Callback<T, A>, onError: Callback<unknown, B>): Promise<A | B> {
    this.#derivesAs = as;
    const derived = super.then(onValue, onError);
    this.#derivesAs = undefined;
    return derived;
  }
}

/** Follows the promise of a `ctx` call, which is a plain promise if release 0.1.0 has recorded the call. */
export function whenSettled(promise: Promise<unknown>, listener: () => void): void {
  if (promise instanceof WatchedPromise) promise.whenSettled(listener);
  else promise.then(listener, listener);
}

/** True for the functions that the language creates to settle a promise. They have no name and no source code. */
function isBuiltIn<Value, Result>(
  callback: Callback<Value, Result>,
): callback is NonNullable<Callback<Value, Result>> {
  return callback?.name === '' && Function.prototype.toString.call(callback).endsWith('{ [native code] }');
}

function joinResolver(callback: object): Resolver {
  const resolver = resolvers.get(callback) ?? { memberCount: 0, isCalled: false };
  resolvers.set(callback, resolver);
  resolver.memberCount += 1;
  return resolver;
}

function noting<Value, Result>(
  resolver: Resolver,
  callback: (value: Value) => Result,
): (value: Value) => Result {
  return (value) => {
    resolver.isCalled = true;
    return callback(value);
  };
}
