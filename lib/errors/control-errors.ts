/** Declares `JobRowHeldError`, which the calls that control one job throw. */
import { RatchetError } from './ratchet-error.js';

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
