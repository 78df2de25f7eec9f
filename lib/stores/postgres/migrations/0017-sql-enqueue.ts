/**
 * Migration 17 adds the SQL function `enqueue`, for triggers and for programs in other languages. The function must do
 * what `enqueueNamed` does in a process without the job's definition, and test/postgres/every-version/sql-enqueue.spec.ts compares
 * the two. The migration changes no table. Its SQL must not change once it is released, so it imports no shared
 * constants.
 */
import { ARGUMENT_FUNCTIONS, field, IN_SCHEMA } from './0017-enqueue-arguments.js';
import type { Migration } from './migration.js';

const RUNNING = 1;
const INLINE_PAYLOAD_BYTES = 1_000;
const DEFAULT_PAYLOAD_BYTES = 1_000_000;
const METADATA_BYTES = 16_000;
const MAX_RETRIES = 1_000_000;
const KEY_LENGTH = 200;
const DEFAULT_EXPIRY_MS = 86_400_000;
const PRIORITIES = `'{lowest,low,normal,high,critical}'::text[]`;

/**
 * The number of attempts to take a business key. Another attempt is needed only when other transactions take and free
 * the key between two statements. The number is high, because the error would also fail the write that fired a trigger.
 */
const KEY_TRIES = 100;

const OPTIONS =
  'delay,runAt,lane,priority,version,idempotencyKey,businessKey,onConflict,tags,metadata,limitKey,maxRetries,backoff,retry,timeout';

/** The SQL that a later migration adds to `_enqueue_job`. The job that is being built is the variable `new_job`. */
export interface EnqueueAdditions {
  /** The names of further options. */
  readonly options: readonly string[];
  /** Further columns of `new_job` to insert. */
  readonly columns: readonly string[];
  readonly variables: string;
  /** Runs after the other options were read, and only if the call has options. */
  readonly readOptions: string;
  readonly beforeInsert: string;
  readonly beforeWake: string;
}

const NO_ADDITIONS: EnqueueAdditions = {
  options: [],
  columns: [],
  variables: '',
  readOptions: '',
  beforeInsert: '',
  beforeWake: '',
};

const option = (key: string): string => field('options', key);
/** Returns the first three arguments of a function that reads an option. */
export const named = (key: string): string => `job_name, '${key}', ${option(key)}`;

/** Matches a number that JavaScript prints without an exponent. Other numbers would give another limit key there. */
const PLAIN_NUMBER = 'strict $ ? (@ == 0 || (@.abs() >= 0.000001 && @.abs() < 1e21))';

const readOptions = (added: readonly string[]): string => `
    if ${option('transaction')} is not null or ${option('durability')} <> '"saved"' then
      perform _enqueue_fail(job_name, format('%s cannot be used in SQL, where a job is always saved in the current transaction. Leave it out.',
                                             case when ${option('transaction')} is null then 'durability' else 'transaction' end));
    end if;
    if jsonb_typeof(options) = 'object' then options := options - '{transaction,durability}'::text[]; end if;
    options := _enqueue_object(job_name, 'options', options, '{${[OPTIONS, ...added].join()}}');

    new_job.version := _enqueue_number(${named('version')}, 1, 2147483647);
    new_job.lane := _enqueue_text(${named('lane')}, 100);
    new_job.priority := array_position(${PRIORITIES}, _enqueue_choice(${named('priority')}, ${PRIORITIES})) - 1;
    new_job.tags := _enqueue_tags(job_name, ${option('tags')});
    new_job.timeout_ms := _enqueue_duration(${named('timeout')}, 1);
    new_job.limit_key := _enqueue_text(job_name, 'limitKey', case when (options -> 'limitKey') @? '${PLAIN_NUMBER}'
      then to_jsonb(trim_scale((options -> 'limitKey')::numeric)::text) else ${option('limitKey')} end, ${KEY_LENGTH});

    delay_ms := _enqueue_duration(${named('delay')});
    new_job.scheduled_at := _enqueue_time(${named('runAt')});
    if delay_ms is not null and new_job.scheduled_at is not null then
      perform _enqueue_fail(job_name, 'runAt cannot be combined with delay. Pass only one of them.');
    end if;`;

