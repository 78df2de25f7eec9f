/**
 * Implements `NodeRegistry` for the memory store. Workers call this class to register a node, send heartbeats, open and
 * close buckets, and rescue the jobs of dead nodes.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { tenantInText } from '../../jobs/values/job-extras.js';
import { FAILURE_SUFFIX } from '../../jobs/definition/define-job.js';
import { ENCRYPTION_FEATURE, reservedFor } from '../../jobs/rules/features.js';
import { PRIORITY_RANKS, type PriorityRank } from '../../jobs/definition/priority.js';
import type {
  BeatAnswer,
  BeatRequest,
  BucketRef,
  BucketStatus,
  DeclaredFailureHandler,
  DrainedBucket,
  FeatureState,
  LostReport,
  NodeRef,
  NodeRegistration,
  NodeView,
  RescueReport,
  RescueRequest,
  Reservations,
} from '../../store/nodes/membership.js';
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import { canRun } from '../../store/rules/claims.js';
import { checkFeatures, isSameNode, isStale, nodesOf, RESERVING_MS } from '../../store/rules/nodes.js';
import { afterCrash, summarizeRescue } from '../../store/rules/crashes.js';
import type {
  FallbackNeed,
  FallbackNeedRequest,
  FallbackRequest,
  StarvingAnswer,
  StarvingRequest,
  UnservedLane,
} from '../../store/upkeep/upkeep.js';
import { defined } from '../../support/collections/defined.js';
import { newId } from '../../support/randomness.js';
import { ageMs, type ClusterTable, type MemoryBucket, type MemoryNode } from './cluster-table.js';
import { backlogOf, type JobTable, type Stream } from './job-table.js';
import type { MemorySession } from './memory-session.js';
import { updateDormancy } from './schedules/dormancy.js';

export class MemoryNodes implements NodeRegistry {
  readonly #cluster: ClusterTable;
  readonly #jobs: JobTable;

  constructor(private readonly session: MemorySession) {
    this.#cluster = session.data.cluster;
    this.#jobs = session.data.jobs;
  }

  registerNode(node: NodeRegistration): Promise<NodeRef> {
    return this.session.run((now) => this.#register(node, now));
  }

  returnNode(node: NodeRegistration): Promise<NodeRef | undefined> {
    return this.session.run((now) => {
      const known = this.#cluster.nodes.get(node.id);
      if (!known) return this.#register(node, now);
      if (node.process === undefined || known.registration.process !== node.process) return undefined;
      known.heartbeatAt = now;
      return { id: known.id, epoch: known.epoch };
    });
  }

  updateNode(ref: NodeRef, registration: NodeRegistration): Promise<void> {
    return this.session.run((now) => {
      const node = this.#cluster.node(ref);
      if (!node) return;
      const { lanes, handlers, disabled, profile } = registration;
      node.registration = defined({ ...node.registration, lanes, handlers, disabled, profile });
      this.#declareFailureHandlers(registration.failureHandlers, now);
      // Rivals must not leave permits to a handler that is gone. The bucket's next admission reports its slots again.
      for (const { contender } of this.#cluster.bucketsWhere((bucket) => isSameNode(bucket.node, ref)))
        if (contender) contender.slots = 0;
    });
  }

  declareFailureHandlers(handlers: readonly DeclaredFailureHandler[]): Promise<void> {
    return this.session.run((now) => this.#declareFailureHandlers(handlers, now));
  }

  beat(request: BeatRequest): Promise<BeatAnswer> {
    return this.session.run((now) => {
      const { schedules } = this.session.data;
      const node = this.#cluster.node(request.node);
      if (node) Object.assign(node, { heartbeatAt: now, lastHeartbeat: request });
      const others = [...this.#cluster.nodes.values()].filter(({ id }) => id !== request.node.id);
      return {
        alive: node !== undefined,
        nodes: this.#cluster.nodes.size,
        lost:
          others.some((other) => isSilent(other, request.graceMs, now)) || this.#unownedBuckets().length > 0,
        notices: node?.notices.splice(0) ?? [],
        scheduleInMs: schedules.promotable().length > 0 ? 0 : schedules.nextInMs(now),
        cordoned: node?.drainedAt !== undefined,
      };
    });
  }

  nodes(): Promise<readonly NodeView[]> {
    return this.session.run((now) => [...this.#cluster.nodes.values()].map((node) => nodeViewOf(node, now)));
  }

  setNodeState(ref: NodeRef, state: 'running' | 'draining'): Promise<void> {
    return this.session.run((now) => {
      const node = this.#cluster.node(ref);
      if (node) node.state = state;
      updateDormancy(this.session.data, now);
    });
  }

  removeNode(node: NodeRef): Promise<void> {
    return this.session.run((now) => {
      if (this.#cluster.node(node)) this.#cluster.deleteNode(node.id, now);
      updateDormancy(this.session.data, now);
      for (const bucket of this.#cluster.bucketsWhere((ref) => isSameNode(ref.node, node))) {
        Object.assign(bucket, { status: 'lost', statusAt: now });
        this.#deleteIfEmpty(bucket.ref);
      }
    });
  }

  forgetFailureHandlers(maxAgeMs: number): Promise<readonly string[]> {
    return this.session.run((now) => {
      const { nodes, failureHandlers } = this.#cluster;
      const served = new Set([...nodes.values()].flatMap(({ registration }) => registration.handlers));
      const forgotten: string[] = [];
      for (const [name, handler] of failureHandlers) {
        if (served.has(name + FAILURE_SUFFIX)) handler.seenAt = now;
        else if (ageMs(handler.seenAt, now) > maxAgeMs) forgotten.push(name);
      }
      for (const name of forgotten) failureHandlers.delete(name);
      return forgotten;
    });
  }

  activateFeatures(names: readonly string[]): Promise<readonly FeatureState[]> {
    return this.session.run((now) => {
      const cluster = this.#cluster;
      for (const name of names) {
        if (cluster.features.get(name)?.isActive) continue;
        cluster.features.set(name, { wantedAt: now, isActive: cluster.nodesLacking(name).length === 0 });
      }
      return [...cluster.features]
        .map(([name, { isActive }]) => ({ name, isActive, lackedBy: cluster.nodesLacking(name) }))
        .sort((one, other) => (one.name < other.name ? -1 : 1));
    });
  }

  reservations(names: readonly string[]): Promise<Reservations> {
    return this.session.run((now) => {
      const { features, buckets } = this.#cluster;
      const isReserving = [...features].some(
        ([name, { wantedAt }]) =>
          ageMs(wantedAt, now) < RESERVING_MS || this.#cluster.nodesLacking(name).length > 0,
      );
      const jobs = [
        ...this.#jobs
          .lanes()
          .flatMap((lane) => this.#pendingStreams(lane).flatMap((stream) => [...stream.jobs])),
        ...[...buckets.keys()].flatMap((id) => this.#jobs.runningIn(id)),
      ];
      const hasJobs = jobs.some(
        ({ job, state }) => names.includes(job.name) && reservedFor(state.limits?.turns).length > 0,
      );
      if (isReserving || hasJobs) return 'likely';
      return features.size > 0 ? 'none' : 'unused';
    });
  }

  openBucket(node: NodeRef, lane: string, priority?: PriorityRank, id = newId()): Promise<BucketRef> {
    return this.session.run((now) => {
      const owner = this.#cluster.nodes.get(node.id);
      const known = this.#cluster.buckets.get(id);
      if (owner?.epoch !== node.epoch || (known && !isSameNode(known.ref.node, node)))
        throw ratchetError(
          'NODE_DEPOSED',
          node.id,
          owner && { host: owner.registration.host, pid: owner.registration.pid },
        );
      if (known) return { ...known.ref };
      if (owner.drainedAt) throw ratchetError('NODE_CORDONED', node.id);
      return this.#open(defined({ id, epoch: 1, lane, node, priority }), now);
    });
  }

  setBucketStatus(ref: BucketRef, from: BucketStatus, to: BucketStatus): Promise<boolean> {
    return this.session.run((now) => {
      if (!this.#cluster.buckets.has(ref.id)) return to === 'ready_to_delete';
      const bucket = this.#cluster.bucket(ref);
      if (bucket?.status !== from) return bucket?.status === to;
      if (to === 'ready_to_delete') return this.#deleteIfEmpty(ref);
      Object.assign(bucket, { status: to, statusAt: now });
      return true;
    });
  }

  unservedLanes(): Promise<readonly UnservedLane[]> {
    return this.session.run((now) =>
      this.#jobs
        .lanes()
        .filter(
          (lane) =>
            !nodesOf(this.#cluster.nodes.values(), lane).some(
              (node) => node.state === 'running' && !node.drainedAt,
            ),
        )
        .map((lane) => ({ lane, ...backlogOf(this.#pendingStreams(lane), 0, now) }))
        .filter(({ due }) => due > 0),
    );
  }

  starving({ node, afterMs, known, handlers }: StarvingRequest): Promise<StarvingAnswer> {
    return this.session.run((now) => {
      const streams = this.#jobs.lanes().flatMap((lane) => {
        const fallback = this.#fallbackOf(lane);
        if (this.#cluster.pausedLanes.has(lane) || (fallback && !isUnknownTo(fallback, node, known)))
          return [];
        return PRIORITY_RANKS.toReversed()
          .filter((priority) => !this.#isServed(lane, priority))
          .map((priority) => {
            const runnable = this.#pendingStreams(lane, priority).filter((stream) =>
              canRun(handlers, stream),
            );
            return { lane, priority, ...backlogOf(runnable, afterMs, now) };
          })
          .filter(({ due }) => due > 0);
      });
      return { streams, served: [...new Set(this.#servingBuckets().map(({ lane }) => lane))] };
    });
  }

  openFallback({ node, lane, known }: FallbackRequest): Promise<BucketRef | undefined> {
    return this.session.run((now) => {
      const owner = this.#cluster.node(node);
      if (owner?.state !== 'running' || owner.drainedAt) return undefined;
      const fallback = this.#fallbackOf(lane);
      if (fallback) return isUnknownTo(fallback, node, known) ? { ...fallback } : undefined;
      return this.#open({ id: newId(), epoch: 1, lane, kind: 'fallback', node }, now);
    });
  }

  fallbackNeeded({ bucket: { lane }, handlers }: FallbackNeedRequest): Promise<FallbackNeed> {
    return this.session.run(() => {
      const runnable = this.#pendingStreams(lane).filter((stream) => canRun(handlers, stream));
      if (runnable.length === 0) return 'idle';
      return runnable.every(({ priority }) => this.#isServed(lane, priority)) ? 'served' : 'starving';
    });
  }

  rescueOwn(node: NodeRef, maxCrashRedeliveries: number): Promise<RescueReport> {
    return this.session.run((now) => {
      const own = this.#cluster.node(node)
        ? this.#unownedBuckets().filter(({ ref }) => ref.node.id === node.id)
        : [];
      return { buckets: own.length, ...this.#rescue(own, maxCrashRedeliveries, now) };
    });
  }

  rescueLost(
    { node, maxCrashRedeliveries, graceMs = Infinity }: RescueRequest,
    signal?: AbortSignal,
  ): Promise<LostReport> {
    return this.session.run((now) => {
      signal?.throwIfAborted();
      const { nodes } = this.#cluster;
      const dead = [...nodes.values()]
        .filter((other) => other.id !== node.id && isSilent(other, graceMs, now))
        .map((other) => nodeViewOf(other, now))
        .map(({ id, epoch, host, pid, heartbeatAgeMs }) => ({ id, epoch, host, pid, heartbeatAgeMs }));
      for (const { id } of dead) this.#cluster.deleteNode(id, now);
      if (dead.length > 0) updateDormancy(this.session.data, now);
      // A node that has itself been declared dead must not rescue any bucket.
      const drained = (this.#cluster.node(node) ? this.#unownedBuckets() : []).map(
        (bucket): DrainedBucket => {
          const { ref, status: was } = bucket;
          const rescued = this.#rescue([bucket], maxCrashRedeliveries, now);
          return {
            id: ref.id,
            lane: ref.lane,
            node: ref.node,
            ...(was !== 'lost' && { was }),
            ...rescued,
            stuck: [],
          };
        },
      );
      return { dead, drained, faults: [] };
    });
  }

  /**
   * Always reports that no jobs were rescued. The memory store deletes only empty buckets, so a running job can never
   * be left without a bucket.
   */
  rescueOrphans(): Promise<RescueReport> {
    return this.session.run(() => ({ buckets: 0, recovered: 0, failed: 0 }));
  }

  #declareFailureHandlers(handlers: readonly DeclaredFailureHandler[] | undefined, now: Date): void {
    for (const { jobName, lane } of handlers ?? [])
      this.#cluster.failureHandlers.set(jobName, { lane, seenAt: now });
  }

  #register(registration: NodeRegistration, now: Date): NodeRef {
    const cluster = this.#cluster;
    const needed = new Set([...cluster.features].flatMap(([name, { isActive }]) => (isActive ? name : [])));
    if (this.session.data.dataKeys.size > 0) needed.add(ENCRYPTION_FEATURE);
    checkFeatures(registration, needed);
    cluster.lastEpoch += 1;
    const ref = { id: registration.id, epoch: String(cluster.lastEpoch) };
    this.#declareFailureHandlers(registration.failureHandlers, now);
    // Delete any earlier registration first, so that a node that registers again moves to the end of the list.
    cluster.deleteNode(ref.id, now);
    cluster.nodes.set(ref.id, {
      ...ref,
      registration,
      startedAt: now,
      state: 'running',
      drainedAt: registration.cordoned ? now : undefined,
      heartbeatAt: now,
      lastHeartbeat: undefined,
      notices: [],
    });
    updateDormancy(this.session.data, now);
    return ref;
  }

  #open(ref: BucketRef, now: Date): BucketRef {
    this.#cluster.buckets.set(ref.id, { ref: { ...ref }, createdAt: now, status: 'active', statusAt: now });
    return ref;
  }

  #deleteIfEmpty({ id }: BucketRef): boolean {
    return this.#jobs.runningIn(id).length === 0 && this.#cluster.buckets.delete(id);
  }

  #unownedBuckets(): MemoryBucket[] {
    return this.#cluster.bucketsWhere(({ node }) => !this.#cluster.node(node));
  }

  /** Treats every job in the given buckets as interrupted by a crash, and then deletes the buckets. */
  #rescue(
    buckets: readonly MemoryBucket[],
    maxCrashRedeliveries: number,
    now: Date,
  ): Omit<RescueReport, 'buckets'> {
    const rescued = buckets
      .flatMap(({ ref }) => this.#jobs.runningIn(ref.id))
      .map((job) => {
        const before = job.state;
        const change = afterCrash(before, maxCrashRedeliveries, now);
        this.#jobs.apply(job, change);
        return { id: job.id, name: job.job.name, tenant: tenantInText(job.job.metadata), before, change };
      });
    for (const { ref } of buckets) this.#cluster.buckets.delete(ref.id);
    return summarizeRescue(rescued);
  }

  #pendingStreams(lane: string, priority?: PriorityRank): Stream[] {
    return this.#jobs.streams(lane, priority).filter(({ kind }) => kind !== 'paused');
  }

  /** Lists the active buckets of all running nodes, without fallback buckets. */
  #servingBuckets(): BucketRef[] {
    return this.#cluster
      .bucketsWhere(({ kind }, { status }) => kind !== 'fallback' && status === 'active')
      .flatMap(({ ref }) => (this.#cluster.node(ref.node)?.state === 'running' ? ref : []));
  }

  #isServed(lane: string, priority: PriorityRank): boolean {
    return this.#servingBuckets().some((ref) => ref.lane === lane && (ref.priority ?? priority) === priority);
  }

  #fallbackOf(lane: string): BucketRef | undefined {
    return this.#cluster.bucketsWhere(
      (ref, { status }) => ref.lane === lane && ref.kind === 'fallback' && status === 'active',
    )[0]?.ref;
  }
}

