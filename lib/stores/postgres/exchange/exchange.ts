/**
 * The statements of the hot path. The worker asks for one thing at a time, so that a statement is a claim (claim.ts), a batch
 * of outcomes (settle.ts) or a check of a buffer (claim.ts). The port allows them together: then they are one statement.
 * docs/architecture.md has the rules behind the clauses.
 */
import { performance } from 'node:perf_hooks';
import type { BucketRef } from '../../../store/membership.js';
import type {
  ClaimedJob,
  ClaimRef,
  ExchangeAnswer,
  ExchangeRequest,
  Settlement,
} from '../../../store/exchange.js';
import type { NewJob } from '../../../store/new-job.js';
import type { Call } from '../connections/engine-connections.js';
import { requireGeneration } from '../failover/generation.js';
import { insertClaimed, insertClaimedChildren } from '../insert/insert-claimed.js';
import { insertRows, isLarge, parentParameters } from '../insert/insert-jobs.js';
import { turnFields } from '../limits/stored-turns.js';
import type { PostgresSession } from '../session.js';
import { ALL_RANKS, type MakeStatement, type Row, type Statement } from '../sql.js';
import { checkPart, claimPart, markPart, nextDue, READ_AHEAD } from './claim.js';
import { decodeClaimedJobs } from './claimed-job.js';
import { KIND, PROGRESS, settlePart, STEPS_KIND, succeedPart, TO_WAIT } from './settle.js';

/** Sends what the two loops of a worker ask for, each on its connection. */
export class HotPath {
  /** By shape, each made once. */
  readonly #statements = new Map<string, MakeStatement>();

  constructor(private readonly session: PostgresSession) {}

  async exchange(given: ExchangeRequest): Promise<ExchangeAnswer> {
    const request = given.settle.length + given.progress.length > 0 ? await this.#storable(given) : given;
    const { recentWrites } = this.session;
    recentWrites.settling(request.settle);
    const answer = decodeExchange(request, await this.#send(request));
    recentWrites.settled(request.settle, answer);
    recentWrites.claimed(answer.claimed);
    return answer;
  }

  async insertClaimed(bucket: BucketRef, jobs: readonly NewJob[]): Promise<readonly ClaimedJob[]> {
    const { session } = this;
    // A large payload would keep claims waiting.
    if (jobs.some(isLarge)) return [];
    const fenced = jobs.some(({ parent }) => parent);
    const [row] = await session.engine.loops.claimAtOnce({
      statement: session.statement(fenced ? insertClaimedChildren : insertClaimed),
      parameters: [
        session.offsetMs,
        insertRows(jobs, performance.now()),
        bucket.id,
        bucket.epoch,
        ...(fenced ? parentParameters(jobs) : []),
      ],
    });
    const claimed = decodeClaimedJobs(row?.['jobs'], bucket.lane);
    session.recentWrites.claimed(claimed);
    return claimed;
  }

  #send(request: ExchangeRequest): Promise<Row[]> {
    const { service, loops } = this.session.engine;
    const shape = shapeOf(request);
    const alone = (): Call[] => [this.#call(request, shape)];
    // One that waits for locked rows must hold up neither loop.
    if (shape.wait) return service.send(alone);
    if (!shape.lock) return shape.check ? loops.claim(alone) : loops.record(alone);
    const lock = {
      statement: this.session.statement(lockBucket),
      parameters: [request.bucket.id, request.bucket.epoch],
    };
    return loops.claim((pipelined) =>
      pipelined ? [lock, this.#call(request, { ...shape, lock: false })] : alone(),
    );
  }

  #call(request: ExchangeRequest, shape: ExchangeShape): Call {
    const name = shapeName(shape);
    const make = this.#statements.get(name) ?? ((schema: string) => exchangeStatement(schema, shape));
    this.#statements.set(name, make);
    const statement = this.session.statement(make) as ExchangeStatement;
    return { statement, parameters: exchangeParameters(request, this.session.offsetMs, statement) };
  }

  async #storable(request: ExchangeRequest): Promise<ExchangeRequest> {
    const { encoding, byService } = this.session;
    const settle = await encoding.clean(request.settle, byService);
    return { ...request, settle, progress: await encoding.clean(request.progress, byService) };
  }
}

/* eslint-disable @typescript-eslint/no-deprecated -- the one place that still reads `ahead` */

