import { counted } from '../../errors/wording.js';
import type { LineLogger } from '../../support/logging/line-logger.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { DrainedBucket, LostReport, NodeRef, RescueReport } from '../../store/membership.js';
import type { NodeRegistry } from '../../store/node-registry.js';
import type { NodeBasics } from '../node-basics.js';

export interface RescuerParts extends Pick<NodeBasics, 'clock' | 'events'> {
  readonly store: Pick<NodeRegistry, 'rescueLost'>;
  readonly graceMs: number;
  readonly maxCrashRedeliveries: number;
  readonly logger: Pick<LineLogger, 'warn' | 'error'>;
  /** Jobs of these lanes are due again. */
  readonly onWork: (lanes: readonly string[]) => void;
  readonly onFault: (error: unknown) => void;
}

/** Why a node leaves jobs behind. */
export const NO_DRAIN_CAUSES =
  'if that happens at every deploy, the process ends before its drain: call app.enableShutdownHooks(), let no signal handler call ' +
  'process.exit() first, start node without a shell or npm in between, and allow more than drainTimeout before SIGKILL';

/** What cannot be taken back is said again after so long. */
const STUCK_LINE_EVERY_MS = 60_000;

/**
 * Takes back the work of nodes that stopped, when a heartbeat has seen that there is some. One round at a time; a call during
 * one asks for another. Every healthy node may do it at once: the store gives each bucket to one of them, and leaves one with jobs
 * that could not be taken back alone for a while.
 */
export class Rescuer {
  readonly #stopping = new AbortController();
  #node: NodeRef | undefined;
  #round: Promise<void> | undefined;
  #again = false;
  #mayDeclare = false;
  readonly #stuckLines: Throttle;

  constructor(private readonly parts: RescuerParts) {
    this.#stuckLines = new Throttle({ clock: parts.clock, gapMs: STUCK_LINE_EVERY_MS });
  }

  /** Never rejects. `mayDeclare`: not only what has no owner is taken back, nodes past the grace are declared dead first. */
  run(node: NodeRef, mayDeclare: boolean): Promise<void> {
    this.#node = node;
    this.#mayDeclare = mayDeclare;
    if (this.#stopping.signal.aborted) return this.#round ?? Promise.resolve();
    if (this.#round) this.#again = true;
    this.#round ??= this.#rounds().finally(() => (this.#round = undefined));
    return this.#round;
  }

  /** Ends a round between two requests. What is left is for the next node. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#round;
  }

  async #rounds(): Promise<void> {
    do {
      this.#again = false;
      await this.#once(this.#node as NodeRef);
    } while (this.#isAskedAgain());
  }

  #isAskedAgain(): boolean {
    return this.#again && !this.#stopping.signal.aborted;
  }

  async #once(node: NodeRef): Promise<void> {
    const { store, graceMs, maxCrashRedeliveries, onFault } = this.parts;
    const { signal } = this.#stopping;
    try {
      const grace = this.#mayDeclare ? { graceMs } : {};
      this.#tell(await store.rescueLost({ node, maxCrashRedeliveries, ...grace }, signal));
    } catch (error) {
      if (!signal.aborted) onFault(error);
    }
  }

  #tell({ dead, drained, faults }: LostReport): void {
    const { events, logger, onWork, onFault } = this.parts;
    for (const { id, epoch, host, pid, heartbeatAgeMs } of dead) {
      events.emit('node_dead', { node: id, epoch, heartbeatAgeMs });
      logger.warn(
        `node ${id} (host ${host}, pid ${pid}) sent no heartbeat for ${Math.round(heartbeatAgeMs / 1_000)} s: declared dead, its jobs are taken back; it is cut off, or stopped without a drain; ${NO_DRAIN_CAUSES}`,
      );
    }
    for (const bucket of drained) this.#tellBucket(bucket);
    const [fault] = faults;
    if (fault) onFault(fault.error);
    this.#tellStuck(drained);
    const worked = drained.filter((bucket) => taken(bucket) > 0);
    if (worked.length > 0) onWork([...new Set(worked.map(({ lane }) => lane))]);
  }

  #tellBucket(bucket: DrainedBucket): void {
    const { events, logger } = this.parts;
    const { id, lane, node, was, recovered, failed, unbegun = 0, buried, stuck } = bucket;
    // Tried in vain, once more.
    if (taken(bucket) === 0 && stuck.length > 0) return;
    const way = [...(was ? [was] : []), 'lost', 'draining', stuck.length > 0 ? 'lost' : 'ready_to_delete'];
    for (const [index, to] of way.slice(1).entries()) {
      events.emit('bucket', { bucket: id, lane, from: way[index] as string, to });
    }
    if (taken(bucket) === 0) return;
    const counts = { recovered, failed, ...(unbegun > 0 ? { unbegun } : {}) };
    tellRescued(events, { buckets: 1, ...counts, buried });
    logger.warn(`bucket ${id} of lane "${lane}", lost by node ${node.id}: ${rescuedLine(counts)}`);
  }

  #tellStuck(drained: readonly DrainedBucket[]): void {
    const stuck = drained.flatMap((bucket) => bucket.stuck);
    if (stuck.length === 0 || !this.#stuckLines.allows()) return;
    this.parts.logger.error(
      `${counted(stuck.length, 'job')} of nodes that stopped cannot be taken back (${stuck.slice(0, 3).join(', ')}): a transaction holds their rows, ` +
        'or the rows are broken; the others run again, these are tried again every few seconds',
    );
  }
}

type Counts = Pick<RescueReport, 'recovered' | 'failed' | 'unbegun'>;

/** Jobs that were given back, or given up. */
export const taken = ({ recovered, failed, unbegun = 0 }: Counts): number => recovered + failed + unbegun;

/** What became of them, for people. */
export function rescuedLine({ recovered, failed, unbegun = 0 }: Counts): string {
  const waited = unbegun > 0 ? `; ${counted(unbegun, 'job')} claimed ahead and given back uncharged` : '';
  return `${counted(recovered, 'job')} to run again, ${failed} over the crash budget and in the dead letter${waited}`;
}

/** What every rescue tells, whichever it is. */
export function tellRescued(events: EngineEvents, { buried = [], ...counts }: RescueReport): void {
  events.emit('rescued', counts);
  for (const { id, executions, node, undoing, ...job } of buried) {
    if (undoing)
      events.emit('undoing', {
        jobId: id,
        name: job.name,
        lane: job.lane,
        cause: 'failed',
        error: job.error,
      });
    else events.emit('buried', { ...job, jobId: id, execution: executions, node: node ?? '' });
  }
}
