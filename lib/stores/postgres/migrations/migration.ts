/** One step of the schema. */
export interface Migration {
  readonly version: number;
  readonly name: string;
  /** The oldest schema version that a node may know and still work with the schema after this step. */
  readonly oldestNode: number;
  /** `$schema$` stands for the quoted schema name. */
  readonly sql: string;
}

/** A part of released migrations: its text must not change. */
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
