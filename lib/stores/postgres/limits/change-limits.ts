/**
 * The writes of the limit store. They declare limits, put limits on hold, release permits, report to
 * circuit breakers, and apply changes by operators.
 *
 * If a change may let a job start sooner, it must also insert a row into `line_change` with a null `line`. That row
 * makes the next claim check again all jobs that were postponed because a limit had no free permit.
 */
import type { QueueRule } from '../../../jobs/rules/permits.js';
import { hasStatedKey, inDeclaredQueues, type NewJob } from '../../../store/jobs/new-job.js';
import { STATUS } from '../sql/job-codes.js';
import { isoText, jsonText } from '../../../jobs/values/json-writer.js';
import { isInternalLimit } from '../../../jobs/definition/limits.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import type {
  BreakerChange,
  BreakerReport,
  CorrectedCosts,
  CostCorrection,
  DeclaredLimit,
  LimitChange,
  LimitNumbers,
  NumbersOverride,
} from '../../../store/limits/limit-store.js';
import { isLockTimeout } from '../../../store/faults/store-fault.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { writeInside } from '../callers-transaction.js';
import { blocksKeyQueue, isOfLimit } from '../sql/permit-sql.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';
import { orderedQueueId, permitText } from '../sql/stored-permits.js';
import { scopedKey } from '../../../jobs/rules/tenants.js';

/**
 * A limit is deleted if no node has declared it for this long, unless the limit is paused or was changed at run time.
 */
const FORGET_AFTER = `interval '7 days'`;
/** Long enough to wait for the declaration of another node. */
const DECLARE_LOCK_TIMEOUT = '250ms';

const noteChange = (schema: string, cte: string): string =>
  `noted as (insert into ${schema}.line_change (line) select null where exists (select from ${cte}))`;

/**
 * Stores the limits that a node declares. `$1` is the clock offset, and `$2` is the limits as a JSON array. Nodes with
 * different handlers declare different jobs for the same limit, so the job names are merged.
 *
 * The statement also deletes unused limits and expired rows: holds, breakers, permits of hung handlers, and the starts,
 * costs and waiters of rates. If `$3` is true, the statement leaves out the limits whose rows are locked.
 */
const upsertLimits: MakeStatement = (schema) => ({
  text: `
with clock as materialized (select ${storeClock('$1')} as now, set_config('lock_timeout', '${DECLARE_LOCK_TIMEOUT}', true)),
given as materialized (select d ->> 'name' as name, d - 'name' as declared from jsonb_array_elements($2::jsonb) d),
changed as (
  select from given g left join ${schema}.limit_rule r on r.name = g.name where r.declared - 'jobs' <> g.declared - 'jobs'
),
${noteChange(schema, 'changed')},
forgotten as (
  delete from ${schema}.limit_rule where name = any (array(
    select r.name from ${schema}.limit_rule r cross join clock c
     where r.seen_at < c.now - ${FORGET_AFTER} and num_nonnulls(r.concurrency, r.rate_max, r.paused_at) = 0
       and not exists (select from ${schema}.limit_key k where ${isOfLimit('k.turn', 'r.name')})
       and r.name not in (select name from given) for update of r skip locked))
),
over as (
  delete from ${schema}.limit_hold where turn = any (array(
    select h.turn from ${schema}.limit_hold h cross join clock c where h.until < c.now for update of h skip locked))
),
idle as (
  delete from ${schema}.limit_breaker where turn = any (array(
    select b.turn from ${schema}.limit_breaker b cross join clock c
     where b.keep_until < c.now and (b.trial_job is null or b.trial_ended_at is not null) for update of b skip locked))
),
expired as (
  delete from ${schema}.kept_permit where ctid = any (array(
    select k.ctid from ${schema}.kept_permit k cross join clock c where k.until < least(c.now, clock_timestamp()) for update of k skip locked))
),
paid as (
  delete from ${schema}.limit_cost where ctid = any (array(
    select c.ctid from ${schema}.limit_cost c where c.keep_until < (select least(now, clock_timestamp()) from clock)
     order by c.keep_until limit 50000 for update skip locked))
),
served as (
  delete from ${schema}.limit_waiter where ctid = any (array(
    select w.ctid from ${schema}.limit_waiter w where w.check_at < (select least(now, clock_timestamp()) from clock) - interval '1 minute'
       for update skip locked))
),
outrun as (
  delete from ${schema}.limit_start where ctid = any (array(
    select s.ctid from ${schema}.limit_start s where s.keep_until < (select least(now, clock_timestamp()) from clock)
     order by s.keep_until limit 10000 for update skip locked))
)
insert into ${schema}.limit_rule as r (name, declared, seen_at)
select g.name, g.declared, c.now from given g cross join clock c
 where not $3::boolean or not exists (select from ${schema}.limit_rule o where o.name = g.name)
    or exists (select from ${schema}.limit_rule o where o.name = g.name for update skip locked)
 order by g.name
on conflict (name) do update
   set seen_at = excluded.seen_at, declared = excluded.declared || jsonb_build_object('jobs', (
         select jsonb_agg(j.name order by j.name) from (
           select name, bool_or(is_given) from (
             select jsonb_array_elements_text(r.declared -> 'jobs'), false
             union all select jsonb_array_elements_text(excluded.declared -> 'jobs'), true) u (name, is_given) group by name) j (name, is_given)
          where j.is_given or exists (select from ${schema}.node n where j.name = any (n.handlers))))`,
});

