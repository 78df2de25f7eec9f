/**
 * The errors of calls that find or control jobs, buckets, lanes and nodes, and of `RatchetEvents.on`. Most are thrown
 * by the services in lib/client.
 */
import { RatchetError } from './ratchet-error.js';
import { counted, listFirst, showValue, wrongValue } from './wording.js';

/**
 * A filter or option of `find`, `count` or an action such as `cancel` is invalid. See docs/jobs/finding.md#filters.
 *
 * No job was read or changed.
 */
export class InvalidJobFilterError extends RatchetError {
  override readonly code = 'INVALID_JOB_FILTER';

  constructor(
    /** The method that was called, such as `find` or `cancel`. */
    readonly call: string,
    /** The path of the invalid value, such as `status[1]` or `created.from` in the filter, or `options.limit`. */
    readonly path: string,
    readonly value: unknown,
    /** The valid values, such as `a string`, or the rule that was broken, such as `cannot be empty`. */
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    super(`INVALID_JOB_FILTER: ${call}: ${path} ${wrongValue(value, allowed)}`, options);
  }
}

/**
 * The dashboard or command line got an invalid action.
 *
 * Nothing was changed.
 */
export class InvalidActionError extends RatchetError {
  override readonly code = 'INVALID_ACTION';

  constructor(
    /** The invalid field of the action, such as `kind`, `id` or `lane`. */
    readonly path: string,
    readonly value: unknown,
    /** The valid values, such as `a string`, or the rule that was broken, such as `cannot be empty`. */
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    super(`INVALID_ACTION: ${path} ${wrongValue(value, allowed)}`, options);
  }
}

/**
 * The database failed during an action on many jobs, after `error.changed` jobs were changed. Repeat the call to change
 * the rest.
 */
export class BulkInterruptedError extends RatchetError {
  override readonly code = 'BULK_INTERRUPTED';
  override readonly retryable = true;

  constructor(
    /** The action that was interrupted, such as `cancel` or `redrive`. */
    readonly action: string,
    /** The number of matching jobs that are known to have been processed before the failure. */
    readonly matched: number,
    /** The number of jobs that were certainly changed. The statement that failed may have changed more. */
    readonly changed: number,
    options: { cause: unknown },
  ) {
    super(
      `BULK_INTERRUPTED: ${action}: The database failed after ${counted(changed, 'job')} had been changed. ` +
        'All changes so far are kept. Repeat the call with the same filter to continue with the remaining jobs.',
      options,
    );
  }
}

/** The database session that has locked the row of a job, as shown in `pg_stat_activity`. */
export interface RowHolder {
  /** The process id of the session. Pass it to `pg_terminate_backend` to end the session. */
  readonly pid: number;
  /** The `application_name` of the session, or an empty string if the session has none. */
  readonly application: string;
  /**
   * The state of the session, such as `idle in transaction` or `active`. Absent if your database role may not see it.
   */
  readonly state?: string;
  /** How long the transaction has been open, in milliseconds. Absent if your database role may not see it. */
  readonly openForMs?: number;
}

/**
 * Another database session (`error.holder`) has locked the job's row. Try again when its transaction has ended.
 *
 * The call waited a few seconds for the lock, and then gave up without changing anything.
 */
export class JobRowHeldError extends RatchetError {
  override readonly code = 'JOB_ROW_HELD';
  override readonly retryable = true;

  constructor(
    /** The action that failed, such as `cancel`, `redrive`, `pause`, `resume` or `reschedule`. */
    readonly action: string,
    /** The id of the job. */
    readonly id: string,
    /** The session that holds the lock. `undefined` if the session is unknown, or has released the lock by now. */
    readonly holder?: RowHolder,
    options?: { cause?: unknown },
  ) {
    const row = action === 'redrive' ? 'the row or the business key' : 'the row';
    super(
      `JOB_ROW_HELD: ${action}: Another transaction has locked ${row} of job ${id}` +
        `${holder ? ` (${describeHolder(holder)})` : ''}. ` +
        'Nothing was changed. Try again when that transaction has ended.',
      options,
    );
  }
}

function describeHolder({ pid, application, state, openForMs }: RowHolder): string {
  const what = state === undefined ? '' : `, ${state}`;
  const since = openForMs === undefined ? '' : `, open for ${String(Math.round(openForMs / 1_000))} s`;
  return `session ${String(pid)} of "${application}"${what}${since}`;
}

/**
 * An argument of `RatchetBuckets` is invalid.
 *
 * Nothing was changed.
 */
export class InvalidBucketArgumentError extends RatchetError {
  override readonly code = 'INVALID_BUCKET_ARGUMENT';

  constructor(
    /** The method that was called, such as `drainBucket` or `moveLane`. */
    readonly call: string,
    /** The invalid argument, such as `lane`, `from` or `options.priority`. */
    readonly argument: string,
    readonly value: unknown,
    /** The valid values, such as `a string`, or the rule that was broken, such as `cannot be empty`. */
    readonly allowed: string,
  ) {
    super(`INVALID_BUCKET_ARGUMENT: ${call}: ${argument} ${wrongValue(value, allowed)}`);
  }
}

