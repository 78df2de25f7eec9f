/**
 * Decides which node claims first after a wakeup, so that one new job does not make every node send a claim. For each
 * wakeup, the claimer asks this class how long to wait. The claimer also reports which lanes have free slots.
 *
 * The order may only delay a claim, and never cancel it. Every node still claims soon after every wakeup, so a wrong
 * or outdated order costs only latency.
 *
 * Every node receives every wakeup, and all nodes compute the same order from the wakeup's ticket and from the free slots
 * that they have announced. The sender does not choose the node, because a process that only enqueues does not know the
 * nodes. This also works with any transport.
 */
import { createHash } from 'node:crypto';
import type { Availability, Wakeup } from '../store/nodes/cluster-coordinator.js';
import type { Clock } from '../support/timing/clock.js';
import type { ClusterMessages } from './cluster-messages.js';

/** The second node in the order claims (steps in) after this time. The wait doubles for each further node. */
export const STEP_IN_MS = 100;
const MAX_STEP_IN_MS = 500;
/**
 * A node joins the order only while the time between wakeups is shorter than this. With longer pauses, every node would
 * claim after every wakeup anyway.
 */
const FREQUENT_WITHIN_MS = 1_000;
/** While wakeups are frequent, a node repeats its announcement at this interval. */
const ANNOUNCE_EVERY_MS = 10_000;
/** An announcement expires after this long, so a node that was killed drops out of the order. */
export const ANNOUNCEMENT_LIFETIME_MS = 15_000;
/** A node that ran out of slots stays out of the order for this long, so that a busy node sends few announcements. */
const REJOIN_AFTER_MS = 1_000;
/**
 * The maximum number of other nodes that are remembered for a lane. The limit is needed because anyone can write to the
 * channel.
 */
const MAX_PEERS = 1_000;

/** The wakeups and announcements of one lane that this node serves. */
interface LaneState {
  readonly group: string;
  /** The other nodes of the group that have free slots, by node id. */
  readonly peers: Map<string, { readonly seed: number; readonly untilMs: number }>;
  /** The latest wakeup that had a ticket. */
  wakeup: Wakeup | undefined;
  wakeupMs: number;
  /** Wakeups count as frequent until this time. */
  frequentUntilMs: number;
  /** The last announcement that this node sent. */
  announced: { readonly hasFreeSlots: boolean; readonly atMs: number };
}

/**
 * Nodes that can run the same jobs of a lane form a *group*. While wakeups are frequent, each node announces whether it
 * has free slots. A wakeup for a few jobs carries a random number, the *ticket*. From the ticket and the announcements,
 * all nodes of a group compute the same order, without a further message:
 *
 * - The first node claims at once. If the sender of the wakeup is in the group, the sender is first.
 * - The other nodes step in one after another. A newer wakeup replaces the order, because the claim of its first node
 *   also finds the older jobs.
 * - A node that runs out of slots announces that, and the next node in the order claims at once.
 * - A node that has not announced free slots is not in the order, and claims at once if it can.
 *
 * Each node gets its position from a hash of the ticket and its id (rendezvous hashing). So a node that does not know
 * another node yet can only claim too early. That costs an extra claim, but delays no job.
 */
export class WakeupOrder {
  readonly #lanes = new Map<string, LaneState>();
  readonly #seed: number;

  constructor(
    private readonly messages: Pick<ClusterMessages, 'source' | 'connected' | 'announce'>,
    private readonly clock: Pick<Clock, 'monotonicMs'>,
  ) {
    this.#seed = seedOf(messages.source);
  }

