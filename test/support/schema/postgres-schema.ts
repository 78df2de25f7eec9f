/**
 * Generates `docs/schema.sql` from the catalog of a migrated database. The text must not depend on the day or on the server, so
 * it leaves out the partitions and every oid. `test/smoke/schema-files.spec.ts` calls this file, and finds what it has left out.
 */
import { readFileSync } from 'node:fs';
import type pg from 'pg';
import { MIGRATIONS } from '../../../lib/stores/postgres/migrations/index.js';
import { sourceFiles } from '../../../tools/write-migration.mjs';
import { SECTIONS } from './postgres-comments.js';
import { checkComments, type Comment, namesOf } from './schema-file.js';

const WIDTH = 120;
const LANDMARK = /^has_migration_\d+$/;
const LANDMARK_COMMENT =
  '-- Nothing calls this function. It shows that the schema has this migration, even if the table "migration" was emptied.\n';
/** The text of each file in lib/stores/postgres/schema/, by the name that the file defines. */
export const SOURCES = new Map(
  [...sourceFiles()].map(([name, path]) => [name, readFileSync(path, 'utf8').replaceAll('\r\n', '\n')]),
);
const QUOTED = /('[^']*'|"[^"]*")/;

const HEADER = `-- The PostgreSQL schema of Ratchet after migration ${MIGRATIONS.length}. "npm run docs:schema" generates this file, so do not edit it.
--
-- This file is for reading, and most of what it shows may change in any release. To create or upgrade a schema, use
-- "npx nestjs-ratchet migrate" or "npx nestjs-ratchet sql", which also take care of the privileges of roles.
--
-- Some stored names are older than the terms of the manual:
--   turn, turns   A permit of a limit, and a list of permits. A permit is the limit's name, a tab, and a key.
--   line          A key queue, which holds the jobs that wait for the same permits.
--
-- The function of a trigger comes before the first trigger that calls it. The other functions follow the views.`;

interface Part {
  readonly name: string;
  readonly sql: string;
}

interface Relation {
  readonly name: string;
  /** `pg_class.relkind`: a table, a partitioned table, a view or a sequence. */
  readonly kind: 'r' | 'p' | 'v' | 'S';
  readonly isUnlogged: boolean;
  readonly hasFullIdentity: boolean;
  readonly options: string[] | null;
  /** The partition key of a table, or the query of a view. */
  readonly definition: string | null;
  readonly columns: Part[];
  readonly constraints: Part[];
  readonly indexes: Part[];
  readonly triggers: (Part & { readonly calls: string })[];
}

interface SqlFunction extends Part {
  readonly body: string;
}

const RELATIONS = `
select c.relname as name, c.relkind as kind, c.relpersistence = 'u' as "isUnlogged", c.relreplident = 'f' as "hasFullIdentity",
       c.reloptions as options, coalesce(pg_get_partkeydef(c.oid), pg_get_viewdef(c.oid, ${WIDTH})) as definition,
       array(select json_build_object('name', a.attname, 'sql', concat_ws(' ', format_type(a.atttypid, a.atttypmod),
                      'collate ' || nullif(a.attcollation, t.typcollation)::regcollation,
                      case when a.attnotnull then 'not null' end, 'default ' || pg_get_expr(d.adbin, d.adrelid, true),
                      case a.attidentity when 'a' then 'generated always as identity' end))
               from pg_attribute a join pg_type t on t.oid = a.atttypid
               left join pg_attrdef d on d.adrelid = a.attrelid and d.adnum = a.attnum
              where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped order by a.attnum) as columns,
       array(select json_build_object('name', conname, 'sql', pg_get_constraintdef(oid, true)) from pg_constraint
              where conrelid = c.oid and contype not in ('n', 't') order by contype <> 'p', conname) as constraints,
       array(select json_build_object('name', i.relname, 'sql', pg_get_indexdef(i.oid, 0, true))
               from pg_index join pg_class i on i.oid = indexrelid
              where indrelid = c.oid and not exists (select from pg_constraint where conindid = i.oid) order by i.relname) as indexes,
       array(select json_build_object('name', tgname, 'sql', pg_get_triggerdef(g.oid, true), 'calls', p.proname)
               from pg_trigger g join pg_proc p on p.oid = tgfoid where tgrelid = c.oid and not tgisinternal order by tgname) as triggers
  from pg_class c
 where c.relnamespace = $1::regnamespace and c.relkind in ('r', 'p', 'v', 'S') and not c.relispartition
   and not exists (select from pg_depend where classid = c.tableoid and objid = c.oid and deptype = 'i' and c.relkind = 'S')`;

