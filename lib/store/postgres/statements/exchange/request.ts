/** From a request to the parts that its statement needs, and to the values of their parameters. */

import { JOB_PRIORITIES, type PriorityRank } from '../../../../jobs/priority.js';
import { type ClaimRef, type ExchangeRequest, type Settlement } from '../../../job-store.js';
import { READ_AHEAD } from './claim-part.js';
import { KIND, PROGRESS } from './settle-part.js';

/* eslint-disable @typescript-eslint/no-deprecated -- the one place that still reads `ahead` */

const PRIORITY_RANKS = JOB_PRIORITIES.map((_, rank) => rank as PriorityRank);

/** A part that does nothing still costs its start, so a statement has only those that its request needs. Each shape is prepared once. */
export interface ExchangeShape {
  /** It records successes and nothing else. */
  readonly succeed: boolean;
  /** It records outcomes of any kind, and progress. */
  readonly settle: boolean;
  /** Some of them have failed for good. */
  readonly failing: boolean;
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
    wait,
    check: mark || check !== undefined,
    mark,
    claim,
    bounded: claim && !readAll,
    only: only !== undefined,
    lock: claim || mark,
  };
}

export function shapeName(shape: ExchangeShape): string {
  let name = 'ratchet-exchange';
  for (const [part, has] of Object.entries(shape)) if (has) name += `-${part}`;
  return name;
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
  const ranks = bucket.priority === undefined ? PRIORITY_RANKS : [bucket.priority];
  const values: Record<string, () => unknown> = {
    offset: () => offsetMs,
    bucket: () => bucket.id,
    epoch: () => bucket.epoch,
    node: () => bucket.node.id,
    lane: () => bucket.lane,
    ids: () => plainArray(sent, ({ id }) => id),
    seqs: () => plainArray(sent, ({ claimSeq }) => claimSeq),
    kinds: () => plainArray(sent, ({ outcome }) => (outcome ? KIND[outcome] : PROGRESS)),
    ran: () => plainArray(sent, ({ ranMs }) => (ranMs === undefined ? 'null' : Math.round(ranMs * 1_000))),
    took: () => plainArray(sent, ({ ranMs = 0 }) => Math.round(ranMs * 1_000)),
    resultOf: () => jsonByPlace(sent, ({ result }) => result),
    progressOf: () => jsonByPlace(sent, ({ progress }) => progress),
    results: () => sparseArray(sent, ({ result }) => result),
    errors: () => sparseArray(sent, ({ error }) => error),
    delays: () => sparseArray(sent, ({ delayMs }) => delayMs),
    drops: () => (sent.some(({ drop }) => drop) ? plainArray(sent, ({ drop }) => (drop ? 't' : 'f')) : []),
    progress: () => sparseArray(sent, ({ progress }) => progress),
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
