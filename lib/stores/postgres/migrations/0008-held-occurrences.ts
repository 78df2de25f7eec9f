import type { Migration } from './migration.js';

/**
 * An occurrence names the job that held its business key. And the nodes of a lane never agree that `normal` is switched off: it is the
 * priority of every job that says none. Older nodes call the same function.
 */
export const heldOccurrences: Migration = {
  version: 8,
  name: 'held-occurrences',
  oldestNode: 3,
  sql: `
alter table $schema$.occurrence add column held_by uuid;

create or replace function $schema$.agree_on_disabled() returns void language plpgsql set search_path = $schema$, pg_temp as $ratchet$
begin
  if not exists (select from node where disabled <> '{}') and not exists (select from lane where disabled <> '{}') then
    return;
  end if;
  lock table lane in share row exclusive mode;
  with serving as (
    select distinct n.id, l.name, coalesce(n.disabled -> l.name, '[]') as off
      from node n cross join lateral unnest(n.lanes) as l (name) where n.state = 'running'
  ),
  agreed as (
    select s.name, array(select p::smallint from unnest(array[0, 1, 3, 4]) p
                          where not exists (select from serving o where o.name = s.name and not o.off @> to_jsonb(p))) as disabled
      from (select distinct name from serving) s
  ),
  wanted as (
    select name, disabled from agreed where disabled <> '{}' or name in (select name from lane)
    union all
    select l.name, '{}' from lane l where l.disabled <> '{}' and l.name not in (select name from agreed)
  )
  insert into lane as l (name, disabled) select name, disabled from wanted order by name
  on conflict (name) do update set disabled = excluded.disabled where l.disabled <> excluded.disabled;
end
$ratchet$;

select $schema$.agree_on_disabled();
`,
};
