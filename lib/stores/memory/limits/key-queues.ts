/**
 * Sorts the jobs that wait for limits into queues (key queues), which `admission.ts` searches for jobs to claim.
 * Ordered jobs share a queue if they have the same first limit and key. Other jobs share a queue if only their due
 * times differ, so checking the first job is enough. Queues whose first jobs have the same name, version, lane and
 * priority form a `QueueStream`.
 *
 * A queue that lacks a permit is set aside (parked) in a `Gate`, together with the other queues that wait for that
 * permit. A claim then checks each missing permit only once, however many queues are waiting.
 */
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import { type Permit, withoutCosts } from '../../../jobs/rules/permits.js';
import {
  byPosition,
  laterPosition,
  orderedPositionMs,
  type Position,
  type Quota,
} from '../../../store/rules/admission.js';
import { isResumedJob } from '../../../store/rules/budgets.js';
import { compareIds } from '../../../store/rules/claims.js';
import { SortedList } from '../../../support/collections/sorted-list.js';
import type { JobTable } from '../job-table.js';
import type { MemoryJob } from '../memory-job.js';

interface Entry extends Position {
  readonly job: MemoryJob;
  readonly queue: KeyQueue;
}

export interface KeyQueue {
  readonly id: string;
  readonly jobs: SortedList<Entry>;
  /** The failed jobs that block this queue because of `onFailure: 'hold'`. */
  readonly failed: Set<MemoryJob>;
  /**
   * When this queue last started a job. Keys take turns, so this time moves the queue behind the queues of other keys.
   * Only set if the jobs have a limit key.
   */
  served?: Position | undefined;
  /**
   * The entry through which `admission.ts` finds this queue when it looks for jobs to claim. There is no entry while
   * the queue is empty, or blocked by a failed or paused job.
   */
  listed?: ListedQueue | undefined;
}

/**
 * A queue of waiting jobs, as listed in a `QueueStream`. `atMs` is the earliest time at which the queue could start a
 * job.
 */
export interface ListedQueue extends Position {
  readonly queue: KeyQueue;
  readonly head: MemoryJob;
  readonly stream: QueueStream;
  gate?: Gate | undefined;
}

/**
 * The queues of one `QueueStream` that are set aside because they all wait for the same permit. `atMs` is when the
 * permit becomes free, or 0 if that time is unknown.
 */
interface Gate {
  readonly id: string;
  readonly isForBudget: boolean;
  atMs: number;
  readonly queues: SortedList<ListedQueue>;
}

/**
 * A group of job queues, in which the first job of every queue has the same name, version, lane and priority. Queues
 * that start with a resumed job (see `isResumed`) are grouped separately.
 */
export class QueueStream {
  readonly ready = new SortedList<ListedQueue>(compareListed);
  readonly gates = new SortedList<Gate>(byPosition);
  readonly #gatesById = new Map<string, Gate>();

  constructor(
    readonly key: string,
    readonly work: { name: string; version: number; lane: string; priority: PriorityRank },
  ) {}

  /**
   * Sets a queue aside, together with the other queues that wait for `permit`. Without `permit`, moves the queue to the
   * ready list.
   */
  put(listed: ListedQueue, quota?: Quota): void {
    this.remove(listed);
    if (!quota) return this.ready.add(listed);
    const gate = this.#gatesById.get(quota.id) ?? {
      id: quota.id,
      isForBudget: quota.kind === 'cost',
      atMs: 0,
      queues: new SortedList(compareListed),
    };
    this.#gatesById.set(gate.id, gate);
    this.updateGateTime(gate, quota);
    gate.queues.add(listed);
    listed.gate = gate;
  }

  remove(listed: ListedQueue): void {
    const { gate } = listed;
    (gate?.queues ?? this.ready).delete(listed);
    listed.gate = undefined;
    if (gate?.queues.size === 0 && this.#gatesById.delete(gate.id)) this.gates.delete(gate);
  }

  /** Lets the next search check the queues that wait for this quota. */
  openGate(id: string): void {
    const gate = this.#gatesById.get(id);
    if (gate) this.updateGateTime(gate, {});
  }

  updateGateTime(gate: Gate, { freeAtMs = 0 }: Pick<Quota, 'freeAtMs'>): void {
    this.gates.delete(gate);
    gate.atMs = freeAtMs;
    this.gates.add(gate);
  }
}

export class KeyQueues {
  readonly byId = new Map<string, KeyQueue>();
  readonly streams = new Map<string, QueueStream>();
  readonly #entries = new Map<MemoryJob, Entry>();