/**
 * No bucket has this id.
 *
 * The bucket never existed, or its node has removed it.
 */
export class BucketNotFoundError extends RatchetError {
  override readonly code = 'BUCKET_NOT_FOUND';

  constructor(readonly bucket: string) {
    super(
      `BUCKET_NOT_FOUND: drainBucket: There is no bucket with the id ${showValue(bucket)}. ` +
        'It never existed, or its node has removed it. Call RatchetBuckets.list() to see the current buckets.',
    );
  }
}

/**
 * No registered node has this id.
 *
 * The node never existed, has left the cluster, or was declared dead.
 */
export class NodeNotFoundError extends RatchetError {
  override readonly code = 'NODE_NOT_FOUND';

  constructor(
    readonly call: string,
    readonly node: string,
  ) {
    super(
      `NODE_NOT_FOUND: ${call}: There is no node with the id ${showValue(node)}. It was never registered, has left ` +
        'the cluster, or was declared dead. Call RatchetMonitor.nodes() to see the current nodes.',
    );
  }
}

/** The node was drained manually, so it cannot open a bucket. Call `buckets.undrainNode`, or restart the node. */
export class NodeCordonedError extends RatchetError {
  override readonly code = 'NODE_CORDONED';

  constructor(readonly node: string) {
    super(
      `NODE_CORDONED: Node ${showValue(node)} was drained manually, so it cannot open a bucket. ` +
        `Call RatchetBuckets.undrainNode(${showValue(node)}) to let it run jobs again.`,
    );
  }
}

/**
 * All nodes of the lane have turned this priority off. See docs/buckets.md#buckets-by-priority.
 *
 * If you passed a transaction to the call, that transaction is still usable.
 */
export class PriorityDisabledError extends RatchetError {
  override readonly code = 'PRIORITY_DISABLED';

  constructor(
    /** The name of the rejected job, or `moveLane` or `move` if that call was rejected. */
    readonly what: string,
    readonly lane: string,
    readonly priority: 'lowest' | 'low' | 'normal' | 'high' | 'critical',
    /** The ids of the nodes that serve the lane. */
    readonly nodes: readonly string[],
  ) {
    super(
      `PRIORITY_DISABLED: ${showValue(what)}: Priority "${priority}" of lane ${showValue(lane)} is turned off on ` +
        `${describeNodes(nodes)}, so jobs with this priority would never run. Use another priority or lane, ` +
        'or give this priority at least 1 bucket in the "buckets" option of the lane on one of those nodes.',
    );
  }
}

const MAX_NAMED_NODES = 5;

function describeNodes(nodes: readonly string[]): string {
  if (nodes.length === 0) return 'every node that serves the lane';
  return `every node that serves the lane (${counted(nodes.length, 'node')}: ${listFirst(nodes, MAX_NAMED_NODES)})`;
}

/** `RatchetEvents.on` was called with an unknown event name. See docs/jobs/events.md. */
export class UnknownEventError extends RatchetError {
  override readonly code = 'UNKNOWN_EVENT';

  constructor(
    readonly event: unknown,
    near: string | undefined,
    known: readonly string[],
  ) {
    super(
      `UNKNOWN_EVENT: RatchetEvents.on: There is no event named ${showValue(event)}. ` +
        (near ? `Did you mean '${near}'?` : `The events are ${known.join(', ')}.`),
    );
  }
}

/** The listener passed to `RatchetEvents.on` is not a function. */
export class InvalidListenerError extends RatchetError {
  override readonly code = 'INVALID_LISTENER';

  constructor(
    readonly event: string,
    listener: unknown,
  ) {
    super(
      `INVALID_LISTENER: RatchetEvents.on('${event}'): The listener ` +
        wrongValue(listener, 'a function that takes the event'),
    );
  }
}

/** The job was never committed, or has been deleted or discarded. See docs/jobs/retention.md. */
export class JobNotFoundError extends RatchetError {
  override readonly code = 'JOB_NOT_FOUND';

  constructor(readonly jobId: string) {
    super(
      `JOB_NOT_FOUND: There is no job with the id ${showValue(jobId)}. The job was discarded, was never committed, ` +
        'was deleted after its retention period, ' +
        "or succeeded and was not kept because its definition has history: 'drop'.",
    );
  }
}

/** `redrive` was called for a job that has not failed. Only jobs in the dead letter can be redriven. */
export class JobNotFailedError extends RatchetError {
  override readonly code = 'JOB_NOT_FAILED';

  constructor(
    readonly jobId: string,
    /** The current status of the job. */
    readonly status: string,
  ) {
    super(
      `JOB_NOT_FAILED: Job ${jobId} cannot be redriven, because its status is ${status}. ` +
        'Only failed jobs, which are in the dead letter, can be redriven.',
    );
  }
}
