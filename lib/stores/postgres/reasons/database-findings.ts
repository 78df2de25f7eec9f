/**
 * Finds problems of the PostgreSQL schema and server for `diagnose`, such as missing migrations or a lagging vacuum.
 * `PostgresReasonStore` queries the database and passes the results to this file, which does no I/O.
 */
import { defined } from '../../../support/collections/defined.js';
import { escapeControls } from '../../../errors/wording.js';
import { redactSecrets } from '../../../support/logging/redact-secrets.js';
import { quoteLiteral } from '../sql/statements.js';
import { clockSkew, type FindingDraft } from '../../../store/findings/finding.js';
import { quote } from '../../../store/findings/quotes.js';
import { command } from '../../../store/findings/fixes.js';
import { firstLine, quoted, roundedDuration } from '../../../store/findings/words.js';

export interface SchemaFacts {
  readonly schema: string;
  /** The number of the schema's last migration, or 0 if the schema has none. */
  readonly found: number;
  readonly needed: number;
}

export interface ServerFacts {
  /** The schema name, quoted for SQL. */
  readonly schema: string;
  /**
   * This process's clock is ahead of the database's clock by at least this many milliseconds. Negative if the process
   * is behind.
   */
  readonly skewMs: number;
  readonly readOnly: boolean;
  /** The connection limit (of the server, database or role) that is closest to being reached. */
  readonly connections: {
    readonly of: 'server' | 'database' | 'role';
    readonly used: number;
    readonly max: number;
  };
  /** The oldest transactions and replication slots that prevent vacuum from removing dead rows. */
  readonly pins: readonly VacuumBlocker[];
  /** The vacuum statistics of the table `job`. Absent if that table does not exist. */
  readonly vacuum?: {
    readonly enabled: boolean;
    readonly running: boolean;
    readonly liveRows: number;
    readonly deadRows: number;
    readonly lastAgoMs?: number;
  };
}

/** A session, prepared transaction or replication slot that prevents vacuum from removing dead rows. */
export type VacuumBlocker = {
  /** The age in milliseconds. Absent if the server does not know the age, or hides it from this role. */
  readonly ageMs?: number;
  /** The age in transactions, that is, the number of transactions that have started since. */
  readonly transactions: number;
} & (
  | {
      readonly kind: 'session';
      readonly pid: number;
      readonly application: string;
      readonly state?: string;
      readonly query?: string;
    }
  | { readonly kind: 'prepared' | 'slot'; readonly name: string }
);

const CONNECTIONS_LOW_RATIO = 0.9;
const LONG_TRANSACTION_MS = 60_000;
/**
 * A transaction or replication slot counts as old once this many newer transactions have started. This is used only if
 * its age in milliseconds is unknown.
 */
const MANY_TRANSACTIONS = 50_000;
/**
 * The number and share of dead rows that indicate a lagging vacuum. Autovacuum should start much earlier on the table
 * `job`, at 1,000 rows plus 2 %.
 */
const MANY_DEAD_ROWS = { rows: 50_000, part: 0.2 };
const VACUUM_OVERDUE_MS = 5 * 60_000;

export function* schemaFindings({ schema, found, needed }: SchemaFacts): Iterable<FindingDraft> {
  if (found >= needed) return;
  const flag = schema === 'ratchet' ? [] : [`--schema=${schema}`];
  const state =
    found === 0 ? "has none of Ratchet's tables" : `is at migration ${found}, but needs migration ${needed}`;
  yield {
    code: found === 0 ? 'schema_missing' : 'schema_behind',
    severity: 'critical',
    sentence: `Schema ${quoted(schema)} ${state}. Nodes and jobs were not checked.`,
    fix:
      `Run ${command('migrate', ...flag)}, or ask the owner of the database to run the SQL that ` +
      `${command('sql', `--from=${found}`, ...flag)} prints.`,
    data: { schema, found, needed },
  };
}

