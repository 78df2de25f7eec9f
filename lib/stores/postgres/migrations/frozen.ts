/**
 * The values and SQL fragments that the released migrations contain. They are copies, because an edit of the engine's
 * own constants must not change SQL that databases have already run. Nothing here may change, and only migrations
 * import this file. `test/compatibility/released-migrations.spec.ts` says which constants of the engine must equal these
 * copies. Those constants also have the comments that explain the values.
 */

export const STATUS = { pending: 0, running: 1, paused: 2, waiting: 3 } as const;
export const NORMAL_PRIORITY = 2;
export const MAX_BOOSTS = 20;

export const STEPS_MARK = 2_100_000_000;
export const HASHED_KEYS_MARK = 2_050_000_000;
export const MAX_STEPS_VERSION = 47_483_647;

export const LOOP_EXECUTIONS = 10;
export const FAIR_ROUND_EVERY = 4;
export const TRIAL_REPORT_MS = 5_000;
export const KEEP_BREAKER_MS = 604_800_000;

export const GENERATION_GAP = 1_000_000;
export const UNCHECKED_GENERATION = 'RTG01';

export const FEATURE_LIMIT = '#feature';
export const DEBOUNCE_SUFFIX = '#debounce';
export const FAILURE_SUFFIX = '#failed';
export const EXTRAS_KEY = 'ratchet:extras';
export const SCHEDULE_KEY = 'ratchet:schedule';
export const ENCRYPTION_FEATURE = 'encryption';
export const ARCHIVE_FEATURE = 'archive';

export const columnsOf = (row: string, columns: string): string => columns.replaceAll(/\w+/g, `${row}.$&`);

export const nextClaimSeq = (claimSeq: string, generation: string): string =>
  `greatest(${claimSeq} + 1, case when ${claimSeq} < ${generation}::bigint + ${GENERATION_GAP - 1} then ${generation}::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end)`;

export const isInHashedRange = (version: string): string =>
  `${version} between ${HASHED_KEYS_MARK + 1} and ${HASHED_KEYS_MARK + MAX_STEPS_VERSION}`;

const hasHashedMark = (schema: string | undefined, row: string): string =>
  `(${isInHashedRange(`${row}.version`)} and (select true from ${schema ? `${schema}.step` : 'step'} mark where mark.job_id = ${row}.id limit 1) is true)`;

export const hasMark = (schema: string | undefined, row: string): string =>
  `(${row}.version > ${STEPS_MARK} or ${hasHashedMark(schema, row)})`;

export const withoutMark = (schema: string, row: string): string =>
  `case when ${row}.version > ${STEPS_MARK} then ${row}.version - ${STEPS_MARK}
        when ${hasHashedMark(schema, row)} then ${row}.version - ${HASHED_KEYS_MARK} else ${row}.version end`;
