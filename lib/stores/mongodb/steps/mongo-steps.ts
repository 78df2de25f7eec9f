/**
 * Implements `StepStore` for MongoDB. Workers save steps and waits here, and the client sends signals and batches. Each
 * method is one request, which the other files of this folder carry out.
 */
import type { StepStore } from '../../../store/steps/step-store.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { at } from '../../../support/input/shapes.js';
import type { Database, MongoTransaction } from '../database.js';
import { deleteOfTenant } from '../jobs/delete-jobs.js';
import { newRevision } from '../jobs/job-document.js';
import {
  batchState,
  checkBatches,
  closeBatch,
  hasOnceWorkIn,
  openBatch,
  progressOfBatches,
} from './batches.js';
import { fenceCommit, insertMarks } from './commit-marks.js';
import { forkSource } from './copied-steps.js';
import { changeInbox, checkInboxes, post } from './inboxes.js';
import { listSteps, loadPage, loadResults, loadSteps } from './load-steps.js';
import { SignalCursors } from './signal-cursors.js';
import { isAwaited, isAwaitedPerTenant, isInUse, sendSignal, wake } from './signals.js';
import { batchesOf, inboxesOf, stepId, stepsOf } from './step-documents.js';
import { checkWaits, endWaits } from './waits.js';
import { writeSteps } from './write-steps.js';

export function mongoSteps(database: Database): StepStore<MongoTransaction> {
  /** The names of the steps that have run in each transaction of the app, by their claim. */
  const notedSteps = new WeakMap<MongoTransaction, Map<string, Set<string>>>();
  const noteCounts = new WeakMap<MongoTransaction, number>();
  const signalCursors = new SignalCursors(database);

  /** A transaction always runs on the primary. The read fails if an earlier error has aborted the transaction. */
  const isWritable = ({ uncountedSession: session }: MongoTransaction): Promise<boolean> =>
    database.request('app', async () => {
      await stepsOf(database).findOne({ _id: '' }, { session });
      return true;
    });

  return {
    load: (claims) => database.request('record', () => loadSteps(database, claims)),
    loadPage: (claim, after, known) =>
      database.request('service', () => loadPage(database, claim, after, known)),
    loadResults: (claim, names) => database.request('service', () => loadResults(database, claim, names)),
    /** MongoDB stores every name, because a name is only ever a value. */
    requireStorable: () => Promise.resolve(),
    write: (writes) => database.request('record', () => writeSteps(database, writes)),

    /**
     * Only the commit mark is written inside the transaction. The records are appended from outside, and count once the mark
     * is committed. The engine sends nothing but records here, because every transaction of MongoDB is strict.
     */
    writeWithin: ({ session }, write) =>
      database.request('record', async () => {
        const commit = { id: stepId(write.id, 'commit', newRevision()), claimSeq: Number(write.claimSeq) };
        await insertMarks(database, session, [commit.id]);
        const { lost, skipped } = await writeSteps(database, [write], commit);
        if (skipped.length > 0)
          throw new StoreError('rolled_back', `Another transaction holds job ${write.id}.`, undefined);
        return lost.length === 0;
      }),

    isWritable,

    /** The mark is only written directly before the commit, so that a transaction that hangs blocks no later execution. */
    async noteWithin(transaction, claim, step) {
      await isWritable(transaction);
      const claims = notedSteps.get(transaction) ?? new Map<string, Set<string>>();
      const key = `${claim.id} ${claim.claimSeq}`;
      const steps = claims.get(key) ?? new Set<string>();
      if (steps.size === 0)
        transaction.beforeCommit(() =>
          database.request('app', () => fenceCommit(database, transaction.session, claim, [...steps])),
        );
      notedSteps.set(transaction, claims.set(key, steps.add(step)));
      // MikroORM keeps its changes in memory until the commit, so any step may have written.
      if (isOfMikroOrm(database.client)) return undefined;
      const notes = (noteCounts.get(transaction) ?? 0) + 1;
      noteCounts.set(transaction, notes);
      // MongoDB does not count the writes of a transaction, so every command counts as a write.
      return notes + transaction.countCommands();
    },

    checkWaits: (checks) => database.request('record', () => checkWaits(database, signalCursors, checks)),
    endWaits: (jobs) => database.request('record', () => endWaits(database, jobs)),
    steps: (jobId, results) => database.request('app', () => listSteps(database, jobId, results)),
    forkSource: (jobId) => database.request('app', () => forkSource(database, jobId)),
    signal: (signal, transaction) =>
      database.request('app', () => sendSignal(database, signal, transaction?.session)),
    wake: () => database.request('record', () => wake(database)),
    isAwaited: (signal) => database.request('app', () => isAwaited(database, signal)),
    isAwaitedPerTenant: (signal) => database.request('app', () => isAwaitedPerTenant(database, signal)),
    removeTenant: async (tenant) =>
      (await deleteOfTenant(database, 'signal', tenant)) + (await deleteOfTenant(database, 'inbox', tenant)),
    post: (signal, transaction) =>
      database.request('app', () => post(database, signal, transaction?.session)),
    checkInboxes: (which) => database.request('service', () => checkInboxes(database, which)),
    changeInbox: (change) => database.request('service', () => changeInbox(database, change)),
    countUnread: (unread) => database.request('app', () => inboxesOf(database).countDocuments({ unread })),
    isInUse: () => database.request('service', () => isInUse(database)),
    openBatch: (batch, transaction) =>
      database.request('app', () => openBatch(database, batch, transaction?.session)),
    closeBatch: (id, how, transaction) =>
      database.request('app', () => closeBatch(database, id, how, transaction?.session)),
    checkBatches: (which) => database.request('service', () => checkBatches(database, which)),
    removeBatches: (tenant) =>
      database.request('app', async () => (await batchesOf(database).deleteMany({ tenant })).deletedCount),
    batch: (id) => database.request('app', () => batchState(database, id)),
    batchProgress: (id) => database.request('app', async () => (await progressOfBatches(database, [id]))[0]),
    hasOnceWork: (firstId, lastId) => database.request('app', () => hasOnceWorkIn(database, firstId, lastId)),
  };
}

/** MikroORM 6 names itself in the client's options, and MikroORM 7 through `appendMetadata`. */
function isOfMikroOrm(client: object): boolean {
  const libraries = [at(client, 'options', 'driverInfo'), at(client, 'driverInfoList')].flat();
  return libraries.some((library) => at(library, 'name') === 'MikroORM');
}
