import { uuidv7 } from 'uuidv7';
import type { AnyTransaction } from '../jobs/transaction-types.js';
import type { ClusterMessages } from '../cluster/cluster-messages.js';
import { defined } from '../support/collections/defined.js';
import { isUuid } from '../support/input/values.js';
import type { Intake } from './intake/intake.js';
import type {
  BufferedEnqueueManyOptions,
  BufferedEnqueueOptions,
  EnqueueArgs,
  EnqueueManyItem,
  EnqueueManyOptions,
  EnqueueNamedOptions,
  EnqueueOptions,
  JobHandle,
} from '../jobs/enqueue-options.js';
import { StepsUnsupportedError } from '../errors/step-errors.js';
import type { BatchHandle, BatchPayloads, EnqueueBatchOptions } from '../jobs/batches.js';
import { readStepInput, type SignalDefinition, type SignalOptions, type StepInfo } from '../jobs/steps.js';
import { accept } from '../support/input/reader.js';
import type { JobDefinition } from '../jobs/job-definition.js';
import type {
  BulkOptions,
  BulkOutcome,
  BulkPreview,
  FindOptions,
  JobFilter,
  MaybePreviewOptions,
  PreviewOptions,
  RescheduleWhen,
} from '../jobs/job-filter.js';
import type { EngineEvents } from '../events/engine-events.js';
import { diagnose, explain } from './reasons/examiner.js';
import type { Explanation, Finding } from './reasons/explanation.js';
import type { ExecutionView, JobQuery } from '../store/job-control.js';
import type { JobLogLine } from '../store/job-logs.js';
import type { NewJob } from '../store/new-job.js';
import type { JobRecords } from '../store/job-records.js';
import type { ReasonStore } from '../store/reason-store.js';
import { NOTES } from '../store/step-store.js';
import {
  cursorBehind,
  handleTarget,
  isOne,
  knownTo,
  readBatchId,
  readFilter,
  readJobId,
  readLast,
  readPage,
  readWhen,
} from './job-arguments.js';
import { type ControlStore, JobControl } from './job-control.js';
import { type JobInfo, jobInfo, type JobPage } from './job-info.js';
import { sendSignal } from './signals.js';
import type { StepParts } from './step-parts.js';
import { bufferedHandles, handleOf, handlesOf, handleTo } from './job-handle.js';
import {
  isBuffered,
  type JobMaker,
  optionOf,
  requireKeyless,
  submitTraced,
  transactionOf,
} from './job-maker.js';
import type { JobWatch, WatchOptions } from './results/job-watch.js';
import type { Results } from './results/result-waiter.js';

/** What a {@link JobScheduler} is made of. */
export interface JobSchedulerParts {
  readonly intake: Pick<Intake, 'submit' | 'submitMany' | 'submitBuffered' | 'inTransaction'>;
  readonly maker: JobMaker;
  readonly store: Pick<JobRecords, 'executions' | 'find' | 'count'> & ControlStore;
  readonly messages: Pick<ClusterMessages, 'newWork' | 'signal'>;
  readonly events: EngineEvents;
  readonly results: Results;
  readonly reasons: ReasonStore;
  readonly logs: { read(id: string): Promise<readonly JobLogLine[]> };
  /** Is `null` when the store has no steps, signals or batches. */
  readonly steps: StepParts | null;
}

/** Payloads come with the jobs, so a page that nobody asked for by its size is kept small. */
const ITERATED_AT_A_TIME = 100;

/**
 * Inject it to enqueue jobs, to find them, to ask what became of them, and to cancel, pause, redrive and reschedule them.
 *
 * It works from the moment that the module is initialised, in processes with `worker: false` too, and until the application
 * has drained. Ids are UUIDv7, in call order.
 *
 * @example
 * constructor(private readonly scheduler: JobScheduler) {}
 *
 * await this.scheduler.enqueue(SendInvoice, { orderId }, { priority: 'high', delay: '5m' });
 */
export class JobScheduler {
  readonly #parts: JobSchedulerParts;
  readonly #control: JobControl;

  constructor(parts: JobSchedulerParts) {
    this.#parts = parts;
    const { store, messages, events, steps } = parts;
    this.#control = new JobControl(store, messages, events, (id) => steps?.waker.childEnded(id));
  }