function isSilent({ heartbeatAt, registration }: MemoryNode, graceMs: number, now: Date): boolean {
  return isStale({ heartbeatAt, graceMs: registration.graceMs }, graceMs, now);
}

/** True if the node owns the bucket but does not know about it, because the reply to `openFallback` was lost. */
function isUnknownTo(bucket: BucketRef, node: NodeRef, known: readonly string[]): boolean {
  return isSameNode(bucket.node, node) && !known.includes(bucket.id);
}

function nodeViewOf(node: MemoryNode, now: Date): NodeView {
  const { id, host, pid, version, lanes, handlers, schedules = [], graceMs = 0, profile } = node.registration;
  return {
    id,
    epoch: node.epoch,
    host,
    pid,
    version,
    lanes: [...lanes],
    handlers: [...handlers],
    ...(profile?.schedules && { scheduleSettings: profile.schedules }),
    schedules: schedules.toSorted(),
    state: node.state,
    ...(node.drainedAt && { drainedAt: new Date(node.drainedAt) }),
    startedAt: new Date(node.startedAt),
    heartbeatAt: new Date(node.heartbeatAt),
    heartbeatAgeMs: ageMs(node.heartbeatAt, now),
    graceMs,
    running: node.lastHeartbeat?.running ?? 0,
    lagMs: Math.round(node.lastHeartbeat?.lagMs ?? 0),
  };
}
