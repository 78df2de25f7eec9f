/**
 * The SQL statements that `PostgresReasonStore` sends for `explain` and `diagnose`. Each statement takes the clock
 * offset as `$1`, and returns its facts as one JSON string. The cost may grow with the number of nodes and lanes, but
 * never with the number of jobs. So jobs are read only by id, from the start of an index up to a limit, or from sampled pages.
 */
import { HOLD_PACE } from '../../../jobs/rules/outage.js';
import { MAX_BOOSTS } from '../../../jobs/definition/priority.js';
import { EXTRAS_KEY } from '../../../jobs/values/job-extras.js';
import { HOLD_KEY, tenantIn } from '../sql/job-columns.js';
import { RECURRENCE_KEYS } from '../../../jobs/definition/recurrence.js';
import { HASHED_KEYS_MARK } from '../../../jobs/definition/steps.js';
import { ENVELOPE_PREFIX } from '../../../store/data-keys/data-key-store.js';
import {
  FEATURE_WANTED_MS,
  MAX_CHECKED_DELAYED,
  MAX_CHECKED_FAILURES,
  MAX_CHECKED_FOR_PLAIN,
  MAX_CHECKED_SIGNALS,
  MAX_CHECKED_WORKFLOWS,
  MAX_COUNTED,
} from '../../../store/operations/reason-store.js';
import { NOTES } from '../../../store/steps/step-store.js';
import { pendingLanes } from '../cluster/lanes.js';
import { needInDeadLetter, needInHistory, oldestJob } from '../history/needed.js';
import { frontOf, limitOfPermit } from '../sql/limit-facts.js';
import { blocksKeyQueue, isForDebounce, RESERVED_PREFIX } from '../sql/permit-sql.js';
import { isAtWait, isHeldWorkflow, viewStatus } from '../query/live-status.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';
import { hasOnlyOrders } from '../sql/stored-extras.js';
import { sampledRows, strideOf } from '../statistics/sample.js';
import { hasMark, isInHashedRange, withoutMark } from '../sql/version-marks.js';
import { WAITING, PAUSED, PENDING, STATUS, UNDO } from '../sql/job-codes.js';
import { reaches } from '../steps/waits.js';
import { isInBatch } from '../sql/derived-ids.js';
import { owesUndo, isUndone, hasNote } from '../sql/step-facts.js';

/**
 * The maximum number of pending and waiting jobs that `diagnose` reads. The lanes and priorities that have jobs share
 * this number evenly.
 */
const MAX_SAMPLED_JOBS = 5_000;
const SAMPLED_PAGES = 500;
const MAX_LANES = 500;
const MAX_SCHEDULES = 50_000;
const MAX_LARGE_PAYLOADS = 500;
const MAX_LISTED = 20;
const MAX_VACUUM_BLOCKERS = 5;

const CLOCK = `clock as materialized (select ${storeClock('$1')} as now)`;
const NOW = '(select now from clock)';
const RECENTLY = `${NOW} - interval '1 hour'`;

const HASHED_VERSION = `case when ${isInHashedRange('j.version')} then j.version end`;
const RESERVED_FOR = `(select array_agg(split_part(t, E'\\t', 2)) from unnest(j.turns) as t where starts_with(t, ${RESERVED_PREFIX}))`;

const msSince = (time: string): string => `round(extract(epoch from ${NOW} - ${time}) * 1000)`;
const jsonObject = (query: string): string => `(select to_json(r) from (${query}) r)`;
const jsonArray = (query: string): string => `(select coalesce(json_agg(r), '[]') from (${query}) r)`;
const facts = (query: string): string =>
  `select json_strip_nulls(to_json(f))::text as facts from (${query}) f`;

