/**
 * Brings a process into a new generation of the database (generation.ts). The check starts when a statement or a heartbeat meets a generation
 * that the process has not checked. It looks for the recent writes of the process, and releases the claims that may have built on lost ones.
 * Only then do statements name the new generation, so no execution can write on top of a gap.
 *
 * The process cannot look for what handlers write through pools of their own. So it also releases every claim after a promotion that may
 * have lost commits: the old primary had no synchronous standby, and did not hand over in an orderly way.
 *
 * Nobody waits for the check. The statements that fail meanwhile are retried as in any outage.
 */
import { describeError } from '../../../errors/describe-error.js';
import { counted } from '../../../errors/wording.js';
import { loggerOf } from '../../../support/logging/line-logger.js';
import { redactedMessage } from '../../../support/logging/redact-error.js';
import { Throttle } from '../../../support/logging/throttle.js';
import type { FailoverWatcher } from '../../../store/job-queue.js';
import type { NodeRef } from '../../../store/membership.js';
import { isOutage } from '../../../store/store-fault.js';
import { realTime, within } from '../../../support/timing/clock.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, READ_ONLY_COLUMN } from '../sql.js';
import { requireGeneration, UNCHECKED_GENERATION } from './generation.js';
import { findLostWrites, type LostWrites, releaseUnproven } from './lost-writes.js';

/** `$1` the generation that the process knows. */
const enterGeneration: MakeStatement = (schema) => ({
  text: `select ${schema}.enter_generation($1::bigint)::text as generation`,
});

const selectServing: MakeStatement = (schema) => ({
  text: `select ${READ_ONLY_COLUMN} where ${requireGeneration(schema)}`,
});

/** A planned switchover shuts the old primary down in order, or makes it read-only, and then waits for the standby. */
const SIGNS_OF_HANDOVER = new Set(['57P01', '25006']);
/** A broken connection is forgotten when the same server acknowledges a heartbeat this much later. */
const BREAK_HEALS_MS = 3_000;
/** A failure is recorded at most this much later, when the service connection is busy. */
const MAX_PROBE_MS = 2_000;

export class FailoverCheck {
  watcher: FailoverWatcher | undefined;
  readonly #logger = loggerOf('RatchetStore');
  readonly #faultLine = new Throttle();
  /** Every identity that this process has had. An earlier one comes back when the later registration is lost. */
  readonly #nodes: NodeRef[] = [];
  #running: Promise<void> | undefined;
  /** How the connections first broke. A later sign of a handover may come from a standby that is not promoted yet. */
  #firstBreak: { readonly isHandover: boolean; readonly atMs: number } | undefined;
  /** Kept until the check is complete, because a release that commits without a reply removes the evidence. */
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
      if (realTime.monotonicMs() - (this.#firstBreak?.atMs ?? 0) > BREAK_HEALS_MS)
        this.#firstBreak = undefined;
    };
  }

  /** A process without a node opens no connection for this question. */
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

  /** A node must know the generation before it registers and claims. */
  async register<Node extends NodeRef | undefined>(register: () => Promise<Node>): Promise<Node> {
    await this.#check(false);
    const node = await register();
    if (node) this.#nodes.push(node);
    return node;
  }

  #start(): void {
    if (this.#running) return;
    this.#check(true).catch((error: unknown) => {
      if (isOutage(error) || describeError(error).code === 'STORE_CLOSED' || !this.#faultLine.allows())
        return;
      this.#logger.error(
        'The database has restarted or failed over, and this node could not check which of its writes survived. It runs no jobs until ' +
          `the check succeeds, and keeps trying. Check its grants on the tables generation and live_generation. The cause: ${redactedMessage(error)}`,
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
      // The service connection may be the one that is still open to the old primary.
      if (expectsChange && session.engine.service.load === 0) session.engine.service.disconnect();
      return;
    }
    if (this.#nodes.length === 0) return session.enterGeneration(generation);

    // A reply of the old primary that came later would acknowledge a write which nobody looks for.
    session.engine.loops.disconnect();
    const inTransaction = this.watcher?.jobIdsInTransaction() ?? [];
    const { recentWrites } = session;
    if (!this.#lost?.isCertain) this.#lost = await findLostWrites(session, this.#nodes, recentWrites);
    const { isCertain: wentBackInTime, wasPromoted, doubtfulIds } = this.#lost;
    const wasSafe =
      recentWrites.heartbeat?.hasSynchronousStandby === true || this.#firstBreak?.isHandover === true;
    const mayHaveLost = wasPromoted && !wasSafe;
    const jobIds = wentBackInTime || mayHaveLost ? 'all' : [...doubtfulIds, ...inTransaction];
    const released = await releaseUnproven(session, this.#nodes, jobIds, wentBackInTime);

    this.#lost = undefined;
    this.#firstBreak = undefined;
    this.#faultLine.forget();
    recentWrites.forgetChecked();
    if (wentBackInTime) recentWrites.executions.clear();
    for (const { id } of released) recentWrites.executions.delete(id);
    session.enterGeneration(generation);
    this.#log(wentBackInTime, mayHaveLost, released.length);
    this.watcher?.failedOver({ wentBackInTime, released });
  }

  #log(wentBackInTime: boolean, mayHaveLost: boolean, releasedCount: number): void {
    if (wentBackInTime) {
      this.#logger.error(
        'The database went back in time: commits that it had acknowledged are gone, as after a failover to a standby that lagged. This node ' +
          'has stopped its running jobs. They run again from what survived, without using a retry. Jobs that ended in the lost time run ' +
          'again too. Jobs and signals that were sent in the lost time are gone, so check whether your app has to send them again.',
      );
    } else if (mayHaveLost) {
      this.#logger.warn(
        'The database may have gone back in time: it failed over without a synchronous standby. The writes that this node can check have ' +
          `survived, but those of your app may be lost. So the node has released ${counted(releasedCount, 'job')}, without using a retry.`,
      );
    } else if (releasedCount > 0) {
      this.#logger.warn(
        `The database has restarted or failed over, and this node cannot prove that the writes of ${counted(releasedCount, 'running job')} ` +
          'survived. Such a job runs again from what survived, without using a retry. No action is needed.',
      );
    }
  }
}
