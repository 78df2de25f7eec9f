/**
 * Coordinates the life of one node: registration, heartbeats, buckets, background tasks and shutdown.
 * assemble-worker.ts builds the node, and `RatchetRuntime` calls its methods in the order of startup and shutdown.
 */
import type { NodeRecurring } from '../../schedules/node-recurring.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import {
  adviseOnCrash,
  describeRescued,
  type Rescuer,
  countRescued,
  emitRescued,
} from '../maintenance/rescuer.js';
import type { Claimer } from '../claiming/claimer.js';
import type { Executor } from '../execution/executor.js';
import type { HandlerTransactions } from '../execution/handler-transactions.js';
import type { Beater } from '../heartbeat/beater.js';
import { Heartbeat } from '../heartbeat/heartbeat.js';
import type { ServedLane } from '../../settings/lanes.js';
import type { Failover } from '../../store/queue/job-queue.js';
import type { NodeRef } from '../../store/nodes/membership.js';
import type { WorkerBucket } from '../buckets/bucket.js';
import type { LateOutcomes } from '../buckets/late-outcomes.js';
import type { NodeLimits } from '../limits/node-limits.js';
import { NodeStopping, type StoreRetries } from '../basics/store-retries.js';
import type { BackgroundTasks } from './background-tasks.js';
import type { NodeBuckets } from './node-buckets.js';
import type { Registration } from './registration.js';
import { bucketSnapshot, laneSnapshot, type NodeReport } from './snapshot.js';
import type { NodeStatsCollector } from './node-stats-collector.js';
import type { HandlerChanges } from './handler-changes.js';
import type { ServedHandlers } from '../buckets/served-handlers.js';
import type { NodeBasics } from '../basics/node-basics.js';

/**
 * If a bucket's last claim got as many jobs as it asked for, more are probably due, and this number is used as an
 * estimate. A larger backlog shortens the heartbeat interval.
 */
const FULL_CLAIM_BACKLOG = 200;

/** The methods that a worker needs from the intake, which writes the jobs that this process enqueues. */
export interface WorkerIntake {
  offerTo(taker: Pick<Claimer, 'insertClaimed'>): void;
  flush(): Promise<void>;
  abandon(): void;
}

export interface WorkerNodeParts extends Pick<
  NodeBasics,
  'clock' | 'events' | 'debug' | 'logger' | 'faults' | 'messages'
> {
  readonly nodes: Pick<NodeRegistry, 'rescueOwn' | 'setNodeState' | 'removeNode'>;
  readonly settings: WorkerSettings;
  readonly served: Pick<ServedHandlers, 'lanes'>;
  readonly changes: HandlerChanges;
  readonly registration: Registration;
  readonly retries: StoreRetries;
  readonly buckets: NodeBuckets;
  readonly claimer: Claimer;
  readonly executor: Executor;
  readonly limits: NodeLimits;
  readonly lateOutcomes: LateOutcomes;
  /** Undefined if the node runs no jobs. */
  readonly recurring: NodeRecurring | undefined;
  readonly rescuer: Rescuer;
  readonly background: BackgroundTasks;
  readonly intake: WorkerIntake;
  readonly transactions: Pick<HandlerTransactions, 'fault' | 'abandonAll'>;
  readonly createBeater: () => Promise<Beater>;
  readonly createStatsCollector: () => NodeStatsCollector;
}

/**
 * One node. It registers, sends heartbeats, owns buckets, and rescues the jobs of nodes that have stopped.
 *
 * The state is `opening` until the buckets are open, `ready` while the app boots, then `serving`, `leaving` from the
 * start of a drain, and finally `stopped`. The node's id and buckets can change at any time: see `Registration` and
 * `NodeBuckets`.
 */
export class WorkerNode {
  #beater: Beater | undefined;
  #heartbeat: Heartbeat | undefined;
  #unregister: (() => void) | undefined;
  #runningAtLastCheck: readonly string[] = [];
  #state: 'opening' | 'ready' | 'serving' | 'leaving' | 'stopped' = 'opening';

