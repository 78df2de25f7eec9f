/** Keeps day partitions ahead of time, and logs what retention has done with them. It also serves an app's own `JobStore`. */
import { counted } from '../../../errors/wording.js';
import type { JobStore } from '../../../store/job-store.js';
import type { RetentionReport, RetentionRequest } from '../../../store/upkeep.js';
import { faultKindOf } from '../../../store/store-fault.js';
import type { Repair, StoreUpkeep } from '../../../store/store-upkeep.js';
import type { LineLogger } from '../../../support/logging/line-logger.js';
import { Throttle } from '../../../support/logging/throttle.js';
import type { Clock } from '../../../support/timing/clock.js';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** Days of history partitions that exist ahead of time. */
const PARTITION_DAYS = 14;
/** Fewer than this is worth a warning: settles would soon have to make their own. */
const FEWEST_DAYS = 3;

type Partitions = Pick<JobStore, 'ensurePartitions'>;

export class PartitionUpkeep implements StoreUpkeep {
  readonly tasks = [{ name: 'ratchet:partitions', everyMs: HOUR_MS, work: () => this.#ensure() }];
  /** What the role may not do is said once, not every hour. */
  readonly #refused = new Throttle();
  #ahead: { readonly days: number; readonly atMs: number } | undefined;

  constructor(
    private readonly store: Partitions,
    private readonly clock: Clock,
    private readonly logger: LineLogger,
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
        `retention: ${partitionsDropped.length} partitions dropped, ${deadLettersDeleted} dead letters and ` +
          `${payloadsDeleted} payloads deleted`,
      );
    }
    if (droppedForSize.length > 0) {
      this.logger.warn(
        `retention: history was larger than retention.historyBytes (${historyBytes}): ${droppedForSize.join(', ')} went before the time`,
      );
    }
    const news = refused.filter((sql) => this.#refused.allows(sql));
    if (news.length > 0)
      this.logger.warn(`retention needs the owner of the schema; let it run:\n${news.join('\n')}`);
  }

  async #ensure(): Promise<void> {
    const days = await this.store.ensurePartitions(PARTITION_DAYS);
    this.#ahead = { days, atMs: this.clock.monotonicMs() };
    if (days >= FEWEST_DAYS) return;
    this.logger.warn(
      `history partitions exist for ${counted(days, 'more day')} only; let the owner of the schema run ratchet.ensure_partitions(${PARTITION_DAYS})`,
    );
  }
}

export function partitionRepair(store: Partitions, error: unknown): Repair | undefined {
  if (faultKindOf(error) !== 'missing_partition') return undefined;
  return { name: 'partitions', run: (extent) => store.ensurePartitions(extent ? 0 : PARTITION_DAYS) };
}
