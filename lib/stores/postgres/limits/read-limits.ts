/**
 * Lists limits and their keys with the numbers of running and waiting jobs, for the limit store and for diagnoses.
 * There are no stored counters and no index on limits or keys, because either would slow down every job. Instead, jobs
 * are counted on request, and each count reads a bounded number of rows.
 */
import type {
  HeldPermit,
  LimitInfo,
  LimitKeyInfo,
  LimitNumbers,
  LimitUse,
  QueuedEntry,
} from '../../../store/limits/limit-store.js';
import { budgetUse } from '../../../store/limits/budget-use.js';
import { breakerState } from '../../../store/rules/breaker.js';
import type { WhichKeys } from '../../../store/rules/limit-keys.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { blocksKeyQueue, isOfLimit, positionOf, isInKeyQueue } from '../sql/permit-sql.js';
import { askedAt, isWaiting } from '../query/live-status.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, parseRows, reviveTimes } from '../sql/statements.js';
import { IS_ESTIMATED, survey, DEFAULT_READ_BUDGET } from '../statistics/sample.js';
import type { StoredDeclaration } from './change-limits.js';
import {
  blockerOf,
  breakerScopeOf,
  budgetFrom,
  budgetOf,
  freeTimes,
  frontOf,
  limitOfPermit,
  ofKey,
  rateMaxOf,
  sharedPermit,
  permitHolders,
  type StoredBudget,
} from '../sql/limit-facts.js';
import { orderedQueueId, orderedQueueIdOf, permitText } from '../sql/stored-permits.js';
import type { Permit } from '../../../jobs/rules/permits.js';
import { scopedKey } from '../../../jobs/rules/tenants.js';
import { tenantIn } from '../sql/job-columns.js';
import { STATUS } from '../sql/job-codes.js';

/** When the jobs that wait for limits are counted, at most this many of the limits' per-key queues are read. */
const MAX_KEY_QUEUES = 12_000;
/**
 * When the jobs that wait for limits are counted, about this many jobs are read in total. The budget is split evenly
 * among the limits, and then among each limit's per-key queues. A job with several limits is in a queue of its first
 * limit.
 */
const MAX_QUEUED_JOBS_READ = 20_000;
/**
 * The number of waiting jobs in a large table is estimated from a random sample of its pages. The sample is scaled up
 * only if it has at least this many matching jobs. With fewer, it may have hit the only page that has such jobs.
 */
const MIN_SAMPLED_JOBS = 100;
/**
 * The list of a limit's keys includes keys that are on hold, have an open breaker, or are blocked by a failed job. At
 * most this many keys of each kind are read.
 */
const MAX_STOPPED_KEYS = 1_000;

const NOW = askedAt('$1');

const selectNames: MakeStatement = (schema) => ({
  text: `select name from ${schema}.limit_rule order by name`,
});

export async function limitNames(session: PostgresSession): Promise<string[]> {
  return (await session.app(selectNames)).map(({ name }) => name as string);
}

const selectDeclared: MakeStatement = (schema) => ({
  text: `select declared::text as declared from ${schema}.limit_rule where name = $1::text`,
});

export async function findDeclared(
  session: PostgresSession,
  name: string,
  transaction?: StoreTransaction,
): Promise<(StoredDeclaration & { readonly name: string }) | undefined> {
  const [row] = await session.planned(selectDeclared, [name], transaction);
  return row && { ...(JSON.parse(row['declared'] as string) as StoredDeclaration), name };
}

/**
 * Returns recursive CTEs that count the running and waiting jobs of each subject (a limit, or one key of a limit). The
 * result is `counts (subject, running, waiting, approximate)`.
 *
 * A small job table is read completely. In a large table, only the first jobs of each per-key queue are read, so a
 * short queue is still counted exactly. The length of a long queue is estimated from a sample of the table. The CTE
 * `beyond` has a row if there were too many queues to read them all.
 *
 * @param subjects - A query for the subjects under which a job `j` is counted. The query can read `j.turns` and
 * `j.rate_turns`.
 * @param ownQueue - SQL for the id of one queue from which more jobs are read than from the others.
 */
