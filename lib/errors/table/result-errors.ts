/** The errors of calls that await, find or control jobs. row.ts explains the format. */
import { JobRowHeldError } from '../control-errors.js';
import { JobCanceledError, JobFailedError } from '../result-errors.js';
import { counted, nearest, showValue, wrongValue } from '../wording.js';
import { type ErrorTable, INVALID, invalidArgument, UNAVAILABLE, type WithCause } from './row.js';

const MAX_NAMED_LIMITS = 20;

/** The reason of `RESULT_NOT_KEPT` for a job of a batch that is gone. */
export const JOB_DELETED =
  "The job is no longer stored. It has history: 'drop', or retention has deleted it.";

/** The reason of `RESULT_NOT_KEPT` for the jobs of a chunk whose results cannot be matched to them. */
export const CHUNK_UNMATCHED = 'part of an array that had another length than the chunk';

const FIXES_OF_LOST_RESULTS: Readonly<Record<string, string>> = {
  [JOB_DELETED]:
    "remove history: 'drop' from the definition, or read the result within the retention period.",
  [CHUNK_UNMATCHED]: 'return an array with one entry for each item of the chunk, or return nothing.',
};

export const RESULT_ERRORS = {
  /**
   * A filter or option of `find`, `count` or an action such as `cancel` is invalid. See docs/jobs/managing.md#filters.
   *
   * No job was read or changed.
   */
  INVALID_JOB_FILTER: {
    name: 'InvalidJobFilterError',
    http: INVALID,
    describe: invalidArgument,
  },
  /**
   * The dashboard or command line got an invalid action.
   *
   * Nothing was changed.
   */
  INVALID_ACTION: {
    name: 'InvalidActionError',
    describe: (path: string, value: unknown, allowed: string, options?: WithCause) => ({
      text: `${path} ${wrongValue(value, allowed)}`,
      fields: {
        /** The invalid field of the action, such as `kind`, `id` or `lane`. */
        path,
        value,
        allowed,
      },
      options,
    }),
  },
  /**
   * An action of the dashboard or command line would have changed more jobs than its preview had counted. Nothing was
   * changed. Preview the action again.
   */
  PREVIEW_OUTDATED: {
    name: 'PreviewOutdatedError',
    describe: (previewed: number, matching: number) =>
      `The preview counted ${counted(previewed, 'job')}, but the action would now change ${matching}. ` +
      'Nothing was changed. Preview the action again.',
  },
  /**
   * The database failed during an action on many jobs, after `error.changed` jobs were changed. Repeat the call to
   * change the rest.
   */
  BULK_INTERRUPTED: {
    name: 'BulkInterruptedError',
    retryable: true,
    describe: (
      action: string,
      matched: number,
      changed: number,
      options: { cause: unknown },
      children: number = 0,
    ) => ({
      text:
        `${action}: The database failed after ${[
          ...(changed > 0 || children === 0 ? [counted(changed, 'job')] : []),
          ...(children > 0 ? [counted(children, 'child job')] : []),
        ].join(' and ')} had been changed. ` +
        'All changes so far are kept. Repeat the call with the same filter to continue with the remaining jobs.',
      fields: {
        /** The action that was interrupted, such as `cancel` or `redrive`. */
        action,
        /** The number of matching jobs that are known to have been processed before the failure. */
        matched,
        /** The number of jobs that were certainly changed. The statement that failed may have changed more. */
        changed,
        /** For `redrive`: the number of failed children that were certainly redriven, although they do not match the filter. */
        children,
      },
      options,
    }),
  },
  JOB_ROW_HELD: { class: JobRowHeldError },
  /**
   * The job was never committed, has been deleted or discarded, or does not belong to the caller's tenant. See
   * docs/jobs/managing.md#retention.
   */
  JOB_NOT_FOUND: {
    name: 'JobNotFoundError',
    http: [404, 'The job does not exist.'],
    describe: (
      jobId: string,
      /** Set if the job exists, but the caller acts as a tenant and the job has none. */
      reason?: 'without tenant',
    ) => ({
      text: reason
        ? `Job ${jobId} has no tenant, but the call has one. Enqueue the job with forTenant(id), or make this call ` +
          'with forAllTenants().'
        : `There is no job with the id ${showValue(jobId)}. The job was discarded, was never committed, ` +
          'was deleted after its retention period, ' +
          "or succeeded and was not kept because its definition has history: 'drop'.",
      fields: { jobId },
    }),
  },
  /** `redrive` was called for a job that has not failed. Only jobs in the dead letter can be redriven. */
  JOB_NOT_FAILED: {
    name: 'JobNotFailedError',
    http: [409, 'Only a failed job can be retried.'],
    describe: (jobId: string, status: string) => ({
      text:
        `Job ${jobId} cannot be redriven, because its status is ${status}. ` +
        'Only failed jobs, which are in the dead letter, can be redriven.',
      fields: {
        jobId,
        /** The current status of the job. */
        status,
      },
    }),
  },
  /** No worker has declared a limit with this name, or the job that called `ctx.limit` does not have that limit. */
  LIMIT_NOT_FOUND: {
    name: 'LimitNotFoundError',
    describe: (
      limit: string,
      known: readonly string[],
      /** The name of the job, if the limit was looked up among the limits of one job. */
      jobName?: string,
    ) => {
      const near = nearest(limit, known);
      const listed = known.slice(0, MAX_NAMED_LIMITS).map((name) => showValue(name));
      const [what, fix] =
        jobName === undefined
          ? [
              'No worker has declared a limit',
              'A limit is declared when a worker starts with a handler that uses the limit.',
            ]
          : [
              `Job ${showValue(jobName)} has no limit`,
              'Add the limit to the option limits of defineJob or @Recurring, or use RatchetLimits.hold.',
            ];
      return {
        text:
          `${what} named ${showValue(limit)}. ` +
          (near
            ? `Did you mean ${showValue(near)}?`
            : `${listed.length > 0 ? `Known limits: ${listed.join(', ')}. ` : ''}${fix}`),
        fields: { limit, known },
      };
    },
  },
  JOB_FAILED: { class: JobFailedError },
  /**
   * The result of a job was read, but it was too large or unreadable, or the job of a batch has been deleted. `get()`
   * shows `{ ratchet, reason }` in place of the result.
   *
   * The job will not run again. In a handler, this error fails the job without retries.
   */
  RESULT_NOT_KEPT: {
    name: 'ResultNotKeptError',
    describe: (jobId: string, jobName: string, reason: string) => ({
      text:
        `Job ${showValue(jobName, 200)} (${jobId}) has ended, but its result was not kept: ` +
        `${showValue(reason, 300)}. The job will not run again. For future jobs, ` +
        (FIXES_OF_LOST_RESULTS[reason] ??
          'raise limits.resultBytes, or store the result elsewhere and return a reference to it.'),
      fields: {
        jobId,
        jobName,
        /** The reason why the result was not stored, such as `larger than 256000 bytes`. */
        reason,
      },
    }),
  },
  /**
   * `result()` was called for a job with `history: 'drop'`, whose success leaves nothing to read. Remove that option, or
   * do not await the job.
   *
   * The job itself is not affected. In a handler, this error fails the job without retries.
   */
  RESULT_OF_DROPPED_JOB: {
    name: 'ResultOfDroppedJobError',
    describe: (jobId: string, jobName: string) => ({
      text:
        `Job ${showValue(jobName, 200)} (${jobId}) cannot be awaited, because history: 'drop' deletes it together with ` +
        "its result when it succeeds. The job itself is not affected. Remove history: 'drop' from its definition, " +
        'or do not call result().',
      fields: { jobId, jobName },
    }),
  },
  /**
   * Code has read a member of a result that JSON cannot hold, such as a getter. Return that value as a plain field. See
   * docs/steps.md#results.
   *
   * In a handler, this error fails the job without retries.
   */
  VALUE_NOT_STORED: {
    name: 'ValueNotStoredError',
    describe: (
      /** The step or job whose result was read, such as `step "invoice"`. */
      owner: string,
      path: string,
      /** The words that follow "because it". */
      problem: string,
      fix: string,
    ) => ({
      text: `${path} of ${owner} was not stored, because it ${problem}. ${fix}`,
      fields: {
        /** The member that was read, such as `result.lines[].gross`. */
        path,
      },
    }),
  },
  JOB_CANCELED: { class: JobCanceledError, http: [409, 'The job was canceled.'] },
  /**
   * The job did not end within the `timeout` of `result()`, and continues. With encryption, the job may also have ended
   * while its key is missing.
   */
  RESULT_TIMEOUT: {
    name: 'ResultTimeoutError',
    http: [504, 'The job has not ended in time, and continues.'],
    describe: (
      jobId: string,
      timeoutMs: number,
      /** Set if the job has ended, but the key that decrypts its outcome is unavailable. Becomes the `cause`. */
      keyError?: Error,
    ) => ({
      text: keyError
        ? `Job ${jobId} has ended, but its outcome could not be decrypted within ${timeoutMs} ms. ` +
          `Await result() again when the key is back. The error was: ${keyError.message}`
        : `Job ${jobId} did not end within ${timeoutMs} ms. The job itself is not affected. ` +
          'Await result() again, or call get(id) to see its status.',
      fields: { jobId, timeoutMs },
      options: keyError && { cause: keyError },
    }),
  },
  /** An option of `result()` or `watch()` is invalid. */
  INVALID_RESULT_OPTION: {
    name: 'InvalidResultOptionError',
    describe: (
      option: string,
      value: unknown,
      allowed: string,
      options?: { cause?: unknown; call?: 'result' | 'watch' | 'stream' },
    ) => ({
      text: `${options?.call ?? 'result'}: ${option} ${wrongValue(value, allowed)}`,
      fields: { option, value, allowed },
      options,
    }),
  },
  /**
   * The job id is not a UUID. Pass an id such as `handle.id`.
   *
   * No job was read or changed.
   */
  INVALID_JOB_ID: {
    name: 'InvalidJobIdError',
    http: [400, 'The job id is invalid.'],
    describe: (call: string, value: unknown) => ({
      text:
        `${call}: The job id ` +
        wrongValue(value, 'a UUID. Pass handle.id, or the id of a job that find() returned.'),
      fields: {
        /** The method that was called, such as `handle` or `cancel`. */
        call,
        value,
      },
    }),
  },
  /**
   * `result()` found that the job has a different definition than the one passed to `enqueue` or `handle`. Check
   * whether two definitions use the same idempotency key or business key.
   */
  RESULT_OF_OTHER_JOB: {
    name: 'ResultOfOtherJobError',
    describe: (jobId: string, jobName: string, expectedName: string) => ({
      text:
        `Job ${jobId} is a ${showValue(jobName, 200)} job, but the handle was created for ` +
        `${showValue(expectedName, 200)}. Call handle(definition, id) with the job's own definition, ` +
        'or call handle(id) without a definition.',
      fields: {
        jobId,
        /** The actual name of the job. */
        jobName,
        /** The name of the definition that the handle was created with. */
        expectedName,
      },
    }),
  },
  /** A handler awaited the result of its own job, and would have waited forever. */
  RESULT_OF_ITSELF: {
    name: 'ResultOfItselfError',
    describe: (jobId: string, jobName: string) => ({
      text:
        `Job ${showValue(jobName, 200)} (${jobId}) awaits its own result. It would wait forever, ` +
        'because the result only exists after the handler returns. Await another job, or return the value.',
      fields: { jobId, jobName },
    }),
  },
  /**
   * `result()` was awaited inside the transaction that has enqueued or canceled the job, for example in a transactional
   * handler or in `dataSource.transaction()`. That job can only end after the commit.
   */
  RESULT_OF_UNCOMMITTED: {
    name: 'ResultOfUncommittedError',
    describe: (jobId: string, jobName: string | undefined) => ({
      text:
        `${jobName === undefined ? 'A callback' : `Job ${showValue(jobName, 200)}`} awaits job ${jobId}, which it ` +
        'enqueued in its own transaction. That job can only run after the commit. Await the result after the ' +
        'transaction, or enqueue the job outside the transaction with transaction: false. The same applies to a cancel.',
      fields: {
        /** The id of the awaited job. */
        jobId,
        /** The name of the job whose handler is waiting. It is undefined outside a job. */
        jobName,
      },
    }),
  },
  /**
   * The application closed, or its `drainTimeout` passed, while `result()` was waiting. The job or batch itself is not
   * affected.
   */
  RESULT_ABANDONED: {
    name: 'ResultAbandonedError',
    http: UNAVAILABLE,
    describe: (jobId: string, kind: 'job' | 'batch' = 'job') => ({
      text:
        `The application closed before the result of ${kind} ${jobId} was known. ` +
        `The ${kind} itself is not affected. To get the result, await ` +
        `${kind === 'job' ? 'handle' : 'batch'}(id).result() in another process.`,
      fields: {
        /** The id of the job, or of the batch. */
        jobId,
      },
    }),
  },
} satisfies ErrorTable;
