/**
 * Names the current version of each SQL fragment that both a migration and the store's statements contain. The two must
 * agree. For example, PostgreSQL only uses a partial index if a statement repeats the index's condition.
 *
 * Only this file and index.ts import from numbered migrations. When a new migration changes what a fragment describes,
 * define the new fragment here instead of the export, because the released file must not change.
 */
export { holdsLine, positionOf, standsInLine } from './0010-limits.js';
export { batchOf, withTail } from './0011-steps.js';
export { breakerPermitOf, hasActiveTrial, isOfLimit } from './0014-breakers.js';
export { keptPermits } from './0014-candidates.js';
export { isForDebounce, isForFeature } from './0014-permit-rules.js';
export { discardedKey } from './0018-discard.js';
export { featureLockKey, RESERVED_PREFIX } from './0018-features.js';
