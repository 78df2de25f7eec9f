/**
 * The types of `JobScheduler.watch()`, and the `Watcher` that turns poll results into updates for one subscriber.
 * `ResultWaiter` does the polling. Nothing in this file queries the database.
 */
import type { Observable, Observer } from 'rxjs';
import { ratchetError } from '../../errors/catalogue.js';
import { redactErrorText } from '../../errors/secret-text.js';
import type { Duration } from '../../support/input/values.js';
import type { ResultOptions } from '../../jobs/definition/enqueue-options.js';
import type { JobStatus } from '../../jobs/job-status.js';
import { type JobWithResult, withResult } from '../../jobs/values/result-codec.js';
import { successorIn } from '../../jobs/values/continuation.js';
import type { StoredResult } from '../../jobs/values/recorded.js';
import { GuardedObservable } from '../../events/guarded-observable.js';
import type { EndedJob } from '../../store/jobs/job-control.js';
import { ERROR_HEAD_LENGTH, type LiveJob } from '../../store/jobs/watched-jobs.js';
import { calledChildOf, currentStep } from '../../store/rules/shown-steps.js';
import { defined } from '../../support/collections/defined.js';
import { type InContext, Waiters } from '../../support/timing/clock.js';
import type { Awaiter } from './awaited-jobs.js';

/** The current state of a watched job. */
export interface JobState<Result = unknown> {
  readonly id: string;
  readonly name: string;
  readonly status: JobStatus;
  /** True if the job has succeeded, failed permanently or been canceled. No further update follows. */
  readonly ended: boolean;
  /** The number of executions that have failed so far. */
  readonly failures: number;
  /** The last value that the handler passed to `ctx.progress()`. */
  readonly progress?: unknown;
  /**
   * How far the child jobs of `ctx.all` have come. The field appears when the handler calls `ctx.all`. The final counts
   * stay until the next call, or until the job ends.
   *
   * The counts include children with `history: 'drop'`. A large batch is counted less often, and a batch that ended before the
   * watch began is not reported.
   */
  readonly batch?: WatchedBatch;
  /**
   * The name of the step or wait that the job is in. A step appears once it has run for about a second. Of several
   * parallel ones, this is the latest. A compensation has the name `@undo <step>`.
   */
  readonly step?: string;
  /** The id of the child job, if `step` is a `ctx.call`. Watch that job for its progress. */
  readonly childId?: string;
  /** The first line of the job's last error, up to 500 characters and without the stack trace. */
  readonly error?: string;
  /**
   * The handler's return value, if the job has succeeded and keeps its history.
   *
   * @throws `RESULT_NOT_KEPT` when it is read, if `resultNotKept` is set.
   */
  readonly result?: StoredResult<Result>;
  /** Set if the job has succeeded, but its result was larger than `limits.resultBytes` or was unreadable. */
  readonly resultNotKept?: string;
  /** The id of the job's successor, if the handler has called `ctx.continue`. Watch that job next. */
  readonly continuedAs?: string;
}

/** The counts of the child jobs that a watched job waits for. Calls of `ctx.all` that run at the same time are added up. */
export interface WatchedBatch {
  /** The name of the children's job definition. If several calls run at the same time, it is that of the first call. */
  readonly name: string;
  /** The number of child jobs that have ended, including those that have failed or were canceled. */
  readonly done: number;
  /** The number of child jobs that have been enqueued. */
  readonly total: number;
  readonly failed: number;
  readonly canceled: number;
  /** True while child jobs are still being enqueued, so that `total` can still grow. */
  readonly sending: boolean;
}

/** A job's state, wrapped in the shape that Nest's `@Sse` sends to the client. */
export interface JobUpdate<Result = unknown> {
  readonly data: JobState<Result>;
}

/**
 * The updates of a job, as an Observable and as an async iterable. Each subscription and each `for await` loop watches
 * independently.
 */
export type JobWatch<Result = unknown> = Observable<JobUpdate<Result>> & AsyncIterable<JobUpdate<Result>>;

/** The options of `JobScheduler.watch`. */
export interface WatchOptions extends ResultOptions {
  /**
   * How long to wait for a job that does not exist yet, for example because its transaction is still open. After this
   * time, the watch fails with `JOB_NOT_FOUND`.
   *
   * @defaultValue `'2s'`
   */
  readonly appearWithin?: Duration | undefined;
}