const READ_RETRIES = `
    new_job.max_retries := _enqueue_number(${named('maxRetries')}, 0, ${MAX_RETRIES});
    new_job.backoff := _enqueue_backoff(${named('backoff')});
    given := ${option('retry')};
    if given is not null then
      if given = 'false' then
        given := '{"attempts": 1}';
      elsif jsonb_typeof(given) = 'number' then
        given := jsonb_build_object('attempts', _enqueue_number(job_name, 'retry', given, 1, ${MAX_RETRIES + 1}));
      end if;
      given := _enqueue_object(job_name, 'retry', given, '{attempts,backoff}',
                               'a number of attempts, false, or an object with the keys attempts and backoff');
      if ${field('given', 'attempts')} is not null and new_job.max_retries is not null then
        perform _enqueue_fail(job_name, 'retry cannot be combined with maxRetries. Pass only one of them.');
      elsif ${field('given', 'backoff')} is not null and new_job.backoff is not null then
        perform _enqueue_fail(job_name, 'retry cannot be combined with backoff. Pass only one of them.');
      end if;
      new_job.max_retries := coalesce(new_job.max_retries,
        _enqueue_number(job_name, 'retry.attempts', ${field('given', 'attempts')}, 1, ${MAX_RETRIES + 1}) - 1);
      new_job.backoff := coalesce(new_job.backoff, _enqueue_backoff(job_name, 'retry.backoff', ${field('given', 'backoff')}));
    end if;`;

const READ_KEYS = `
    new_job.business_key := _enqueue_text(${named('businessKey')}, ${KEY_LENGTH});
    on_conflict := _enqueue_choice(${named('onConflict')}, '{reject,return,replace}');
    if on_conflict is not null and new_job.business_key is null then
      perform _enqueue_fail(job_name, 'onConflict needs a businessKey.');
    end if;
    given := ${option('idempotencyKey')};
    if jsonb_typeof(given) = 'object' then
      given := _enqueue_object(job_name, 'idempotencyKey', given, '{key,expiresIn}');
      new_job.idempotency_key := _enqueue_text(job_name, 'idempotencyKey.key', coalesce(given -> 'key', 'null'), ${KEY_LENGTH});
      expiry_ms := _enqueue_duration(job_name, 'idempotencyKey.expiresIn', ${field('given', 'expiresIn')}, 1);
    else
      new_job.idempotency_key := _enqueue_text(job_name, 'idempotencyKey', given, ${KEY_LENGTH});
    end if;`;

const SCHEDULE_KEYS = `'{ratchet:schedule,ratchet:scheduledFor,ratchet:previous,ratchet:missed}'::text[]`;

const READ_METADATA = `
    new_job.metadata := ${option('metadata')};
    if _enqueue_measure(job_name, 'metadata', new_job.metadata, ${METADATA_BYTES}, 'INVALID_ENQUEUE_OPTION') > ${METADATA_BYTES} then
      perform _enqueue_reject(job_name, 'metadata', new_job.metadata, 'JSON of at most ${METADATA_BYTES} bytes');
    end if;
    if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata ?| ${SCHEDULE_KEYS} then
      perform _enqueue_fail(job_name, format(
        'metadata cannot have the key "%s", which is reserved for the jobs of recurring schedules. Remove the key.',
        (select min(k) from unnest(${SCHEDULE_KEYS}) k where new_job.metadata ? k)));
    end if;
    if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata ? 'ratchet:extras' then
      perform _enqueue_fail(job_name, 'metadata cannot have the key "ratchet:extras", which Ratchet reserves. Choose another key.');
    end if;`;

const READ_SETTINGS = `
  setting := nullif(current_setting('ratchet.payload_bytes', true), '');
  if setting is not null then
    max_bytes := _enqueue_number(job_name, 'The setting ratchet.payload_bytes',
      case when setting ~ '^[0-9]+$' then to_jsonb(setting::numeric) else to_jsonb(setting) end, 100, 100000000);
  end if;
  setting := lower(nullif(current_setting('ratchet.notify', true), ''));
  if setting is not null then
    notifies := _enqueue_choice(job_name, 'The setting ratchet.notify', to_jsonb(setting), '{on,off,true,false,1,0}') in ('on', 'true', '1');
  end if;`;

const READ_PAYLOAD = `
  payload_bytes := _enqueue_measure(job_name, 'payload', job_payload, max_bytes, 'PAYLOAD_NOT_JSON');
  if payload_bytes > max_bytes then
    perform _enqueue_fail(job_name, format(
      'The payload has %s bytes, but at most %s are allowed. Store the data elsewhere and pass its id, or raise the setting ratchet.payload_bytes.',
      payload_bytes, max_bytes), 'PAYLOAD_TOO_LARGE', 'program_limit_exceeded');
  end if;
  if payload_bytes <= ${INLINE_PAYLOAD_BYTES} then new_job.payload := nullif(job_payload, 'null'); end if;`;

