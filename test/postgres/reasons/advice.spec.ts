import { followFindings } from '../../behaviour/advice/follow-advice.js';
import { POSTGRES_CASES } from './schema-advice.js';

followFindings(POSTGRES_CASES);
