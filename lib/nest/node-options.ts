/**
 * Declares the options of `RatchetModule` that concern one node, as users write them. `RatchetSettings` in options.ts inherits
 * them. As in that file, the comments fill docs/configuration.md, and the defaults must match settings/defaults.ts.
 */
import type { Duration } from '../support/input/values.js';
import type { LaneOptions } from './lane-options.js';

/** The options that say which jobs a node takes, how it proves that it is alive, and how it shuts down. */
export interface NodeSettings {
  /**
   * Whether this process runs jobs: `true`, `'drain'` or `false`. Every process can enqueue jobs. See
   * docs/deployment.md#worker-modes.
   *
   * - `true`: The process also runs jobs and schedules.
   * - `'drain'`: The process runs no jobs, but recovers the jobs of stopped nodes and maintains the tables.
   * - `false`: The process only enqueues, queries and manages jobs. No worker connections are opened.
   *
   * @defaultValue `true`
   */
  worker?: boolean | 'drain' | undefined;
  /**
   * A unique id for this node, of up to 64 characters. See docs/deployment.md#when-a-node-stops.
   *
   * Two processes that run at the same time must not share an id. With a stable id, such as a pod name, a restarted
   * process recovers its interrupted jobs immediately.
   *
   * If two running processes do share an id, the one that started first loses its jobs as if it had crashed, and continues
   * under the id `<id>~<8 hex digits>`.
   *
   * @defaultValue `<hostname>-<pid>-<8 hex digits>`
   */
  nodeId?: string | undefined;
  /**
   * How many jobs this node runs at once (1–10 000). All lanes share these slots.
   *
   * To limit a job across the whole cluster, use the `concurrency` option of `defineJob`.
   *
   * @defaultValue `10`
   */
  concurrency?: number | undefined;
  /**
   * Short for `lanes.default.buckets`. Do not set both.
   *
   * @defaultValue `1`
   */
  buckets?: LaneOptions['buckets'];
  /**
   * The settings of each lane on this node, by lane name. A lane is a separate queue. The node serves the lanes listed
   * here, the default lane and the lanes of its handlers, unless you set `serveLanes`.
   */
  lanes?: Record<string, LaneOptions> | undefined;
  /**
   * Restricts this node to the listed lanes. See docs/lanes.md.
   *
   * This also applies if its handlers or the option `lanes` name others. To serve the default lane, include
   * `'default'`. The node does not claim jobs of other lanes, even if no other node serves them.
   *
   * The node ignores the settings of other lanes, so all nodes can share the same option `lanes`. Each name is trimmed. A name
   * that has a comma, or starts or ends with a quote, fails the boot unless `lanes` has that name too.
   *
   * @defaultValue the default lane, the lanes in `lanes`, and the lanes of this node's handlers
   */
  serveLanes?: readonly string[] | undefined;
  /**
   * How often each lane polls the database for jobs, in case a wakeup was lost. The intervals must be between `'20ms'`
   * and `'1h'`, and satisfy `burst` <= `min` <= `max` <= `deepIdle`.
   *
   * When one lane polls, a single query checks all idle lanes whose own poll is at most half an interval away. So an idle
   * node sends about as many statements for 30 lanes as for one.
   */
  poll?:
    | {
        /**
         * The poll interval while the lane has work.
         *
         * The interval also applies for a short time after work or a wakeup.
         *
         * @defaultValue `'500ms'`
         */
        burst?: Duration | undefined;
        /**
         * The first poll interval once the lane is idle.
         *
         * The interval then grows with the idle time, up to `max`.
         *
         * @defaultValue `'2s'`
         */
        min?: Duration | undefined;
        /**
         * The longest poll interval until the lane has been idle for `deepIdleAfter`.
         *
         * @defaultValue `'10s'`
         */
        max?: Duration | undefined;
        /**
         * The longest poll interval after `deepIdleAfter`. It applies only while the coordinator is connected.
         *
         * @defaultValue `'60s'`
         */
        deepIdle?: Duration | undefined;
        /**
         * The idle time after which `deepIdle` applies (1s–1d).
         *
         * @defaultValue `'5m'`
         */
        deepIdleAfter?: Duration | undefined;
      }
    | undefined;
  /**
   * How this node proves that it is alive, and when other nodes consider it dead.
   *
   * A worker thread sends the heartbeats. Modules that you preload with `--require` or `--import` do not run in that thread,
   * except for the loader of Yarn Plug'n'Play. In these cases, Ratchet warns and uses the main thread instead:
   *
   * - The connection settings contain callbacks in `stream` or `ssl`. A `password` function is not a problem.
   * - The thread cannot start, because of the permission model of Node.js or because Ratchet is bundled.
   * - The thread cannot connect to the database. It takes over again once it is connected.
   */
  heartbeat?:
    | {
        /**
         * The time between heartbeats (100ms–10m). Ratchet adjusts the value to the size and backlog of the cluster,
         * between `min(5s, grace/3)` and `grace/3`.
         *
         * @defaultValue `'10s'`
         */
        interval?: Duration | undefined;
        /**
         * A node that sends no heartbeat for this long is declared dead (1s–1h). If two nodes have different values,
         * the longer one applies between them.
         *
         * Other nodes recover the jobs of a dead node, even without their handlers.
         *
         * A node that was only frozen or disconnected stops claiming after this time. When it learns that it was
         * declared dead, it aborts its handlers with the reason `lost`, and registers again. After an outage of the
         * database, nodes get half of this time to reconnect. A node releases a job whose claim it cannot confirm. If that
         * happens repeatedly, the job waits longer each time.
         *
         * @defaultValue `'30s'`
         */
        grace?: Duration | undefined;
        /**
         * If the event loop is blocked for this long (1s–1d), the node stops sending heartbeats. The liveness check also
         * fails when hung handlers have held every slot for this long.
         *
         * A node without heartbeats is considered dead.
         *
         * @defaultValue `'5m'`
         */
        stallLimit?: Duration | undefined;
      }
    | undefined;
  /**
   * If no node serves a due job's lane or priority for this long (1s–1d), another node with the handler runs the job.
   * See docs/lanes.md#fallback.
   *
   * That node logs a warning that says what the configuration lacks.
   *
   * Only one node does this for a lane, and another node takes over if that node stops. These jobs get free slots before the
   * node's other jobs. Limits apply as usual.
   *
   * @defaultValue `'150s'`
   */
  fallbackAfter?: Duration | undefined;
  /**
   * How long running jobs get to finish when the node shuts down (up to 1d).
   *
   * Jobs that are still running after this time are released and will run again.
   *
   * - Heartbeats continue meanwhile, so no other node takes over a running job.
   * - After half of this time, a job does not start or undo another step, and another node continues the job. Steps inside
   *   your own transaction can use the whole time, so that the transaction can commit.
   * - A wait for `result()` rejects with `RESULT_ABANDONED` once this time has passed since `app.close()` began, and the
   *   node's jobs have ended. After that, `result()` returns only a result that is already stored.
   *
   * The wait never throws, and ends at most 2 seconds after this time. Closing the app can take 2 more seconds. A finished job
   * whose outcome the database rejects is released too. If the database is down, another node rescues these jobs later, as
   * after a crash.
   *
   * @defaultValue `'25s'`
   */
  drainTimeout?: Duration | undefined;
  /** Sets the conditions under which `RatchetHealthIndicator.isReady` reports this process as ready. */
  readiness?:
    | {
        /**
         * Whether a node that has started stops being ready while its heartbeats fail.
         *
         * With `false`, the node stays ready during an outage of the database, and reports `degraded`.
         *
         * @defaultValue `false`
         */
        requireDatabase?: boolean | undefined;
      }
    | undefined;
  /**
   * How long a handler that ignores a timeout or cancel still counts against the `concurrency` of its limits (0–1d).
   *
   * With `0`, the next job can start immediately.
   *
   * @defaultValue `'60s'`
   */
  permitGrace?: Duration | undefined;
  /**
   * Whether the node shuts down on SIGTERM and SIGINT if nothing else listens for them. See
   * docs/deployment.md#process-signals.
   *
   * Afterwards, Ratchet sends the process signal again to end the process.
   *
   * @defaultValue `true`
   */
  shutdownSignals?: boolean | undefined;
}
