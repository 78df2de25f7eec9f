/**
 * Recognizes that a job's call to Ratchet, such as `ctx.enqueue`, has failed because of the database or a missing data key.
 * `SettlementMaker` and `Attempts` call this file. An error that the job's data or locks can cause must not match, nor an
 * error that the app has wrapped.
 */
import { describeError } from '../../errors/describe-error.js';
import { isKeyUnavailable } from '../../errors/encryption-error.js';
import type { Trouble } from '../../jobs/rules/verdict.js';
import { faultKindOf, faultReasonOf, isServerFault } from '../../store/faults/store-fault.js';
import { at } from '../../support/input/shapes.js';

export function troubleIn(error: unknown): Trouble | undefined {
  if (isKeyUnavailable(error)) return { kind: 'missingKey' };
  const { code } = describeError(error);
  if (code !== 'STORE_FAULT' && code !== 'ENQUEUE_IN_DOUBT') return undefined;
  const fault = code === 'STORE_FAULT' ? error : at(error, 'cause');
  const isLost = faultKindOf(fault) === 'unknown' && faultReasonOf(fault) !== 'timed_out';
  return isLost || isServerFault(fault) ? { kind: 'lostConnection' } : undefined;
}
