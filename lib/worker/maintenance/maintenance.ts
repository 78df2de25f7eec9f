/**
 * Runs the periodic maintenance tasks, such as retention, that one node does for the whole cluster. `BackgroundTasks` starts
 * and stops the tasks, and each task runs under its own lease.
 */
import type { LaneWatch } from '../../cluster/lane-watch.js';
import { countRescued, emitRescued } from './rescuer.js';
import { counted } from '../../errors/wording.js';
import type { BucketStore } from '../../store/buckets/bucket-store.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { NodeRef } from '../../store/nodes/membership.js';
import type { RetentionRequest } from '../../store/upkeep/upkeep.js';
import type { LockStore } from '../../store/locks/lock-store.js';
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import type { StoreUpkeep } from '../../store/upkeep/store-upkeep.js';
import { findBlockingWaits } from '../../store/findings/blocking-waits.js';
import type { ReasonStore } from '../../store/operations/reason-store.js';
import type { Archiver } from './archiver.js';
import { LeasedTask, type LeasedTaskParts } from './leased-task.js';
import type { NodeBasics } from '../basics/node-basics.js';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
/**
 * How long a node keeps the lease after running the sweeps (the maintenance checks that run every minute). This is
 * slightly less than a minute, so that if this node dies, the lease has expired by the time the next run is due.
 */
const SWEEP_LEASE_KEEP_MS = 0.9 * MINUTE_MS;
/**
 * A node keeps the lease of retention until its next run. A node of 0.4.0 may not keep expired data that is still
 * needed, and would otherwise delete that data in between.
 */
const RETENTION_LEASE_KEEP_MS = 1.5 * HOUR_MS;
const SWEEPS_PER_ORDER_CHECK = 10;

/**
 * An `@OnJobFailure` handler is removed from the database when no running node has declared it for this long. The time
 * must be longer than the downtime of a service that is being deployed, or is scaled to zero overnight.
 */
const FAILURE_HANDLER_AGE_MS = 24 * HOUR_MS;

export interface MaintenanceParts extends Pick<NodeBasics, 'clock' | 'events' | 'logger'> {
  readonly node: NodeRef;
  readonly jobs: Pick<JobRecords, 'retain'>;
  readonly nodes: Pick<NodeRegistry, 'forgetFailureHandlers' | 'rescueOrphans'>;
  readonly upkeep: StoreUpkeep | undefined;
  readonly locks: LockStore;
  readonly lanes: Pick<LaneWatch, 'sweep'>;
  readonly buckets: Pick<BucketStore, 'agreeOnPriorities'>;
  /** The maintenance of recurring schedules (see `ScheduleSweep`). */
  readonly schedules: { run(): Promise<void>; forget(signal: AbortSignal): Promise<void> };
  readonly retention: RetentionRequest;
  /** Undefined if this node lacks the option `retention.archive`. */
  readonly archiver: Archiver | undefined;
  readonly reasons: ReasonStore;
  readonly maxCrashRedeliveries: number;
  readonly onError: (task: string, error: unknown) => void;
}

/**
 * Runs these tasks, each on one node at a time:
 *
 * - The store's own maintenance tasks.
 * - Every hour: retention, and the removal of failure handlers that no node has any more.
 * - Every hour, with the option `retention.archive`: archiving, which is followed by retention.
 * - Every minute: the sweeps. They check for jobs in lanes that no node serves, running jobs whose bucket is missing,
 *   priorities that all nodes of a lane have disabled, and recurring schedules that have long been dormant.
 *   Every tenth sweep also checks for waiting workflows that block an ordered key.
 */
export class Maintenance {
  readonly #tasks: readonly LeasedTask[];
  #sweeps = 0;

