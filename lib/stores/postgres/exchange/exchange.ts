/**
 * Builds and sends the SQL for an exchange: one request that records the outcomes of jobs, claims new jobs, or does
 * both. `postgresQueue` calls this for the worker.
 *
 * The worker does one thing in each request. It claims jobs (claim.ts), checks that its buffered jobs may still start
 * (claim.ts), or records outcomes (settle.ts). Other callers may combine these parts in one statement.
 *
 * An outcome changes only claimed rows, and a claim changes only pending rows. No transaction may stay open while the
 * worker waits for a reply. So a claim is a single statement where several statements cannot be sent together: behind a
 * pooler, or with `pg` before 8.23.
 */
import type { BucketRef } from '../../../store/nodes/membership.js';
import type {
  ClaimedJob,
  ClaimRef,
  ExchangeAnswer,
  ExchangeRequest,
  Settlement,
} from '../../../store/queue/exchange.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { realTime } from '../../../support/timing/clock.js';
import type { Call } from '../connections/engine-connections.js';
import { requireGeneration } from '../sql/generation.js';
import { insertClaimed, insertClaimedChildren } from '../insert/insert-claimed.js';
import { withReceiptFence } from '../sql/receipt-fence.js';
import { insertRow, insertRows, isLarge, parentParameters } from '../insert/insert-jobs.js';
import { outputOrders } from '../key-order/stored-orders.js';
import { costsText, permitFields } from '../sql/stored-permits.js';
import type { PostgresSession } from '../session.js';
import { ALL_RANKS, type MakeStatement, type Row, type Statement } from '../sql/statements.js';
import { checkPart, claimPart, nextAdmissionIn, nextDue, READ_AHEAD } from './claim.js';
import { decodeClaimedJobs } from '../sql/claimed-job.js';
import {
  CANCELED_BY_HANDLER,
  KIND,
  PROGRESS,
  settlePart,
  STEPS_KIND,
  succeedPart,
  TO_WAIT,
} from './settle.js';
import { allowsSmallClaim, smallClaim } from './small-claim.js';

/** Sends the requests that claim jobs and record outcomes. Claims and outcomes use separate connections. */
export class HotPath {
  /**
   * Caches a builder for each variant (`ExchangeShape`) of the SQL that claims jobs and records outcomes, so that each
   * variant is built only once.
   */
  readonly #statements = new Map<string, MakeStatement>();

  constructor(private readonly session: PostgresSession) {}

  async exchange(given: ExchangeRequest): Promise<ExchangeAnswer> {
    const request = given.settle.length + given.progress.length > 0 ? await this.#storable(given) : given;
    const { recentWrites } = this.session;
    recentWrites.settling(request.settle);
    const small = allowsSmallClaim(request) ? await this.#sendSmallClaim(request) : [];
    const answer = decodeExchange(request, small.length > 0 ? small : await this.#send(request));
    recentWrites.settled(request.settle, answer);
    recentWrites.claimed(answer.claimed);
    return answer;
  }

  /**
   * Inserts new jobs and claims them for `bucket` in the same statement. Returns an empty list if nothing was inserted.
   */
  async insertClaimed(bucket: BucketRef, jobs: readonly NewJob[]): Promise<readonly ClaimedJob[]> {
    const { session } = this;
    // Do not send large payloads on the connection for claims, where the transfer would delay other claims.
    if (jobs.some(isLarge)) return [];
    const fenced = jobs.some(({ parent }) => parent);
    const plain = fenced ? insertClaimedChildren : insertClaimed;
    const given = [
      session.offsetMs,
      insertRows(jobs, realTime.monotonicMs()),
      bucket.id,
      bucket.epoch,
      ...(fenced ? parentParameters(jobs) : []),
    ];
    const maySpool = jobs.some(({ mayBeSpooled }) => mayBeSpooled);
    const [make, parameters] = maySpool ? withReceiptFence(jobs, plain, given) : [plain, given];
    const [row] = await session.engine.loops.claimAtOnce({ statement: session.statement(make), parameters });
    const claimed = decodeClaimedJobs(row?.['jobs'], bucket.lane);
    session.recentWrites.claimed(claimed);
    return claimed;
  }

  #sendSmallClaim(request: ExchangeRequest): Promise<Row[]> {
    const { session } = this;
    return session.engine.loops.claim(() => {
      const make = request.checkAdmission ? yieldingSmallClaimStatement : smallClaimStatement;
      const statement = session.statement(make) as ExchangeStatement;
      return [{ statement, parameters: exchangeParameters(request, session.offsetMs, statement) }];
    });
  }

