/**
 * The business key of a schedule, which the jobs of its occurrences carry.
 *
 * A statement decides by its snapshot who holds the key. A job that the snapshot does not show (just committed, or in a transaction
 * that is still open) makes the unique index refuse the whole statement: see {@link isKeyRace}.
 */

import { RECURRENCE_KEYS } from '../../../../jobs/recurrence.js';
import { isLockTimeout, type StoreError } from '../../../store-fault.js';

const INDEX = 'job_business_key';

/** The key that the jobs of a schedule, `s`, carry, or null: those that may overlap could not share one. */
const KEY = `case when s.overlap <> 'allow' then s.business_key end`;

const holder = (schema: string, condition = 'true'): string =>
  `(select j.id from ${schema}.job j where j.business_key = ${KEY} and ${condition} limit 1)`;

/** That key while no live job has it, else null. */
export const freeKey = (schema: string): string => `case when ${holder(schema)} is null then ${KEY} end`;

/** The id of the live job that has that key and is not of the schedule, or null. Its own jobs are a matter of `overlap`. */
export const keyHeldBy = (schema: string): string =>
  holder(schema, `j.metadata ->> '${RECURRENCE_KEYS.schedule}' is distinct from s.id`);

/**
 * True. When `key` is not null, the rest of the statement hardly waits for locks: a transaction of the application that has taken the
 * key may last for minutes, and all schedules are fired on one connection.
 */
export const hardlyWaitsFor = (key: string): string =>
  `case when ${key} is null then true else set_config('lock_timeout', '10ms', true) is not null end`;

interface Refusal {
  readonly constraint?: string;
  readonly where?: string;
  readonly driverError?: Refusal;
}

/** The statement met a job with the key that its snapshot did not show. Nothing was done, and nothing is wrong with the schedule. */
export function isKeyRace(error: unknown): boolean {
  const cause = (error as Partial<StoreError> | undefined)?.cause as Refusal | undefined;
  const { constraint, where = '' } = cause?.driverError ?? cause ?? {};
  return constraint === INDEX || (isLockTimeout(error) && where.includes(INDEX));
}