const FUNCTION_TEXTS = `
select proname as name, pg_get_functiondef(oid) as sql, prosrc as body from pg_proc where pronamespace = $1::regnamespace
 order by starts_with(proname, '_'), proname, pg_get_function_arguments(oid) collate "C"`;

/** The schema must not be in the client's search path, because the catalog would then leave it out of the names. */
export async function renderPostgresSchema(client: pg.Client, schema = 'ratchet'): Promise<string> {
  const relations = (await client.query<Relation>(RELATIONS, [schema])).rows;
  const functions = (await client.query<SqlFunction>(FUNCTION_TEXTS, [schema])).rows;
  const records = await client.query<{ row: string }>(
    `select format('  (%s, %L, %s)', version, name, oldest_node) as row from ${schema}.migration order by version`,
  );
  requireComments(relations, functions);

  const unwritten = new Map(functions.map((each) => [each, renderFunction(schema, each)]));
  const take = (isWanted: (name: string) => boolean): string[] =>
    [...unwritten].flatMap(([each, text]) => (isWanted(each.name) && unwritten.delete(each) ? text : []));
  const sections = Object.entries(SECTIONS).flatMap(([title, comments]) => [
    heading(title),
    ...Object.entries(comments).flatMap(([name, comment]) => {
      const relation = relations.find((each) => each.name === name)!;
      const triggers = relation.triggers.flatMap(({ sql, calls }) => [
        ...take((each) => each === calls),
        `${tidy(schema, sql).replace(/ (for each|execute function) /g, '\n  $1 ')};`,
      ]);
      return [`${commentOn(comment.about)}${renderRelation(schema, relation, comment)}`, ...triggers];
    }),
  ]);
  return `${[
    HEADER,
    `begin;\nset local check_function_bodies = off;\ncreate schema "${schema}";`,
    ...sections,
    heading('Functions'),
    ...typesInSources(schema),
    ...take(() => true),
    heading('First rows and partitions'),
    `insert into "${schema}".migration (version, name, oldest_node) values\n${records.rows.map(({ row }) => row).join(',\n')};`,
    `select "${schema}".ensure_partitions(14);\nselect "${schema}".enter_generation(0);\ncommit;`,
  ].join('\n\n')}\n`;
}

function requireComments(relations: readonly Relation[], functions: readonly SqlFunction[]): void {
  const withoutFile = functions.find(({ name }) => !SOURCES.has(name) && !LANDMARK.test(name));
  if (withoutFile) {
    throw new Error(
      `"${withoutFile.name}()" has no file in lib/stores/postgres/schema/. Add the file, or drop the function in next.sql.`,
    );
  }
  checkComments(
    'postgres-comments.ts',
    namesOf(SECTIONS),
    relations.map(({ name }) => name),
    relations.flatMap(({ name, columns, indexes }) =>
      [...columns, ...indexes].map((part) => `${name}.${part.name}`),
    ),
  );
}

