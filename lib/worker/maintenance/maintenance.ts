/** Runs the periodic tasks that one node does for the whole cluster. The worker node starts and stops them, and each task runs under a lease. */
import type { LaneWatch } from '../../cluster/lane-watch.js';
import { taken, tellRescued } from '../buckets/rescuer.js';
import { counted } from '../../errors/wording.js';
import type { BucketStore } from '../../store/bucket-store.js';
import type { JobRecords } from '../../store/job-records.js';
import type { NodeRef } from '../../store/membership.js';
import type { RetentionRequest } from '../../store/upkeep.js';
import type { LockStore } from '../../store/lock-store.js';
import type { NodeRegistry } from '../../store/node-registry.js';
import type { StoreUpkeep, UpkeepTask } from '../../store/store-upkeep.js';
import { LeasedTask } from './leased-task.js';
import type { NodeBasics } from '../node-basics.js';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
/** Just under the sweeps' interval: when the holder is gone, the next sweep of another node finds the lease free. */
const SWEEP_KEPT_MS = 0.9 * MINUTE_MS;

/** Longer than the pauses of a service that is deployed, or scaled to nothing over night. */
const FAILURE_HANDLER_AGE_MS = 24 * HOUR_MS;

export interface MaintenanceParts extends Pick<NodeBasics, 'clock' | 'events' | 'logger'> {
  readonly node: NodeRef;
  readonly jobs: Pick<JobRecords, 'retain'>;
  readonly nodes: Pick<NodeRegistry, 'forgetFailureHandlers' | 'rescueOrphans'>;
  readonly upkeep?: StoreUpkeep | undefined;
  readonly locks: LockStore;
  readonly lanes: Pick<LaneWatch, 'sweep'>;
  readonly buckets?: Pick<BucketStore, 'agreeOnPriorities'>;
  /** Of recurring schedules. */
  readonly schedules?: { run(): Promise<void>; forget(signal: AbortSignal): Promise<void> };
  readonly retention: RetentionRequest;
  readonly maxCrashRedeliveries: number;
  readonly onError: (task: string, error: unknown) => void;
}

/**
 * The housekeeping of the store, each task on one node at a time: the store's own upkeep, retention every hour, and every
 * minute a look for jobs in lanes that nobody serves, for claims of buckets that do not exist, for priorities that the nodes of a lane have
 * switched off, and for recurring schedules that no node has any more.
 */
export class Maintenance {
  readonly #tasks: readonly LeasedTask[];

  constructor(private readonly parts: MaintenanceParts) {
    const { node, locks, clock, events, onError } = parts;
    const tasks: UpkeepTask[] = [
      ...(parts.upkeep?.tasks ?? []),
      {
        name: 'ratchet:retention',
        // Not once a day: a burst may fill what a bound in bytes allows within hours.
        everyMs: HOUR_MS,
        work: (signal) =>
          inTurn(
            () => this.#retain(signal),
            async () => parts.schedules?.forget(signal),
          ),
      },
      { name: 'ratchet:failure-handlers', everyMs: HOUR_MS, work: () => this.#forgetFailureHandlers() },
      {
        // One lease for them, and one node for all: idle nodes should cost little.
        name: 'ratchet:sweeps',
        everyMs: MINUTE_MS,
        keepMs: SWEEP_KEPT_MS,
        work: (signal) =>
          inTurn(
            () => parts.lanes.sweep(),
            () => this.#orphans(signal),
            async () => parts.buckets?.agreeOnPriorities(),
            async () => parts.schedules?.run(),
          ),
      },
    ];
    this.#tasks = tasks.map((task) => new LeasedTask({ ...task, node, locks, clock, events, onError }));
  }

  start(): void {
    for (const task of this.#tasks) task.start();
  }

  async stop(): Promise<void> {
    await Promise.all(this.#tasks.map((task) => task.stop()));
  }

  /** Otherwise jobs would pile up that no node can run. */
  async #forgetFailureHandlers(): Promise<void> {
    const forgotten = await this.parts.nodes.forgetFailureHandlers(FAILURE_HANDLER_AGE_MS);
    for (const name of forgotten) {
      this.parts.logger.warn(
        `no node has had an @OnJobFailure handler of "${name}" for a day: failures of it no longer call one, until a node has it again`,
      );
    }
  }

  /** No request of ours removes a bucket that holds jobs, and no other look would ever find them. */
  async #orphans(signal: AbortSignal): Promise<void> {
    const { nodes, events, logger, maxCrashRedeliveries } = this.parts;
    const report = await nodes.rescueOrphans(maxCrashRedeliveries, signal);
    const { buckets, recovered, failed, unbegun = 0 } = report;
    const found = taken(report);
    if (found === 0) return;
    tellRescued(events, report);
    logger.error(
      `${counted(found, 'job')} found running in ${counted(buckets, 'bucket')} without a row: ${recovered + unbegun} to run again, ${failed} ` +
        'over the crash budget and in the dead letter; nobody may delete rows of the table "bucket", and if nobody did, please report it',
    );
  }

  async #retain(signal: AbortSignal): Promise<void> {
    const { jobs, upkeep, retention, logger, onError } = this.parts;
    const result = await jobs.retain(retention, signal);
    const { deadLettersDeleted, payloadsDeleted, failed = [] } = result;
    if (upkeep?.logRetention) upkeep.logRetention(result, retention);
    else if (deadLettersDeleted + payloadsDeleted > 0)
      logger.log(`retention: ${deadLettersDeleted} dead letters and ${payloadsDeleted} payloads deleted`);
    for (const { what, error } of failed) onError(`ratchet:retention of ${what}`, error);
  }
}

/** Runs every step, also after one has failed, and then throws the first failure. */
async function inTurn(...steps: (() => Promise<unknown>)[]): Promise<void> {
  const failures: unknown[] = [];
  for (const step of steps) await step().catch((error: unknown) => void failures.push(error));
  if (failures.length > 0) throw failures[0];
}