  #send(request: ExchangeRequest): Promise<Row[]> {
    const { service, loops } = this.session.engine;
    const shape = shapeOf(request);
    const alone = (): Call[] => [this.#call(request, shape)];
    // A request that waits for locked rows uses the connection for background work, so that it blocks neither claims
    // nor other outcomes.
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

  /** Escapes the characters in outcomes and progress reports that the database's encoding cannot store. */
  async #storable(request: ExchangeRequest): Promise<ExchangeRequest> {
    const { encoding, byService } = this.session;
    const settle = await encoding.clean(request.settle, byService);
    return { ...request, settle, progress: await encoding.clean(request.progress, byService) };
  }
}

/**
 * Says which parts are in a statement that claims jobs or records outcomes. PostgreSQL spends time on starting a CTE
 * even if the CTE has nothing to do, so a statement contains only the parts that its request needs. Each combination is
 * prepared once.
 */
export interface ExchangeShape {
  /** True if the statement records outcomes, and every outcome is a success. */
  readonly succeed: boolean;
  /** True if the statement records outcomes of any kind, and progress. */
  readonly settle: boolean;
  /** True if at least one outcome is a permanent failure. */
  readonly failing: boolean;
  /**
   * True if at least one job is handed back without running, because it must first wait for a concurrency or rate
   * limit.
   */
  readonly limits?: boolean;
  /**
   * True if at least one job is suspended at a sleep or a wait for a signal, or ends as canceled.
   */
  readonly steps?: boolean;
  /**
   * True if at least one job must keep counting against its limits, because its handler is still running after a
   * timeout or cancel.
   */
  readonly keeping?: boolean;
  /** True if at least one job has a successor. */
  readonly continuing?: boolean;
  /**
   * True if the statement waits when another session has locked the row of a finished job. Otherwise it skips that job.
   */
  readonly wait: boolean;
  /** True if the statement verifies that buffered jobs may still start. */
  readonly check: boolean;
  readonly claim: boolean;
  /** True if the claim reads only a limited number of rows. */
  readonly bounded: boolean;
  /** True if the statement claims nothing when a job with limits may be able to start. */
  readonly yields?: boolean;
  /** True if the statement may claim only the jobs in the request's `only` list, and their children. */
  readonly only: boolean;
  /** True if the statement locks the bucket's row itself, instead of relying on an earlier `lockBucket`. */
  readonly lock: boolean;
}

export function shapeOf({
  settle,
  progress,
  wait,
  want,
  wantAhead = 0,
  check,
  only,
  readAll,
  checkAdmission,
}: ExchangeRequest): ExchangeShape {
  const claim = want + wantAhead > 0;
  const succeed =
    !wait &&
    progress.length === 0 &&
    settle.length > 0 &&
    settle.every(({ outcome, successor }) => outcome === 'succeeded' && !successor);
  // The worker sends an empty request to test whether the database can record outcomes. So an empty request also needs
  // the SQL that records them.
  const records = settle.length + progress.length > 0 || !(claim || check);
  return {
    succeed,
    settle: records && !succeed,
    failing: !succeed && settle.some(({ outcome }) => outcome === 'failed'),
    limits: !succeed && settle.some(({ limits }) => limits),
    steps: !succeed && settle.some(({ steps }) => steps),
    keeping: !succeed && settle.some(({ keepPermitsMs }) => keepPermitsMs),
    continuing: !succeed && settle.some(({ successor }) => successor),
    wait,
    check: check !== undefined,
    claim,
    bounded: claim && !readAll,
    yields: claim && checkAdmission,
    only: only !== undefined,
    lock: claim,
  };
}

