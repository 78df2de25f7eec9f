/** What the wait between two heartbeats is made of. */
export interface HeartbeatConditions {
  /** Nodes of the cluster, this one included. */
  readonly nodes: number;
  /** Jobs that run on this node, and those that it knows to be due. */
  readonly backlog: number;
}

export interface HeartbeatLimits {
  /** The wait of two or three nodes with little to do. */
  readonly baseMs: number;
  /** A node without a heartbeat for longer counts as dead. */
  readonly graceMs: number;
}

/** The shortest wait that is worth a request, unless the grace is short. */
const SHORTEST_MS = 5_000;
/** The shortest grace that the options accept. */
const LEAST_GRACE_MS = 1_000;
/** Of the grace: two beats may be lost, and a third on its way, before anybody counts as dead. */
const PARTS_OF_GRACE = 3;

/**
 * How long a node waits between two heartbeats: the more nodes watch and the more work would be lost, the shorter; between
 * min(5 s, grace / 3) and grace / 3, so that one lost beat kills nobody, whatever the cluster's size and backlog.
 *
 * The factors are Ratchet's (the seed of this project), the bounds are our own.
 */
export class DynamicHeartbeatCalculator {
  constructor(private readonly limits: HeartbeatLimits) {}

  intervalMs({ nodes, backlog }: HeartbeatConditions): number {
    const { baseMs, graceMs } = this.limits;
    const longest = graceMs / PARTS_OF_GRACE;
    const shortest = Math.min(SHORTEST_MS, longest);
    const wished = baseMs * byNodes(nodes) * byBacklog(backlog);
    return Math.min(longest, Math.max(shortest, wished));
  }

  /** What becomes of the option `heartbeat.interval`, as a line for the log; undefined: it is kept as it is. */
  adjustment(): { readonly level: 'log' | 'warn'; readonly line: string } | undefined {
    const { baseMs, graceMs } = this.limits;
    const least = Math.round(this.intervalMs({ nodes: Infinity, backlog: Infinity }));
    const most = Math.round(this.intervalMs({ nodes: 1, backlog: 0 }));
    if (least === baseMs && most === baseMs) return undefined;
    const beats = `this node beats every ${least === most ? least : `${least} to ${most}`} ms`;
    if (least <= baseMs && baseMs <= most) {
      return {
        level: 'log',
        line: `heartbeat.interval: ${baseMs} ms is fitted to the cluster's size and backlog: ${beats}`,
      };
    }
    const fitting = baseMs * PARTS_OF_GRACE;
    return {
      level: 'warn',
      line:
        `heartbeat.interval: ${baseMs} ms is not kept: ${beats}, since the wait is at most a third of the grace (${graceMs} ms), and at ` +
        `least ${SHORTEST_MS} ms unless that third is less; leave the interval out` +
        (fitting < LEAST_GRACE_MS ? '' : `, or set heartbeat.grace to ${fitting} ms`),
    };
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