function counting(schema: string, subjects: string, ownQueue = 'null::uuid'): string {
  const nextKeyQueue = (after: string): string => `
    select j.line, ${limitOfPermit('j.turns[1]')} as name from ${schema}.job j where ${isInKeyQueue('j')} and ${after}
     order by j.line, ${positionOf('j')}, j.id limit 1`;
  return `
${survey(schema, 'live', `case when ${isWaiting('j', NOW)} then j.turns end as turns, j.rate_turns`, DEFAULT_READ_BUDGET)},
lines as (
  select f.*, 1 as hops from (${nextKeyQueue(IS_ESTIMATED)}) f
  union all
  select n.*, l.hops + 1 from lines l cross join lateral (${nextKeyQueue('j.line > l.line')}) n where l.hops <= ${MAX_KEY_QUEUES}
),
beyond as materialized (select from lines where hops > ${MAX_KEY_QUEUES}),
shares as materialized (
  select line, greatest(1, ${MAX_QUEUED_JOBS_READ} / (select count(distinct name) from lines) / count(*) over (partition by name)) as most
    from lines where line is distinct from ${ownQueue}
  union all
  select ${ownQueue}, ${MAX_QUEUED_JOBS_READ} where ${ownQueue} is not null and ${IS_ESTIMATED}
),
seen as (
  select turns, rate_turns, 1 as running, 0 as in_lines, false as is_cut, 0::bigint as weight from (${permitHolders(schema, NOW)}) j
  union all
  select j.turns, j.rate_turns, 0, ${isWaiting('j', NOW)}::int, j.no > s.most, 0 from shares s cross join lateral (
    select f.*, row_number() over () as no from (${frontOf(schema, 's.line', 's.most + 1', `${positionOf('q')} <= ${NOW}`)}) f) j
  union all
  select turns, rate_turns, 0, 0, false, weight from surveyed where turns is not null
),
sums as (
  select t.subject, sum(running) as running, sum(in_lines) as in_lines, sum(weight) as estimate,
         count(*) filter (where weight > 0) as surveyed, count(*) filter (where weight > 1) as drawn,
         bool_or(is_cut) or exists (select from beyond) as is_cut
    from seen j cross join lateral (${subjects}) t (subject) group by t.subject
),
counts as materialized (
  select subject, running, approximate,
         case when not ${IS_ESTIMATED} then estimate when not approximate then in_lines
              else greatest(in_lines, case when drawn < ${MIN_SAMPLED_JOBS} then surveyed else estimate end) end as waiting
    from sums, lateral (select ${IS_ESTIMATED} and (is_cut or surveyed > in_lines) as approximate) a
)`;
}

/**
 * The count columns for the row `c` of `counts`. The columns have defaults, because a subject without jobs has no row.
 */
const COUNTED = `coalesce(c.running, 0) as running, coalesce(c.waiting, 0) as waiting,
         coalesce(c.approximate, exists (select from beyond)) as approximate`;

const isKeyed = (part: keyof StoredDeclaration['keyed']): string =>
  `(r.declared #>> '{keyed,${part}}')::boolean`;

/** Returns SQL for when the breaker `permit` of the limit `r` has opened. Null if it is closed or no longer declared. */
const openedAtOf = (schema: string, permit: string): string =>
  `(select b.opened_at from ${schema}.limit_breaker b where b.turn = ${permit} and b.is_open and ${breakerScopeOf('r')} is not null)`;

/**
 * Lists the limit named `$2`, or all limits if `$2` is null. `$1` is the clock offset. `nextFreeAt` is the time when
 * the limit lets the next job start. It ignores per-key rates, because that time then differs for each key.
 */