/** The JSON in the column `limit_rule.declared`. */
export type StoredDeclaration = Omit<DeclaredLimit, 'name' | 'jobs' | 'queues'> & {
  readonly jobs: readonly string[];
};

export async function declareLimits(
  session: PostgresSession,
  limits: readonly DeclaredLimit[],
): Promise<void> {
  const stored = limits
    .filter(({ name }) => !isInternalLimit(name))
    .map(({ jobs, ...limit }) => ({
      ...limit,
      queues: undefined,
      jobs: jobs.map(({ name }) => name).sort(),
    }));
  const upsert = (skipsLocked: boolean) =>
    session.app(upsertLimits, [session.offsetMs, jsonText(stored), skipsLocked]);
  // An open transaction of the app that has changed a limit must not keep a node from starting. The node's next periodic
  // declaration stores that limit.
  await upsert(false).catch((error: unknown) => {
    if (!isLockTimeout(error)) throw error;
    return upsert(true);
  });
  const rules = limits.flatMap(({ queues = [] }) => queues);
  if (rules.length > 0) await session.app(upsertQueueRules, [jsonText(rules)]);
}

/** Stores the queue rules in `$1`, and applies the new ones to the jobs that were enqueued with a stated key before. */
const upsertQueueRules: MakeStatement = (schema) => ({
  text: `
with changed as (
  insert into ${schema}.queue_rule as q (job_name, rule)
  select r ->> 'job', r - 'job' from jsonb_array_elements($1::jsonb) r order by 1
      on conflict (job_name) do update set rule = excluded.rule where q.rule <> excluded.rule
  returning job_name
)
select ${schema}.place_jobs(array(
         select j.id from ${schema}.job j
          where j.status in (${STATUS.waiting}, ${STATUS.paused}) and j.name = any (c.names) and right(j.rate_turns[1], 36) = j.id::text
            for update of j skip locked))::text
  from (select array_agg(job_name) as names from changed) c where c.names is not null`,
});

const deleteQueueRules: MakeStatement = (schema) => ({
  text: `with scopes as (delete from ${schema}.job_scope where job_name = any ($2::text[]))
delete from ${schema}.queue_rule where job_name = any ($1::text[])`,
});

export async function forgetQueues(
  session: PostgresSession,
  names: readonly string[],
  unscopedNames: readonly string[],
): Promise<void> {
  await session.service(deleteQueueRules, [[...names], [...unscopedNames]]);
}

const selectQueueRules: MakeStatement = (schema) => ({
  text: `select job_name, rule::text as rule from ${schema}.queue_rule where job_name = any ($1::text[])`,
});

