/**
 * Creates views of a `ClientSession`, which the driver accepts in place of the session. `JoinedTransaction` and
 * `HandlerTransaction` use a view to stop commands that come too late, because the driver has no hook for that.
 */
import type { ClientSession } from 'mongodb';

/** Returns a session that reads the given properties from their functions. Everything else goes to `session`. */
export function proxySession(session: ClientSession, getters: Record<string, () => unknown>): ClientSession {
  return new Proxy(session, {
    get(_, key) {
      if (typeof key === 'string' && Object.hasOwn(getters, key)) return getters[key]?.();
      const value: unknown = Reflect.get(session, key);
      return typeof value === 'function' && key !== 'constructor' ? (value.bind(session) as unknown) : value;
    },
    set: (_, key, value) => Reflect.set(session, key, value),
  });
}

const commandCounts = new WeakMap<ClientSession, number>();

/** Counts from the first call on. The driver reads the property `serverSession` for every command that it sends. */
export function countCommands(session: ClientSession): number {
  if (!commandCounts.has(session)) {
    commandCounts.set(session, 0);
    const get = (): unknown => {
      commandCounts.set(session, countCommands(session) + 1);
      return serverSessionOf(session);
    };
    Object.defineProperty(session, 'serverSession', { get, configurable: true });
  }
  return commandCounts.get(session) ?? 0;
}

/** Reads the property `serverSession` without counting a command. */
export function serverSessionOf(session: ClientSession): unknown {
  return Reflect.get(Object.getPrototypeOf(session) as object, 'serverSession', session);
}
