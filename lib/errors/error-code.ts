/** Collects the codes of all errors in one public type. A test compares the type with docs/errors.md. */
import type * as boot from './boot-errors.js';
import type * as control from './control-errors.js';
import type * as enqueue from './enqueue-errors.js';
import type * as execution from './execution-errors.js';
import type * as handler from './handler-errors.js';
import type * as limit from './limit-errors.js';
import type * as lock from './lock-errors.js';
import type * as recurring from './recurring-errors.js';
import type * as result from './result-errors.js';
import type * as step from './step-errors.js';
import type * as store from './store-errors.js';
import type * as subpath from './subpath-errors.js';

/**
 * The `code` of every error that Ratchet throws. Later releases add codes, so a `switch` over it needs a `default`.
 *
 * @example
 * const TAKEN: RatchetErrorCode = 'BUSINESS_KEY_HELD';
 */
export type RatchetErrorCode =
  | CodesIn<
      typeof boot &
        typeof control &
        typeof enqueue &
        typeof execution &
        typeof handler &
        typeof limit &
        typeof lock &
        typeof recurring &
        typeof result &
        typeof step &
        typeof store &
        typeof subpath
    >
  // The classes with the following codes are declared outside the files imported above.
  | 'CONTEXT_RUN_FAILED'
  | 'DECRYPTION_FAILED'
  | 'ENCRYPTION_KEY_UNAVAILABLE'
  | 'ENQUEUE_NOT_SPOOLED'
  | 'EXECUTION_ENDED'
  | 'IDEMPOTENCY_KEY_HELD'
  | 'INSTANCE_CONFLICT'
  | 'INVALID_CHUNK_KEY'
  | 'INVALID_TENANT'
  | 'JOB_EXPIRED'
  | 'KEY_ROTATION_FAILED'
  | 'LAZY_VALUE'
  | 'NEEDS_CHUNK_ITEM'
  | 'SPOOL_ENTRY_INVALID'
  | 'SPOOL_ENTRY_REFUSED'
  | 'SPOOL_ENTRY_TOO_NEW'
  | 'SPOOL_UNAVAILABLE'
  | 'STEPS_TOO_LARGE'
  | 'STORE_FAULT'
  | 'STORE_UNSUPPORTED'
  | 'TENANT_CONFLICT'
  | 'TENANT_REQUIRED'
  | 'UNKNOWN_INSTANCE'
  | 'UNSUPPORTED_LIBRARY'
  | 'WAIT_IN_TRANSACTION'
  | 'WRONG_INSTANCE'
  | `TESTING_${'ENDLESS_DRAIN' | 'INVALID_TRAVEL' | 'NEEDS_DATABASE' | 'NO_TESTER' | 'NOT_SUPPLIED' | 'NOTHING_DUE'}`;

type CodesIn<Exports> = {
  [Name in keyof Exports]: Exports[Name] extends { readonly prototype: infer Instance }
    ? CodeOf<Instance>
    : never;
}[keyof Exports];

/**
 * Extracts the literal `code` of an error class. Plain functions are skipped: their prototype is `any`, which has no
 * literal code.
 */
type CodeOf<Instance> = Instance extends { readonly code: infer Code }
  ? string extends Code
    ? never
    : Code
  : never;
