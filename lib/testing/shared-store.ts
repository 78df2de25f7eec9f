/**
 * Keeps a test apart from other tests that use the same store. It tracks which jobs and schedules belong to this app,
 * and undoes the effects of moving the clock, so that no test inherits times from the future. Only `manualRatchet` uses
 * it, because `RatchetTestingModule` has a private store.
 */
import type { JobView } from '../store/jobs/job-control.js';
import type { NodeRef } from '../store/nodes/membership.js';
import { SharedSchedules } from './shared-schedules.js';
import type { Traces } from './traces.js';
import type { Services } from '../nest/services.js';

/** The earliest date that JavaScript can represent. */
const EARLIEST_DATE = new Date(-8.64e15);

/** The jobs of this application that another application has run or created. */
export interface Others {
  /** Maps the id of each job that another application ran to the id of the node that ran it. */
  readonly takers: ReadonlyMap<string, string>;
  /**
   * Jobs that belong to another application, but that this application received from `enqueue` because it used the same
   * business key or idempotency key.
   */
  readonly found: readonly JobView[];
}

export interface SharedStoreParts extends Services<
  ['options', 'store', 'schedules', 'handlers', 'events', 'nodeId']
> {
  readonly traces: Traces;
  /** If false, the tester also runs the jobs and schedules that other applications have left in the store. */
  readonly ownOnly: boolean;
}

export class SharedStore {
  readonly traces: Traces;
  readonly schedules: SharedSchedules;
  readonly #unsubscribes: readonly (() => void)[];
  #startedAt = EARLIEST_DATE;
  #offsetMs = 0;

  constructor(private readonly parts: SharedStoreParts) {
    this.traces = parts.traces;
    this.schedules = new SharedSchedules(parts);
    this.#unsubscribes = [
      parts.events.on('schedule_used', ({ scheduleId }) => void this.schedules.usedIds.add(scheduleId)),
      parts.events.on('schedule_fired', ({ scheduleId, jobId }) => {
        if (jobId !== undefined && this.firesFrom(scheduleId)) this.traces.noteJob(jobId);
      }),
    ];
  }

  /**
   * The ids of the jobs that the tester may claim. It may also claim their children. Undefined means that it may claim
   * any job.
   */
  get only(): readonly string[] | undefined {
    return this.parts.ownOnly ? this.traces.jobIds : undefined;
  }

  /**
   * Returns the time from which this application fires a schedule's occurrences. Returns `undefined` if the schedule
   * belongs to another application.
   */
  firesFrom(scheduleId: string): Date | undefined {
    const { ownOnly, handlers } = this.parts;
    if (!ownOnly) return EARLIEST_DATE;
    const isOwn =
      this.schedules.usedIds.has(scheduleId) ||
      handlers.schedules().some(({ spec }) => spec.id === scheduleId);
    return isOwn ? this.#startedAt : undefined;
  }

  async begin(startedAt: Date, node: () => Promise<NodeRef>, register: () => Promise<void>): Promise<void> {
    this.#startedAt = startedAt;
    await this.schedules.begin(node, register);
  }

  /** Returns the jobs that this application enqueued, in the order in which they were enqueued. */
  async jobs(): Promise<readonly JobView[]> {
    const jobs: JobView[] = [];
    for (const id of this.traces.jobIds) {
      const job = await this.parts.store.jobs.get(id);
      if (job) jobs.push(job);
    }
    return jobs;
  }

  async others(jobs: readonly JobView[]): Promise<Others> {
    const { store, nodeId } = this.parts;
    const takers = new Map<string, string>();
    const found = jobs.filter(({ id, status }) => this.traces.wasFound(id) && status !== 'running');
    for (const job of jobs) {
      if (found.includes(job)) continue;
      // A job that waits for a retry has no node, so take the node from its last execution.
      const node =
        job.node ?? (job.executions > 0 ? (await store.jobs.executions(job.id)).at(-1)?.node : undefined);
      if (node !== undefined && node !== nodeId) takers.set(job.id, node);
    }
    return { takers, found };
  }

  async clear(all: boolean): Promise<void> {
    await this.traces.erase((traces) => this.parts.store.testing.erase(all ? 'all' : traces));
  }

  async travel(ms: number): Promise<void> {
    const { jobs, testing } = this.parts.store;
    this.#offsetMs += ms;
    jobs.travel(this.#offsetMs);
    await testing.prepare?.();
  }

  async close(): Promise<void> {
    const { testing } = this.parts.store;
    const { jobIds, limitKeys, signals } = this.traces;
    for (const off of this.#unsubscribes) off();
    await this.schedules.close(jobIds, this.#offsetMs);
    await testing.erase({ limitKeys });
    // A signal that was sent after the clock moved has a time in the future, so it would reach the next test's jobs.
    if (signals.length > 0 && this.#offsetMs > 0) await testing.rewindSignals(signals);
  }
}