  /**
   * Adds a lane that this node serves.
   *
   * @param abilities - Describes which jobs of the lane the node can run. Nodes with equal abilities form a group.
   */
  serve(lane: string, abilities: readonly string[]): void {
    this.#lanes.set(lane, {
      group: digestOf(abilities.toSorted().join('\n')).toString('hex', 0, 8),
      peers: new Map(),
      wakeup: undefined,
      wakeupMs: -Infinity,
      frequentUntilMs: -Infinity,
      announced: { hasFreeSlots: false, atMs: -Infinity },
    });
  }

  /** Forgets all lanes, because the node's abilities have changed. The old groups stop waiting for this node. */
  leaveAll(): void {
    this.announce(() => false);
    this.#lanes.clear();
  }

  /** Notes a wakeup, and returns how many milliseconds this node should wait before it claims. */
  woken(wakeup: Wakeup): number {
    const state = this.#lanes.get(wakeup.lane);
    if (!state || wakeup.ticket === undefined || wakeup.dueInMs) return 0;
    const nowMs = this.clock.monotonicMs();
    if (nowMs - state.wakeupMs < FREQUENT_WITHIN_MS) state.frequentUntilMs = nowMs + FREQUENT_WITHIN_MS;
    state.wakeup = wakeup;
    state.wakeupMs = nowMs;
    return this.#waitMs(state, nowMs);
  }

  /**
   * Notes the announcement of another node. If that node has left the order, returns the new wait for the latest
   * wakeup of the lane. Otherwise returns `undefined`.
   */
  noteAvailability({ lane, group, source, hasFreeSlots }: Availability): number | undefined {
    const state = this.#lanes.get(lane);
    if (state?.group !== group || source === this.messages.source) return undefined;
    const nowMs = this.clock.monotonicMs();
    const wasInOrder = state.peers.delete(source);
    if (!hasFreeSlots) return wasInOrder ? this.#waitMs(state, nowMs) : undefined;
    if (state.peers.size < MAX_PEERS)
      state.peers.set(source, { seed: seedOf(source), untilMs: nowMs + ANNOUNCEMENT_LIFETIME_MS });
    return undefined;
  }

  /** Sends the announcements that are due. `hasFreeSlots` says whether this node could start a job of a lane now. */
  announce(hasFreeSlots: (lane: string) => boolean): void {
    const nowMs = this.clock.monotonicMs();
    for (const [lane, state] of this.#lanes) {
      const isInOrder = isCurrent(state.announced, nowMs);
      const mayJoin =
        nowMs < state.frequentUntilMs &&
        nowMs - state.announced.atMs >= (isInOrder ? ANNOUNCE_EVERY_MS : REJOIN_AFTER_MS);
      if (!isInOrder && !mayJoin) continue;
      // A node that receives no wakeups must not be first.
      const isAvailable = hasFreeSlots(lane) && this.messages.connected;
      if (!(isAvailable ? mayJoin : isInOrder)) continue;
      state.announced = { hasFreeSlots: isAvailable, atMs: nowMs };
      this.messages.announce({ lane, group: state.group, hasFreeSlots: isAvailable });
    }
  }

  #waitMs({ wakeup, peers, announced }: LaneState, nowMs: number): number {
    if (wakeup?.ticket === undefined || wakeup.source === this.messages.source) return 0;
    if (!isCurrent(announced, nowMs)) return 0;
    const ownScore = scoreOf(this.#seed, wakeup.ticket);
    let nodesBefore = 0;
    for (const [id, { seed, untilMs }] of peers) {
      if (untilMs <= nowMs) peers.delete(id);
      else if (id === wakeup.source || scoreOf(seed, wakeup.ticket) > ownScore) nodesBefore += 1;
    }
    return nodesBefore === 0 ? 0 : Math.min(STEP_IN_MS * 2 ** (nodesBefore - 1), MAX_STEP_IN_MS);
  }
}

/** Returns true if the other nodes still count on this node to have free slots. */
function isCurrent({ hasFreeSlots, atMs }: LaneState['announced'], nowMs: number): boolean {
  return hasFreeSlots && nowMs - atMs < ANNOUNCEMENT_LIFETIME_MS;
}

function digestOf(text: string): Buffer {
  return createHash('sha256').update(text).digest();
}

function seedOf(nodeId: string): number {
  return digestOf(nodeId).readInt32BE();
}

/**
 * Mixes a node's seed with a ticket. This formula must not change, or nodes of different releases would disagree on the
 * order.
 */
function scoreOf(seed: number, ticket: number): number {
  let score = seed ^ ticket;
  for (let round = 0; round < 3; round += 1) score = Math.imul(score ^ (score >>> 15), 0x2c1b3c6d);
  return score;
}
