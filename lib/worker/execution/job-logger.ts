/**
 * Implements `ctx.logger`: a Nest logger whose context names the job and the execution. `ExecutionContext` creates it.
 * For a job with `keepLogs`, each line is also passed to `LogKeeper`. Logging must never fail the job.
 */
import { inspect } from 'node:util';
import { Logger } from '@nestjs/common';
import { errorText } from '../../errors/describe-error.js';
import type { JobContext } from '../../jobs/definition/job-context.js';
import type { JobLogLevel } from '../../store/jobs/job-logs.js';
import type { KeptLog } from './log-keeper.js';
import { logAbout, type LoggedJob } from './outcome.js';
import { DEFAULT_INSTANCE } from '../../jobs/rules/instance-route.js';

type LogArguments = [message: unknown, ...more: unknown[]];

export class JobLogger extends Logger {
  readonly #job: LoggedJob;
  readonly #traceId: string | undefined;
  readonly #keptLog: KeptLog | undefined;
  readonly #unlessRepeated: (write: () => void) => void;

  /**
   * @param scope - Names the node or the chunk in the logger's context, such as `node=web-1`.
   * @param unlessRepeated - calls `write`, except when a replay repeats a line that was already logged.
   */
  constructor(
    {
      name,
      jobId,
      execution,
      traceId,
      tenant,
      instance = DEFAULT_INSTANCE,
    }: Pick<JobContext, 'name' | 'jobId' | 'execution'> &
      Partial<Pick<JobContext, 'traceId' | 'tenant' | 'instance'>>,
    scope: string,
    kept: KeptLog | undefined,
    unlessRepeated = (write: () => void): void => write(),
  ) {
    const context = instance === DEFAULT_INSTANCE ? 'RatchetJob' : `RatchetJob:${instance}`;
    super(`${context} ${name} ${jobId} execution=${execution} ${scope}${traceId ? ` trace=${traceId}` : ''}`);
    this.#job = { id: jobId, name, executions: execution, tenant };
    this.#traceId = traceId;
    this.#keptLog = kept;
    this.#unlessRepeated = unlessRepeated;
  }

  override verbose(...args: LogArguments): void {
    this.#logUnlessRepeated('verbose', args);
  }
  override debug(...args: LogArguments): void {
    this.#logUnlessRepeated('debug', args);
  }
  override log(...args: LogArguments): void {
    this.#logUnlessRepeated('log', args);
  }
  override warn(...args: LogArguments): void {
    this.#logUnlessRepeated('warn', args);
  }
  override error(...args: LogArguments): void {
    this.#logUnlessRepeated('error', args);
  }
  override fatal(...args: LogArguments): void {
    this.#logUnlessRepeated('fatal', args);
  }

  #logUnlessRepeated(level: JobLogLevel, args: LogArguments): void {
    this.#unlessRepeated(() => this.#write(level, args));
  }

  #write(level: JobLogLevel, args: LogArguments): void {
    this.#keptLog?.add(level, args.map(textOf).join(' '), this.#traceId);
    logAbout(this.#job, () => {
      try {
        super[level](...args);
      } catch {
        // The app's logger may throw on a circular object or a BigInt. That must not fail the job, so log a plain string
        // instead.
        super[level](args.map(textOf).join(' '));
      }
    });
  }
}

/**
 * Formats one argument of a log call. An error is shown with its stack and causes, but without its other properties,
 * because the error of an HTTP client contains the request with its credentials.
 */
function textOf(value: unknown): string {
  if (typeof value === 'string') return value;
  try {
    return Error.isError(value)
      ? errorText(value)
      : inspect(value, { depth: 4, breakLength: Infinity, compact: true });
  } catch {
    return '[unreadable]';
  }
}
