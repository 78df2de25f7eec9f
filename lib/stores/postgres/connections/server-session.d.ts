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
   * True if the server was a standby or was set to read-only when it last replied. Behind a pooler, this value may be
   * outdated.
   */
  readonly isReadOnly: boolean;
  /**
   * Sends a statement with the PostgreSQL settings that were given to `meetSession`. Behind a pooler, this method opens
   * its own transaction to apply those settings. So do not call it inside a transaction, unless there are no settings.
   */
  query(query: QueryConfig<unknown[]>): Promise<QueryResult<Record<string, unknown>>>;
}

/**
 * Inspects a client that has just connected, and detects whether the connection goes through a pooler. The returned
 * session's statements run with `settings`, even if the startup options were not sent or a pooler dropped them. This
 * function has no time limit, so the caller must add one.
 */
export function meetSession(
  client: ClientBase,
  settings?: Readonly<Record<string, string>>,
): Promise<ServerSession>;

/** True if a connect failed because of its startup options, so a connect without those options may succeed. */
export function refusesOptions(error: { readonly message: string }): boolean;
