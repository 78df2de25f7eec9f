/**
 * Detects whether a new connection goes through a pooler, and applies Ratchet's settings accordingly. On a direct
 * connection, settings are applied once and statements are prepared by name. A pooler may give the session to another
 * app after each transaction, so nothing may be left in the session there. This file is plain JavaScript, because the
 * heartbeat's worker thread imports it too. The types are in `server-session.d.ts`.
 */
import { BEGIN, COMMIT, sendPipeline } from './pipeline.js';

/**
 * Reads the server's process id and state. `$1` is the session settings as JSON. `$2` is the process id that the client
 * received when it connected. If the two ids match, there is no pooler, and the statement also applies the settings.
 * This is needed because the connection's startup options may have been dropped on the way, or may have been chosen by
 * the app.
 */
const MEET = `select pg_backend_pid()::text as pid, count(set_config(key, value, false)),
                     extract(epoch from pg_postmaster_start_time())::text as server, pg_is_in_recovery()::text as standby,
                     current_setting('default_transaction_read_only') as readonly
                from json_each_text($1::json) where pg_backend_pid()::text = $2`;
/** Applies settings to the current transaction only. `$1` is the settings as JSON. */
const SET_LOCAL = 'select count(set_config(key, value, true)) from json_each_text($1::json)';

/**
 * Matches the host of a direct Neon endpoint. A host whose first label ends with `-pooler` leads to PgBouncer, and does
 * not match.
 */
const NEON_DIRECT_HOST = /^ep-[^.]+(?<!-pooler)\.([^.]+\.)*neon\.tech\.?$/i;
/**
 * Returns the process id only if this client started the session. On a direct connection, `application_name` comes from
 * the startup message, whereas PgBouncer sets it with SET.
 */
const SELECT_OWN_PID = `select pg_backend_pid()::text from pg_settings where name = 'application_name' and source <> 'session'`;

export async function meetSession(client, settings = {}) {
  // The object has no prototype, because the app may have added a `toJSON` method to `Object.prototype`.
  const json = JSON.stringify({ __proto__: null, ...settings });
  const told = (await directNeonPid(client)) ?? String(client.processID);
  const { rows } = await client.query(MEET, [json, told]);
  const [pid, , server, standby, readOnly] = Object.values(rows[0]);
  const pooled = pid !== told;
  const setUp = { text: SET_LOCAL, values: [json] };
  const send = (query) =>
    json === '{}' ? client.query(query) : sendPipeline(client, [BEGIN, setUp, query, COMMIT], query);
  const query = pooled ? (query) => send({ ...query, name: undefined }) : client.query.bind(client);
  const session = { pooled, server, isReadOnly: false, query };
  followReadOnly(client, session, {
    in_hot_standby: standby === 'true' ? 'on' : 'off',
    default_transaction_read_only: readOnly,
  });
  return session;
}

/**
 * Keeps `session.isReadOnly` up to date. PostgreSQL itself notifies the client when the settings behind this flag
 * change, so no extra statement is needed.
 */
function followReadOnly(client, session, settings) {
  const update = () => (session.isReadOnly = Object.values(settings).includes('on'));
  update();
  client.connection?.on('parameterStatus', ({ parameterName, parameterValue }) => {
    if (!Object.hasOwn(settings, parameterName)) return;
    settings[parameterName] = parameterValue;
    update();
  });
}

/**
 * Returns the real process id of a direct Neon connection. Like a pooler, Neon's proxy gives the client a made-up id.
 * Unlike with a pooler, each direct connection has its own session.
 */
async function directNeonPid(client) {
  if (!NEON_DIRECT_HOST.test(client.host)) return undefined;
  const { rows } = await client.query(SELECT_OWN_PID);
  return Object.values(rows[0] ?? {})[0];
}

/** Reads the error's message, because poolers and proxies have no code of their own for refusing startup options. */
export function refusesOptions({ message }) {
  return /startup parameter|command.line option|options/i.test(message);
}
