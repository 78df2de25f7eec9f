/**
 * Gives the parts of the MongoDB store their collections, the server's time, and short transactions. Every method of a
 * part runs inside `request`, which bounds its duration and classifies its errors. All reads and writes use the concern
 * `majority` on the primary, whatever the URL says. Otherwise an election could lose a job, or give out a claim twice.
 */
import type {
  ClientSession,
  Collection,
  Db,
  DbOptions,
  Document,
  FindOptions,
  MongoClient,
  ObjectId,
  ReadConcern,
} from 'mongodb';
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import type { ClaimRef } from '../../store/queue/exchange.js';
import { StoreError } from '../../store/faults/store-fault.js';
import type { RequestUse, StoreContext } from '../../store/store.js';
import { at } from '../../support/input/shapes.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { inTime, realTime, within } from '../../support/timing/clock.js';
import { retry, retryDelayMs, type RetryPace } from '../../support/timing/retry.js';
import { AbandonedTransactions, type TransactionKind } from './abandoned-transactions.js';
import type { ClientLink } from './client.js';
import type { CollectionName } from './collections.js';
import { requireNoFormerData } from './database-name.js';
import type { BucketDocument, JobDocument, LaneDocument, NodeDocument } from './documents.js';
import { isConflict, isDriverError, toStoreError } from './faults.js';
import { HeldJobs } from './jobs/held-jobs.js';
import { PrimaryWatch } from './primary-watch.js';
import { requireFitServer } from './server-check.js';
import { MAX_READINGS, ServerClock } from './server-clock.js';
import { ShardGate } from './shard-gate.js';
import { requireSessionShape } from './transactions/session-view.js';
import { UnlistedErrors } from './unlisted-errors.js';

const MAJORITY = {
  writeConcern: { w: 'majority' },
  readConcern: { level: 'majority' },
  readPreference: 'primary',
} as const;
export const TRANSACTION_OPTIONS = { ...MAJORITY, readConcern: { level: 'snapshot' } } as const;
/** The app's client may have other settings, which would change the types in Ratchet's documents. */
const BSON_SETTINGS = {
  ignoreUndefined: true,
  promoteLongs: true,
  promoteValues: true,
  useBigInt64: false,
  raw: false,
};
/** The `timeoutMS` of the app's client would replace each `maxTimeMS`, so that a write would wait long for a locked job. */
const NO_TIME_LIMIT = { timeoutMS: undefined };
export const DB_OPTIONS = { ...MAJORITY, ...BSON_SETTINGS, ...NO_TIME_LIMIT } as DbOptions;

/** After this long, a request counts as lost. The driver itself would wait for ever on a silent connection. */
const TIMEOUTS_MS: Record<RequestUse, number> = {
  claim: 20_000,
  record: 20_000,
  heartbeat: 20_000,
  service: 60_000,
  app: 60_000,
};
/** The server ends a read when its request has timed out. Otherwise each retry of the caller would add a scan. */
export const MAX_READ_MS = TIMEOUTS_MS.app;
/** The methods of a collection that read, each with the position of its options. */
const READS = Object.entries({ find: 1, findOne: 1, aggregate: 1, countDocuments: 1, distinct: 2 });
/** A transaction does not wait for a document that another one holds, so it is repeated for this long after its first conflict. */
export const CONFLICT_RETRY_MS = 5_000;
const CONFLICT_PACE: RetryPace = { firstMs: 2, maxMs: 100, jitter: 0.9 };
/** A write of `awaitMajority` waits this long for the previous one, which may hang on a silent connection. */
const BARRIER_QUEUE_MS = 1_000;

export const UNCONFIRMED_COMMIT =
  'MongoDB did not confirm the commit, so the transaction may or may not have been saved.';
const CONFLICT =
  'The transaction has conflicted with another transaction, and was rolled back. Try again. If this repeats, run ' +
  '"nestjs-ratchet diagnose" to find long transactions.';

/** The store's own representation of a transaction of the app. */
export interface MongoTransaction {
  readonly session: ClientSession;
  /**
   * A view of `session` whose commands `countCommands` ignores. A step counts as having written if that count rises while
   * the step runs, so Ratchet's own check of the transaction uses this view.
   */
  readonly uncountedSession: ClientSession;
  /** Returns a number that rises with every command in the session, whether it reads or writes. */
  countCommands(): number;
  /** Registers a check that runs once before the commit. If the check rejects, the transaction is aborted. */
  beforeCommit(check: () => Promise<void>): void;
  /** Registers a listener for the commit, which must not throw. */
  afterCommit(listener: () => void): void;
}

