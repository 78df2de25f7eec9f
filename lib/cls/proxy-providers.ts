/**
 * Resolves the proxy providers of nestjs-cls for one execution. `fromCls` calls this before the handler. The proxy of an
 * unresolved provider answers every read with `undefined`, so a job that uses a failed provider must get its error
 * instead. A job that never uses that provider must still run.
 */
import type { Cls } from './app-cls.js';

/** The description of the symbol under which nestjs-cls keeps the promise of each provider in the current store. */
const PROMISES_KEY = 'CLS_PROVIDER_PROMISES_MAP';

/** Resolves the given providers, or all providers. Rejects as soon as one of them fails. */
export function resolveProxies(cls: Cls, tokens?: unknown[]): Promise<void> {
  // Older versions of nestjs-cls have this method under another name.
  const older = cls as unknown as {
    proxy?: unknown;
    resolveProxyProviders(tokens?: unknown[]): Promise<void>;
  };
  return older.proxy ? cls.proxy.resolve(tokens) : older.resolveProxyProviders(tokens);
}

/** Works like `resolveProxies`, but a provider that fails is replaced by a value that throws the provider's error when it is used. */
export function resolveEachProxy(cls: Cls, tokens?: unknown[]): Promise<void> {
  return resolveProxies(cls, tokens).catch((error: unknown) => replaceFailedProviders(cls, error, tokens));
}

async function replaceFailedProviders(cls: Cls, firstError: unknown, tokens?: unknown[]): Promise<void> {
  const store = cls.get();
  // The copies of nestjs-cls resolve their providers one after the other, so the last key belongs to this copy.
  const key = Object.getOwnPropertySymbols(store).findLast(({ description }) => description === PROMISES_KEY);
  // Without the promises, Ratchet cannot tell which provider has failed, and the job might read `undefined` from it.
  if (!key) throw firstError;
  const promises = store[key] as Map<symbol, Promise<void>>;
  let failures = 0;
  for (const [provider, promise] of promises) {
    const replaced = promise.catch((error: unknown) => {
      failures += 1;
      store[provider] = throwingOnUse(error);
    });
    promises.set(provider, replaced);
  }
  // The callbacks of the rejected promises run during this tick. If none runs, the time limit of nestjs-cls has passed.
  await Promise.resolve();
  const replaceLateProviders = (timeout: unknown): void => {
    for (const provider of promises.keys()) store[provider] ??= throwingOnUse(timeout);
  };
  if (failures === 0) return replaceLateProviders(firstError);
  // The first call has ended at the first error. This call starts no provider again, and waits for the slower ones.
  await resolveProxies(cls, tokens).catch(replaceLateProviders);
}

function throwingOnUse(error: unknown): object {
  const fail = (): never => {
    throw error;
  };
  return new Proxy(
    {},
    {
      // Nest reads these two names when it injects a provider, which is not yet a use of that provider.
      get: (target, name): unknown =>
        name === 'then' || name === 'constructor' ? Reflect.get(target, name) : fail(),
      set: fail,
      has: fail,
      ownKeys: fail,
      getOwnPropertyDescriptor: fail,
    },
  );
}
