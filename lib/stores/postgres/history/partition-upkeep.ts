/**
 * Creates the daily history partitions in advance, and logs the results of retention. The worker's maintenance runs
 * this every hour.
 */
import { counted } from '../../../errors/wording.js';
import type { RetentionReport, RetentionRequest } from '../../../store/upkeep/upkeep.js';
import { faultKindOf } from '../../../store/faults/store-fault.js';
import type { Repair, StoreUpkeep } from '../../../store/upkeep/store-upkeep.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { Throttle } from '../../../support/logging/throttle.js';
import type { Clock } from '../../../support/timing/clock.js';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** The number of days for which history partitions are created in advance. */
const PARTITION_DAYS = 14;
/**
 * A warning is logged if partitions exist for fewer days ahead than this. Once the partitions run out, recording an
 * outcome has to create the partition first.
 */
const MIN_DAYS_AHEAD = 3;

interface Partitions {
  ensurePartitions(days: number): Promise<number>;
}

export class PartitionUpkeep implements StoreUpkeep {
  readonly tasks = [{ name: 'ratchet:partitions', everyMs: HOUR_MS, work: () => this.#ensure() }];
  /** The statements that were logged. One warning lists all new ones, so that they can be pasted together. */
  readonly #refused = new Throttle();
  #ahead: { readonly days: number; readonly atMs: number } | undefined;

  constructor(
    private readonly store: Partitions,
    private readonly clock: Clock,
    private readonly logger: EngineLogger,
  ) {}

  report(): ReturnType<NonNullable<StoreUpkeep['report']>> {
    if (!this.#ahead) return {};
    const ageMs = Math.round(this.clock.monotonicMs() - this.#ahead.atMs);
    return { partitions: { daysAhead: this.#ahead.days - Math.floor(ageMs / DAY_MS), ageMs } };
  }

  logRetention(report: RetentionReport, { historyBytes = Infinity }: RetentionRequest): void {
    const { partitionsDropped, droppedForSize, deadLettersDeleted, payloadsDeleted, refused } = report;
    if (partitionsDropped.length + deadLettersDeleted + payloadsDeleted > 0) {
      this.logger.log(
        `Retention dropped ${counted(partitionsDropped.length, 'partition')}, and deleted ` +
          `${counted(deadLettersDeleted, 'dead letter')} and ${counted(payloadsDeleted, 'payload')}.`,
      );
    }
    if (droppedForSize.length > 0)
      this.logger.warn('HISTORY_TOO_LARGE', {
        historyBytes,
        removed: `dropped ${droppedForSize.join(', ')}`,
      });
    const script = refused.filter((sql) => this.#refused.allows(sql)).join('\n');
    if (script) this.logger.warn('PARTITIONS_NOT_OWNED', { script: `\n${script}\n` });
  }

  async #ensure(): Promise<void> {
    const days = await this.store.ensurePartitions(PARTITION_DAYS);
    this.#ahead = { days, atMs: this.clock.monotonicMs() };
    if (days < MIN_DAYS_AHEAD) this.logger.warn('PARTITIONS_RUNNING_OUT', { days, wanted: PARTITION_DAYS });
  }
}

/**
 * If the error was caused by a missing partition, returns a `Repair` that creates the partitions. Otherwise returns
 * `undefined`.
 */
export function partitionRepair(store: Partitions, error: unknown): Repair | undefined {
  if (faultKindOf(error) !== 'missing_partition') return undefined;
  return { name: 'partitions', run: (extent) => store.ensurePartitions(extent ? 0 : PARTITION_DAYS) };
}
