/** Reports the jobs whose key was taken under another job name or by another tenant. The intakes and `Restorer` call this file. */
import { IdempotencyKeyHeldError } from '../../errors/idempotency-error.js';
import type { Inserted, NewJob } from '../../store/jobs/new-job.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import { Throttle } from '../../support/logging/throttle.js';
import { bareKey } from '../../jobs/job-rules.js';
import { keyConflictError, TenantRequiredError } from '../../errors/tenant-error.js';

export class KeyConflicts {
  readonly #warnings = new Throttle();

  /** Throws if the store has rejected such a job, and warns if the store has returned the other job. */
  report(jobs: readonly NewJob[], inserted: readonly Inserted[]): void {
    for (const [index, { name, idempotencyKey, businessKey }] of jobs.entries()) {
      const result = inserted[index];
      const fault = result?.outcome === 'held' && result.tenantFault;
      const key = bareKey(fault === 'businessKey' ? businessKey : idempotencyKey?.key) ?? '';
      if (fault === 'missing') throw new TenantRequiredError(`The job "${name}"`);
      if (fault) throw keyConflictError(`Job "${name}"`, fault, key);
      if (!idempotencyKey || !result || !('otherName' in result) || !result.otherName) continue;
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
