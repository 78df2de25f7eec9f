/**
 * Reads the marks that steps add to the column `version` (see jobs/steps.ts). Migration 13 is built from these pieces, so it needs
 * frozen copies before their text changes.
 *
 * A plain job may have a version that looks like `HASHED_KEYS_MARK`. A claim tells the two apart by the version of its handler, and a
 * reader without a handler by the job's records.
 */
import { HASHED_KEYS_MARK, MOST_STEPS_VERSION, STEPS_MARK } from '../../jobs/steps.js';

export const isInHashedRange = (version: string): string =>
  `${version} between ${HASHED_KEYS_MARK + 1} and ${HASHED_KEYS_MARK + MOST_STEPS_VERSION}`;

const hasHashedMark = (schema: string | undefined, row: string): string =>
  `(${isInHashedRange(`${row}.version`)} and (select true from ${schema ? `${schema}.step` : 'step'} mark where mark.job_id = ${row}.id limit 1) is true)`;

/** The job has recorded steps. The body of a function gives no schema, because that name could end its dollar quotes. */
export const hasMark = (schema: string | undefined, row: string): string =>
  `(${row}.version > ${STEPS_MARK} or ${hasHashedMark(schema, row)})`;

/** The version with which the job was enqueued. */
export const withoutMark = (schema: string, row: string): string =>
  `case when ${row}.version > ${STEPS_MARK} then ${row}.version - ${STEPS_MARK}
        when ${hasHashedMark(schema, row)} then ${row}.version - ${HASHED_KEYS_MARK} else ${row}.version end`;
