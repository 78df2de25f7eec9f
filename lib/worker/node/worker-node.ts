import { NO_DRAIN_CAUSES, rescuedLine, taken, tellRescued } from '../buckets/rescuer.js';
import { type Beater } from '../heartbeat/beater.js';
import { Heartbeat } from '../heartbeat/heartbeat.js';
import { failureHandlersOf } from '../../jobs/job-failure.js';
import { type LineLogger } from '../../support/logging/line-logger.js';
import { Throttle } from '../../support/logging/throttle.js';
import { disabledPriorities, lanesOfNode, type ServedLane } from '../../settings/lanes.js';
import { FaultLog } from '../../store/fault-log.js';
import { type Failover, type NodeRef } from '../../store/job-store.js';
import { type WorkerBucket } from '../bucket.js';
import { LateOutcomes } from '../late-outcomes.js';
import { NodeLimits } from '../node-limits.js';
import { exchangerOf, type NodeParts, type WorkerParts } from '../parts.js';
import { NodeSlots, Suspects } from '../slots.js';
import { NodeStopping, StoreRetries } from '../store-retries.js';
import { BackgroundTasks } from './background-tasks.js';
import { NodeBuckets } from './node-buckets.js';
import { Registration } from './registration.js';
import { bucketSnapshot, laneSnapshot, type NodeReport } from './snapshot.js';
import { Vitals } from './vitals.js';

/** A bucket whose last claim came back full counts as so much backlog, which hastens the heartbeat. */
const FULL_CLAIM_BACKLOG = 200;

/**
 * One node: it registers, says that it lives, has buckets, and takes back the work of nodes that stopped. It is `opening` until it has
 * its buckets, `ready` while the app boots, then `serving`, and `leaving` from the first word of a drain on. Who it is and which
 * buckets it has may change at any time: see {@link Registration} and {@link NodeBuckets}.
 */
export class WorkerNode {
  readonly lanes: readonly ServedLane[];
  readonly #parts: NodeParts;
  readonly #retries: StoreRetries;
  readonly #registration: Registration;
  readonly #buckets: NodeBuckets;
  readonly #tasks: BackgroundTasks;
  #beater: Beater | undefined;
  #heartbeat: Heartbeat | undefined;
  #unregister: (() => void) | undefined;
  #ranAtLastLook: readonly string[] = [];
  #state: 'opening' | 'ready' | 'serving' | 'leaving' | 'stopped' = 'opening';