/** A part that does nothing still costs its start, so a statement has only those that its request needs. Each shape is prepared once. */
export interface ExchangeShape {
  /** It records successes and nothing else. */
  readonly succeed: boolean;
  /** It records outcomes of any kind, and progress. */
  readonly settle: boolean;
  /** Some of them have failed for good. */
  readonly failing: boolean;
  /** Some of them go back to wait for limits. */
  readonly limits?: boolean;
  /** Some of them leave at a wait, or have been undone. */
  readonly steps?: boolean;
  /** Some of them keep their permits. */
  readonly keeping?: boolean;
  /** It waits for their rows instead of skipping those that are locked. */
  readonly wait: boolean;
  readonly check: boolean;
  readonly mark: boolean;
  readonly claim: boolean;
  /** It reads a limited number of rows for that. */
  readonly bounded: boolean;
  /** It claims among given jobs. */
  readonly only: boolean;
  /** It takes the lock on the bucket's row itself. */
  readonly lock: boolean;
}

export function shapeOf({
  settle,
  progress,
  wait,
  want,
  wantAhead = 0,
  check,
  ahead,
  only,
  readAll,
}: ExchangeRequest): ExchangeShape {
  const claim = want + wantAhead > 0;
  const mark = ahead !== undefined;
  const succeed =
    !wait &&
    progress.length === 0 &&
    settle.length > 0 &&
    settle.every(({ outcome }) => outcome === 'succeeded');
  // A request for nothing asks whether outcomes could be recorded.
  const records = settle.length + progress.length > 0 || !(claim || check);
  return {
    succeed,
    settle: records && !succeed,
    failing: !succeed && settle.some(({ outcome }) => outcome === 'failed'),
    limits: !succeed && settle.some(({ limits }) => limits),
    steps: !succeed && settle.some(({ steps }) => steps),
    keeping: !succeed && settle.some(({ keepPermitsMs }) => keepPermitsMs),
    wait,
    check: mark || check !== undefined,
    mark,
    claim,
    bounded: claim && !readAll,
    only: only !== undefined,
    lock: claim || mark,
  };
}

function shapeName(shape: ExchangeShape): string {
  let name = 'ratchet-exchange';
  for (const [part, has] of Object.entries(shape)) if (has) name += `-${part}`;
  return name;
}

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
    failing &&
      `(select json_agg(f) from (select lane, priority from failure_jobs) f) as spawned, (select json_agg(id) from undoing) as undoing`,
    check &&
      `(select json_agg(c.id) from unnest(@checkIds::uuid[]) as c (id) where c.id not in (select id from may_begin)) as gone`,
  ];
  return `select ${columns.filter(Boolean).join(',\n       ')}
 where ${requireGeneration(schema)}`;
}

