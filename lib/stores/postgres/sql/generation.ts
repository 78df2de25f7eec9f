/**
 * Contains the SQL that ties a statement to a generation of the database. A new generation starts whenever the server
 * may have lost commits: after a crash, a promotion or a restore. Every statement that makes or uses a claim must
 * contain `requireGeneration`, so that it fails until this process has checked which writes survived
 * (failover-check.ts).
 *
 * The condition is inside the statement, because the app's pool or a pooler can reach the new primary before the engine
 * reconnects. It reads the unlogged table `live_generation`, which PostgreSQL empties after a crash and at a promotion.
 * PostgreSQL's timeline id would miss crashes and restores, and some hosts do not show it.
 *
 * Claim numbers start above the generation's number, which rises by at least a million, so the number of a lost claim is
 * never used again. The sequence for node epochs and lock tokens jumps too.
 */
import type { Statement } from './statements.js';

/**
 * The SQLSTATE that a statement fails with if the database has failed over or restarted, and this process has not
 * checked its writes yet.
 */
export const UNCHECKED_GENERATION = 'RTG01';

/**
 * The database has a counter, its generation, that rises by at least this amount after a failover or crash. Nodes of
 * the last release and `enter_generation` have this value too, so it must not change.
 */
export const GENERATION_GAP = 1_000_000;

/**
 * The SQL placeholder for the last generation that this process has checked for lost writes. The generation is a
 * counter that starts at 0 and rises with each failover or crash. The placeholder is valid SQL for 0, and
 * `forGeneration` replaces it with any later value.
 */
export const CHECKED_GENERATION = '0 /* generation */';

/**
 * Returns a SQL condition that raises an error if the database has failed over or crashed, and this process has not yet
 * checked which writes survived. The server evaluates the condition once, before it reads any row.
 */
export const requireGeneration = (schema: string): string =>
  `(select ${schema}.require_generation(${CHECKED_GENERATION}))`;

/**
 * Returns the SQL for a job's next claim number. Higher numbers are reserved for claims after the next failover. If the
 * next number would reach that range, the current time in milliseconds is used instead. The function `next_claim_seq` has
 * the same rule.
 */
export const nextClaimSeq = (claimSeq: string, generation: string): string =>
  `greatest(${claimSeq} + 1, case when ${claimSeq} < ${generation}::bigint + ${GENERATION_GAP - 1} then ${generation}::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end)`;

/**
 * Fills the generation number, which rises with each failover, into a statement. A prepared statement also gets a new
 * name, because a connection may have prepared the text with an earlier number under the old name.
 */
export function forGeneration<Made extends Statement>(statement: Made, generation: string): Made {
  if (generation === '0' || !statement.text.includes(CHECKED_GENERATION)) return statement;
  return {
    ...statement,
    name: statement.name?.replace(/^(ratchet)?/, `r${BigInt(generation).toString(36)}`),
    text: statement.text.replaceAll(CHECKED_GENERATION, generation),
  };
}