/** The last due time with which a job of priority `p` is `levels` above the job `v`. See `aheadUntil` in store/rules/facts.ts. */
function reachedUntil(levels: number): string {
  const own = `case when boost.ms > 0 then least(floor(${msSince('v.scheduled_at')} / boost.ms), ${MAX_BOOSTS}) else 0 end`;
  const boosts = `(v.priority + ${own} + ${levels} - p)`;
  return `case when ${boosts} > sign(boost.ms) * ${MAX_BOOSTS} then '-infinity' else ${NOW} - greatest(${boosts}, 0) * boost.ms * interval '1 millisecond' end`;
}

/**
 * Selects the data that `explain` needs about one job, or no row if the job does not exist. `$2` is the job id, and
 * `$3` is the earliest time at which the job can have ended.
 */
export const selectJobFacts: MakeStatement = (schema) => ({
  text: `with ${CLOCK} ${facts(`
select ${NOW} as now,
       ${jsonObject(`select v.id, v.name, v.version, v.lane, v.priority, shown.status, v.error, v.node,
                     v.claim_seq::text as "claimSeq", v.pause_requested as "pauseRequested", v.scheduled_at as "scheduledAt",
                     v.begun_at as "begunAt", v.ended_at as "endedAt", v.executions, v.failures, v.crashes,
                     nullif(v.undoing, false) as undoing,
                     (select true from ${schema}.job j where j.id = v.id and ${hasMark(schema, 'j')}) as "hasSteps",
                     (select ${HASHED_VERSION} from ${schema}.job j where j.id = v.id) as "hashedVersion",
                     (select ${RESERVED_FOR} from ${schema}.job j where j.id = v.id) as features`)} as job,
       nullif(${isUndone(schema, 'v.id')}, false) as "isUndone",
       v.status = 'failed' and ${owesUndo(schema, 'v.id')} as "owesUndo",
       (select substr(j.turns[1], strpos(j.turns[1], E'\\t') + 1) from ${schema}.job j
         where j.id = v.id and ${isForDebounce('j.turns[1]')} and right(j.rate_turns[1], 36) is distinct from j.id::text) as "debounceKey",
       (select exists (select from ${schema}.job o where o.line = j.line and o.status = ${STATUS.waiting} and o.id <> j.id)
               or exists (select from ${schema}.job o where o.line = j.line and o.status = ${STATUS.paused} and o.id <> j.id)
          from ${schema}.job j where j.id = v.id and ${isForDebounce('j.turns[1]')}) as "sharesDebounceKey",
       (select j.outage_since from ${schema}.job j where j.id = v.id) as "outageAt",
       (select j.first_due_at from ${schema}.job j where j.id = v.id) as "firstDueAt",
       case when v.metadata ->> '${HOLD_KEY}' = 'dormant' then v.metadata ->> '${RECURRENCE_KEYS.schedule}' end as "dormantSchedule",
       v.metadata -> '${EXTRAS_KEY}' -> 'expiresInMs' as "expiresInMs", ${tenantIn('v')} as tenant,
       (select json_build_object('id', f -> 'originalId', 'step', f -> 'step') from jsonb_extract_path(v.metadata, '${EXTRAS_KEY}', 'fork') f
         where f ->> 'id' = v.id::text) as "forkedFrom",
       case when shown.status = 'pending' and v.executions > 0 then ${jsonObject(`
         select e.outcome, e.node from ${schema}.execution e
          where e.job_id = v.id and e.ended_at >= $3::timestamptz and e.claim_seq >= v.claim_seq - 1 and e.number = v.executions
          order by e.claim_seq desc limit 1`)} end as "lastExecution",
       v.status = 'running' and not exists (
         select from ${schema}.job j join ${schema}.bucket b on b.id = j.bucket
           join ${schema}.node n on n.id = b.node_id and n.epoch = b.node_epoch
          where j.id = $2::uuid and b.status <> 'lost' and b.drainer_id is null) as orphaned,
       case when v.status in ('pending', 'waiting') and v.scheduled_at <= ${NOW} then (select count(*) from (
         select from (select coalesce(max((n.profile ->> 'priorityBoostMs')::float8), 0) as ms from ${schema}.node n where v.lane = any (n.lanes)) boost,
                     generate_series(0, 4) as p, lateral (
           select from ${schema}.job j
            where j.status = ${STATUS.pending} and j.crashes < 2 and j.lane = v.lane and j.priority = p::smallint
              and (j.scheduled_at, j.id) < (greatest(${reachedUntil(1)}, least(${reachedUntil(0)}, v.scheduled_at)), v.id)
            order by j.lane, j.priority, j.scheduled_at, j.id limit ${MAX_COUNTED}) s
          limit ${MAX_COUNTED}) a) end as ahead
  from ${schema}.jobs v, lateral (select ${viewStatus(schema, 'v', NOW)} as status) shown
 where v.id = $2::uuid and (v.ended_at is null or v.ended_at >= $3::timestamptz)`)}`,
});

