/** Assembles migration 18 from its parts. Each part is one topic, and explains its own tables and functions. */
import { ADMISSION_PARTS } from './0014-permits.js';
import { NEXT_ADMISSION } from './0016-next-admission.js';
import { DEBOUNCE } from './0018-debounce.js';
import { DISCARD } from './0018-discard.js';
import { EXECUTIONS } from './0018-executions.js';
import { FEATURES } from './0018-features.js';
import { KEY_LIMITS } from './0018-key-limits.js';
import { SCHEDULE_DATES } from './0018-schedule-dates.js';
import { SQL_EXPIRY } from './0018-sql-expiry.js';
import type { Migration } from './migration.js';

export const jobOptions: Migration = {
  version: 18,
  name: 'job options',
  oldestNode: 3,
  sql: [
    ADMISSION_PARTS,
    NEXT_ADMISSION,
    FEATURES,
    KEY_LIMITS,
    SCHEDULE_DATES,
    EXECUTIONS,
    DEBOUNCE,
    DISCARD,
    SQL_EXPIRY,
  ].join(''),
};
