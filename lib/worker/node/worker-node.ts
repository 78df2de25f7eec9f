import type { AwaitedEnds } from '../../cluster/awaited-ends.js';
import type { NodeRecurring } from '../../schedules/node-recurring.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { NodeRegistry } from '../../store/node-registry.js';
import type { StoreUpkeep } from '../../store/store-upkeep.js';
import type { PeriodicTask } from '../../support/timing/periodic-task.js';
import type { FallbackBuckets } from '../buckets/fallback-buckets.js';
import { NO_DRAIN_CAUSES, rescuedLine, type Rescuer, taken, tellRescued } from '../buckets/rescuer.js';
import type { Claimer } from '../claimer.js';
import type { Executor } from '../execution/execution.js';
import type { HandlerTransactions } from '../execution/handler-transactions.js';
import type { Beater } from '../heartbeat/beater.js';
import { Heartbeat } from '../heartbeat/heartbeat.js';
import type { ServedLane } from '../../settings/lanes.js';
import type { Failover } from '../../store/job-queue.js';
import type { NodeRef } from '../../store/membership.js';
import type { WorkerBucket } from '../bucket.js';
import type { LateOutcomes } from '../late-outcomes.js';
import type { Maintenance } from '../maintenance/maintenance.js';
import type { NodeLimits } from '../node-limits.js';
import { NodeStopping, type StoreRetries } from '../store-retries.js';
import type { BlockedLanes } from './blocked-lanes.js';
import type { NodeBuckets } from './node-buckets.js';
import type { Registration } from './registration.js';
import { bucketSnapshot, laneSnapshot, type NodeReport } from './snapshot.js';
import type { Vitals } from './vitals.js';
import type { NodeBasics } from '../node-basics.js';

/** A bucket whose last claim came back full counts as so much backlog, which hastens the heartbeat. */
const FULL_CLAIM_BACKLOG = 200;

/** The methods that a worker needs of the intake of its own process. */
export interface WorkerIntake {
  offerTo(taker: Pick<Claimer, 'insertClaimed'>): void;
  flush(): Promise<void>;
  abandon(): void;
}

export interface WorkerNodeParts extends NodeBasics {
  readonly nodes: Pick<NodeRegistry, 'rescueOwn' | 'setNodeState' | 'removeNode'>;
  readonly settings: WorkerSettings;
  readonly lanes: readonly ServedLane[];
  readonly registration: Registration;
  readonly retries: StoreRetries;
  readonly buckets: NodeBuckets;
  readonly claimer: Claimer;
  readonly strayWatch: PeriodicTask;
  readonly executor: Executor;
  readonly limits: NodeLimits;
  readonly lateOutcomes: LateOutcomes;
  /** Is `undefined` on a node that runs no jobs, or whose store has no schedules. */
  readonly recurring: NodeRecurring | undefined;
  readonly rescuer: Rescuer;
  readonly awaitedEnds: AwaitedEnds;
  readonly blocked: BlockedLanes;
  /** Is `undefined` on a node without handlers. */
  readonly fallback: FallbackBuckets | undefined;
  readonly upkeep: StoreUpkeep | undefined;
  /** Wakes jobs whose signal or batch nobody has announced. Is `undefined` if the store has no steps. */
  readonly sweep: PeriodicTask | undefined;
  readonly createMaintenance: (node: NodeRef) => Maintenance;
  readonly intake: WorkerIntake;
  readonly transactions: Pick<HandlerTransactions, 'fault' | 'abandonAll'>;
  readonly createBeater: () => Promise<Beater>;
  readonly createVitals: () => Vitals;
}

/**
 * One node: it registers, says that it lives, has buckets, and takes back the work of nodes that stopped. It is `opening` until it has
 * its buckets, `ready` while the app boots, then `serving`, and `leaving` from the first word of a drain on. Who it is and which
 * buckets it has may change at any time: see {@link Registration} and {@link NodeBuckets}.
 */
export class WorkerNode {
  readonly lanes: readonly ServedLane[];
  #maintenance: Maintenance | undefined;
  #beater: Beater | undefined;
  #heartbeat: Heartbeat | undefined;
  #unregister: (() => void) | undefined;
  #ranAtLastLook: readonly string[] = [];
  #state: 'opening' | 'ready' | 'serving' | 'leaving' | 'stopped' = 'opening';

