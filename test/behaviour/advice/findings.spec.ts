import { FINDING_CASES } from './finding-cases.js';
import { followFindings } from './follow-advice.js';

followFindings(FINDING_CASES);
