/** Warns when steady calls keep a debounced job from ever running. `Intake` calls this file after a commit. */
import { roundedDuration } from '../../store/findings/words.js';
import type { Inserted, NewJob } from '../../store/jobs/new-job.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { Throttle } from '../../support/logging/throttle.js';

const MIN_WAIT_MS = 3_600_000;
const MIN_PERIODS = 20;

export class EndlessDebounce {
  readonly #logger = loggerOf('RatchetDebounce');
  readonly #warnings = new Throttle();

  check(jobs: readonly NewJob[], inserted: readonly Inserted[]): void {
    jobs.forEach(({ id, name, debounce }, index) => {
      const result = inserted[index];
      if (!debounce || debounce.maxWaitMs !== undefined || !result || !('mergedDueInMs' in result)) return;
      const waitedMs = timeOfId(id) - timeOfId(result.id);
      const isLong = waitedMs >= Math.max(MIN_WAIT_MS, MIN_PERIODS * debounce.periodMs);
      if (!isLong || !this.#warnings.allows(name)) return;
      this.#logger.warn(
        `Job "${name}" (${result.id}) has waited for ${roundedDuration(waitedMs)}, and another call has postponed it. ` +
          'The job never runs while such calls continue. Set debounce.maxWait. This warning is logged once for each job name.',
      );
    });
  }
}

/** A UUID of version 7 starts with its time in milliseconds, so the age of a job needs no query. */
function timeOfId(id: string): number {
  return Number.parseInt(id.slice(0, 8) + id.slice(9, 13), 16);
}
