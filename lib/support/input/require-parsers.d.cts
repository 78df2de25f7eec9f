/** Declares the types of require-parsers.cjs. */
import type * as CronParser from 'cron-parser';
import type * as PostgresUrlParser from 'pg-connection-string';

export function requireCronParser(): typeof CronParser;
export function requirePostgresUrlParser(): typeof PostgresUrlParser;
