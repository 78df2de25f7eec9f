/** Describes a claimed job that must not run, for `ClaimGate` and the checks that it calls. */
import type { Settlement } from '../../store/queue/exchange.js';

/** The outcome to record for a job that must not run. If the job fails, `error` is the value that was thrown. */
export interface Refusal {
  readonly settlement: Settlement;
  readonly error?: unknown;
}
