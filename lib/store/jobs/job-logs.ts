/**
 * Declares the `ctx.logger` lines that are stored with their job. The worker writes them with `JobRecords.appendLogs`,
 * and `JobScheduler` reads them.
 */

export type JobLogLevel = 'verbose' | 'debug' | 'log' | 'warn' | 'error' | 'fatal';

/** One call of `ctx.logger`, or a note that lines were dropped. */
export interface JobLogLine {
  /** When the line was logged, by the node's clock. */
  readonly at: Date;
  /** The number of the execution that logged the line, as in `ctx.execution`. */
  readonly execution: number;
  readonly node: string;
  readonly level: JobLogLevel;
  /** All arguments of the call, as text. */
  readonly message: string;
  readonly traceId?: string;
  /** The number of dropped lines. Only set in a note about dropped lines. */
  readonly dropped?: number;
  /** Set if `message` cannot be decrypted, and is the placeholder `"[encrypted]"`. See `JobInfo.unreadable`. */
  readonly unreadable?: Error;
}

/**
 * A log line as the store keeps it. `jobId`, `claimSeq` and `number` together identify the line and define the order.
 */
export interface StoredLogLine extends Omit<JobLogLine, 'dropped'> {
  readonly jobId: string;
  readonly claimSeq: string;
  /** The position of the line among the lines that were logged under the same claim of the job (`claimSeq`). */
  readonly number: number;
  /** The number of lines that were dropped directly before this line. */
  readonly gap: number;
}

/** The maximum log size of one job, across all of its executions. `logBytes` counts only the messages. */
export interface LogLimits {
  readonly logLines: number;
  readonly logBytes: number;
}
