/**
 * The SQL that reads and changes the extras in a job's metadata, for the statements that add tags or record outcomes.
 * The metadata must keep the form that jobs/values/job-extras.ts describes.
 */
import { EXTRAS_KEY } from '../../../jobs/values/job-extras.js';
import { ORDER_FIELDS, type OrderField } from '../key-order/stored-orders.js';

/** Returns SQL for the extras in the column `metadata`, which are an empty object if the job has none. */
export const extrasIn = (metadata: string): string => `coalesce(${metadata} -> '${EXTRAS_KEY}', '{}')`;

/** Returns SQL for `metadata` with the object `extras` as its extras. */
export function withExtrasIn(metadata: string, extras: string): string {
  return `case when ${metadata} is null then jsonb_build_object('${EXTRAS_KEY}', ${extras})
              when jsonb_typeof(${metadata}) = 'object' and ${metadata} <> '{}' then ${metadata} || jsonb_build_object('${EXTRAS_KEY}', ${extras})
              else jsonb_build_object('${EXTRAS_KEY}', ${extras} || jsonb_build_object('metadata', ${metadata})) end`;
}

/** Returns SQL for `metadata` with one field of its extras set to `value`. */
export const withExtra = (metadata: string, field: OrderField, value: string): string =>
  withExtrasIn(metadata, `${extrasIn(metadata)} || jsonb_build_object('${field}', ${value})`);

/** Returns SQL for the costs of the live job `j` as a JSON object by limit, or null. A job that continues after a wait has none. */
export const costsToPay = (schema: string, j: string): string =>
  `case when ${j}.metadata #> '{${EXTRAS_KEY},costs}' is null then null when not ${schema}.is_resumed(${j}) then ${j}.metadata #> '{${EXTRAS_KEY},costs}' end`;

/** Returns SQL for one of the orders in `metadata`, or null. */
export const orderIn = (metadata: string, field: OrderField): string =>
  `(${metadata} #>> '{${EXTRAS_KEY},${field}}')`;

/** Returns an SQL condition that is true if `metadata` has nothing but orders, so that the job was enqueued without metadata. */
export const hasOnlyOrders = (metadata: string): string =>
  `case when ${metadata} -> '${EXTRAS_KEY}' is null then false
        else ${metadata} - '${EXTRAS_KEY}' = '{}' and ${extrasIn(metadata)} - '{${ORDER_FIELDS.join()}}'::text[] = '{}' end`;

/**
 * Returns SQL for `metadata` with the `orders` that `outputOrders` has written, which may be null. Metadata that needs no
 * change is not rebuilt, so that a progress report does not write large metadata again.
 */
export function withOutputOrders(metadata: string, orders: string): string {
  return `case when ${orders} is null then ${metadata}
              when coalesce(${orders} -> 'resultOrder', ${orders} -> 'resultGaps') is not null
                or ${orders} ->> 'progressOrder' is distinct from ${orderIn(metadata, 'progressOrder')}
              then ${withExtrasIn(metadata, `${extrasIn(metadata)} || ${orders}`)}
              else ${metadata} end`;
}

/** Returns SQL for the options of the job's enqueue that the table `job_history` has no columns for. */
export const runOptionsOf = (row: string): string =>
  `jsonb_strip_nulls(jsonb_build_object('id', ${row}.id, 'backoff', ${row}.backoff, 'timeoutMs', ${row}.timeout_ms, 'limitKey', ${row}.limit_key))`;

/** An SQL condition that is true if the job has such options. */
export const hasRunOptions = (row: string): string =>
  `(${row}.backoff is not null or ${row}.timeout_ms is not null or ${row}.limit_key is not null)`;

/**
 * Returns SQL for the metadata of a job that gets its first step. The metadata takes the job's options along to the history,
 * where a fork needs them.
 */
export const withRunOptions = (row: string): string =>
  `case when ${hasRunOptions(row)} and ${row}.metadata #>> '{${EXTRAS_KEY},runOptions,id}' is distinct from ${row}.id::text
        then ${withExtrasIn(`${row}.metadata`, `${extrasIn(`${row}.metadata`)} || jsonb_build_object('runOptions', ${runOptionsOf(row)})`)}
        else ${row}.metadata end`;
