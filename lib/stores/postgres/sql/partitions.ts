/**
 * The statements that create and list the daily partitions of the tables `job_history` and `execution`. Retention lists
 * the partitions. Partitions are created every hour, and whenever a write finds that its partition is missing.
 */
import type { MakeStatement } from './statements.js';

/**
 * Creates the partitions for the next `$1` days. `$2` is the clock offset. If a test has moved the clock, the days are
 * counted from the moved date.
 */
export const ensurePartitions: MakeStatement = (schema) => ({
  text: `select ${schema}.ensure_partitions($1::int,
           case when $2::float8 <> 0 then ((now() + $2::float8 * interval '1 millisecond') at time zone 'UTC')::date end) as ahead`,
});

/**
 * Lists the daily partitions in the schema `$1`. The list includes tables that were detached but not dropped, because
 * retention was interrupted. Each size includes TOAST data and indexes, and comes from the file sizes, so no rows are
 * read.
 */
export const selectPartitions: MakeStatement = () => ({
  text: `
select c.relname as name, coalesce(p.relname, regexp_replace(c.relname, '_[0-9]{8}$', '')) as parent,
       i.inhrelid is not null as attached, coalesce(i.inhdetachpending, false) as pending,
       pg_has_role(c.relowner, 'usage') as ours, right(c.relname, 8) as day,
       coalesce(pg_total_relation_size(c.oid), 0)::float8 as bytes, coalesce(pg_relation_size(c.oid), 0) = 0 as empty
  from pg_class c
  join pg_namespace n on n.oid = c.relnamespace
  left join pg_inherits i on i.inhrelid = c.oid
  left join pg_class p on p.oid = i.inhparent
 where n.nspname = $1::text and c.relkind = 'r' and c.relname ~ '^(job_history|execution)_[0-9]{8}$'
 order by c.relname`,
});