export class Database {
  readonly logger: EngineLogger;
  readonly client: MongoClient;
  readonly db: Db;
  readonly admin: Db;
  /** The read concern for a read outside a transaction that must see all documents at one moment. */
  readonly snapshot: ReadConcern;
  readonly clock = new ServerClock();
  readonly jobs: Collection<JobDocument>;
  readonly nodes: Collection<NodeDocument>;
  readonly buckets: Collection<BucketDocument>;
  readonly lanes: Collection<LaneDocument>;
  watcher: ((use: RequestUse, reply: Promise<unknown>) => void) | undefined;
  readonly abandoned: AbandonedTransactions;
  readonly held: HeldJobs = new HeldJobs(this);
  /** The id of the primary's election, as of the last `readClock`. */
  election: string | undefined;
  readonly #unlisted = new UnlistedErrors(realTime);
  readonly #primary: PrimaryWatch;
  #gate: ShardGate | undefined;
  #isClosed = false;
  #hasConnected = false;
  #lastBarrier: Promise<unknown> = Promise.resolve();
  #nextBarrier: Promise<void> | undefined;

  constructor(
    readonly link: ClientLink,
    readonly context: StoreContext,
  ) {
    if (/[$\0]|^system(\.|$)/.test(context.schema))
      throw ratchetError(
        'SCHEMA_NAME',
        context.schema,
        'contains "$" or is "system", which MongoDB does not allow',
      );
    this.logger = context.events.logger.named('RatchetStore');
    this.client = link.client;
    this.#primary = PrimaryWatch.of(link.client);
    this.db = link.client.db(link.databaseName, DB_OPTIONS);
    this.#primary.keepCurrent(this.db);
    this.snapshot = this.#primary.keepCurrent(
      link.client.db(link.databaseName, TRANSACTION_OPTIONS as DbOptions),
    );
    this.admin = link.client.db('admin', DB_OPTIONS);
    this.abandoned = new AbandonedTransactions(link.client, this.admin);
    this.jobs = this.collection('job');
    this.nodes = this.collection('node');
    this.buckets = this.collection('bucket');
    this.lanes = this.collection('lane');
  }

  /** Returns the name that a collection has on the server, for `$unionWith` and `$lookup`. */
  nameOf(name: CollectionName): string {
    return `${this.context.schema}.${name}`;
  }

  collection<Shape extends Document>(name: CollectionName): Collection<Shape> {
    return limitReads(this.db.collection<Shape>(this.nameOf(name)));
  }

  /** The store's time, with the offset of `travel`. Only read it inside `request`, which keeps the clock current. */
  get now(): Date {
    return this.clock.at();
  }

  /** True if the client is connected to `mongos`. Only read it inside `request`, which has asked the server. */
  get isSharded(): boolean {
    return this.#gate !== undefined;
  }

  /**
   * Runs the commands of one call of the engine. An error of the driver becomes a `StoreError`. `work` is not stopped
   * after a timeout, so its writes may still arrive later.
   */
  request<T>(use: RequestUse, work: () => Promise<T>, timeoutMs = TIMEOUTS_MS[use]): Promise<T> {
    if (this.#isClosed) return Promise.reject(ratchetError('STORE_CLOSED'));
    const run = async (): Promise<T> => {
      try {
        for (let count = 0; count < MAX_READINGS && this.clock.isStale; count += 1) await this.readClock();
        return await (this.#gate?.pass(work) ?? work());
      } catch (error) {
        const isForJobs = use === 'record' || use === 'app';
        throw isForJobs ? this.#unlisted.judge(toStoreError(error)) : toStoreError(error);
      }
    };
    const { signal } = this.#primary;
    const late = (): Error => {
      const when = signal.aborted ? 'before it elected another primary' : `within ${timeoutMs} ms`;
      return new StoreError('unknown', `MongoDB did not answer ${when}.`, 'ETIMEDOUT');
    };
    const reply = inTime(realTime, timeoutMs, run(), late, signal);
    this.watcher?.(use, reply);
    return reply;
  }

  /** The driver would connect by itself, but a client whose first attempt has failed then stays closed. */
  async connect(): Promise<void> {
    if (this.#hasConnected) return;
    if (this.#isClosed) throw ratchetError('STORE_CLOSED');
    await this.client.connect().catch((cause: unknown) => {
      // The DNS lookup for a `mongodb+srv://` URL fails with an error of Node.js.
      if (!/^query/.test(String(at(cause, 'syscall')))) throw cause;
      throw new StoreError('unavailable', describeError(cause).message, undefined, { cause });
    });
    await requireSessionShape(this.client);
    const { former } = this.link;
    if (former) {
      const db = this.client.db(former.name, DB_OPTIONS);
      await requireNoFormerData({ ...former, db }, this.db.databaseName, this.context.schema, this.logger);
    }
    this.#hasConnected = true;
  }

  /** Asks the primary for its time and its description. */
  async readClock(): Promise<Document> {
    await this.connect();
    const sentAtMs = realTime.monotonicMs();
    const hello = await this.db.command({ hello: 1 });
    await requireFitServer(this.link, this.db, hello);
    this.clock.observe(hello['localTime'] as Date, sentAtMs);
    // A router does not pass on the tags of transactions, and a search for them would wait for every dead shard.
    if (hello['msg'] === 'isdbgrid') this.#gate ??= new ShardGate(this.collection('migration'));
    else this.abandoned.observe(hello);
    this.election = (hello['electionId'] as ObjectId | undefined)?.toHexString();
    return hello;
  }

  /**
   * Waits until all earlier writes on the primary are on a majority of the members. A command that has run into its time
   * limit does not wait for that, so a read could miss the part of the command that was written.
   */
  awaitMajority(): Promise<void> {
    // A slow server makes many commands time out at once. Their callers share one write, which begins after their calls.
    return (this.#nextBarrier ??= this.#lastBarrier.then(async () => {
      this.#nextBarrier = undefined;
      const barriers = this.collection<{ _id: string; count: number }>('claim_lease');
      const writing = barriers.updateOne({ _id: '#majority' }, { $inc: { count: 1 } }, { upsert: true });
      this.#lastBarrier = within(realTime, BARRIER_QUEUE_MS, writing);
      await writing;
    }));
  }

  /** Like `awaitMajority`, and returns true if no election can have undone a write since `election` had this value. */
  async confirmWritesSince(election: string | undefined): Promise<boolean> {
    await this.awaitMajority();
    await this.readClock();
    return election !== undefined && election === this.election;
  }

  /**
   * Runs `work` in a short transaction, and repeats it after a write conflict. Claims and ordinary outcomes avoid
   * transactions, because the documents of a frozen process stay locked until `AbandonedTransactions` ends its transaction.
   * Not every server allows that, and the server itself takes 60 to 90 seconds, which is longer than the default `heartbeat.grace`.
   *
   * @param claim - The claim for which the transaction writes. The rescue of that claim aborts the transaction.
   */
  async transaction<T>(
    work: (session: ClientSession) => Promise<T>,
    retryMs = CONFLICT_RETRY_MS,
    claim?: ClaimRef,
    kind: TransactionKind = 'short',
  ): Promise<T> {
    let giveUpAtMs: number | undefined;
    const attempt = async (): Promise<T> => {
      const session = this.abandoned.startSession(kind, claim);
      session.startTransaction(TRANSACTION_OPTIONS);
      try {
        const result = await work(session);
        await session.commitTransaction().catch((error: unknown) => {
          // After some errors of the socket, the driver's commit fails with a TypeError.
          if (isDriverError(error)) throw error;
          throw new StoreError('unknown', UNCONFIRMED_COMMIT, undefined, { cause: error });
        });
        return result;
      } catch (error) {
        if (session.inTransaction()) await session.abortTransaction().catch(() => undefined);
        if (isConflict(error)) await this.abandoned.abort();
        throw error;
      } finally {
        await session.endSession();
      }
    };
    const delayMs = (error: unknown, failures: number): number | undefined => {
      if (!isConflict(error)) return undefined;
      giveUpAtMs ??= realTime.monotonicMs() + retryMs;
      if (realTime.monotonicMs() < giveUpAtMs) return retryDelayMs(CONFLICT_PACE, failures);
      throw new StoreError('unavailable', CONFLICT, undefined, { cause: error, reason: 'locked' });
    };
    return await retry(attempt, { clock: realTime, delayMs });
  }

  close(): void {
    this.#isClosed = true;
  }
}

/** Gives each read of a collection `MAX_READ_MS` as its `maxTimeMS`, unless the read has its own or follows a capped collection. */
function limitReads<Shape extends Document>(collection: Collection<Shape>): Collection<Shape> {
  const driver = Object.getPrototypeOf(collection) as Record<string, (...given: unknown[]) => unknown>;
  for (const [method, position] of READS) {
    Reflect.set(collection, method, (...given: (FindOptions | undefined)[]) => {
      if (!given[position]?.tailable) given[position] = { maxTimeMS: MAX_READ_MS, ...given[position] };
      return driver[method]?.apply(collection, given);
    });
  }
  return collection;
}
