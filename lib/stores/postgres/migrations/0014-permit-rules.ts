/**
 * The rules for a single permit that the SQL functions `admit`, `would_admit` and `next_admission_in` share: which
 * numbers apply to the permit, and which nodes may get it. The SQL must not change once it is released. See
 * 0014-candidates.ts for the terms in the SQL.
 */
import { DEBOUNCE_SUFFIX, FEATURE_LIMIT } from './frozen.js';

/** SQL for the position of a permit's limit in `limit_names`. Null if the node does not declare that limit. */
export const limitOf = (permit: string): string =>
  `array_position(limit_names, split_part(${permit}, E'\\t', 1))`;

/** SQL condition: the permit belongs to the hidden limit of a debounced job. */
export const isForDebounce = (permit: string): string =>
  `(split_part(${permit}, E'\\t', 1) collate "C" like '%${DEBOUNCE_SUFFIX}')`;

/** SQL condition: the permit reserves a job for the nodes that know a feature. */
export const isForFeature = (permit: string): string => `starts_with(${permit}, E'${FEATURE_LIMIT}\\t')`;

/**
 * SQL condition: a node with the variable `features` may run the job or key queue `j`. The permits for features come
 * last, so other jobs need no function call.
 */
export const knowsFeaturesOf = (j: string): string =>
  `(not ${isForFeature(`${j}.turns[cardinality(${j}.turns)]`)} or has_features(features, ${j}.turns))`;

/** SQL for the features of the node that owns the bucket `b`. Null for a node of an older release. */
export const featuresOf = (b: string): string =>
  `(select n.features from node n where n.id = ${b}.node_id and n.epoch = ${b}.node_epoch)`;

/** SQL for a column of the permit's row in `limit_key`. The row is only read if some key has its own numbers. */
const ofKey = (permit: string, column: string): string =>
  `case when has_key_numbers then (key_numbers(${permit})).${column} end`;

/**
 * SQL for the number of jobs that may hold a permit at once, or null if unlimited. The limit of a debounced job also
 * applies on a node that does not declare it.
 */
export const concurrencyAt = (permit: string, no = limitOf(permit)): string =>
  `coalesce(${ofKey(permit, 'concurrency')}, numbers[${no}], case when ${isForDebounce(permit)} then 1 end)`;

/** SQL for the number of starts that a permit's rate allows, or null if there is no rate. */
export const rateAt = (permit: string, no = limitOf(permit)): string =>
  `coalesce(${ofKey(permit, 'rate_max')}, rates[${no}])`;

/** SQL for how long the starts under a permit's rate are kept, in milliseconds. */
export const keptSpanAt = (permit: string): string =>
  `greatest(${ofKey(permit, 'rate_ms')}, kept_spans[${limitOf(permit)}])`;

/** SQL for a row `(room, free_at)`, which says how many starts the rate and the holds of a permit allow. */
export const rateRoomAt = (permit: string): string =>
  `rate_room(${permit}, ${rateAt(permit)}, coalesce(${ofKey(permit, 'rate_ms')}, spans[${limitOf(permit)}]), clock)`;

export const PERMIT_FUNCTIONS = `
-- True if "features" has every feature for which a job with these permits is reserved.
create or replace function $schema$.has_features(features text[], turns text[]) returns boolean language plpgsql immutable as $ratchet$
declare
  turn text;
begin
  foreach turn in array turns loop
    if ${isForFeature('turn')} and (split_part(turn, E'\\t', 2) = any (features)) is not true then return false; end if;
  end loop;
  return true;
end
$ratchet$;

-- The numbers that were set for one key of a limit. A function, because a subquery would slow down the start of every
-- statement that contains it, even where no key has its own numbers.
create or replace function $schema$.key_numbers(of_turn text, out concurrency integer, out rate_max integer, out rate_ms float8)
language plpgsql stable as $ratchet$
begin
  select k.concurrency, k.rate_max, k.rate_ms into concurrency, rate_max, rate_ms from limit_key k where k.turn = of_turn collate "C";
end
$ratchet$;
`;
