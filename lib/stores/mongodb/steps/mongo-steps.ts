/**
 * Implements `StepStore` for MongoDB. Workers save steps and waits here, and the client sends signals and batches. Each
 * method is one request, which the other files of this folder carry out.
 */
import type { BatchProgress } from '../../../jobs/batches.js';
import type { StepInfo } from '../../../jobs/steps.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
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
} from '../../../store/steps/step-store.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { at } from '../../../support/input/shapes.js';
import type { Database, MongoTransaction } from '../database.js';
import { deleteOfTenant } from '../jobs/delete-jobs.js';
import { newRevision } from '../jobs/job-document.js';
import { batchState, checkBatches, closeBatch, openBatch, progressOfBatches } from './batches.js';
import { fenceCommit, insertMarks } from './commit-marks.js';
import { listSteps, loadPage, loadResults, loadSteps } from './load-steps.js';
import { SignalCursors } from './signal-cursors.js';
import { isAwaited, isAwaitedPerTenant, isInUse, sendSignal, wake } from './signals.js';
import { batchesOf, stepId, stepsOf } from './step-documents.js';
import { checkWaits, endWaits } from './waits.js';
import { writeSteps } from './write-steps.js';

export class MongoSteps
  extends StepStore<MongoTransaction>
  implements Required<Omit<StepStore<MongoTransaction>, 'noteCommitted'>>
{
  /** The names of the steps that have run in each transaction of the app, by their claim. */
  readonly #notedSteps = new WeakMap<MongoTransaction, Map<string, Set<string>>>();
  readonly #noteCounts = new WeakMap<MongoTransaction, number>();
  readonly #signalCursors: SignalCursors;

  constructor(private readonly database: Database) {
    super();
    this.#signalCursors = new SignalCursors(database);
  }

  override load(claims: readonly ClaimRef[]): ReturnType<StepStore['load']> {
    return this.database.request('record', () => loadSteps(this.database, claims));
  }

  override loadPage(claim: ClaimRef, after: string | undefined): ReturnType<StepStore['loadPage']> {
    return this.database.request('service', () => loadPage(this.database, claim, after));
  }

  override loadResults(claim: ClaimRef, names: readonly string[]): ReturnType<StepStore['loadResults']> {
    return this.database.request('service', () => loadResults(this.database, claim, names));
  }

  /** MongoDB stores every name, because a name is only ever a value. */
  override requireStorable(): Promise<void> {
    return Promise.resolve();
  }

  override write(writes: readonly StepWrite[]): Promise<Unserved> {
    return this.database.request('record', () => writeSteps(this.database, writes));
  }

  /**
   * Only the commit mark is written inside the transaction. The records are appended from outside, and count once the mark
   * is committed. The engine sends nothing but records here, because every transaction of MongoDB is strict.
   */
  override writeWithin({ session }: MongoTransaction, write: StepWrite): Promise<boolean> {
    const { database } = this;
    return database.request('record', async () => {
      const commit = { id: stepId(write.id, 'commit', newRevision()), claimSeq: Number(write.claimSeq) };
      await insertMarks(database, session, [commit.id]);
      const { lost, skipped } = await writeSteps(database, [write], commit);
      if (skipped.length > 0)
        throw new StoreError('rolled_back', `Another transaction holds job ${write.id}.`, undefined);
      return lost.length === 0;
    });
  }

  /** A transaction always runs on the primary. The read fails if an earlier error has aborted the transaction. */
  override isWritable({ uncountedSession: session }: MongoTransaction): Promise<boolean> {
    return this.database.request('app', async () => {
      await stepsOf(this.database).findOne({ _id: '' }, { session });
      return true;
    });
  }

  /** The mark is only written directly before the commit, so that a transaction that hangs blocks no later execution. */
  override async noteWithin(
    transaction: MongoTransaction,
    claim: ClaimRef,
    step: string,
  ): Promise<number | undefined> {
    const { database } = this;
    await this.isWritable(transaction);
    const claims = this.#notedSteps.get(transaction) ?? new Map<string, Set<string>>();
    const key = `${claim.id} ${claim.claimSeq}`;
    const steps = claims.get(key) ?? new Set<string>();
    if (steps.size === 0)
      transaction.beforeCommit(() =>
        database.request('app', () => fenceCommit(database, transaction.session, claim, [...steps])),
      );
    this.#notedSteps.set(transaction, claims.set(key, steps.add(step)));
    // MikroORM keeps its changes in memory until the commit, so any step may have written.
    if (at(database.client.options, 'driverInfo', 'name') === 'MikroORM') return undefined;
    const notes = (this.#noteCounts.get(transaction) ?? 0) + 1;
    this.#noteCounts.set(transaction, notes);
    // MongoDB does not count the writes of a transaction, so every command counts as a write.
    return notes + transaction.countCommands();
  }

  override checkWaits(checks: readonly WaitCheck[]): ReturnType<StepStore['checkWaits']> {
    return this.database.request('record', () => checkWaits(this.database, this.#signalCursors, checks));
  }

  override endWaits(jobs: readonly WaitEndings[]): ReturnType<StepStore['endWaits']> {
    return this.database.request('record', () => endWaits(this.database, jobs));
  }

  override steps(jobId: string, results?: number): Promise<readonly StepInfo[]> {
    return this.database.request('app', () => listSteps(this.database, jobId, results));
  }

  override signal(signal: NewSignal, transaction?: MongoTransaction): Promise<void> {
    return this.database.request('app', () => sendSignal(this.database, signal, transaction?.session));
  }

  override wake(): Promise<Woken> {
    return this.database.request('record', () => wake(this.database));
  }

  override isAwaited(signal: Pick<NewSignal, 'name' | 'key'>): Promise<boolean> {
    return this.database.request('app', () => isAwaited(this.database, signal));
  }

  override isAwaitedPerTenant(signal: Pick<NewSignal, 'name' | 'key' | 'tenant'>): Promise<boolean> {
    return this.database.request('app', () => isAwaitedPerTenant(this.database, signal));
  }

  override removeTenant(tenant: string): Promise<number> {
    return deleteOfTenant(this.database, 'signal', tenant);
  }

  override isInUse(): Promise<boolean> {
    return this.database.request('service', () => isInUse(this.database));
  }

  override openBatch(batch: NewBatch, transaction?: MongoTransaction): Promise<BatchState> {
    return this.database.request('app', () => openBatch(this.database, batch, transaction?.session));
  }

  override closeBatch(id: string, how: 'sent' | 'stopped', transaction?: MongoTransaction): Promise<void> {
    return this.database.request('app', () => closeBatch(this.database, id, how, transaction?.session));
  }

  override checkBatches(which: Parameters<StepStore['checkBatches']>[0]): Promise<CheckedBatches> {
    return this.database.request('service', () => checkBatches(this.database, which));
  }

  override async removeBatches(tenant: string): Promise<number> {
    return (await this.database.request('app', () => batchesOf(this.database).deleteMany({ tenant })))
      .deletedCount;
  }

  override batch(id: string): Promise<BatchState | undefined> {
    return this.database.request('app', () => batchState(this.database, id));
  }

  override batchProgress(id: string): Promise<BatchProgress | undefined> {
    return this.database.request('app', async () => (await progressOfBatches(this.database, [id]))[0]);
  }
}