  constructor(private readonly parts: WorkerNodeParts) {
    const { events, logger } = parts;
    events.on('bucket', ({ bucket, lane, from, to }) => {
      // A shutdown closes every bucket, and Nest prints debug lines by default.
      if (this.#state === 'leaving') return;
      logger.debug(`Bucket ${bucket} of lane "${lane}" changed its status from ${from} to ${to}.`);
    });
  }

  get lanes(): readonly ServedLane[] {
    return this.parts.served.lanes;
  }

  /** The node's current id and epoch. Undefined until the node is registered. */
  get ref(): NodeRef | undefined {
    return this.parts.registration.node;
  }

  /** The number of handlers that are still running. */
  get running(): number {
    return this.#sum(({ running }) => running.size) + (this.parts.recurring?.running ?? 0);
  }

  get bootedAtMs(): number | undefined {
    return this.parts.recurring?.bootedAtMs;
  }

  /** The number of job outcomes that the database refuses to save, even when each is sent in its own request. */
  get refused(): number {
    return this.#sum(({ outbox }) => outbox.parked);
  }

  /**
   * True if the database may still have claims of this node, because an outcome is not recorded yet or a reply is
   * missing.
   */
  get holdsClaims(): boolean {
    return this.parts.buckets.all.some(
      ({ state, isRecorded, outbox }) => state !== 'lost' && (!isRecorded || outbox.size > 0),
    );
  }

  /** Returns the node's state from memory, without querying the database. */
  report(): NodeReport {
    const { settings, faults, executor } = this.parts;
    const { ref } = this;
    const heartbeat = this.#heartbeat;
    const buckets = this.parts.buckets.all.map(bucketSnapshot);
    const hung = executor.hungHandlers.report();
    const changedSteps = executor.heldWorkflows.report();
    const transactions = this.parts.transactions.fault;
    return {
      node: ref && { id: ref.id, epoch: ref.epoch },
      slots: settings.concurrency,
      lanes: this.lanes.map((lane) => laneSnapshot(lane, buckets)),
      buckets,
      ...(hung.length > 0 && { hung }),
      ...(changedSteps.length > 0 && { changedSteps }),
      ...(executor.hungHandlers.holdsAllSlots(this.lanes, settings.heartbeat.stallMs) && { isHung: true }),
      faults: { ...faults.report(), ...(transactions !== undefined && { transactions }) },
      ...(heartbeat && {
        heartbeat: heartbeat.report(),
        eventLoop: { ...heartbeat.eventLoop(), stallLimitMs: settings.heartbeat.stallMs },
      }),
      ...this.parts.background.report(),
    };
  }

  /**
   * Resolves when `open` continues in the background, because it had to wait for the database. From then on, `open`
   * retries instead of throwing.
   */
  whenInBackground(): Promise<void> {
    return this.parts.retries.whenInBackground();
  }

  /**
   * Registers the node and its schedules, rescues the jobs of an earlier process with the same id, and opens the
   * buckets.
   *
   * @throws NodeStopping if the node shuts down first.
   * @throws an error that waiting cannot fix, unless `open` has already moved to the background. The node is then
   * removed from the store.
   */
  async open(): Promise<void> {
    try {
      await this.#open();
    } catch (error) {
      if (error instanceof NodeStopping) throw error;
      // Remove the node from the store. The process may keep running, and must not look like a node that serves jobs.
      this.stopClaims();
      await Promise.all([this.stopTimers(), this.leave()]);
      throw error;
    }
  }

  /** Starts to claim jobs and to fire schedules. */
  serve(): void {
    if (this.#state !== 'ready' || !this.ref) return;
    const { intake, messages } = this.parts;
    this.#state = 'serving';
    this.parts.buckets.serve();
    intake.offerTo(this.parts.claimer);
    // If cluster messages may have been missed, send a heartbeat immediately. Its reply delivers any missed cancels.
    this.#unregister = messages.onCatchUp(() => this.beatNow());
    this.parts.background.startAs(this.ref);
  }

  /** Stops claiming jobs, synchronously. This also ends any wait inside `open`. */
  stopClaims(): void {
    this.#state = 'leaving';
    this.parts.retries.stop();
    this.parts.changes.close();
    this.parts.buckets.stopClaims();
  }

  /** Sets the deadline of the drain. Jobs start no new step in the second half of the drain. */
  drainsUntil(deadline: { readonly isHalfOver: boolean }): void {
    this.parts.executor.drainsUntil(deadline);
  }

  /** Marks the node as `draining` and its buckets as `completing` in the database. Errors are only logged. */
  async announceDrain(): Promise<void> {
    const { ref } = this;
    if (!ref) return;
    await this.#tryAndLog(() => this.parts.nodes.setNodeState(ref, 'draining'));
    const active = this.parts.buckets.all.filter(({ row }) => row.status === 'active');
    await Promise.all(active.map(({ row }) => this.#tryAndLog(() => row.moveTo('completing'))));
  }

  /**
   * Stops the background tasks. Heartbeats continue and cancels are still received, so that a canceled job does not
   * delay the drain.
   */
  stopTimers(): Promise<void> {
    return this.parts.background.stopTimers();
  }

  /**
   * Resolves when the leases for maintenance tasks and for firing schedules are released. Other nodes must wait for a
   * lease that is left behind.
   */
  whenLeasesReleased(): Promise<void> {
    return this.parts.background.whenLeasesReleased();
  }

  async whenIdle(): Promise<void> {
    await Promise.all([
      ...this.parts.buckets.all.map((bucket) => bucket.whenIdle()),
      this.parts.recurring?.whenIdle(),
    ]);
  }

  /**
   * Releases the jobs that are still unfinished, so that they can run again. Jobs whose outcome the database refused to
   * save are released too. Returns the number of unfinished jobs.
   */
  release(): number {
    return this.#sum((bucket) => bucket.release());
  }

  async whenRecorded(): Promise<void> {
    await Promise.all(this.parts.buckets.all.map((bucket) => bucket.whenRecorded()));
  }

  abort(): void {
    for (const { running } of this.parts.buckets.all) running.abort('shutdown');
    this.parts.recurring?.abort();
  }

  /** Resolves when all handlers have ended. A handler that ignores its signal can delay this indefinitely. */
  async whenEnded(): Promise<void> {
    await Promise.all([
      ...this.parts.buckets.all.map(({ running }) => running.whenEmpty()),
      this.parts.recurring?.whenIdle(),
    ]);
  }

  /**
   * A handler can end after its execution was aborted, for example by a timeout. Resolves when the outcomes of such
   * handlers have been saved.
   */
  whenLateOutcomesNoted(): Promise<void> {
    return this.parts.lateOutcomes.settled();
  }

  stopListening(): void {
    this.parts.claimer.stopListening();
    this.#unregister?.();
  }

  /**
   * Removes the node and its buckets from the database. Returns false if they must stay so that another node can rescue
   * their jobs, for example because outcomes could not be saved.
   */
  async leave(): Promise<boolean> {
    // Do not await the heartbeat's thread, which can be slow to end if the database is unreachable. Its later replies
    // are ignored.
    void this.#heartbeat?.stop();
    if (this.#state === 'stopped' || !(await this.parts.buckets.leave())) return false;
    for (const node of this.parts.registration.all)
      await this.#tryAndLog(() => this.parts.nodes.removeNode(node));
    return true;
  }

  /** Stops all requests to the database. Resolves when the heartbeat's connection is closed. */
  async stop(): Promise<void> {
    this.#state = 'stopped';
    this.parts.buckets.stop();
    this.parts.lateOutcomes.close();
    this.parts.limits.stop();
    this.parts.background.close();
    await Promise.all([this.parts.rescuer.stop(), this.#heartbeat?.stop()]);
  }

  beatNow(): void {
    this.#beater?.beatNow();
  }

  /** Handles a crash or failover of the database: gives up the claims and transactions that are no longer valid. */
  failedOver({ wentBackInTime, released }: Failover): void {
    const { events, limits, retries } = this.parts;
    const releasedSeqs = new Map(released.map(({ id, claimSeq }) => [id, claimSeq]));
    for (const bucket of this.parts.buckets.all)
      bucket.afterFailover(({ id, claimSeq }) => wentBackInTime || releasedSeqs.get(id) === claimSeq);
    this.parts.transactions.abandonAll();
    events.emit('failover', { wentBackInTime, released: released.length });
    if (wentBackInTime) this.parts.changes.restore();
    if (wentBackInTime && this.#state === 'ready') this.#restoreSchedules();
    if (!wentBackInTime || this.#state !== 'serving') return;
    // Declare the limits and schedules again, because the commits that declared them at startup may have been lost.
    void retries.logFailure(
      'declaration of limits',
      retries.until('declaration of limits', () => limits.declare()),
    );
    this.#restoreSchedules();
  }

  /** Switches the heartbeat, background tasks and schedules to the node's new id or epoch. */
  renamed(node: NodeRef): void {
    this.#heartbeat?.rename(node);
    this.parts.changes.restore();
    if (this.#state === 'serving') this.parts.background.startAs(node);
    else if (this.#state !== 'ready') return;
    this.#restoreSchedules();
    // Buckets that this node opened before it registered again (under its old epoch) no longer have an owner. The first
    // node that notices them rescues their jobs.
    for (const bucket of this.parts.buckets.all) if (bucket.ref.node.epoch !== node.epoch) bucket.lose();
  }

  #restoreSchedules(): void {
    const { recurring, retries } = this.parts;
    if (recurring) void retries.logFailure('registration of schedules', recurring.restore(retries.until));
  }

  async #open(): Promise<void> {
    const { debug, nodes, settings, events, logger, retries } = this.parts;
    const node = await this.parts.registration.register();
    // A shutdown may have stopped waiting for the registration. Do not start a heartbeat that would outlive that
    // shutdown.
    retries.throwIfStopped();
    // Start the heartbeat right after the registration, because the remaining steps may take longer than the grace
    // period.
    await this.#startHeartbeat(node);
    await debug.reach('start.registered', node.id);
    const rescued = await retries.until('rescue of own claims', () =>
      nodes.rescueOwn(node, settings.maxCrashRedeliveries),
    );
    await debug.reach('start.rescued', node.id);
    emitRescued(events, rescued);
    if (countRescued(rescued) > 0) {
      const what = `An earlier process of node ${node.id} stopped without a drain. ${describeRescued(rescued)}.`;
      logger.warn('NODE_CRASHED', { what, advice: adviseOnCrash() });
    }
    await retries.until('declaration of limits', () => this.parts.limits.declare());
    await this.parts.recurring?.register(retries.until, node);
    await this.parts.buckets.followLanes();
    retries.throwIfStopped();
    retries.moveToBackground();
    this.parts.changes.open();
    this.#state = 'ready';
  }

  async #startHeartbeat(node: NodeRef): Promise<void> {
    const { settings, clock, events, logger, faults, rescuer, recurring, buckets } = this.parts;
    const vitals = this.parts.createStatsCollector();
    let wasSilent = false;
    this.#beater = await this.parts.createBeater();
    this.#heartbeat = new Heartbeat(node, {
      beater: this.#beater,
      clock,
      events,
      limits: settings.heartbeat,
      logger,
      onFault: (error) => void faults.failed('heartbeat', error),
      onRecovered: () => faults.worked('heartbeat'),
      listener: {
        load: () => {
          const holders = buckets.all.flatMap((bucket) => bucket.running.holders());
          const running = holders.length;
          return {
            ...vitals.take(this.report(), holders, this.#state === 'opening' || this.#state === 'ready'),
            running,
            backlog: running + (buckets.all.some(({ poll }) => poll.hasBacklog) ? FULL_CLAIM_BACKLOG : 0),
          };
        },
        recentHandlers: () => this.#recentHandlers(),
        lost: (mayDeclare) => void rescuer.run(this.ref ?? node, mayDeclare),
        noticed: (notices) => {
          for (const { jobId: id, claimSeq } of notices) {
            // The node may be unaware that it has claimed the canceled job, if the database's reply to the claim was
            // lost. The permits that the job holds under its limits must still be released.
            if (!this.parts.claimer.cancel(id, claimSeq)) this.parts.limits.releaseKept({ id, claimSeq });
          }
        },
        cordoned: (drained) => buckets.setDrainedByHand(drained),
        scheduled: (inMs) => recurring?.dueIn(inMs),
        declaredDead: (dead) => this.#declaredDead(dead),
        lease: (acknowledged) => {
          buckets.hold(!acknowledged);
          recurring?.hold(!acknowledged);
          if (acknowledged && wasSilent && this.#state === 'serving') this.#restoreSchedules();
          wasSilent = !acknowledged;
        },
      },
    });
    this.#heartbeat.start();
    buckets.hold(!this.#heartbeat.held);
  }

  /**
   * Returns the names of the jobs that may have blocked the event loop. This includes the jobs that were running at the
   * last check, because the blocking handler may have ended since.
   */
  #recentHandlers(): readonly string[] {
    const running = this.parts.buckets.all.flatMap((bucket) =>
      bucket.running.holders().map(({ job }) => job.name),
    );
    const names = new Set([...this.#runningAtLastCheck, ...this.parts.executor.takeStarted(), ...running]);
    this.#runningAtLastCheck = running;
    return [...names];
  }

  #declaredDead(node: NodeRef): void {
    const { events, logger } = this.parts;
    events.emit('declared_dead', { node: node.id, epoch: node.epoch });
    logger.error(
      `Node ${node.id} ${(this.#heartbeat as Heartbeat).whyUnregistered()} Its jobs will run again. ` +
        'This node aborts its running handlers with the reason "lost", and registers again.',
    );
    for (const bucket of this.parts.buckets.all) bucket.lose();
    void this.parts.retries.logFailure('registration', this.parts.registration.replace(node, undefined));
  }

  #sum(count: (bucket: WorkerBucket) => number): number {
    return this.parts.buckets.all.reduce((sum, bucket) => sum + count(bucket), 0);
  }

  /**
   * Runs a store request and logs its error instead of throwing. Does nothing after the node has stopped, because the
   * store may be closed.
   */
  async #tryAndLog(work: () => Promise<unknown>): Promise<void> {
    if (this.#state === 'stopped') return;
    await work().catch((error: unknown) => {
      if (this.#state !== 'stopped') this.parts.faults.failed('drain', error);
    });
  }
}