/** Numbers the parameters of a text that calls them `@name`, in the order of their first appearance. `'@name'` is a text. */
function numbered(text: string): Omit<ExchangeStatement, 'name'> {
  const names: string[] = [];
  const positional = text.replaceAll(
    /(?<!')@([a-zA-Z]+)/g,
    (_, name: string) => `$${names.indexOf(name) + 1 || names.push(name)}`,
  );
  return { text: positional, names };
}

/** The values of a statement's parameters, in the order of their names. */
export function exchangeParameters(
  request: ExchangeRequest,
  offsetMs: number,
  { names }: { readonly names: readonly string[] },
): unknown[] {
  const { bucket, handlers, want, wantAhead = 0, ahead } = request;
  const sent = rowsOf(request);
  const checked = ahead?.begin ?? request.check ?? [];
  const ranks = bucket.priority === undefined ? ALL_RANKS : [bucket.priority];
  const values: Record<string, () => unknown> = {
    offset: () => offsetMs,
    bucket: () => bucket.id,
    epoch: () => bucket.epoch,
    node: () => bucket.node.id,
    lane: () => bucket.lane,
    ids: () => plainArray(sent, ({ id }) => id),
    seqs: () => plainArray(sent, ({ claimSeq }) => claimSeq),
    kinds: () => plainArray(sent, kindOf),
    ran: () => plainArray(sent, ({ ranMs }) => (ranMs === undefined ? 'null' : Math.round(ranMs * 1_000))),
    took: () => plainArray(sent, ({ ranMs = 0 }) => Math.round(ranMs * 1_000)),
    resultOf: () => jsonByPlace(sent, ({ result }) => result),
    progressOf: () => jsonByPlace(sent, ({ progress }) => progress),
    results: () => sparseArray(sent, ({ result }) => result),
    errors: () => sparseArray(sent, ({ error }) => error),
    delays: () => sparseArray(sent, ({ delayMs }) => delayMs),
    drops: () => (sent.some(({ drop }) => drop) ? plainArray(sent, ({ drop }) => (drop ? 't' : 'f')) : []),
    progress: () => sparseArray(sent, ({ progress }) => progress),
    keepMs: () => sparseArray(sent, ({ keepPermitsMs }) => keepPermitsMs),
    outages: () => sparseArray(sent, ({ outage }) => outage),
    turns: () =>
      `{${sent.flatMap(({ id, limits }) => (limits ? `"${id}":{${turnFields(limits, limits)}}` : [])).join()}}`,
    only: () => request.only,
    want: () => want + wantAhead,
    free: () => ahead?.beginNow ?? want,
    handlers: () => handlers.map(({ name }) => name),
    versions: () => plainArray(handlers, ({ version }) => version),
    priorities: () => plainArray(ranks, (rank) => rank),
    floors: () => sparseArray(ranks, (rank) => request.floors[rank]),
    floorIds: () => sparseArray(ranks, (rank) => request.floorIds?.[rank]),
    boost: () => request.priorityBoostMs,
    readPast: () => READ_AHEAD + (request.readPast ?? 0),
    suspect: () => request.suspect,
    checkIds: () => plainArray(checked, ({ id }) => id),
    checkSeqs: () => plainArray(checked, ({ claimSeq }) => claimSeq),
    markNo: () => ahead?.mark,
    forget: () => ahead?.forget,
  };
  return names.map((name) => values[name]?.());
}

/**
 * Outcomes alone are sorted as the database sorts their ids. Reports of progress have no outcome; that of
 * a job which settles beside it is left out: one row, one change.
 */
function rowsOf({ settle, progress }: ExchangeRequest): readonly (ClaimRef & Partial<Settlement>)[] {
  if (progress.length === 0) return settle.toSorted((a, b) => (a.id < b.id ? -1 : 1));
  const settled = new Set(settle.map(({ id }) => id));
  const reports = progress.filter(({ id }) => !settled.has(id));
  return [...settle, ...reports.map(({ id, claimSeq, value }) => ({ id, claimSeq, progress: value }))];
}

function kindOf({ outcome, limits, steps }: Partial<Settlement>): number {
  if (limits) return TO_WAIT;
  if (steps) return STEPS_KIND[steps];
  return outcome ? KIND[outcome] : PROGRESS;
}

/** Of ids and numbers, which need none of the quoting that `pg` would give each of them. */
function plainArray<T>(rows: readonly T[], valueOf: (row: T) => string | number): string {
  return `{${rows.map(valueOf).join()}}`;
}

/** JSON texts, each in an array of its own at its row's place from 1: a `text[]` would be walked from its start for each. */
function jsonByPlace<T>(rows: readonly T[], textOf: (row: T) => string | undefined): string | null {
  return rows.some(textOf) ? `[[],[${rows.map(textOf).join('],[')}]]` : null;
}

/** Empty when no row has a value: `unnest` fills up with nulls. */
function sparseArray<T>(rows: readonly T[], valueOf: (row: T) => unknown): unknown[] {
  return rows.some((row) => valueOf(row) !== undefined) ? rows.map((row) => valueOf(row) ?? null) : [];
}

interface AnswerRow {
  /** Null: the bucket is not ours. */
  readonly status: 'active' | 'paused' | 'completing' | null;
  readonly jobs?: string | null;
  readonly due?: number | null;
  readonly unrecorded?: readonly { readonly id: string; readonly stands: boolean }[] | null;
  readonly spawned?: ExchangeAnswer['spawned'] | null;
  readonly gone?: readonly string[] | null;
  readonly undoing?: readonly string[] | null;
}

export function decodeExchange(
  { bucket, settle, priorityBoostMs }: ExchangeRequest,
  [row]: readonly object[],
): ExchangeAnswer {
  const { status, jobs, due, unrecorded, spawned, gone, undoing } = row as AnswerRow;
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
    ...(undoing && { undoing }),
    claimed: decodeClaimedJobs(jobs, bucket.lane, priorityBoostMs),
    spawned: spawned ?? [],
    nextDueInMs: due ?? undefined,
  };
}