export function* serverFindings(facts: ServerFacts): Iterable<FindingDraft> {
  const { readOnly, connections, pins, skewMs } = facts;
  if (readOnly) {
    yield {
      code: 'database_read_only',
      severity: 'warning',
      sentence: 'This database connection is read-only, so it cannot be used to enqueue, run or change jobs.',
      fix: 'Connect to the primary server, and check that `default_transaction_read_only` is off.',
      data: {},
    };
  }
  if (connections.used >= connections.max * CONNECTIONS_LOW_RATIO) {
    yield {
      code: 'connections_low',
      severity: 'warning',
      sentence:
        `${connections.used} of the ${connections.of}'s ${connections.max} connections are in use, ` +
        'so new nodes may fail to start.',
      fix:
        'Make the connection pools of your apps smaller, or raise ' +
        `${connections.of === 'server' ? '`max_connections`' : `the ${connections.of}'s \`connection limit\``}.`,
      data: connections,
    };
  }
  yield* clockSkew('This process', skewMs);
  yield* pins.filter(isOld).map(longTransaction);
  yield* vacuumFindings(facts);
}

function isOld({ ageMs, transactions }: VacuumBlocker): boolean {
  return ageMs === undefined ? transactions >= MANY_TRANSACTIONS : ageMs >= LONG_TRANSACTION_MS;
}

function longTransaction(pin: VacuumBlocker): FindingDraft {
  const finding = { code: 'long_transaction', severity: 'warning', data: pin } as const;
  const age =
    pin.ageMs === undefined ? `the last ${pin.transactions} transactions` : roundedDuration(pin.ageMs);
  const effect = `has prevented vacuum from removing dead rows for ${age}`;
  if (pin.kind === 'session') {
    const query = pin.query?.replace(/\s+/g, ' ');
    const lastQuery =
      query === undefined
        ? 'Connect as a role with pg_read_all_stats to see its query.'
        : `The session's last query was: ${quote(query, firstLine(query), 'query')}.`;
    const sentence =
      `A transaction of session ${pin.pid} (${quoted(redactSecrets(pin.application))}) ` +
      `${effect}. ${lastQuery}`;
    const data = defined({ ...pin, query: pin.query && redactSecrets(pin.query) });
    return { ...finding, sentence, fix: endSessionAdvice(pin.pid), data };
  }
  const name = escapeControls(quoteLiteral(pin.name));
  const [what, end] =
    pin.kind === 'slot'
      ? ['Replication slot', `select pg_drop_replication_slot(${name})`]
      : ['Prepared transaction', `rollback prepared ${name}`];
  return {
    ...finding,
    sentence: `${what} ${quoted(pin.name)} ${effect}.`,
    fix: `If this ${what.toLowerCase()} is no longer needed, run \`${end}\`.`,
  };
}

function* vacuumFindings({ vacuum, schema }: ServerFacts): Iterable<FindingDraft> {
  if (!vacuum) return;
  const { enabled, running, ...data } = vacuum;
  const { deadRows, liveRows, lastAgoMs } = data;
  if (!enabled) {
    yield {
      code: 'autovacuum_off',
      severity: 'warning',
      sentence: 'Autovacuum is off for the job table, so the table grows with every job and never shrinks.',
      fix: `Set \`autovacuum = on\`, and run \`alter table ${schema}.job reset (autovacuum_enabled)\`.`,
      data,
    };
  }
  const overdue = !running && (lastAgoMs ?? Infinity) >= VACUUM_OVERDUE_MS;
  if (overdue && deadRows >= Math.max(MANY_DEAD_ROWS.rows, liveRows * MANY_DEAD_ROWS.part)) {
    const last =
      lastAgoMs === undefined
        ? 'has never been vacuumed'
        : `was last vacuumed ${roundedDuration(lastAgoMs)} ago`;
    yield {
      code: 'autovacuum_lagging',
      severity: 'warning',
      sentence: `The job table has ${deadRows} dead rows (live rows: ${liveRows}), and ${last}.`,
      fix:
        `Run \`vacuum ${schema}.job\`. If the problem returns, raise \`autovacuum_max_workers\` or lower ` +
        '`autovacuum_naptime`.',
      data,
    };
  }
}

export const endSessionAdvice = (pid: number): string =>
  `Commit or roll back that transaction, or end it with \`select pg_terminate_backend(${pid})\`.`;

/** @param schema - The schema name, quoted for SQL. */
export function partitionsMissing(schema: string): FindingDraft {
  return {
    code: 'partitions_missing',
    severity: 'warning',
    sentence: 'The job history table is missing a partition for today or for one of the next 3 days.',
    fix:
      `Run \`select ${schema}.ensure_partitions(14)\`. ` +
      'Then check the logs of the nodes to see why they did not create the partition.',
    data: {},
  };
}
