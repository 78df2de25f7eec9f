/** Declares the optional part of a store that the command line uses to inspect and migrate the schema. */
import { showValue } from '../../errors/wording.js';
import { redactSecrets } from '../../support/logging/redact-secrets.js';

/**
 * Serves the commands `migrate` and `status`. The methods must work before `open`, and on a database that has none of
 * Ratchet's tables.
 */
export interface Migrations {
  /** The migrations of this release, oldest first. Versions start at 1. */
  readonly all: readonly { readonly version: number; readonly name: string }[];
  /** Returns the role and the database of the connection. Must work without any privileges. */
  login(): Promise<Login>;
  /** Returns the version of the last migration that was applied to the database, or 0 if none was applied. */
  version(): Promise<number>;
  /**
   * Applies the missing migrations, regardless of the option `migrations`.
   *
   * @throws `SCHEMA_PRIVILEGE` if the role lacks the privileges to migrate.
   */
  migrate(): Promise<void>;
}

export interface Login {
  readonly role: string;
  readonly database: string;
  /** Some of the schemas that contain Ratchet's tables, as a hint for a user who has named the wrong schema. */
  readonly schemas: readonly string[];
}

/** Returns the one log line for the migrations that a boot has applied. `applied` must not be empty. */
export function describeApplied(applied: Migrations['all'], schema: string): string {
  const [first, last] = [applied[0], applied.at(-1)];
  const what =
    first === last
      ? `migration ${String(first?.version)} (${String(first?.name)})`
      : `migrations ${String(first?.version)} to ${String(last?.version)}`;
  return `Ratchet applied ${what} to the schema "${schema}".`;
}

/** Names the database sessions that a migration may be waiting for, in the warning `MIGRATION_WAITING`. */
export function describeSessions(sessions: readonly { session: unknown; application: unknown }[]): string {
  const names = sessions.map(({ session, application }) => {
    const owner = application ? ` of ${showValue(redactSecrets(application as string))}` : '';
    return `session ${String(session)}${owner}`;
  });
  return names.join(' or ') || 'a session that this process cannot see';
}
