/** Reports the jobs whose key was taken under another job name or by another tenant. The intakes and `Restorer` call this file. */
import { ratchetError } from '../../../errors/catalogue.js';
import type { Inserted, NewJob } from '../../../store/jobs/new-job.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import { bareKey } from '../../../jobs/rules/job-rules.js';
import { keyConflictError } from '../../../errors/tenant-error.js';

/** Throws if the store has rejected such a job, and warns if the store has returned the other job. */
export function reportKeyConflicts(
  jobs: readonly NewJob[],
  inserted: readonly Inserted[],
  logger: EngineLogger,
): void {
  for (const [index, { name, idempotencyKey, businessKey }] of jobs.entries()) {
    const result = inserted[index];
    const fault = result?.outcome === 'held' && result.tenantFault;
    const key = bareKey(fault === 'businessKey' ? businessKey : idempotencyKey?.key) ?? '';
    if (fault === 'missing') throw ratchetError('TENANT_REQUIRED', `The job "${name}"`);
    if (fault) throw keyConflictError(`Job "${name}"`, fault, key);
    if (!idempotencyKey || !result || !('otherName' in result) || !result.otherName) continue;
    if (result.outcome === 'held')
      throw ratchetError('IDEMPOTENCY_KEY_HELD', name, key, result.holder ?? '', result.otherName);
    const error = ratchetError('IDEMPOTENCY_KEY_HELD', name, key, result.id, result.otherName);
    logger
      .named('RatchetIntake')
      .warn('IDEMPOTENCY_KEY_SHARED', { error, pairOfNames: `${name}\0${result.otherName}` });
  }
}
