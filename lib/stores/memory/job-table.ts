/**
 * Holds the jobs of one schema in the memory store, with indexes so that claims, outcomes and key checks need no scan.
 * Every change of a job's state must go through `JobTable`. Other tables call `watch` to keep their indexes current.
 *
 * Jobs that are not running are indexed in streams, which are groups of similar jobs in due order. Jobs that were
 * running in two or more crashes (`suspect`) have separate streams.
 */
import type { PriorityRank } from '../../jobs/definition/priority.js';
import { recurrenceOf } from '../../jobs/definition/recurrence.js';
import { supersededKey, withoutSupersededMark } from '../../jobs/rules/superseded-keys.js';
import type { ClaimedJob, ClaimRef } from '../../store/queue/exchange.js';
import type { BucketRef } from '../../store/nodes/membership.js';
import { withTwinGroups } from '../../store/rules/keys.js';
import { debounceKeyIn, heldDebounceKeys, mergeGroup, type NewJob } from '../../store/jobs/new-job.js';
import {
  afterClaim,
  claimedJobOf,
  compareDue,
  compareIds,
  isSuspect,
  parsed,
} from '../../store/rules/claims.js';
import { failureJobOf } from '../../store/rules/failure-job.js';
import type { StreamEntry } from '../../store/streams/stream-entry.js';
import { isHeld, type JobChange, type JobState } from '../../store/rules/job-state.js';
import type { UnservedLane } from '../../store/upkeep/upkeep.js';
import { SortedList } from '../../support/collections/sorted-list.js';
import { newId } from '../../support/randomness.js';
import { deepCopy } from './copy.js';
import { JobSteps } from './steps/job-steps.js';
import { MemoryJob } from './memory-job.js';
import { findHolder, keyForHandler, type KeyOwner, type KeyRow } from '../../store/rules/keys.js';
import type { DeclaredScope } from '../../store/jobs/job-records.js';

/**
 * Limits for `backlogOf`, which summarizes the due jobs. It counts at most `MAX_COUNTED` jobs in each group of similar
 * jobs, and returns at most `MAX_NAMES` job names.
 */
const MAX_COUNTED = 1_000;
const MAX_NAMES = 10;

/**
 * A group of unfinished jobs that are not running, and that have the same lane, kind, name, version and priority. To
 * pick the next job from such a group, a claim only needs to compare due times.
 */
export interface Stream {
  /**
   * A normal claim takes `plain` and `suspect` jobs. A `suspect` job was running in two or more crashes. A `limited`
   * job has a concurrency or rate limit, and is claimed by `limits/admission.ts`.
   */
  readonly kind: 'plain' | 'suspect' | 'limited' | 'paused';
  readonly name: string;
  readonly version: number;
  readonly priority: PriorityRank;
  /** The jobs, sorted by due time. This list is never empty, because the group is deleted when its last job leaves. */
  readonly jobs: SortedList<MemoryJob>;
}

/**
 * A callback that runs after each change of a job. `before` is `undefined` if the job is new, and `change` is
 * `undefined` if the job was deleted.
 */
export type JobWatcher = (
  job: MemoryJob,
  before: JobState | undefined,
  change: JobChange | undefined,
) => void;

export class JobTable {
  /** The entries of each job's stream, by job id. */
  readonly emitted = new Map<string, StreamEntry[]>();
  /** The lists `all` and `live` are sorted by job id. */
  readonly all = new SortedList<MemoryJob>(compareIds);
  readonly live = new SortedList<MemoryJob>(compareIds);
  readonly idempotencyKeys = new Map<string, KeyRow>();
  readonly scopes = new Map<string, DeclaredScope>();
  readonly tenants = new Set<string>();
  readonly metadataOf = (id: string): string | undefined => this.get(id)?.job.metadata;
  readonly liveUntilMs = (id: string): number | undefined => {
    const job = this.get(id);
    return job?.isLive ? Infinity : job?.state.endedAt?.getTime();
  };
  readonly #byId = new Map<string, MemoryJob>();
  readonly #byBusinessKey = new Map<string, MemoryJob>();
  /** The live and the failed jobs of each `debounce` key. */
  readonly #byDebounceKey = new Map<string, Map<string, MemoryJob>>();
  /** The live jobs of tenants, by their `heldDebounceKeys`. */
  readonly #byHeldDebounceKey = new Map<string, Map<string, MemoryJob>>();
  readonly #byBucket = new Map<string, Map<string, MemoryJob>>();
  readonly #byLane = new Map<string, Map<string, Stream>>();
  readonly #watchers: JobWatcher[] = [];

