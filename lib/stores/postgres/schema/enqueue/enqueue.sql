-- Enqueues a job from SQL, and returns its id. See "Enqueueing from SQL" in docs/postgresql.md.
--
-- The function is for triggers and for programs in other languages. It must do what enqueueNamed does in a process
-- without the job's definition, and test/postgres/every-version/sql-enqueue.spec.ts compares the two.
--
-- PostgreSQL has no implicit cast from json to jsonb, so each type needs an overload. An untyped literal or parameter
-- would fit both, so a third overload takes text, which PostgreSQL prefers. The name gets the default collation,
-- because a function passes the collation of its arguments on to its variables. A case-insensitive collation of the
-- caller's column would make the pattern matches fail.
--
-- The other functions of this folder are the SQL form of rules in jobs/ and support/input/. A function that reads a
-- value takes the job's name and the value's path, which are only used in error messages. Such a function is strict, so
-- it returns null for an absent value. A backslash appears only in an E'…' string, because PostgreSQL parses a
-- function's body with the caller's standard_conforming_strings.
create or replace function "ratchet".enqueue(name text, payload jsonb default null, options anycompatible default null::jsonb) returns uuid
language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  job_name constant text collate "default" := name;
  options_text constant text collate "default" := options::text;
begin
  return _enqueue_job(job_name, payload,
    case when options is not null then _enqueue_parse(job_name, 'options', options_text, 'INVALID_ENQUEUE_OPTION') end, options_text, null);
end
$ratchet$;

create or replace function "ratchet".enqueue(name text, payload json, options anycompatible default null::jsonb) returns uuid
language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  job_name constant text collate "default" := name;
  options_text constant text collate "default" := options::text;
begin
  return _enqueue_job(job_name, _enqueue_parse(job_name, 'payload', payload::text collate "default", 'PAYLOAD_NOT_JSON'),
    case when options is not null then _enqueue_parse(job_name, 'options', options_text, 'INVALID_ENQUEUE_OPTION') end,
    options_text, payload::text collate "default");
end
$ratchet$;

create or replace function "ratchet".enqueue(name text, payload text, options anycompatible default null::jsonb) returns uuid
language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  job_name constant text collate "default" := name;
  options_text constant text collate "default" := options::text;
begin
  return _enqueue_job(job_name, _enqueue_parse(job_name, 'payload', payload::text collate "default", 'PAYLOAD_NOT_JSON'),
    case when options is not null then _enqueue_parse(job_name, 'options', options_text, 'INVALID_ENQUEUE_OPTION') end,
    options_text, payload::text collate "default");
end
$ratchet$;
