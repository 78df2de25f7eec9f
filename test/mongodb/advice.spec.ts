import { followFindings } from '../behaviour/advice/follow-advice.js';
import { MONGODB_CASES } from './schema-advice.js';

followFindings(MONGODB_CASES);
