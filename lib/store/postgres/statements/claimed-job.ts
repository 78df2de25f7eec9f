import { type ResolvedBackoff } from '../../../jobs/backoff.js';
import { type PriorityRank } from '../../../jobs/priority.js';
import { type ClaimedJob } from '../../job-store.js';

/** A row as {@link claimedJobColumns} selects it, on a connection of the engine (pg's own type parsers). */
export interface ClaimedJobRow {
  id: string;
  name: string;
  version: number;
  lane: string;
  priority: number;
  claim_seq: string;
  payload: unknown;
  place: string;
  scheduled_ms: number;
  waited_ms: number;
  created_ms: number;
  executions: number;
  failures: number;
  crashes: number;
  max_retries: number | null;
  backoff: ResolvedBackoff | null;
  timeout_ms: string | null;
  business_key: string | null;
  tags: string[] | null;
  metadata: unknown;
  parent_id: string | null;
  idempotency_key: string | null;
  last_error: string | null;
  begun: boolean;
}

/** Half a microsecond makes up for what a double rounds off. */
const epochMs = (time: string): string => `floor(date_part('epoch', ${time}) * 1000 + 0.0005)`;

/**
 * The columns of a claimed job, of the live row `j`. `place` is the database's own text: a JS Date would lose the microseconds that
 * order a stream. `date_part`, since `extract` reckons in `numeric`. Without `payloadTable` the payload is inline.
 */
export const claimedJobColumns = (payloadTable: string | undefined, now = 'now()'): string => `
  j.id, j.name, j.version, j.lane, j.priority, j.claim_seq,
  ${payloadTable ? `coalesce(j.payload, (select p.payload from ${payloadTable} p where p.job_id = j.id))` : 'j.payload'} as payload,
  j.scheduled_at::text as place, ${epochMs('j.scheduled_at')} as scheduled_ms,
  date_part('epoch', coalesce(j.begun_at, ${now}) - j.scheduled_at) * 1000 as waited_ms,
  ${epochMs('j.created_at')} as created_ms,
  j.executions, j.failures, j.crashes, j.max_retries, j.backoff, j.timeout_ms, j.business_key, j.tags, j.metadata,
  j.parent_id, j.idempotency_key, j.last_error, j.begun_at is not null as begun`;

/** The names of {@link claimedJobColumns}, in order, for statements that pass them through a CTE. */
export const CLAIMED_JOB_COLUMN_NAMES = [
  'id',
  'name',
  'version',
  'lane',
  'priority',
  'claim_seq',
  'payload',
  'place',
  'scheduled_ms',
  'waited_ms',
  'created_ms',
  'executions',
  'failures',
  'crashes',
  'max_retries',
  'backoff',
  'timeout_ms',
  'business_key',
  'tags',
  'metadata',
  'parent_id',
  'idempotency_key',
  'last_error',
  'begun',
] as const satisfies readonly (keyof ClaimedJobRow)[];

export function decodeClaimedJob(row: ClaimedJobRow): ClaimedJob {
  return {
    id: row.id,
    name: row.name,
    version: row.version,
    lane: row.lane,
    priority: row.priority as PriorityRank,
    claimSeq: row.claim_seq,
    payload: row.payload,
    scheduledAt: new Date(row.scheduled_ms),
    place: row.place,
    createdAt: new Date(row.created_ms),
    waitedMs: row.waited_ms,
    // One that was claimed ahead is counted when its outcome is recorded.
    executions: row.begun ? row.executions : row.executions + 1,
    begun: row.begun,
    failures: row.failures,
    crashes: row.crashes,
    maxRetries: row.max_retries ?? undefined,
    backoff: row.backoff ?? undefined,
    timeoutMs: row.timeout_ms === null ? undefined : Number(row.timeout_ms),
    businessKey: row.business_key ?? undefined,
    idempotencyKey: row.idempotency_key ?? undefined,
    tags: row.tags ?? [],
    metadata: row.metadata ?? undefined,
    parentId: row.parent_id ?? undefined,
    lastError: row.last_error ?? undefined,
  };
}