function shapeName(shape: ExchangeShape): string {
  let name = 'ratchet-exchange';
  for (const [part, has] of Object.entries(shape)) if (has) name += `-${part}`;
  return name;
}

/** A statement together with the names of its parameters, in the order `$1`, `$2` and so on. */
export interface ExchangeStatement extends Statement {
  readonly names: readonly string[];
}

const NOW = `(now() + @offset::bigint * interval '1 millisecond')`;

/**
 * A claim locks its bucket's row, so a node that takes over the bucket must wait until the claim has committed.
 * Otherwise that node would miss the newly claimed jobs, and no node would own them.
 */
const BUCKET_LOCK = 'for share of b';

/**
 * Locks the row of the bucket `$1` with the epoch `$2`. This statement runs before a claim, in the same transaction.
 * The lock does not fail if the node has lost the bucket, so the claim must read the bucket's row again.
 */
export const lockBucket: MakeStatement = (schema) => ({
  name: 'ratchet-lock-bucket',
  text: `select from ${schema}.bucket b where b.id = $1::uuid and b.epoch = $2::int ${BUCKET_LOCK}`,
});

export const smallClaimStatement = (schema: string): ExchangeStatement => ({
  name: 'ratchet-exchange-small-claim',
  ...numbered(smallClaim(schema, NOW, false)),
});

const yieldingSmallClaimStatement = (schema: string): ExchangeStatement => ({
  name: 'ratchet-exchange-small-claim-yields',
  ...numbered(smallClaim(schema, NOW, true)),
});

/** Returns the table and the condition that select a bucket as `b`, if its node still owns that bucket. */
export const ownedBucket = (schema: string, id: string, epoch: string): string =>
  `${schema}.bucket b where b.id = ${id} and b.epoch = ${epoch} and b.status in ('active', 'completing')`;

export const isLanePaused = (schema: string, lane: string): string =>
  `exists (select from ${schema}.lane l where l.name = ${lane} and l.paused_at is not null)`;

/** Computes an `AnswerStatus` from the columns `status` and `paused`. */
export const ANSWER_STATUS = `case when paused and status = 'active' then 'paused' else status end`;

/** The status of a bucket, or null if this node no longer owns the bucket. */
export type AnswerStatus = 'active' | 'paused' | 'completing' | null;

export function ownershipOf(status: AnswerStatus): Pick<ExchangeAnswer, 'owned' | 'completing' | 'paused'> {
  return { owned: status !== null, completing: status === 'completing', paused: status === 'paused' };
}

export function exchangeStatement(schema: string, shape: ExchangeShape): ExchangeStatement {
  const parts = [
    `bucket_row as materialized (
  select b.status, ${isLanePaused(schema, '@lane::text')} as paused
         ${shape.yields ? `, ${nextAdmissionIn(schema)} as admission_in` : ''}
    from ${ownedBucket(schema, '@bucket::uuid', '@epoch::int')} ${shape.lock ? BUCKET_LOCK : ''}
)`,
    shape.succeed && succeedPart(schema, NOW),
    shape.settle && settlePart(schema, shape, NOW),
    shape.check && checkPart(schema),
    shape.claim && claimPart(schema, shape, NOW),
  ];
  return {
    name: shapeName(shape),
    ...numbered(`with ${parts.filter(Boolean).join(',\n')}\n${answer(schema, shape)}`),
  };
}

