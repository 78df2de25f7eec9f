/** What can be wrong with the schema and the server. */
import { defined } from '../../../support/collections/defined.js';
import { escapeControls } from '../../../errors/wording.js';
import { redactSecrets } from '../../../support/logging/redact-secrets.js';
import { quoteLiteral } from '../sql.js';
import { clockSkew, type Finding } from '../../../store/findings/finding.js';
import { command } from '../../../store/findings/mends.js';
import { firstLine, quoted, span } from '../../../store/findings/words.js';

export interface SchemaFacts {
  readonly schema: string;
  /** 0: none. */
  readonly found: number;
  readonly needed: number;
}

export interface ServerFacts {
  /** Quoted. */
  readonly schema: string;
  /** How far the clock of this process is ahead of the store's, at least. */
  readonly skewMs: number;
  readonly readOnly: boolean;
  /** The limit that is nearest to being reached. */
  readonly connections: {
    readonly of: 'server' | 'database' | 'role';
    readonly used: number;
    readonly max: number;
  };
  /** The oldest that keep dead rows from being removed. */
  readonly pins: readonly Pin[];
  /** Of the live table, if there is one. */
  readonly vacuum?: {
    readonly enabled: boolean;
    readonly running: boolean;
    readonly liveRows: number;
    readonly deadRows: number;
    readonly lastAgoMs?: number;
  };
}

export type Pin = {
  /** Absent where the server does not know it, or does not show it to this role. */
  readonly ageMs?: number;
  /** How many have begun since. */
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

const FULL_PART = 0.9;
const LONG_TRANSACTION_MS = 60_000;
/** For what has no age that can be seen. */
const MANY_TRANSACTIONS = 50_000;
/** Far beyond the 1 000 rows and 2 % at which the live table asks for a vacuum. */
const MANY_DEAD = { rows: 50_000, part: 0.2 };
const VACUUM_OVERDUE_MS = 5 * 60_000;

export function* schemaFindings({ schema, found, needed }: SchemaFacts): Iterable<Finding> {
  if (found >= needed) return;
  const flag = schema === 'ratchet' ? [] : [`--schema=${schema}`];
  const state = found === 0 ? "has none of Ratchet's tables" : `is at migration ${found} of ${needed}`;
  yield {
    code: found === 0 ? 'schema_missing' : 'schema_behind',
    severity: 'critical',
    sentence: `Schema ${quoted(schema)} ${state}, so nodes and jobs were not checked.`,
    mend: `Run ${command('migrate', ...flag)}, or give the output of ${command('sql', `--from=${found}`, ...flag)} to the database's owner.`,
    data: { schema, found, needed },
  };
}

export function* serverFindings(facts: ServerFacts): Iterable<Finding> {
  const { readOnly, connections, pins, skewMs } = facts;
  if (readOnly) {
    yield {
      code: 'database_read_only',
      severity: 'warning',
      sentence: 'This connection is read-only: no job can be enqueued, run or changed through it.',
      mend: 'Connect to the primary, and check `default_transaction_read_only`.',
      data: {},
    };
  }
  if (connections.used >= connections.max * FULL_PART) {
    yield {
      code: 'connections_low',
      severity: 'warning',
      sentence: `${connections.used} of the ${connections.of}'s ${connections.max} connections are in use, so new nodes may not start.`,
      mend: `Shrink the pools of your apps, or raise ${connections.of === 'server' ? '`max_connections`' : 'its `connection limit`'}.`,
      data: connections,
    };
  }
  yield* clockSkew('This process', skewMs);
  yield* pins.filter(isOld).map(longTransaction);
  yield* vacuumFindings(facts);
}

function isOld({ ageMs, transactions }: Pin): boolean {
  return ageMs === undefined ? transactions >= MANY_TRANSACTIONS : ageMs >= LONG_TRANSACTION_MS;
}

function longTransaction(pin: Pin): Finding {
  const finding = { code: 'long_transaction', severity: 'warning', data: pin } as const;
  const pins = `has kept dead rows from being removed for ${pin.ageMs === undefined ? `${pin.transactions} transactions` : span(pin.ageMs)}`;
  if (pin.kind === 'session') {
    const query =
      pin.query === undefined
        ? 'a role with pg_read_all_stats can see its query'
        : `last query: ${firstLine(pin.query.replace(/\s+/g, ' '))}`;
    const sentence = `A transaction of session ${pin.pid} (${quoted(redactSecrets(pin.application))}) ${pins} (${query}).`;
    const data = defined({ ...pin, query: pin.query && redactSecrets(pin.query) });
    return { ...finding, sentence, mend: endSession(pin.pid), data };
  }
  const name = escapeControls(quoteLiteral(pin.name));
  const [what, end] =
    pin.kind === 'slot'
      ? ['Replication slot', `select pg_drop_replication_slot(${name})`]
      : ['Prepared transaction', `rollback prepared ${name}`];
  return {
    ...finding,
    sentence: `${what} ${quoted(pin.name)} ${pins}.`,
    mend: `If it is abandoned, run \`${end}\`.`,
  };
}

function* vacuumFindings({ vacuum, schema }: ServerFacts): Iterable<Finding> {
  if (!vacuum) return;
  const { enabled, running, ...data } = vacuum;
  const { deadRows, liveRows, lastAgoMs } = data;
  if (!enabled) {
    yield {
      code: 'autovacuum_off',
      severity: 'warning',
      sentence: 'Autovacuum is off for the job table, which grows with every job.',
      mend: `Set \`autovacuum = on\`, and run \`alter table ${schema}.job reset (autovacuum_enabled)\`.`,
      data,
    };
  }
  const overdue = !running && (lastAgoMs ?? Infinity) >= VACUUM_OVERDUE_MS;
  if (overdue && deadRows >= Math.max(MANY_DEAD.rows, liveRows * MANY_DEAD.part)) {
    const last =
      lastAgoMs === undefined ? 'has never been vacuumed' : `was last vacuumed ${span(lastAgoMs)} ago`;
    yield {
      code: 'autovacuum_lagging',
      severity: 'warning',
      sentence: `The job table has ${deadRows} dead rows beside ${liveRows} live ones, and ${last}.`,
      mend: `Run \`vacuum ${schema}.job\`. If it comes back, raise \`autovacuum_max_workers\` or lower \`autovacuum_naptime\`.`,
      data,
    };
  }
}

export const endSession = (pid: number): string =>
  `Commit or roll back that transaction, or end it with \`select pg_terminate_backend(${pid})\`.`;

/** @param schema - quoted. */
export function partitionsMissing(schema: string): Finding {
  return {
    code: 'partitions_missing',
    severity: 'warning',
    sentence: 'The history lacks a partition for today or one of the next 3 days.',
    mend: `Run \`select ${schema}.ensure_partitions(14)\`, and read in the nodes' logs why they did not.`,
    data: {},
  };
}
