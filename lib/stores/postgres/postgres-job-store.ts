/**
 * Opens the session, and builds the parts `jobs`, `queue` and `nodes` and the SQL-only methods on it, for
 * postgres-store.ts. They are one object, because they share the session's failover check and retention, and open and
 * close together. A new method of a part needs no change in this file.
 */
import type { HeartbeatThread } from '../../store/nodes/heartbeat-thread.js';
import { StartUp, type StartUpOptions } from '../../store/start-up.js';
import { enlist, reachedBy, transactionEnds, writerOf } from './callers-transaction.js';
import { beatProgram } from './cluster/heartbeat.js';
import { type PostgresNodes, postgresNodes } from './cluster/postgres-nodes.js';
import { type PostgresQueue, postgresQueue } from './exchange/postgres-queue.js';
import { fateOf, isClaimHeld, settleWithin } from './exchange/settle-within.js';
import { FailoverCheck } from './failover/failover-check.js';
import { ensurePartitions } from './sql/partitions.js';
import { Retention } from './history/retention.js';
import { insertFirst } from './insert/insert-one.js';
import { type MigrationMode, Migrator } from './migrations/migrator.js';
import { type PostgresJobRecords, postgresJobRecords } from './postgres-job-records.js';
import { PostgresSession, type PostgresSessionOptions } from './session.js';
import type { TransactionStatements } from './transactions/transaction-statements.js';

export interface PostgresJobStoreOptions extends PostgresSessionOptions {
  readonly migrations: MigrationMode;
  readonly startup: StartUpOptions;
}

export interface PostgresJobStore
  extends PostgresJobRecords, PostgresQueue, PostgresNodes, TransactionStatements {
  /** The session that all other parts of the PostgreSQL store share, such as the lock, bucket and schedule stores. */
  readonly session: PostgresSession;
  open(): Promise<void>;
  close(): Promise<void>;
  /**
   * Creates the missing daily partitions for the next `days` days. Returns the number of days ahead for which
   * partitions exist.
   */
  ensurePartitions(days: number): Promise<number>;
  /**
   * Returns the data that a worker thread needs to send heartbeats on its own connection. Returns `undefined` if the
   * connection settings cannot be passed to another thread.
   */
  beatProgram(): Promise<HeartbeatThread | undefined>;
}

/**
 * Creates the job store for PostgreSQL 15 and later. Claims and outcomes use dedicated connections. Background work
 * that may have to wait has its own connection, the service connection. Calls from the app use the app's DataSource or
 * pool.
 */
export function postgresJobStore(options: PostgresJobStoreOptions): PostgresJobStore {
  const session = new PostgresSession(options);
  const failovers = new FailoverCheck(session);
  const retention = new Retention(session);
  const migrator = new Migrator(session, options.migrations);
  const startUp = new StartUp(migrator, options.startup, session.logger);
  return {
    ...postgresJobRecords(session, retention),
    ...postgresQueue(session, failovers),
    ...postgresNodes(session, failovers),
    session,

    open: () => startUp.run(),
    async close() {
      startUp.stop();
      retention.stop();
      await session.close();
    },
    beatProgram: () => beatProgram(session),
    async ensurePartitions(days) {
      const [row] = await session.service(ensurePartitions, [days, session.offsetMs]);
      return row?.['ahead'] as number;
    },

    isPooled: () => session.isPooled,
    enlist: (transaction) => enlist(session, transaction),
    insertFirst: (request) => insertFirst(session, request),
    transactionEnds: (ids) => transactionEnds(session, ids),
    writerOf: (transaction, jobId) => writerOf(session, transaction, jobId),
    reachedBy: (transaction) => reachedBy(session, transaction),
    isClaimHeld: (claim, connection) => isClaimHeld(session, claim, connection),
    settleWithin: (transaction, settlement) =>
      session.withPartitions(() => settleWithin(session, transaction, settlement), transaction),
    noteCommitted: (settlement) =>
      session.recentWrites.settled([settlement], { recorded: [settlement.id], skipped: [] }),
    fateOf: (claim) => fateOf(session, claim),
    hasLostServer: () => failovers.hasLostServer(),
  };
}
