/** The public types of `JobScheduler.stream`. */
import type { Observable } from 'rxjs';
import type { TerminalJobStatus } from '../../jobs/job-status.js';
import type { WatchOptions } from '../results/job-watch.js';

/** One value that the job has passed to `ctx.emit`. */
export interface StreamValue<Value = unknown> {
  readonly type: 'value';
  readonly value: Value;
  /** Identifies the run of a step, or the part of the handler, that has emitted the value. A `drop` names this number. */
  readonly attempt: number;
  /** The name of the step that has emitted the value. Absent for the handler's own code. */
  readonly step?: string;
}

/** Says that a step or the handler runs again. Remove the values of these attempts, and keep all others. */
export interface StreamDrop {
  readonly type: 'drop';
  readonly attempts: readonly number[];
}

/**
 * The last event, which follows the job's last value. It does not have the job's error, because streams go to browsers, and an
 * error can quote a provider or the database.
 */
export interface StreamEnd {
  readonly type: 'end';
  readonly status: TerminalJobStatus;
  /** The id of the job's successor, if the handler has called `ctx.continue`. Read that job's stream next. */
  readonly continuedAs?: string;
}

/** An event of a job's stream, in the shape that Nest's `@Sse` sends to the client. */
export interface StreamEvent<Value = unknown> {
  /** Pass this as `lastEventId` to continue after the event, in any process. */
  readonly id: string;
  readonly data: StreamValue<Value> | StreamDrop | StreamEnd;
}

/** The events of a job, as an Observable and as an async iterable. Each subscription and each `for await` loop reads independently. */
export type JobStream<Value = unknown> = Observable<StreamEvent<Value>> & AsyncIterable<StreamEvent<Value>>;

/** The options of `JobScheduler.stream`. */
export interface StreamOptions extends WatchOptions {
  /**
   * The `id` of the last event that the reader has received, such as the header `Last-Event-ID`. Without it, or with an empty
   * string, the stream starts at the job's first value.
   *
   * If the id belongs to another job, or a failover has lost its value, the reader gets a `drop` of all that it has, and then
   * the stream from the start.
   */
  readonly lastEventId?: string | null | undefined;
}
