/** Reports the jobs whose idempotency key was taken under another job name. The intakes and `Restorer` call this file. */
import { IdempotencyKeyHeldError } from '../../errors/idempotency-error.js';
import type { Inserted, NewJob } from '../../store/jobs/new-job.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import { Throttle } from '../../support/logging/throttle.js';

export class KeyConflicts {
  readonly #warnings = new Throttle();

  /** Throws if the store has rejected such a job, and warns if the store has returned the other job. */
  report(jobs: readonly NewJob[], inserted: readonly Inserted[]): void {
    for (const [index, { name, idempotencyKey }] of jobs.entries()) {
      const result = inserted[index];
      if (!idempotencyKey || !result || !('otherName' in result) || !result.otherName) continue;
      const { key } = idempotencyKey;
      if (result.outcome === 'held')
        throw new IdempotencyKeyHeldError(name, key, result.holder ?? '', result.otherName);
      if (!this.#warnings.allows(`${name}\0${result.otherName}`)) continue;
      loggerOf('RatchetIntake').warn(
        `${redactedMessage(new IdempotencyKeyHeldError(name, key, result.id, result.otherName))} To make such a call throw, set ` +
          "defaults: '0.3' or strictIdempotencyKeys: true. This warning is logged once for these two names.",
      );
    }
  }
}
