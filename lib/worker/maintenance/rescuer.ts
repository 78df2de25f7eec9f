/**
 * Rescues the jobs of nodes that have stopped, and logs the result. `WorkerNode` starts a rescue when a heartbeat
 * reports stopped nodes or lost buckets. Many nodes may rescue at the same time, because the store gives each lost
 * bucket to a single node.
 */
import { counted } from '../../errors/wording.js';
import { withTenant } from '../../jobs/values/job-extras.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { DrainedBucket, LostReport, NodeRef, RescueReport } from '../../store/nodes/membership.js';
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import type { NodeBasics } from '../basics/node-basics.js';
import { appListensFor } from '../basics/shutdown.js';
import { withRunbook } from '../../store/findings/finding.js';

export interface RescuerParts extends Pick<NodeBasics, 'clock' | 'events' | 'logger'> {
  readonly store: Pick<NodeRegistry, 'rescueLost'>;
  readonly graceMs: number;
  readonly maxCrashRedeliveries: number;
  /** Called with the lanes in which rescued jobs are due again. */
  readonly onWork: (lanes: readonly string[]) => void;
  readonly onFault: (error: unknown) => void;
}

/** Returns advice for the log when a node has stopped without releasing its jobs. */
export const adviseOnCrash = (): string =>
  'Usually the process was killed, ran out of memory or crashed, so check its exit code and its log. ' +
  'If this happens at every deploy, start node directly, without a shell or npm, ' +
  'wait longer than drainTimeout before SIGKILL, and do not call process.exit() in a signal handler.' +
  (appListensFor('SIGTERM') ? '' : ' With shutdownSignals: false, also call app.enableShutdownHooks().');

/** The error about jobs that cannot be rescued is logged at most once in this time. */
const STUCK_LOG_INTERVAL_MS = 60_000;

/**
 * Runs one rescue at a time. A call during a rescue schedules one more rescue to follow it. If some jobs of a bucket
 * cannot be rescued, the store skips that bucket for a while.
 */
export class Rescuer {
  readonly #stopping = new AbortController();
  #node: NodeRef | undefined;
  #round: Promise<void> | undefined;
  #again = false;
  #mayDeclare = false;
  readonly #stuckLogThrottle: Throttle;

  constructor(private readonly parts: RescuerParts) {
    this.#stuckLogThrottle = new Throttle({ clock: parts.clock, gapMs: STUCK_LOG_INTERVAL_MS });
  }

