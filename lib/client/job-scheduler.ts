/**
 * `JobScheduler`, the service that apps inject to enqueue, inspect and control jobs.
 * The service delegates most of the work: `JobMaker` validates new jobs, `Intake` saves the jobs, and the base class
 * `JobActions` has the actions.
 */
import type { TransactionOption } from '../jobs/definition/transaction-types.js';
import { isUuid } from '../support/input/values.js';
import { rejectTransactions } from '../support/input/no-transaction.js';
import type {
  BufferedEnqueueManyOptions,
  BufferedEnqueueOptions,
  EnqueueArgs,
  EnqueueManyItem,
  EnqueueManyOptions,
  EnqueueNamedOptions,
  EnqueueOptions,
  JobHandle,
} from '../jobs/definition/enqueue-options.js';
import type { BatchHandle, BatchPayloads, EnqueueBatchOptions } from '../jobs/definition/batches.js';
import {
  type ForkOptions,
  readStepInput,
  type SignalDefinition,
  type SignalOptions,
  type StepInfo,
} from '../jobs/definition/steps.js';
import type { SignalOrStartOptions } from '../jobs/definition/signal-or-start.js';
import type { JobDefinition } from '../jobs/definition/job-definition.js';
import type { FindOptions, JobFilter } from '../jobs/job-filter.js';
import { diagnose } from '../diagnosis/examiner.js';
import type { Explanation, Finding } from '../diagnosis/explanation.js';
import type { ExecutionView } from '../store/jobs/job-control.js';
import type { JobLogLine } from '../store/jobs/job-logs.js';
import { JobActions } from './job-actions.js';
import { filterRefusal, readBatchId, readJobId } from './job-arguments.js';
import { type JobInfo, jobInfo, type JobPage } from './job-info.js';
import { explainJob, findJobs, handleOfStored, readExecutions, readSteps } from './job-lookups.js';
import { iterateJobs } from './job-reading.js';
import { recordActions } from './replayable-actions.js';
import { forkJob } from './workflows/forks.js';
import { sendSignal } from './workflows/signals.js';
import { signalOrStart } from './workflows/signal-or-start.js';
import type { JobSchedulerParts } from './job-scheduler-parts.js';
import { enqueueMany, enqueueOne } from './enqueue/job-handle.js';
import { NAMED_OPTIONS, optionOf } from './enqueue/job-maker.js';
import type { JobWatch, WatchOptions } from './results/job-watch.js';
import type { JobStream, StreamOptions } from './streams/stream-events.js';
import type { TenantId } from '../jobs/rules/tenants.js';
import type { RemoveTenantOptions, TenantRemoval } from './tenants/tenant-remover.js';
import { CallersJobs, partsWithMaker, tenantMethodsOf } from './tenants/callers-jobs.js';

export type { JobSchedulerParts };

/** The methods of {@link JobScheduler} for one tenant. `JobScheduler.forTenant` returns this. */
export type TenantScheduler = Omit<
  JobScheduler,
  'diagnose' | 'restore' | 'forTenant' | 'forAllTenants' | 'removeTenant'
>;

/**
 * Enqueues jobs, finds them, and reports their status and results. It also cancels, pauses, redrives, reschedules,
 * moves and discards jobs.
 *
 * You can use this service from the time the module is initialised until the application has drained at shutdown. The
 * service also works in processes with `worker: false`. Job ids are UUIDv7 values that increase in call order.
 *
 * With the module option `context.tenant`, a call in a tenant's request or job acts as {@link JobScheduler.forTenant}.
 * To work across tenants, use {@link JobScheduler.forAllTenants}.
 *
 * The tenant is read when you make the call. A handle, an iterator or an Observable keeps that tenant. Without a tenant, an
 * action by `businessKey` throws `TENANT_REQUIRED` if a tenant holds that key.
 *
 * @example
 * constructor(private readonly scheduler: JobScheduler) {}
 *
 * await this.scheduler.enqueue(SendInvoice, { orderId }, { priority: 'high', delay: '5m' });
 *
 * @hideconstructor
 */
