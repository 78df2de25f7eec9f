/**
 * Creates views of a `ClientSession`, which the driver accepts in place of the session. `JoinedTransaction` and
 * `HandlerTransaction` use a view to stop commands that come too late, because the driver has no hook for that.
 */
import type { ClientSession } from 'mongodb';

/** Returns a session that reads the given properties from their functions. Everything else goes to `session`. */
export function viewOf(session: ClientSession, getters: Record<string, () => unknown>): ClientSession {
  return new Proxy(session, {
    get(_, key) {
      if (typeof key === 'string' && Object.hasOwn(getters, key)) return getters[key]?.();
      const value: unknown = Reflect.get(session, key);
      return typeof value === 'function' && key !== 'constructor' ? (value.bind(session) as unknown) : value;
    },
    set: (_, key, value) => Reflect.set(session, key, value),
  });
}
