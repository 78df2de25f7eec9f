import { followReasons } from './follow-advice.js';
import { REASON_CASES } from './reason-cases.js';

// limits.spec.ts runs the many cases of the reason `limit`, so that two Jest workers can share the work.
followReasons({ ...REASON_CASES, limit: [] });