  constructor(given: WorkerParts, logger: LineLogger) {
    const { store, clock, events, settings, handlers } = given;
    // One that only drains tells nobody of its handlers.
    const runs = settings.worker === true;
    const own = runs ? handlers.all() : [];
    const lanes = lanesOfNode(settings, runs ? handlers.lanes() : []);
    const faults = new FaultLog(clock, logger, events);
    const retries = new StoreRetries(clock, faults);
    const limits = new NodeLimits({
      store: given.limitStore,
      handlers: own,
      messages: given.messages,
      clock,
      logger,
      faults,
      events,
      wake: () => this.#buckets.claimer.wake(),
    });
    this.lanes = lanes;
    this.#retries = retries;
    this.#parts = {
      ...given,
      executor: given.executor((name, key, forMs) => limits.hold(name, key, forMs)),
      limits,
      logger,
      faults,
      exchanger: exchangerOf(store.queue),
      runnable: own.map(({ definition: { name, version } }) => ({ name, version })),
      slots: new NodeSlots(settings.concurrency, lanes),
      suspects: new Suspects(() => this.#buckets.claimer.wake()),
      lateOutcomes: new LateOutcomes(store.queue, events),
      passedOver: new Throttle(),
    };
    this.#registration = new Registration({
      id: given.identity.nodeId(),
      row: {
        version: given.version,
        lanes: lanes.map(({ lane }) => lane),
        handlers: own.map(({ definition }) => definition.name),
        failureHandlers: failureHandlersOf(own),
        schedules: runs ? handlers.schedules().map(({ spec }) => spec.id) : [],
        disabled: disabledPriorities(lanes),
        graceMs: settings.heartbeat.graceMs,
        profile: {
          steps: true,
          hashedKeys: true,
          permitGraceMs: settings.permitGraceMs,
          versions: own.map(({ definition }) => definition.version),
          slots: settings.concurrency,
          lanes: lanes.map(({ lane, concurrency, reserved }) => ({ lane, concurrency, reserved })),
        },
      },
      isDrainedByHand: () => this.#buckets.isDrainedByHand,
      store: store.nodes,
      retries,
      events,
      logger,
      onRenamed: (node) => this.#renamed(node),
    });
    this.#buckets = new NodeBuckets(this.#parts, {
      lanes,
      retries,
      registration: this.#registration,
      beatNow: () => this.#beater?.beatNow(),
    });
    this.#tasks = new BackgroundTasks(this.#parts, lanes, this.#buckets);
    store.queue.watchFailovers?.({
      jobIdsInTransaction: () => given.transactions?.openJobIds() ?? [],
      failedOver: (failover) => this.#failedOver(failover),
    });
    events.on('bucket', ({ bucket, lane, from, to }) =>
      logger.debug?.(`bucket ${bucket} of lane "${lane}": ${from} to ${to}`),
    );
  }

  /** Undefined until registered. */
  get ref(): NodeRef | undefined {
    return this.#registration.node;
  }

  /** Handlers that have not ended. */
  get running(): number {
    return this.#sum(({ running }) => running.size) + (this.#tasks.recurring?.running ?? 0);
  }

  /** Outcomes that the database refused, each although it stood alone. */
  get refused(): number {
    return this.#sum(({ outbox }) => outbox.parked);
  }

  /** The database may still have claims of this node: some are not recorded, or an answer is missing. */
  get holdsClaims(): boolean {
    return this.#buckets.all.some(
      ({ state, isRecorded, outbox }) => state !== 'lost' && (!isRecorded || outbox.size > 0),
    );
  }

  /** What it knows of itself; asks nobody. */
  report(): NodeReport {
    const { settings, faults, executor } = this.#parts;
    const { ref } = this;
    const heartbeat = this.#heartbeat;
    const buckets = this.#buckets.all.map(bucketSnapshot);
    const hung = executor.stragglers.report();
    const transactions = this.#parts.transactions?.fault;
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
      ...this.#tasks.report(),
    };
  }

  /** {@link WorkerNode.open} had to wait: from now on it throws nothing that waiting may mend. */
  whenInBackground(): Promise<void> {
    return this.#retries.whenInBackground();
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
    const { intake, messages } = this.#parts;
    this.#state = 'serving';
    this.#buckets.serve();
    intake?.offerTo(this.#buckets.claimer);
    // Cancels that were missed come with the heartbeat.
    this.#unregister = messages.onCatchUp(() => this.#beater?.beatNow());
    this.#tasks.start(this.ref);
  }

  /** No further claim; also ends the waits of {@link WorkerNode.open}. Synchronous. */
  stopClaims(): void {
    this.#state = 'leaving';
    this.#retries.stop();
    this.#buckets.stopClaims();
  }

  /** Jobs start no new step once half of the time until this deadline is over. */
  drainsUntil(deadline: { readonly isHalfOver: boolean }): void {
    this.#parts.executor.drainsUntil(deadline);
  }

  /** Tells the database that this node only finishes. Best effort. */
  async announceDrain(): Promise<void> {
    const { ref } = this;
    if (!ref) return;
    await this.#quietly(() => this.#parts.store.nodes.setNodeState(ref, 'draining'));
    const active = this.#buckets.all.filter(({ row }) => row.status === 'active');
    await Promise.all(active.map(({ row }) => this.#quietly(() => row.moveTo('completing'))));
  }

  /** Stops what acts by itself. The heartbeat goes on, and cancels are still heard, so that a canceled job does not hold up the drain. */
  async stopTimers(): Promise<void> {
    await Promise.all([this.#buckets.strayWatch.stop(), this.#tasks.stop()]);
  }

  async whenIdle(): Promise<void> {
    await Promise.all([
      ...this.#buckets.all.map((bucket) => bucket.whenIdle()),
      this.#tasks.recurring?.whenIdle(),
    ]);
  }

  /** Gives back what is unfinished, and what was refused. Returns how many were unfinished. */
  release(): number {
    return this.#sum((bucket) => bucket.release());
  }

  async whenRecorded(): Promise<void> {
    await Promise.all(this.#buckets.all.map((bucket) => bucket.whenRecorded()));
  }

  abort(): void {
    for (const { running } of this.#buckets.all) running.abort('shutdown');
    this.#tasks.recurring?.abort();
  }

  /** The handlers that obey their signal have ended. */
  async whenEnded(): Promise<void> {
    await Promise.all([
      ...this.#buckets.all.map(({ running }) => running.whenEmpty()),
      this.#tasks.recurring?.whenIdle(),
    ]);
  }

  /** What they said then is noted. */
  whenLateOutcomesNoted(): Promise<void> {
    return this.#parts.lateOutcomes.settled();
  }

  stopListening(): void {
    this.#buckets.claimer.stopListening();
    this.#unregister?.();
  }

  /** Removes what the database knows of this node. What could not be recorded stays there for whoever rescues it. */
  async leave(): Promise<boolean> {
    // Its thread may take a while to end, on a connection that is away; what it hears from now on counts for nothing.
    void this.#heartbeat?.stop();
    if (this.#state === 'stopped' || !(await this.#buckets.leave())) return false;
    for (const node of this.#registration.all)
      await this.#quietly(() => this.#parts.store.nodes.removeNode(node));
    return true;
  }

  /** Nothing is asked of the database from now on. Resolves when the heartbeat's connection is closed. */
  async stop(): Promise<void> {
    this.#state = 'stopped';
    this.#buckets.stop();
    this.#parts.lateOutcomes.close();
    this.#parts.limits.stop();
    this.#tasks.awaitedEnds.stop();
    await Promise.all([this.#tasks.rescuer.stop(), this.#heartbeat?.stop()]);
  }

  async #open(): Promise<void> {
    const { debug, store, settings, events, logger } = this.#parts;
    const retries = this.#retries;
    const node = await this.#registration.first();
    // A shutdown may have given up waiting for the answer: no heartbeat must outlive it.
    retries.throwIfStopped();
    // From the registration on: what follows may take longer than the grace.
    await this.#startHeartbeat(node);
    await debug.reach('start.registered', node.id);
    const rescued = await retries.until('rescue of own claims', () =>
      store.nodes.rescueOwn(node, settings.maxCrashRedeliveries),
    );
    await debug.reach('start.rescued', node.id);
    tellRescued(events, rescued);
    if (taken(rescued) > 0) {
      logger.warn(
        `an earlier process of node ${node.id} stopped without a drain: ${rescuedLine(rescued)}; ${NO_DRAIN_CAUSES}`,
      );
    }
    await retries.until('declaration of limits', () => this.#parts.limits.declare());
    await this.#tasks.recurring?.register(retries.until, node);
    await this.#buckets.openAll();
    retries.throwIfStopped();
    retries.moveToBackground();
    this.#state = 'ready';
  }

  async #startHeartbeat(node: NodeRef): Promise<void> {
    const { settings, clock, events, logger, faults } = this.#parts;
    const { baseMs, graceMs } = settings.heartbeat;
    const { rescuer, recurring } = this.#tasks;
    const buckets = this.#buckets;
    const vitals = new Vitals(this.#parts);
    this.#beater = await this.#parts.beater();
    this.#heartbeat = new Heartbeat(node, {
      beater: this.#beater,
      clock,
      events,
      limits: { baseMs, graceMs },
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
            if (!buckets.claimer.cancel(id, claimSeq)) this.#parts.limits.releaseKept({ id, claimSeq });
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
    const running = this.#buckets.all.flatMap((bucket) =>
      bucket.running.holders().map(({ job }) => job.name),
    );
    const names = new Set([...this.#ranAtLastLook, ...this.#parts.executor.takeStarted(), ...running]);
    this.#ranAtLastLook = running;
    return [...names];
  }

  #declaredDead(node: NodeRef): void {
    const { events, logger } = this.#parts;
    events.emit('declared_dead', { node: node.id, epoch: node.epoch });
    logger.error(
      `node ${node.id}: others declared it dead, because its heartbeats did not arrive within the grace, and take its jobs back: ` +
        'its executions are told (reason "lost") and it registers again',
    );
    for (const bucket of this.#buckets.all) bucket.lose();
    void this.#retries.logged('registration', this.#registration.instead(node, undefined));
  }

  #failedOver({ wentBackInTime, released }: Failover): void {
    const { events, limits } = this.#parts;
    const { recurring } = this.#tasks;
    const releasedSeqs = new Map(released.map(({ id, claimSeq }) => [id, claimSeq]));
    for (const bucket of this.#buckets.all)
      bucket.afterFailover(({ id, claimSeq }) => wentBackInTime || releasedSeqs.get(id) === claimSeq);
    this.#parts.transactions?.abandonAll();
    events.emit('failover', { wentBackInTime, released: released.length });
    if (!wentBackInTime || this.#state !== 'serving') return;
    // What the node declared at its boot may be among the lost commits.
    const retries = this.#retries;
    void retries.logged(
      'declaration of limits',
      retries.until('declaration of limits', () => limits.declare()),
    );
    if (recurring) void retries.logged('registration of schedules', recurring.restore(retries.until));
  }

  #renamed(node: NodeRef): void {
    const { recurring } = this.#tasks;
    this.#heartbeat?.rename(node);
    if (this.#state === 'serving') this.#tasks.start(node);
    else if (this.#state !== 'ready') return;
    if (recurring)
      void this.#retries.logged('registration of schedules', recurring.restore(this.#retries.until));
    // They have no owner any more: whoever looks first takes them back.
    for (const bucket of this.#buckets.all) if (bucket.ref.node.epoch !== node.epoch) bucket.lose();
  }

  #sum(count: (bucket: WorkerBucket) => number): number {
    return this.#buckets.all.reduce((sum, bucket) => sum + count(bucket), 0);
  }

  /** Not at all once the node has stopped: the store may be closed. */
  async #quietly(work: () => Promise<unknown>): Promise<void> {
    if (this.#state === 'stopped') return;
    await work().catch((error: unknown) => {
      if (this.#state !== 'stopped') this.#parts.faults.failed('drain', error);
    });
  }
}
