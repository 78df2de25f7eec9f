/** Declares the types of require-cron-parser.cjs, which cron-text.ts imports. */
import type * as CronParser from 'cron-parser';

export function requireCronParser(): typeof CronParser;
