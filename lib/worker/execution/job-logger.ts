/**
 * Implements `ctx.logger`: a Nest logger whose context names the job and the execution. `ExecutionContext` creates it.
 * For a job with `keepLogs`, each line is also passed to `LogKeeper`. Logging must never fail the job.
 */
import { inspect, types } from 'node:util';
import { Logger } from '@nestjs/common';
import { errorText } from '../../errors/describe-error.js';
import type { JobContext } from '../../jobs/job-definition.js';
import { neverThrowing } from '../../support/logging/line-logger.js';
import type { JobLogLevel } from '../../store/job-logs.js';
import type { KeptLog } from './log-keeper.js';

type Said = [message: unknown, ...more: unknown[]];

export class JobLogger extends Logger {
  readonly #traceId: string | undefined;
  readonly #kept: KeptLog | undefined;
  readonly #unlessRepeated: (write: () => void) => void;

  /** @param unlessRepeated - calls `write`, except when a replay repeats a line that was already logged. */
  constructor(
    { name, jobId, execution, traceId }: Pick<JobContext, 'name' | 'jobId' | 'execution' | 'traceId'>,
    node: string,
    kept: KeptLog | undefined,
    unlessRepeated = (write: () => void): void => write(),
  ) {
    super(
      `RatchetJob ${name} ${jobId} execution=${execution} node=${node}${traceId ? ` trace=${traceId}` : ''}`,
    );
    this.#traceId = traceId;
    this.#kept = kept;
    this.#unlessRepeated = unlessRepeated;
  }

  override verbose(...said: Said): void {
    this.#say('verbose', said);
  }
  override debug(...said: Said): void {
    this.#say('debug', said);
  }
  override log(...said: Said): void {
    this.#say('log', said);
  }
  override warn(...said: Said): void {
    this.#say('warn', said);
  }
  override error(...said: Said): void {
    this.#say('error', said);
  }
  override fatal(...said: Said): void {
    this.#say('fatal', said);
  }

  #say(level: JobLogLevel, said: Said): void {
    this.#unlessRepeated(() => this.#write(level, said));
  }

  #write(level: JobLogLevel, said: Said): void {
    this.#kept?.add(level, said.map(textOf).join(' '), this.#traceId);
    try {
      super[level](...said);
    } catch {
      // The app's logger may throw on a circular object or a BigInt. That must not fail the job, so log a plain string
      // instead.
      neverThrowing(() => super[level](said.map(textOf).join(' ')))();
    }
  }
}

/**
 * Formats one argument of a log call. An error is shown with its stack and causes, but without its other properties,
 * because the error of an HTTP client contains the request with its credentials.
 */
function textOf(value: unknown): string {
  if (typeof value === 'string') return value;
  try {
    return types.isNativeError(value)
      ? errorText(value)
      : inspect(value, { depth: 4, breakLength: Infinity, compact: true });
  } catch {
    return '[unreadable]';
  }
}