/** Builds the final SELECT, which returns one row with the status of the bucket and the result of each part. */
function answer(
  schema: string,
  { claim, succeed, settle, failing, check, only, yields }: ExchangeShape,
): string {
  const columns = [
    `(select ${ANSWER_STATUS} from bucket_row) as status`,
    claim && `(select jobs from answer) as jobs, ${nextDue(schema, NOW, only)} as due`,
    yields && `(select admission_in from bucket_row) as admission_in`,
    (succeed || settle) && `(select json_agg(u) from unrecorded u) as unrecorded`,
    failing &&
      `(select json_agg(f) from (select lane, priority from failure_jobs) f) as spawned, (select json_agg(id) from undoing) as undoing`,
    check &&
      `(select json_agg(c.id) from unnest(@checkIds::uuid[]) as c (id)
         where (select count(*) from may_begin) < cardinality(@checkIds::uuid[]) and c.id not in (select id from may_begin)) as gone`,
  ];
  return `select ${columns.filter(Boolean).join(',\n       ')}
 where ${requireGeneration(schema)}`;
}

/**
 * Replaces named parameters such as `@lane` with `$1`, `$2` and so on, in the order of their first appearance. An `@`
 * directly after a single quote is part of a string literal, and is left unchanged.
 */
function numbered(text: string): Omit<ExchangeStatement, 'name'> {
  const names: string[] = [];
  const positional = text.replaceAll(
    /(?<!')@([a-zA-Z]+)/g,
    (_, name: string) => `$${names.indexOf(name) + 1 || names.push(name)}`,
  );
  return { text: positional, names };
}

/** Returns the values of a statement's parameters, in the order of `names`. */
export function exchangeParameters(
  request: ExchangeRequest,
  offsetMs: number,
  { names }: { readonly names: readonly string[] },
): unknown[] {
  const { bucket, handlers, want, wantAhead = 0 } = request;
  const sent = rowsOf(request);
  const checked = (request.check ?? []).toSorted(byId);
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
    resultOf: () => jsonByPosition(sent, ({ result }) => result),
    progressOf: () => jsonByPosition(sent, ({ progress }) => progress),
    ordersOf: () => jsonByPosition(sent.map(outputOrders), (orders) => orders),
    orders: () => sparseArray(sent.map(outputOrders), (orders) => orders),
    results: () => sparseArray(sent, ({ result }) => result),
    errors: () => sparseArray(sent, ({ error }) => error),
    delays: () => sparseArray(sent, ({ delayMs }) => delayMs),
    drops: () => (sent.some(({ drop }) => drop) ? plainArray(sent, ({ drop }) => (drop ? 't' : 'f')) : []),
    progress: () => sparseArray(sent, ({ progress }) => progress),
    keepMs: () => sparseArray(sent, ({ keepPermitsMs }) => keepPermitsMs),
    outages: () => sparseArray(sent, ({ outage }) => outage),
    turns: () =>
      `{${sent.flatMap(({ id, limits }) => (limits ? `"${id}":{${limits.turns.length > 0 ? `${permitFields(limits, limits)},` : ''}"costs":${costsText(limits) ?? 'null'},"delay_ms":${limits.delayMs ?? 0}}` : [])).join()}}`,
    carried: () =>
      `{${sent.flatMap(({ id, carried }) => (carried ? `"${id}":${JSON.stringify(carried)}` : [])).join()}}`,
    successors: () =>
      `{${sent.flatMap(({ id, successor: next }) => (next ? `"${id}":${insertRow(next.job, 0, `,"chain_id":"${next.chainId}"`)}` : [])).join()}}`,
    only: () => request.only,
    want: () => want + wantAhead,
    free: () => want,
    handlers: () => handlers.map(({ name }) => name),
    versions: () => plainArray(handlers, ({ version }) => version),
    priorities: () => plainArray(ranks, (rank) => rank),
    cursors: () => sparseArray(ranks, (rank) => request.cursors[rank]),
    cursorIds: () => sparseArray(ranks, (rank) => request.cursorIds?.[rank]),
    boost: () => request.priorityBoostMs,
    readPast: () => READ_AHEAD + (request.readPast ?? 0),
    suspect: () => request.suspect,
    checkIds: () => plainArray(checked, ({ id }) => id),
    checkSeqs: () => plainArray(checked, ({ claimSeq }) => claimSeq),
  };
  return names.map((name) => values[name]?.());
}

