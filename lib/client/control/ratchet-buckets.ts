/**
 * `RatchetBuckets`, the service for inspecting and controlling buckets, lanes and nodes. Apps inject it, and the
 * dashboard and the command line use it too.
 * Every change is written to the database first. The wakeups only make the nodes notice the change sooner.
 */
import { recordActions } from '../replayable-actions.js';
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { ratchetError } from '../../errors/catalogue.js';
import { defined } from '../../support/collections/defined.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { counted, nearest, showValue, unknownKey } from '../../errors/wording.js';
import { rejectTransactions } from '../../support/input/no-transaction.js';
import { accept, type Input, type InputRefusal, readInput, textFault } from '../../support/input/reader.js';
import { NODE_ID_LENGTH } from '../../support/input/values.js';
import { JOB_RULES } from '../../jobs/rules/job-rules.js';
import {
  JOB_PRIORITIES,
  type JobPriority,
  priorityOf,
  type PriorityRank,
  rankOf,
} from '../../jobs/definition/priority.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { BucketStore, BucketView, DrainedByHand, LaneView } from '../../store/buckets/bucket-store.js';
import type { Intake } from '../enqueue/intake/intake.js';

/** The state of a bucket in the database, as returned by {@link RatchetBuckets.list}. */
export interface BucketInfo extends Omit<BucketView, 'priority'> {
  /** The only priority that this bucket claims. Absent if the bucket claims all priorities. */
  readonly priority?: JobPriority;
}

/** The state of a lane in the database, as returned by {@link RatchetBuckets.lanes}. */
export interface LaneInfo extends Omit<LaneView, 'disabled'> {
  /** The priorities that every node of this lane has disabled. Enqueuing a job with such a priority is rejected. */
  readonly disabled: readonly JobPriority[];
}

/** Options of {@link RatchetBuckets.moveLane}. */
export interface MoveLaneOptions {
  /** Moves only the jobs with this priority. @defaultValue all priorities */
  readonly priority?: JobPriority | undefined;
}

export interface RatchetBucketsParts {
  readonly store: BucketStore;
  readonly messages: Pick<ClusterMessages, 'newWork'>;
  readonly events: EngineEvents;
  readonly intake?: Pick<Intake, 'warnCannotJoin'>;
}

/**
 * Shows the buckets and lanes of the cluster, and lets you control them. You can pause a lane, drain a bucket, a lane
 * or a node, and move jobs to another lane. A bucket holds the jobs that one node has claimed from one lane.
 *
 * This service works in any process, even with `worker: false`. Each change is written to the database, and the
 * affected nodes are woken to apply the change. Every action is logged, and is safe to repeat.
 *
 * A drain never stops a running job. A drained bucket stops claiming, releases the jobs that it has not started,
 * finishes its running jobs, and is then removed. The bucket's node opens a new bucket, unless the node itself was
 * drained.
 *
 * @example
 * ```ts
 * constructor(private readonly buckets: RatchetBuckets) {}
 *
 * await this.buckets.pauseLane('mail'); // the provider is down
 * await this.buckets.moveLane('reports', 'night', { priority: 'low' });
 * await this.buckets.drainNode('web-7'); // before its machine is shut down
 * ```
 *
 * @hideconstructor
 */
export class RatchetBuckets {
  static {
    recordActions(
      this.prototype,
      ['pauseLane', 'resumeLane', 'drainBucket', 'drainLane', 'drainNode', 'undrainNode', 'moveLane'],
      { label: 'buckets' },
    );
    const drains = ['drainBucket', 'drainLane', 'drainNode', 'undrainNode'] as const;
    rejectTransactions(this.prototype, ['pauseLane', 'resumeLane', ...drains], bucketRefusal);
  }

  readonly #logger: EngineLogger;

  readonly #store: BucketStore;
  readonly #messages: Pick<ClusterMessages, 'newWork'>;
  readonly #events: EngineEvents;
  readonly #intake: RatchetBucketsParts['intake'];