function renderRelation(schema: string, relation: Relation, { parts = {} }: Comment): string {
  const name = `"${schema}".${relation.name}`;
  const definition = tidy(schema, relation.definition ?? '').trim();
  if (relation.kind === 'S') return `create sequence ${name};`;
  if (relation.kind === 'v') return `create or replace view ${name} as\n ${definition}`;

  const constraints = relation.constraints.map((each) => `constraint ${each.name} ${tidy(schema, each.sql)}`);
  // `create table` would mark such a constraint as valid.
  const unvalidated = constraints.filter((sql) => sql.endsWith(' not valid'));
  const members = [
    ...relation.columns.map(
      (each) => `${commentOn(parts[each.name], '  ')}  ${each.name} ${tidy(schema, each.sql)}`,
    ),
    ...constraints.filter((sql) => !unvalidated.includes(sql)).map((sql) => `  ${sql}`),
  ];
  const partitioning = definition && ` partition by ${definition}`;
  const options = relation.options
    ? ` with (\n  ${relation.options.join(',\n  ').replaceAll('=', ' = ')}\n)`
    : '';
  return [
    `create ${relation.isUnlogged ? 'unlogged ' : ''}table ${name} (\n${members.join(',\n')}\n)${partitioning}${options};`,
    ...unvalidated.map((sql) => `alter table ${name} add ${sql};`),
    ...(relation.hasFullIdentity ? [`alter table ${name} replica identity full;`] : []),
    ...relation.indexes.map(
      (each) =>
        `${commentOn(parts[each.name])}${tidy(schema, each.sql).replace(' on only ', ' on ').replace(' using btree', '')};`,
    ),
  ].join('\n');
}

/** The body stays as the migration has written it. Only the head comes from PostgreSQL's own printer. */
function renderFunction(schema: string, { name, sql, body }: SqlFunction): string {
  const [printed = ''] = sql.split('\nAS $');
  const [signature = '', ...traits] = tidy(schema, printed.trim())
    .replace(/(?<=set search_path to ).*/, (path) =>
      path.replace(`'${schema}'`, `"${schema}"`).replaceAll("'", ''),
    )
    .split('\n');
  const wrapped = signature.replace(/\((.*)\)$/, (_, list: string) => `(\n${wrap(list, '  ', /(?<=,) /)})`);
  const head = `${signature.length > WIDTH ? wrapped : signature}\n${traits.map((trait) => trait.trim()).join(' ')}`;
  // The catalog does not keep the comment above a definition.
  const comment = /^(?:--.*\n)*/.exec(SOURCES.get(name) ?? LANDMARK_COMMENT)![0];
  return `${comment}${head}${body && ` as $ratchet$${body}$ratchet$`};`;
}

/** Returns the composite types as their source files have them, because the catalog does not keep the comments on their fields. */
function typesInSources(schema: string): string[] {
  const types = [...SOURCES.values()].filter((sql) => /^create type /m.test(sql));
  return types.map((sql) => sql.trim().replaceAll('"ratchet"', `"${schema}"`));
}

/** Writes what PostgreSQL has printed in the style of the migrations. The schema gets quotes, so that one search finds every mention. */
function tidy(schema: string, sql: string): string {
  const tidyUnquoted = (text: string): string =>
    text
      .toLowerCase()
      .replaceAll('timestamp with time zone', 'timestamptz')
      .replaceAll('double precision', 'float8')
      .replaceAll(`${schema}.`, `"${schema}".`);
  return sql
    .split(QUOTED)
    .map((piece, index) =>
      index % 2 === 0
        ? tidyUnquoted(piece)
        : piece.includes('\t')
          ? `E${piece.replaceAll('\t', '\\t')}`
          : piece,
    )
    .join('');
}

function heading(title: string): string {
  const rule = `-- ${'='.repeat(WIDTH - 3)}`;
  return `${rule}\n-- ${title}\n${rule}`;
}

function commentOn(text: string | undefined, indent = ''): string {
  return text === undefined ? '' : wrap(text, `${indent}-- `, / /);
}

function wrap(text: string, prefix: string, separator: RegExp): string {
  const lines: string[] = [];
  for (const word of text.split(separator)) {
    const fits = lines.length > 0 && lines.at(-1)!.length + word.length < WIDTH;
    lines.push(fits ? `${lines.pop()!} ${word}` : `${prefix}${word}`);
  }
  return `${lines.join('\n')}\n`;
}
