/**
 * What people see of limits. No count is kept anywhere, and no index knows limits or keys, since either would slow every job down.
 * So jobs are counted when somebody asks, and only so many are read.
 */
import type { LimitInfo, LimitKeyInfo, LimitNumbers, LimitUse } from '../../../store/limit-store.js';
import { holdsLine, placeOf, standsInLine } from '../migrations/0010-limits.js';
import { askedAt, isWaiting } from '../query/live-status.js';
import { ownTransaction, type PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql.js';
import { IS_ESTIMATED, survey, USUAL_REACH } from '../statistics/sample.js';
import type { StoredDeclaration } from './change-limits.js';
import {
  blockerOf,
  freeTimes,
  frontOf,
  limitOfTurn,
  rateMaxOf,
  reviveTimes,
  sharedTurn,
  turnHolders,
} from './limit-facts.js';
import { orderedLineOf } from './stored-turns.js';

const MOST_LINES = 12_000;
/** Jobs that are read in those lines, about: shared evenly by their first limits, and there by the lines. */
const MOST_IN_LINES = 20_000;
/** A sample with fewer jobs of a kind may have met the one page that has any. */
const LEAST_DRAWN = 100;
/** Holds, and failed jobs that hold lines, whose keys are considered. */
const MOST_STOPPED = 1_000;

const NOW = askedAt('$1');

const selectNames: MakeStatement = (schema) => ({
  text: `select name from ${schema}.limit_rule order by name`,
});

export async function limitNames(session: PostgresSession): Promise<string[]> {
  return (await session.app(selectNames)).map(({ name }) => name as string);
}

/**
 * Recursive CTEs that end in `counts (subject, running, waiting, approximate)`, and `beyond`, which has a row if lines were left out.
 *
 * A small table is read whole. In a large one the front of each line is read, so that a short line is counted exactly whatever stands
 * beside it; for what is longer than that the sample of the table speaks.
 *
 * @param subjects - a query for what a job `j` with `turns` and `rate_turns` counts for.
 * @param ownLine - one that is read further than the others.
 */
function counting(schema: string, subjects: string, ownLine = 'null::uuid'): string {
  const nextLine = (after: string): string => `
    select j.line, ${limitOfTurn('j.turns[1]')} as name from ${schema}.job j where ${standsInLine('j')} and ${after}
     order by j.line, ${placeOf('j')}, j.id limit 1`;
  return `
${survey(schema, 'live', `case when ${isWaiting('j', NOW)} then j.turns end as turns, j.rate_turns`, USUAL_REACH)},
lines as (
  select f.*, 1 as hops from (${nextLine(IS_ESTIMATED)}) f
  union all
  select n.*, l.hops + 1 from lines l cross join lateral (${nextLine('j.line > l.line')}) n where l.hops <= ${MOST_LINES}
),
beyond as materialized (select from lines where hops > ${MOST_LINES}),
shares as materialized (
  select line, greatest(1, ${MOST_IN_LINES} / (select count(distinct name) from lines) / count(*) over (partition by name)) as most
    from lines where line is distinct from ${ownLine}
  union all
  select ${ownLine}, ${MOST_IN_LINES} where ${ownLine} is not null and ${IS_ESTIMATED}
),
seen as (
  select turns, rate_turns, 1 as running, 0 as in_lines, false as is_cut, 0::bigint as weight from (${turnHolders(schema, NOW)}) j
  union all
  select j.turns, j.rate_turns, 0, ${isWaiting('j', NOW)}::int, j.no > s.most, 0 from shares s cross join lateral (
    select f.*, row_number() over () as no from (${frontOf(schema, 's.line', 's.most + 1', `${placeOf('q')} <= ${NOW}`)}) f) j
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
              else greatest(in_lines, case when drawn < ${LEAST_DRAWN} then surveyed else estimate end) end as waiting
    from sums, lateral (select ${IS_ESTIMATED} and (is_cut or surveyed > in_lines) as approximate) a
)`;
}

/** Of a row `c` of `counts`, which may be missing. */
const COUNTED = `coalesce(c.running, 0) as running, coalesce(c.waiting, 0) as waiting,
         coalesce(c.approximate, exists (select from beyond)) as approximate`;

const isKeyed = (part: keyof StoredDeclaration['keyed']): string =>
  `(r.declared #>> '{keyed,${part}}')::boolean`;

/** `$1` offset, `$2` a name or null. A rate by key has no next start as a whole. */
const selectLimits: MakeStatement = (schema) => ({
  text: `
with recursive ${counting(schema, `select ${limitOfTurn('turn')} from unnest(j.turns) as turn`)}
select json_strip_nulls(to_json(f))::text as row from (
  select r.name, r.declared, r.concurrency, r.rate_max as max, r.rate_ms as "durationMs", r.paused_at as "pausedAt", ${COUNTED},
         ${freeTimes(schema, 'r', [sharedTurn('r.name'), sharedTurn('r.name')], NOW, `case when not ${isKeyed('rateLimit')} then ${rateMaxOf('r')} end`)}
    from ${schema}.limit_rule r left join counts c on c.subject = r.name
   where $2::text is null or r.name = $2::text
) f order by f.name`,
});

interface LimitRow extends LimitUse {
  readonly name: string;
  readonly declared: StoredDeclaration;
  readonly concurrency?: number;
  readonly max?: number;
  readonly durationMs: number;
  readonly pausedAt?: Date;
}

export async function listLimits(session: PostgresSession, name?: string): Promise<LimitInfo[]> {
  // Metrics ask again and again, also in apps without limits.
  if (name === undefined && (await limitNames(session)).length === 0) return [];
  return (await read<LimitRow>(session, selectLimits, [name ?? null])).map((row) => {
    const { jobs, keyed, concurrency, rateLimit } = row.declared;
    const changed: LimitNumbers = {
      concurrency: row.concurrency,
      rateLimit: row.max === undefined ? undefined : { max: row.max, durationMs: row.durationMs },
    };
    return {
      name: row.name,
      jobs,
      keyed,
      concurrency: changed.concurrency ?? concurrency,
      rateLimit: changed.rateLimit ?? rateLimit,
      declared: { concurrency, rateLimit },
      changed: (changed.concurrency ?? changed.rateLimit) ? changed : undefined,
      pausedAt: row.pausedAt,
      ...useOf(row),
    };
  });
}

/**
 * `$1` offset, `$2` name, `$3` how many, `$4` a key or null. A job counts under the key of its concurrency and under that of its rate.
 * Keys that are stopped are there without a job too.
 */
const selectKeys: MakeStatement = (schema) => {
  const shared = sharedTurn('$2::text');
  const asked = `(${shared} || $4::text)`;
  const subjects = `
    select k.turn from unnest(j.turns, j.rate_turns) as t (turn, rate_turn),
           unnest(array[t.turn, nullif(nullif(t.rate_turn, t.turn), ${shared})]) as k (turn)
     where starts_with(k.turn, ${shared})`;
  const rateTurn = `case when ${isKeyed('concurrency')} and not ${isKeyed('rateLimit')} then ${shared} else k.turn end`;
  return {
    text: `
with recursive ${counting(schema, subjects, orderedLineOf(asked))},
stopped (turn) as (
  (select d.turns[1] from ${schema}.dead_letter d where ${holdsLine('d')} order by d.line limit ${MOST_STOPPED})
  union
  (select h.turn from ${schema}.limit_hold h
    where starts_with(h.turn, ${shared}) and h.turn <> ${shared} and h.until > ${NOW} order by h.turn limit ${MOST_STOPPED})
),
chosen as materialized (
  select k.turn, ${COUNTED} from (
    select subject collate "C" as turn from counts where $4::text is null and running + waiting > 0
    union select turn collate "C" from stopped where $4::text is null and starts_with(turn, ${shared})
    union select ${asked} where $4::text is not null
  ) k left join counts c on c.subject collate "C" = k.turn
   order by coalesce(c.running + c.waiting, 0) desc, k.turn limit $3::int
)
select json_strip_nulls(to_json(f))::text as row from (
  select substr(k.turn, length(${shared}) + 1) as key, k.running, k.waiting, k.approximate,
         ${blockerOf(schema, orderedLineOf('k.turn'))} as "heldBy", ${freeTimes(schema, 'r', ['k.turn', rateTurn], NOW)}
    from chosen k left join ${schema}.limit_rule r on r.name = $2::text
) f order by f.running + f.waiting desc, f.key collate "C"`,
  };
};

export async function limitKeys(
  session: PostgresSession,
  name: string,
  which: { readonly most: number; readonly key?: string },
): Promise<LimitKeyInfo[]> {
  const rows = await read<LimitKeyInfo>(session, selectKeys, [name, which.most, which.key ?? null]);
  return rows.map((row) => ({ key: row.key, ...useOf(row), heldBy: row.heldBy }));
}

function useOf({ running, waiting, approximate, heldUntil, nextFreeAt }: LimitUse): LimitUse {
  return { running, waiting, approximate, heldUntil, nextFreeAt };
}

async function read<Stored>(
  session: PostgresSession,
  statement: MakeStatement,
  parameters: readonly unknown[],
): Promise<Stored[]> {
  const rows = await ownTransaction(session, (inside) =>
    session.app(statement, [session.offsetMs, ...parameters], inside),
  );
  return rows.map(({ row }) => JSON.parse(row as string, reviveTimes) as Stored);
}
