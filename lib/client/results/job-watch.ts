/** `scheduler.watch()`: what a subscriber is told of the answers that the `ResultWaiter` gets. It asks nothing itself. */
import type { Observable, Observer } from 'rxjs';
import { JobNotFoundError } from '../../errors/control-errors.js';
import type { Duration } from '../../support/input/values.js';
import type { ResultOptions } from '../../jobs/enqueue-options.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { JobStatus } from '../../jobs/job-status.js';
import { keptResult } from '../../jobs/payload-codec.js';
import { GuardedObservable } from '../../events/guarded-observable.js';
import type { EndedJob } from '../../store/job-control.js';
import { ERROR_HEAD_LENGTH, type LiveJob } from '../../store/watched-jobs.js';
import { Waiters } from '../../support/timing/clock.js';
import type { Awaiter } from './awaited-jobs.js';

/** Where a watched job stands. */
export interface JobState<Result = unknown> {
  readonly id: string;
  readonly name: string;
  readonly status: JobStatus;
  /** It has succeeded, failed for good or was canceled: no state follows. */
  readonly ended: boolean;
  readonly failures: number;
  /** The last value of `ctx.progress()`. */
  readonly progress?: unknown;
  /** The first line of its last error, without the stack. */
  readonly error?: string;
  /** Of a success, if it was kept. */
  readonly result?: Result;
  /** Why a success has no `result`: it was larger than `limits.resultBytes`, or unreadable. */
  readonly resultNotKept?: string;
}

/** A state in the shape that `@Sse` sends. */
export interface JobUpdate<Result = unknown> {
  readonly data: JobState<Result>;
}

/** Each subscription, and each `for await`, watches for itself. */
export type JobWatch<Result = unknown> = Observable<JobUpdate<Result>> & AsyncIterable<JobUpdate<Result>>;

export interface WatchOptions extends ResultOptions {
  /** How long a job that is not there may take to be committed, before it counts as unknown. @defaultValue `'2s'` */
  readonly appearWithin?: Duration | undefined;
}

/** One subscription. */
export class Watcher implements Awaiter {
  #last: LiveJob | undefined;
  #told: string | undefined;

  constructor(
    private readonly observer: Observer<JobUpdate>,
    private readonly mayStillAppear: () => boolean,
    private readonly handlers: Pick<HandlerRegistry, 'find'> | undefined,
  ) {}

  /** Of the state that it knows. */
  get mark(): string | undefined {
    return this.#last?.mark;
  }

  get expectsArrival(): boolean {
    return this.#last === undefined && this.mayStillAppear();
  }

  see(job: LiveJob): void {
    this.#last = job;
    this.#tell(job, false);
  }

  end(job: Omit<EndedJob, 'executions' | 'crashes'>): void {
    this.#tell({ ...job, ...keptResult(job.result) }, true);
    this.observer.complete();
  }

  /** To vanish is how a job with `history: 'drop'` succeeds. Any other was deleted, and nobody knows how it ended. */
  miss(id: string): void {
    if (this.#last && this.handlers?.find(this.#last.name)?.definition.history === 'drop')
      this.end({ ...this.#last, status: 'succeeded', error: undefined, result: undefined });
    else this.fail(new JobNotFoundError(id));
  }

  /** No error: a browser reconnects, to a process that lives. */
  abandon(): void {
    this.observer.complete();
  }

  fail(reason: unknown): void {
    this.observer.error(reason);
  }

  #tell(
    { id, name, status, failures, progress, error, result, resultNotKept }: Omit<JobState, 'ended'>,
    ended: boolean,
  ): void {
    const headline =
      status === 'succeeded' ? undefined : error?.slice(0, ERROR_HEAD_LENGTH).split('\n', 1)[0];
    const text = JSON.stringify({
      id,
      name,
      status,
      ended,
      failures,
      progress,
      error: headline,
      result,
      resultNotKept,
    });
    if (text === this.#told) return;
    this.#told = text;
    // Parsed anew: two who watch must not share an object.
    this.observer.next({ data: JSON.parse(text) as JobState });
  }
}

/** A {@link JobWatch}. */
export class JobUpdates extends GuardedObservable<JobUpdate> {
  async *[Symbol.asyncIterator](): AsyncGenerator<JobUpdate> {
    const unread: JobUpdate[] = [];
    const errors: unknown[] = [];
    const news = new Waiters();
    const subscription = this.subscribe({
      next: (update) => {
        unread.push(update);
        news.tell();
      },
      error: (error) => errors.push(error),
    });
    subscription.add(() => news.tell());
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
