/**
 * Builds the SQL text of migrations, for `Migrator` and for the public function `migrationSql`.
 *
 * This file also recognizes a schema that the app's tests have wiped. Test cleanup tools often empty every table
 * including `migration`, or drop the tables but leave the sequences and functions. The app may share the schema, so
 * this file must never drop a table.
 */
import { quoteLiteral, quoteSchema } from '../sql/statements.js';
import { type Migration, MIGRATIONS } from './index.js';

/** Returns the SQL that creates the table `migration`, which records the applied migrations. */
export function migrationTableSql(schema: string): string {
  return (
    `create table if not exists ${quoteSchema(schema)}.migration (version integer primary key, name text not null, ` +
    `oldest_node integer not null, applied_at timestamptz not null default now())`
  );
}

/** Returns the SQL of one migration, followed by the insert that records the migration as applied. */
export function stepSql(schema: string, migration: Migration): string {
  return stepParts(schema, migration).join('\n');
}

/**
 * Like `stepSql`, but in parts that are sent one after the other. A new part begins where the migration takes its locks,
 * so a process that has died during the work before that point never asks for them.
 */
export function stepParts(schema: string, migration: Migration): string[] {
  const quoted = quoteSchema(schema);
  const parts = migration.sql.trim().split(/\n(?=select \$schema\$\.lock_for_migration\(\);)/);
  // Pass a function, because `replaceAll` would interpret patterns such as `$&` in the schema name.
  return [...parts.map((part) => part.replaceAll('$schema$', () => quoted)), recordSql(schema, migration)];
}

/**
 * Returns the checks of these migrations. A check is the part between the lines `-- <check>` and `-- </check>`, which fails if the
 * database must not be migrated yet. A migration runs its check under its locks. An upgrade also runs all checks before its first
 * migration, so that a refusal comes at once and leaves the database unchanged.
 */
export function checksSql(schema: string, migrations: readonly Migration[]): string[] {
  return migrations.flatMap(
    ({ sql }) =>
      /^-- <check>$[^]*^-- <\/check>$/m.exec(sql)?.[0].replaceAll('$schema$', () => quoteSchema(schema)) ??
      [],
  );
}

/** Returns the SQL that records a migration as applied. */
export function recordSql(schema: string, migration: Migration): string {
  return (
    `insert into ${quoteSchema(schema)}.migration (version, name, oldest_node) ` +
    `values (${String(migration.version)}, ${quoteLiteral(migration.name)}, ${String(migration.oldestNode)});`
  );
}

/**
 * Returns a SQL script that migrates the PostgreSQL schema to this version of Ratchet, in one transaction. Use it if
 * you want to run the migrations yourself.
 *
 * @param schema - The name of the database schema. Defaults to `ratchet`.
 * @param fromVersion - The number of the last migration that the schema already has. Defaults to 0, for a new schema.
 * @throws `SCHEMA_NAME` if `schema` is not a valid schema name.
 * @example
 * ```ts
 * await writeFile('ratchet.sql', migrationSql('ratchet'));
 * ```
 */
export function migrationSql(schema = 'ratchet', fromVersion = 0): string {
  const missing = MIGRATIONS.filter((migration) => migration.version > fromVersion);
  const head = fromVersion === 0 ? [`create schema if not exists ${quoteSchema(schema)};`] : [];
  return [
    'begin;',
    ...head,
    `${migrationTableSql(schema)};`,
    ...(fromVersion === 0 ? [dropLeftoversSql(schema)] : checksSql(schema, missing)),
    ...missing.map((migration) => stepSql(schema, migration)),
    'commit;',
    '',
  ].join('\n');
}

/**
 * Maps one thing that each migration creates to the number of that migration. These landmarks reveal the schema's
 * version even if the table `migration` was emptied. A landmark is a column of a table or index, or a function if the
 * migration creates no column. From migration 20 on, each migration creates a function for this purpose.
 */
