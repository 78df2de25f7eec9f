/**
 * Lists the migrations of the PostgreSQL schema, for `Migrator` and `migrationSql`. Their text is generated: the current
 * functions and views are in ../schema/, and the other changes since the last release are in next.sql.
 * `docs/schema.sql` shows the result, and CONTRIBUTING.md has the steps.
 */
import generated from './generated/index.js';

/** One versioned change to the database schema. */
export interface Migration {
  readonly version: number;
  readonly name: string;
  /** The minimum schema version that a node must support to boot after this migration. */
  readonly oldestNode: number;
  /** The SQL to run. The placeholder `$schema$` is replaced with the quoted schema name. */
  readonly sql: string;
}

/** All migrations, in order. */
export const MIGRATIONS: readonly Migration[] = generated;

/** The schema version that this release needs, which is the number of its last migration. */
export const SCHEMA_VERSION = MIGRATIONS.length;
