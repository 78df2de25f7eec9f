-- Returns those of the Unicode code points that the encoding of the database cannot store.
create or replace function "ratchet".unstorable_points(points integer[]) returns setof integer language plpgsql stable
set search_path = pg_catalog, pg_temp as $ratchet$
declare
  code integer;
begin
  foreach code in array points loop
    begin
      perform unistr(chr(92) || '+' || lpad(to_hex(code), 6, '0'));
    exception when data_exception or syntax_error then
      return next code;
    end;
  end loop;
end
$ratchet$;