const selectLimits: MakeStatement = (schema) => ({
  text: `
with recursive ${counting(schema, `select ${limitOfPermit('turn')} from unnest(j.turns) as turn`)}
select json_strip_nulls(to_json(f))::text as row from (
  select r.name, r.declared, r.concurrency, r.rate_max as max, r.rate_ms as "durationMs", r.paused_at as "pausedAt", ${COUNTED},
         case when r.has_key_numbers then (select nullif(count(*), 0) from ${schema}.limit_key k where ${isOfLimit('k.turn', 'r.name')}) end as "changedKeys",
         ${openedAtOf(schema, sharedPermit('r.name'))} as "openedAt",
         (select count(*) from ${schema}.limit_breaker b where b.is_open and ${isOfLimit('b.turn', 'r.name')} and b.turn <> ${sharedPermit('r.name')}) as "openKeys",
         case when not ${isKeyed('rateLimit')} and r.declared -> 'perTenant' is null then ${budgetOf(schema, 'r', sharedPermit('r.name'), NOW)} end as budget,
         ${freeTimes(schema, 'r', [sharedPermit('r.name'), sharedPermit('r.name')], NOW, `case when not ${isKeyed('rateLimit')} then ${rateMaxOf('r')} end`)}
    from ${schema}.limit_rule r left join counts c on c.subject = r.name
   where $2::text is null or r.name = $2::text
) f order by f.name`,
});

/** The columns that a limit and a key have in common. The numbers are those that were set at run time. */
interface UseRow extends LimitUse {
  readonly concurrency?: number;
  readonly max?: number;
  readonly durationMs: number;
  readonly openedAt?: Date;
  readonly budget?: StoredBudget;
}

interface LimitRow extends UseRow {
  readonly name: string;
  readonly declared: StoredDeclaration;
  readonly changedKeys?: number;
  readonly openKeys: number;
  readonly pausedAt?: Date;
}

export async function listLimits(session: PostgresSession, name?: string): Promise<LimitInfo[]> {
  // Skip the expensive count if there are no limits. Metrics call this repeatedly, even in apps that use no limits.
  if (name === undefined && (await limitNames(session)).length === 0) return [];
  return (await read<LimitRow>(session, selectLimits, [name ?? null])).map((row) => {
    const { jobs, keyed, concurrency, rateLimit, breaker } = row.declared;
    const changed = changedOf(row);
    return {
      name: row.name,
      jobs,
      keyed,
      ...(row.declared.perTenant && { perTenant: true }),
      ...(row.declared.hasCost && { hasCost: true }),
      concurrency: changed?.concurrency ?? concurrency,
      rateLimit: changed?.rateLimit ?? rateLimit,
      declared: { concurrency, rateLimit },
      changed,
      changedKeys: row.changedKeys,
      pausedAt: row.pausedAt,
      breaker: breaker && {
        failures: breaker.failures,
        windowMs: breaker.windowMs,
        holdMs: breaker.holdMs,
        ...breakerState(row.openedAt, row.heldUntil),
        openKeys: row.openKeys,
      },
      ...useOf(row),
    };
  });
}

/**
 * Lists the `$3` busiest keys of the limit `$2`, or only the key `$4` if that is not null. `$1` is the clock offset. A
 * job counts under both its concurrency key and its rate key. Keys that are stopped or have their own numbers are
 * listed even if they have no live jobs. Among keys without jobs, the stopped keys come first. If `$5` is not null,
 * only the keys of that tenant are listed. Its scoped keys start with `$6`.
 */
