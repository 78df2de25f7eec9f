/**
 * Implements `StepStore` for PostgreSQL with the code in this folder. postgres-store.ts calls this file.
 */
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { StepStore } from '../../../store/steps/step-store.js';
import { removeBatches } from '../history/retention.js';
import type { PostgresSession } from '../session.js';
import { batchProgress, batchState, checkBatches, closeBatch, hasOnceWork, openBatch } from './batches.js';
import { forkSource } from './copied-steps.js';
import { changeInbox, checkInboxes, countUnread, post } from './inboxes.js';
import { loadPage, loadRecords, loadResults } from './load-records.js';
import { isWritable, noteWithin, stepsOf, writeRecords, writeWithin } from './records.js';
import { isAwaited, isAwaitedPerTenant, isInUse, removeSignalsOf, sendSignal, wake } from './signals.js';
import { checkWaits, endWaits } from './waits.js';

export function postgresStepStore(session: PostgresSession): Required<StepStore<StoreTransaction>> {
  return {
    load: (claims) => loadRecords(session, claims),
    loadPage: (claim, after, known) => loadPage(session, claim, after, known),
    loadResults: (claim, names) => loadResults(session, claim, names),
    requireStorable: (jobName, step) =>
      session.encoding.require([step], () => [jobName, { step }], session.byService),
    write: (writes) => writeRecords(session, writes),
    writeWithin: (transaction, write) => writeWithin(session, transaction, write),
    noteCommitted: (write) => session.recentWrites.wroteSteps(write, write.records, write.undo),
    isWritable: (transaction) => isWritable(session, transaction),
    noteWithin: (transaction, claim, step) => noteWithin(session, transaction, claim, step),
    checkWaits: (checks) => checkWaits(session, checks),
    endWaits: (jobs) => endWaits(session, jobs),
    steps: (jobId, results) => stepsOf(session, jobId, results),
    forkSource: (jobId) => forkSource(session, jobId),

    signal: (signal, transaction) => sendSignal(session, signal, transaction),
    wake: () => wake(session),
    isAwaited: (signal) => isAwaited(session, signal),
    isAwaitedPerTenant: (signal) => isAwaitedPerTenant(session, signal),
    removeTenant: (tenant) => removeSignalsOf(session, tenant),
    isInUse: () => isInUse(session),

    post: (signal, transaction) => post(session, signal, transaction),
    checkInboxes: (which) => checkInboxes(session, which),
    changeInbox: (change) => changeInbox(session, change),
    countUnread: (inbox) => countUnread(session, inbox),

    openBatch: (batch, transaction) => openBatch(session, batch, transaction),
    closeBatch: (id, how, transaction) => closeBatch(session, id, how, transaction),
    checkBatches: (which) => checkBatches(session, which),
    removeBatches: (tenant) => removeBatches(session, tenant),
    batch: (id) => batchState(session, id),
    batchProgress: (id) => batchProgress(session, id),
    hasOnceWork: (firstId, lastId) => hasOnceWork(session, firstId, lastId),
  };
}