/**
 * Selects what `explain` needs to know about a job with steps: what the job is waiting for, how far its compensations
 * have got, and the state of its batch. `$2` is the job id, `$3` lists the names of step records, and `$4` is a batch
 * id or null.
 */
export const selectStepFacts: MakeStatement = (schema) => {
  const inBatch = (table: string, id: string): string =>
    `(select count(*) from (select from ${schema}.${table} x where ${isInBatch(`x.${id}`)} order by x.${id} limit ${MAX_COUNTED}) c)`;
  return {
    text: `with ${CLOCK} ${facts(`
select ${jsonArray(`
         select s.name, s.began_at as "beganAt", s.error, s.failures,
                (select min(w.since) from ${schema}.step_wait w where w.job_id = s.job_id and w.step = s.name and w.signal is not null) as "countsFromAt"
           from ${schema}.step s where s.job_id = $2::uuid and s.name = any ($3::text[])`)} as records,
       ${jsonObject(`
         select w.step, w.signal, w.key, s.at as "sentAt"
           from (select * from ${schema}.step_wait w where w.job_id = $2::uuid and w.since is not null
                  order by w.step, w.branch limit ${MAX_CHECKED_SIGNALS}) w
          cross join lateral (select s.at from ${schema}.signal s where s.name = w.signal and s.key = w.key and s.at < w.since and ${reaches('s')}
                               order by s.at desc, s.no desc limit 1) s limit 1`)} as "earlySignal",
       ${jsonObject(`select s.began_at as "beganAt", s.value ->> 'error' as error
                from ${schema}.step s where s.job_id = $2::uuid and s.name = '${NOTES.undo}'`)} as undo,
       ${jsonObject(`select b.id, b.name, b.sent as total, ${inBatch('job', 'id')} as live, ${inBatch('dead_letter', 'id')} as failed,
                     ${inBatch('batch_canceled', 'job_id')} as canceled,
                     (select x.id from ${schema}.job x where ${isInBatch('x.id')} order by x.id limit 1) as "exampleId"
                from ${schema}.batch b where b.id = $4::uuid`)} as batch`)}`,
  };
};

/** SQL condition: the handler of the job `j` has no option `chunk` on the node `n`. */
const IS_NOT_CHUNKED = "(n.profile -> 'chunked' ? j.name) is not true";

/**
 * Selects the nodes with their buckets, and the paused lanes. For each job name, it also selects the node with such a
 * handler that left the cluster last.
 *
 * - `$2`: the grace period in ms for nodes that have not stored their own.
 * - `$3`: job names.
 * - `$4`: whether to count the claimed jobs of the nodes that handle those job names.
 */