  /**
   * Rescues the buckets that have no live owner. If `mayDeclare` is true, nodes that sent no heartbeat within the grace
   * period are declared dead first, so their buckets are rescued too. Never rejects.
   */
  run(node: NodeRef, mayDeclare: boolean): Promise<void> {
    this.#node = node;
    this.#mayDeclare = mayDeclare;
    if (this.#stopping.signal.aborted) return this.#round ?? Promise.resolve();
    if (this.#round) this.#again = true;
    this.#round ??= this.#rounds().finally(() => (this.#round = undefined));
    return this.#round;
  }

  /** Stops the running rescue once its current request has finished. Another node rescues the remaining jobs. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#round;
  }

  async #rounds(): Promise<void> {
    do {
      this.#again = false;
      await this.#runRound(this.#node as NodeRef);
    } while (this.#needsAnotherRound());
  }

  #needsAnotherRound(): boolean {
    return this.#again && !this.#stopping.signal.aborted;
  }

  async #runRound(node: NodeRef): Promise<void> {
    const { store, graceMs, maxCrashRedeliveries, onFault } = this.parts;
    const { signal } = this.#stopping;
    try {
      const grace = this.#mayDeclare ? { graceMs } : {};
      this.#report(await store.rescueLost({ node, maxCrashRedeliveries, ...grace }, signal));
    } catch (error) {
      if (!signal.aborted) onFault(error);
    }
  }

  #report({ dead, drained, faults }: LostReport): void {
    const { events, logger, onWork, onFault } = this.parts;
    for (const { id, epoch, host, pid, heartbeatAgeMs } of dead) {
      events.emit('node_dead', { node: id, epoch, heartbeatAgeMs });
      const what =
        `Node ${id} (host ${host}, pid ${pid}) sent no heartbeat for ${Math.round(heartbeatAgeMs / 1_000)} s. ` +
        'It was declared dead, and its jobs are being rescued. The node either cannot reach the database or stopped without a drain.';
      logger.warn('NODE_CRASHED', { what, advice: adviseOnCrash() });
    }
    for (const bucket of drained) this.#reportBucket(bucket);
    const [fault] = faults;
    if (fault) onFault(fault.error);
    this.#logStuck(drained);
    const worked = drained.filter((bucket) => countRescued(bucket) > 0);
    if (worked.length > 0) onWork([...new Set(worked.map(({ lane }) => lane))]);
  }

  #reportBucket(bucket: DrainedBucket): void {
    const { events, logger } = this.parts;
    const { id, lane, node, was, recovered, failed, unstarted = 0, deadLettered, stuck } = bucket;
    // This attempt rescued none of the bucket's stuck jobs, so there is no change to report.
    if (countRescued(bucket) === 0 && stuck.length > 0) return;
    const statuses = [
      ...(was ? [was] : []),
      'lost',
      'draining',
      stuck.length > 0 ? 'lost' : 'ready_to_delete',
    ];
    for (const [index, to] of statuses.slice(1).entries()) {
      events.emit('bucket', { bucket: id, lane, from: statuses[index] as string, to });
    }
    if (countRescued(bucket) === 0) return;
    const counts = { recovered, failed, ...(unstarted > 0 ? { unstarted } : {}) };
    emitRescued(events, { buckets: 1, ...counts, deadLettered });
    logger.warn('BUCKET_RESCUED', { id, lane, node: node.id, counts: describeRescued(counts) });
  }

  #logStuck(drained: readonly DrainedBucket[]): void {
    const stuck = drained.flatMap((bucket) => bucket.stuck);
    if (stuck.length === 0 || !this.#stuckLogThrottle.allows()) return;
    this.parts.logger.error(
      withRunbook(
        'bucket_stuck',
        `Could not rescue ${counted(stuck.length, 'job')} from stopped nodes (${stuck.slice(0, 3).join(', ')}). ` +
          'Either an open transaction has locked these jobs, or their stored data is damaged. ' +
          'All other jobs run again, and the rescue is retried every few seconds.',
      ),
    );
  }
}

type Counts = Pick<RescueReport, 'recovered' | 'failed' | 'unstarted'>;

/** Returns the number of jobs that a rescue has made pending again or moved to the dead letter. */
export const countRescued = ({ recovered, failed, unstarted = 0 }: Counts): number =>
  recovered + failed + unstarted;

/** Describes for the log what happened to the rescued jobs. The caller adds the final full stop. */
export function describeRescued({ recovered, failed, unstarted = 0 }: Counts): string {
  const claimedAhead =
    unstarted > 0
      ? `. ${counted(unstarted, 'job')} claimed ahead will also run, without counting a crash`
      : '';
  return (
    `${counted(recovered, 'job')} will run again, and ${counted(failed, 'job')} ` +
    `exceeded maxCrashRedeliveries and went to the dead letter${claimedAhead}`
  );
}

/** Emits the events of a rescue. Every kind of rescue calls this, including a node's rescue of its own old jobs. */
export function emitRescued(events: EngineEvents, { deadLettered = [], ...counts }: RescueReport): void {
  events.emit('rescued', counts);
  for (const { id, executions, node, undoing, ...job } of deadLettered) {
    const { name, lane, error, tenant } = job;
    if (undoing)
      events.emit('undoing', withTenant({ jobId: id, name, lane, cause: 'failed', error }, tenant));
    else events.emit('job_failed_in_rescue', { ...job, jobId: id, execution: executions, node: node ?? '' });
  }
}
