/**
 * Migrations as SQL text, and how to recognize a schema that somebody has cleaned: test helpers empty every table, that of the
 * migrations too, or drop the tables and leave sequences and functions. The schema may be shared with the app, so no table is
 * ever dropped here.
 */
import { quoteLiteral, quoteSchema } from '../sql.js';
import { MIGRATIONS } from './index.js';
import type { Migration } from './migration.js';

/** The table that remembers which steps a schema has. */
export function migrationTableSql(schema: string): string {
  return (
    `create table if not exists ${quoteSchema(schema)}.migration (version integer primary key, name text not null, ` +
    `oldest_node integer not null, applied_at timestamptz not null default now())`
  );
}

/** One step as SQL, with the row that records it. */
export function stepSql(schema: string, migration: Migration): string {
  const quoted = quoteSchema(schema);
  // A function: the name may contain what `replaceAll` takes for a pattern.
  const body = migration.sql.replaceAll('$schema$', () => quoted).trim();
  return `${body}\n${recordSql(schema, migration)}`;
}

/** The row that records a step. */
export function recordSql(schema: string, migration: Migration): string {
  return (
    `insert into ${quoteSchema(schema)}.migration (version, name, oldest_node) ` +
    `values (${String(migration.version)}, ${quoteLiteral(migration.name)}, ${String(migration.oldestNode)});`
  );
}

/**
 * The migrations as a script for an operator, from a schema at `fromVersion` (0: none) to this version.
 *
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
    ...(fromVersion === 0 ? [dropRemainsSql(schema)] : []),
    ...missing.map((migration) => stepSql(schema, migration)),
    'commit;',
    '',
  ].join('\n');
}

/**
 * For each migration a column, of a table or an index, that it was the first to make. One that makes none is not listed, and must
 * bear being run twice.
 */
export const LANDMARKS: Readonly<Record<string, number>> = {
  'job.claim_seq': 1,
  'job.pause_requested': 2,
  'bucket.drainer_epoch': 3,
  'job_history_key.business_key': 4,
  'schedule.untold': 5,
  'start_mark.seqs': 6,
  'dead_letter.idempotency_key': 7,
  'occurrence.held_by': 8,
  'tally.max_wait_ms': 9,
  'limit_start.last_no': 10,
  'step_wait.branch': 11,
  'step_commit.claim_seq': 12,
  'line.resumed_after': 13,
  'kept_permit.until': 14,
  'generation.lost_commits_at': 15,
};

/** What the migrations make that does not go with the tables. */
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
  'forget_waits()',
  'note_redrive()',
  'forget_step_commit()',
  'fence_step_commit()',
  'require_generation(bigint)',
  'enter_generation(bigint)',
];

/** The last migration up to which all {@link LANDMARKS} are among `columns`; 0 for none. */
export function versionShownBy(columns: readonly string[]): number {
  let shown = 0;
  for (const [column, version] of Object.entries(LANDMARKS)) {
    if (!columns.includes(column)) break;
    shown = version;
  }
  return shown;
}

/** Clears the way for the first migration where the tables were dropped. A single object with a name of ours is taken for the app's. */
export function dropRemainsSql(schema: string): string {
  const inSchema = (name: string): string => `${quoteSchema(schema)}.${name}`;
  const lookUp = (kind: string, name: string): string => `to_reg${kind}(${quoteLiteral(inSchema(name))})`;
  const remains = [
    ...SEQUENCES.map((name) => lookUp('class', name)),
    ...FUNCTIONS.map((name) => lookUp('procedure', name)),
  ];
  // Not in dollar quotes, which the name of the schema could end.
  return `do ${quoteLiteral(`begin
  if ${lookUp('class', 'job')} is null and num_nonnulls(${remains.join(', ')}) > 1 then
    drop sequence if exists ${SEQUENCES.map(inSchema).join(', ')};
    drop function if exists ${FUNCTIONS.map(inSchema).join(', ')};
    delete from ${inSchema('migration')};
  end if;
end`)};`;
}
