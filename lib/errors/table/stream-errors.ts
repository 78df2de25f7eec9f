/** The errors of `ctx.emit` and `scheduler.stream`. row.ts explains the format. */
import { type ErrorTable, INVALID, invalidArgument, UNAVAILABLE } from './row.js';

export const STREAM_ERRORS = {
  /** The `lastEventId` of `stream()` is not the id of an event. The value usually comes from a client's header `Last-Event-ID`. */
  INVALID_EVENT_ID: { name: 'InvalidEventIdError', http: INVALID, describe: invalidArgument },
  /**
   * A value of `ctx.emit` cannot be stored. The call itself does not throw. Its step or handler fails when it returns, and is
   * not retried. See docs/jobs/results.md#restrictions.
   */
  INVALID_STREAM_VALUE: {
    name: 'InvalidStreamValueError',
    describe: (problem: string) => `ctx.emit: ${problem}`,
  },
  /**
   * A job has emitted more than a stream can hold. The step or handler fails when it returns, and is not retried. See
   * docs/jobs/results.md#restrictions.
   */
  STREAM_TOO_LARGE: {
    name: 'StreamTooLargeError',
    describe: (limit: string) =>
      `ctx.emit: The job has emitted more than ${limit}, which is the limit of one stream. ` +
      'Emit less, or go on in a new job with ctx.continue.',
  },
  /**
   * The application closed while a `for await` loop was reading a stream. The job is not affected. An Observable completes
   * instead, so that a browser reconnects.
   */
  STREAM_ABANDONED: {
    name: 'StreamAbandonedError',
    http: UNAVAILABLE,
    describe: (jobId: string) => ({
      text:
        `The application closed before the stream of job ${jobId} had ended. The job itself is not affected. ` +
        'To continue, call stream() in another process, with the id of the last event as lastEventId.',
      fields: { jobId },
    }),
  },
  /** A job was deleted before a reader had all of its values, by `history: 'drop'`, retention or a discard. */
  STREAM_NOT_KEPT: {
    name: 'StreamNotKeptError',
    http: [404, 'The job does not exist.'],
    describe: (jobId: string) => ({
      text:
        `Job ${jobId} was deleted before its stream was read to the end, so values may be missing. ` +
        "If the job has history: 'drop', remove that option, so that its stream stays after the success.",
      fields: { jobId },
    }),
  },
} satisfies ErrorTable;