export const selectClusterFacts: MakeStatement = (schema) => ({
  text: `with ${CLOCK} ${facts(`
select ${jsonArray(`
         select n.id, n.state, n.cordoned_at as "drainedAt", n.heartbeat_at as "heartbeatAt", n.lanes, n.handlers, n.schedules, n.disabled, n.features,
                n.started_at as "startedAt", coalesce(nullif(n.grace_ms, 0), $2::float8) as "graceMs",
                ${msSince('n.heartbeat_at')} > coalesce(nullif(n.grace_ms, 0), $2::float8) as silent, n.profile, n.vitals, n.vitals_at as "vitalsAt",
                ${jsonArray(`
                  select b.lane, b.priority, b.kind, b.status, held.* from ${schema}.bucket b cross join lateral (
                    select count(*) filter (where ${IS_NOT_CHUNKED}) as claimed, count(*) filter (where j.crashes >= 2) as suspects from (
                      select j.name, j.crashes from ${schema}.job j
                       where $4::boolean and n.handlers && $3::text[] and j.status = ${STATUS.running} and j.bucket = b.id
                         and (${IS_NOT_CHUNKED} or j.crashes >= 2)
                       limit coalesce((n.profile ->> 'slots')::int, 0)) j) held
                   where b.node_id = n.id and b.node_epoch = n.epoch`)} as buckets
           from ${schema}.node n order by n.id`)} as nodes,
       ${jsonArray(`select name as lane, paused_at as "pausedAt" from ${schema}.lane where paused_at is not null order by name`)} as "pausedLanes",
       ${jsonArray(`
         select h.name, d.* from unnest($3::text[]) as h (name) cross join lateral (
           select d.node_id as node, d.seen_at as "seenAt" from ${schema}.departure d
            where h.name = any (d.handlers) order by d.seen_at desc limit 1) d`)} as "lastHandlers"`)}`,
});

/**
 * Selects recent node crashes, the time at which the database recently lost commits, the features that are not active
 * yet, and lost buckets that were not rescued. If a lost bucket has a `drainer_id`, its rescue has failed.
 */
export const selectNodesFacts: MakeStatement = (schema) => ({
  text: `with ${CLOCK} ${facts(`
select ${NOW} as now,
       ${jsonArray(`select node_id as node, seen_at as "seenAt", state = 'draining' as draining from ${schema}.departure
               where crashed and seen_at > ${RECENTLY} order by seen_at desc limit ${MAX_COUNTED}`)} as crashed,
       (select lost_commits_at from ${schema}.generation where is_only and lost_commits_at > ${RECENTLY}) as "lostCommitsAt",
       (select array_agg(name order by name) from ${schema}.feature
         where activated_at is null and ${msSince('wanted_at')} < ${FEATURE_WANTED_MS}) as "wantedFeatures",
       ${jsonArray(`select id, lane, node_id as node from ${schema}.bucket
               where status = 'lost' and (drainer_id is not null or status_at < ${NOW} - interval '1 minute')
               order by id limit ${MAX_LISTED}`)} as "lostBuckets"`)}`,
});

/**
 * Selects the data that `diagnose` needs about jobs, including a sample of the pending and waiting jobs. `$2` is the
 * quoted schema name.
 *
 * The sample is read from the start of an index. A healthy backlog behind one limit can fill the whole sample and hide
 * later jobs. So for each job name, lane and priority, the statement also reads the first job that waits for one limit
 * key. Jobs that wait for a signal, a batch or a timer are left out, because they are not late. Held jobs can
 * lie behind a backlog, so the search for them also reads the jobs that are due within the longest hold.
 */