  /**
   * Enqueues one job. Resolves when it is committed; with `transaction`, when it is written into that transaction, which
   * commits it or not. Calls made at the same moment share one insert. With `durability: 'buffered'` it resolves before the job is
   * saved, and `saved` of the handle tells the rest.
   *
   * @param definition - what `defineJob` returned.
   * @param args - the payload, and options.
   * @returns `created: false` when it was a repeat of an idempotency key, or the holder of a business key
   *   (`onConflict: 'return'`).
   * @throws InvalidEnqueueOptionError, PayloadNotJsonError, PayloadInvalidError, PayloadTooLargeError before anything is sent.
   * @throws BusinessKeyHeldError when a live job holds the business key; your transaction can go on.
   * @throws PriorityDisabledError when every live node of the lane has switched the priority off; your transaction can go on.
   * @throws EnqueueConflictError (`retryable`) when another transaction stood in the way.
   * @throws TransactionNotActiveError, TransactionReleasedError, ForeignTransactionError for a `transaction` that cannot be joined.
   * @throws EnqueueInDoubtError when the database was lost and nobody can say whether the job was saved.
   * @throws IntakeFullError (`retryable`) when too much waits to be saved already.
   *
   * @example
   * await dataSource.transaction(async (tx) => {
   *   await tx.save(order);
   *   await scheduler.enqueue(SendInvoice, { orderId: order.id }, { transaction: tx, businessKey: `invoice:${order.id}` });
   * });
   */
  async enqueue<In, Out, Result>(
    definition: JobDefinition<In, Out, Result>,
    ...args: EnqueueArgs<NoInfer<In>, EnqueueOptions<AnyTransaction> | BufferedEnqueueOptions>
  ): Promise<JobHandle<Result>> {
    const [payload, options] = args;
    return await this.#enqueue(definition, payload, options);
  }

  /**
   * Enqueues a job by the name of its definition, for definitions that live elsewhere. If this process has a handler of
   * that name, its definition counts (lane, priority, schema); otherwise lane and priority are the defaults unless the
   * options say them.
   *
   * @throws as {@link JobScheduler.enqueue}.
   *
   * @example
   * await scheduler.enqueueNamed('report.build', { month: '2026-11' }, { lane: 'reports' });
   */
  async enqueueNamed<Result = unknown>(
    name: string,
    payload?: unknown,
    options?: EnqueueNamedOptions<AnyTransaction>,
  ): Promise<JobHandle<Result>> {
    const definition = this.#parts.maker.named(name, optionOf(name, options, 'version'));
    return await this.#enqueue(definition, payload, options, ['transaction', 'durability', 'version']);
  }

  /**
   * Enqueues many jobs of one definition, all or nothing.
   *
   * @param definition - what `defineJob` returned.
   * @param items - a payload each, and options that concern that job only.
   * @param options - for all of them, and the transaction. What an item says counts more.
   * @returns a handle each, in the order of the items.
   * @throws as {@link JobScheduler.enqueue}; whatever is wrong with one job, none is enqueued.
   *
   * @example
   * await scheduler.enqueueMany(SendInvoice, orders.map(({ id }) => ({ payload: { orderId: id } })), { priority: 'low' });
   */
  async enqueueMany<In, Out, Result>(
    definition: JobDefinition<In, Out, Result>,
    items: readonly EnqueueManyItem<NoInfer<In>>[],
    options?: EnqueueManyOptions<AnyTransaction> | BufferedEnqueueManyOptions,
  ): Promise<JobHandle<Result>[]> {
    const { maker, intake, events } = this.#parts;
    const transaction = transactionOf(definition, options);
    const buffered = isBuffered(definition, options, () => intake.inTransaction());
    const making = maker.makeMany(definition, items, options);
    if (buffered) return await this.#buffer(making);
    const inserted = await submitTraced(events, making, (jobs) => intake.submitMany(jobs, transaction));
    return handlesOf(this.#parts.results, await making, inserted);
  }

  /**
   * Enqueues a job for each payload, as one batch that has progress and an end. Memory stays flat, however many the iterable gives. When it
   * throws, or a payload is refused, the jobs that were sent are canceled.
   *
   * @throws InvalidStepError, and as {@link JobScheduler.enqueueMany}.
   *
   * @example
   * const batch = await scheduler.enqueueBatch(SendInvoice, orders.map(({ id }) => ({ orderId: id })), { maxFailures: 10 });
   * const { succeeded, failed } = await batch.result();
   */
  async enqueueBatch<In, Out, Result>(
    definition: JobDefinition<In, Out, Result>,
    payloads: BatchPayloads<NoInfer<In>>,
    options?: EnqueueBatchOptions<AnyTransaction>,
  ): Promise<BatchHandle<Result>> {
    const { batches } = this.#steps('enqueueBatch');
    return (await batches.enqueue(definition, payloads, options)) as BatchHandle<Result>;
  }

  /** A handle to a batch that was enqueued elsewhere, or by `ctx.all`. Asks nothing. @throws InvalidStepError */
  batch<Result = unknown>(id: string): BatchHandle<Result> {
    return this.#steps('batch').batches.handle(
      readStepInput('batch', 'id', id, readBatchId),
    ) as BatchHandle<Result>;
  }