  /** @param failureHandlers - The failure handlers, keyed by the name of the job whose failures they handle. */
  constructor(private readonly failureHandlers: ReadonlyMap<string, { readonly lane: string }>) {}

  /** Returns the job with this id. The id may be in upper or lower case, like a UUID in PostgreSQL. */
  get(id: string): MemoryJob | undefined {
    return this.#byId.get(id.toLowerCase());
  }

  /** Returns the claimed job, or `undefined` if the claim is no longer held. */
  held({ id, claimSeq }: ClaimRef): MemoryJob | undefined {
    const job = this.#byId.get(id);
    return job && isHeld(job.state, claimSeq) ? job : undefined;
  }

  /** Returns the live job that holds a business key. With `taker`, the key's other forms count too. */
  holderOf(businessKey: string, taker?: Omit<KeyOwner, 'id'>): MemoryJob | undefined {
    const lookUp = (key: string) => this.#byBusinessKey.get(key);
    return taker ? findHolder(taker, businessKey, lookUp, this.tenants) : lookUp(businessKey);
  }

  /** Returns the live job that was enqueued last with this `debounce` key. The jobs of schedules do not count. */
  lastDebounced(key: string): MemoryJob | undefined {
    return this.#debounced(key)
      .sort(compareCreation)
      .findLast((job) => job.isLive && !recurrenceOf(parsed(job.job.metadata)));
  }

  /** True if a tenant's live job holds this `debounce` key. */
  isDebouncedInScope(bareKey: string): boolean {
    return this.#byHeldDebounceKey.has(bareKey);
  }

  /** Returns the id of a later job with the same `debounce` key that is live or has succeeded. */
  successorOf(job: MemoryJob): string | undefined {
    const ofKey = this.#withSameDebounceKey(job);
    return job.supersededBy ?? ofKey.find((other) => other.isLive && compareCreation(other, job) > 0)?.id;
  }

  /** True if another job with the same `debounce` key is pending or paused. */
  sharesDebounceKey(job: MemoryJob): boolean {
    const ofKey = this.#withSameDebounceKey(job);
    return ofKey.some((other) => other !== job && other.isLive && other.state.status !== 'running');
  }

