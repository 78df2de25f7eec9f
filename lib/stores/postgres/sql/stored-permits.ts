/**
 * Converts between the permits that a job needs (`turns`) and the columns that store them. Also computes the id of the
 * key queue (`line`) in which the job waits. Inserts, outcomes and queries all use this format.
 */
import { hash } from 'node:crypto';
import type { LimitOrder } from '../../../jobs/definition/limits.js';
import { hasCost, type JobPermits, type Permit } from '../../../jobs/rules/permits.js';
import type { NewJob } from '../../../store/jobs/new-job.js';

/**
 * The ways in which jobs that wait for a limit can be ordered. The index of each entry is its value in the column
 * `line_order`.
 */
export const QUEUE_ORDERS: readonly LimitOrder[] = ['none', 'kept', 'held'];

/** The columns that `permitFields` writes, with their SQL types. */
export const PERMIT_COLUMNS_TYPED = 'line uuid, line_order smallint, turns text[], rate_turns text[]';

/**
 * Joins a limit name and a key into the stored name of a permit. A tab is a safe separator, because limit names cannot
 * contain tabs.
 */
export const permitText = (limit: string, key: string): string => `${limit}\t${key}`;

export function splitPermit(text: string): { readonly limit: string; readonly key: string } {
  const tab = text.indexOf('\t');
  return { limit: text.slice(0, tab), key: text.slice(tab + 1) };
}

/**
 * Ordered jobs wait in one queue for each limit and key. Returns the id of that queue. For a job with several limits,
 * pass its first limit.
 */
export const orderedQueueId = (limit: string, key: string): string => idOf(permitText(limit, key));

/** Returns SQL that computes the same id as `orderedQueueId`, from the stored name of a permit. */
export const orderedQueueIdOf = (permit: string): string =>
  `left(encode(sha256(convert_to(${permit}, 'UTF8')), 'hex'), 32)::uuid`;

/** Returns SQL for the id that `permitFields` gives to the queue of the unordered job `j`, in this lane and priority. */
export function unorderedQueueIdOf(lane: string, priority: string): string {
  const parts = [
    'j.name',
    'j.version',
    lane,
    priority,
    'to_json(j.turns)',
    `coalesce(to_json(j.rate_turns), 'null')`,
  ];
  const bytes = parts
    .map((part) => `convert_to((${part})::text, 'UTF8')`)
    .join(` || decode('00', 'hex') || `);
  return `left(encode(sha256(${bytes}), 'hex'), 32)::uuid`;
}

/**
 * Returns the limit columns of a waiting job as the fields of a JSON object, without the braces. The column `line`
 * identifies the queue in which the job waits. Unordered jobs share a queue only if they have the same name, version,
 * lane, priority and limit keys. So if the first job of a queue cannot start, no other job in that queue can.
 */
export function permitFields(
  { name, version, lane, priority }: Pick<NewJob, 'name' | 'version' | 'lane' | 'priority'>,
  { turns: permits, order }: JobPermits,
): string {
  const list = (keyOf: (permit: Permit) => string): string =>
    `[${permits.map((permit) => JSON.stringify(permitText(permit.limit, keyOf(permit)))).join()}]`;
  const keys = list(({ key }) => key);
  const rateKeys = permits.every(({ key, rateKey }) => key === rateKey)
    ? 'null'
    : list(({ rateKey }) => rateKey);
  const [first] = permits;
  const queueId =
    order !== 'none' && first
      ? orderedQueueId(first.limit, first.key)
      : idOf([name, version, lane, priority, keys, rateKeys].join('\0'));
  return `"line":"${queueId}","line_order":${QUEUE_ORDERS.indexOf(order)},"turns":${keys},"rate_turns":${rateKeys}`;
}

/**
 * Returns the costs of a job as a JSON object by limit, or undefined if it has none. They are stored in the job's extras, because every
 * release copies the metadata with the job, and replaces it together with the payload.
 */
export function costsText({ turns: permits }: JobPermits): string | undefined {
  if (!hasCost(permits)) return undefined;
  return JSON.stringify(Object.fromEntries(permits.map(({ limit, cost }) => [limit, cost])));
}

export type StoredCosts = Readonly<Record<string, number>>;

export function decodePermits(
  permits: readonly string[],
  ratePermits: readonly string[] | null,
  costs?: StoredCosts,
): Permit[] {
  return permits.map((text, index) => {
    const { limit, key } = splitPermit(text);
    const permit = { limit, key, rateKey: ratePermits?.[index]?.slice(limit.length + 1) ?? key };
    return costs && Object.hasOwn(costs, limit) ? { ...permit, cost: costs[limit] as number } : permit;
  });
}

/** Returns a 128-bit hash in hexadecimal, which PostgreSQL accepts as a uuid. */
function idOf(text: string): string {
  return hash('sha256', text).slice(0, 32);
}
