/**
 * Checks which writes of this process survived a failover or crash of the database, and releases the jobs that may
 * depend on lost writes. `postgresJobStore` creates this class.
 *
 * The check starts in the background when a statement or heartbeat finds a new generation, which means that the server
 * may have lost commits (see generation.ts). Until the check is complete, statements that make or use a claim fail, and
 * are retried as in any outage. So no job can continue on top of lost data.
 *
 * The writes that handlers make through their own pools cannot be checked. So all jobs are released if a standby was
 * promoted, unless the old primary had a synchronous standby or handed over in a planned switchover.
 */
import { describeError, errorMessage } from '../../../errors/describe-error.js';
import { Throttle } from '../../../support/logging/throttle.js';
import type { FailoverWatcher } from '../../../store/queue/job-queue.js';
import type { NodeRef } from '../../../store/nodes/membership.js';
import { isOutage } from '../../../store/faults/store-fault.js';
import { realTime, within } from '../../../support/timing/clock.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, READ_ONLY_COLUMN } from '../sql/statements.js';
import { requireGeneration, UNCHECKED_GENERATION } from '../sql/generation.js';
import { findLostWrites, type LostWrites, releaseUnproven } from './lost-writes.js';

/**
 * Returns the database's current generation, a number that rises whenever the server may have lost commits. If that has
 * just happened, the statement starts the new generation. `$1` is the last generation that this process has checked.
 */
const enterGeneration: MakeStatement = (schema) => ({
  text: `select ${schema}.enter_generation($1::bigint)::text as generation`,
});

const selectServing: MakeStatement = (schema) => ({
  text: `select ${READ_ONLY_COLUMN} where ${requireGeneration(schema)}`,
});

/**
 * The SQLSTATE codes that indicate a planned switchover. A switchover shuts the old primary down cleanly (57P01) or
 * makes it read-only (25006), and then waits for the standby to catch up.
 */
const SIGNS_OF_HANDOVER = new Set(['57P01', '25006']);
/**
 * A connection failure is forgotten if the same server acknowledges a heartbeat at least this long after the failure.
 * Such a failure was not the start of a failover.
 */
const FORGET_BREAK_AFTER_MS = 3_000;
/**
 * The maximum time that `hasLostServer` waits while the connection for background work is busy. That wait delays the
 * recording of a job's failure.
 */
const MAX_PROBE_MS = 2_000;

export class FailoverCheck {
  watcher: FailoverWatcher | undefined;
  readonly #errorLogThrottle = new Throttle();
  /**
   * Every identity (id and epoch) that this process has registered. If a failover loses the latest registration, an
   * earlier identity becomes valid again.
   */
  readonly #nodes: NodeRef[] = [];
  #running: Promise<void> | undefined;
  /**
   * Describes the first connection failure of the current outage. Later errors are ignored, because a standby that is
   * not promoted yet returns errors that look like a planned switchover.
   */
  #firstBreak: { readonly isHandover: boolean; readonly atMs: number } | undefined;
  /**
   * The lost writes found so far. They are remembered until the failover check is complete, because releasing the
   * affected jobs removes the evidence from the database. Without this field, a retry of the check could miss the loss.
   */
  #lost: LostWrites | undefined;