  constructor({ store, messages, events, intake }: RatchetBucketsParts) {
    this.#intake = intake;
    this.#logger = events.logger.named('RatchetBuckets');
    this.#store = store;
    this.#messages = messages;
    this.#events = events;
  }

  /**
   * Returns all buckets of the cluster, sorted by lane and then by age. Each entry has the bucket's node, status and
   * job counts.
   *
   * @example
   * const old = (await buckets.list()).filter(({ oldestBegunMs = 0 }) => oldestBegunMs > 3_600_000);
   */
  async list(): Promise<readonly BucketInfo[]> {
    return (await this.#store.buckets()).map(({ priority, ...bucket }) =>
      priority === undefined ? bucket : { ...bucket, priority: priorityOf(priority) },
    );
  }

  /**
   * Returns all lanes that a node serves, that have live jobs, or that are paused, sorted by name.
   *
   * @example
   * const paused = (await buckets.lanes()).filter(({ pausedAt }) => pausedAt);
   */
  async lanes(): Promise<readonly LaneInfo[]> {
    return (await this.#store.lanes()).map((lane) => ({ ...lane, disabled: lane.disabled.map(priorityOf) }));
  }

  /**
   * Stops all nodes from claiming jobs of this lane until you call {@link RatchetBuckets.resumeLane}. You can still
   * enqueue jobs, and running jobs finish normally. The pause is stored in the database, survives restarts, and applies
   * to new nodes too.
   *
   * @returns True if this call paused the lane, or false if the lane was already paused.
   * @throws `INVALID_BUCKET_ARGUMENT` if the lane name is invalid.
   *
   * @example
   * await buckets.pauseLane('mail');
   */
  async pauseLane(lane: string): Promise<boolean> {
    this.#intake?.warnCannotJoin('buckets.pauseLane');
    requireLane('pauseLane', 'lane', lane);
    const changed = await this.#store.pauseLane(lane);
    this.#logger.log(
      `Lane ${showValue(lane)} ` +
        (changed ? 'is paused. No node claims its jobs until it is resumed.' : 'was already paused.'),
    );
    await this.#warnIfUnserved(lane);
    this.#wake([lane]);
    return changed;
  }

