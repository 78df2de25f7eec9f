/**
 * Encodes claimed jobs in SQL and decodes them in Node.js. Every statement that claims jobs uses this format. All jobs
 * of a reply are sent as one JSON string. Each job is an array, and rarely used fields are left out unless they are
 * set. Ordinary rows with two dozen columns would cost the server and the driver more time than all other work of the
 * worker.
 */

import { claimOrder, type PriorityRank } from '../../../jobs/definition/priority.js';
import { extrasOf } from '../../../jobs/values/job-extras.js';
import type { ClaimedJob } from '../../../store/queue/exchange.js';
import { restoreOrders } from '../key-order/stored-orders.js';
import { ATTRIBUTE_COLUMNS } from './job-columns.js';
import { decodePermits, type StoredCosts } from './stored-permits.js';

type EncodedJob = [
  id: string,
  claimSeq: string,
  cursor: string,
  name: string,
  version: number,
  priority: PriorityRank,
  scheduledUs: number,
  createdUs: number,
  executions: number,
  started: 0 | 1,
  payload: unknown,
  // The metadata is not rare, because it holds the order of the payload's keys.
  metadata: unknown,
  // Each of these elements is optional, and is recognized by its type. The permits (`turns`) and the trace are not in
  // `RareFields`, because apps that use them usually have them on most jobs.
  ...more: (RareFields | { turns: string[] } | string)[],
];

type RareFields = [
  failures: number,
  crashes: number,
  ...attributes: unknown[],
  lastError: string | null,
  outageSinceUs: number | null,
  firstDueUs: number | null,
  wasPaused: true | null,
  limitKey: string | null,
  ratePermits: string[] | null,
];

/**
 * Returns SQL for a time in microseconds since 1970. `date_part` avoids the slower `numeric` arithmetic of `extract`.
 */
const micros = (time: string): string => `(date_part('epoch', ${time}) * 1000000)::bigint`;

const RARE_ATTRIBUTES = ATTRIBUTE_COLUMNS.filter(({ name }) => name !== 'metadata');

/** The columns for the fields of `RareFields` that follow `failures` and `crashes`. */
const RARE = `${RARE_ATTRIBUTES.map(({ column }) => `j.${column}`).join(', ')}, j.last_error,
                   ${micros('j.outage_since')}, ${micros('j.first_due_at')}, j.was_paused, j.limit_key, j.rate_turns`;

/** Returns SQL that reads the payload of the live job `j` from `job_payload`, where large payloads are stored. */
export const largePayload = (schema: string): string =>
  `(select p.payload from ${schema}.job_payload p where p.job_id = j.id)`;

/**
 * Returns SQL that encodes the live job `j` as the elements of a JSON array, without the brackets. `large` is the SQL
 * that reads a payload which is stored separately. Omit `large` if the payload is always in the job's own row.
 */
export function claimedJob(large?: string): string {
  const separatePayload = large ? `${large}, ` : '';
  return `concat_ws(',', format('"%s","%s","%s"', j.id, j.claim_seq, j.scheduled_at), to_json(j.name), j.version, j.priority,
              ${micros('j.scheduled_at')}, ${micros('j.created_at')},
              j.executions, (j.begun_at is not null)::int, coalesce(j.payload, ${separatePayload}'null'), coalesce(j.metadata::text, 'null'),
              case when j.failures + j.crashes + num_nonnulls(${RARE}) > 0
                   then json_build_array(j.failures, j.crashes, ${RARE}) end,
              '{"turns":' || array_to_json(j.turns) || '}', to_json(j.trace))`;
}

/**
 * Returns an SQL aggregate that combines the time of the claim and all encoded jobs into one JSON string. The result is
 * null if there are no jobs.
 */
export function claimedJobs(job: string, now: string): string {
  return `'[' || ${micros(now)} || ',[[' || string_agg(${job}, '],[') || ']]]'`;
}

/**
 * Decodes the claimed jobs of a reply. The jobs are sorted into claim order, because `UPDATE … RETURNING` does not
 * preserve that order.
 */
export function decodeClaimedJobs(text: unknown, lane: string, priorityBoostMs = 0): ClaimedJob[] {
  if (typeof text !== 'string') return [];
  const [nowUs, rows] = JSON.parse(text) as [number, EncodedJob[]];
  const levelOf = ({ priority, waitedMs }: ClaimedJob): number =>
    claimOrder(priority, waitedMs, priorityBoostMs);
  return rows
    .map((row) => decodeClaimedJob(row, lane, nowUs))
    .sort((a, b) => levelOf(b) - levelOf(a) || b.waitedMs - a.waitedMs || (a.id < b.id ? -1 : 1));
}

function decodeClaimedJob(row: EncodedJob, lane: string, nowUs: number): ClaimedJob {
  const [
    id,
    claimSeq,
    cursor,
    name,
    version,
    priority,
    scheduledUs,
    createdUs,
    executions,
    started,
    payload,
    metadata,
    ...more
  ] = row;
  let rare: RareFields | undefined;
  let trace: string | undefined;
  let permits: string[] | undefined;
  for (const part of more) {
    if (typeof part === 'string') trace = part;
    else if (Array.isArray(part)) rare = part;
    else ({ turns: permits } = part);
  }
  const job: ClaimedJob = {
    id,
    name,
    version,
    lane,
    priority,
    claimSeq,
    payload,
    scheduledAt: new Date(scheduledUs / 1000),
    cursor,
    createdAt: new Date(createdUs / 1000),
    waitedMs: (nowUs - scheduledUs) / 1000,
    // If the job was claimed before a slot was free, the database counts this execution only when the outcome is
    // recorded. So add 1 here.
    executions: started ? executions : executions + 1,
    started: started === 1,
    failures: 0,
    crashes: 0,
    maxRetries: undefined,
    backoff: undefined,
    timeoutMs: undefined,
    businessKey: undefined,
    idempotencyKey: undefined,
    tags: [],
    metadata: metadata ?? undefined,
    trace,
    parentId: undefined,
    lastError: undefined,
    outageMs: undefined,
    limitKey: undefined,
    permits:
      permits &&
      decodePermits(
        permits,
        (rare?.at(-1) ?? null) as string[] | null,
        (extrasOf(metadata) as { costs?: StoredCosts } | undefined)?.costs,
      ),
  };
  const { carried } = ((permits && extrasOf(metadata)) || {}) as Pick<ClaimedJob, 'carried'>;
  if (carried) Object.assign(job, { carried });
  if (rare) fillRare(job, rare, nowUs);
  return restoreOrders(job);
}

function fillRare(job: Partial<Record<keyof ClaimedJob, unknown>>, rare: RareFields, nowUs: number): void {
  let index = 0;
  job.failures = rare[index++];
  job.crashes = rare[index++];
  for (const { name } of RARE_ATTRIBUTES) {
    const value = rare[index++];
    if (value !== null) job[name] = value;
  }
  job.lastError = rare[index++] ?? undefined;
  const outageSinceUs = rare[index++] as number | null;
  if (outageSinceUs !== null) job.outageMs = (nowUs - outageSinceUs) / 1000;
  const firstDueUs = rare[index++] as number | null;
  if (firstDueUs !== null) job.firstDueAt = new Date(firstDueUs / 1000);
  if (rare[index++] && job.permits) job.wasPaused = true;
  job.limitKey = rare[index] ?? undefined;
}
