/**
 * Contains the SQL that reads version marks. A mark is a large number that is added to the column `version` when a job
 * records steps (see jobs/definition/steps.ts). The views and functions in schema/ read marks
 * too, so both must give the same results.
 *
 * A job without steps may have a real version that is so high that it seems to include `HASHED_KEYS_MARK`. A claim
 * tells the two cases apart by the version of the job's handler. Other queries check whether the job has step records.
 */
import { HASHED_KEYS_MARK, MAX_STEPS_VERSION, STEPS_MARK } from '../../../jobs/definition/steps.js';

export const isInHashedRange = (version: string): string =>
  `${version} between ${HASHED_KEYS_MARK + 1} and ${HASHED_KEYS_MARK + MAX_STEPS_VERSION}`;

const hasHashedMark = (schema: string, row: string): string =>
  `(${isInHashedRange(`${row}.version`)} and (select true from ${schema}.step mark where mark.job_id = ${row}.id limit 1) is true)`;

/** Returns a SQL condition that is true if the job has recorded steps. */
export const hasMark = (schema: string, row: string): string =>
  `(${row}.version > ${STEPS_MARK} or ${hasHashedMark(schema, row)})`;

/**
 * Returns the SQL for the version with which the job was enqueued. It subtracts the large number (the mark) that is
 * added to the column `version` when a job records steps.
 */
export const withoutMark = (schema: string, row: string): string =>
  `case when ${row}.version > ${STEPS_MARK} then ${row}.version - ${STEPS_MARK}
        when ${hasHashedMark(schema, row)} then ${row}.version - ${HASHED_KEYS_MARK} else ${row}.version end`;
