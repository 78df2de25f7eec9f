import { counted } from '../errors/counted.js';
import { showValue } from '../errors/show-value.js';
import { type LineLogger } from '../logging/line-logger.js';
import { Throttle } from '../logging/throttle.js';
import { type Clock } from '../timing/clock.js';

/** However many schedules it is. */
const LINE_EVERY_MS = 60_000;
/** Beyond it their number says more. */
const MOST_IDS = 5;

/** Says that occurrences do not run because every node that serves their lane has switched their priority off: a mistake of the settings. */
export class RefusedLines {
  readonly #counts = new Map<string, number>();
  readonly #lines: Throttle;

  constructor(
    clock: Clock,
    private readonly logger: Pick<LineLogger, 'error'>,
  ) {
    this.#lines = new Throttle({ clock, gapMs: LINE_EVERY_MS });
  }

  note(id: string, refused: readonly Date[] = []): void {
    if (refused.length > 0) this.#counts.set(id, (this.#counts.get(id) ?? 0) + refused.length);
  }

  /** What was noted, at most a line a minute; what is not told now is told with the next. */
  tell(): void {
    if (this.#counts.size === 0 || !this.#lines.allows()) return;
    const ids = [...this.#counts.keys()];
    const count = [...this.#counts.values()].reduce((sum, each) => sum + each, 0);
    const shown = ids.slice(0, MOST_IDS).map((id) => showValue(id));
    const more = ids.length > MOST_IDS ? `, and of ${ids.length - MOST_IDS} more` : '';
    this.#counts.clear();
    this.logger.error(
      `${counted(count, 'occurrence')} of recurring schedules did not become jobs (PRIORITY_DISABLED), of ${shown.join(', ')}${more}: every ` +
        'node that serves the lane has switched the priority off; give it a bucket (option "buckets" of the lane), or the schedule another priority',
    );
  }
}
