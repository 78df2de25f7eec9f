import { counted } from '../../errors/counted.js';
import { showValue } from '../../errors/show-value.js';
import { loggerOf } from '../../logging/line-logger.js';

/** Beyond it their number says more. */
const MOST_IDS = 10;

/**
 * A line for each change that code makes to schedules: what an operator looks for when one is gone, or stands still. It must never
 * throw, since the change is made by then.
 */
export class ScheduleLog {
  readonly #logger = loggerOf('RatchetRecurring');

  changed(id: string, what: string): void {
    this.#logger.log(`the recurring schedule ${showValue(id, 200)} was ${what}`);
  }

  /** Beside the plan: as many as somebody asks for. */
  triggered(id: string, outcome: string): void {
    this.#logger.debug(`the recurring schedule ${showValue(id, 200)} was triggered: ${outcome}`);
  }

  deleted(ids: readonly string[], canceledJobs: number): void {
    if (ids.length === 0) return;
    const those = ids.length === 1 ? 'the recurring schedule' : `${ids.length} recurring schedules:`;
    this.#logger.log(
      `${those} ${listed(ids)} ${ids.length === 1 ? 'was' : 'were'} deleted, ` +
        `with ${counted(canceledJobs, 'job')} canceled`,
    );
  }

  /** Of `@Recurring`, which a call that ends schedules has left alone. */
  staying(call: string, ids: readonly string[]): void {
    if (ids.length === 0) return;
    this.#logger.warn(
      `${call}: ${counted(ids.length, 'schedule of @Recurring stays', 'schedules of @Recurring stay')}: ${listed(ids)}; ` +
        'pause(id) stops one, and the option { pauseAnnotated: true } all that have the tag',
    );
  }
}

function listed(ids: readonly string[]): string {
  const shown = ids.slice(0, MOST_IDS).map((id) => showValue(id, 200));
  return `${shown.join(', ')}${ids.length > MOST_IDS ? ', …' : ''}`;
}
