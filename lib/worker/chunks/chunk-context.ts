/**
 * The context of a whole chunk. The handler gets it as its second argument. It also takes the place of a job's context
 * in `currentJob()`, `REQUEST`, guards, interceptors and `context.run`.
 *
 * It must never show a value that only some jobs of the chunk have, because the app may derive a tenant from it.
 */
import { setMaxListeners } from 'node:events';
import { isDeepStrictEqual } from 'node:util';
import type { LoggerService } from '@nestjs/common';
import { ratchetError } from '../../errors/catalogue.js';
import { errorHeadline } from '../../errors/describe-error.js';
import type { ChunkContext } from '../../jobs/definition/chunks.js';
import { CONTEXT_ATTRIBUTES } from '../../jobs/definition/job-attributes.js';
import { JobContext } from '../../jobs/definition/job-context.js';
import { type ArrayFinisher, isObjectLiteral } from '../../jobs/values/lazy-values.js';
import { loggerOfJob } from '../../jobs/current-job.js';
import type { StepsAwareContext } from '../../jobs/handler-registry.js';
import type { JobPriority } from '../../jobs/definition/priority.js';
import type { Recurrence } from '../../jobs/definition/recurrence.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { Cleanups } from '../execution/cleanups.js';
import { guardListeners } from '../execution/guarded-signal.js';
import { JobLogger } from '../execution/job-logger.js';
import { ExecutionLog } from '../execution/outcome.js';
import { readCleanup } from '../steps/step-arguments.js';

/** `jobId` and the counters are those of the first job, so that a log line leads to one job of the chunk. */
export class WholeChunkContext extends JobContext implements ChunkContext {
  override readonly jobId: string;
  override readonly name: string;
  override readonly instance: string;
  override readonly tenant: string | undefined;
  override readonly lane: string;
  override readonly priority: JobPriority;
  override readonly execution: number;
  override readonly failures: number;
  override readonly claimSeq: string;
  override readonly scheduledFor: Date;
  override readonly businessKey = undefined;
  override readonly idempotencyKey = undefined;
  override readonly traceId = undefined;
  override readonly recurrence: Recurrence | undefined = undefined;
  readonly #jobs: readonly JobContext[];
  readonly #log: ExecutionLog;
  #signal: AbortSignal | undefined;
  #logger: LoggerService | undefined;
  #cleanups: Cleanups | undefined;
  #hasEnded = false;