/** One subscription to `watch()`. It emits an update only when the job's state has changed. */
export class Watcher implements Awaiter {
  #last: LiveJob | undefined;
  #lastEmitted: string | undefined;

  constructor(
    private readonly observer: Observer<JobUpdate>,
    private readonly inCallersContext: InContext,
    private readonly mayStillAppear: () => boolean,
    private readonly succeedsByVanishing: (jobName: string) => boolean,
  ) {}

  /**
   * A value that identifies the last job state that this watcher received. A poll passes it to the store, which leaves
   * the job out of the reply if the state is unchanged.
   */
  get mark(): string | undefined {
    return this.#last?.mark;
  }

  get expectsArrival(): boolean {
    return this.#last === undefined && this.mayStillAppear();
  }

  /** @param job - The job's new state, or `undefined` if at most the counts of its batch have changed. */
  update(job: LiveJob | undefined, batch: WatchedBatch | undefined): void {
    this.#last = job ?? this.#last;
    if (!this.#last) return;
    const { status, openRecords = [] } = this.#last;
    const step = currentStep(status, openRecords);
    const childId = calledChildOf(step, openRecords);
    this.#emit({ ...this.#last, ...defined({ batch, step, childId }) }, false);
  }

  end(job: Omit<EndedJob, 'executions' | 'crashes'>): void {
    if (job.unreadable) return this.fail(job.unreadable);
    this.#emit(job, true);
    this.inCallersContext(() => this.observer.complete());
  }

  /**
   * A job with `history: 'drop'` is deleted when it succeeds, so its disappearance is reported as a success. For any
   * other job that disappears, and for a job that was discarded, the outcome is unknown.
   */
  miss(id: string, wasDiscarded: boolean): void {
    if (!wasDiscarded && this.#last && this.succeedsByVanishing(this.#last.name))
      this.end({ ...this.#last, status: 'succeeded', error: undefined, result: undefined });
    else this.fail(ratchetError('JOB_NOT_FOUND', id));
  }

  /**
   * Ends the subscription without an error, because this process is shutting down. A browser that receives the updates
   * as server-sent events then reconnects to another process.
   */
  abandon(): void {
    this.inCallersContext(() => this.observer.complete());
  }

  fail(reason: unknown): void {
    this.inCallersContext(() => this.observer.error(reason));
  }

  #emit(
    {
      id,
      name,
      status,
      failures,
      progress,
      batch,
      step,
      childId,
      error,
      result,
      resultGaps,
    }: Omit<JobState, 'ended'> & Pick<JobWithResult, 'resultGaps'>,
    ended: boolean,
  ): void {
    const line = status === 'succeeded' ? undefined : error?.slice(0, ERROR_HEAD_LENGTH).split('\n', 1)[0];
    // Apps send these updates to browsers, and 0.4.0 stored errors with their secrets.
    const headline = line && redactErrorText(line);
    const continuedAs = successorIn(result);
    const text = JSON.stringify({
      id,
      name,
      status,
      ended,
      failures,
      progress,
      batch,
      step,
      childId,
      error: headline,
      ...(continuedAs ? { continuedAs } : { result }),
    });
    if (text === this.#lastEmitted) return;
    this.#lastEmitted = text;
    // Parsing the JSON makes a copy, so that two subscribers never share an object.
    const { result: copy, ...state } = JSON.parse(text) as JobState;
    const data =
      copy === undefined && !resultGaps ? state : withResult(state, { id, name, result: copy, resultGaps });
    this.inCallersContext(() => this.observer.next({ data }));
  }
}

/** The implementation of `JobWatch`: an Observable that also supports `for await`. */
export class JobUpdates extends GuardedObservable<JobUpdate> {
  async *[Symbol.asyncIterator](): AsyncGenerator<JobUpdate> {
    const unread: JobUpdate[] = [];
    const errors: unknown[] = [];
    const news = new Waiters();
    const subscription = this.subscribe({
      next: (update) => {
        unread.push(update);
        news.notify();
      },
      error: (error) => errors.push(error),
    });
    subscription.add(() => news.notify());
    try {
      while (unread.length > 0 || !subscription.closed) {
        await news.wait(unread.length > 0);
        yield* unread.splice(0);
      }
      if (errors.length > 0) throw errors[0];
    } finally {
      subscription.unsubscribe();
    }
  }
}
