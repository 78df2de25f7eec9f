/**
 * Implements `JobStore` for PostgreSQL. postgres-store.ts creates this class. Most methods only forward to the file
 * that holds the SQL, so start here to find the code behind a store method.
 */
import type { HeartbeatThread } from '../../store/nodes/heartbeat-thread.js';
import type { RowHolder } from '../../errors/control-errors.js';
import { TravelRefusedError } from '../../errors/store-errors.js';
import type { BatchProgress } from '../../jobs/batches.js';
import type { WorkflowCounts } from '../../jobs/job-filter.js';
import type { PriorityRank } from '../../jobs/priority.js';
import type {
  BeatAnswer,
  BeatRequest,
  BucketRef,
  BucketStatus,
  FeatureState,
  LostReport,
  NodeRef,
  NodeRegistration,
  NodeView,
  RescueReport,
  RescueRequest,
  Reservations,
} from '../../store/nodes/membership.js';
import type {
  Canceled,
  ControlAction,
  ControlPlace,
  ControlStep,
  DiscardStep,
  EndedAnswer,
  ExecutionView,
  FoundJobs,
  JobQuery,
  JobView,
  PageRequest,
  Redriven,
} from '../../store/jobs/job-control.js';
import type {
  ClaimedJob,
  ClaimRef,
  ExchangeAnswer,
  ExchangeRequest,
  ForeignRequest,
  ForeignStream,
  ProbeAnswer,
  ProbeRequest,
  ReconcileAnswer,
  ReconcileRequest,
  Settlement,
} from '../../store/queue/exchange.js';
import { type EndedTransaction, JobStore } from '../../store/job-store.js';
import type { FailoverWatcher, LateOutcome } from '../../store/queue/job-queue.js';
import type {
  FallbackNeed,
  FallbackNeedRequest,
  FallbackRequest,
  RetentionReport,
  RetentionRequest,
  StarvingAnswer,
  StarvingRequest,
  UnservedLane,
} from '../../store/upkeep/upkeep.js';
import type { Inserted, NewJob } from '../../store/jobs/new-job.js';
import type { LogLimits, StoredLogLine } from '../../store/jobs/job-logs.js';
import type { SpooledJob } from '../../store/jobs/spooled-job.js';
import type { StoreTransaction } from '../../store/transactions/sql-transaction.js';
import type { WatchedAnswer, WatchMarks } from '../../store/jobs/watched-jobs.js';
import { enlist, reachedBy, transactionEnds, writerOf } from './callers-transaction.js';
import { BucketMoves, openBucket } from './cluster/buckets.js';
import { fallbackNeeded, openFallback, starving } from './cluster/fallback.js';
import { activateFeatures, reservations } from './cluster/features.js';
import { beatProgram, sendBeat } from './cluster/heartbeat.js';
import { findUnservedLanes } from './cluster/lanes.js';
import { listNodes, registerNode, removeNode, returnNode, setNodeState } from './cluster/nodes.js';
import { Rescue } from './cluster/rescue.js';
import { discardStep } from './control/discard.js';
import { BulkStep, countControllable } from './control/many-jobs.js';
import { cancel, holderOf, redrive } from './control/one-job.js';
import { countWorkflows } from './control/workflows.js';
import { HotPath } from './exchange/exchange.js';
import { forgetFailureHandlers } from './exchange/failure-jobs.js';
import { foreign, probe } from './exchange/probe.js';
import { reconcile, recordLate } from './exchange/reconcile.js';
import { fateOf, settleWithin, isClaimHeld } from './exchange/settle-within.js';
import { FailoverCheck } from './failover/failover-check.js';
import { appendLogs, logsOf } from './history/job-logs.js';
import { LOG_ROWS, STEP_ROWS } from './history/job-rows.js';
import { ensurePartitions } from './history/partitions.js';
import { Retention } from './history/retention.js';
import { requireStorable } from './insert/insert-jobs.js';
import { type FirstInsert, type FirstInsertResult, insertFirst } from './insert/insert-one.js';
import { JobInserter } from './insert/job-inserter.js';
import { restoredIds, restoreJobs } from './insert/restore.js';
import { StartUp, type StartUpOptions } from '../../store/start-up.js';
import { type MigrationMode, Migrator } from './migrations/migrator.js';
import { endedJobs, executionsOf, getJob, watchedJobs } from './query/by-id.js';
import { countJobs, findPage } from './query/find-jobs.js';
import { PostgresSession, type PostgresSessionOptions } from './session.js';
import { progressOfBatches } from './steps/batches.js';