/** Returns the jobs of an insert, with each stated key in the queue that its handler has declared. */
export async function withQueues<Job extends NewJob>(
  session: PostgresSession,
  jobs: readonly Job[],
  transaction?: StoreTransaction,
): Promise<Job[]> {
  const names = new Set(jobs.filter(hasStatedKey).map(({ name }) => name));
  const rows = names.size > 0 ? await session.planned(selectQueueRules, [[...names]], transaction) : [];
  const rules = rows.map(
    (row) => [row['job_name'] as string, JSON.parse(row['rule'] as string) as QueueRule] as const,
  );
  return inDeclaredQueues(jobs, new Map(rules));
}

/**
 * Returns the job names in `$1` that have jobs waiting for a limit. That limit may no longer exist. So the statement
 * also makes the next claim check again all jobs that a limit has postponed.
 */
const selectWaitingNames: MakeStatement = (schema) => ({
  text: `
with waiting as materialized (
  select n.name from unnest($1::text[]) as n (name)
   where n.name = any (array(select l.name from ${schema}.line l union select c.name collate "C" from ${schema}.line_change c))
),
${noteChange(schema, 'waiting')}
select name from waiting`,
});

export async function waitingNames(session: PostgresSession, names: readonly string[]): Promise<string[]> {
  return (await session.service(selectWaitingNames, [[...names]])).map(({ name }) => name as string);
}

/**
 * Deletes the permits of canceled or timed-out jobs. These permits were kept while the handlers were still running.
 * `$1` lists the job ids, and `$2` their claim numbers.
 */
const deleteKeptPermits: MakeStatement = (schema) => ({
  text: `
delete from ${schema}.kept_permit k using unnest($1::uuid[], $2::bigint[]) as c (id, seq)
 where k.job_id = c.id and k.claim_seq = c.seq returning k.job_id`,
});

export async function releasePermits(
  session: PostgresSession,
  claims: readonly ClaimRef[],
): Promise<boolean> {
  const parameters = [claims.map(({ id }) => id), claims.map(({ claimSeq }) => claimSeq)];
  return (await session.byWorker(deleteKeptPermits, parameters)).length > 0;
}

/**
 * Puts the limit key `$2` on hold for `$3` milliseconds, but never shortens an existing hold. `$1` is the clock offset.
 */
const upsertHold: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.limit_hold as h (turn, until) values ($2::text, ${storeClock('$1')} + $3::float8 * interval '1 millisecond')
on conflict (turn) do update set until = excluded.until where h.until < excluded.until`,
});

/** Keeps the jobs of a limit key from starting for `forMs`. */
export async function holdLimit(
  session: PostgresSession,
  name: string,
  key: string,
  forMs: number,
): Promise<void> {
  await session.byWorker(upsertHold, [session.offsetMs, permitText(name, key), forMs]);
}

const applyCorrections: MakeStatement = (schema) => ({
  text: `select ${schema}.correct_costs($1::float8, $2::jsonb)::text as reply`,
});

export async function correctCosts(
  session: PostgresSession,
  corrections: readonly CostCorrection[],
): Promise<CorrectedCosts> {
  if (corrections.length === 0) return { slotsMs: [], mayStartJobs: false };
  const stored = corrections.map(({ limit, rateKey, ...change }) => ({
    turn: permitText(limit, rateKey),
    ...change,
  }));
  const [row] = await session.byWorker(applyCorrections, [session.offsetMs, jsonText(stored)]);
  return JSON.parse(row?.['reply'] as string) as CorrectedCosts;
}

/** `$1` is the clock offset, and `$2` is the reports as a JSON array. */
const applyReports: MakeStatement = (schema) => ({
  text: `select no, change from ${schema}.report_to_breakers($1::float8, $2::jsonb)`,
});

export async function reportToBreakers(
  session: PostgresSession,
  reports: readonly BreakerReport[],
): Promise<BreakerChange[]> {
  const stored = reports.map(({ limit, key, breaker, claim, claimedAt, verdict }) => ({
    turn: permitText(limit, key),
    job: claim.id,
    seq: claim.claimSeq,
    claimed_at: isoText(claimedAt),
    verdict,
    failures: breaker.failures,
    window_ms: breaker.windowMs,
    hold_ms: breaker.holdMs,
  }));
  const rows = await session.byWorker(applyReports, [session.offsetMs, jsonText(stored)]);
  return rows.map(({ no, change }) => ({ report: reports[Number(no) - 1], change }) as BreakerChange);
}

/** Returns the CTE `closed`, which closes the open breakers `b` that meet the condition. */
const closeBreakers = (schema: string, condition: string): string =>
  `closed as (
  update ${schema}.limit_breaker b set is_open = false, trial_job = null, trial_seq = null, trial_ended_at = null
   where b.is_open and ${condition} returning 1)`;

/**
 * Returns the CTE `changed`, which applies `assignments` to the limit named `$1` if the condition `differs` is true.
 */
const changeRule = (schema: string, assignments: string, differs: string): string =>
  `changed as (update ${schema}.limit_rule r set ${assignments} where r.name = $1::text and (${differs}) returning 1)`;

const withChangeNote = (schema: string, ctes: string): { text: string } => ({
  text: `with ${ctes},\n${noteChange(schema, 'changed')}\nselect 'true' as changed from changed limit 1`,
});

const CHANGES: Readonly<Record<LimitChange['kind'], MakeStatement>> = {
  /** Pauses the limit `$1`. `$2` is the clock offset. */
  pause: (schema) =>
    withChangeNote(schema, changeRule(schema, `paused_at = ${storeClock('$2')}`, 'r.paused_at is null')),
  /** Resumes the limit `$1`, ends the holds on all of its keys, and closes its breakers. `$2` is the clock offset. */
  resume: (schema) =>
    withChangeNote(
      schema,
      `resumed as (update ${schema}.limit_rule set paused_at = null where name = $1::text and paused_at is not null returning 1),
