/** The half of `JobScheduler` that changes stored jobs, by id or by filter. `JobControl` runs the actions. */
import type {
  BulkOptions,
  BulkOutcome,
  BulkPreview,
  CancelOptions,
  JobDestination,
  JobFilter,
  MaybePreviewOptions,
  PreviewOptions,
  RescheduleTime,
} from '../jobs/job-filter.js';
import { isSingleJob, readJobId, readMove, readWhen } from './job-arguments.js';
import type { JobSchedulerParts } from './job-scheduler-parts.js';
import { recordActions } from './replayable-actions.js';
import { CallersJobs } from './tenants/callers-jobs.js';

/**
 * The methods of {@link JobScheduler} that change stored jobs. Inject `JobScheduler` to use them.
 *
 * @hideconstructor
 */
export abstract class JobActions {
  static {
    const rules = { label: 'scheduler', tenantOf: (self: JobActions) => self.#caller.tenant() };
    const inTransaction = (self: JobActions): boolean => self.#parts.intake.inTransaction();
    recordActions(this.prototype, ['cancel'], { ...rules, inTransaction });
    recordActions(
      this.prototype,
      ['abandon', 'pause', 'resume', 'redrive', 'discard', 'reschedule', 'move'],
      rules,
    );
  }

  readonly #parts: JobSchedulerParts;
  readonly #caller: CallersJobs;

  constructor(parts: JobSchedulerParts) {
    this.#parts = parts;
    this.#caller = new CallersJobs(parts);
  }

  /**
   * Cancels one job, or all jobs that match a filter. A job that is not running ends immediately. For a running job,
   * `ctx.signal` is aborted with the reason `canceled`, and the handler's result is discarded.
   * If the job has steps with compensations, its undo runs before the job ends. The job keeps its business key meanwhile,
   * and a second cancel returns false.
   *
   * For an id, or a filter with `id` or `businessKey`, the option `transaction` makes the cancel part of your transaction.
   *
   * @returns For an id: true if the job was canceled, or false if the job had already ended or does not exist. For a
   * filter: the numbers of matched and changed jobs. With `preview: true`, the jobs are only counted.
   * @throws `INVALID_JOB_ID` if the target is neither a UUID nor a filter.
   * @throws `INVALID_JOB_FILTER` if the filter is invalid or has no condition.
   * @throws `BULK_INTERRUPTED` (`retryable`) if the database failed partway through the matching jobs.
   * @throws JobRowHeldError (`retryable`) for an id, if another transaction keeps the job's row locked. The error names
   * that database session.
   *
   * @example
   * if (!(await scheduler.cancel(id))) throw new ConflictException('too late');
   * await scheduler.cancel({ name: SendInvoice, started: false }, { preview: true }); // { matched: 3120 }
   */
  cancel(id: string): Promise<boolean>;
  cancel(id: string, options: CancelOptions | undefined): Promise<boolean>;
  cancel(filter: JobFilter, options: PreviewOptions): Promise<BulkPreview>;
  cancel(filter: JobFilter, options?: BulkOptions & CancelOptions): Promise<BulkOutcome>;
  cancel(target: string | JobFilter, options: CancelOptions | undefined): Promise<boolean | BulkOutcome>;
  cancel(filter: JobFilter, options?: MaybePreviewOptions): Promise<BulkOutcome | BulkPreview>;
  cancel(target: string | JobFilter): Promise<boolean | BulkOutcome>;
  async cancel(
    target: string | JobFilter,
    options?: MaybePreviewOptions & CancelOptions,
  ): Promise<boolean | BulkOutcome | BulkPreview> {
    return await this.#caller.control().cancelTarget(this.#parts.intake, target, options);
  }

  /**
   * Cancels jobs without running the compensations of their steps, or stops compensations that have already started.
   * Use this when the job's handler no longer exists, or when you undo its work by hand.
   *
   * The effects of the finished steps remain. A job ends as `canceled`, even if its compensations were running because
   * the job had failed.
   *
   * @returns The same values as {@link JobActions.cancel}.
   * @throws The same errors as {@link JobActions.cancel}.
   */
  abandon(id: string): Promise<boolean>;
  abandon(filter: JobFilter, options: PreviewOptions): Promise<BulkPreview>;
  abandon(filter: JobFilter, options?: BulkOptions): Promise<BulkOutcome>;
  abandon(filter: JobFilter, options?: MaybePreviewOptions): Promise<BulkOutcome | BulkPreview>;
  abandon(target: string | JobFilter): Promise<boolean | BulkOutcome>;
  async abandon(
    target: string | JobFilter,
    options?: MaybePreviewOptions,
  ): Promise<boolean | BulkOutcome | BulkPreview> {
    return await this.#caller.control().act('abandon', { kind: 'cancel', abandon: true }, target, options);
  }

  /**
   * Pauses one job, or all jobs that match a filter. A paused job does not start until you resume it.
   *
   * A running job is not interrupted, and gets `JobInfo.pauseRequested` instead. The pause takes effect if the job has
   * to run again, after a retry, snooze, release or rescue. If the current execution ends the job, the pause has no
   * effect.
   *
   * @returns For an id: true if the job is paused or has a pause request, or false if the job has ended or does not
   * exist. For a filter: the same counts as {@link JobActions.cancel}.
   * @throws The same errors as {@link JobActions.cancel}.
   *
   * @example
   * await scheduler.pause({ lane: 'mail', started: false });
   */
  pause(id: string): Promise<boolean>;
  pause(filter: JobFilter, options: PreviewOptions): Promise<BulkPreview>;
  pause(filter: JobFilter, options?: BulkOptions): Promise<BulkOutcome>;
  pause(filter: JobFilter, options?: MaybePreviewOptions): Promise<BulkOutcome | BulkPreview>;
  pause(target: string | JobFilter): Promise<boolean | BulkOutcome>;
  async pause(
    target: string | JobFilter,
    options?: MaybePreviewOptions,
  ): Promise<boolean | BulkOutcome | BulkPreview> {
    return await this.#caller.control().act('pause', { kind: 'pause' }, target, options);
  }

  /**
   * Resumes paused jobs, so that each job can start when due. This also removes the pause request of a running job.
   *
   * @returns For an id: true if the job was paused or had a pause request. For a filter: the same counts as
   * {@link JobActions.cancel}.
   * @throws The same errors as {@link JobActions.cancel}.
   *
   * @example
   * await scheduler.resume({ lane: 'mail' });
   */
  resume(id: string): Promise<boolean>;
  resume(filter: JobFilter, options: PreviewOptions): Promise<BulkPreview>;
  resume(filter: JobFilter, options?: BulkOptions): Promise<BulkOutcome>;
  resume(filter: JobFilter, options?: MaybePreviewOptions): Promise<BulkOutcome | BulkPreview>;
  resume(target: string | JobFilter): Promise<boolean | BulkOutcome>;
  async resume(
    target: string | JobFilter,
    options?: MaybePreviewOptions,
  ): Promise<boolean | BulkOutcome | BulkPreview> {
    return await this.#caller.control().act('resume', { kind: 'resume' }, target, options);
  }

  /**
   * Moves failed jobs out of the dead letter so that they run again. The jobs are due immediately, and get all their
   * retries back. If a batch of `ctx.all` made a job fail, the failed jobs of that batch are redriven first.
   *
   * With a filter, a job stays in the dead letter if a live job holds its business key. Such a job counts as `matched`,
   * but not as `changed`. So of two failed jobs with one business key, only one is redriven.
   *
   * - A job's failure and crash counts are reset, and its execution count continues.
   * - One call redrives each job only once, even if the job fails again meanwhile.
   * - Debounced jobs of one key that are redriven together run in their order, and before any job that is committed later.
   * - A batch is left alone if it has `onFailure: 'continue'`, or if the handler has caught its error and gone on to
   *   another step. The batch is still repaired if the job then fails with that error, or has that error as the `cause`.
   * - A parallel batch that was still open when its parent failed is enqueued again as a whole.
   * - A canceled child of `ctx.call` is replaced with a new child.
   * - A filter never skips a child from `ctx.enqueue` because of its parent. Nor does it skip a child whose own undo has
   *   failed, but that child only finishes its undo.
   * - A tenant's call, and a filter with `tenant`, never redrive another tenant's children.
   *
   * @throws `JOB_NOT_FOUND` if no job has this id.
   * @throws `JOB_NOT_FAILED` if the job is not in the dead letter.
   * @throws BusinessKeyHeldError if a live job has taken the job's business key in the meantime.
   * @throws JobRowHeldError (`retryable`) if another transaction keeps the job's row or its business key locked.
   * @throws For a filter, the same errors as {@link JobActions.cancel}.
   *
   * @example
   * await scheduler.redrive(deadJob.id);
   * await scheduler.redrive({ name: SendInvoice, ended: { from: outageBegan, until: outageEnded } });
   */
  redrive(id: string): Promise<void>;
  redrive(filter: JobFilter, options: PreviewOptions): Promise<BulkPreview>;
  redrive(filter: JobFilter, options?: BulkOptions): Promise<BulkOutcome>;
  redrive(filter: JobFilter, options?: MaybePreviewOptions): Promise<BulkOutcome | BulkPreview>;
  redrive(target: string | JobFilter): Promise<BulkOutcome | undefined>;
  async redrive(
    target: string | JobFilter,
    options?: MaybePreviewOptions,
  ): Promise<void | BulkOutcome | BulkPreview> {
    return isSingleJob('redrive', target, options)
      ? await this.#caller.control().redrive(readJobId('redrive', target))
      : await this.#caller.control().bulk('redrive', { kind: 'redrive' }, target, options);
  }

  /**
   * Permanently deletes ended jobs with their payloads, results, executions, steps, logs and failure jobs. A live job is
   * never deleted, so cancel it first. An ended job is kept while it is still needed: by its failure handler, by a batch
   * that has not ended, or by a parent that may read its result from `ctx.all`.
   *
   * - A preview counts the jobs that are still needed in `matched`.
   * - Statistics, batches and the occurrences of a schedule still count a discarded job. If a redrive reopens a batch, a
   *   discarded failed job counts as canceled.
   * - A key of a limit stays as long as it has a hold, its own numbers or a circuit breaker's record.
   * - `result()` and `watch()` fail with `JOB_NOT_FOUND`, unless they were already waiting in this process.
   * - What a canceled handler logs or returns after the discard is not kept.
   * - If a redrive and a discard of the same job overlap, only one of them succeeds.
   * - A discard by tag also erases the leftover errors, logs and steps of all deleted jobs. So its time grows with the
   *   size of that data, however few jobs match.
   *
   * @returns For an id: true if the job was deleted, or false if it is live, is still needed or does not exist. For a
   * filter: the same counts as {@link JobActions.cancel}, with the jobs that are still needed in `leftOut`.
   * @throws The same errors as {@link JobActions.cancel}.
   *
   * @example
   * const { changed, leftOut } = await scheduler.discard({ tag: 'import-42' });
   */
  discard(id: string): Promise<boolean>;
  discard(filter: JobFilter, options: PreviewOptions): Promise<BulkPreview>;
  discard(filter: JobFilter, options?: BulkOptions): Promise<BulkOutcome>;
  discard(filter: JobFilter, options?: MaybePreviewOptions): Promise<BulkOutcome | BulkPreview>;
  discard(target: string | JobFilter): Promise<boolean | BulkOutcome>;
  async discard(
    target: string | JobFilter,
    options?: MaybePreviewOptions,
  ): Promise<boolean | BulkOutcome | BulkPreview> {
    return isSingleJob('discard', target, options)
      ? await this.#caller.control().discard(readJobId('discard', target), this.#parts.results)
      : await this.#caller.control().discardAll(target, options, this.#parts.results);
  }

  /**
   * Changes the due time of jobs that have not ended and are not running. Paused jobs stay paused. Making a job due
   * that is due already does not change its position. A workflow's sleeps and waits never move, but its steps' retries do.
   *
   * @returns For an id: true if the job or its next retry is now due at that time, or false if the job is running, sleeps or waits at a step,
   * has ended or does not exist. For a filter: the same counts as {@link JobActions.cancel}.
   * @throws The same errors as {@link JobActions.cancel}.
   *
   * @example
   * await scheduler.reschedule(id, '2h');
   * await scheduler.reschedule({ tag: 'newsletter' }, tomorrowAtNine);
   */
  reschedule(id: string, when: RescheduleTime): Promise<boolean>;
  reschedule(filter: JobFilter, when: RescheduleTime, options: PreviewOptions): Promise<BulkPreview>;
  reschedule(filter: JobFilter, when: RescheduleTime, options?: BulkOptions): Promise<BulkOutcome>;
  reschedule(
    filter: JobFilter,
    when: RescheduleTime,
    options?: MaybePreviewOptions,
  ): Promise<BulkOutcome | BulkPreview>;
  reschedule(target: string | JobFilter, when: RescheduleTime): Promise<boolean | BulkOutcome>;
  async reschedule(
    target: string | JobFilter,
    when: RescheduleTime,
    options?: MaybePreviewOptions,
  ): Promise<boolean | BulkOutcome | BulkPreview> {
    const due = readWhen('reschedule', when);
    return await this.#caller.control().act('reschedule', { kind: 'reschedule', ...due }, target, options);
  }

  /**
   * Changes the lane, the priority or both of jobs that have not ended and are not running. The jobs keep their due
   * time, their keys, and the order within an ordered key. Paused jobs stay paused.
   *
   * - Retries and redrives use the new values, but later enqueues do not. So a later call for a debounced job brings its own
   *   lane and priority.
   * - A job that a node has claimed ahead counts as running.
   * - If the call throws `PRIORITY_DISABLED`, no job is moved.
   * - If no node serves the new lane, Ratchet warns, and the jobs run in a fallback bucket. To cap their slots, add the lane to
   *   the module option `lanes`.
   *
   * @returns For an id: true if the job now has this lane and priority. False if it could not be moved because it is
   * running, has ended or does not exist. For a filter: the same counts as {@link JobActions.cancel}.
   * @throws `PRIORITY_DISABLED` if a job would get a priority that every node of its lane has disabled.
   * @throws The same errors as {@link JobActions.cancel}.
   *
   * @example
   * await scheduler.move(id, { priority: 'critical' });
   * await scheduler.move({ tenant: 'acme', name: BuildReport }, { lane: 'slow' });
   */
  move(id: string, to: JobDestination): Promise<boolean>;
  move(filter: JobFilter, to: JobDestination, options: PreviewOptions): Promise<BulkPreview>;
  move(filter: JobFilter, to: JobDestination, options?: BulkOptions): Promise<BulkOutcome>;
  move(
    filter: JobFilter,
    to: JobDestination,
    options?: MaybePreviewOptions,
  ): Promise<BulkOutcome | BulkPreview>;
  move(target: string | JobFilter, to: JobDestination): Promise<boolean | BulkOutcome>;
  async move(
    target: string | JobFilter,
    to: JobDestination,
    options?: MaybePreviewOptions,
  ): Promise<boolean | BulkOutcome | BulkPreview> {
    return await this.#caller.control().act('move', readMove(to), target, options);
  }
}
