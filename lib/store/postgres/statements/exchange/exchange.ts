/**
 * The statements of the hot path. The worker asks for one thing at a time, so that a statement is a claim (claim-part.ts), a batch
 * of outcomes (settle-part.ts) or a check of a buffer (check-part.ts). The port allows them together: then they are one statement.
 * docs/architecture.md has the rules behind the clauses.
 */

import { type PriorityRank } from '../../../../jobs/priority.js';
import { type ExchangeAnswer, type ExchangeRequest } from '../../../job-store.js';
import { type Statement } from '../../../sql-client.js';
import { type MakeStatement } from '../../postgres-session.js';
import { CLAIMED_JOB_COLUMN_NAMES, type ClaimedJobRow, decodeClaimedJob } from '../claimed-job.js';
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

/** Rows of several kinds, told apart by their tag. The last says how the bucket stands. */
function answer(schema: string, { claim, succeed, settle, failing, check, only }: ExchangeShape): string {
  const columns: readonly string[] = claim ? CLAIMED_JOB_COLUMN_NAMES : ['id', 'lane'];
  const row = (tag: string, given: Readonly<Record<string, string>>): string => {
    const values: typeof given = { id: 'null::uuid', lane: 'null::text', number: 'null::float8', ...given };
    return `select ${tag} as tag, ${[...columns, 'number'].map((column) => `${values[column] ?? 'null'} as ${column}`).join(', ')}`;
  };
  const standing = `coalesce((select case when status = 'completing' then 'completing' when paused then 'paused' else 'owned' end
                   from bucket_row), 'deposed')`;
  return [
    claim && `select null::text as tag, ${columns.join(', ')}, no::float8 as number from claimed`,
    (succeed || settle) && `${row('u.tag', { id: 'u.id' })} from unrecorded u`,
    failing && `${row("'spawned'", { lane: 'f.lane', number: 'f.priority' })} from failure_jobs f`,
    check &&
      `${row("'gone'", { id: 'c.id' })} from unnest(@checkIds::uuid[]) as c (id) where c.id not in (select id from may_begin)`,
    row(standing, claim ? { number: nextDue(schema, NOW, only) } : {}),
  ]
    .filter(Boolean)
    .join('\nunion all\n');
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

interface ExchangeRow extends ClaimedJobRow {
  /** Null: a claimed job. */
  tag: null | 'skipped' | 'lost' | 'gone' | 'spawned' | 'owned' | 'paused' | 'completing' | 'deposed';
  number: number | null;
}

/** Makes the answer of the statement's rows. `UPDATE … RETURNING` promises no order: the claim's numbers restore it. */
export function decodeExchange(request: ExchangeRequest, rows: readonly object[]): ExchangeAnswer {
  const claimed: ExchangeRow[] = [];
  const ids: Record<'skipped' | 'lost' | 'gone', string[]> = { skipped: [], lost: [], gone: [] };
  const spawned: { lane: string; priority: PriorityRank }[] = [];
  let status: 'owned' | 'paused' | 'completing' | 'deposed' = 'deposed';
  let nextDueInMs: number | undefined;
  for (const row of rows as readonly ExchangeRow[]) {
    switch (row.tag) {
      case null:
        claimed.push(row);
        break;
      case 'skipped':
      case 'lost':
      case 'gone':
        ids[row.tag].push(row.id);
        break;
      case 'spawned':
        spawned.push({ lane: row.lane, priority: row.number as PriorityRank });
        break;
      default:
        status = row.tag;
        nextDueInMs = row.number ?? undefined;
    }
  }
  claimed.sort((a, b) => (a.number ?? 0) - (b.number ?? 0));
  const sent = request.settle.map(({ id }) => id);
  const unrecorded = new Set([...ids.skipped, ...ids.lost]);
  return {
    owned: status !== 'deposed',
    completing: status === 'completing',
    paused: status === 'paused',
    recorded: unrecorded.size === 0 ? sent : sent.filter((id) => !unrecorded.has(id)),
    ...ids,
    claimed: claimed.map(decodeClaimedJob),
    spawned,
    nextDueInMs,
  };
}