const FILL_DEFAULTS = `
  new_job.version := coalesce(new_job.version, 1);
  new_job.lane := coalesce(new_job.lane, 'default');
  new_job.priority := coalesce(new_job.priority, 2);
  new_job.created_at := clock_timestamp();
  new_job.scheduled_at := coalesce(new_job.scheduled_at, new_job.created_at + coalesce(delay_ms, 0) * interval '1 millisecond');
  -- The id is a UUIDv7. The 12 bits after the version hold the fraction of the millisecond, so that ids ascend.
  micros := extract(epoch from new_job.created_at) * 1000000;
  new_job.id := (lpad(to_hex(micros / 1000), 12, '0') || '7' || lpad(to_hex(micros % 1000 * 4096 / 1000), 3, '0')
                 || right(gen_random_uuid()::text, 17))::uuid;`;

const TAKE_IDEMPOTENCY_KEY = `
  if new_job.idempotency_key is not null then
    insert into idempotency_key as k (key, job_id, expires_at)
    values (new_job.idempotency_key, new_job.id, new_job.created_at + coalesce(expiry_ms, ${DEFAULT_EXPIRY_MS}) * interval '1 millisecond')
        on conflict (key) do update set job_id = excluded.job_id, expires_at = excluded.expires_at
     where k.expires_at <= clock_timestamp();
    if not found then
      -- The insert has locked the key's row, so the row still exists.
      select k.job_id into strict existing_id from idempotency_key k where k.key = new_job.idempotency_key;
      return existing_id;
    end if;
  end if;`;

const CHECK_PRIORITY = `
  is_disabled := exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled));
  -- A duplicate adds nothing to the lane, so only its business key decides what happens.
  if is_disabled and new_job.business_key is not null and on_conflict is distinct from 'replace' then
    is_disabled := not exists (select from job j where j.business_key = new_job.business_key);
  end if;
  if is_disabled then
    perform _enqueue_fail(job_name, format(
      'Priority "%s" of lane %s is turned off on every node that serves the lane, so the job would never run. '
      || 'Use another priority or lane, or give this priority at least 1 bucket in the "buckets" option of the lane.',
      (${PRIORITIES})[new_job.priority + 1], to_json(new_job.lane)), 'PRIORITY_DISABLED', 'object_not_in_prerequisite_state');
  end if;`;

/** The columns that the history keeps for a replaced job. */
const KEPT = `id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, business_key, tags, metadata,
             parent_id, claim_seq, executions, failures, crashes, progress`;

const GIVEN = `id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, backoff, timeout_ms,
             business_key, idempotency_key, tags, metadata, limit_key`;

function insertWith(added: readonly string[]): string {
  const columns = [GIVEN, ...added].join(', ');
  return `insert into job (${columns})
      values (${columns.replaceAll(/\w+/g, 'new_job.$&')})`;
}

const withBusinessKey = (insert: string): string => `
    for attempt in 1 .. ${KEY_TRIES} loop
      if on_conflict = 'replace' then
        with replaced as (
          delete from job j where j.business_key = new_job.business_key and j.status <> ${RUNNING} and j.undo is null returning j.*
        )
        insert into job_history (${KEPT}, outcome, ended_at, error)
        select ${KEPT}, 'canceled', new_job.created_at, 'superseded by ' || new_job.id from replaced;
      end if;
      ${insert}
          on conflict (business_key) where business_key is not null do nothing;
      exit when found;
      select j.id, j.status = ${RUNNING} or j.undo is not null into existing_id, is_running
        from job j where j.business_key = new_job.business_key;
      if found and on_conflict = 'return' then
        if new_job.idempotency_key is not null then
          update idempotency_key k set job_id = existing_id where k.key = new_job.idempotency_key;
        end if;
        return existing_id;
      elsif found and (is_running or on_conflict is distinct from 'replace') then
        perform _enqueue_fail(job_name, format('businessKey %s is held by job %s. %s', to_json(new_job.business_key), existing_id,
          case when on_conflict = 'replace' then 'That job is running or has steps to undo, so it cannot be replaced.'
               else 'To get the id of that job instead, set onConflict to "return". To cancel that job, set it to "replace".' end),
          'BUSINESS_KEY_HELD', 'unique_violation');
      elsif attempt = ${KEY_TRIES} then
        perform _enqueue_fail(job_name, format('Other jobs kept taking and freeing the businessKey %s. Run the transaction again.',
          to_json(new_job.business_key)), 'ENQUEUE_CONFLICT', 'serialization_failure');
      end if;
    end loop;`;

/**
 * The message has the format of cluster/coordinators/coordinator-message.ts, and the channel is that of `channelOf`.
 *
 * The message has no part that is specific to the job, so PostgreSQL merges the messages of a transaction. For that
 * reason, the ticket of a job that is due comes from the transaction's id. The message has no due time, because the
 * time of the commit is unknown here: the woken nodes get the next due time from their claims. For the same reason, the
 * message always says that the job may be `behind` the position that claims have reached.
 */
