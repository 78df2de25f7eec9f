-- Makes a call without a tenant and a tenant's call wait for each other if they use the same job name and key. Two tenants
-- do not wait for each other, and neither do two calls without a tenant. The lock lasts until the end of the transaction.
-- The arrays have one element for each job. A key that is not in a tenant's scope counts as that of a call without a tenant.
--
-- No row lock or advisory lock has these rules, and the server's lock table is too small for the keys of a large call. So the
-- lock is a row of key_lock, whose boxes must not overlap. Each key has a square of its own. A tenant draws a vertical line
-- through that square, and a call without a tenant draws a horizontal line. The transaction's id gives the line's position.
-- A line crosses all lines of the other kind, and none of its own kind. Other transactions wait for a new row even if it is
-- deleted at once.
--
-- A stricter transaction cannot see what was committed after its snapshot. So each call also leaves a point, in one of two further
-- squares. An insert over a point that the transaction cannot see is a serialization failure. Retention deletes the points.
-- The function runs as its owner, for a role that may only enqueue.
create or replace function "ratchet".lock_key_scopes(names text[], keys text[], business_keys text[])
returns void language plpgsql security definer set search_path to "ratchet", pg_temp set enable_seqscan to 'off' set plan_cache_mode to 'force_generic_plan' as $ratchet$
declare
  side constant bigint := 1 << 22;
  own constant bigint := pg_current_xact_id()::text::bigint % side;
  lines box[];
  points box[];
  other_squares box[];
  square box;
  drawn tid[];
begin
  -- All calls lock in the same order. The coordinates stay below 2^52, and so are exact.
  select array_agg(case when is_tenant then box(point(x + own, y), point(x + own, y + side - 1)) else box(point(x, y + own), point(x + side - 1, y + own)) end order by hash),
         array_agg(box(point(x + side * (1 + is_tenant::integer) + own, y))),
         array_agg(box(point(x + side * (2 - is_tenant::integer), y), point(x + side * (3 - is_tenant::integer) - 1, y)))
    into lines, points, other_squares
    from (select distinct hashtextextended(concat_ws(E'\x1f', k.kind, j.name, regexp_replace(k.key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '')), 0) as hash,
                 starts_with(k.key, E'\x1ftenant\x1f') as is_tenant
            from unnest(names, keys, business_keys) j (name, key, business_key), lateral (values (1, j.key), (2, j.business_key)) k (kind, key)
           where k.key is not null) h,
         lateral (select (hash & 268435455) * side * 4, (hash >> 28 & 268435455) * side) corner (x, y);
  if lines is null then return; end if;
  with inserted as (insert into key_lock (area) select unnest(lines) on conflict do nothing returning ctid)
  select array_agg(ctid) into drawn from inserted;
  delete from key_lock l where l.ctid = any (drawn);
  if current_setting('transaction_isolation') <> 'read committed' then
    begin
      foreach square in array other_squares loop
        -- Usually the square is empty. A search would then only make serializable transactions with other keys fail each other.
        insert into key_lock (area) values (square) on conflict do nothing;
        continue when found;
        -- A point that the transaction can see may hide one that it cannot see.
        delete from key_lock l where l.area && square;
        insert into key_lock (area) values (square) on conflict do nothing;
      end loop;
      raise no_data_found;
    exception when no_data_found then
      -- The error has undone the check's writes, which would otherwise block the other tenants.
    end;
  end if;
  insert into key_lock (area) select unnest(points) on conflict do nothing;
end
$ratchet$;