export const LANDMARKS: Readonly<Record<string, number>> = {
  'job.claim_seq': 1,
  'job.pause_requested': 2,
  'bucket.drainer_epoch': 3,
  'job_history_key.business_key': 4,
  'schedule.untold': 5,
  'lane.disabled': 6,
  'dead_letter.idempotency_key': 7,
  'occurrence.held_by': 8,
  'tally.max_wait_ms': 9,
  'limit_start.last_no': 10,
  'step_wait.branch': 11,
  'step_commit.claim_seq': 12,
  'line.resumed_after': 13,
  'kept_permit.until': 14,
  'generation.lost_commits_at': 15,
  'insert_job()': 16,
  '_enqueue_job()': 17,
  'feature.activated_at': 18,
  'data_key.wrapped': 19,
  ...Object.fromEntries(MIGRATIONS.slice(19).map(({ version }) => [`has_migration_${version}()`, version])),
};

/**
 * The sequences and functions that remain when the tables are dropped, and that the early migrations cannot create again.
 * A new function needs no entry, because later migrations write each function with `create or replace`.
 */
const SEQUENCES = ['node_epoch', 'schedule_revision'];
const FUNCTIONS = [
  'ensure_partitions(integer, date)',
  'uuid_at(timestamptz)',
  'agree_on_disabled()',
  'unstorable_points(integer[])',
  'note_departure()',
  'note_line_change()',
  'rate_room(text, integer, float8, timestamptz)',
  'look_at_lines(uuid[], tid[], timestamptz[], text[], timestamptz)',
  'lock_admissions()',
  'open_breakers(jsonb, text[], text[])',
  'report_to_breakers(float8, jsonb)',
  'next_admission_in(float8, uuid, text, smallint[], text[], integer[], integer)',
  'forget_waits()',
  'note_redrive()',
  'forget_step_commit()',
  'fence_step_commit()',
  'require_generation(bigint)',
  'enter_generation(bigint)',
  'has_features(text[], text[])',
  'key_numbers(text)',
  'merge_job(jsonb, float8)',
  'check_node_features()',
  'check_node_decrypts()',
  'check_retention_lease()',
  'reserve_failure_job()',
  'keep_due_time_in_range()',
  'skip_waiting_out_of_range()',
  'drop_occurrence_after_end()',
  'complete_occurrence_job()',
  'note_debounced_end()',
  'place_jobs(uuid[])',
  'has_migration_20()',
];

/**
 * Works out a schema's version from the `LANDMARKS` that were `found` in it. Returns the highest migration number whose
 * landmark exists, along with those of all earlier migrations. Returns 0 if even the first landmark is missing.
 */
export function versionShownBy(found: readonly string[]): number {
  let shown = 0;
  for (const [landmark, version] of Object.entries(LANDMARKS)) {
    if (!found.includes(landmark)) break;
    shown = version;
  }
  return shown;
}

/**
 * Returns SQL that drops Ratchet's leftover sequences and functions if the tables were dropped, so that the first
 * migration can run again. If only one such object exists, it probably belongs to the app, and nothing is dropped.
 */
export function dropLeftoversSql(schema: string): string {
  const inSchema = (name: string): string => `${quoteSchema(schema)}.${name}`;
  const lookUp = (kind: string, name: string): string => `to_reg${kind}(${quoteLiteral(inSchema(name))})`;
  const remains = [
    ...SEQUENCES.map((name) => lookUp('class', name)),
    ...FUNCTIONS.map((name) => lookUp('procedure', name)),
  ];
  // The block is a quoted literal, because a schema name could contain the end marker of a dollar-quoted string.
  return `do ${quoteLiteral(`begin
  if ${lookUp('class', 'job')} is null and num_nonnulls(${remains.join(', ')}) > 1 then
    drop sequence if exists ${SEQUENCES.map(inSchema).join(', ')};
    drop function if exists ${FUNCTIONS.map(inSchema).join(', ')};
    delete from ${inSchema('migration')};
  end if;
end`)};`;
}