  constructor(private readonly parts: MaintenanceParts) {
    const { node, locks, clock, events, archiver, onError } = parts;
    const leased = (task: Pick<LeasedTaskParts, 'name' | 'everyMs' | 'keepMs' | 'work'>): LeasedTask =>
      new LeasedTask({ ...task, node, locks, clock, events, onError });
    const retention = leased({
      name: 'ratchet:retention',
      // Daily retention would be too rare, because a burst of jobs can exceed `retention.historyBytes` within hours.
      everyMs: HOUR_MS,
      keepMs: RETENTION_LEASE_KEEP_MS,
      work: (signal) =>
        runAllInOrder(
          () => this.#retain(signal),
          () => parts.schedules.forget(signal),
        ),
    });
    const archiving =
      archiver &&
      leased({
        name: 'ratchet:archive',
        everyMs: () => archiver.takePauseMs(),
        async work(signal) {
          if ((await archiver.run(signal)) > 0) void retention.runAgain();
        },
      });
    const others: Parameters<typeof leased>[0][] = [
      { name: 'ratchet:failure-handlers', everyMs: HOUR_MS, work: () => this.#forgetFailureHandlers() },
      {
        // The checks that run every minute share one lease. One node keeps it between runs, so that idle nodes send few
        // queries.
        name: 'ratchet:sweeps',
        everyMs: MINUTE_MS,
        keepMs: SWEEP_LEASE_KEEP_MS,
        work: (signal) =>
          runAllInOrder(
            () => parts.lanes.sweep(),
            () => this.#rescueOrphans(signal),
            () => parts.buckets.agreeOnPriorities(),
            () => parts.schedules.run(),
            () => this.#warnOfBlockingWaits(),
          ),
      },
    ];
    this.#tasks = [
      ...(parts.upkeep?.tasks ?? []).map(leased),
      retention,
      ...others.map(leased),
      ...(archiving ? [archiving] : []),
    ];
  }

  start(): void {
    for (const task of this.#tasks) task.start();
  }

  async stop(): Promise<void> {
    await Promise.all(this.#tasks.map((task) => task.stop()));
  }

  /**
   * Unregisters the failure handlers that no node has any more. Otherwise each failure would enqueue a job for such a
   * handler, and no node could run those jobs.
   */
  async #forgetFailureHandlers(): Promise<void> {
    const forgotten = await this.parts.nodes.forgetFailureHandlers(FAILURE_HANDLER_AGE_MS);
    for (const jobName of forgotten) this.parts.logger.warn('FAILURE_HANDLER_FORGOTTEN', { jobName });
  }

  /**
   * Rescues running jobs whose bucket no longer exists. No other check would find these jobs. On PostgreSQL this is only
   * a safety net. On MongoDB, a claim can arrive after its bucket was rescued and deleted.
   */
  async #rescueOrphans(signal: AbortSignal): Promise<void> {
    const { nodes, events, logger, maxCrashRedeliveries } = this.parts;
    const report = await nodes.rescueOrphans(maxCrashRedeliveries, signal);
    const { buckets, recovered, failed, unstarted = 0 } = report;
    const found = countRescued(report);
    if (found === 0) return;
    emitRescued(events, report);
    logger.error(
      `Found ${counted(found, 'running job')} in ${counted(buckets, 'bucket')} that the database no longer has. ` +
        `${counted(recovered + unstarted, 'job')} will run again, and ${counted(failed, 'job')} exceeded ` +
        'maxCrashRedeliveries and went to the dead letter. On MongoDB, this can happen after a frozen node was ' +
        'declared dead, and needs no action. Otherwise, someone has deleted a bucket by hand, or this is a bug to report.',
    );
  }

  async #warnOfBlockingWaits(): Promise<void> {
    const { reasons, logger } = this.parts;
    this.#sweeps += 1;
    if (this.#sweeps % SWEEPS_PER_ORDER_CHECK !== 0) return;
    for (const { sentence, fix, data } of await findBlockingWaits(reasons, await reasons.examination.jobs()))
      logger.warn('KEY_BLOCKED_BY_WAIT', { jobName: String(data['name']), sentence, fix });
  }

  async #retain(signal: AbortSignal): Promise<void> {
    const { jobs, upkeep, retention, archiver, logger, onError } = this.parts;
    // The first retention of a node with the option must already find archiving turned on.
    if (archiver) await archiver.turnOn();
    const result = await jobs.retain(retention, signal);
    const { deadLettersDeleted, payloadsDeleted, failed = [] } = result;
    if (upkeep?.logRetention) upkeep.logRetention(result, retention);
    else if (deadLettersDeleted + payloadsDeleted > 0)
      logger.log(
        `Retention deleted ${counted(deadLettersDeleted, 'dead letter')} and ${counted(payloadsDeleted, 'payload')}.`,
      );
    for (const { what, error } of failed) onError(`ratchet:retention of ${what}`, error);
  }
}

/** Runs all functions one after another, even if some fail, and then throws the first error. */
async function runAllInOrder(...steps: (() => Promise<unknown>)[]): Promise<void> {
  const failures: unknown[] = [];
  for (const step of steps) await step().catch((error: unknown) => void failures.push(error));
  if (failures.length > 0) throw failures[0];
}
