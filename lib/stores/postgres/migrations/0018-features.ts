/**
 * The part of migration 18 for rolling deploys. A feature becomes active once no registered node lacks it
 * (cluster/features.ts), and a trigger then rejects such nodes. The rules are triggers, because they must also apply to
 * the statements of older releases. See "Rolling deploys" in docs/architecture.md.
 */
import { FAILURE_SUFFIX, FEATURE_LIMIT, STATUS } from './frozen.js';
import { carryGrants } from './migration.js';

/** Returns the arguments of the advisory lock. `table` is SQL for the name of the table `feature`. */
export const featureLockKey = (table: string): string =>
  `hashtext('nestjs-ratchet features'), ${table}::regclass::oid::integer`;

/** SQL for the start of every permit that reserves a job. */
export const RESERVED_PREFIX = `E'${FEATURE_LIMIT}\\t'`;

/** Returns SQL for the key queue of a job that has no limit, and is reserved with `permits`. This matches `permitFields`. */
export function reservedQueueOf(job: string, permits: string): string {
  const parts = [
    `${job}.name`,
    `${job}.version::text`,
    `${job}.lane`,
    `${job}.priority::text`,
    `to_json(${permits})::text`,
    `'null'`,
  ];
  const bytes = parts.map((part) => `convert_to(${part}, 'UTF8')`).join(` || decode('00', 'hex') || `);
  return `left(encode(sha256(${bytes}), 'hex'), 32)::uuid`;
}

const CONTEXT_PERMIT = `E'${FEATURE_LIMIT}\\tcontext'`;

const TABLE = `
-- The features that the app uses, and that older nodes would handle wrongly.
create table $schema$.feature (
  name text primary key,
  -- When a process last tried to activate the feature.
  wanted_at timestamptz not null,
  -- Null while some node lacks the feature.
  activated_at timestamptz
);

${carryGrants(['feature'])}
`;

const FAILURE_JOBS = `
-- The job of a failure handler inherits the context of the failed job, so it must be reserved like that job. The trigger
-- fires at the end of the statement, which has inserted the handler's job by then. That job is due at the time of the
-- failure.
create or replace function $schema$.reserve_failure_job() returns trigger language plpgsql set search_path = $schema$, pg_temp as $ratchet$
begin
  update job j
     set status = ${STATUS.waiting}, turns = array[${CONTEXT_PERMIT}], line_order = 0,
         line = left(encode(sha256(convert_to(concat_ws(E'\\t', j.name, j.lane, j.priority, ${CONTEXT_PERMIT}), 'UTF8')), 'hex'), 32)::uuid
   where j.status = ${STATUS.pending} and j.crashes < 2 and j.lane = (select h.lane from failure_handler h where h.job_name = new.name)
     and j.priority = new.priority and j.scheduled_at >= new.ended_at
     and j.parent_id = new.id and j.name = new.name || '${FAILURE_SUFFIX}';
  return null;
end
$ratchet$;
create trigger reserved_job_failed after insert on $schema$.dead_letter
  for each row when (${CONTEXT_PERMIT} = any (new.turns)) execute function $schema$.reserve_failure_job();
`;

const NODES = `
-- The epoch of the registration that wrote "features". An older node that takes over a node id leaves both columns
-- alone, but changes the epoch.
alter table $schema$.node add column features_epoch bigint;

-- A registration is an insert, even if it then updates the row of an earlier process.
create or replace function $schema$.check_node_features() returns trigger language plpgsql set search_path = $schema$, pg_temp as $ratchet$
declare
  lacking text;
begin
  if tg_op = 'UPDATE' then
    if new.features_epoch is distinct from new.epoch then new.features := '{}'; end if;
    return new;
  end if;
  perform pg_advisory_xact_lock_shared(${featureLockKey("'feature'")});
  select string_agg(f.name, ', ' order by f.name) into lacking
    from feature f where f.activated_at is not null and (f.name = any (new.features)) is not true;
  if lacking is not null then
    raise exception 'Node "%" (nestjs-ratchet %) may not start, because the app uses features that this node lacks: %. '
      'The node would handle some jobs wrongly. Deploy a build that has these features. To roll back on purpose, stop the newer '
      'processes, run "delete from %.feature", and start this node again. First read "Rolling back" in docs/upgrading.md',
      new.id, new.version, lacking, quote_ident(tg_table_schema);
  end if;
  new.features_epoch := new.epoch;
  return new;
end
$ratchet$;
create trigger features_checked before insert or update of epoch on $schema$.node
  for each row execute function $schema$.check_node_features();
`;

export const FEATURES = `${TABLE}${FAILURE_JOBS}${NODES}`;
