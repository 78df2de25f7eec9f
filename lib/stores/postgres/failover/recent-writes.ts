/**
 * Remembers what the database has lately acknowledged to this process, so that failover-check.ts can look for it after a failover.
 * The stores call it after each write. It does no I/O.
 *
 * A standby has a prefix of the commits. So the latest writes speak for all earlier ones, and a heartbeat speaks for what came well before it.
 */
import type { ClaimedJob, ClaimRef, ExchangeAnswer, Settlement } from '../../../store/exchange.js';
import type { Inserted, NewJob } from '../../../store/new-job.js';
import type { StepRecord, StepWrite } from '../../../store/step-store.js';
import { realTime } from '../../../support/timing/clock.js';

/** Replies on several connections can arrive in another order than the commits, so one write of a kind is not enough. */
const KEPT_PER_KIND = 16;
/** Enqueues can reach the new primary before the check, and must not push out the last ones of the old primary. So each time slice keeps its own. */
const SLICE_MS = 500;
/** An acknowledged heartbeat replaces the writes that are this old. Retention could otherwise remove their rows first. */
const MAX_AGE_MS = 60_000;
/** A process that only enqueues sends no heartbeats, so its lists need a bound of their own. */
const MAX_ENTRIES = (MAX_AGE_MS / SLICE_MS) * KEPT_PER_KIND;

export interface AcknowledgedBeat {
  readonly generation: string;
  readonly nodeId: string;
  /** The time that the heartbeat stored, in seconds since 1970. It is null if the node has no row. */
  readonly storedAt: string | null;
  readonly hasSynchronousStandby: boolean;
}

export type RecordVersion = Pick<StepRecord, 'name' | 'state' | 'tries'>;

/** What one running execution has written under its claim. */
export interface ExecutionWrites extends ClaimRef {
  readonly records: Map<string, RecordVersion>;
  /** These children may be missing for a good reason: their transaction was rolled back, or they keep no history. */
  readonly uncertainChildren: string[];
  owesUndo: boolean;
  atMs: number;
}

export class RecentWrites {
  readonly claims = new Latest<ClaimRef>();
  readonly outcomes = new Latest<ClaimRef & { readonly leavesRow: boolean }>();
  readonly enqueuedIds = new Latest<string>(SLICE_MS);
  readonly closedBatchIds = new Latest<string>(SLICE_MS);
  /** By job id. */
  readonly executions = new Map<string, ExecutionWrites>();
  heartbeat: AcknowledgedBeat | undefined;

  claimed(jobs: readonly ClaimedJob[]): void {
    // A claim that has not begun leaves no row when it is released.
    const job = jobs.find(({ begun }) => begun);
    if (job) this.claims.add({ id: job.id, claimSeq: job.claimSeq });
  }

  /** Must be called before the outcomes are sent, because they may commit without a reply. */
  settling(settlements: readonly Settlement[]): void {
    if (settlements.every(leavesRow)) return;
    const traceless = new Set(settlements.filter((one) => !leavesRow(one)).map(({ id }) => id));
    this.claims.remove(({ id }) => traceless.has(id));
  }

  settled(settlements: readonly Settlement[], answer: Pick<ExchangeAnswer, 'recorded' | 'skipped'>): void {
    const recorded = settlements.find(({ id }) => id === answer.recorded[0]);
    if (recorded)
      this.outcomes.add({ id: recorded.id, claimSeq: recorded.claimSeq, leavesRow: leavesRow(recorded) });
    if (this.executions.size === 0) return;
    const skipped = new Set(answer.skipped);
    for (const { id, claimSeq } of settlements)
      if (!skipped.has(id) && this.executions.get(id)?.claimSeq === claimSeq) this.executions.delete(id);
  }

  inserted(jobs: readonly NewJob[], answers: readonly Inserted[], isCommitted: boolean): void {
    let certainId: string | undefined;
    let lastParentId: string | undefined;
    for (const [index, { id, parent, mayDropHistory }] of jobs.entries()) {
      if (answers[index]?.outcome !== 'created') continue;
      if (isCommitted && !mayDropHistory) certainId = id;
      else if (parent && parent.id !== lastParentId) {
        lastParentId = parent.id;
        const children = this.#of(parent)?.uncertainChildren;
        if (children && children.push(id) > KEPT_PER_KIND) children.shift();
      }
    }
    if (certainId) this.enqueuedIds.add(certainId);
  }

  /** Must be called before the write is sent, because what it removes may be gone without a reply. */
  writingSteps({ id, claimSeq, forget = [], undo }: StepWrite): void {
    const execution = this.executions.get(id);
    if (execution?.claimSeq !== claimSeq) return;
    for (const name of forget) execution.records.delete(name);
    if (undo === 'none') execution.owesUndo = false;
  }

  wroteSteps(claim: ClaimRef, records: readonly RecordVersion[], undo?: StepWrite['undo']): void {
    const execution = this.#of(claim);
    if (!execution) return;
    for (const { name, state, tries } of records) execution.records.set(name, { name, state, tries });
    if (undo) execution.owesUndo = undo === 'owed';
  }

  beat(heartbeat: AcknowledgedBeat): void {
    this.heartbeat = heartbeat;
    const oldMs = realTime.monotonicMs() - MAX_AGE_MS;
    for (const latest of this.#allLatest()) latest.removeBefore(oldMs);
    for (const { id, atMs } of this.executions.values()) if (atMs < oldMs) this.executions.delete(id);
  }

  /** Called after a check. The executions stay, because their writes count again at the next failover. */
  forgetChecked(): void {
    this.heartbeat = undefined;
    for (const latest of this.#allLatest()) latest.removeBefore(Infinity);
  }

  #allLatest(): Pick<Latest<never>, 'removeBefore'>[] {
    return [this.claims, this.outcomes, this.enqueuedIds, this.closedBatchIds];
  }

  /** Returns undefined for a late reply to an execution that a later one of the same job has replaced. */
  #of({ id, claimSeq }: ClaimRef): ExecutionWrites | undefined {
    let execution = this.executions.get(id);
    if (execution?.claimSeq !== claimSeq) {
      if (execution && BigInt(execution.claimSeq) > BigInt(claimSeq)) return undefined;
      execution = { id, claimSeq, records: new Map(), uncertainChildren: [], owesUndo: false, atMs: 0 };
      this.executions.set(id, execution);
    }
    execution.atMs = realTime.monotonicMs();
    return execution;
  }
}

/** The outcome leaves a row with its claim number in the history, the dead letter or the list of executions. */
function leavesRow({ outcome, drop }: Settlement): boolean {
  return outcome !== 'released' && !drop;
}

/** The last values of the last time slices. By default there is only one slice. */
class Latest<T> {
  #entries: { readonly value: T; readonly atMs: number }[] = [];

  constructor(private readonly sliceMs = Infinity) {}

  get values(): T[] {
    return this.#entries.map(({ value }) => value);
  }

  add(value: T): void {
    const atMs = realTime.monotonicMs();
    const entries = this.#entries;
    const rival = entries.at(-KEPT_PER_KIND);
    if (rival && Math.floor(rival.atMs / this.sliceMs) === Math.floor(atMs / this.sliceMs))
      entries.splice(-KEPT_PER_KIND, 1);
    if (entries.push({ value, atMs }) > MAX_ENTRIES) entries.shift();
  }

  remove(which: (value: T) => boolean): void {
    this.#entries = this.#entries.filter(({ value }) => !which(value));
  }

  removeBefore(timeMs: number): void {
    this.#entries = this.#entries.filter(({ atMs }) => atMs >= timeMs);
  }
}
