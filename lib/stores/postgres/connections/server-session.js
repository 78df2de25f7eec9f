/**
 * The session on the server behind a connection, which is ours or a pooler's. In our own, settings are set once and statements
 * are prepared by name. A pooler may lend its session to another application after each transaction: nothing must stay in it.
 * Plain JavaScript, because the heartbeat's thread runs it too; server-session.d.ts describes what it exports.
 */
import pg from 'pg';

/**
 * `$1` settings as JSON, `$2` the process id that the client was told: a pooler invents one. In a session of our own it applies the
 * settings at once, since start-up options may have been dropped on the way, or be the application's.
 */
const MEET = `select pg_backend_pid()::text as pid, count(set_config(key, value, false)),
                     extract(epoch from pg_postmaster_start_time())::text as server, pg_is_in_recovery()::text as standby,
                     current_setting('default_transaction_read_only') as readonly
                from json_each_text($1::json) where pg_backend_pid()::text = $2`;
/** `$1` settings as JSON. */
const SET_LOCAL = 'select count(set_config(key, value, true)) from json_each_text($1::json)';

/** The host of a Neon endpoint. With `-pooler` at the end of its first label, it leads to PgBouncer. */
const NEON_DIRECT_HOST = /^ep-[^.]+(?<!-pooler)\.([^.]+\.)*neon\.tech\.?$/i;
/** The session's process id, if the client's start-up message began the session. PgBouncer sets the name with SET instead. */
const SELECT_OWN_PID = `select pg_backend_pid()::text from pg_settings where name = 'application_name' and source <> 'session'`;

export async function meetSession(client, settings = {}) {
  // Without a prototype, on which the application may have put a toJSON.
  const json = JSON.stringify({ __proto__: null, ...settings });
  const told = (await directNeonPid(client)) ?? String(client.processID);
  const { rows } = await client.query(MEET, [json, told]);
  const [pid, , server, standby, readOnly] = Object.values(rows[0]);
  const pooled = pid !== told;
  const send = json === '{}' ? (query) => client.query(query) : (query) => withLocal(client, json, query);
  const query = pooled ? (query) => send({ ...query, name: undefined }) : client.query.bind(client);
  const session = { pooled, server, isReadOnly: false, query };
  followReadOnly(client, session, {
    in_hot_standby: standby === 'true' ? 'on' : 'off',
    default_transaction_read_only: readOnly,
  });
  return session;
}

/** PostgreSQL reports a change of these two settings with the next reply, so following them costs no statement. */
function followReadOnly(client, session, settings) {
  const update = () => (session.isReadOnly = Object.values(settings).includes('on'));
  update();
  client.connection?.on('parameterStatus', ({ parameterName, parameterValue }) => {
    if (!Object.hasOwn(settings, parameterName)) return;
    settings[parameterName] = parameterValue;
    update();
  });
}

/** Neon's proxy invents a process id as a pooler does, although each direct connection has a session of its own. */
async function directNeonPid(client) {
  if (!NEON_DIRECT_HOST.test(client.host)) return undefined;
  const { rows } = await client.query(SELECT_OWN_PID);
  return Object.values(rows[0] ?? {})[0];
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
      add(SET_LOCAL, [this.#json]);
      // pg ends its statement with the Sync, before which the COMMIT has to come.
      return super.submit(Object.create(connection, { sync: { value: sync } }));
    } finally {
      connection.stream.uncork?.();
    }
  }
}