  constructor(private readonly session: PostgresSession) {
    session.engine.onFault = ({ kind, sourceCode = '' }) => {
      if (sourceCode === UNCHECKED_GENERATION) this.#start();
      const isHandover = SIGNS_OF_HANDOVER.has(sourceCode);
      if (isHandover || kind === 'unknown') this.#firstBreak ??= { isHandover, atMs: realTime.monotonicMs() };
    };
    session.onBeat = (beat) => {
      if (beat.generation !== session.generation) return this.#start();
      session.recentWrites.beat(beat);
      if (realTime.monotonicMs() - (this.#firstBreak?.atMs ?? 0) > FORGET_BREAK_AFTER_MS)
        this.#firstBreak = undefined;
    };
  }

  /**
   * Returns true if the primary server is unreachable, is read-only, or has failed over. In a process that runs no
   * node, this returns false without opening a connection.
   */
  async hasLostServer(): Promise<boolean> {
    if (!this.watcher) return false;
    let isLost = false;
    const probe = this.session.service(selectServing).then(
      ([row]) => (isLost = row?.['readonly'] === 'on'),
      (error: unknown) => (isLost = isOutage(error)),
    );
    await within(realTime, MAX_PROBE_MS, probe);
    return isLost;
  }

  /**
   * Runs `register` after reading the database's generation, a number that rises with each failover or crash. A node
   * must know that number before it registers and claims jobs.
   */
  async register<Node extends NodeRef | undefined>(register: () => Promise<Node>): Promise<Node> {
    await this.#check(false);
    const node = await register();
    if (node) this.#nodes.push(node);
    return node;
  }

  #start(): void {
    if (this.#running) return;
    this.#check(true).catch((error: unknown) => {
      if (isOutage(error) || describeError(error).code === 'STORE_CLOSED' || !this.#errorLogThrottle.allows())
        return;
      this.session.logger.error(
        'The database has restarted or failed over, and this node could not check which of its writes survived. ' +
          'The node keeps trying, and runs no jobs until the check succeeds. Make sure that the database role has ' +
          `privileges on the tables generation and live_generation. The error was: ${errorMessage(error)}`,
      );
    });
  }

  #check(expectsChange: boolean): Promise<void> {
    return (this.#running ??= this.#enter(expectsChange).finally(() => (this.#running = undefined)));
  }

  async #enter(expectsChange: boolean): Promise<void> {
    const { session } = this;
    const [row] = await session.service(enterGeneration, [session.generation]);
    const generation = row?.['generation'] as string;
    if (generation === session.generation) {
      // Another connection has noticed a failover. The connection for background work (`service`) may still lead to the
      // old primary, so reconnect it.
      if (expectsChange && session.engine.service.load === 0) session.engine.service.disconnect();
      return;
    }
    if (this.#nodes.length === 0) return session.enterGeneration(generation);

    // First close the connections that claim jobs and record outcomes. Otherwise a late reply from the old primary
    // could acknowledge a write that the search for lost writes has not covered.
    session.engine.loops.disconnect();
    const inTransaction = this.watcher?.jobIdsInTransaction() ?? [];
    const { recentWrites } = session;
    if (!this.#lost?.isCertain) this.#lost = await findLostWrites(session, this.#nodes, recentWrites);
    const { isCertain: wentBackInTime, wasPromoted, uncertainIds } = this.#lost;
    const wasSafe =
      recentWrites.heartbeat?.hasSynchronousStandby === true || this.#firstBreak?.isHandover === true;
    const mayHaveLost = wasPromoted && !wasSafe;
    const jobIds = wentBackInTime || mayHaveLost ? 'all' : [...uncertainIds, ...inTransaction];
    const released = await releaseUnproven(session, this.#nodes, jobIds, wentBackInTime);

    this.#lost = undefined;
    this.#firstBreak = undefined;
    this.#errorLogThrottle.forget();
    recentWrites.forgetChecked();
    if (wentBackInTime) recentWrites.executions.clear();
    for (const { id } of released) recentWrites.executions.delete(id);
    session.enterGeneration(generation);
    this.#log(wentBackInTime, mayHaveLost, released.length);
    this.watcher?.failedOver({ wentBackInTime, released });
  }

  #log(wentBackInTime: boolean, mayHaveLost: boolean, releasedCount: number): void {
    if (wentBackInTime) {
      this.session.logger.error(
        'The database went back in time: it has lost commits that it had acknowledged. This can happen after ' +
          'a failover to a standby that was behind. This node has stopped its running jobs. They will run again ' +
          'from the data that survived, without using a retry. Jobs that ended during the lost period will run ' +
          'again too. Jobs and signals that were sent during that period are lost, so check whether your app ' +
          'has to send them again.',
      );
    } else if (mayHaveLost)
      this.session.logger.warn('DATABASE_MAY_HAVE_LOST_COMMITS', { count: releasedCount });
    else if (releasedCount > 0) this.session.logger.warn('DATABASE_RESTARTED', { count: releasedCount });
  }
}