/**
 * Combines the outcomes and progress reports of a request into one list. If there are only outcomes, the list is sorted
 * by id, because `succeedPart` does a binary search in the ids. If a job has both an outcome and a progress report, the
 * report is dropped, because one statement can change a row only once.
 */
function rowsOf({ settle, progress }: ExchangeRequest): readonly (ClaimRef & Partial<Settlement>)[] {
  if (progress.length === 0) return settle.toSorted(byId);
  const settled = new Set(settle.map(({ id }) => id));
  const reports = progress.filter(({ id }) => !settled.has(id));
  return [...settle, ...reports.map(({ id, claimSeq, value }) => ({ id, claimSeq, progress: value }))];
}

function byId(one: ClaimRef, other: ClaimRef): number {
  return one.id < other.id ? -1 : 1;
}

function kindOf({ outcome, limits, steps, byHandler }: Partial<Settlement>): number {
  if (limits) return TO_WAIT;
  if (byHandler) return CANCELED_BY_HANDLER;
  if (steps) return STEPS_KIND[steps];
  return outcome ? KIND[outcome] : PROGRESS;
}

/**
 * Formats ids or numbers as a PostgreSQL array literal. This saves the quoting that `pg` would apply to each element,
 * which these values do not need.
 */
function plainArray<T>(rows: readonly T[], valueOf: (row: T) => string | number): string {
  return `{${rows.map(valueOf).join()}}`;
}

/**
 * Combines the JSON values of the rows into one JSON array, or returns null if no row has a value. Each value is
 * wrapped in an array of its own, and the first row has index 1. A `text[]` would be slower, because PostgreSQL would
 * scan it from the start for each lookup.
 */
function jsonByPosition<T>(rows: readonly T[], textOf: (row: T) => string | undefined): string | null {
  return rows.some(textOf) ? `[[],[${rows.map(textOf).join('],[')}]]` : null;
}

/** Returns one value for each row, or an empty array if no row has a value. `unnest` pads a short array with nulls. */
function sparseArray<T>(rows: readonly T[], valueOf: (row: T) => unknown): unknown[] {
  return rows.some((row) => valueOf(row) !== undefined) ? rows.map((row) => valueOf(row) ?? null) : [];
}

interface AnswerRow {
  readonly status: AnswerStatus;
  readonly jobs?: string | null;
  readonly due?: number | null;
  readonly admission_in?: number | null;
  readonly unrecorded?: readonly { readonly id: string; readonly isHeld: boolean }[] | null;
  readonly spawned?: ExchangeAnswer['spawned'] | null;
  readonly gone?: readonly string[] | null;
  readonly undoing?: readonly string[] | null;
}

export function decodeExchange(
  { bucket, settle, priorityBoostMs }: ExchangeRequest,
  [row]: readonly object[],
): ExchangeAnswer {
  const {
    status,
    jobs,
    due,
    unrecorded,
    spawned,
    gone,
    undoing,
    admission_in: admissionIn,
  } = row as AnswerRow;
  const left = new Map(unrecorded?.map(({ id, isHeld }) => [id, isHeld]));
  const sent = settle.map(({ id }) => id);
  return {
    ...ownershipOf(status),
    recorded: left.size === 0 ? sent : sent.filter((id) => !left.has(id)),
    skipped: [...left.keys()].filter((id) => left.get(id)),
    lost: [...left.keys()].filter((id) => !left.get(id)),
    gone: gone ?? [],
    ...(undoing && { undoing }),
    claimed: decodeClaimedJobs(jobs, bucket.lane, priorityBoostMs),
    spawned: spawned ?? [],
    nextDueInMs: due ?? undefined,
    ...(typeof admissionIn === 'number' && { nextAdmissionInMs: admissionIn }),
  };
}
