/** Declares the shape of a migration, and a SQL helper that the migrations in this folder share. */

/** One versioned change to the database schema. */
export interface Migration {
  readonly version: number;
  readonly name: string;
  /** The minimum schema version that a node must support to keep working after this migration. */
  readonly oldestNode: number;
  /** The SQL to run. The placeholder `$schema$` is replaced with the quoted schema name. */
  readonly sql: string;
}

/**
 * Returns SQL that gives each role the same privileges on the new tables as on the table `job`. Released migrations
 * contain this SQL, so it must never change.
 */
export const carryGrants = (tables: readonly string[]): string =>
  `-- GRANT ON ALL TABLES covers only those that exist: each role gets on the new tables what it has on "job".
create function $schema$.carry_grants(tables text[]) returns void language plpgsql set search_path = $schema$, pg_temp as $ratchet$
declare
  command text;
begin
  for command in
    select format('grant %s on %I to %s', a.privilege_type, t, case a.grantee when 0 then 'public' else a.grantee::regrole::text end)
      from pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a, unnest(tables) t
     where c.oid = 'job'::regclass and a.grantee <> (select relowner from pg_class where oid = t::regclass)
  loop
    execute command;
  end loop;
end
$ratchet$;
select $schema$.carry_grants('{${tables.join(',')}}');
drop function $schema$.carry_grants(text[]);`;
