import type { ClientBase, QueryConfig, QueryResult } from 'pg';

export interface ServerSession {
  /** It is a pooler's, and the next statement may run in another. */
  readonly pooled: boolean;
  /** Tells one running server from another. A restart changes it. */
  readonly server: string;
  /** The server is a standby, or is set to read-only, as of the last reply. A pooler may hide a change. */
  readonly isReadOnly: boolean;
  /** Sends a statement under the settings. Where there are any, not within a transaction: it may need one of its own. */
  query(query: QueryConfig<unknown[]>): Promise<QueryResult<Record<string, unknown>>>;
}

/**
 * Finds out whose session a client has that has just connected, and sees to it that `settings` hold for its statements, whether
 * or not they were sent as start-up options, and arrived. Has no limit in time.
 */
export function meetSession(
  client: ClientBase,
  settings?: Readonly<Record<string, string>>,
): Promise<ServerSession>;

/** Whether a connect failed for its start-up options, so that one without them may succeed. */
export function refusesOptions(error: { readonly message: string }): boolean;
