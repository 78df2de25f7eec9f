/**
 * Implements `AppTransactions`: begins the transactions of transactional handlers and steps on the app's client, and
 * records outcomes in them. A transaction is a snapshot, so its last write fails if anything else has changed the job.
 * Each transaction carries the tag of its claim, by which a rescue finds and aborts it.
 */
import type { Document } from 'mongodb';
import { describeError } from '../../../errors/describe-error.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import { isHeld } from '../../../store/rules/job-state.js';
import { faultReasonOf, isUnanswered } from '../../../store/faults/store-fault.js';
import type {
  AppTransactionRequest,
  AppTransactions,
  SettlementWithin,
  TransactionPool,
} from '../../../store/transactions/transactions.js';
import { at } from '../../../support/input/shapes.js';
import { realTime, within } from '../../../support/timing/clock.js';
import { type Database, type MongoTransaction, TRANSACTION_OPTIONS } from '../database.js';
import { CODE, codeOf, driverErrorOf, hasLabel, isConflict, toStoreError } from '../faults.js';
import { changeWithin, LOCK_WAIT_MS, moveOldExecutions, readHeads } from '../jobs/change-jobs.js';
import { fenceOf, newRevision } from '../jobs/job-document.js';
import { fatesOf } from '../queue/mongo-queue.js';
import { dropSucceeded } from '../jobs/superseded-jobs.js';
import { outcomeChange } from '../queue/settle.js';
import { HandlerTransaction } from './handler-transaction.js';

const DEFAULT_LIFETIME_MS = 60_000;
/** The driver's default, which also stands in for a pool without a limit. */
const DEFAULT_POOL_SIZE = 100;
/** How long the primary's settings are cached, and how long a server has to show that it is there. */
const SERVER_CHECK_MS = 2_000;
/** A job whose transactions keep being aborted or cut off for this long, while the server replies, is itself to blame. */
const MAX_ABORTED_MS = 30_000;
/** A real outage may have used up that time, so a node also excuses this many lost connections of each job. */
const MIN_EXCUSED_CUTS = 3;
const MAX_COUNTED_JOBS = 10_000;

type Failure = NonNullable<Parameters<NonNullable<AppTransactions['hasLostServer']>>[0]>;

interface Primary {
  readonly electionId: string;
  readonly lifetimeMs: number;
}

export class MongoHandlerTransactions implements AppTransactions<MongoTransaction> {
  readonly pool: TransactionPool;
  /** Two snapshots can both commit after each has changed a document that the other has only read. */
  readonly lacksSerializable = true;
  #primary: { readonly reading: Promise<Primary>; readonly atMs: number } | undefined;
  /** When a transaction last ended, by the election of the primary on which it began. */
  readonly #endedAtMs = new Map<string, number>();
  readonly #cutsByJob = new Map<string, number>();

  constructor(private readonly database: Database) {
    // The handlers share the pool with Ratchet, so their commands must leave connections for heartbeats and outcomes.
    const poolSize = database.client.options.maxPoolSize || DEFAULT_POOL_SIZE;
    this.pool = { option: 'the MongoClient', poolSize, lendsPerCommand: true };
  }

  mayBeStrict(): boolean {
    return true;
  }

  begin({ claim, owner }: AppTransactionRequest): Promise<HandlerTransaction | undefined> {
    const { database } = this;
    return database.request('record', async () => {
      const { electionId, lifetimeMs } = await this.#knownPrimary();
      const session = database.abandoned.startSession('long', claim);
      let transaction: HandlerTransaction | undefined;
      try {
        session.startTransaction(TRANSACTION_OPTIONS);
        // This read also starts the transaction on the server, so that the handler's first commands may run at once.
        if (!(await database.jobs.findOne(fenceOf(claim), { projection: { _id: 1 }, session })))
          return undefined;
        const onEnd = (): void => void this.#endedAtMs.set(electionId, realTime.monotonicMs());
        const abortOnServer = (): Promise<void> => database.abandoned.discard(session.serverSession);
        return (transaction = new HandlerTransaction(session, { owner, lifetimeMs, onEnd, abortOnServer }));
      } finally {
        if (!transaction) await session.endSession();
      }
    });
  }

  settle(transaction: MongoTransaction, settlement: SettlementWithin): Promise<boolean> {
    const { database } = this;
    const { session } = transaction;
    const { id, claimSeq, outcome, drop } = settlement;
    return database.request('record', async () => {
      try {
        const [before] = await readHeads(database, [id], session);
        const change = before && isHeld(before, claimSeq) && outcomeChange(before, settlement, database.now);
        if (!change || !(await changeWithin(database, session, { before, change }))) return false;
        // A write to a superseded job or a schedule that another transaction holds would abort the handler's transaction.
        if (drop && outcome === 'succeeded' && (before.debounceKey ?? before.scheduleId))
          transaction.afterCommit(() => void dropSucceeded(database, [before]).catch(() => undefined));
        // The seat of an earlier handler that still runs is stored in the job, so retention deletes such a job later.
        else if (drop && outcome === 'succeeded')
          await database.jobs.deleteOne({ _id: id, seats: { $exists: false } }, { session });
        if (outcome === 'snoozed')
          transaction.afterCommit(() => void moveOldExecutions(database, before).catch(() => undefined));
        return true;
      } catch (error) {
        // The snapshot still shows the claim after a cancel or a rescue, which only causes an error here.
        if (await database.jobs.findOne(fenceOf(settlement), { projection: { _id: 1 } }).catch(() => true))
          throw error;
        return false;
      }
    });
  }