export interface PostgresJobStoreOptions extends PostgresSessionOptions {
  readonly migrations: MigrationMode;
  readonly startup: StartUpOptions;
}

/**
 * The job store for PostgreSQL 15 and later. Claims and outcomes use dedicated connections. Background work that may
 * have to wait has its own connection, the service connection. Calls from the app use the app's DataSource or pool.
 */
export class PostgresJobStore extends JobStore {
  override readonly features = {
    concurrentExchanges: true,
    claimAhead: true,
    admissionCheck: true,
    errorGroups: true,
    outages: true,
    limits: true,
    steps: true,
  };
  /** The session that all other parts of the PostgreSQL store share, such as the lock, bucket and schedule stores. */
  readonly session: PostgresSession;
  readonly #inserter: JobInserter;
  readonly #rescue: Rescue;
  readonly #startUp: StartUp;
  readonly #moves: BucketMoves;
  readonly #retention: Retention;
  readonly #hotPath: HotPath;
  readonly #failovers: FailoverCheck;

  constructor(options: PostgresJobStoreOptions) {
    super();
    this.session = new PostgresSession(options);
    this.#failovers = new FailoverCheck(this.session);
    this.#rescue = new Rescue(this.session);
    this.#moves = new BucketMoves(this.session);
    this.#retention = new Retention(this.session);
    this.#inserter = new JobInserter(this.session);
    this.#hotPath = new HotPath(this.session);
    this.#startUp = new StartUp(
      new Migrator(options.client, options.schema, options.migrations),
      options.startup,
    );
  }

  /**
   * Waits for the database, and checks or migrates the schema.
   *
   * @throws DatabaseUnavailableError if the database stays unreachable. The errors of `Migrator.migrate` are passed on
   * too.
   */
  override open(): Promise<void> {
    return this.#startUp.run();
  }

  override async close(): Promise<void> {
    this.#startUp.stop();
    this.#retention.stop();
    await this.session.close();
  }

  override registerNode(node: NodeRegistration): Promise<NodeRef> {
    return this.#failovers.register(() => registerNode(this.session, node));
  }

  override returnNode(node: NodeRegistration): Promise<NodeRef | undefined> {
    return this.#failovers.register(() => returnNode(this.session, node));
  }

  activateFeatures(names: readonly string[]): Promise<readonly FeatureState[]> {
    return activateFeatures(this.session, names);
  }

  reservations(names: readonly string[]): Promise<Reservations> {
    return reservations(this.session, names);
  }

  override watchFailovers(watcher: FailoverWatcher): void {
    this.#failovers.watcher = watcher;
  }

  override hasLostServer(): Promise<boolean> {
    return this.#failovers.hasLostServer();
  }

  override beat(request: BeatRequest): Promise<BeatAnswer> {
    return sendBeat(this.session, request);
  }

  /**
   * Returns the data that a worker thread needs to send heartbeats on its own connection. Returns `undefined` if the
   * connection settings cannot be passed to another thread.
   */
  beatProgram(): Promise<HeartbeatThread | undefined> {
    return beatProgram(this.session);
  }

  override nodes(): Promise<readonly NodeView[]> {
    return listNodes(this.session);
  }

  override setNodeState(node: NodeRef, state: 'running' | 'draining'): Promise<void> {
    return setNodeState(this.session, node, state);
  }

  override removeNode(node: NodeRef): Promise<void> {
    return removeNode(this.session, node);
  }

  override openBucket(node: NodeRef, lane: string, priority?: PriorityRank, id?: string): Promise<BucketRef> {
    return openBucket(this.session, node, lane, priority, id);
  }

  override starving(request: StarvingRequest): Promise<StarvingAnswer> {
    return starving(this.session, request);
  }

  override openFallback(request: FallbackRequest): Promise<BucketRef | undefined> {
    return openFallback(this.session, request);
  }

  override fallbackNeeded(request: FallbackNeedRequest): Promise<FallbackNeed> {
    return fallbackNeeded(this.session, request);
  }

  override setBucketStatus(bucket: BucketRef, from: BucketStatus, to: BucketStatus): Promise<boolean> {
    return this.#moves.move(bucket, from, to);
  }

  override async insert(
    jobs: readonly NewJob[],
    transaction?: StoreTransaction,
  ): Promise<readonly Inserted[]> {
    await requireStorable(this.session, jobs, transaction);
    const insert = (): Promise<readonly Inserted[]> => this.#inserter.insert(jobs, transaction);
    const answers = await this.session.withPartitions(insert, transaction);
    this.session.recentWrites.inserted(jobs, answers, !transaction);
    return answers;
  }

  async restore(jobs: readonly SpooledJob[]): Promise<readonly Inserted[]> {
    await requireStorable(this.session, jobs);
    const answers = await restoreJobs(this.session, this.#inserter, jobs);
    this.session.recentWrites.inserted(jobs, answers, true);
    return answers;
  }

  restoredIds(ids: readonly string[]): Promise<ReadonlyMap<string, string>> {
    return restoredIds(this.session, ids);
  }

  override async insertClaimed(bucket: BucketRef, jobs: readonly NewJob[]): Promise<readonly ClaimedJob[]> {
    await requireStorable(this.session, jobs);
    return this.#hotPath.insertClaimed(bucket, jobs);
  }

  override enlist(
    transaction: StoreTransaction,
  ): Promise<{ readonly isolation: string; readonly id?: string }> {
    return enlist(this.session, transaction);
  }

  /** Works like `enlist`, and inserts a job with the same statement. See `InsertFirst`. */
  insertFirst(request: FirstInsert): Promise<FirstInsertResult> | undefined {
    return insertFirst(this.session, request);
  }

  override transactionEnds(ids: readonly string[]): Promise<readonly EndedTransaction[]> {
    return transactionEnds(this.session, ids);
  }

  override writerOf(transaction: StoreTransaction, jobId: string): Promise<string | undefined> {
    return writerOf(this.session, transaction, jobId);
  }

  override reachedBy(transaction: StoreTransaction): Promise<boolean> {
    return reachedBy(this.session, transaction);
  }

  override exchange(request: ExchangeRequest): Promise<ExchangeAnswer> {
    return this.#hotPath.exchange(request);
  }

  override probe(request: ProbeRequest): Promise<ProbeAnswer> {
    return probe(this.session, request);
  }

  override foreign(request: ForeignRequest): Promise<readonly ForeignStream[]> {
    return foreign(this.session, request);
  }

  override reconcile(request: ReconcileRequest): Promise<ReconcileAnswer> {
    return reconcile(this.session, request);
  }

  override rescueOwn(node: NodeRef, maxCrashRedeliveries: number): Promise<RescueReport> {
    return this.#rescue.own(node, maxCrashRedeliveries);
  }

  override rescueOrphans(maxCrashRedeliveries: number, signal?: AbortSignal): Promise<RescueReport> {
    return this.#rescue.orphans(maxCrashRedeliveries, signal);
  }

  override rescueLost(request: RescueRequest, signal?: AbortSignal): Promise<LostReport> {
    return this.#rescue.lost(request, signal);
  }

  override recordLate(late: LateOutcome): Promise<boolean> {
    return recordLate(this.session, late);
  }

  override get(id: string): Promise<JobView | undefined> {
    return getJob(this.session, id);
  }

  override executions(id: string, last?: number): Promise<readonly ExecutionView[]> {
    return executionsOf(this.session, id, last);
  }

  override cancel(id: string): Promise<Canceled> {
    return this.session.withPartitions(() => cancel(this.session, id));
  }

  override redrive(id: string): Promise<Redriven> {
    return redrive(this.session, id);
  }

  override holderOf(id: string): Promise<RowHolder | undefined> {
    return holderOf(this.session, id);
  }

  override find(query: JobQuery, page: PageRequest): Promise<FoundJobs> {
    return findPage(this.session, query, page);
  }

  override count(query: JobQuery): Promise<number> {
    return countJobs(this.session, query);
  }

  override countControllable(action: ControlAction['kind'], query: JobQuery): Promise<number> {
    return countControllable(this.session, action, query);
  }

  override countWorkflows(action: 'cancel' | 'redrive', query: JobQuery): Promise<WorkflowCounts> {
    return countWorkflows(this.session, action, query);
  }

  override control(action: ControlAction, query: JobQuery, place?: ControlPlace): Promise<ControlStep> {
    return this.session.withPartitions(() => new BulkStep(this.session, action, query, place).run());
  }

  override discard(query: JobQuery, place?: ControlPlace): Promise<DiscardStep> {
    return discardStep(this.session, query, place);
  }

  override progressOfBatches(ids: readonly string[]): Promise<readonly BatchProgress[]> {
    return progressOfBatches(this.session, ids);
  }

  override ended(ids: readonly string[], everywhere = false): Promise<EndedAnswer> {
    return endedJobs(this.session, ids, everywhere);
  }

  override watched(ids: readonly string[], everywhere: boolean, marks: WatchMarks): Promise<WatchedAnswer> {
    return watchedJobs(this.session, ids, everywhere, marks);
  }

  override appendLogs(lines: readonly StoredLogLine[], limits: LogLimits): Promise<void> {
    return appendLogs(this.session, lines, limits);
  }

  override logs(id: string): Promise<readonly StoredLogLine[]> {
    return logsOf(this.session, id);
  }

  override deleteLogs(ids: readonly string[]): Promise<void> {
    return LOG_ROWS.delete(this.session, ids);
  }

  override deleteSteps(ids: readonly string[]): Promise<void> {
    return STEP_ROWS.delete(this.session, ids);
  }

  override stands(claim: ClaimRef, connection: StoreTransaction): Promise<boolean> {
    return isClaimHeld(this.session, claim, connection);
  }

  override settleWithin(
    transaction: StoreTransaction,
    settlement: Settlement & { readonly outcome: 'succeeded' | 'snoozed' },
  ): Promise<boolean> {
    return this.session.withPartitions(
      () => settleWithin(this.session, transaction, settlement),
      transaction,
    );
  }

  override noteCommitted(settlement: Settlement): void {
    this.session.recentWrites.settled([settlement], { recorded: [settlement.id], skipped: [] });
  }

  override fateOf(claim: { id: string; claimSeq: string; drop?: boolean }): ReturnType<JobStore['fateOf']> {
    return fateOf(this.session, claim);
  }

  override unservedLanes(): Promise<readonly UnservedLane[]> {
    return findUnservedLanes(this.session);
  }

  override forgetFailureHandlers(ageMs: number): Promise<readonly string[]> {
    return forgetFailureHandlers(this.session, ageMs);
  }

  override async ensurePartitions(days: number): Promise<number> {
    const [row] = await this.session.service(ensurePartitions, [days, this.session.offsetMs]);
    return row?.['ahead'] as number;
  }

  override retain(request: RetentionRequest, signal?: AbortSignal): Promise<RetentionReport> {
    return this.#retention.retain(request, signal);
  }

  override now(): Promise<Date> {
    return this.session.now();
  }

  override travel(offsetMs: number): void {
    if (process.env['NODE_ENV'] === 'production') throw new TravelRefusedError();
    this.session.offsetMs = offsetMs;
  }
}