  runningIn(bucketId: string): MemoryJob[] {
    return [...(this.#byBucket.get(bucketId)?.values() ?? [])];
  }

  /** Returns the sorted names of the lanes that have at least one pending or paused job. */
  lanes(): string[] {
    return [...this.#byLane.keys()].sort();
  }

  streams(lane: string, priority?: PriorityRank): Stream[] {
    const streams = [...(this.#byLane.get(lane)?.values() ?? [])];
    return priority === undefined ? streams : streams.filter((stream) => stream.priority === priority);
  }

  watch(watcher: JobWatcher): void {
    this.#watchers.push(watcher);
  }

  /** Adds a job without checking whether its business key or idempotency key is already in use. */
  add(given: NewJob, now: Date): MemoryJob {
    const job = new MemoryJob(
      deepCopy(given.idempotencyKey ? { ...given, idempotencyKey: keyForHandler(given) } : given),
      now,
    );
    if (given.fork) job.steps = JobSteps.forked(this.get(given.fork.originalId)?.steps, given.fork, now);
    if (given.fork?.stream) this.emitted.set(job.id, [...given.fork.stream]);
    this.#byId.set(job.id, job);
    this.all.add(job);
    if (job.tenant) this.tenants.add(job.tenant);
    this.#addToLive(job);
    this.#enqueue(job);
    for (const watcher of this.#watchers) watcher(job, undefined, { state: job.state });
    return job;
  }

  update(job: MemoryJob, fields: Partial<JobState>): void {
    this.apply(job, { state: { ...job.state, ...fields } });
  }

  /**
   * Stores a job's new state, updates the indexes and calls the watchers. If the job has just failed permanently and
   * has a failure handler, this also enqueues a job for that handler and returns it.
   */
  apply(job: MemoryJob, change: JobChange): MemoryJob | undefined {
    const { state: before, isLive: wasLive } = job;
    const { state, execution, undoCause } = change;
    this.#dequeue(job);
    job.state = state;
    this.#enqueue(job);
    if (wasLive && !job.isLive) this.#removeFromLive(job);
    if (state.status === 'succeeded')
      for (const other of this.#withSameDebounceKey(job, before.limits))
        if (
          (other.state.executions > 0 || other.state.pausedAt) &&
          compareCreation(other.lastCall ?? other, job) < 0
        )
          other.supersededBy ??= job.id;
    if (!wasLive && job.isLive) this.#addToLive(job);
    if (execution) job.executions.push(undoCause ? { ...execution, beganUndo: true } : execution);
    for (const watcher of this.#watchers) watcher(job, before, change);
    const handler = wasLive && state.status === 'failed' && this.failureHandlers.get(job.job.name);
    if (!handler || !state.endedAt) return undefined;
    return this.add(failureJobOf(job.job, state, newId(), handler.lane), state.endedAt);
  }

  /** Leaves the job's business key to its successor. The job gets the plain key back when it ends. */
  giveUpKey(job: MemoryJob): void {
    const { businessKey: key = '' } = job.job;
    Object.assign(job.job, { businessKey: supersededKey(key, (form) => this.#byBusinessKey.has(form)) });
    if (!job.isLive) return;
    this.#byBusinessKey.delete(key);
    this.#byBusinessKey.set(job.job.businessKey ?? '', job);
  }

  claim(job: MemoryJob, bucket: BucketRef, now: Date, { isAhead = false } = {}): ClaimedJob {
    this.apply(job, { state: afterClaim(job.state, bucket, isAhead ? undefined : now) });
    return claimedJobOf(job.job, job.state, now);
  }

  /** Deletes a job with its executions and logs. The stream of a job with `history: 'drop'` stays for its readers. */
  delete(job: MemoryJob, { keepsStream = false } = {}): void {
    if (!keepsStream) this.emitted.delete(job.id);
    this.#dequeue(job);
    if (job.isLive) this.#removeFromLive(job);
    this.#byId.delete(job.id);
    this.all.delete(job);
    for (const watcher of this.#watchers) watcher(job, job.state, undefined);
  }

  #debounced(group: string): MemoryJob[] {
    return [...(this.#byDebounceKey.get(group)?.values() ?? [])];
  }

  #withSameDebounceKey(job: MemoryJob, limits = job.state.limits): MemoryJob[] {
    const group = mergeGroup(debounceKeyIn(limits), job.tenant);
    return group === undefined ? [] : withTwinGroups(group).flatMap((one) => this.#debounced(one));
  }

  #addToLive(job: MemoryJob): void {
    this.live.add(job);
    if (job.job.businessKey !== undefined) this.#byBusinessKey.set(job.job.businessKey, job);
  }

  #removeFromLive(job: MemoryJob): void {
    this.live.delete(job);
    if (job.job.businessKey === undefined) return;
    this.#byBusinessKey.delete(job.job.businessKey);
    Object.assign(job.job, { businessKey: withoutSupersededMark(job.job.businessKey) });
  }

  /**
   * Adds a live job to an index. A running job is listed under its bucket, and any other job in its group of similar
   * jobs (`Stream`).
   */
  #enqueue(job: MemoryJob): void {
    const { bucketId, lane, limits } = job.state;
    const debounceKey = mergeGroup(debounceKeyIn(limits, job.isLive ? job.job : undefined), job.tenant);
    if (debounceKey) setNested(this.#byDebounceKey, debounceKey, job.id, job);
    if (job.isLive)
      for (const key of heldDebounceKeys(limits, job.tenant))
        setNested(this.#byHeldDebounceKey, key, job.id, job);
    if (bucketId !== undefined) setNested(this.#byBucket, bucketId, job.id, job);
    else if (job.isLive) {
      const key = streamKeyOf(job);
      const stream = this.#byLane.get(lane)?.get(key) ?? newStream(job);
      stream.jobs.add(job);
      setNested(this.#byLane, lane, key, stream);
    }
  }

  #dequeue(job: MemoryJob): void {
    const { bucketId, lane, limits } = job.state;
    const debounceKey = mergeGroup(debounceKeyIn(limits, job.isLive ? job.job : undefined), job.tenant);
    if (debounceKey) deleteNested(this.#byDebounceKey, debounceKey, job.id);
    for (const key of heldDebounceKeys(limits, job.tenant))
      deleteNested(this.#byHeldDebounceKey, key, job.id);
    if (bucketId !== undefined) deleteNested(this.#byBucket, bucketId, job.id);
    else if (job.isLive) {
      const key = streamKeyOf(job);
      const stream = this.#byLane.get(lane)?.get(key);
      stream?.jobs.delete(job);
      if (stream?.jobs.size === 0) deleteNested(this.#byLane, lane, key);
    }
  }
}

/**
 * Summarizes the jobs in the given groups (`streams`) that have been due for at least `afterMs`. The result has the
 * number of jobs, the longest wait and the job names.
 */
export function backlogOf(
  streams: readonly Stream[],
  afterMs: number,
  now: Date,
): Omit<UnservedLane, 'lane'> {
  const names = new Set<string>();
  let due = 0;
  let oldestMs = 0;
  for (const { name, jobs } of streams) {
    const maxDue = due + MAX_COUNTED;
    for (const { scheduledAt } of jobs) {
      const dueMs = now.getTime() - scheduledAt.getTime();
      if (dueMs < afterMs || due === maxDue) break;
      names.add(name);
      due += 1;
      oldestMs = Math.max(oldestMs, dueMs);
    }
  }
  return { due, oldestMs, names: [...names].sort().slice(0, MAX_NAMES) };
}

function compareCreation(one: Pick<MemoryJob, 'createdAt' | 'id'>, other: MemoryJob): number {
  return one.createdAt.getTime() - other.createdAt.getTime() || compareIds(one, other);
}

function kindOf(state: JobState): Stream['kind'] {
  if (state.status === 'paused') return 'paused';
  if (state.limits) return 'limited';
  return isSuspect(state) ? 'suspect' : 'plain';
}

function streamKeyOf({ job, state }: MemoryJob): string {
  return `${kindOf(state)} ${state.priority} ${job.version} ${job.name}`;
}

function newStream({ job: { name, version }, priority, state }: MemoryJob): Stream {
  return { kind: kindOf(state), name, version, priority, jobs: new SortedList<MemoryJob>(compareDue) };
}

function setNested<Value>(
  maps: Map<string, Map<string, Value>>,
  outer: string,
  inner: string,
  value: Value,
): void {
  maps.set(outer, (maps.get(outer) ?? new Map<string, Value>()).set(inner, value));
}

function deleteNested(maps: Map<string, Map<string, unknown>>, outer: string, inner: string): void {
  const map = maps.get(outer);
  if (map?.delete(inner) && map.size === 0) maps.delete(outer);
}
