/** `ctx.logger`: Nest's own logger, under a context that names the execution. It also hands its lines to whoever keeps them. */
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

  /** @param unlessRepeated - calls `write`, unless a replay repeats the line. */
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
      // An application's logger that stumbles over a cycle or a BigInt must not fail the job.
      neverThrowing(() => super[level](said.map(textOf).join(' ')))();
    }
  }
}

/** Of an error its stack and causes, and not its properties: those of an HTTP client hold the request, with its credentials. */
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