  constructor(private readonly parts: WorkerNodeParts) {
    const { events, logger } = parts;
    this.lanes = parts.lanes;
    events.on('bucket', ({ bucket, lane, from, to }) =>
      logger.debug?.(`bucket ${bucket} of lane "${lane}": ${from} to ${to}`),
    );
  }

  /** Undefined until registered. */
  get ref(): NodeRef | undefined {
    return this.parts.registration.node;
  }

  /** Handlers that have not ended. */
  get running(): number {
    return this.#sum(({ running }) => running.size) + (this.parts.recurring?.running ?? 0);
  }

  /** Outcomes that the database refused, each although it stood alone. */
  get refused(): number {
    return this.#sum(({ outbox }) => outbox.parked);
  }

  /** The database may still have claims of this node: some are not recorded, or an answer is missing. */
  get holdsClaims(): boolean {
    return this.parts.buckets.all.some(
      ({ state, isRecorded, outbox }) => state !== 'lost' && (!isRecorded || outbox.size > 0),
    );
  }

  /** What it knows of itself; asks nobody. */
  report(): NodeReport {
    const { settings, faults, executor } = this.parts;
    const { ref } = this;
    const heartbeat = this.#heartbeat;
    const buckets = this.parts.buckets.all.map(bucketSnapshot);
    const hung = executor.stragglers.report();
    const blocked = this.parts.blocked.report();
    const transactions = this.parts.transactions.fault;
    return {
      node: ref && { id: ref.id, epoch: ref.epoch },
      slots: settings.concurrency,
      lanes: this.lanes.map((lane) => laneSnapshot(lane, buckets)),
      buckets,
      ...(hung.length > 0 && { hung }),
      faults: { ...faults.report(), ...(transactions !== undefined && { transactions }) },
      ...(heartbeat && {
        heartbeat: heartbeat.report(),
        eventLoop: { ...heartbeat.eventLoop(), stallLimitMs: settings.heartbeat.stallMs },
      }),
      ...(blocked.length > 0 && { blocked }),
      ...this.parts.upkeep?.report?.(),
    };
  }

  /** {@link WorkerNode.open} had to wait: from now on it throws nothing that waiting may mend. */
  whenInBackground(): Promise<void> {
    return this.parts.retries.whenInBackground();
  }

  /**
   * Registers the node and its schedules, takes back what an earlier process of this id held, and opens the buckets.
   *
   * @throws NodeStopping, and, until it has waited for the first time, a fault that no waiting mends: then nothing of the node is left.
   */
  async open(): Promise<void> {
    try {
      await this.#open();
    } catch (error) {
      if (error instanceof NodeStopping) throw error;
      // A process that lives on without its node must not look like one that serves.
      this.stopClaims();
      await Promise.all([this.stopTimers(), this.leave()]);
      throw error;
    }
  }

