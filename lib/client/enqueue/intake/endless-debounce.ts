/** Warns when steady calls keep a debounced job from ever running. `Intake` calls this file after a commit. */
import { roundedDuration } from '../../../store/findings/words.js';
import type { Inserted, NewJob } from '../../../store/jobs/new-job.js';
import { idTime } from '../../../support/input/values.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';

const MIN_WAIT_MS = 3_600_000;
const MIN_PERIODS = 20;

export function warnOfEndlessDebounce(
  jobs: readonly NewJob[],
  inserted: readonly Inserted[],
  logger: EngineLogger,
): void {
  jobs.forEach(({ id, name, debounce }, index) => {
    const result = inserted[index];
    if (!debounce || debounce.maxWaitMs !== undefined || !result || !('mergedDueInMs' in result)) return;
    // The age of a job is in its id, and needs no query.
    const waitedMs = (idTime(id) ?? 0) - (idTime(result.id) ?? Infinity);
    if (waitedMs < Math.max(MIN_WAIT_MS, MIN_PERIODS * debounce.periodMs)) return;
    logger
      .named('RatchetDebounce')
      .warn('DEBOUNCE_ENDLESS', { jobName: name, id: result.id, waited: roundedDuration(waitedMs) });
  });
}
