import { followReasons } from './follow-advice.js';
import { REASON_CASES } from './reason-cases.js';

followReasons({ limit: REASON_CASES.limit });