export const selectJobsFacts: MakeStatement = (schema) => {
  const heldColumn = `${isHeldWorkflow('j')} as is_held`;
  const isDueSoon = `j.scheduled_at > ${NOW} and j.scheduled_at <= ${NOW} + interval '${HOLD_PACE.maxMs} milliseconds'`;
  const columns = `j.id, j.name, ${withoutMark(schema, 'j')} as version, ${hasMark(schema, 'j')} as "hasSteps",
            ${HASHED_VERSION} as "hashedVersion", ${RESERVED_FOR} as features, j.lane, j.priority, j.scheduled_at,
            j.line is not null as limited, ${isAtWait('j', NOW)} as at_wait, ${heldColumn}`;
  const head = (limit: string, selected = columns, when = 'true'): string =>
    [`not s.limited and ${PENDING}`, `s.limited and ${WAITING}`]
      .map(
        (jobs) => `
    (select ${selected} from ${schema}.job j where ${jobs} and ${when} and j.lane = s.lane and j.priority = s.priority
      order by j.lane, j.priority, j.scheduled_at, j.id limit ${limit})`,
      )
      .join(' union all');
  const nextKind = (after: string): string => `
    select l.name, l.lane, l.priority, l.head from ${schema}.line l where ${after} order by l.name, l.lane, l.priority, l.due_at limit 1`;
  return {
    text: `
with recursive ${CLOCK},
${pendingLanes(schema)},
first_lanes as materialized (select lane, hops from lanes where lane is not null limit ${MAX_LANES + 1}),
streams as materialized (
  select s.* from (
    select lane, priority, limited from first_lanes, unnest('{0,1,2,3,4}'::smallint[]) as priority, unnest('{f,t}'::boolean[]) as limited
     where hops <= ${MAX_LANES}) s
   cross join lateral (${head('1')}) j
),
kinds as (
  select f.*, 1 as hops from (${nextKind('true')}) f
  union all
  select n.*, k.hops + 1 from kinds k
   cross join lateral (${nextKind('(l.name, l.lane, l.priority) > (k.name, k.lane, k.priority)')}) n where k.hops < ${MAX_LANES}
),
sampled as (
  select j.* from streams s cross join lateral (${head(`(select ${MAX_SAMPLED_JOBS} / count(*) from streams)`)}) j
  union
  select ${columns} from ${schema}.job j where j.id = any (array(select head from kinds)) and (${WAITING}) is true
  union all
  (select ${columns} from ${schema}.job j where j.status = ${STATUS.pending} and j.crashes >= 2 order by j.lane, j.scheduled_at, j.id limit ${MAX_COUNTED})
),
held as (
  select id from sampled where is_held
  union
  select j.id from streams s cross join lateral (${head(`(select ${MAX_CHECKED_DELAYED} / count(*) from streams)`, `j.id, ${heldColumn}`, isDueSoon)}) j where is_held
)
${facts(`
select ${NOW} as now, $2::text as schema,
       ${jsonArray(`select name, version, "hasSteps", "hashedVersion", features, lane, priority, limited, count(*), min(scheduled_at) as "dueAt",
                     (array_agg(id order by scheduled_at, id))[1] as "exampleId"
                from sampled where not at_wait group by name, version, "hasSteps", "hashedVersion", features, lane, priority, limited order by "dueAt"`)} as waiting,
       exists (select from ${schema}.limit_rule where paused_at is not null)
         or (select true from ${schema}.limit_breaker b where b.is_open order by b.turn limit 1) is true as "hasStoppedLimit",
       ${jsonArray(`select ${limitOfPermit('d.turn')} as limit, nullif(substr(d.turn, strpos(d.turn, E'\\t') + 1), '') as key,
                     d.id as "jobId", d.ended_at as "failedAt"
                from (select distinct on (d.line) d.* from (
                        select d.id, d.line, d.turns[1] as turn, d.ended_at from ${schema}.dead_letter d
                         where ${blocksKeyQueue('d')} order by d.line limit ${MAX_COUNTED}) d order by d.line, d.ended_at) d
               cross join lateral (${frontOf(schema, 'd.line', 1)}) q order by d.ended_at`)} as "blockedQueues",
       (select lane from first_lanes where hops = ${MAX_LANES} and (select count(*) from first_lanes) > hops) as "cutAfterLane",
       ${jsonArray(`select name, count(*) from (
                select name from ${schema}.dead_letter where ended_at > ${RECENTLY} order by ended_at desc limit ${MAX_COUNTED}) d
               group by name order by count(*) desc, name`)} as failed,
       ${jsonArray(`select w.id, w.name from (
                select d.* from (select id, name, version, ended_at from ${schema}.dead_letter order by ended_at desc limit ${MAX_CHECKED_FAILURES}) d
                 where d.version > ${HASHED_KEYS_MARK} and not ${hasNote(schema, 'd.id', NOTES.undone)}
                 order by d.ended_at desc limit ${MAX_CHECKED_WORKFLOWS}) w
               where ${owesUndo(schema, 'w.id')} order by w.ended_at desc`)} as "owedUndos",
       ${jsonArray(`select id, name, last_error as error, nullif(undo = ${UNDO.begun}, false) as undoing from ${schema}.job
               where id = any (array(select id from held order by id limit ${MAX_COUNTED})) order by id`)} as "heldJobs",
       ${jsonArray(`select id, fault from (select id, fault, removed_at from ${schema}.schedule limit ${MAX_SCHEDULES}) s
               where fault is not null and removed_at is null limit ${MAX_LISTED}`)} as "brokenSchedules",
       (select bool_and(exists (select from pg_inherits where inhrelid =
                 to_regclass($2::text || '.job_history_' || to_char((${NOW} at time zone 'UTC')::date + days, 'YYYYMMDD'))))
          from generate_series(0, 3) as days) as "hasPartitions"`)}`,
  };
};

