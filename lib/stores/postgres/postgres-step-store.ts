/** `StepStore` on PostgreSQL: the table of contents of `steps/`. */
import { type BatchProgress } from '../../jobs/batches.js';
import { type StepInfo } from '../../jobs/steps.js';
import { type ClaimRef, type StoreTransaction } from '../../store/job-store.js';
import {
  type BatchState,
  type CheckedBatches,
  type NewBatch,
  type NewSignal,
  StepStore,
  type StepWrite,
  type Unserved,
  type WaitCheck,
  type WaitEndings,
  type Woken,
} from '../../store/step-store.js';
import { type PostgresSession } from './session.js';
import { batchProgress, batchState, checkBatches, closeBatch, openBatch } from './steps/batches.js';
import { loadPage, loadRecords, loadResults } from './steps/load-records.js';
import { isWritable, noteWithin, stepsOf, writeRecords, writeWithin } from './steps/records.js';
import { isAwaited, isInUse, sendSignal, wake } from './steps/signals.js';
import { checkWaits, endWaits } from './steps/waits.js';

export class PostgresStepStore extends StepStore<StoreTransaction> {
  constructor(private readonly session: PostgresSession) {
    super();
  }

  override load(claims: readonly ClaimRef[]): ReturnType<StepStore['load']> {
    return loadRecords(this.session, claims);
  }

  override loadPage(claim: ClaimRef, after: string | undefined): ReturnType<StepStore['loadPage']> {
    return loadPage(this.session, claim, after);
  }

  override loadResults(claim: ClaimRef, names: readonly string[]): ReturnType<StepStore['loadResults']> {
    return loadResults(this.session, claim, names);
  }

  override requireStorable(jobName: string, step: string): Promise<void> {
    return this.session.encoding.require([step], () => [jobName, { step }], this.session.byService);
  }

  override write(writes: readonly StepWrite[]): Promise<Unserved> {
    return writeRecords(this.session, writes);
  }

  override writeWithin(transaction: StoreTransaction, write: StepWrite): Promise<boolean> {
    return writeWithin(this.session, transaction, write);
  }

  override noteCommitted(write: StepWrite): void {
    this.session.recentWrites.wroteSteps(write, write.records, write.undo);
  }

  override isWritable(transaction: StoreTransaction): Promise<boolean> {
    return isWritable(this.session, transaction);
  }

  override noteWithin(
    transaction: StoreTransaction,
    claim: ClaimRef,
    step: string,
  ): Promise<number | undefined> {
    return noteWithin(this.session, transaction, claim, step);
  }

  override checkWaits(checks: readonly WaitCheck[]): ReturnType<StepStore['checkWaits']> {
    return checkWaits(this.session, checks);
  }

  override endWaits(jobs: readonly WaitEndings[]): ReturnType<StepStore['endWaits']> {
    return endWaits(this.session, jobs);
  }

  override steps(jobId: string, results?: number): Promise<readonly StepInfo[]> {
    return stepsOf(this.session, jobId, results);
  }

  override signal(signal: NewSignal, transaction?: StoreTransaction): Promise<void> {
    return sendSignal(this.session, signal, transaction);
  }

  override wake(): Promise<Woken> {
    return wake(this.session);
  }

  override isAwaited(signal: Pick<NewSignal, 'name' | 'key'>): Promise<boolean> {
    return isAwaited(this.session, signal);
  }

  override isInUse(): Promise<boolean> {
    return isInUse(this.session);
  }

  override openBatch(batch: NewBatch, transaction?: StoreTransaction): Promise<BatchState> {
    return openBatch(this.session, batch, transaction);
  }

  override closeBatch(id: string, how: 'sent' | 'stopped', transaction?: StoreTransaction): Promise<void> {
    return closeBatch(this.session, id, how, transaction);
  }

  override checkBatches(which: Parameters<StepStore['checkBatches']>[0]): Promise<CheckedBatches> {
    return checkBatches(this.session, which);
  }

  override batch(id: string): Promise<BatchState | undefined> {
    return batchState(this.session, id);
  }

  override batchProgress(id: string): Promise<BatchProgress | undefined> {
    return batchProgress(this.session, id);
  }
}