freed as (delete from ${schema}.limit_hold h where starts_with(h.turn, $1::text || E'\\t') returning h.until),
${closeBreakers(schema, isOfLimit('b.turn', '$1::text'))},
changed as (select from closed union all select from resumed union all select from freed where until > ${storeClock('$2')})`,
    ),
  /**
   * Overrides the concurrency and the rate of the limit `$1`. `$2` is the concurrency, and the rate is `$3` job starts
   * in `$4` milliseconds. A null keeps the current value.
   */
  set: (schema) => {
    const wanted =
      'coalesce($2::int, r.concurrency), coalesce($3::int, r.rate_max), coalesce($4::float8, r.rate_ms)';
    const differs = `(r.concurrency, r.rate_max, r.rate_ms) is distinct from (${wanted})`;
    return withChangeNote(
      schema,
      changeRule(schema, `(concurrency, rate_max, rate_ms) = (${wanted})`, differs),
    );
  },
  clear: (schema) =>
    withChangeNote(
      schema,
      changeRule(
        schema,
        'concurrency = null, rate_max = null, rate_ms = null',
        'num_nonnulls(r.concurrency, r.rate_max) > 0',
      ),
    ),
  /** Unblocks a queue of ordered jobs that is held up by a failed job. `$1` is the id of the queue. */
  unblock: (schema) => ({
    text: `
with changed as (update ${schema}.dead_letter d set unblocked = true where d.line = $1::uuid and ${blocksKeyQueue('d')} returning d.line, d.name)
insert into ${schema}.line_change (line, name) select line, name from changed returning 'true' as changed`,
  }),
};

/** Ends the hold and closes the breaker of the limit key `$1`, as formatted by `permitText`. `$2` is the clock offset. */
const endHoldOfKey: MakeStatement = (schema) =>
  withChangeNote(
    schema,
    `freed as (delete from ${schema}.limit_hold h where h.turn = $1::text returning h.until),
