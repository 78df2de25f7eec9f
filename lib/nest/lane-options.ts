/** Declares the options of one lane as users write them. Like those of options.ts, the comments fill docs/configuration.md. */
import type { JobPriority } from '../jobs/definition/priority.js';

/** The settings of one lane on this node. A lane is a separate queue. */
export interface LaneOptions {
  /**
   * The maximum number of this node's slots that the lane can use, from 1 to the module's `concurrency`.
   *
   * @defaultValue the module's `concurrency`
   */
  concurrency?: number | undefined;
  /**
   * The slots that only this lane can use, from 0 to the lane's `concurrency`. One slot of the node must stay
   * unreserved, unless every lane in `serveLanes` has reserved slots.
   *
   * Other lanes cannot use reserved slots, even while this lane is idle.
   *
   * @defaultValue `0`
   */
  reserved?: number | undefined;
  /**
   * The number of buckets for this lane (1–50), or a number for each priority (0–50, not all 0). See docs/lanes.md#buckets.
   *
   * A bucket claims and holds jobs, and busy buckets share the slots equally. One bucket is enough for most apps.
   *
   * - A number from 1 to 50 creates that many buckets, each for jobs of all priorities.
   * - An object such as `{ critical: 2, lowest: 0 }` sets 0 to 50 buckets for each priority. A priority that you leave
   *   out gets one bucket. With 0, this node does not serve that priority.
   *
   * More buckets mean more queries, but never more slots. If all running nodes of the lane turn a priority off, `enqueue`,
   * `move` and `moveLane` reject that priority with `PRIORITY_DISABLED`, unless it is `normal`. A schedule with that priority
   * creates no jobs. Existing jobs still run, but late, in a fallback bucket.
   *
   * @defaultValue `1`
   */
  buckets?: number | { readonly [P in JobPriority]?: number | undefined } | undefined;
  /**
   * How many jobs each bucket may claim before slots are free for them (0–10 000).
   *
   * The actual number depends on how fast the handlers are. `0` turns claiming in advance off.
   *
   * - A bucket keeps up to a quarter of a second of work, and releases those jobs if the handlers slow down. A job that has run
   *   before is never claimed ahead.
   * - A job that is claimed ahead counts as `running`, also for `reschedule`, `move`, `moveLane` and `onConflict: 'replace'`.
   *   Until the job ends, it has no `begunAt` and no recorded execution. If the node dies, the job waits for the rescue.
   * - If a lane has mostly fast jobs, its slow jobs are claimed ahead too. To avoid that, give the slow jobs their own lane.
   * - In a database outage, a bucket stops starting jobs at 4 000 unsaved outcomes, or 16 MB of them. A crash would repeat all of
   *   those jobs.
   *
   * @defaultValue `2_000`, or `0` with `maxCrashRedeliveries: 0`
   */
  bufferSize?: number | undefined;
}