const selectKeys: MakeStatement = (schema) => {
  const shared = sharedPermit('$2::text');
  const asked = `(${shared} || $4::text)`;
  const isListed = (permit: string): string =>
    `($5::text is null or ${permit} = ${shared} || $5::text or starts_with(${permit}, ${shared} || $6::text))`;
  const subjects = `
    select k.turn from unnest(j.turns, j.rate_turns) as t (turn, rate_turn),
           unnest(array[t.turn, nullif(nullif(t.rate_turn, t.turn), ${shared})]) as k (turn)
     where starts_with(k.turn, ${shared}) and ${isListed('k.turn')}`;
  const ratePermit = `case when ${isKeyed('concurrency')} and not ${isKeyed('rateLimit')} and r.declared -> 'perTenant' is null then ${shared} else k.turn end`;
  return {
    text: `
with recursive ${counting(schema, subjects, orderedQueueIdOf(asked))},
stopped (turn) as (
  (select d.turns[1] from ${schema}.dead_letter d where ${blocksKeyQueue('d')} and ${isListed('d.turns[1]')}
    order by d.line limit ${MAX_STOPPED_KEYS})
  union
  (select h.turn from ${schema}.limit_hold h
    where starts_with(h.turn, ${shared}) and h.turn <> ${shared} and h.until > ${NOW} and ${isListed('h.turn')}
    order by h.turn limit ${MAX_STOPPED_KEYS})
  union
  (select b.turn from ${schema}.limit_breaker b
    where b.is_open and ${isOfLimit('b.turn', '$2::text')} and b.turn <> ${shared} and ${isListed('b.turn')}
    order by b.turn limit ${MAX_STOPPED_KEYS})
),
chosen as materialized (
  select k.turn, ${COUNTED},
         coalesce(c.running + c.waiting, 0) = 0 and k.turn not in (select turn collate "C" from stopped) as is_idle from (
    select subject collate "C" as turn from counts where $4::text is null and running + waiting > 0
    union select turn collate "C" from stopped where $4::text is null and starts_with(turn, ${shared})
    union (select turn from ${schema}.limit_key where $4::text is null and ${isOfLimit('turn', '$2::text')} and ${isListed('turn')}
            order by turn limit $3::int)
    union select ${asked} where $4::text is not null
  ) k left join counts c on c.subject collate "C" = k.turn
   order by coalesce(c.running + c.waiting, 0) desc, is_idle, k.turn limit $3::int
)
select json_strip_nulls(to_json(f))::text as row from (
  select substr(k.turn, length(${shared}) + 1) as key, k.running, k.waiting, k.approximate, k.is_idle,
         n.concurrency, n.rate_max as max, n.rate_ms as "durationMs", ${openedAtOf(schema, `nullif(k.turn, ${shared})`)} as "openedAt",
         ${blockerOf(schema, orderedQueueIdOf('k.turn'))} as "heldBy", ${freeTimes(schema, 'r', ['k.turn', ratePermit], NOW)},
         ${budgetOf(schema, 'r', ratePermit, NOW)} as budget
    from chosen k left join ${schema}.limit_rule r on r.name = $2::text left join ${schema}.limit_key n on n.turn = k.turn
) f order by f.running + f.waiting desc, f.is_idle, f.key collate "C"`,
  };
};

export async function limitKeys(
  session: PostgresSession,
  name: string,
  which: WhichKeys,
): Promise<LimitKeyInfo[]> {
  const rows = await read<UseRow & Pick<LimitKeyInfo, 'key' | 'heldBy'>>(session, selectKeys, [
    name,
    which.maxKeys,
    which.key ?? null,
    which.tenant ?? null,
    scopedKey(which.tenant ?? ''),
  ]);
  return rows.map((row) => ({
    key: row.key,
    ...useOf(row),
    heldBy: row.heldBy,
    changed: changedOf(row),
    breaker: row.openedAt && breakerState(row.openedAt, row.heldUntil),
  }));
}

/** Lists which of the permits `$2` are used up. `$3` has their declared concurrencies, and `$1` is the clock offset. */
const selectFullPermits: MakeStatement = (schema) => ({
  text: `
select p.no from unnest($2::text[], $3::int[]) with ordinality as p (turn, concurrency, no)
  join (select turn, count(*) as running from (${permitHolders(schema, NOW)}) j, unnest(j.turns) as turn group by turn) h
    on h.turn = p.turn
  left join ${schema}.limit_rule r on r.name = ${limitOfPermit('p.turn')}
 where h.running >= coalesce(${ofKey(schema, 'p.turn', 'concurrency')}, r.concurrency, p.concurrency) order by p.no`,
});

export async function fullPermits(
  session: PostgresSession,
  permits: readonly HeldPermit[],
): Promise<HeldPermit[]> {
  const parameters = [
    session.offsetMs,
    permits.map(({ limit, key }) => permitText(limit, key)),
    permits.map(({ concurrency }) => concurrency ?? null),
  ];
  const rows = await session.byWorker(selectFullPermits, parameters);
  return rows.flatMap(({ no }) => permits[Number(no) - 1] ?? []);
}