const WAKE = `
create or replace function $schema$._enqueue_wake(lane text, priority smallint, is_due boolean) returns void language plpgsql ${IN_SCHEMA} as $ratchet$
declare
  channel text := 'ratchet:' || current_schema();
  bytes constant bytea := convert_to(channel, 'UTF8');
  kept integer := 54;
begin
  if length(bytes) > 63 then
    -- The name is cut at the start of a character.
    while get_byte(bytes, kept) between 128 and 191 loop kept := kept - 1; end loop;
    channel := convert_from(substr(bytes, 1, kept), 'UTF8') || '#'
            || left(encode(sha256(convert_to(current_schema(), 'UTF8')), 'hex'), 8);
  end if;
  perform pg_notify(channel, format(
    '{"v":1,"from":"sql","messages":[{"kind":"wakeup","lane":%s,"priority":%s,"source":"sql enqueue","behind":true%s}]}',
    to_json(lane), priority, case when is_due then ',"ticket":' || (pg_current_xact_id()::text::bigint & 2147483647)::text end));
end
$ratchet$;
`;

/**
 * Returns the SQL that defines `_enqueue_job`.
 *
 * No write is inside a block that catches errors, because each call would then use up a subtransaction id. Sequential
 * scans are off, because a plan that was cached for an empty table would make many calls in one statement quadratic.
 */
export const enqueueJob = (added: EnqueueAdditions): string => `
create or replace function $schema$._enqueue_job(job_name text, job_payload jsonb, options jsonb) returns uuid
language plpgsql ${IN_SCHEMA} set enable_seqscan = off as $ratchet$
declare
  new_job job%rowtype;
  given jsonb;
  setting text collate "C";
  delay_ms bigint;
  expiry_ms bigint;
  on_conflict text;
  max_bytes integer := ${DEFAULT_PAYLOAD_BYTES};
  payload_bytes integer;
  notifies boolean := true;
  micros bigint;
  existing_id uuid;
  is_disabled boolean;
  is_running boolean;${added.variables}
begin
  new_job.name := _enqueue_text('', 'name', coalesce(to_jsonb(job_name), 'null'), 200);
  if job_name like '%#failed' or job_name like '%#recurring' then
    perform _enqueue_fail(job_name, format('name cannot end in "#%s", because Ratchet reserves that suffix.', split_part(job_name, '#', -1)));
  end if;
  if options not in ('null', '{}') then${readOptions(added.options)}
${READ_RETRIES}
${READ_KEYS}
${READ_METADATA}${added.readOptions}
  end if;
${READ_SETTINGS}
${READ_PAYLOAD}
${FILL_DEFAULTS}
${TAKE_IDEMPOTENCY_KEY}
${CHECK_PRIORITY}${added.beforeInsert}

  if new_job.business_key is null then
    ${insertWith(added.columns)};
  else${withBusinessKey(insertWith(added.columns))}
  end if;
  if payload_bytes > ${INLINE_PAYLOAD_BYTES} then
    insert into job_payload (job_id, payload) values (new_job.id, job_payload);
  end if;${added.beforeWake}
  if notifies then perform _enqueue_wake(new_job.lane, new_job.priority, new_job.scheduled_at <= clock_timestamp()); end if;
  return new_job.id;
end
$ratchet$;
`;

/**
 * Returns one overload of the public function. PostgreSQL has no implicit cast from `json` to `jsonb`, so each type
 * needs an overload. An untyped literal or parameter would fit both, so a third overload takes `text`, which PostgreSQL
 * prefers.
 *
 * The name gets the default collation, because a function passes the collation of its arguments on to its variables. A
 * case-insensitive collation of the caller's column would make the pattern matches fail.
 */
const overload = (parameter: string, payload: string): string => `
create or replace function $schema$.enqueue(name text, payload ${parameter}, options anycompatible default null::jsonb) returns uuid
language plpgsql ${IN_SCHEMA} as $ratchet$
declare
  job_name constant text collate "default" := name;
begin
  return _enqueue_job(job_name, ${payload},
    case when options is not null then _enqueue_parse(job_name, 'options', options::text collate "default", 'INVALID_ENQUEUE_OPTION') end);
end
$ratchet$;
`;

const PARSED_PAYLOAD = `_enqueue_parse(job_name, 'payload', payload::text collate "default", 'PAYLOAD_NOT_JSON')`;

export const sqlEnqueue: Migration = {
  version: 17,
  name: 'sql enqueue',
  oldestNode: 3,
  sql: [
    ARGUMENT_FUNCTIONS,
    WAKE,
    enqueueJob(NO_ADDITIONS),
    overload('jsonb default null', 'payload'),
    overload('json', PARSED_PAYLOAD),
    overload('text', PARSED_PAYLOAD),
  ].join(''),
};