${closeBreakers(schema, 'b.turn = $1::text')},
changed as (select from closed union all select from freed where until > ${storeClock('$2')})`,
  );

export async function changeLimit(
  session: PostgresSession,
  name: string,
  change: LimitChange,
): Promise<boolean> {
  if (change.kind === 'set') return overrideNumbers(session, { limit: name, numbers: change.numbers });
  if (change.kind === 'clear') return overrideNumbers(session, { limit: name, numbers: undefined });
  const rows = await (change.kind === 'unblock'
    ? session.app(CHANGES.unblock, [orderedQueueId(name, change.key)])
    : change.kind === 'resume' && change.key
      ? session.app(endHoldOfKey, [permitText(name, change.key), session.offsetMs])
      : session.app(CHANGES[change.kind], [name, session.offsetMs]));
  return rows.length > 0;
}

/**
 * Overrides the numbers of the limit key `$1`. `$2` is the concurrency, and the rate is `$3` job starts in `$4`
 * milliseconds. A null keeps the current value. A trigger sets the limit's `has_key_numbers` at the commit.
 */
const setKey: MakeStatement = (schema) => {
  const wanted =
    'coalesce($2::int, k.concurrency), coalesce($3::int, k.rate_max), coalesce($4::float8, k.rate_ms)';
  return withChangeNote(
    schema,
    `changed as (
  insert into ${schema}.limit_key as k (turn, concurrency, rate_max, rate_ms)
  select $1::text, $2::int, $3::int, $4::float8 where $1::text is not null
  on conflict (turn) do update set (concurrency, rate_max, rate_ms) = (${wanted})
   where (k.concurrency, k.rate_max, k.rate_ms) is distinct from (${wanted})
  returning 1)`,
  );
};

const clearKey: MakeStatement = (schema) =>
  withChangeNote(schema, `changed as (delete from ${schema}.limit_key where turn = $1::text returning 1)`);

export async function overrideNumbers(
  session: PostgresSession,
  { limit, key, numbers }: NumbersOverride,
  transaction?: StoreTransaction,
): Promise<boolean> {
  const [target, set, clear] =
    key === undefined ? [limit, CHANGES.set, CHANGES.clear] : [permitText(limit, key), setKey, clearKey];
  const [make, parameters] = numbers ? [set, [target, ...columnsOf(numbers)]] : [clear, [target]];
  const rows = await (transaction
    ? writeInside(session, make, parameters, 1, transaction)
    : session.app(make, parameters));
  return rows.length > 0;
}

const REMOVAL_ROWS = 1_000;

/**
 * Each statement deletes rows of the tenant `$1`, whose scoped keys start with `$2`. The character after the separator of
 * a scoped key is the space. One statement for each table keeps a removal from deadlocking with a breaker's report.
 */
const DELETE_OF_TENANT = [
  'limit_key',
  'limit_hold',
  'limit_breaker',
  'limit_start',
  'limit_cost',
  'limit_waiter',
].map((table): MakeStatement => (schema) => ({
  text: `
with changed as (
  delete from ${schema}.${table} where ctid = any (array(
    select t.ctid from ${schema}.limit_rule r join ${schema}.${table} t
        on (t.turn >= r.name || E'\\t' || $2::text and t.turn < r.name || E'\\t' || left($2::text, -1) || ' ')
        or (t.turn = r.name || E'\\t' || $1::text and r.declared -> 'perTenant' is not null) limit ${REMOVAL_ROWS})) returning 1),
${noteChange(schema, 'changed')}
select 1 from changed`,
}));

/** Deletes the rows that still hold the keys of deleted jobs. The next admission restores each queue that has other jobs. */
const deleteOrphanedKeys: MakeStatement = (schema) => ({
  text: `
with kept as (
  delete from ${schema}.kept_permit k where not exists (select from ${schema}.jobs j where j.id = k.job_id offset 0)
),
gone as (
  delete from ${schema}.line where id = any (array(
    select l.id from ${schema}.line l where not exists (select from ${schema}.job j where j.id = l.head offset 0)
     limit ${REMOVAL_ROWS} for update of l skip locked)) returning id, name
)
insert into ${schema}.line_change (line, name) select id, name from gone returning 1`,
});

export async function removeTenant(session: PostgresSession, tenant: string): Promise<number> {
  const repeat = async (statement: MakeStatement, parameters: string[]): Promise<number> => {
    const { length } = await session.app(statement, parameters);
    return length < REMOVAL_ROWS ? length : length + (await repeat(statement, parameters));
  };
  let count = 0;
  for (const statement of DELETE_OF_TENANT) count += await repeat(statement, [tenant, scopedKey(tenant)]);
  await repeat(deleteOrphanedKeys, []);
  return count;
}

function columnsOf({ concurrency, rateLimit }: LimitNumbers): (number | null)[] {
  return [concurrency ?? null, rateLimit?.max ?? null, rateLimit?.durationMs ?? null];
}
