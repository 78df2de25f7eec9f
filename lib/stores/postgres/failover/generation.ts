/**
 * The SQL that ties a statement to a generation of the database. A new generation starts whenever the server may have lost commits: after a
 * crash, a promotion or a restore. Every statement that makes or uses a claim must contain `requireGeneration`, so that it fails until this
 * process has checked what survived (failover-check.ts).
 *
 * A generation's number is also the base of its claim numbers, so a claim that was lost is never given out again.
 */
import type { Statement } from '../sql.js';

/** The SQLSTATE of a statement that has met a generation which its process has not checked. */
export const UNCHECKED_GENERATION = 'RTG01';

/** The least distance between the numbers of two generations. A migration contains this number. */
export const GENERATION_GAP = 1_000_000;

/** The checked generation inside a statement. It is valid SQL for the first generation, and `forGeneration` fills in any other. */
export const CHECKED_GENERATION = '0 /* generation */';

/** A condition that is true or raises an error. The server evaluates it once, before it reads any row. */
export const requireGeneration = (schema: string): string =>
  `(select ${schema}.require_generation(${CHECKED_GENERATION}))`;

/**
 * The number of a job's next claim. A job that would reach the numbers of the next generation counts by the clock from then on. A
 * migration contains this text.
 */
export const nextClaimSeq = (claimSeq: string, generation: string): string =>
  `greatest(${claimSeq} + 1, case when ${claimSeq} < ${generation}::bigint + ${GENERATION_GAP - 1} then ${generation}::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end)`;

/** A prepared statement gets another name, because its connection may have prepared the text of an earlier generation. */
export function forGeneration<Made extends Statement>(statement: Made, generation: string): Made {
  if (generation === '0' || !statement.text.includes(CHECKED_GENERATION)) return statement;
  return {
    ...statement,
    name: statement.name?.replace(/^(ratchet)?/, `r${BigInt(generation).toString(36)}`),
    text: statement.text.replaceAll(CHECKED_GENERATION, generation),
  };
}