export class JobScheduler extends JobActions {
  static {
    rejectTransactions(this.prototype, ['restore'], filterRefusal);
    const rules = { label: 'scheduler', tenantOf: (self: JobScheduler) => self.#caller.tenant() };
    recordActions(this.prototype, ['removeTenant'], rules);
  }

  readonly #parts: JobSchedulerParts;
  readonly #caller: CallersJobs;
  #forAllTenants: JobScheduler | undefined;

  constructor(parts: JobSchedulerParts) {
    super(parts);
    this.#parts = parts;
    this.#caller = new CallersJobs(parts);
  }

  /**
   * Enqueues one job, and resolves when the job is committed. Calls that are made at the same moment share one insert.
   *
   * - With `transaction`, the call resolves when the job is written into that transaction. The job runs only if you
   *   commit. With `transaction: false`, the job is committed separately, even inside a transaction.
   * - With `durability: 'buffered'`, the call resolves before the job is saved. Await `handle.saved` to know that the
   *   job was saved.
   *
   * @param definition - A job definition from `defineJob`.
   * @param args - The payload, followed by the options.
   * @returns A handle to the job. `created` is false if an existing job was returned, because of a repeated idempotency
   * key, or because of a business key with `onConflict: 'return'`.
   * @throws `INVALID_ENQUEUE_OPTION`, `PAYLOAD_NOT_JSON`, `PAYLOAD_INVALID`, `PAYLOAD_TOO_LARGE` if an option or
   * the payload is invalid. Nothing is sent to the database.
   * @throws BusinessKeyHeldError if a live job holds the business key. Your transaction remains usable.
   * @throws `PRIORITY_DISABLED` if every live node of the lane has disabled the priority. Your transaction remains
   * usable.
   * @throws `ENQUEUE_CONFLICT` (`retryable`) after a conflict with another transaction, such as a deadlock or lock
   * timeout.
   * @throws `TRANSACTION_NOT_ACTIVE`, `TRANSACTION_RELEASED`, `FOREIGN_TRANSACTION` if `transaction` cannot be
   * joined.
   * @throws `ENQUEUE_IN_DOUBT` if the database did not reply, and it is unknown whether the job was saved.
   * @throws `INTAKE_FULL` (`retryable`) if too many jobs are already waiting to be saved.
   *
   * @example
   * await dataSource.transaction(async (tx) => {
   *   await tx.save(order);
   *   await scheduler.enqueue(SendInvoice, { orderId: order.id }, { businessKey: `invoice:${order.id}` });
   * });
   */
  async enqueue<In, Out, Result>(
    definition: JobDefinition<In, Out, Result>,
    ...args: EnqueueArgs<
      NoInfer<In>,
      EnqueueOptions<TransactionOption> | BufferedEnqueueOptions<TransactionOption>
    >
  ): Promise<JobHandle<Result>> {
    const [payload, options] = args;
    return await enqueueOne(this.#parts, definition, payload, options);
  }

  /**
   * Enqueues a job by its name. Use this when you cannot import the definition, for example because another service
   * owns it.
   *
   * If this process has a handler for the name, the lane, priority and schema of that handler's definition apply.
   * Otherwise the job gets the default lane and priority, unless the options set them.
   *
   * @throws The same errors as {@link JobScheduler.enqueue}.
   *
   * @example
   * await scheduler.enqueueNamed('report.build', { month: '2026-11' }, { lane: 'reports' });
   */
  async enqueueNamed<Result = unknown>(
    name: string,
    payload?: unknown,
    options?: EnqueueNamedOptions<TransactionOption>,
  ): Promise<JobHandle<Result>> {
    const version = optionOf(name, options, 'version') ?? undefined;
    const definition = this.#parts.maker.definitionByName(name, version);
    return await enqueueOne(this.#parts, definition, payload, options, NAMED_OPTIONS, version !== undefined);
  }

  /**
   * Enqueues many jobs of one definition. Either all of the jobs are enqueued or none.
   *
   * @param definition - A job definition from `defineJob`.
   * @param items - One item per job, with its payload and, optionally, options for that job only.
   * @param options - Options for all jobs, and the transaction. The options of an item take precedence.
   * @returns One handle per item, in the order of the items.
   * @throws The same errors as {@link JobScheduler.enqueue}. If one job is rejected, no job is enqueued.
   *
   * @example
   * await scheduler.enqueueMany(SendInvoice, orders.map(({ id }) => ({ payload: { orderId: id } })), { priority: 'low' });
   */
  async enqueueMany<In, Out, Result>(
    definition: JobDefinition<In, Out, Result>,
    items: readonly EnqueueManyItem<NoInfer<In>>[],
    options?: EnqueueManyOptions<TransactionOption> | BufferedEnqueueManyOptions<TransactionOption>,
  ): Promise<JobHandle<Result>[]> {
    return await enqueueMany(this.#parts, definition, items, options);
  }

  /**
   * Enqueues one job per payload as a batch. The returned handle reports the progress of the batch and can wait for its
   * end.
   *
   * The payloads are read in chunks, so memory use does not grow with the size of the batch. If the iterable throws or
   * a payload is invalid, the jobs that were already enqueued are canceled.
   *
   * If an unfinished call adds no job for an hour, the batch fails, and its jobs are canceled.
   *
   * @throws `INVALID_STEP` if an argument is invalid, and the same errors as {@link JobScheduler.enqueueMany}.
   *
   * @example
   * const batch = await scheduler.enqueueBatch(SendInvoice, orders.map(({ id }) => ({ orderId: id })), { maxFailures: 10 });
   * const { succeeded, failed } = await batch.result();
   */
  async enqueueBatch<In, Out, Result>(
    definition: JobDefinition<In, Out, Result>,
    payloads: BatchPayloads<NoInfer<In>>,
    options?: EnqueueBatchOptions<TransactionOption>,
  ): Promise<BatchHandle<Result>> {
    const { batches } = this.#parts.steps;
    return (await batches.enqueue(definition, payloads, options)) as BatchHandle<Result>;
  }

  /**
   * Returns a handle to an existing batch, which was created by `enqueueBatch` or `ctx.all`. This method does not query
   * the database, and does not check that the batch exists.
   *
   * @throws `INVALID_STEP` if `id` is not a batch id.
   */
  batch<Result = unknown>(id: string): BatchHandle<Result> {
    return this.#caller
      .readers()
      .steps.batches.handle(readStepInput('batch', 'id', id, readBatchId)) as BatchHandle<Result>;
  }

  /**
   * Saves the jobs of an entry that `spool.put` received. Acknowledge the entry only afterwards. Safe to repeat for 30
   * days, also on several nodes at once.
   *
   * Deliver the entries in order, to the scheduler of the instance that has spooled them. Concurrent calls in one process are put
   * into the right order. After an error that needs no operator, repeat the call until it succeeds, before you restore the next
   * entry.
   *
   * @throws `SPOOL_ENTRY_INVALID` or `SPOOL_ENTRY_REFUSED` if an operator must look at the entry. Otherwise try again.
   */
  restore(entry: string | Uint8Array): Promise<void> {
    return this.#parts.restorer.restore(entry);
  }

  /**
   * Sends a signal. Every job that waits for this signal with the same key receives it once, including jobs that start
   * to wait later.
   *
   * Resolves when the signal is committed. With `transaction`, the call resolves when the signal is written into that
   * transaction. Keeping that transaction open does not block other senders or waiting jobs.
   *
   * @throws `INVALID_STEP` if the signal or an option is invalid. An invalid payload or transaction causes the same
   * errors as in {@link JobScheduler.enqueue}.
   *
   * @example
   * await scheduler.signal(Delivered, event, { key: event.orderId, id: event.id });
   */
  async signal<Payload>(
    signal: SignalDefinition<Payload>,
    ...[payload, options]: EnqueueArgs<NoInfer<Payload>, SignalOptions<TransactionOption>>
  ): Promise<void> {
    await sendSignal(this.#parts.steps, signal, payload, options);
  }

  /**
   * Sends a signal to the live job of a business key, and enqueues that job if the key has none. Any wait of the job for
   * this signal can receive it, with or without a key. The key's jobs receive each such signal once, and in order.
   *
   * If the job succeeds before it has received the signal, a new job is started. If the job fails or is canceled first, the
   * signal waits for the key's next job. With `transaction`, the signal and the job are saved when you commit.
   *
   * - The key's live job receives the signal, however that job was enqueued. Each tenant has its own keys.
   * - The order is that of the calls, also if one process makes several calls at once. A signal in a transaction can only be
   *   received after the commit, so other signals can overtake it.
   * - An open transaction delays neither the job nor other senders, unless it has started the job or has sent the same `id`. If
   *   it has started the job, another sender waits for it, like any enqueue with that key.
   * - The new job after a success has the `payload` and the options of the latest call. After `ctx.continue`, or if the job is
   *   replaced, the unread signals go to the successor. After a failure or a cancel, they wait up to 30 days for a redrive or
   *   the next job.
   * - A signal that is sent while the job is being undone starts a new job after the undo.
   * - A signal that a failed job has received stays with that job. After an undo, the redriven job receives the signals of the
   *   undone steps again. A signal that a canceled or interrupted job has received is not delivered again.
   * - If the handler never waits for the signal that has started its job, that signal starts no second job. Nor do unread
   *   signals whose new job has received none of them. They wait for the key's next job, and Ratchet logs `SIGNALS_IGNORED`.
   *
   * @returns A handle to the job that had the key. A later job may be the one that receives the signal.
   * @throws The same errors as {@link JobScheduler.signal} and {@link JobScheduler.enqueue}. No signal is then saved.
   *
   * @example
   * await scheduler.signalOrStart(AccountEvent, event, {
   *   job: RunAccount,
   *   payload: { accountId },
   *   businessKey: `account:${accountId}`,
   *   id: event.id,
   * });
   */
  async signalOrStart<Payload, In, Out, Result>(
    signal: SignalDefinition<Payload>,
    payload: NoInfer<Payload>,
    options: SignalOrStartOptions<In, Out, Result, TransactionOption>,
  ): Promise<JobHandle<Result>> {
    return await signalOrStart(this.#parts, signal, payload, options);
  }

  /**
   * Returns the recorded steps of a job, in the order in which they started. The records are kept as long as the job.
   * Returns an empty array for a job without steps, or for an unknown id.
   *
   * @param options - `results`: loads the results of only the last N steps. By default, all results are loaded.
   */
  async steps(id: string, options?: { readonly results?: number | undefined }): Promise<readonly StepInfo[]> {
    return await readSteps(this.#caller, id, options);
  }

  /**
   * Returns a handle to a job that was enqueued elsewhere, so that you can await its result. This method does not query
   * the database, and does not check that the job exists.
   *
   * @param args - The job id. Pass the job's definition before the id to get a typed result.
   * @returns A handle with `created: false`.
   * @throws `INVALID_JOB_ID` if the id is not a UUID.
   *
   * @example
   * const { pages } = await scheduler.handle(BuildReport, id).result({ timeout: '30s' });
   */
  handle<In, Out, Result>(
    ...args: [definition: JobDefinition<In, Out, Result>, id: string]
  ): JobHandle<Result>;
  handle<Result = unknown>(...args: [id: string]): JobHandle<Result>;
  handle(...args: readonly unknown[]): JobHandle {
    return handleOfStored(this.#parts, this.#caller, args);
  }

  /**
   * Follows a job on any node. Emits the job's current state first, and then each observed change of status, progress
   * or the counts of `ctx.all`, until the job ends. A failed job is emitted as a state, not as an error. Watching
   * continues through database outages, and completes early if this application shuts down.
   *
   * - All watches of a process share one poll, which runs every 50 to 250 ms, so a watch can miss a state between two polls.
   *   With `RatchetTester`, a watch sees the state after every action.
   * - Unsubscribing does not affect the job. The unhandled errors of a subscriber are logged.
   * - A job that `history: 'drop'` deletes is reported as `succeeded`, if the watch has seen the job and this process has its
   *   handler.
   * - The state has no `waitingFor`, because that field contains the ids of other users' jobs.
   *
   * @returns An Observable that also works with `for await`. The Observable fails with `JOB_NOT_FOUND` if the job
   * does not exist or the id is not a UUID, with `RESULT_TIMEOUT` after the timeout, or with the reason of the
   * abort signal.
   * @throws `INVALID_JOB_ID` if the id is not a string.
   * @throws `INVALID_RESULT_OPTION` if an option is invalid.
   *
   * @example
   * for await (const { data } of scheduler.watch(id)) console.log(data.status, data.progress);
   */
  watch<Result = unknown>(id: string, options?: WatchOptions): JobWatch<Result> {
    const text = typeof id === 'string' ? id.toLowerCase() : readJobId('watch', id);
    return this.#parts.results.watch(text, options, this.#caller.readers().scope) as JobWatch<Result>;
  }

  /**
   * Reads the values that a job passes to `ctx.emit`, in order and on any node. A late reader gets all values from the start. If a
   * step or the handler runs again, a `drop` event names the values to remove. The last event is `end`, also for a failed job.
   * Reading continues through database outages.
   *
   * - A reader holds one page of about 256 kB, and reads the next page when the loop or the browser has taken that one. Nest 12
   *   instead closes the connection of a slow browser, which then reconnects. On Nest 11, return the stream without `pipe`, or
   *   Nest queues all of it for a slow browser.
   * - With `history: 'drop'`, the stream stays for 5 s after the success, for the readers that are already connected. If the
   *   node dies in that time, retention deletes the stream when the job would have left the history.
   * - All readers of a process share one query, which runs every 20 ms while values arrive, and at least every 250 ms.
   *
   * @returns An Observable for an `@Sse` route, which also works with `for await`. It fails like {@link JobScheduler.watch}, and
   * with `STREAM_NOT_KEPT` if the job is deleted before all values are read. If this application shuts down, the Observable
   * completes early, and a `for await` loop throws `STREAM_ABANDONED`.
   * @throws `INVALID_JOB_ID` if the id is not a string.
   * @throws `INVALID_EVENT_ID` if `lastEventId` is not the id of an event.
   * @throws `INVALID_RESULT_OPTION` if another option is invalid.
   * @see docs/jobs/results.md#streams
   *
   * @example
   * for await (const { data } of scheduler.stream<string>(id)) if (data.type === 'value') console.log(data.value);
   */
  stream<Value = unknown>(id: string, options?: StreamOptions): JobStream<Value> {
    const text = typeof id === 'string' ? id.toLowerCase() : readJobId('stream', id);
    return this.#parts.streams.stream(text, options, this.#caller.readers().scope) as JobStream<Value>;
  }

  /**
   * Returns a live or ended job. Returns `undefined` if the job does not exist or was deleted by retention. A string
   * that is not a UUID also gives `undefined`, so you can pass an id straight from a URL.
   *
   * @throws `INVALID_JOB_ID` if the id is not a string.
   *
   * @example
   * const job = await scheduler.get(id);
   * if (job?.status === 'failed') console.log(job.error);
   */
  async get(id: string): Promise<JobInfo | undefined> {
    if (typeof id === 'string' && !isUuid(id)) return undefined;
    const view = await this.#caller.readers().store.get(readJobId('get', id));
    return view && jobInfo(view);
  }

  /**
   * Returns the executions of a job, oldest first. Returns an empty array if the job does not exist. On PostgreSQL, the
   * earlier executions of a job that was dropped or has expired are still returned until `retention.executions` is over.
   *
   * @param options - `last`: returns only the newest N executions, from 1 to 1000. By default, all are returned.
   * @throws `INVALID_JOB_ID` if the id is not a UUID.
   *
   * @example
   * for (const { number, outcome, error } of await scheduler.executions(id)) console.log(number, outcome, error);
   */
  async executions(
    id: string,
    options?: { readonly last?: number | undefined },
  ): Promise<readonly ExecutionView[]> {
    return await readExecutions(this.#caller, id, options);
  }

  /**
   * Explains why a job is in its current state and what you can do about it, both as text and as data. Every process
   * gives the same answer. An unknown id, or a string that is not a UUID, gives the reason `not_found`.
   *
   * @throws `INVALID_JOB_ID` if the id is not a string.
   *
   * @example
   * const why = await scheduler.explain(id);
   * if (why.reason === 'no_handler') console.log(why.sentence, why.lastNode);
   */
  async explain(id: string): Promise<Explanation> {
    return await explainJob(this.#parts, this.#caller, id);
  }

  /**
   * Checks the database, the nodes and the waiting jobs for problems. Returns the findings with the most severe first,
   * or an empty array if there are no problems. This method changes nothing and never rejects. A check that cannot run
   * is reported as a finding. The findings are for operators, and cover all tenants.
   *
   * @example
   * for (const { severity, sentence, fix } of await scheduler.diagnose()) console.log(severity, sentence, fix);
   */
  diagnose(): Promise<readonly Finding[]> {
    const { reasons, store, encryption, spoolReasons, plainJobRules } = this.#parts;
    return diagnose(reasons, store, encryption?.status(), spoolReasons, plainJobRules);
  }

  /**
   * Returns the lines that a job with `keepLogs` has written to `ctx.logger`, from all executions, oldest first. Where
   * lines were dropped, an entry with `dropped` gives their number. Returns an empty array if the job does not exist or
   * the id is not a UUID.
   *
   * @throws `INVALID_JOB_ID` if the id is not a string.
   *
   * @example
   * for (const { at, level, message } of await scheduler.logs(id)) console.log(at, level, message);
   */
  async logs(id: string): Promise<readonly JobLogLine[]> {
    if (typeof id === 'string' && !isUuid(id)) return [];
    return await this.#caller.readers().logs.read(readJobId('logs', id));
  }

  /**
   * Returns one page of the jobs that match a filter, newest first. Both live and ended jobs are included. A job that
   * ends while you are paging keeps its position in the list.
   *
   * @param filter - A job must meet all conditions. Without a filter, every job matches.
   * @throws `INVALID_JOB_FILTER` if the filter, `limit` or `cursor` is invalid.
   *
   * @example
   * const { jobs, cursor } = await scheduler.find({ name: SendInvoice, status: 'failed' }, { limit: 20 });
   * const next = cursor && (await scheduler.find({ name: SendInvoice, status: 'failed' }, { limit: 20, cursor }));
   */
  async find(filter?: JobFilter, options?: FindOptions): Promise<JobPage> {
    return await findJobs(this.#caller, filter, options);
  }

  /**
   * Iterates over all jobs that match a filter, newest first. This method works like {@link JobScheduler.find}, but
   * fetches the pages for you, which is useful in scripts.
   *
   * @throws `INVALID_JOB_FILTER` if the filter is invalid. The call itself throws, before you start to iterate.
   *
   * @example
   * for await (const job of scheduler.findAll({ tag: 'import-42' })) console.log(job.id, job.status);
   */
  findAll(filter?: JobFilter): AsyncIterableIterator<JobInfo> {
    return iterateJobs(this.#caller.readers().store, this.#caller.query('findAll', filter));
  }

  /**
   * Returns the exact number of jobs that match a filter. The database visits every matching job, so a large count is
   * slow.
   *
   * Only `id`, `businessKey` and `tenant` are looked up by index. Add `status`, `ended` or `created.from` to shorten other
   * searches.
   *
   * @throws `INVALID_JOB_FILTER` if the filter is invalid.
   *
   * @example
   * const waiting = await scheduler.count({ lane: 'mail', status: 'pending' });
   */
  async count(filter?: JobFilter): Promise<number> {
    return await this.#caller.readers().store.count(this.#caller.query('count', filter));
  }

  /**
   * Creates a new job with a copy of the recorded steps before `from`. The other steps run again, with new idempotency keys.
   * The original may be live or ended, is not changed, and keeps its keys and children. The fork never undoes a copied step.
   *
   * - The fork has the original's payload, version, tenant, context, metadata, tags, lane, priority, `limitKey`, retry
   *   settings, `timeout` and `expiresIn`. Its stream starts with the values of the copied steps, and with those between them.
   * - The fork has no parent, batch or idempotency key, and `ctx.idempotencyKey` is its own id. It gets the signals of
   *   `signalOrStart` only if you pass `businessKey`.
   * - The fork of a schedule's job has the same `ctx.recurrence`, but does not count as a run of that schedule.
   * - The fork waits for its limits like a new job. Under an ordered limit, it waits for a live original.
   * - The original must still be stored, so a job with `history: 'drop'` cannot be forked after its success. With encryption,
   *   the calling process needs the keys.
   *
   * @throws `JOB_NOT_FOUND`, or `STEP_NOT_FOUND` with a list of the recorded steps.
   * @throws `FORK_REFUSED` if an earlier step was undone, or if the original can still undo that step.
   * @throws `ORIGINAL_HOLDS_KEY` if `onConflict` would cancel the original.
   * @throws The same errors as {@link JobScheduler.enqueue}.
   *
   * @example
   * const second = await scheduler.fork(id, { from: 'draft' });
   */
  async fork<Result = unknown>(
    id: string,
    options: ForkOptions<TransactionOption>,
  ): Promise<JobHandle<Result>> {
    return await forkJob(this.#parts, this.#caller, id, options);
  }

  /**
   * Returns a scheduler that enqueues and signals as this tenant, and reads and changes only this tenant's jobs,
   * whatever the caller's context says. Any other job is not found. An action that names a job without a tenant throws
   * `JOB_NOT_FOUND` for an id, and `TENANT_CONFLICT` for a business key. This method does not query the database.
   *
   * The result has every method except `diagnose`, `restore`, `removeTenant`, `forTenant` and `forAllTenants`. A new job keeps
   * the caller's context, unless that context belongs to another tenant. The job's context then has only the tenant, as a
   * number if you passed a number.
   *
   * @throws `INVALID_TENANT` if the id is missing or empty, or if the module has no option `context.tenant`.
   */
  forTenant(id: TenantId): TenantScheduler {
    return tenantMethodsOf(new JobScheduler(partsWithMaker(this.#parts, this.#parts.maker.forTenant(id))));
  }

  /**
   * Returns a scheduler that ignores the caller's tenant. That scheduler reads and changes the jobs of every tenant, and
   * the jobs without one. A job that it enqueues has no tenant. Without the module option `context.tenant`, this method
   * returns the scheduler itself.
   *
   * An action by `businessKey` reaches the job of each tenant. A new job does not get a tenant's context.
   *
   * @example
   * const failed = await scheduler.forAllTenants().count({ status: 'failed' });
   */
  forAllTenants(): JobScheduler {
    const { maker } = this.#parts;
    if (maker.context?.tenant === undefined) return this;
    return (this.#forAllTenants ??= new JobScheduler(partsWithMaker(this.#parts, maker.forAllTenants())));
  }

  /**
   * Deletes a tenant's schedules, cancels and discards its jobs, and then deletes its signals, keys and limit values.
   * Undos, failure handlers and the jobs that they enqueue are left to end. Repeat the call until `left` is 0.
   * A job that makes this call is spared, with its parents and the jobs that they need. See {@link TenantRemoval.spared}.
   *
   * @throws `INVALID_TENANT`, like {@link JobScheduler.forTenant}. After a database error, repeat the call.
   */
  async removeTenant(id: TenantId, options?: RemoveTenantOptions): Promise<TenantRemoval> {
    this.#parts.maker.requireTenant('removeTenant', id);
    this.#parts.intake.warnCannotJoin('scheduler.removeTenant');
    return await this.#parts.remover.remove(id, options);
  }
}
