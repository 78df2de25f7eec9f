/**
 * Creates views of a `ClientSession`, which the driver accepts in place of the session. `JoinedTransaction` and
 * `HandlerTransaction` use a view to stop commands that come too late, because the driver has no hook for that.
 * `Database` checks with this file that the driver's sessions have the private members that the store uses.
 */
import type { ClientSession, MongoClient } from 'mongodb';
import { requireMember } from '../../../errors/private-member.js';
import { at, hasMethods } from '../../../support/input/shapes.js';

/**
 * Returns a session that reads the given properties from their functions. Everything else goes to `session`. A method
 * that returns its session returns the view instead, because Mongoose keeps the result of `valueOf()` in its documents.
 */
export function proxySession(
  session: ClientSession,
  getters: Record<PropertyKey, () => unknown>,
): ClientSession {
  return new Proxy(session, {
    get(_, key, view: ClientSession) {
      if (Object.hasOwn(getters, key)) return getters[key]?.();
      const value: unknown = Reflect.get(session, key);
      if (typeof value !== 'function' || key === 'constructor') return value;
      return (...given: unknown[]) => {
        const result: unknown = value.apply(session, given);
        return result === session ? view : result;
      };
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

/**
 * Examines a new session of the client, which stands for all of its sessions. Sends no command.
 *
 * @throws `UNSUPPORTED_LIBRARY`
 */
export async function requireSessionShape(client: MongoClient): Promise<void> {
  const session = client.startSession();
  const check = (member: string, hasShape: unknown): void =>
    requireMember('the package mongodb', `ClientSession.${member}`, hasShape);
  try {
    const before = at(session, 'transaction');
    // The client's own write concern may be one that transactions do not allow.
    session.startTransaction({ writeConcern: { w: 'majority' } });
    const transaction = at(session, 'transaction');
    check('transaction', transaction && transaction !== before);
    check('transaction.state', at(transaction, 'state') === 'STARTING_TRANSACTION');
    check('transaction.options', at(transaction, 'options', 'writeConcern', 'w') === 'majority');
    // `countCommands` wraps the getter of the prototype.
    check('serverSession', 'serverSession' in Object.getPrototypeOf(session));
    check('client', at(session, 'client'));
    check('sessionPool', hasMethods(at(session, 'sessionPool'), 'release'));
  } finally {
    await session.endSession();
  }
}