  /**
   * Resumes a paused lane, so that nodes claim its jobs again.
   *
   * @returns True if the lane was paused.
   * @throws `INVALID_BUCKET_ARGUMENT` if the lane name is invalid.
   *
   * @example
   * await buckets.resumeLane('mail');
   */
  async resumeLane(lane: string): Promise<boolean> {
    this.#intake?.warnCannotJoin('buckets.resumeLane');
    requireLane('resumeLane', 'lane', lane);
    const changed = await this.#store.resumeLane(lane);
    this.#logger.log(
      `Lane ${showValue(lane)} ` +
        (changed ? 'was resumed. Nodes claim its jobs again.' : 'was not paused, so nothing changed.'),
    );
    if (!changed) await this.#warnIfUnserved(lane);
    this.#wake([lane]);
    return changed;
  }

  /**
   * Drains one bucket. The bucket stops claiming, releases the jobs that it has not started, and finishes its running
   * jobs. The node then removes the bucket and opens a new one.
   *
   * @param id - A bucket id from {@link RatchetBuckets.list}.
   * @returns True if the bucket was active, or false if it was already closing.
   * @throws `BUCKET_NOT_FOUND` if the bucket does not exist, or was already removed.
   *
   * @example
   * await buckets.drainBucket(stuck.id);
   */
  async drainBucket(id: string): Promise<boolean> {
    this.#intake?.warnCannotJoin('buckets.drainBucket');
    const drained = await this.#store.drainBucket(id);
    if (!drained) throw ratchetError('BUCKET_NOT_FOUND', id);
    if (drained.moved.length === 0) this.#logger.log(`Bucket ${id} is already closing.`);
    this.#reportDrained(drained.moved);
    for (const { lane, node } of drained.moved)
      this.#logger.log(
        `Bucket ${id} of lane ${showValue(lane)} on node ${showValue(node.id)} is draining. ` +
          'It claims no more jobs, and closes when its running jobs end.',
      );
    return drained.moved.length > 0;
  }

  /**
   * Pauses a lane and drains all of its buckets on all nodes. Once those buckets are gone, no job of the lane is
   * running or claimed. The nodes open new buckets, which claim nothing until you call
   * {@link RatchetBuckets.resumeLane}.
   *
   * @returns The number of active buckets that this call started to drain.
   * @throws `INVALID_BUCKET_ARGUMENT` if the lane name is invalid.
   *
   * @example
   * await buckets.drainLane('reports');
   */
  async drainLane(lane: string): Promise<number> {
    this.#intake?.warnCannotJoin('buckets.drainLane');
    requireLane('drainLane', 'lane', lane);
    await this.#store.pauseLane(lane);
    const { moved } = await this.#store.drainLane(lane);
    this.#logger.log(
      `Lane ${showValue(lane)} is paused, and ${counted(moved.length, 'active bucket')} ` +
        `${moved.length === 1 ? 'is' : 'are'} draining.`,
    );
    await this.#warnIfUnserved(lane);
    this.#reportDrained(moved);
    this.#wake([lane]);
    return moved.length;
  }

  /**
   * Drains all buckets of a node. The node opens no new buckets until you call {@link RatchetBuckets.undrainNode} or
   * its process restarts. The node remains a visible member of the cluster, and can still enqueue jobs.
   *
   * @param id - A node id from `RatchetMonitor.nodes()`.
   * @returns The number of active buckets that this call started to drain.
   * @throws `NODE_NOT_FOUND` if no node with this id is registered.
   *
   * @example
   * await buckets.drainNode('web-7');
   */
  async drainNode(id: string): Promise<number> {
    this.#intake?.warnCannotJoin('buckets.drainNode');
    const drained = textFault(id, NODE_ID_LENGTH) ? undefined : await this.#store.drainNode(id);
    if (!drained) throw ratchetError('NODE_NOT_FOUND', 'drainNode', id);
    const { moved, changed, lanes } = drained;
    this.#logger.log(
      `Node ${showValue(id)} ${changed ? 'is drained and opens no new buckets' : 'was already drained'}. ` +
        `${counted(moved.length, 'active bucket')} ${moved.length === 1 ? 'is' : 'are'} draining.`,
    );
    this.#reportDrained(moved);
    this.#wake(lanes);
    return moved.length;
  }

  /**
   * Lets a drained node open buckets and run jobs again.
   *
   * @returns True if the node was drained.
   * @throws `NODE_NOT_FOUND` if no node with this id is registered.
   *
   * @example
   * await buckets.undrainNode('web-7');
   */
  async undrainNode(id: string): Promise<boolean> {
    this.#intake?.warnCannotJoin('buckets.undrainNode');
    const node = textFault(id, NODE_ID_LENGTH) ? undefined : await this.#store.undrainNode(id);
    if (!node) throw ratchetError('NODE_NOT_FOUND', 'undrainNode', id);
    this.#logger.log(
      `Node ${showValue(id)} ` +
        (node.changed
          ? 'is no longer drained and opens buckets again.'
          : 'was not drained, so nothing changed.'),
    );
    this.#wake(node.lanes);
    return node.changed;
  }

  /**
   * Moves the pending, waiting and paused jobs of a lane to another lane. The jobs keep their due time, priority, keys
   * and all other settings.
   *
   * Running jobs stay in the old lane and are retried there. Jobs that you enqueue into the old lane later also stay
   * there. The jobs are moved in transactions of 1000, and jobs that a node is claiming at that moment are skipped.
   *
   * @returns The number of jobs that were moved.
   * @throws `INVALID_BUCKET_ARGUMENT` if `from` equals `to`, or if a lane name or an option is invalid.
   * @throws `PRIORITY_DISABLED` if every node that serves `to` has disabled the priority of a job that would be
   * moved.
   * @throws `BULK_INTERRUPTED` (`retryable`) if the database failed after some jobs were moved. Those jobs stay
   * moved.
   *
   * @example
   * await buckets.moveLane('reports', 'night', { priority: 'low' });
   */
  async moveLane(from: string, to: string, options: MoveLaneOptions = {}): Promise<number> {
    this.#intake?.warnCannotJoin('buckets.moveLane');
    requireLane('moveLane', 'from', from);
    requireLane('moveLane', 'to', to);
    if (from === to)
      throw ratchetError('INVALID_BUCKET_ARGUMENT', 'moveLane', 'to', to, 'a lane other than `from`');
    const priority = priorityOption(options);
    const move = defined({ from, to, priority });
    const [obstacle] = await this.#store.moveObstacles(move);
    if (obstacle) {
      throw ratchetError('PRIORITY_DISABLED', 'moveLane', to, priorityOf(obstacle.priority), obstacle.nodes);
    }
    const moved = await this.#moveAll(move);
    this.#logger.log(
      `Moved ${counted(moved, 'job')}${priority === undefined ? '' : ` with priority "${priorityOf(priority)}"`} ` +
        `from lane ${showValue(from)} to lane ${showValue(to)}.`,
    );
    await this.#warnIfUnserved(to);
    return moved;
  }

  async #moveAll(move: Parameters<BucketStore['move']>[0]): Promise<number> {
    let moved = 0;
    for (let more = true; more;) {
      try {
        const step = await this.#store.move(move);
        moved += step.moved;
        more = step.more;
        if (step.moved > 0) this.#wake([move.to]);
      } catch (error) {
        throw moved > 0
          ? ratchetError('BULK_INTERRUPTED', 'moveLane', moved, moved, { cause: error })
          : error;
      }
    }
    return moved;
  }

  /**
   * Emits an event for each bucket that started to drain. Then wakes the lanes, so that the nodes notice the drain
   * immediately.
   */
  #reportDrained(moved: readonly DrainedByHand[]): void {
    for (const { id, lane } of moved)
      this.#events.emit('bucket', { bucket: id, lane, from: 'active', to: 'completing' });
    this.#wake(moved.map(({ lane }) => lane));
  }

  /** Sends one wakeup per lane. That wakeup covers all priorities, and makes the lane's buckets query the database. */
  #wake(lanes: readonly string[]): void {
    for (const lane of new Set(lanes)) this.#messages.newWork(lane, rankOf('normal'), { behind: true });
  }

  async #warnIfUnserved(lane: string): Promise<void> {
    warnIfUnserved(this.#logger, lane, await this.#store.lanes().catch(() => []));
  }
}

