/** Errors of calls that find or steer jobs, buckets, lanes and nodes, or listen to events. */
import { RatchetError } from './ratchet-error.js';
import { counted, showValue, wrongValue } from './wording.js';

/** A filter, or another argument of `find`, `count` or an action on jobs, cannot be right. Nothing was asked or changed. */
export class InvalidJobFilterError extends RatchetError {
  override readonly code = 'INVALID_JOB_FILTER';

  constructor(
    /** The method: `find`, `cancel`. */
    readonly call: string,
    /** Where: a condition of the filter (`status[1]`, `created.from`), or `options.limit`, `when.delay`. */
    readonly path: string,
    readonly value: unknown,
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    super(`INVALID_JOB_FILTER: ${call}: ${path} ${wrongValue(value, allowed)}`, options);
  }
}

/** What the dashboard or the command line was asked to do is no action. Nothing was changed. */
export class InvalidActionError extends RatchetError {
  override readonly code = 'INVALID_ACTION';

  constructor(
    /** Where: `kind`, `id`, `lane`. */
    readonly path: string,
    readonly value: unknown,
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    super(`INVALID_ACTION: ${path} ${wrongValue(value, allowed)}`, options);
  }
}

/** The database failed while an action on many jobs was under way: what is done stays done. */
export class BulkInterruptedError extends RatchetError {
  override readonly code = 'BULK_INTERRUPTED';
  override readonly retryable = true;

  constructor(
    /** `cancel`, `redrive`, … */
    readonly action: string,
    /** Jobs that had their turn, as far as it is known. */
    readonly matched: number,
    /** Those of them that were changed, for certain; of the statement that failed nobody knows. */
    readonly changed: number,
    options: { cause: unknown },
  ) {
    super(
      `BULK_INTERRUPTED: ${action}: the database failed after ${counted(changed, 'changed job')}, and what is changed stays so; ` +
        'call it again with the same filter, it goes on with the rest',
      options,
    );
  }
}

/** The session that keeps a row locked, as the server's list of sessions has it. */
export interface RowHolder {
  /** For `pg_terminate_backend`. */
  readonly pid: number;
  /** Its `application_name`; empty when it has none. */
  readonly application: string;
  /** `idle in transaction`, `active`, …; absent when you may not see it. */
  readonly state?: string;
  /** Milliseconds since its transaction began; absent when you may not see it. */
  readonly openForMs?: number;
}

/** Another transaction keeps the row of a job locked: the call waited some seconds, and changed nothing. */
export class JobRowHeldError extends RatchetError {
  override readonly code = 'JOB_ROW_HELD';
  override readonly retryable = true;

  constructor(
    /** `cancel`, `redrive`, `pause`, `resume`, `reschedule`. */
    readonly action: string,
    readonly id: string,
    /** Who has it; undefined when that could not be found out, or it has let go since. */
    readonly holder?: RowHolder,
    options?: { cause?: unknown },
  ) {
    const row = action === 'redrive' ? 'the row or the business key' : 'the row';
    super(
      `JOB_ROW_HELD: ${action}: ${row} of job ${id} is held by another transaction${holder ? ` (${describeHolder(holder)})` : ''}; ` +
        'nothing was changed, try again when it ends',
      options,
    );
  }
}

function describeHolder({ pid, application, state, openForMs }: RowHolder): string {
  const what = state === undefined ? '' : `, ${state}`;
  const since = openForMs === undefined ? '' : `, open for ${String(Math.round(openForMs / 1_000))} s`;
  return `session ${String(pid)} of "${application}"${what}${since}`;
}

/** An argument of `RatchetBuckets` cannot be right. Nothing was changed. */
export class InvalidBucketArgumentError extends RatchetError {
  override readonly code = 'INVALID_BUCKET_ARGUMENT';

  constructor(
    /** The method: `drainBucket`, `moveLane`. */
    readonly call: string,
    /** Which: `lane`, `from`, `options.priority`. */
    readonly argument: string,
    readonly value: unknown,
    readonly allowed: string,
  ) {
    super(`INVALID_BUCKET_ARGUMENT: ${call}: ${argument} ${wrongValue(value, allowed)}`);
  }
}

