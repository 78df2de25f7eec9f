/**
 * The statements of the hot path. The worker asks for one thing at a time, so that a statement is a claim (claim-part.ts), a batch
 * of outcomes (settle-part.ts) or a check of a buffer (check-part.ts). The port allows them together: then they are one statement.
 * docs/architecture.md has the rules behind the clauses.
 */

import { type ExchangeAnswer, type ExchangeRequest } from '../../../job-store.js';
import { type Statement } from '../../../sql-client.js';
import { type MakeStatement } from '../../postgres-session.js';
import { decodeClaimedJobs } from '../claimed-job.js';
import { checkPart, markPart } from './check-part.js';
import { claimPart, nextDue } from './claim-part.js';
import { type ExchangeShape, shapeName } from './request.js';
import { settlePart, succeedPart } from './settle-part.js';

/** A statement that knows which parameter stands at which place. */
export interface ExchangeStatement extends Statement {
  readonly names: readonly string[];
}

const NOW = `(now() + @offset::bigint * interval '1 millisecond')`;

/** Makes a takeover wait for the claim, which it would otherwise orphan. */
const BUCKET_LOCK = 'for share of b';

/** `$1` bucket, `$2` epoch: goes before a claim, in its transaction. It stops nothing by itself, so the claim reads the row again. */
export const lockBucket: MakeStatement = (schema) => ({
  name: 'ratchet-lock-bucket',
  text: `select from ${schema}.bucket b where b.id = $1::uuid and b.epoch = $2::int ${BUCKET_LOCK}`,
});

export function exchangeStatement(schema: string, shape: ExchangeShape): ExchangeStatement {
  const parts = [
    `bucket_row as materialized (
  select b.status, exists (select from ${schema}.lane l where l.name = @lane::text and l.paused_at is not null) as paused
    from ${schema}.bucket b
   where b.id = @bucket::uuid and b.epoch = @epoch::int and b.status in ('active', 'completing') ${shape.lock ? BUCKET_LOCK : ''}
)`,
    shape.succeed && succeedPart(schema, NOW),
    shape.settle && settlePart(schema, shape, NOW),
    shape.check && checkPart(schema),
    shape.mark && markPart(schema, NOW),
    shape.claim && claimPart(schema, shape, NOW),
  ];
  return {
    name: shapeName(shape),
    ...numbered(`with ${parts.filter(Boolean).join(',\n')}\n${answer(schema, shape)}`),
  };
}

/** One row: how the bucket stands, and what each part has to say. */
function answer(schema: string, { claim, succeed, settle, failing, check, only }: ExchangeShape): string {
  const columns = [
    `(select case when paused and status = 'active' then 'paused' else status end from bucket_row) as status`,
    claim && `(select jobs from answer) as jobs, ${nextDue(schema, NOW, only)} as due`,
    (succeed || settle) && `(select json_agg(u) from unrecorded u) as unrecorded`,
    failing && `(select json_agg(f) from (select lane, priority from failure_jobs) f) as spawned`,
    check &&
      `(select json_agg(c.id) from unnest(@checkIds::uuid[]) as c (id) where c.id not in (select id from may_begin)) as gone`,
  ];
  return `select ${columns.filter(Boolean).join(',\n       ')}`;
}

/** Numbers the parameters of a text that calls them `@name`, in the order of their first appearance. */
function numbered(text: string): Omit<ExchangeStatement, 'name'> {
  const names: string[] = [];
  const positional = text.replaceAll(
    /@([a-zA-Z]+)/g,
    (_, name: string) => `$${names.indexOf(name) + 1 || names.push(name)}`,
  );
  return { text: positional, names };
}

interface AnswerRow {
  /** Null: the bucket is not ours. */
  readonly status: 'active' | 'paused' | 'completing' | null;
  readonly jobs?: string | null;
  readonly due?: number | null;
  readonly unrecorded?: readonly { readonly id: string; readonly stands: boolean }[] | null;
  readonly spawned?: ExchangeAnswer['spawned'] | null;
  readonly gone?: readonly string[] | null;
}

export function decodeExchange(
  { bucket, settle, priorityBoostMs }: ExchangeRequest,
  [row]: readonly object[],
): ExchangeAnswer {
  const { status, jobs, due, unrecorded, spawned, gone } = row as AnswerRow;
  const left = new Map(unrecorded?.map(({ id, stands }) => [id, stands]));
  const sent = settle.map(({ id }) => id);
  return {
    owned: status !== null,
    completing: status === 'completing',
    paused: status === 'paused',
    recorded: left.size === 0 ? sent : sent.filter((id) => !left.has(id)),
    skipped: [...left.keys()].filter((id) => left.get(id)),
    lost: [...left.keys()].filter((id) => !left.get(id)),
    gone: gone ?? [],
    claimed: decodeClaimedJobs(jobs, bucket.lane, priorityBoostMs),
    spawned: spawned ?? [],
    nextDueInMs: due ?? undefined,
  };
}