/** Selects `JobsFacts.sample`. Unless `$2` says that a lane is behind, pages are read only if many jobs are paused. */
export const selectSample: MakeStatement = (schema) => ({
  text: `with ${CLOCK} ${facts(`
select case when $2::boolean or (select true from ${schema}.job j where ${PAUSED} order by j.lane, j.id offset ${MAX_COUNTED - 1} limit 1) then ${jsonArray(`
  select j.lane, j.name, ${tenantIn('j')} as tenant, s.stride as weight,
         case when ${PAUSED} then 'paused' when ${WAITING} then 'limited' else 'due' end as state, count(*)
    from (${strideOf(schema, 'live', SAMPLED_PAGES)}) s, ${sampledRows(schema, 'live')}
   where (${PAUSED} or (j.status <> ${STATUS.running} and j.scheduled_at <= ${NOW})) and j.metadata ->> '${HOLD_KEY}' is null group by 1, 2, 3, 4, 5`)} end as sample`)}`,
});

/** Selects the result of `Examination.kept`. `$2` to `$4` are its times for the history, the dead letter and signals. */
export const selectKept: MakeStatement = (schema) => ({
  text: `with ${CLOCK}, expired as materialized (
  select d.id, ${needInHistory(schema)} as need from (
    select * from ${schema}.job_history where ended_at < date_trunc('day', $2::timestamptz, 'UTC') order by id limit ${MAX_COUNTED}) d
  union all
  select d.id, ${needInDeadLetter(schema)} from (
    select * from ${schema}.dead_letter where ended_at < $3::timestamptz order by ended_at limit ${MAX_COUNTED}) d
) ${facts(`
select ${jsonArray('select * from expired where need is not null')} as jobs, ${jsonObject(oldestJob(schema))} as "oldestJob",
       (select count(*) from (select at from ${schema}.signal order by no limit ${MAX_COUNTED}) s where at < $4::timestamptz) as signals`)}`,
});

/**
 * Selects the result of `Examination.plainJobs`. `$2` is its argument. A payload in `job_payload` must be decompressed to
 * be checked, so only the newest of those are.
 */
