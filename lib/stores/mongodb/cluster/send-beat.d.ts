/** Declares the types of `send-beat.js`. */
import type { Db, Document } from 'mongodb';
import type { BeatRequest } from '../../../store/nodes/membership.js';

/** The parts of a heartbeat that do not change. The plan must contain no functions, because the thread gets a copy. */
export interface BeatPlan {
  /** The names of the collections. */
  readonly nodes: string;
  readonly buckets: string;
  readonly noticeSources: readonly string[];
  /** The store's time as an aggregation expression. */
  readonly now: unknown;
  /** The aggregation that reads the state of the cluster. It starts in the collection of buckets. */
  readonly pipeline: readonly Document[];
  readonly lockWaitMs: number;
}

export interface BeatReply extends Pick<BeatRequest, 'node' | 'graceMs'> {
  readonly alive: boolean;
  /** Changes when the replica set elects a primary. Undefined if the server does not report it. */
  readonly election: string | undefined;
  /** The results of the plan's pipeline, followed by the jobs with a notice for the node. */
  readonly rows: readonly Document[];
}

export function sendBeat(
  db: Db,
  plan: BeatPlan,
  beat: Omit<BeatRequest, 'vitals'> & {
    readonly vitals: { readonly text: string; readonly ageMs: number } | undefined;
  },
): Promise<BeatReply>;
