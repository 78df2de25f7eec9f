/**
 * Remembers in memory the latest writes that the database has acknowledged to this process, so that failover-check.ts
 * can check them after a failover. The PostgreSQL store calls this class for each write.
 *
 * A standby applies commits in order. So if the latest writes survived, all earlier writes survived too. In the same
 * way, a heartbeat that survived proves the writes that were made well before it.
 */
import type { ClaimedJob, ClaimRef, ExchangeAnswer, Settlement } from '../../store/queue/exchange.js';
import type { Inserted, NewJob } from '../../store/jobs/new-job.js';
import type { StepRecord, StepWrite } from '../../store/steps/step-store.js';
import { realTime } from '../../support/timing/clock.js';

/**
 * The number of recent writes that are remembered for each kind, such as claims or outcomes. Remembering only the last
 * write would not be enough, because replies on different connections can arrive in a different order than the commits.
 */
const KEPT_PER_KIND = 16;
/**
 * The latest enqueues are remembered separately for each period of this length. After a failover, new enqueues can
 * reach the new primary before Ratchet has checked for lost writes. With a single list, they would push out the last
 * enqueues on the old primary, which are the ones to check.
 */
const SLICE_MS = 500;
/**
 * Writes older than this are forgotten when a heartbeat is acknowledged. Otherwise, retention could delete their rows,
 * and the writes would appear to be lost.
 */
const MAX_AGE_MS = 60_000;
/**
 * The maximum length of each list of remembered writes. Old entries are normally dropped at each heartbeat, but a
 * process that only enqueues sends no heartbeats.
 */
const MAX_ENTRIES = (MAX_AGE_MS / SLICE_MS) * KEPT_PER_KIND;

export interface AcknowledgedBeat {
  readonly generation: string;
  readonly nodeId: string;
  /** The time that the heartbeat stored, in seconds since 1970. It is null if the node is no longer registered. */
  readonly storedAt: string | null;
  readonly hasSynchronousStandby: boolean;
}

export type RecordVersion = Pick<StepRecord, 'name' | 'state' | 'tries'>;

/** The writes that one running execution has made under its claim. */
export interface ExecutionWrites extends ClaimRef {
  readonly records: Map<string, RecordVersion>;
  /**
   * The ids of child jobs whose absence after a failover does not prove a lost commit. Their transaction may have been
   * rolled back, or they may have finished without keeping a history.
   */
  readonly uncertainChildren: string[];
  owesUndo: boolean;
  /** The number of the last entry that the execution has added to the job's stream. */
  streamNo?: number;
  atMs: number;
}

export class RecentWrites {
  readonly claims = new Latest<ClaimRef>();
  readonly outcomes = new Latest<ClaimRef & { readonly leavesRow: boolean }>();
  readonly enqueuedIds = new Latest<string>(SLICE_MS);
  readonly closedBatchIds = new Latest<string>(SLICE_MS);
  /** The writes of each running execution, by job id. */
  readonly executions = new Map<string, ExecutionWrites>();
  heartbeat: AcknowledgedBeat | undefined;

  claimed(jobs: readonly ClaimedJob[]): void {
    // Only remember a job that has started. A job that is released before it starts leaves no row to check later.
    const job = jobs.find(({ started }) => started);
    if (job) this.claims.add({ id: job.id, claimSeq: job.claimSeq });
  }

  /**
   * Forgets the claims of jobs whose outcome will leave no row in the database, because such claims cannot be checked
   * after a failover. Call this before sending the outcomes, because they may be committed even if the reply is lost.
   */
  settling(settlements: readonly Settlement[]): void {
    if (settlements.every(leavesRow)) return;
    const traceless = new Set(settlements.filter((settlement) => !leavesRow(settlement)).map(({ id }) => id));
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
        const children = this.#executionFor(parent)?.uncertainChildren;
        if (children && children.push(id) > KEPT_PER_KIND) children.shift();
      }
    }
    if (certainId) this.enqueuedIds.add(certainId);
  }

  /**
   * Forgets the step records and the undo flag that a write will remove. Call this before sending the write, because it
   * may be committed even if the reply is lost.
   */
  writingSteps({ id, claimSeq, forget = [], undo }: StepWrite): void {
    const execution = this.executions.get(id);
    if (execution?.claimSeq !== claimSeq) return;
    for (const name of forget) execution.records.delete(name);
    if (undo === 'none') execution.owesUndo = false;
  }

  wroteSteps(claim: ClaimRef, records: readonly RecordVersion[], undo?: StepWrite['undo']): void {
    const execution = this.#executionFor(claim);
    if (!execution) return;
    for (const { name, state, tries } of records) execution.records.set(name, { name, state, tries });
    if (undo) execution.owesUndo = undo === 'owed';
  }

  wroteStream(claim: ClaimRef, entryNo: number): void {
    const execution = this.#executionFor(claim);
    if (execution) execution.streamNo = entryNo;
  }

  beat(heartbeat: AcknowledgedBeat): void {
    this.heartbeat = heartbeat;
    const oldMs = realTime.monotonicMs() - MAX_AGE_MS;
    for (const latest of this.#allLatest()) latest.removeBefore(oldMs);
    for (const { id, atMs } of this.executions.values()) if (atMs < oldMs) this.executions.delete(id);
  }

  /**
   * Forgets the writes that a failover check has just covered. The writes of running executions are kept, because the
   * next failover must check them again.
   */
  forgetChecked(): void {
    this.heartbeat = undefined;
    for (const latest of this.#allLatest()) latest.removeBefore(Infinity);
  }

  #allLatest(): Pick<Latest<never>, 'removeBefore'>[] {
    return [this.claims, this.outcomes, this.enqueuedIds, this.closedBatchIds];
  }

  /**
   * Returns the remembered writes of a claim, and creates an empty entry if there is none. Returns `undefined` if the
   * job has been claimed again since, which can happen when a reply arrives late.
   */
  #executionFor({ id, claimSeq }: ClaimRef): ExecutionWrites | undefined {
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

/**
 * Returns true if the outcome leaves a row with its claim number in the history, the dead letter or the table
 * `execution`.
 */
function leavesRow({ outcome, drop }: Settlement): boolean {
  return outcome !== 'released' && !drop;
}

/** Keeps the latest `KEPT_PER_KIND` values of each time slice. By default, all values belong to one slice. */
class Latest<T> {
  #entries: { readonly value: T; readonly atMs: number }[] = [];

  constructor(private readonly sliceMs = Infinity) {}

  get values(): T[] {
    return this.#entries.map(({ value }) => value);
  }

  add(value: T): void {
    const atMs = realTime.monotonicMs();
    const entries = this.#entries;
    const oldestKept = entries.at(-KEPT_PER_KIND);
    if (oldestKept && Math.floor(oldestKept.atMs / this.sliceMs) === Math.floor(atMs / this.sliceMs))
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