  /**
   * Sends a signal. Every job that waits for it under that key gets it once, also one that comes to its wait later. Resolves when it is
   * committed; with `transaction`, when it is written into that transaction, which holds up nobody.
   *
   * @throws InvalidStepError, and for its payload and its transaction as {@link JobScheduler.enqueue}.
   *
   * @example
   * await scheduler.signal(Delivered, event, { key: event.orderId, id: event.id });
   */
  async signal<Payload>(
    signal: SignalDefinition<Payload>,
    ...[payload, options]: EnqueueArgs<NoInfer<Payload>, SignalOptions<AnyTransaction>>
  ): Promise<void> {
    await sendSignal(this.#steps('signal'), signal, payload, options);
  }

  /**
   * What a job has recorded, in the order in which it began; kept as long as the job. None for a job without steps, or an unknown id.
   *
   * @param options - `results`: the results of earlier steps than the last so many are not read from the database.
   */
  async steps(id: string, options?: { readonly results?: number | undefined }): Promise<readonly StepInfo[]> {
    const { results } = readStepInput('steps', 'options', options, (input) =>
      input.orEmpty().fields({ results: accept.integer(0, 2 ** 31 - 1) }),
    );
    return markUndone((await this.#parts.steps?.store.steps(id, results)) ?? []);
  }

  /**
   * A handle to a job that was enqueued elsewhere, to await its result. Asks nothing: the job need not be there.
   *
   * @param args - the id, with its definition before it for the type of the result.
   * @returns a handle with `created: false`.
   * @throws InvalidJobIdError when it is no UUID.
   *
   * @example
   * const { pages } = await scheduler.handle(BuildReport, id).result({ timeout: '30s' });
   */
  handle<In, Out, Result>(
    ...args: [definition: JobDefinition<In, Out, Result>, id: string]
  ): JobHandle<Result>;
  handle<Result = unknown>(...args: [id: string]): JobHandle<Result>;
  handle(...args: readonly unknown[]): JobHandle {
    const { id, about } = handleTarget(args);
    return handleTo(this.#parts.results, id, about);
  }

  /**
   * Follows a job that runs on any node: its present state first, then each change of status or progress that is seen, until it ends.
   * A failure is a state, not an error. It waits through outages, and completes early when this application closes.
   *
   * @returns an Observable that also works with `for await`. It fails with `JobNotFoundError`, as for any text that is no id, with
   *   `ResultTimeoutError`, or with the signal's reason.
   * @throws InvalidJobIdError when it is no string; InvalidResultOptionError.
   *
   * @example
   * for await (const { data } of scheduler.watch(id)) console.log(data.status, data.progress);
   */
  watch<Result = unknown>(id: string, options?: WatchOptions): JobWatch<Result> {
    const text = typeof id === 'string' ? id.toLowerCase() : readJobId('watch', id);
    return this.#parts.results.watch(text, options) as JobWatch<Result>;
  }

  /**
   * What is known of a job, live or finished; `undefined` when there is none of that id (or retention has dropped it), as for any
   * text that is no id: it may come straight from a URL.
   *
   * @throws InvalidJobIdError when it is no string.
   *
   * @example
   * const job = await scheduler.get(id);
   * if (job?.status === 'failed') console.log(job.error);
   */
  async get(id: string): Promise<JobInfo | undefined> {
    if (typeof id === 'string' && !isUuid(id)) return undefined;
    const view = await this.#parts.store.get(readJobId('get', id));
    return view && jobInfo(view);
  }

  /**
   * The job's executions, oldest first; none when nobody knows the job.
   *
   * @param options - `last`: only so many of the newest, 1 to 1000.
   * @throws InvalidJobIdError when it is no UUID.
   *
   * @example
   * for (const { number, outcome, error } of await scheduler.executions(id)) console.log(number, outcome, error);
   */
  async executions(
    id: string,
    options?: { readonly last?: number | undefined },
  ): Promise<readonly ExecutionView[]> {
    const last = readLast('executions', options);
    const executions = await this.#parts.store.executions(readJobId('executions', id), last);
    return last === undefined ? executions : executions.slice(-last);
  }

  /**
   * Why a job is where it is, as one sentence and as data, with what to do about it. Any process gets the same answer. An unknown
   * id, or a text that is none, has the reason `not_found`.
   *
   * @throws InvalidJobIdError when it is no string.
   *
   * @example
   * const why = await scheduler.explain(id);
   * if (why.reason === 'no_handler') console.log(why.sentence, why.lastNode);
   */
  async explain(id: string): Promise<Explanation> {
    return await explain(this.#parts.reasons, typeof id === 'string' ? id.trim() : readJobId('explain', id));
  }

  /**
   * What is wrong with the database, the nodes and the waiting jobs, worst first; nothing when all is well. It only reads, and never
   * rejects: a check that cannot run is a finding itself.
   *
   * @example
   * for (const { severity, sentence, mend } of await scheduler.diagnose()) console.log(severity, sentence, mend);
   */
  diagnose(): Promise<readonly Finding[]> {
    return diagnose(this.#parts.reasons);
  }

  /**
   * What a job with `keepLogs` has said to `ctx.logger` so far, in all its executions, oldest first. Where lines were dropped, one
   * with `dropped` says how many. None when nobody knows the job, as for any text that is no id.
   *
   * @throws InvalidJobIdError when it is no string.
   *
   * @example
   * for (const { at, level, message } of await scheduler.logs(id)) console.log(at, level, message);
   */
  async logs(id: string): Promise<readonly JobLogLine[]> {
    if (typeof id === 'string' && !isUuid(id)) return [];
    return await this.#parts.logs.read(readJobId('logs', id));
  }

  /**
   * Jobs, live or finished, newest first, a page at a time. A job that ends while you turn pages keeps its place.
   *
   * @param filter - all conditions must hold; every job when left out.
   * @throws InvalidJobFilterError for a filter, limit or cursor that cannot be right.
   *
   * @example
   * const { jobs, cursor } = await scheduler.find({ name: SendInvoice, status: 'failed' }, { limit: 20 });
   * const next = cursor && (await scheduler.find({ name: SendInvoice, status: 'failed' }, { limit: 20, cursor }));
   */
  async find(filter?: JobFilter, options?: FindOptions): Promise<JobPage> {
    const query = this.#query('find', filter);
    const { jobs, more } = await this.#parts.store.find(query, defined(readPage('find', options)));
    const last = jobs.at(-1);
    return { jobs: jobs.map(jobInfo), cursor: more && last ? cursorBehind(last.id) : undefined };
  }

  /**
   * The same, one job after another, for scripts: fetches page by page.
   *
   * @throws InvalidJobFilterError in the call itself.
   *
   * @example
   * for await (const job of scheduler.findAll({ tag: 'import-42' })) console.log(job.id, job.status);
   */
  findAll(filter?: JobFilter): AsyncIterableIterator<JobInfo> {
    return this.#each(this.#query('findAll', filter));
  }

  /**
   * How many jobs there are. Counted one by one: it costs what reading them costs.
   *
   * @throws InvalidJobFilterError
   *
   * @example
   * const waiting = await scheduler.count({ lane: 'mail', status: 'pending' });
   */
  async count(filter?: JobFilter): Promise<number> {
    return await this.#parts.store.count(this.#query('count', filter));
  }

  /**
   * Cancels jobs. One that waits ends at once; the signal of one that runs is aborted (reason `canceled`) and whatever its
   * handler still returns is discarded.
   *
   * @returns for an id: false when there was nothing to cancel, because the job had ended or there is none. For a filter: how
   *   many were canceled; with `preview: true` how many would be.
   * @throws InvalidJobIdError for what is neither a UUID nor a filter.
   * @throws InvalidJobFilterError for a filter that cannot be right or has no condition.
   * @throws BulkInterruptedError (`retryable`) when the database failed on the way.
   * @throws JobRowHeldError (`retryable`) for an id whose row another transaction keeps locked; says which session.
   *
   * @example
   * if (!(await scheduler.cancel(id))) throw new ConflictException('too late');
   * await scheduler.cancel({ name: SendInvoice, status: 'pending' }, { preview: true }); // { matched: 3120 }
   */
  cancel(id: string): Promise<boolean>;
  cancel(filter: JobFilter, options: PreviewOptions): Promise<BulkPreview>;
  cancel(filter: JobFilter, options?: BulkOptions): Promise<BulkOutcome>;
  cancel(filter: JobFilter, options?: MaybePreviewOptions): Promise<BulkOutcome | BulkPreview>;
  cancel(target: string | JobFilter): Promise<boolean | BulkOutcome>;
  async cancel(
    target: string | JobFilter,
    options?: MaybePreviewOptions,
  ): Promise<boolean | BulkOutcome | BulkPreview> {
    return isOne('cancel', target, options)
      ? await this.#control.cancel(readJobId('cancel', target))
      : await this.#control.bulk('cancel', { kind: 'cancel' }, target, options);
  }

  /**
   * Cancels jobs without their undo, or without the rest of it: those whose handler is gone, or that you undo by hand. What their steps have
   * done stays. They end as `canceled`, also when a failure began their undo.
   *
   * @returns as {@link JobScheduler.cancel}.
   * @throws as {@link JobScheduler.pause}.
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
    return isOne('abandon', target, options)
      ? await this.#control.abandon(readJobId('abandon', target))
      : await this.#control.bulk('abandon', { kind: 'cancel', abandon: true }, target, options);
  }

  /**
   * Cancels the jobs that have a tag; of several tags, those that have all. As `cancel({ tag })`.
   *
   * @example
   * await scheduler.cancelByTag('import-42');
   */
  cancelByTag(tag: string | readonly string[], options: PreviewOptions): Promise<BulkPreview>;
  cancelByTag(tag: string | readonly string[], options?: BulkOptions): Promise<BulkOutcome>;
  cancelByTag(
    tag: string | readonly string[],
    options?: MaybePreviewOptions,
  ): Promise<BulkOutcome | BulkPreview>;
  async cancelByTag(
    tag: string | readonly string[],
    options?: MaybePreviewOptions,
  ): Promise<BulkOutcome | BulkPreview> {
    return await this.#control.bulk('cancelByTag', { kind: 'cancel' }, { tag }, options);
  }

  /**
   * Pauses jobs: nobody claims them until they are resumed. A running one is marked (`JobInfo.pauseRequested`) and runs on: it
   * is paused when its execution gives it back (a retry, snooze, release or rescue), and ends as usual when that ends it.
   *
   * @returns for an id: whether the job is paused, or will be when its execution gives it back; false when it has ended or
   *   there is none. For a filter: as {@link JobScheduler.cancel}.
   * @throws as {@link JobScheduler.cancel}.
   *
   * @example
   * await scheduler.pause({ lane: 'mail', status: 'pending' });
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
    return isOne('pause', target, options)
      ? await this.#control.pause(readJobId('pause', target))
      : await this.#control.bulk('pause', { kind: 'pause' }, target, options);
  }

  /**
   * Lets paused jobs be claimed again, each when it is due, and takes back a pause that a running one has not come to yet.
   *
   * @returns for an id: whether it was paused, or was to be. For a filter: as {@link JobScheduler.cancel}.
   * @throws as {@link JobScheduler.pause}.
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
    return isOne('resume', target, options)
      ? await this.#control.resume(readJobId('resume', target))
      : await this.#control.bulk('resume', { kind: 'resume' }, target, options);
  }

  /**
   * Puts jobs from the dead letter back to work, at once and with their retries renewed. By a filter, a job whose business
   * key a live job holds stays where it is: it is `matched` and not `changed`.
   *
   * @throws JobNotFoundError when there is no job of that id.
   * @throws JobNotFailedError when the job is not in the dead letter.
   * @throws BusinessKeyHeldError when a live job holds its business key by now.
   * @throws JobRowHeldError (`retryable`) when another transaction keeps its row, or its business key, locked.
   * @throws for a filter as {@link JobScheduler.cancel}.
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
    return isOne('redrive', target, options)
      ? await this.#control.redrive(readJobId('redrive', target))
      : await this.#control.bulk('redrive', { kind: 'redrive' }, target, options);
  }

  /**
   * Gives jobs that wait (pending or paused) another due time. Paused ones stay paused.
   *
   * @returns for an id: whether its due time was moved; false when it runs, has ended, or there is none. For a filter: as
   *   {@link JobScheduler.cancel}.
   * @throws as {@link JobScheduler.pause}.
   *
   * @example
   * await scheduler.reschedule(id, { delay: '2h' });
   * await scheduler.reschedule({ tag: 'newsletter' }, { runAt: tomorrowAtNine });
   */
  reschedule(id: string, when: RescheduleWhen): Promise<boolean>;
  reschedule(filter: JobFilter, when: RescheduleWhen, options: PreviewOptions): Promise<BulkPreview>;
  reschedule(filter: JobFilter, when: RescheduleWhen, options?: BulkOptions): Promise<BulkOutcome>;
  reschedule(
    filter: JobFilter,
    when: RescheduleWhen,
    options?: MaybePreviewOptions,
  ): Promise<BulkOutcome | BulkPreview>;
  reschedule(target: string | JobFilter, when: RescheduleWhen): Promise<boolean | BulkOutcome>;
  async reschedule(
    target: string | JobFilter,
    when: RescheduleWhen,
    options?: MaybePreviewOptions,
  ): Promise<boolean | BulkOutcome | BulkPreview> {
    const due = readWhen('reschedule', when);
    return isOne('reschedule', target, options)
      ? await this.#control.reschedule(readJobId('reschedule', target), due)
      : await this.#control.bulk('reschedule', { kind: 'reschedule', ...due }, target, options);
  }

  async #enqueue(
    definition: JobDefinition,
    payload: unknown,
    options: unknown,
    allow: readonly string[] = ['transaction', 'durability'],
  ): Promise<JobHandle<never>> {
    // Before the first await: ids are in call order.
    const id = uuidv7();
    const transaction = transactionOf(definition, options);
    const { maker, intake, results, events } = this.#parts;
    const buffered = isBuffered(definition, options, () => intake.inTransaction());
    const making = maker.make(id, definition, payload, options, allow);
    if (buffered) {
      const [handle] = await this.#buffer(making.then((job) => [job]));
      return handle as JobHandle<never>;
    }
    const inserted = await submitTraced(events, making, (job) => intake.submit(job, transaction));
    return handleOf(results, await making, inserted);
  }

  #query(call: string, filter: JobFilter | undefined): JobQuery {
    return knownTo(this.#parts.store, call, readFilter(call, filter));
  }

  /** A page is a place in the order of ids, so jobs that end meanwhile stay where they are. */
  async *#each(query: JobQuery): AsyncGenerator<JobInfo, undefined> {
    let before: string | undefined;
    for (;;) {
      const { jobs, more } = await this.#parts.store.find(
        query,
        defined({ limit: ITERATED_AT_A_TIME, before }),
      );
      for (const job of jobs) yield jobInfo(job);
      if (!more) return undefined;
      before = jobs.at(-1)?.id;
    }
  }

  #steps(call: string): StepParts {
    if (!this.#parts.steps) throw new StepsUnsupportedError(call);
    return this.#parts.steps;
  }

  async #buffer(making: Promise<readonly NewJob[]>): Promise<JobHandle<never>[]> {
    const keyless = making.then((jobs) =>
      requireKeyless(jobs).map((job) => Object.assign(job, { isBuffered: true } as const)),
    );
    const { intake, events } = this.#parts;
    const buffered = await submitTraced(events, keyless, (jobs) => intake.submitBuffered(jobs));
    return bufferedHandles(this.#parts.results, await keyless, buffered);
  }
}

/** Sets `undone` on the steps whose compensation has succeeded. A compensation has a record of its own. */
function markUndone(records: readonly StepInfo[]): StepInfo[] {
  const succeeded = new Set(records.filter(({ state }) => state === 'succeeded').map(({ name }) => name));
  return records.map((record) =>
    succeeded.has(`${NOTES.undo} ${record.name}`) ? { ...record, undone: true } : record,
  );
}
