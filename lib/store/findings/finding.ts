/**
 * Declares the findings that `diagnose` returns. `diagnosis/` checks nodes and jobs, and each store checks its own
 * schema and server. The check for clock skew is in this file, because both `diagnosis/` and the stores use it.
 */
import type { FindingFilter } from './filter-words.js';
import { roundedDuration } from './words.js';

/**
 * The codes of all findings. Each code has a runbook in docs/operations.md. Findings of equal severity are listed in
 * this order, which puts causes before their effects.
 */
export const FINDING_CODES = [
  'database_unreachable',
  'database_read_only',
  'replication_stalled',
  'spool_active',
  'spool_refused',
  'spool_waiting',
  'schema_missing',
  'schema_behind',
  'schema_ahead',
  'index_missing',
  'no_node',
  'node_silent',
  'node_stalled',
  'node_failing',
  'transactions_failing',
  'key_unavailable',
  'hung_jobs',
  'job_stuck',
  'lane_blocked',
  'no_handler',
  'version_too_new',
  'steps_changed',
  'encryption_waiting',
  'encryption_partial',
  'plain_jobs',
  'lane_unserved',
  'priority_disabled',
  'node_drained',
  'lane_paused',
  'limit_paused',
  'breaker_open',
  'line_blocked',
  'lane_fallback',
  'bucket_stuck',
  'database_lost_commits',
  'node_crashed',
  'shutdown_unsafe',
  'pool_too_small',
  'connections_low',
  'pooler',
  'coordinator_down',
  'clock_skew',
  'long_transaction',
  'autovacuum_off',
  'autovacuum_lagging',
  'partitions_missing',
  'archive_failing',
  'archive_stalled',
  'schedule_broken',
  'schedule_disputed',
  'backlog_old',
  'backlog_held',
  'undo_owed',
  'jobs_failed',
  'retention_kept',
  'check_failed',
] as const;

export type FindingCode = (typeof FINDING_CODES)[number];

/**
 * A problem or a notable condition that `diagnose` has found.
 *
 * A diagnosis reads about the next 5 000 jobs in up to 500 lanes, and up to 50 000 schedules, so a count can be
 * too low. It returns up to 10 findings for each code and severity. What it says about a node is only as recent as that
 * node's last heartbeat. While a MongoDB shard is down, a diagnosis lists no long transactions for any instance.
 */
export interface Finding {
  readonly code: FindingCode;
  /**
   * - `critical`: jobs do not run, or their steps were not undone.
   * - `warning`: jobs run late or are at risk.
   * - `info`: the condition may be intended.
   */
  readonly severity: 'critical' | 'warning' | 'info';
  /** A human-readable description of what was found. */
  readonly sentence: string;
  /** Human-readable advice on how to fix the problem. */
  readonly fix: string;
  /** Where the manual explains this problem, such as `node_modules/nestjs-ratchet/docs/operations.md#no_node`. */
  readonly runbook: string;
  /** The values that appear in `sentence`, for use in code. */
  readonly data: Readonly<Record<string, unknown>>;
  /**
   * Selects the jobs that have the problem, for `find` or an action. Absent if the problem is about something else, such
   * as a node or a limit. A list of ids has at most 100 entries.
   */
  readonly filter?: FindingFilter | undefined;
}

/** More ids would not fit into the address of the dashboard's job list. */
const MAX_FILTER_IDS = 100;

export const idsFilter = (jobs: readonly { readonly id: string }[]): FindingFilter => ({
  id: jobs.slice(0, MAX_FILTER_IDS).map(({ id }) => id),
});

/** A finding as a check reports it. `diagnose` adds `runbook`. */
export type FindingDraft = Omit<Finding, 'runbook'>;

/** Returns the address of a runbook. `monitoring/alerts.yml` uses the same addresses. */
export function runbookOf(code: FindingCode): string {
  return `node_modules/nestjs-ratchet/docs/operations.md#${code}`;
}

/** Adds the runbook to a log line about a problem that `diagnose` also reports. */
export function withRunbook(code: FindingCode, message: string): string {
  return `${message} (runbook: ${runbookOf(code)})`;
}

/** Smaller clock differences are not reported, because the network delay of a heartbeat could explain them. */
const MAX_SKEW_MS = 5_000;

/**
 * Returns by how much this process's clock is at least ahead of the server's clock. The server read its clock at some point
 * between the request and the reply. The nearest time in that range counts, so that a slow network is not reported as skew.
 */
export function skewMsOf(requestedAt: Date, serverTime: Date, repliedAt: Date): number {
  const serverMs = serverTime.getTime();
  return Math.min(Math.max(serverMs, requestedAt.getTime()), repliedAt.getTime()) - serverMs;
}

export function* clockSkew(subject: string, skewMs: number): Iterable<FindingDraft> {
  if (Math.abs(skewMs) <= MAX_SKEW_MS) return;
  yield {
    code: 'clock_skew',
    severity: 'warning',
    sentence: `${subject} has a clock that is ${roundedDuration(Math.abs(skewMs))} ${skewMs > 0 ? 'ahead of' : 'behind'} the database's clock. This shifts every \`runAt\` that is computed from the local time.`,
    fix: 'Synchronize the clocks of both hosts with NTP.',
    data: { skewMs },
  };
}