  /** Begins to claim and to fire schedules. */
  serve(): void {
    if (this.#state !== 'ready' || !this.ref) return;
    const { intake, messages } = this.parts;
    this.#state = 'serving';
    this.parts.buckets.serve();
    this.parts.strayWatch.start();
    intake.offerTo(this.parts.claimer);
    // Cancels that were missed come with the heartbeat.
    this.#unregister = messages.onCatchUp(() => this.beatNow());
    this.#startTimers(this.ref);
  }

  /** No further claim; also ends the waits of {@link WorkerNode.open}. Synchronous. */
  stopClaims(): void {
    this.#state = 'leaving';
    this.parts.retries.stop();
    this.parts.buckets.stopClaims();
  }

  /** Jobs start no new step once half of the time until this deadline is over. */
  drainsUntil(deadline: { readonly isHalfOver: boolean }): void {
    this.parts.executor.drainsUntil(deadline);
  }

  /** Tells the database that this node only finishes. Best effort. */
  async announceDrain(): Promise<void> {
    const { ref } = this;
    if (!ref) return;
    await this.#quietly(() => this.parts.nodes.setNodeState(ref, 'draining'));
    const active = this.parts.buckets.all.filter(({ row }) => row.status === 'active');
    await Promise.all(active.map(({ row }) => this.#quietly(() => row.moveTo('completing'))));
  }

  /** Stops what acts by itself. The heartbeat goes on, and cancels are still heard, so that a canceled job does not hold up the drain. */
  async stopTimers(): Promise<void> {
    const { strayWatch, recurring, fallback, blocked, limits, sweep, rescuer } = this.parts;
    const tasks = [
      strayWatch,
      this.#maintenance,
      recurring,
      fallback,
      blocked.task,
      limits.task,
      sweep,
      rescuer,
    ];
    await Promise.all(tasks.map(async (task) => task?.stop()));
  }

  async whenIdle(): Promise<void> {
    await Promise.all([
      ...this.parts.buckets.all.map((bucket) => bucket.whenIdle()),
      this.parts.recurring?.whenIdle(),
    ]);
  }

  /** Gives back what is unfinished, and what was refused. Returns how many were unfinished. */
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

  /** The handlers that obey their signal have ended. */
  async whenEnded(): Promise<void> {
    await Promise.all([
      ...this.parts.buckets.all.map(({ running }) => running.whenEmpty()),
      this.parts.recurring?.whenIdle(),
    ]);
  }

  /** What they said then is noted. */
  whenLateOutcomesNoted(): Promise<void> {
    return this.parts.lateOutcomes.settled();
  }

  stopListening(): void {
    this.parts.claimer.stopListening();
    this.#unregister?.();
  }

  /** Removes what the database knows of this node. What could not be recorded stays there for whoever rescues it. */
  async leave(): Promise<boolean> {
    // Its thread may take a while to end, on a connection that is away; what it hears from now on counts for nothing.
    void this.#heartbeat?.stop();
    if (this.#state === 'stopped' || !(await this.parts.buckets.leave())) return false;
    for (const node of this.parts.registration.all)
      await this.#quietly(() => this.parts.nodes.removeNode(node));
    return true;
  }

  /** Nothing is asked of the database from now on. Resolves when the heartbeat's connection is closed. */
  async stop(): Promise<void> {
    this.#state = 'stopped';
    this.parts.buckets.stop();
    this.parts.lateOutcomes.close();
    this.parts.limits.stop();
    this.parts.awaitedEnds.stop();
    await Promise.all([this.parts.rescuer.stop(), this.#heartbeat?.stop()]);
  }

  beatNow(): void {
    this.#beater?.beatNow();
  }

  /** The database has crashed or failed over. */
  failedOver({ wentBackInTime, released }: Failover): void {
    const { events, limits, retries } = this.parts;
    const releasedSeqs = new Map(released.map(({ id, claimSeq }) => [id, claimSeq]));
    for (const bucket of this.parts.buckets.all)
      bucket.afterFailover(({ id, claimSeq }) => wentBackInTime || releasedSeqs.get(id) === claimSeq);
    this.parts.transactions.abandonAll();
    events.emit('failover', { wentBackInTime, released: released.length });
    if (!wentBackInTime || this.#state !== 'serving') return;
    // What the node declared at its boot may be among the lost commits.
    void retries.logged(
      'declaration of limits',
      retries.until('declaration of limits', () => limits.declare()),
    );
    this.#restoreSchedules();
  }

  /** The node has another id or epoch from now on. */
  renamed(node: NodeRef): void {
    this.#heartbeat?.rename(node);
    if (this.#state === 'serving') this.#startTimers(node);
    else if (this.#state !== 'ready') return;
    this.#restoreSchedules();
    // They have no owner any more: whoever looks first takes them back.
    for (const bucket of this.parts.buckets.all) if (bucket.ref.node.epoch !== node.epoch) bucket.lose();
  }

  #restoreSchedules(): void {
    const { recurring, retries } = this.parts;
    if (recurring) void retries.logged('registration of schedules', recurring.restore(retries.until));
  }

  async #open(): Promise<void> {
    const { debug, nodes, settings, events, logger, retries } = this.parts;
    const node = await this.parts.registration.first();
    // A shutdown may have given up waiting for the answer: no heartbeat must outlive it.
    retries.throwIfStopped();
    // From the registration on: what follows may take longer than the grace.
    await this.#startHeartbeat(node);
    await debug.reach('start.registered', node.id);
    const rescued = await retries.until('rescue of own claims', () =>
      nodes.rescueOwn(node, settings.maxCrashRedeliveries),
    );
    await debug.reach('start.rescued', node.id);
    tellRescued(events, rescued);
    if (taken(rescued) > 0) {
      logger.warn(
        `an earlier process of node ${node.id} stopped without a drain: ${rescuedLine(rescued)}; ${NO_DRAIN_CAUSES}`,
      );
    }
    await retries.until('declaration of limits', () => this.parts.limits.declare());
    await this.parts.recurring?.register(retries.until, node);
    await this.parts.buckets.openAll();
    retries.throwIfStopped();
    retries.moveToBackground();
    this.#state = 'ready';
  }

  /** Starts what the node does beside its jobs, or lets it go on under another name. */
  #startTimers(ref: NodeRef): void {
    const { createMaintenance, recurring, fallback, awaitedEnds, blocked, limits, sweep } = this.parts;
    void this.#maintenance?.stop();
    this.#maintenance = createMaintenance(ref);
    this.#maintenance.start();
    recurring?.attend(ref);
    fallback?.attend(ref);
    awaitedEnds.start();
    blocked.task.start();
    limits.task.startNow();
    sweep?.startNow();
  }

  async #startHeartbeat(node: NodeRef): Promise<void> {
    const { settings, clock, events, logger, faults, rescuer, recurring, buckets } = this.parts;
    const vitals = this.parts.createVitals();
    this.#beater = await this.parts.createBeater();
    this.#heartbeat = new Heartbeat(node, {
      beater: this.#beater,
      clock,
      events,
      limits: settings.heartbeat,
      logger,
      onFault: (error) => void faults.failed('heartbeat', error),
      onWell: () => faults.worked('heartbeat'),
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
            // The node may never have known the claim, if the reply that brought it was lost.
            if (!this.parts.claimer.cancel(id, claimSeq)) this.parts.limits.releaseKept({ id, claimSeq });
          }
        },
        cordoned: (drained) => buckets.heardDrained(drained),
        scheduled: (inMs) => recurring?.dueIn(inMs),
        declaredDead: (dead) => this.#declaredDead(dead),
        lease: (acknowledged) => {
          buckets.hold(!acknowledged);
          recurring?.hold(!acknowledged);
        },
      },
    });
    this.#heartbeat.start();
    buckets.hold(!this.#heartbeat.held);
  }

  /** For the report of a blocked event loop. Those that ran at the last look are among them: the culprit may have ended since. */
  #recentHandlers(): readonly string[] {
    const running = this.parts.buckets.all.flatMap((bucket) =>
      bucket.running.holders().map(({ job }) => job.name),
    );
    const names = new Set([...this.#ranAtLastLook, ...this.parts.executor.takeStarted(), ...running]);
    this.#ranAtLastLook = running;
    return [...names];
  }

  #declaredDead(node: NodeRef): void {
    const { events, logger } = this.parts;
    events.emit('declared_dead', { node: node.id, epoch: node.epoch });
    logger.error(
      `node ${node.id}: others declared it dead, because its heartbeats did not arrive within the grace, and take its jobs back: ` +
        'its executions are told (reason "lost") and it registers again',
    );
    for (const bucket of this.parts.buckets.all) bucket.lose();
    void this.parts.retries.logged('registration', this.parts.registration.instead(node, undefined));
  }

  #sum(count: (bucket: WorkerBucket) => number): number {
    return this.parts.buckets.all.reduce((sum, bucket) => sum + count(bucket), 0);
  }

  /** Not at all once the node has stopped: the store may be closed. */
  async #quietly(work: () => Promise<unknown>): Promise<void> {
    if (this.#state === 'stopped') return;
    await work().catch((error: unknown) => {
      if (this.#state !== 'stopped') this.parts.faults.failed('drain', error);
    });
  }
}