  fateOf(claim: ClaimRef & { readonly drop?: boolean }): Promise<'held' | 'recorded' | 'lost'> {
    const { database } = this;
    return database.request('record', async () => {
      await database.abandoned.abortOfClaims([claim]);
      // This write waits for a transaction that still holds the job, and for the replication of its commit.
      const update = { $set: { revision: newRevision() } };
      await database.jobs.updateOne(fenceOf(claim), update, { maxTimeMS: LOCK_WAIT_MS });
      const [fate] = await fatesOf(database, [claim]);
      if (fate === 'held' || fate === 'recorded') return fate;
      return fate === 'absent' && claim.drop ? 'recorded' : 'lost';
    });
  }

  /** An election aborts all open transactions. The engine asks directly after it has ended the failed transaction. */
  async hasLostServer(failure?: Failure): Promise<boolean> {
    const recent = [...this.#endedAtMs].filter(([, atMs]) => realTime.monotonicMs() - atMs < SERVER_CHECK_MS);
    let hello: Document | undefined;
    await within(
      realTime,
      SERVER_CHECK_MS,
      this.database.readClock().then((reply) => (hello = reply)),
    );
    if (!hello) return true;
    if (failure && wasCutOff(failure.error) && this.#excusesCut(failure)) return true;
    if (hello['msg'] === 'isdbgrid') return isFaultOfShard(failure?.error, failure?.outageMs ?? 0);
    const current = String(hello['electionId']);
    return recent.some(([electionId]) => electionId !== current);
  }

  #excusesCut({ jobId = '', outageMs }: Failure): boolean {
    const cuts = 1 + (outageMs > 0 ? (this.#cutsByJob.get(jobId) ?? 0) : 0);
    if (this.#cutsByJob.size >= MAX_COUNTED_JOBS) this.#cutsByJob.clear();
    this.#cutsByJob.set(jobId, cuts);
    return outageMs < MAX_ABORTED_MS || cuts <= MIN_EXCUSED_CUTS;
  }

  #knownPrimary(): Promise<Primary> {
    const atMs = realTime.monotonicMs();
    if (!this.#primary || atMs - this.#primary.atMs > SERVER_CHECK_MS)
      this.#primary = { reading: this.#readPrimary(), atMs };
    return this.#primary.reading.catch((error: unknown) => {
      this.#primary = undefined;
      throw error;
    });
  }

  async #readPrimary(): Promise<Primary> {
    const { database } = this;
    const parameter = 'transactionLifetimeLimitSeconds';
    const asking = database.admin.command({ getParameter: 1, [parameter]: 1 });
    const [hello, reply] = await Promise.all([database.readClock(), asking.catch(() => undefined)]);
    const lifetimeMs = Number(reply?.[parameter]) * 1_000 || DEFAULT_LIFETIME_MS;
    return { electionId: String(hello['electionId']), lifetimeMs };
  }
}

/** True if a command of the transaction has lost its connection, or has met other passing trouble of the server. */
function wasCutOff(thrown: unknown): boolean {
  const error = driverErrorOf(thrown);
  if (isConflict(error) || codeOf(error) === CODE.timeLimit) return false;
  // If several connections break at once, the driver labels only the first error.
  if (/Network|PoolCleared/.test(String(at(error, 'name')))) return true;
  // A bulk write wraps a network error in an error without a code.
  if (at(error, 'name') === 'MongoBulkWriteError' && at(error, 'code') === undefined) return true;
  return hasLabel(error, 'TransientTransactionError') || describeError(thrown).code === 'TRANSACTION_CUT_OFF';
}

/** A router does not report the elections of its shards, so only the error can show that a shard was at fault. */
function isFaultOfShard(thrown: unknown, outageMs: number): boolean {
  const error = driverErrorOf(thrown);
  // The server gives this error after an election, but also if the handler has ignored the failure of a command.
  if (codeOf(error) === CODE.noSuchTransaction) return outageMs < MAX_ABORTED_MS;
  if (isConflict(error)) return false;
  const fault = toStoreError(error);
  return (
    hasLabel(error, 'TransientTransactionError') ||
    (isUnanswered(fault) && faultReasonOf(fault) !== 'timed_out')
  );
}
