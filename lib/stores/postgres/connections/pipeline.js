/**
 * Sends a statement together with the settings that it needs, in one socket write. The settings end with the transaction, so
 * nothing changes for the next user of the session. Separate statements would take up to four round trips, and a process that
 * froze before its COMMIT would keep its locks. This file is plain JavaScript, because the heartbeat's worker thread imports
 * it too. The types are in `pipeline.d.ts`.
 */
import pg from 'pg';

export const BEGIN = { text: 'begin isolation level read committed' };
export const COMMIT = { text: 'commit' };
const MISSING_STATEMENT = '26000';

/** The names that each client has prepared through this file. */
const preparedNames = new WeakMap();

export async function sendPipeline(client, given, query, nameOf) {
  const prepared = preparedNames.getOrInsertComputed(client, () => new Set());
  const statements = given.map(({ text, values }) => {
    const name = nameOf?.(text) ?? '';
    return { text, values, name, isPrepared: prepared.has(name) };
  });
  try {
    const result = await client.query(new Pipeline(statements, given.indexOf(query), query));
    if (nameOf) for (const { name } of statements) prepared.add(name);
    return result;
  } catch (error) {
    // After an error, the server skips the COMMIT, so the transaction needs a rollback. A failed rollback only means
    // that the connection is lost, so the original error is rethrown.
    if (given[0] === BEGIN) await client.query('rollback').catch(() => {});
    if (error.code !== MISSING_STATEMENT || !statements.some(({ isPrepared }) => isPrepared)) throw error;
    // The app has run DISCARD ALL or DEALLOCATE on this connection. The failed attempt has changed nothing.
    prepared.clear();
    return sendPipeline(client, given, query, nameOf);
  }
}

/** pg sends one statement before each Sync message. This query sends several, and has the result of the main one. */
class Pipeline extends pg.Query {
  #statements;
  #mainIndex;
  #completed = 0;

  constructor(statements, mainIndex, main) {
    const { promise, resolve, reject } = Promise.withResolvers();
    // The query has no name, because pg would take the confirmation of any Parse message for that of the name.
    super({ ...main, name: undefined }, (error, reply) => (error ? reject(error) : resolve(reply)));
    this.#statements = statements;
    this.#mainIndex = mainIndex;
    // `client.query` returns this object. An app may have wrapped that method with code that expects a promise.
    for (const method of ['then', 'catch', 'finally']) this[method] = promise[method].bind(promise);
  }

  submit(connection) {
    connection.stream.cork?.();
    try {
      this.#statements.forEach((statement, index) => this.#add(connection, statement, index));
      connection.sync();
      return null;
    } finally {
      connection.stream.uncork?.();
    }
  }

  #add(connection, { text, values, name, isPrepared }, index) {
    if (!isPrepared) {
      // An attempt that has failed after its Parse message may have left this name on the server.
      if (name) connection.close({ type: 'S', name });
      connection.parse({ text, name });
    }
    if (index === this.#mainIndex) {
      // pg converts the values, and sends Bind, Describe and Execute.
      this.prepare({
        parse() {},
        bind: (message) => connection.bind({ ...message, statement: name }),
        describe: (message) => connection.describe(message),
        execute: (message) => connection.execute(message),
        close() {},
        sync() {},
      });
      return;
    }
    connection.bind({ values, statement: name });
    connection.execute({});
  }

  handleDataRow(message) {
    if (this.#completed === this.#mainIndex) super.handleDataRow(message);
  }

  handleCommandComplete(message, connection) {
    if (this.#completed++ === this.#mainIndex) super.handleCommandComplete(message, connection);
  }
}