  /**
   * @param isStrict - Returns `true` if a limit key allows only one job at a time. Under any other key, later jobs may
   * overtake a first job that is not due yet.
   */
  constructor(
    jobs: JobTable,
    private readonly isStrict: (permit: Permit) => boolean,
  ) {
    jobs.watch((job, before, change) => {
      if (!job.state.limits && !before?.limits) return;
      const left = this.#leave(job);
      const joined = change && this.#join(job);
      if (left) this.relist(left);
      if (joined) this.relist(joined);
    });
  }

  of(job: MemoryJob): KeyQueue | undefined {
    return this.#entries.get(job)?.queue;
  }

  ordered(limit: string, key: string): KeyQueue | undefined {
    return this.byId.get(limitKeyId(limit, key));
  }

  /**
   * Moves every queue that was set aside for lack of a permit back to the ready list. Call this after a limit has
   * changed, because permits may have become free.
   */
  relistAll(): void {
    for (const queue of this.byId.values()) this.relist(queue, true);
  }

  /**
   * Moves a queue to the `QueueStream` and position that match its current first job. If neither has changed, a queue
   * that is blocked by a limit stays blocked, unless `always` is true.
   */
  relist(queue: KeyQueue, always = false): void {
    const { listed: before, served } = queue;
    const first = blockerOf(queue) ? undefined : queue.jobs.first;
    const listed = first && this.#createListing(first, served);
    const isSame =
      listed &&
      before?.head === listed.head &&
      before.stream === listed.stream &&
      byPosition(before, listed) === 0;
    if (isSame && !always) return;
    before?.stream.remove(before);
    listed?.stream.put(listed);
    if (before && before.stream.ready.size + before.stream.gates.size === 0)
      this.streams.delete(before.stream.key);
    queue.listed = listed;
    if (!listed) queue.served = undefined;
    if (queue.jobs.size + queue.failed.size === 0) this.byId.delete(queue.id);
  }

  #createListing({ job: head, queue, atMs: positionMs }: Entry, served: Position | undefined): ListedQueue {
    const { name, version } = head.job;
    const { lane, priority, limits, scheduledAt } = head.state;
    const key = JSON.stringify([name, version, lane, priority, isResumed(head)]);
    const stream = this.streams.get(key) ?? new QueueStream(key, { name, version, lane, priority });
    this.streams.set(key, stream);
    const first = limits?.turns[0];
    const mayBeOvertaken = first !== undefined && !this.isStrict(first);
    const due = {
      atMs: Math.min(scheduledAt.getTime(), mayBeOvertaken ? positionMs : Infinity),
      id: head.id,
    };
    return { ...laterPosition(due, served), queue, head, stream };
  }

  #leave(job: MemoryJob): KeyQueue | undefined {
    const entry = this.#entries.get(job);
    this.#entries.delete(job);
    entry?.queue.jobs.delete(entry);
    entry?.queue.failed.delete(job);
    return entry?.queue;
  }

  #join(job: MemoryJob): KeyQueue | undefined {
    const { status, limits, lane, versionMark, executions, scheduledAt } = job.state;
    const [first] = limits?.turns ?? [];
    const holds = limits?.order === 'held' && (status === 'paused' || status === 'failed');
    if (!limits || !first || (status !== 'pending' && !holds)) return undefined;
    const isOrdered = limits.order !== 'none';
    const id = isOrdered
      ? limitKeyId(first.limit, first.key)
      : JSON.stringify([
          job.job.name,
          job.job.version + versionMark,
          lane,
          job.priority,
          withoutCosts(limits.turns),
          isResumed(job),
        ]);
    const queue = this.byId.get(id) ?? { id, jobs: new SortedList<Entry>(byPosition), failed: new Set() };
    const atMs = isOrdered
      ? orderedPositionMs(executions, job.createdAt, scheduledAt)
      : scheduledAt.getTime();
    const entry = { atMs, id: job.id, job, queue };
    if (status === 'failed') queue.failed.add(job);
    else queue.jobs.add(entry);
    this.byId.set(id, queue);
    this.#entries.set(job, entry);
    return queue;
  }
}

/** Joins a limit name and a key into one id. The id is unambiguous, because a limit name cannot contain a tab. */
export function limitKeyId(limit: string, key: string): string {
  return `${limit}\t${key}`;
}

/** Returns the failed or paused job that keeps the other jobs of this queue from starting, if there is one. */
export function blockerOf({ failed: [failed], jobs: { first } }: KeyQueue): MemoryJob | undefined {
  return failed ?? (first?.job.state.status === 'paused' ? first.job : undefined);
}

export function isResumed({ steps, state }: MemoryJob): boolean {
  return isResumedJob(steps?.hasWaited, state);
}

function compareListed(one: ListedQueue, other: ListedQueue): number {
  return byPosition(one, other) || compareIds(one.head, other.head);
}
