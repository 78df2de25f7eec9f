/** The lines of `ctx.logger` that are kept with their job: parts of the port `JobStore`. */

export type JobLogLevel = 'verbose' | 'debug' | 'log' | 'warn' | 'error' | 'fatal';

/** One call of `ctx.logger`, or a note that lines were dropped. */
export interface JobLogLine {
  /** By the clock of the node. */
  readonly at: Date;
  /** As `ctx.execution`. */
  readonly execution: number;
  readonly node: string;
  readonly level: JobLogLevel;
  /** All arguments of the call, as text. */
  readonly message: string;
  readonly traceId?: string;
  /** Only in a note: how many lines it stands for. */
  readonly dropped?: number;
}

/** A line in the store. Job, claim and number name it, and give the order. */
export interface StoredLogLine extends Omit<JobLogLine, 'dropped'> {
  readonly jobId: string;
  readonly claimSeq: string;
  /** Within its claim. */
  readonly number: number;
  /** How many lines are missing right before it. */
  readonly gap: number;
}

/** What one job may keep, over all its executions. Bytes are those of the messages. */
export interface LogLimits {
  readonly logLines: number;
  readonly logBytes: number;
}