const isOfNoOtherTenant = (alias: string): string =>
  `($3::text is null or coalesce(${tenantIn(alias)} = $3::text, true))`;

/** Selects the waiting jobs and the blocking jobs of the queue `l`. */
const frontsWhere = (schema: string, condition: (alias: string) => string, limit: '1' | 'all'): string => `
    (select j.turns[1], j.id, j.metadata, j.limit_key, false, j.claim_seq > 0 and ${isWaiting('j', NOW)}, ${positionOf('j')} from ${schema}.job j
      where j.line = l.line and ${isInKeyQueue('j')} and ${condition('j')} order by j.line, ${positionOf('j')}, j.id limit ${limit})
    union all
    (select d.turns[1], d.id, d.metadata, d.limit_key, false, false, to_timestamp(0) from ${schema}.dead_letter d
      where d.line = l.line and ${blocksKeyQueue('d')} and ${condition('d')} order by d.line limit ${limit})`;

/** Lists the running, first and blocking jobs of the ordered queues `$2`. `$1` is the clock offset, and `$3` a tenant or null. */
const selectQueueFronts: MakeStatement = (schema) => ({
  text: `
select json_strip_nulls(json_build_object('queue', turn, 'id', id, 'atMs', date_part('epoch', place) * 1000, 'limitKey', limit_key,
                                          'isRunning', is_running, 'isReleased', is_released))::text as row,
       case when $3::text is not null and ${tenantIn('e')} is null then metadata::text end as metadata from (
  select j.turns[1] as turn, j.id, j.metadata, j.limit_key, true as is_running, false as is_released,
         greatest(j.created_at, case when j.executions = (j.begun_at is not null)::int then j.scheduled_at end) as place
    from (select * from ${schema}.job r where r.status = ${STATUS.running} and r.line is not null order by r.bucket offset 0) j
   where j.line = any ($2::uuid[]) and ${isOfNoOtherTenant('j')}
  union all
  select f.* from unnest($2::uuid[]) as l (line) cross join lateral (
    ${frontsWhere(schema, (alias) => `($3::text is null or ${tenantIn(alias)} = $3::text)`, '1')}
    union all
    ${frontsWhere(schema, (alias) => `$3::text is not null and ${tenantIn(alias)} is null`, 'all')}) f
) e`,
});

export async function queueFronts(
  session: PostgresSession,
  queues: readonly Pick<Permit, 'limit' | 'key'>[],
  tenant?: string,
): Promise<QueuedEntry[]> {
  const queueIds = queues.map(({ limit, key }) => orderedQueueId(limit, key));
  const rows = await session.byWorker(selectQueueFronts, [session.offsetMs, queueIds, tenant ?? null]);
  return rows.map(({ row, metadata }) => ({
    ...(JSON.parse(row as string) as QueuedEntry),
    ...(typeof metadata === 'string' && { metadata: JSON.parse(metadata) as unknown }),
  }));
}

const selectOpenBreaker: MakeStatement = (schema) => ({
  text: `select 1 from ${schema}.limit_breaker where turn = $1::text and is_open`,
});

export async function isBreakerOpen(session: PostgresSession, limit: string, key: string): Promise<boolean> {
  return (await session.byWorker(selectOpenBreaker, [permitText(limit, key)])).length > 0;
}

function changedOf({ concurrency, max, durationMs }: UseRow): LimitNumbers | undefined {
  const rateLimit = max === undefined ? undefined : { max, durationMs };
  return (concurrency ?? rateLimit) ? { concurrency, rateLimit } : undefined;
}

function useOf({ running, waiting, approximate, heldUntil, nextFreeAt, budget }: UseRow): LimitUse {
  const ofBudget = budget && budgetUse(budgetFrom(budget), nextFreeAt, new Date(budget.nowMs));
  return { running, waiting, approximate, heldUntil, nextFreeAt, ...ofBudget };
}

async function read<Stored>(
  session: PostgresSession,
  statement: MakeStatement,
  parameters: readonly unknown[],
): Promise<Stored[]> {
  return parseRows(await session.indexed(statement, [session.offsetMs, ...parameters]), reviveTimes);
}
