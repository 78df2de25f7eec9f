/**
 * The index of the jobs that wait for limits. Ordered jobs share a queue by their first limit and key. Other jobs share a queue when only
 * their due times tell them apart, so the first job of a queue speaks for all of it.
 *
 * A queue that lacks a permit is parked behind that permit. So an admission checks each missing permit once, however many queues need it.
 */
import type { PriorityRank } from '../../../jobs/priority.js';
import { byPlace, orderedPlaceMs, type Permit, type Place } from '../../../store/rules/admission.js';
import { compareIds } from '../../../store/rules/claims.js';
import { SortedList } from '../../../support/collections/sorted-list.js';
import type { JobTable } from '../job-table.js';
import type { MemoryJob } from '../memory-job.js';

interface Entry extends Place {
  readonly job: MemoryJob;
  readonly queue: KeyQueue;
}

export interface KeyQueue {
  readonly id: string;
  readonly jobs: SortedList<Entry>;
  /** The jobs in the dead letter that hold the queue, by `onFailure: 'hold'`. */
  readonly failed: Set<MemoryJob>;
  /** When a queue with a key last started a job. */
  served?: Place | undefined;
  /** A queue that is empty or held is not listed. */
  listed?: Listed | undefined;
}

/** A queue in its stream. Its place is the time from which it is worth a check. */
export interface Listed extends Place {
  readonly queue: KeyQueue;
  readonly head: MemoryJob;
  readonly stream: QueueStream;
  gate?: Gate | undefined;
}

/** The queues of one stream that lack one permit. Its place is the time at which the permit is free, or 0. */
interface Gate {
  readonly id: string;
  atMs: number;
  readonly queues: SortedList<Listed>;
}

/** The queues whose first jobs have the same name, version, lane and priority, and are all woken or all not. */
export class QueueStream {
  readonly ready = new SortedList<Listed>(compareListed);
  readonly gates = new SortedList<Gate>(byPlace);
  readonly #gatesById = new Map<string, Gate>();

  constructor(
    readonly key: string,
    readonly of: { name: string; version: number; lane: string; priority: PriorityRank },
  ) {}

  /** Moves a queue behind a permit that it lacks or, without a permit, among the ready queues. */
  put(listed: Listed, permit?: Permit): void {
    this.remove(listed);
    if (!permit) return this.ready.add(listed);
    const gate = this.#gatesById.get(permit.id) ?? {
      id: permit.id,
      atMs: 0,
      queues: new SortedList(compareListed),
    };
    this.#gatesById.set(gate.id, gate);
    this.rest(gate, permit);
    gate.queues.add(listed);
    listed.gate = gate;
  }

  remove(listed: Listed): void {
    const { gate } = listed;
    (gate?.queues ?? this.ready).delete(listed);
    listed.gate = undefined;
    if (gate?.queues.size === 0 && this.#gatesById.delete(gate.id)) this.gates.delete(gate);
  }

  rest(gate: Gate, { freeAtMs = 0 }: Permit): void {
    this.gates.delete(gate);
    gate.atMs = freeAtMs;
    this.gates.add(gate);
  }
}

export class KeyQueues {
  readonly byId = new Map<string, KeyQueue>();
  readonly streams = new Map<string, QueueStream>();
  readonly #entries = new Map<MemoryJob, Entry>();

  /** @param isStrict - says whether a limit allows one job at a time. Otherwise jobs may pass a first job that is not due. */
  constructor(
    jobs: JobTable,
    private readonly isStrict: (limit: string) => boolean,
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
    return this.byId.get(turnId(limit, key));
  }

  /** Unparks every queue. It is called after a limit has changed. */
  relistAll(): void {
    for (const queue of this.byId.values()) this.relist(queue, true);
  }

  /** Indexes a queue again, by its first job. */
  relist(queue: KeyQueue, always = false): void {
    const { listed: before, served } = queue;
    const first = blockerOf(queue) ? undefined : queue.jobs.first;
    const listed = first && this.#listed(first, served);
    const isSame =
      listed &&
      before?.head === listed.head &&
      before.stream === listed.stream &&
      byPlace(before, listed) === 0;
    if (isSame && !always) return;
    before?.stream.remove(before);
    listed?.stream.put(listed);
    if (before && before.stream.ready.size + before.stream.gates.size === 0)
      this.streams.delete(before.stream.key);
    queue.listed = listed;
    if (!listed) queue.served = undefined;
    if (queue.jobs.size + queue.failed.size === 0) this.byId.delete(queue.id);
  }

  #listed({ job: head, queue, atMs: placeMs }: Entry, served: Place | undefined): Listed {
    const { name, version, priority } = head.job;
    const { lane, limits, scheduledAt } = head.state;
    const key = JSON.stringify([name, version, lane, priority, isResumed(head)]);
    const stream = this.streams.get(key) ?? new QueueStream(key, { name, version, lane, priority });
    this.streams.set(key, stream);
    const mayBePassed = !this.isStrict(limits?.turns[0]?.limit ?? '');
    const due = { atMs: Math.min(scheduledAt.getTime(), mayBePassed ? placeMs : Infinity), id: head.id };
    return { ...later(due, served), queue, head, stream };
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
      ? turnId(first.limit, first.key)
      : JSON.stringify([
          job.job.name,
          job.job.version + versionMark,
          lane,
          job.priority,
          limits.turns,
          isResumed(job),
        ]);
    const queue = this.byId.get(id) ?? { id, jobs: new SortedList<Entry>(byPlace), failed: new Set() };
    const atMs = isOrdered ? orderedPlaceMs(executions, job.createdAt, scheduledAt) : scheduledAt.getTime();
    const entry = { atMs, id: job.id, job, queue };
    if (status === 'failed') queue.failed.add(job);
    else queue.jobs.add(entry);
    this.byId.set(id, queue);
    this.#entries.set(job, entry);
    return queue;
  }
}

/** No name of a limit has a tab. */
export function turnId(limit: string, key: string): string {
  return `${limit}\t${key}`;
}

/** Returns the failed or paused job that stops a queue. */
export function blockerOf({ failed: [failed], jobs: { first } }: KeyQueue): MemoryJob | undefined {
  return failed ?? (first?.job.state.status === 'paused' ? first.job : undefined);
}

/** Whether the job has been at a wait or is being undone, so that its next start continues work that has begun. */
export function isResumed({ steps, state }: MemoryJob): boolean {
  return !!steps?.hasWaited || state.undo === 'begun';
}

export function later(place: Place, other: Place | undefined): Place {
  return other && byPlace(other, place) > 0 ? other : place;
}

function compareListed(one: Listed, other: Listed): number {
  return byPlace(one, other) || compareIds(one.head, other.head);
}
