/**
 * The types of `server-session.js`. That file is plain JavaScript, because the heartbeat's worker thread imports it
 * too.
 */
import type { ClientBase, QueryConfig, QueryResult } from 'pg';

export interface ServerSession {
  /** True if the connection goes through a pooler, so the next statement may run in a different server session. */
  readonly pooled: boolean;
  /** Identifies the running server by its start time, so the value changes after a restart. */
  readonly server: string;
  /**
   * True if, at the last reply, the server was a standby or was set to read-only. A pooler may hide a change of this
   * state.
   */
  readonly isReadOnly: boolean;
  /**
   * Sends a statement with the settings that were given to `meetSession`. If there are any settings, do not call this
   * inside a transaction, because behind a pooler the statement needs a transaction of its own.
   */
  query(query: QueryConfig<unknown[]>): Promise<QueryResult<Record<string, unknown>>>;
}

/**
 * Inspects a client that has just connected, and detects whether the connection goes through a pooler. The returned
 * session applies `settings` to its statements, even if the startup options were not sent or were dropped. This
 * function has no time limit, so the caller must add one.
 */
export function meetSession(
  client: ClientBase,
  settings?: Readonly<Record<string, string>>,
): Promise<ServerSession>;

/** True if a connect failed because of its startup options, so a connect without those options may succeed. */
export function refusesOptions(error: { readonly message: string }): boolean;
