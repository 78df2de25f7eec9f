/** `npm run docs:schema` runs this file too. The first test of each group then writes its file instead of comparing it. */
import { afterEach, describe, expect, it } from '@jest/globals';
import type pg from 'pg';
import { COLLECTIONS } from '../../lib/stores/mongodb/collections.js';
import { migrationSql } from '../../lib/stores/postgres/migrations/migration-sql.js';
import { createTestDatabase, type TestDatabase } from '../support/database.js';
import { NODE_VALIDATION } from '../../lib/stores/mongodb/old-nodes.js';
import { renderMongoSchema } from '../support/schema/mongodb-schema.js';
import { renderPostgresSchema, SOURCES } from '../support/schema/postgres-schema.js';
import { checkSchemaFile, readSchemaFile } from '../support/schema/schema-file.js';

describe('docs/schema.sql', () => {
  const databases: TestDatabase[] = [];
  afterEach(() => Promise.all(databases.splice(0).map((database) => database.drop())));

  async function databaseAfter(sql: string): Promise<pg.Client> {
    databases.push(await createTestDatabase());
    const client = await databases.at(-1)!.connect();
    await client.query(`set search_path = ''; set jit = off`);
    await client.query(sql);
    return client;
  }

  it('is up to date', async () => {
    // Versions of PostgreSQL can print a view differently. The next test compares the views on one server.
    const withoutQueries = (sql: string) => sql.replaceAll(/(?<=^create or replace view \S+ as)[^;]+/gm, '');
    const sql = await renderPostgresSchema(await databaseAfter(migrationSql()));
    checkSchemaFile('docs/schema.sql', sql, withoutQueries);
  });

  it.each(['ratchet', 'other'])(
    'creates what the migrations create, as the schema "%s" (if not, run "npm run docs:schema", or extend postgres-schema.ts)',
    async (schema) => {
      const migrated = await databaseAfter(migrationSql(schema));
      const copy = await databaseAfter(
        readSchemaFile('docs/schema.sql').replaceAll('"ratchet"', `"${schema}"`),
      );
      expect(await renderPostgresSchema(copy, schema)).toBe(await renderPostgresSchema(migrated, schema));
      expect(await listContents(copy)).toEqual(await listContents(migrated));
    },
  );

  it('shows what the source files of the functions, views and types create', async () => {
    const client = await databaseAfter(migrationSql());
    const migrated = await renderPostgresSchema(client);
    const [types, others] = [true, false].map((isType) =>
      [...SOURCES].filter(([, sql]) => /^create type /m.test(sql) === isType),
    );
    await client.query(
      [
        'set check_function_bodies = off;',
        ...types!.map(([name, sql]) => `drop type ratchet.${name} cascade; ${sql}`),
        ...others!.map(([, sql]) => sql),
      ].join('\n'),
    );
    expect(await renderPostgresSchema(client)).toBe(migrated);
    expect(await listContents(client)).toEqual(await listContents(await databaseAfter(migrationSql())));
  });

  it.each([
    [
      'create table ratchet.extra ()',
      '"extra" has no comment. Say in test/support/schema/postgres-comments.ts',
    ],
    [
      'create function ratchet.extra() returns integer return 1',
      '"extra()" has no file in lib/stores/postgres/schema/.',
    ],
    ['drop table ratchet.tally', '"tally" has a comment, but does not exist. Remove the comment from'],
    ['alter table ratchet.job drop column woken', '"job.woken" has a comment, but does not exist.'],
  ])('is not generated after "%s" until the comments agree', async (change, message) => {
    const client = await databaseAfter(`${migrationSql()}${change}`);
    await expect(renderPostgresSchema(client)).rejects.toThrow(message);
  });
});

describe('docs/mongodb-schema.md', () => {
  it('is up to date', () => {
    const node = { ...COLLECTIONS.node, options: NODE_VALIDATION };
    checkSchemaFile('docs/mongodb-schema.md', renderMongoSchema({ ...COLLECTIONS, node }));
  });

  it.each([
    [{ extra: {} }, '"extra" has no comment. Say in test/support/schema/mongodb-comments.ts'],
    [{ lane: { indexes: [{ name: 'extra', key: { extra: 1 } }] } }, '"lane.extra" has no comment.'],
    [{ tally: {} }, '"tally.expiresAt" has a comment, but does not exist.'],
  ])('is not generated with %j until the comments agree', (change, message) => {
    expect(() => renderMongoSchema({ ...COLLECTIONS, ...change })).toThrow(message);
  });
});

/**
 * Lists every object that was created in a database, with its rows in the catalogs, and the number of rows of each table. This
 * function knows no kind of object, so it also finds what the generator does not write, such as a type, a policy or a grant.
 */
async function listContents(client: pg.Client): Promise<string[]> {
  // Oids, expression trees that contain oids, and statistics differ between equal databases. A dropped column shifts the numbers of columns.
  // A table keeps `relhastriggers` after its last trigger was dropped, until the next vacuum. `pg_trigger` lists the triggers themselves.
  // `pg_identify_object` rejects the rows of `pg_enum`, but `pg_type` shows an enum too.
  const { rows: queries } = await client.query<{ text: string }>(`
    select format('select concat_ws('' '', %L, (pg_identify_object(%s, %I, 0)).identity, to_jsonb(t) - %L::text[]) as text from %s t where %3$I >= 16384',
             c.relname, case k.attname when 'oid' then c.oid else 'pg_class'::regclass::oid end, k.attname,
             array(select attname from pg_attribute where attrelid = c.oid and (
               atttypid = any ('{oid,oid[],oidvector,xid,pg_node_tree,int2vector,int2[]}'::regtype[]) or
               attname ~ '^(relpages|reltuples|relall.*|relhastriggers|relnatts|atthasmissing|attmissingval|attnum|adnum|indcheckxmin)$')),
             c.oid::regclass) as text
      from pg_class c join pg_attribute k on k.attrelid = c.oid and k.attname in ('oid', 'attrelid', 'indexrelid', 'seqrelid')
     where c.relnamespace = 'pg_catalog'::regnamespace and c.relkind = 'r' and not c.relisshared and c.relname <> 'pg_enum'
     union all
    select format('select %L || count(*) as text from %s', relname || ' has rows: ', oid::regclass)
      from pg_class where oid >= 16384 and relkind = 'r'
     union all
    select 'select description as text from pg_description where objoid >= 16384'`);
  const { rows } = await client.query<{ text: string }>(queries.map(({ text }) => text).join(' union all '));
  // The two databases may have been created on different days. PostgreSQL 15.20 gives each column the option `pg_attver`, whose
  // value differs between equal databases.
  const lines = rows.map(({ text }) => text.replaceAll(/_\d{8}/g, '_day').replace(/(?<=pg_attver=)\d+/, ''));
  return [...new Set(lines)].filter((line) => !/pg_toast|pg\.dropped/.test(line)).sort();
}
