/**
 * Calculates the interval between heartbeats from the cluster's size and the node's backlog. `Heartbeat` and the boot
 * report call this. The interval is never more than a third of the grace period.
 */
import type { EngineLogger } from '../../support/logging/engine-logger.js';

/** The cluster size and the node's backlog, on which the heartbeat interval depends. */
export interface HeartbeatConditions {
  /** The number of nodes in the cluster, including this node. */
  readonly nodes: number;
  /** The number of jobs that are running on this node, plus the jobs that the node knows to be due. */
  readonly backlog: number;
}

export interface HeartbeatLimits {
  /** The base interval, which applies to a cluster of two or three nodes with a small backlog. */
  readonly baseMs: number;
  /** The grace period. A node that sends no heartbeat for longer than this counts as dead. */
  readonly graceMs: number;
}

/**
 * The minimum interval, unless a third of the grace period is shorter. More frequent heartbeats are not worth the
 * requests.
 */
const MIN_INTERVAL_MS = 5_000;
/** The smallest value that the option `heartbeat.grace` accepts. */
const MIN_GRACE_MS = 1_000;
/**
 * The minimum number of heartbeats in each grace period. Two can be lost, with a third in flight, before a node counts
 * as dead.
 */
const HEARTBEATS_PER_GRACE = 3;

/**
 * Calculates how long a node waits between two heartbeats. The interval gets shorter with more nodes, and with more
 * work that a crash would interrupt. It is at most a third of the grace period, so that one lost heartbeat never gets a
 * node declared dead. Within that bound, it is at least 5 s.
 *
 * The scaling factors come from the original Ratchet project, on which this package is based. The minimum and maximum
 * do not.
 */
export class DynamicHeartbeatCalculator {
  constructor(private readonly limits: HeartbeatLimits) {}

  intervalMs({ nodes, backlog }: HeartbeatConditions): number {
    const { baseMs, graceMs } = this.limits;
    const longest = graceMs / HEARTBEATS_PER_GRACE;
    const shortest = Math.min(MIN_INTERVAL_MS, longest);
    const scaledMs = baseMs * byNodes(nodes) * byBacklog(backlog);
    return Math.min(longest, Math.max(shortest, scaledMs));
  }

  /** Explains how the option `heartbeat.interval` is adjusted. Logs nothing if the option is used unchanged. */
  logAdjustment(logger: EngineLogger): void {
    const { baseMs, graceMs } = this.limits;
    const minMs = Math.round(this.intervalMs({ nodes: Infinity, backlog: Infinity }));
    const maxMs = Math.round(this.intervalMs({ nodes: 1, backlog: 0 }));
    if (minMs === baseMs && maxMs === baseMs) return;
    const beats = `This node sends a heartbeat every ${minMs === maxMs ? minMs : `${minMs} to ${maxMs}`} ms.`;
    if (minMs <= baseMs && baseMs <= maxMs)
      return logger.log(
        `heartbeat.interval (${baseMs} ms) is adjusted to the cluster's size and backlog. ${beats}`,
      );
    const fitting = baseMs * HEARTBEATS_PER_GRACE;
    const orElse = fitting >= MIN_GRACE_MS && `, or set heartbeat.grace to ${fitting} ms`;
    logger.warn('HEARTBEAT_INTERVAL_UNUSABLE', { baseMs, beats, graceMs, orElse });
  }
}

function byNodes(nodes: number): number {
  if (nodes <= 1) return 1.5;
  if (nodes <= 3) return 1;
  return nodes <= 6 ? 0.8 : 0.6;
}

function byBacklog(backlog: number): number {
  if (backlog <= 0) return 1.2;
  if (backlog <= 10) return 1;
  if (backlog <= 50) return 0.9;
  return backlog <= 200 ? 0.7 : 0.5;
}