/** Warns if no node serves the lane, because the name may be misspelt. The action is carried out regardless. */
export function warnIfUnserved(logger: EngineLogger, lane: string, lanes: readonly LaneView[]): void {
  const served = lanes.filter(({ nodes }) => nodes.length > 0).map(({ name }) => name);
  // Without a served lane, there are no names to compare with.
  if (served.length > 0 && !served.includes(lane))
    logger.warn('LANE_UNKNOWN', { lane, near: nearest(lane, served) });
}

function requireLane(call: string, argument: string, lane: unknown): void {
  readInput(lane, argument, bucketRefusal(call), JOB_RULES.lane);
}

function priorityOption(options: unknown): PriorityRank | undefined {
  const refusal = bucketRefusal('moveLane');
  const rules = { priority: accept.oneOf(JOB_PRIORITIES, `one of ${JOB_PRIORITIES.join(', ')}`) };
  const read = (input: Input) =>
    input.fields(rules, {
      allowed: 'an object or undefined',
      refuseUndefined: 'unknown keys',
      onUnknown: ({ path }, key) => {
        throw refusal(path, undefined, unknownKey(key, Object.keys(rules)));
      },
    });
  const { priority } = readInput(options, 'options', refusal, read, 'options.');
  return priority && rankOf(priority);
}

function bucketRefusal(call: string): InputRefusal {
  return (path, value, allowed) => ratchetError('INVALID_BUCKET_ARGUMENT', call, path, value, allowed);
}
