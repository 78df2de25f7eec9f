/** Pieces of SQL that tell how a limit, a turn or a line stands, for those who only look. */
import { holdsLine, placeOf, standsInLine } from '../migrations/0010-limits.js';
import { keptPermits } from '../migrations/0014-candidates.js';
import { STATUS } from '../job-codes.js';

export const limitOfTurn = (turn: string): string => `split_part(${turn}, E'\\t', 1)`;

/** The turn of a limit's empty key. */
export const sharedTurn = (name: string): string => `(${name} || E'\\t')`;

/** Of a row `r` of `limit_rule`: what was set at run time beats the code. */
export const concurrencyOf = (r: string): string =>
  `coalesce(${r}.concurrency, (${r}.declared ->> 'concurrency')::int)`;
export const rateMaxOf = (r: string): string =>
  `coalesce(${r}.rate_max, (${r}.declared #>> '{rateLimit,max}')::int)`;
export const rateMsOf = (r: string): string =>
  `coalesce(${r}.rate_ms, (${r}.declared #>> '{rateLimit,durationMs}')::float8)`;

/** The turn under which a job's key is put on hold: that of its rate, or that of its concurrency if all jobs share the rate. */
export const holdTurnOf = (turn: string, rateTurn: string): string =>
  `case when right(${rateTurn}, 1) = E'\\t' then ${turn} else ${rateTurn} end`;

/** When the holds on a turn and on all of its limit end, or null. */
export const heldUntil = (schema: string, turn: string, now: string): string => `
  (select max(h.until) from ${schema}.limit_hold h
    where h.turn = any (array[${turn}, ${sharedTurn(limitOfTurn(turn))}]) and h.until > ${now})`;

/** The columns `"heldUntil"` and `"nextFreeAt"` of a turn and its rate turn, at the limit `r`. */
export function freeTimes(
  schema: string,
  r: string,
  [turn, rateTurn]: readonly [string, string],
  now: string,
  max: string = rateMaxOf(r),
): string {
  const held = heldUntil(schema, holdTurnOf(turn, rateTurn), now);
  return `${held} as "heldUntil",
  greatest(${held}, (select free_at from ${schema}.rate_room(${rateTurn}, ${max}, ${rateMsOf(r)}, ${now}))) as "nextFreeAt"`;
}

/** The first rows `q` of a line, by its index. */
export const frontOf = (schema: string, line: string, most: string | number, where = 'true'): string => `
  select q.id, q.status, q.line, q.scheduled_at, q.turns, q.rate_turns, ${placeOf('q')} as place from ${schema}.job q
   where q.line = ${line} and ${standsInLine('q')} and ${where} order by q.line, ${placeOf('q')}, q.id limit ${most}`;

/** The id of the failed job that holds a line, or else of its head if that is paused; or null. */
export const blockerOf = (schema: string, line: string): string => `coalesce(
  (select d.id from ${schema}.dead_letter d where d.line = ${line} and ${holdsLine('d')} order by d.line limit 1),
  (select f.id from (${frontOf(schema, line, 1)}) f where f.status = ${STATUS.paused}))`;

/**
 * Rows `(id, turns, rate_turns, kept_until)` of the jobs that hold permits: no more than the nodes have room for. `kept_until` is set for
 * a handler that keeps its permits after a timeout or cancel.
 */
export const turnHolders = (schema: string, now: string): string => `
  (select j.id, j.turns, j.rate_turns, null::timestamptz as kept_until from ${schema}.job j
    where j.status = ${STATUS.running} and j.line is not null order by j.bucket)
  union all
  select k.job_id, k.turns, k.rate_turns, k.until from (${keptPermits(now, `${schema}.`)}) k`;

/** For `JSON.parse`. No key of these answers is one that users choose. */
export function reviveTimes(key: string, value: unknown): unknown {
  return typeof value === 'string' && /(At|Until)$/.test(key) ? new Date(value) : value;
}
