/**
 * Starts and stops the tasks that a node runs beside its jobs, such as maintenance and periodic checks. `WorkerNode`
 * calls this when it begins to serve, when its identity changes, and at shutdown.
 */
import type { AwaitedEnds } from '../../cluster/awaited-ends.js';
import type { NodeRecurring } from '../../schedules/node-recurring.js';
import type { NodeRef } from '../../store/nodes/membership.js';
import type { StoreUpkeep } from '../../store/upkeep/store-upkeep.js';
import type { PeriodicTask } from '../../support/timing/periodic-task.js';
import type { FallbackBuckets } from './fallback-buckets.js';
import type { Rescuer } from '../maintenance/rescuer.js';
import type { NodeLimits } from '../limits/node-limits.js';
import type { Maintenance } from '../maintenance/maintenance.js';
import type { BlockedLanes } from './blocked-lanes.js';
import type { NodeReport } from './snapshot.js';
import type { StuckJobs } from './stuck-jobs.js';

export interface BackgroundTasksParts {
  readonly orphanedClaimWatch: PeriodicTask;
  readonly createMaintenance: (node: NodeRef) => Maintenance;
  readonly upkeep: Pick<StoreUpkeep, 'report'> | undefined;
  readonly recurring: Pick<NodeRecurring, 'startAs' | 'stop'> | undefined;
  readonly fallback: FallbackBuckets;
  readonly awaitedEnds: AwaitedEnds;
  readonly blocked: BlockedLanes;
  readonly stuck: Pick<StuckJobs, 'report'>;
  readonly limits: Pick<NodeLimits, 'startChecks' | 'stopChecks'>;
  /**
   * A periodic task that wakes suspended jobs if they were not woken when their signal arrived or their child jobs
   * finished.
   */
  readonly sweep: Pick<PeriodicTask, 'startNow' | 'stop'>;
  readonly rescuer: Pick<Rescuer, 'stop'>;
}

export class BackgroundTasks {
  #maintenance: Maintenance | undefined;

  constructor(private readonly parts: BackgroundTasksParts) {}

  /** Returns what the tasks have found, for the node's snapshot. */
  report(): Pick<NodeReport, 'blocked' | 'stuck' | 'partitions'> {
    const blocked = this.parts.blocked.report();
    const stuck = this.parts.stuck.report();
    return {
      ...(blocked.length > 0 && { blocked }),
      ...(stuck.length > 0 && { stuck }),
      ...this.parts.upkeep?.report?.(),
    };
  }

  /** Starts the tasks. After the node has registered again, this switches the tasks to the new identity. */
  startAs(node: NodeRef): void {
    const { createMaintenance, recurring, fallback, awaitedEnds, blocked, limits, sweep } = this.parts;
    this.parts.orphanedClaimWatch.start();
    void this.#maintenance?.stop();
    this.#maintenance = createMaintenance(node);
    this.#maintenance.start();
    recurring?.startAs(node);
    fallback.startChecks(node);
    awaitedEnds.start();
    blocked.task.start();
    limits.startChecks();
    sweep.startNow();
  }

  /** Stops the tasks that a draining node no longer needs. */
  async stopTimers(): Promise<void> {
    const { orphanedClaimWatch, recurring, fallback, blocked, limits, sweep, rescuer } = this.parts;
    const tasks = [orphanedClaimWatch, this.#maintenance, recurring, fallback, blocked.task, sweep, rescuer];
    await Promise.all([limits.stopChecks(), ...tasks.map(async (task) => task?.stop())]);
  }

  async whenLeasesReleased(): Promise<void> {
    await Promise.all([this.#maintenance?.stop(), this.parts.recurring?.stop()]);
  }

  /** Stops telling other processes about the ends of jobs. That continues during a drain, because jobs still end then. */
  close(): void {
    this.parts.awaitedEnds.stop();
  }
}
