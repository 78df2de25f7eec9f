import { type PeriodicTask } from '../../support/timing/periodic-task.js';
import { type FallbackBuckets } from '../buckets/fallback-buckets.js';
import { type Rescuer } from '../buckets/rescuer.js';
import { type AwaitedEnds } from '../../cluster/awaited-ends.js';
import { type Maintenance } from '../maintenance/maintenance.js';
import { type RatchetSnapshot } from '../../events/ratchet-monitor.js';
import { type NodeRecurring } from '../../schedules/node-recurring.js';
import { type NodeRef } from '../../store/job-store.js';
import { type StoreUpkeep } from '../../store/store-upkeep.js';
import { type BlockedLanes } from './blocked-lanes.js';

export interface BackgroundTasksParts {
  readonly recurring: NodeRecurring | undefined;
  /** Is `undefined` on a node without handlers. */
  readonly fallback: FallbackBuckets | undefined;
  readonly upkeep: StoreUpkeep | undefined;
  readonly rescuer: Rescuer;
  readonly awaitedEnds: AwaitedEnds;
  readonly blocked: BlockedLanes;
  /** These run at start and then periodically. */
  readonly periodic: readonly PeriodicTask[];
  readonly createMaintenance: (node: NodeRef) => Maintenance;
}

/** What a node does beside its jobs: recurring schedules, housekeeping, rescues, and the watches for lanes that starve or are blocked. */
export class BackgroundTasks {
  #maintenance: Maintenance | undefined;

  constructor(private readonly parts: BackgroundTasksParts) {}

  /** Begins, or goes on under another name. */
  start(ref: NodeRef): void {
    const { createMaintenance, recurring, fallback, awaitedEnds, blocked, periodic } = this.parts;
    void this.#maintenance?.stop();
    this.#maintenance = createMaintenance(ref);
    this.#maintenance.start();
    recurring?.attend(ref);
    fallback?.attend(ref);
    awaitedEnds.start();
    blocked.task.start();
    for (const task of periodic) task.startNow();
  }

  /** Nothing acts by itself any more. Ends that others await are still told. */
  async stop(): Promise<void> {
    const { recurring, fallback, blocked, periodic, rescuer } = this.parts;
    const tasks = [this.#maintenance, recurring, fallback, blocked.task, ...periodic, rescuer];
    await Promise.all(tasks.map(async (task) => task?.stop()));
  }

  report(): Pick<RatchetSnapshot, 'partitions' | 'blocked'> {
    const blocked = this.parts.blocked.report();
    return { ...(blocked.length > 0 && { blocked }), ...this.parts.upkeep?.report?.() };
  }
}