/** There is no such bucket (any more). */
export class BucketNotFoundError extends RatchetError {
  override readonly code = 'BUCKET_NOT_FOUND';

  constructor(readonly bucket: string) {
    super(
      `BUCKET_NOT_FOUND: drainBucket: ${showValue(bucket)} is no bucket: it was never there, or its node has removed it; list() names those that are`,
    );
  }
}

/** No node of that id is registered (any more). */
export class NodeNotFoundError extends RatchetError {
  override readonly code = 'NODE_NOT_FOUND';

  constructor(
    readonly call: string,
    readonly node: string,
  ) {
    super(
      `NODE_NOT_FOUND: ${call}: ${showValue(node)} is no node: it was never registered, has left, or was declared dead; RatchetMonitor.nodes() names those that are`,
    );
  }
}

/** The node was drained by hand: it opens no bucket until `undrainNode`, or until its process starts again. */
export class NodeCordonedError extends RatchetError {
  override readonly code = 'NODE_CORDONED';

  constructor(readonly node: string) {
    super(
      `NODE_CORDONED: node ${showValue(node)} was drained by hand and opens no bucket; RatchetBuckets.undrainNode(${showValue(node)}) lets it serve again`,
    );
  }
}

/** Every live node that serves the lane has switched the priority off: nobody would run the job. Your transaction can go on. */
export class PriorityDisabledError extends RatchetError {
  override readonly code = 'PRIORITY_DISABLED';

  constructor(
    /** What was refused: the job, by the name of its definition; the call, `moveLane`. */
    readonly what: string,
    readonly lane: string,
    readonly priority: 'lowest' | 'low' | 'normal' | 'high' | 'critical',
    /** Those that serve the lane, by id. */
    readonly nodes: readonly string[],
  ) {
    super(
      `PRIORITY_DISABLED: ${showValue(what)}: priority "${priority}" of lane ${showValue(lane)} is switched off by ${whom(nodes)}; ` +
        'give the job another priority or lane, or give the priority a bucket (option "buckets" of the lane, not 0) on one of them',
    );
  }
}

const MOST_NAMED = 5;

function whom(nodes: readonly string[]): string {
  if (nodes.length === 0) return 'every node that serves it';
  const named = nodes.slice(0, MOST_NAMED).join(', ');
  const more = nodes.length > MOST_NAMED ? `, and ${nodes.length - MOST_NAMED} more` : '';
  return `${counted(nodes.length, 'node')}, all that serve it (${named}${more})`;
}

/** `RatchetEvents.on` was asked for an event that there is not. */
export class UnknownEventError extends RatchetError {
  override readonly code = 'UNKNOWN_EVENT';

  constructor(
    readonly event: unknown,
    near: string | undefined,
    known: readonly string[],
  ) {
    super(
      `UNKNOWN_EVENT: RatchetEvents.on: there is no event ${showValue(event)}; ` +
        (near ? `did you mean '${near}'?` : `there are ${known.join(', ')}`),
    );
  }
}

/** What `RatchetEvents.on` was given to call cannot be called. */
export class InvalidListenerError extends RatchetError {
  override readonly code = 'INVALID_LISTENER';

  constructor(
    readonly event: string,
    listener: unknown,
  ) {
    super(
      `INVALID_LISTENER: RatchetEvents.on('${event}'): ${showValue(listener)} is no function; give one that takes the event`,
    );
  }
}

/** There is no such job (any more). */
export class JobNotFoundError extends RatchetError {
  override readonly code = 'JOB_NOT_FOUND';

  constructor(readonly jobId: string) {
    super(
      `JOB_NOT_FOUND: ${showValue(jobId)} is no job: it was never committed, retention has removed it, or it succeeded and its definition keeps nothing (history: 'drop')`,
    );
  }
}

/** Only a job in the dead letter can be redriven. */
export class JobNotFailedError extends RatchetError {
  override readonly code = 'JOB_NOT_FAILED';

  constructor(
    readonly jobId: string,
    readonly status: string,
  ) {
    super(
      `JOB_NOT_FAILED: redrive: job ${jobId} is ${status}; only a failed job, which rests in the dead letter, can be redriven`,
    );
  }
}