  /**
   * @param jobs - The contexts of the chunk's jobs. There is at least one.
   * @param finishArray - Receives the array that the handler returns, before any interceptor can wrap it.
   */
  constructor(
    jobs: readonly JobContext[],
    readonly finishArray: ArrayFinisher,
  ) {
    super();
    const first = jobs[0] as JobContext;
    this.#jobs = jobs;
    this.#log = new ExecutionLog(
      { id: first.jobId, name: first.name, tenant: first.tenant },
      loggerOfJob(first),
    );
    this.jobId = first.jobId;
    this.name = first.name;
    this.instance = first.instance;
    this.tenant = first.tenant;
    this.lane = first.lane;
    this.priority = first.priority;
    this.execution = first.execution;
    this.failures = first.failures;
    this.claimSeq = first.claimSeq;
    this.scheduledFor = first.scheduledFor;
    for (const name of CONTEXT_ATTRIBUTES)
      Object.assign(this, { [name]: sharedPart(jobs.map((job) => job[name])) });
  }

  override get createdAt(): Date {
    return this.#jobs[0]?.createdAt as Date;
  }

  override get maxRetries(): number {
    return this.#jobs[0]?.maxRetries as number;
  }

  override get isLastAttempt(): boolean {
    return this.#jobs.every((job) => job.isLastAttempt);
  }

  override get payload(): unknown {
    return sharedPart(this.#jobs.map(({ payload }) => payload));
  }

  override get metadata(): unknown {
    return sharedPart(this.#jobs.map(({ metadata }) => metadata));
  }

  override get tags(): readonly string[] {
    return (this.#jobs[0]?.tags ?? []).filter((tag) => this.#jobs.every(({ tags }) => tags.includes(tag)));
  }

  override get deadline(): Date | undefined {
    const atMs = Math.min(...this.#jobs.map(({ deadline }) => deadline?.getTime() ?? Infinity));
    return atMs === Infinity ? undefined : new Date(atMs);
  }

  override get signal(): AbortSignal {
    if (this.#signal) return this.#signal;
    const controller = new AbortController();
    setMaxListeners(Number.POSITIVE_INFINITY, controller.signal);
    guardListeners(controller.signal, (error) =>
      this.#log.error(
        `A listener on the chunk's signal failed. This does not change any outcome. ${errorHeadline(error)}`,
      ),
    );
    let left = this.#jobs.length;
    for (const { signal } of this.#jobs) {
      const noteAbort = (): void => {
        left -= 1;
        if (left === 0) controller.abort(signal.reason);
      };
      if (signal.aborted) noteAbort();
      else signal.addEventListener('abort', noteAbort);
    }
    return (this.#signal = controller.signal);
  }

  engineLogger(): EngineLogger {
    return this.#log.logger;
  }

  override get logger(): LoggerService {
    return (this.#logger ??= new JobLogger(this, `chunk=${this.#jobs.length}`, undefined));
  }

  override defer(cleanup: () => unknown): void {
    const isFirst = !this.#cleanups;
    (this.#cleanups ??= new Cleanups(this.#log)).add(readCleanup(cleanup));
    if (isFirst && this.#hasEnded) void this.#cleanups.run();
  }

  /** Runs the cleanups that were passed to `defer`. Never rejects. */
  cleanUp(): Promise<void> | undefined {
    this.#hasEnded = true;
    return this.#cleanups?.run();
  }

  /** See `JobExtras.cleanupDepth`. */
  cleanupDepth(): number | undefined {
    const depths = this.#jobs.flatMap((job) => (job as Partial<StepsAwareContext>).cleanupDepth?.() ?? []);
    return depths.length > 0 ? Math.min(...depths) : undefined;
  }

  jobIds(): readonly string[] {
    return this.#jobs.map(({ jobId }) => jobId);
  }

  override progress(): never {
    throw ratchetError('NEEDS_CHUNK_ITEM', this.name, 'progress');
  }

  override get emit(): () => never {
    return () => {
      throw ratchetError('NEEDS_CHUNK_ITEM', this.name, 'emit');
    };
  }

  override snooze(): never {
    throw ratchetError('NEEDS_CHUNK_ITEM', this.name, 'snooze');
  }

  override cancel(): never {
    throw ratchetError('NEEDS_CHUNK_ITEM', this.name, 'cancel');
  }

  override limit(): never {
    throw ratchetError('NEEDS_CHUNK_ITEM', this.name, 'limit');
  }

  override reportCost(): never {
    throw ratchetError('NEEDS_CHUNK_ITEM', this.name, 'reportCost');
  }

  override enqueue(): Promise<never> {
    return Promise.reject(ratchetError('NEEDS_CHUNK_ITEM', this.name, 'enqueue'));
  }

  override step(): Promise<never> {
    return Promise.reject(noSteps('step'));
  }

  override sleep(): Promise<never> {
    return Promise.reject(noSteps('sleep'));
  }

  override waitForSignal(): Promise<never> {
    return Promise.reject(noSteps('waitForSignal'));
  }

  override waitForAny(): Promise<never> {
    return Promise.reject(noSteps('waitForAny'));
  }

  override continue(): Promise<never> {
    return Promise.reject(noSteps('continue'));
  }

  override commit(): Promise<never> {
    return Promise.reject(noSteps('commit'));
  }

  override changed(): Promise<never> {
    return Promise.reject(noSteps('changed'));
  }

  override all(): Promise<never> {
    return Promise.reject(noSteps('all'));
  }

  override call(): Promise<never> {
    return Promise.reject(noSteps('call'));
  }

  override timer(): never {
    throw noSteps('timer');
  }
}

function noSteps(method: string): Error {
  return ratchetError('STEPS_UNSUPPORTED', `ctx.${method}`, 'cannot run in a handler with the option chunk.');
}

/**
 * Returns what all of the values have in common, or `undefined` if that is nothing. For plain objects, these are the
 * top-level fields that are equal in all of them. A part of a field would be a value that no job has, such as a tenant
 * without its id.
 */
export function sharedPart(values: readonly unknown[]): unknown {
  const [first] = values;
  if (values.every((value) => isDeepStrictEqual(value, first))) return first;
  if (!values.every(isRecord)) return undefined;
  const fields = Object.entries(first as object).filter(
    ([key, field]) => field !== undefined && values.every((value) => isDeepStrictEqual(value[key], field)),
  );
  return fields.length > 0 ? Object.fromEntries(fields) : undefined;
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && isObjectLiteral(value);
}