export const selectPlainJobs: MakeStatement = (schema) => {
  const since = '(select at from since)';
  const newest = (table: string, condition = 'true'): string => `
  (select id, name, created_at, payload, metadata from ${schema}.${table}
    where ${since} is not null and id >= (select ${schema}.uuid_at(${since} - interval '1 hour')) and ${condition} order by id desc limit ${MAX_CHECKED_FOR_PLAIN})`;
  const isPlain = (payload: string): string => `case jsonb_typeof(${payload})
       when 'string' then not starts_with(${payload} #>> '{}', '${ENVELOPE_PREFIX}')
       when 'null' then metadata is not null and not ${hasOnlyOrders(`(metadata #- '{${EXTRAS_KEY},hasNoVersion}')`)} and metadata #> '{${EXTRAS_KEY},encrypted}' is null and metadata -> '${RECURRENCE_KEYS.schedule}' is null
       else true end`;
  return {
    text: `
with ${CLOCK},
since as materialized (select greatest(min(created_at), ${RECENTLY}) as at from ${schema}.data_key having count(*) > 0 or $2::boolean),
recent as materialized (
  select j.*, j.payload is null and (select true from ${schema}.job_payload p where p.job_id = j.id) is true as is_large
    from (${[newest('job'), newest('dead_letter'), newest('job_history', `ended_at >= ${since}`)].join(' union all')}) j
   where created_at >= ${since}
),
large as materialized (select * from recent where is_large order by id desc limit ${MAX_LARGE_PAYLOADS}),
plain as (
  select name from recent where not is_large and ${isPlain("coalesce(payload, 'null')")}
  union all
  select name from large l where (select ${isPlain('p.payload')} from ${schema}.job_payload p where p.job_id = l.id)
)
select ${jsonArray('select name, count(*) from plain group by name')}::text as facts`,
  };
};

/**
 * Selects the server's connection counts, old transactions and vacuum statistics. `$2` is the quoted name of the
 * schema, which does not have to exist.
 *
 * For a session of another database role, PostgreSQL shows little more than the pid and the age of its snapshot,
 * counted in transactions. Even a new snapshot appears as old as the oldest open write transaction. So only the age
 * beyond that is attributed to the session.
 *
 * Running vacuums are left out, because their snapshots do not keep dead rows alive.
 */
export const selectServerFacts: MakeStatement = () => ({
  text: `with ${CLOCK} ${facts(`
select ${NOW} as now, $2::text as schema, current_setting('transaction_read_only')::boolean as "readOnly",
       ${jsonObject(`
         select l.* from (
           select count(*) as total, count(*) filter (where datname = current_database()) as here,
                  count(*) filter (where usename = session_user) as own
             from pg_stat_activity where coalesce(backend_type = 'client backend', datid is not null and usesysid is not null)
         ) a cross join lateral (values
           ('server', a.total, current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int),
           ('database', a.here, (select datconnlimit from pg_database where datname = current_database())),
           ('role', a.own, (select rolconnlimit from pg_roles where rolname = session_user))
         ) as l ("of", used, max) where l.max > 0 order by l.used::float8 / l.max desc limit 1`)} as connections,
       ${jsonArray(`
         select 'session' as kind, null as name, pid, application_name as application, state,
                case when state is not null then query end as query, ${msSince('xact_start')} as "ageMs", transactions
           from pg_stat_activity, greatest(age(backend_xid), age(backend_xmin) -
                  case when state is null then age(pg_snapshot_xmin(pg_current_snapshot())::xid) else 0 end) as transactions
          where (datname = current_database() or datname is null) and usesysid is not null and pid <> pg_backend_pid()
            and transactions is not null and (state is not null or transactions > 0)
            and pid not in (select pid from pg_stat_progress_vacuum)
         union all
         select 'prepared', gid, null, null, null, null, ${msSince('prepared')}, age(transaction)
           from pg_prepared_xacts where database = current_database()
         union all
         select 'slot', slot_name::text, null, null, null, null, null, age(xmin) from pg_replication_slots where xmin is not null
          order by transactions desc, "ageMs" desc nulls first limit ${MAX_VACUUM_BLOCKERS}`)} as pins,
       ${jsonObject(`
         select current_setting('autovacuum')::boolean and coalesce((
                  select option_value::boolean from pg_options_to_table(c.reloptions) where option_name = 'autovacuum_enabled'), true) as enabled,
                exists (select from pg_stat_progress_vacuum where datname = current_database() and relid = c.oid) as running,
                pg_stat_get_live_tuples(c.oid) as "liveRows", pg_stat_get_dead_tuples(c.oid) as "deadRows",
                ${msSince('greatest(pg_stat_get_last_vacuum_time(c.oid), pg_stat_get_last_autovacuum_time(c.oid))')} as "lastAgoMs"
           from pg_class c where c.relname = 'job' and c.relnamespace = to_regnamespace($2::text)`)} as vacuum`)}`,
});
