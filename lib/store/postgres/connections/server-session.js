/**
 * The session on the server behind a connection, which is ours or a pooler's. In our own, settings are set once and statements
 * are prepared by name. A pooler may lend its session to another application after each transaction: nothing must stay in it.
 * Plain JavaScript, because the heartbeat's thread runs it too; server-session.d.ts describes what it exports.
 */
import pg from 'pg';

/** `$1` the name of a setting. A pooler tells its clients a process id of its own invention, and may drop their start-up options. */
const ASK = `select pg_backend_pid()::text as pid,
                    case when $1::text is not null then (select source from pg_settings where name = $1) end as source`;
/** `$1` settings as JSON, `$2` whether they end with the transaction. */
const APPLY = 'select count(set_config(key, value, $2::boolean)) from json_each_text($1::json)';

export async function meetSession(client, settings = {}) {
  const [sample = null] = Object.keys(settings);
  const json = JSON.stringify(settings);
  const { rows } = await client.query(ASK, [sample]);
  const [pid, source] = Object.values(rows[0]);
  if (pid === String(client.processID)) {
    if (sample !== null && source !== 'client') await client.query(APPLY, [json, false]);
    return { pooled: false, query: (query) => client.query(query) };
  }
  const send = sample === null ? (query) => client.query(query) : (query) => withLocal(client, json, query);
  return { pooled: true, query: (query) => send({ ...query, name: undefined }) };
}

export function refusesOptions({ message }) {
  return /startup parameter|command.line option|options/i.test(message);
}

async function withLocal(client, json, query) {
  try {
    const results = await new Promise((resolve, reject) => {
      client.query(new LocalQuery(json, query, (error, all) => (error ? reject(error) : resolve(all))));
    });
    return results.at(-2);
  } catch (error) {
    // The server has skipped the COMMIT. The first error says what happened; a second, that the connection is gone.
    await client.query('rollback').catch(() => {});
    throw error;
  }
}

/**
 * BEGIN, the settings, a statement and COMMIT in one flush. Sent one by one they would take four round trips, and a process that
 * stands still before the last would keep its locks.
 */
class LocalQuery extends pg.Query {
  #json;

  constructor(json, query, callback) {
    super(query, callback);
    this.#json = json;
  }

  /** Also without values: only the extended protocol takes several statements before one Sync. */
  requiresPreparation() {
    return true;
  }

  submit(connection) {
    const add = (text, values = []) => {
      connection.parse({ text });
      connection.bind({ values });
      connection.describe({ type: 'P' });
      connection.execute({});
    };
    const sync = () => {
      add('commit');
      connection.sync();
    };
    connection.stream.cork?.();
    try {
      add('begin isolation level read committed');
      add(APPLY, [this.#json, 'true']);
      // pg ends its statement with the Sync, before which the COMMIT has to come.
      return super.submit(Object.create(connection, { sync: { value: sync } }));
    } finally {
      connection.stream.uncork?.();
    }
  }
}
