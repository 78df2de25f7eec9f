/** The findings that `diagnose` returns. The engine judges nodes and jobs, and each store judges its own schema and server. */
import { span } from './words.js';

/** Each has a runbook in docs/operations.md. Among findings of one severity, this is their order: causes before their effects. */
export const FINDING_CODES = [
  'database_unreachable',
  'database_read_only',
  'schema_missing',
  'schema_behind',
  'schema_ahead',
  'no_node',
  'node_silent',
  'node_stalled',
  'node_failing',
  'transactions_failing',
  'hung_jobs',
  'lane_blocked',
  'no_handler',
  'version_too_new',
  'lane_unserved',
  'priority_disabled',
  'node_drained',
  'lane_paused',
  'limit_paused',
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
  'schedule_broken',
  'backlog_old',
  'jobs_failed',
  'check_failed',
] as const;

export type FindingCode = (typeof FINDING_CODES)[number];

/** Something that is wrong, or worth knowing. */
export interface Finding {
  readonly code: FindingCode;
  /** `critical`: jobs do not run. `warning`: they run late, or are at risk. `info`: it may be intended. */
  readonly severity: 'critical' | 'warning' | 'info';
  readonly sentence: string;
  readonly mend: string;
  /** The values that the sentence is made of. */
  readonly data: Readonly<Record<string, unknown>>;
}

/** The longest that a heartbeat may travel: less could be the network. */
const SKEW_MS = 5_000;

export function* clockSkew(who: string, skewMs: number): Iterable<Finding> {
  if (Math.abs(skewMs) <= SKEW_MS) return;
  yield {
    code: 'clock_skew',
    severity: 'warning',
    sentence: `${who} has a clock that is ${span(Math.abs(skewMs))} ${skewMs > 0 ? 'ahead of' : 'behind'} the database's, which shifts every \`runAt\` that it computes.`,
    mend: 'Synchronize both hosts with NTP.',
    data: { skewMs },
  };
}
