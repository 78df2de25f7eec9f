/**
 * Declares the context that a handler receives, and the signature of a handler. `worker/execution/context.ts` implements
 * the context. Editors show these comments on hover.
 */
import type { LoggerService } from '@nestjs/common';
import type { TransactionOption, DeclaredTransaction, EntityManager } from './transaction-types.js';
import type { Duration } from '../../support/input/values.js';
import type { BatchOptions, BatchPayloads, BatchResult, CallOptions } from './batches.js';
import type { ChildEnqueueOptions, EnqueueArgs, JobHandle } from './enqueue-options.js';
import type { JobDefinition, PayloadOf } from './job-definition.js';
import type { Observed } from '../values/lazy-values.js';
import type { JobLimit, LimitDefinition } from './limits.js';
import type { JobPriority } from './priority.js';
import type { Recorded, StoredResult } from '../values/recorded.js';
import type { Recurrence } from './recurrence.js';
import type {
  RenameOptions,
  SignalDefinition,
  SignalWait,
  SleepTime,
  StepContext,
  StepOptions,
  TimerWait,
  TransactionalStepContext,
  TransactionalStepOptions,
  Wait,
  WaitAnswer,
  WaitForSignalOptions,
} from './steps.js';
import type { Transactional } from './transactional.js';
import type { HandlerFault, HandlerKey, InferMethod } from './type-messages.js';

/**
 * The second argument of a handler. It describes the current execution, and offers steps, waits and child jobs.
 *
 * This is an abstract class, because an interface in the signature of a decorated method fails to load under swc with
 * ESM.
 *
 * @typeParam P - The payload that the handler receives.
 */
export abstract class JobContext<out P = unknown> {
  abstract readonly jobId: string;
  /** The name of the job's definition. */
  abstract readonly name: string;
  abstract readonly payload: P;
  /**
   * The number of this execution, starting at 1. Executions that crashed or were released count too. The number also
   * rises if a node crashes after it has claimed the job but before it has started it.
   */
  abstract readonly execution: number;
  /** The number of failures so far that count against `maxRetries`. */
  abstract readonly failures: number;
  /** The `maxRetries` that applies to this job, wherever it was configured. */
  abstract readonly maxRetries: number;
  /**
   * True if a plain `Error` that is thrown now would not lead to another attempt. Inside a step, this refers to the
   * attempts of that step. The value can change while the handler runs, so read it where you handle the error. Reading
   * it calls the `RetryPolicy` with a placeholder error.
   *
   * Outside a step, it is also true during an undo, and from when a step or batch throws its permanent failure until
   * the next step or wait starts. Rethrowing that failure ends the job, but a new error may still be retried.
   *
   * The value also depends on `expiresIn`, circuit breakers and the next run of a schedule. If a scheduled job reads `false`
   * before the node has read its schedule, the job gets that retry, even if the next run is then skipped.
   */
  abstract readonly isLastAttempt: boolean;
  /**
   * A fencing token that increases each time a node claims this job. Pass it to systems that can reject writes from an
   * outdated execution.
   */
  abstract readonly claimSeq: string;
  abstract readonly lane: string;
  abstract readonly priority: JobPriority;
  abstract readonly tags: readonly string[];
  /** The `metadata` that the job was enqueued with. */
  abstract readonly metadata: unknown;
  abstract readonly businessKey: string | undefined;
  /**
   * The idempotency key that the job was enqueued with, even if the key has expired. Pass it to APIs that accept such a
   * key. For a key that belongs to a tenant, this is a UUID that is derived from the tenant and the key. The value is the
   * same in every execution. A fork has its own id here.
   */
  abstract readonly idempotencyKey: string | undefined;
  /** The job's tenant, always as a string. See the module option `context.tenant`. */
  abstract readonly tenant: string | undefined;
  /** The name of the instance that runs this job, or `'default'`. Pass it to `RatchetInstances.get`. */
  abstract readonly instance: string;
  /** The id of the OpenTelemetry trace that this execution belongs to. Needs `nestjs-ratchet/metrics`. */
  abstract readonly traceId: string | undefined;
  /**
   * When the job was enqueued. For a debounced job, this is the time of the first call. Retries and redrives do not change the
   * value.
   */
  abstract readonly createdAt: Date;
  /**
   * The time at which the job was due. For a job of a recurring schedule, this is the planned time of the occurrence,
   * even after retries.
   */
  abstract readonly scheduledFor: Date;
  /** The occurrence of a recurring schedule that this job runs for. `undefined` if no schedule created the job. */
  abstract readonly recurrence: Recurrence | undefined;
  /** The time at which the calling code times out. Inside a step, this is the end of that attempt. `undefined` without a timeout. */
  abstract readonly deadline: Date | undefined;
  /**
   * Aborted when the execution times out, the job is canceled, the node shuts down, or the node loses its claim on the
   * job. The abort reason is a `RatchetAbort`, whose `reason` says which of these happened. Inside a step, this is the
   * step's `signal`, which the timeout of that attempt aborts too.
   */
  abstract readonly signal: AbortSignal;
  /**
   * A Nest logger that adds the job, execution, node and trace to each line. With `keepLogs`, the lines are stored with
   * the job. The logger never throws.
   *
   * - In a job with steps, the logger is silent while a replay repeats code that has already run. If the handler throws during
   *   a replay, the lines since the last step are written after all, because they may explain the error. A step or compensation
   *   logs again in each retry.
   * - The JSON fields `jobId`, `jobName`, `execution` and `tenant` need version 11.1.4 or later of Nest if its `ConsoleLogger`
   *   has `colors: true` or `compact: false`.
   * - A permanent failure is logged in the job's async context, so your logger can add the values of that context. That does
   *   not apply in a chunk, or if the handler was not called.
   */
  abstract readonly logger: LoggerService;
  /**
   * Reports the job's progress as a JSON value. Only the latest value is kept, and it is written at most once a second.
   * The call does not throw if the node has lost its claim on the job.
   *
   * In a job with steps, a replay does not report an earlier value again.
   */
  abstract progress(value: unknown): void;
  /**
   * Adds a JSON value, such as a model's token, to the job's stream. Read the values with `scheduler.stream`. A replay does not
   * emit a value again. If a step or the handler runs again, the values of its earlier attempt are dropped. `undefined` is skipped.
   *
   * The call never throws, and there is nothing to await. A value may have 1 MB, and a job 100 MB in 5 million values. Beyond that,
   * the step or handler fails when it returns, with `INVALID_STREAM_VALUE` or `STREAM_TOO_LARGE`.
   *
   * - After a value that cannot be stored, such as a promise, a stream or a function, the further values of that step or
   *   handler are ignored. The step or handler fails without a retry when it returns or calls its next step. Dropped values do
   *   not count toward the maximums.
   * - A step is recorded only after all of its values are stored, and a job ends only after its last value. But a cancel or a
   *   timeout ends an execution at once, so the values of the last 20 ms may never be stored. A node that has lost its claim
   *   cannot write.
   * - If a workflow fails or crashes between two steps, the values that the handler has emitted since the last step or wait are
   *   dropped.
   * - A redrive drops the values of what it runs again. If it keeps a later step, that step's values stay, and the new values
   *   follow them.
   * - If you catch the failure of a step, the values of that step stay. A reader can tell them apart by the field `step`.
   * - The call finds its step through the async context. In the callbacks of a connection or pool that was opened outside the
   *   step, call the `emit` of the step's own argument.
   * - In a parallel branch, put slow work into a step if the branch emits afterwards. Otherwise the job may begin to wait
   *   before the branch has emitted.
   * - While the database is unavailable, a node holds up to 32 million characters of values. Beyond that, a step or handler
   *   with over a million of them runs again later, without using a retry. The same happens above 200 million while the
   *   database is only slow.
   *
   * @see docs/jobs/results.md#streams
   */
  abstract readonly emit: (value: unknown) => void;
  /**
   * Runs the job again after a delay or at a date, without using a retry. Return from the handler after this call. If
   * you call `snooze` several times, the last delay applies. If the handler throws afterwards, the execution counts as
   * a failure.
   *
   * An error that says "later", such as one with `retryAfter`, snoozes the job too. Such an error also works inside a step.
   *
   * - `retryAfterMs` is exact, whatever else the error has. A timestamp, such as the value of the header `X-RateLimit-Reset`,
   *   means the time until then, also in `hold()`. A timestamp that is a number must be in milliseconds.
   * - A number in `retryAfter` is read as milliseconds, but an unknown SDK may mean seconds. So from the second such error in a
   *   row, the job waits at least for its backoff. That minimum also applies to strings and headers that mean less than a second.
   * - Any error counts as an HTTP response if it has a status and headers, itself or in `response`. Such an error, and the error
   *   of an SDK that is known to count in seconds, may be the `cause` of your own error. The `retryAfter` of any other `cause` is
   *   ignored.
   * - An invalid `retryAfter` is ignored, unless the handler has also passed that value to `hold()`.
   *
   * @see docs/limits.md#when-a-service-says-later
   */
  abstract snooze(delay: Duration | Date): void;
  /**
   * Returns one of this job's limits, so that you can put it on hold. The job's own limit is named after the job.
   *
   * @throws `LIMIT_NOT_FOUND` if the job has no such limit.
   *
   * @example
   * if (response.status === 429) await ctx.limit('stripe').hold('30s');
   */
  abstract limit(limit: string | LimitDefinition): JobLimit;
  /**
   * Replaces the estimate of `rateLimit.cost` with what the job has really used. A lower cost lets waiting jobs start, and a
   * higher cost delays them. Rates without a `cost` do not change.
   *
   * A later report replaces an earlier one. In a workflow, the reports of different steps add up, and a replay reports nothing
   * again. `null` and `undefined` change nothing. You need not await the promise, which never rejects.
   *
   * The report applies to all of the job's rates that have a cost. {@link JobLimit.reportCost} lists further rules.
   *
   * @throws `INVALID_COST` synchronously, if `actual` is not a number of 0 or more, if the job has no rate with a `cost`, or
   * if its rates have different estimates. In the last case, use `ctx.limit(name).reportCost`.
   * @see docs/limits.md#a-budget-of-tokens
   *
   * @example
   * await ctx.reportCost(completion.usage?.total_tokens);
   */
  abstract reportCost(actual: number | null | undefined): Promise<void>;
  /**
   * Enqueues a child job, which records this job as its parent. The child is created only if this execution still owns
   * the job. In contrast, `JobScheduler.enqueue` creates an independent job, even inside a handler.
   *
   * In a workflow, a replay does not repeat this call, but gets the same handle, or the same `BusinessKeyHeldError`. That also
   * holds for the enqueues, batches, signals and actions of `JobScheduler`, `RecurringScheduler`, `RatchetLimits` and
   * `RatchetBuckets`. A replayed call is matched with a recorded call that has the same name, keys and tenant:
   *
   * 1. A call with the same payload matches, wherever the handler makes it.
   * 2. Calls whose payloads differ only in numbers, times and ids match by their order between the same two steps, if the
   *    replay makes as many of them as were recorded. Other words or e-mail addresses, or a list of another length, make
   *    another call. The list of an `enqueueBatch` is compared only if it is an array or a set. A batch from a generator
   *    matches by its order alone. If only an id tells two calls apart, give each its own `idempotencyKey`, or read that id in
   *    a step.
   * 3. A call without a match runs. If the counts differ only after the handler has received a handle, the job is replayed once
   *    more before any new step starts. That uses no retry.
   *
   * A call is made again in these cases:
   *
   * - The call comes after the last step or wait, and the handler then throws or snoozes.
   * - The node crashes before the call is recorded. Calls before the first step are recorded with that step, and other calls at
   *   once. An `idempotencyKey` closes that gap.
   * - The call is inside a step or a compensation that runs again, or follows the step at which a job starts over after an
   *   undo.
   * - The first call has thrown another error, or came from a branch that was still running when the job began to wait.
   * - The call was in your own transaction, and its job is missing at the next wait or replay, as after a rollback. A signal in
   *   your transaction is sent again with the same `id`, so no job receives it twice. An action such as `cancel` that joins
   *   your transaction is always repeated.
   *
   * Up to 10 000 calls with 100 000 jobs are recorded. A job that has made more fails at its next wait, unless the further
   * calls have an `idempotencyKey`. The job stores hashes of the payloads, which are encrypted if either job is.
   *
   * @throws `CLAIM_LOST` if this execution no longer owns the job.
   */
  abstract enqueue<In, Out, Result>(
    definition: JobDefinition<In, Out, Result>,
    ...args: EnqueueArgs<NoInfer<In>, ChildEnqueueOptions<TransactionOption>>
  ): Promise<JobHandle<Result>>;

  /**
   * Runs `run` and records its result. When the job continues after a crash, a retry or a wait, the handler starts
   * again at its first line, and this call returns the recorded result without calling `run`. A step that was
   * interrupted before its result was recorded runs again, with the same `idempotencyKey`.
   *
   * If `run` returns an Observable, Ratchet subscribes to it. The result is its last value, or `undefined` if it emits
   * nothing.
   *
   * **Errors.** Catch only `StepFailedError`. After `RatchetAbort`, `STEPS_TOO_LARGE` or `EXECUTION_ENDED`, the execution ends
   * whatever you catch, and steps, waits, `ctx.enqueue` and `ctx.progress` do nothing. `EXECUTION_ENDED` can mean that a
   * parallel branch has thrown, that a transaction could not start, or that the replay for an undo has reached a new step. If a
   * loop catches every error and keeps calling `ctx`, Ratchet frees the job's slot and slows the loop down.
   *
   * **Parallel branches.** A replay repeats the order in which steps ended, but not the timing of the work between steps. The
   * replay waits 5 s for a branch to reach its next recorded step, and then warns and stops following the recorded order. If
   * the branch still does not reach the step, the job is held. If one branch reaches a wait while another awaits work outside a
   * step, Ratchet warns, and leaves that work unfinished. So put slow work into a step, and acquire locks before the branches
   * start. A step or an async function that loses a race is not canceled, and running steps finish before the job waits or ends.
   *
   * **Calls that the handler does not await.** The job finishes its pending steps, waits and calls of `ctx.enqueue` before it
   * succeeds, and an error that no code catches fails the job. A call that has lost a race neither delays nor fails the job.
   * But the job ends without the rest of a branch, and logs `STEP_NOT_AWAITED`, in these cases:
   *
   * - The branch has made no call yet when the handler returns, or needs more than a second between two calls.
   * - The branch sleeps, and the handler has awaited another call since.
   * - The branch waits for a signal in a callback, or while the handler awaits anything.
   * - The branch may have lost a race of async functions. It then starts no further step.
   *
   * **Inside your own transaction,** a step counts as finished only if you commit. Otherwise it runs again, with the same
   * idempotency key. A permanent failure stays recorded, and a compensation runs outside your transaction.
   *
   * - If a query of the step fails or times out, the job continues in a new execution. At a long retry, the step rejects with
   *   `EXECUTION_ENDED`, so that your transaction rolls back.
   * - A wait, `ctx.call` or `ctx.all` fails the job with `WAIT_IN_TRANSACTION`, without a retry or an undo, whatever you catch.
   * - Your commit fails with `CLAIM_LOST` if the handler was stopped, or another execution has taken over. Above `READ
   *   COMMITTED`, the transaction can still commit if a timeout or cancel comes after the last step, so its steps can take
   *   effect twice.
   * - Ratchet detects a callback of the client that it was given, what the module option `transaction` finds on its database, a
   *   query runner that the handler creates, and a MongoDB session. In any other transaction, a retry skips the steps that were
   *   rolled back, and a wait leaves the transaction open. Without that option, a compensation also sees nestjs-cls values that
   *   were set after its step.
   * - After `startTransaction()` on a query runner of Ratchet's `dataSource`, only the steps that use that runner are inside
   *   the transaction. A wait after such a step rejects with `EXECUTION_ENDED`, so roll back in `catch`. Those steps run again
   *   after the wait. A compensation cannot use that transaction, and an enqueue joins it only if you pass it.
   * - If the handler catches a rollback and continues, a replay runs those steps again, and takes a different path if they then
   *   commit. Put the transaction, its `catch` and any retries inside a single step.
   *
   * @param name - The name of the step, 1 to 200 characters. The name must be unique within the job.
   * @returns The result after a round trip through JSON, even in the first execution.
   * @throws StepFailedError if the step failed and has no retries left.
   * @throws `INVALID_STEP` if an argument is invalid, or the result cannot be recorded.
   *
   * @example
   * const charge = await ctx.step('charge', ({ idempotencyKey }) => payments.charge(order, idempotencyKey), {
   *   compensate: ({ id }) => payments.refund(id),
   * });
   */
  abstract step<Result, Transaction = DeclaredTransaction>(
    name: string,
    run: (
      step: TransactionalStepContext<Transaction>,
    ) => Result | PromiseLike<Result> | NoInfer<Observed<Result>>,
    options: TransactionalStepOptions<NoInfer<Result>, Transaction>,
  ): Promise<Recorded<Result>>;
  abstract step<Result>(
    name: string,
    run: (step: StepContext) => Result | PromiseLike<Result> | NoInfer<Observed<Result>>,
    options?: StepOptions<NoInfer<Result>>,
  ): Promise<Recorded<Result>>;
  /**
   * Waits for a duration or until a date, without using a slot. A duration counts from when the job first reaches this
   * call. `until` can also be an ISO 8601 time with a zone, such as a date that a step has returned.
   *
   * The handler stops at this call. When the time is up, the handler runs again from its first line, and completed
   * steps return their recorded results. `catch` and `finally` blocks do not run when the handler stops, and async work
   * outside a step is abandoned.
   */
  abstract sleep(
    name: string,
    time: SleepTime | Date | { until: Date | string },
    options?: RenameOptions,
  ): Promise<void>;
  /**
   * Waits for the next signal with the given key that this job has not received yet. Returns the signal's payload, or
   * null after `timeout`. Every signal since the job was enqueued counts, even if it was sent before the job reached
   * this call.
   *
   * A payload of `null` arrives as `undefined`. The wait can end while a parallel step is still running.
   *
   * A wait that has lost a race leaves its signal to the next wait, unless you use its promise again. There are three
   * exceptions. Only the last applies to the signals of `signalOrStart`, and none applies to `waitForAny`.
   *
   * - If the wait's `timeout` passes before the next wait for that signal begins, the wait takes a signal that came in time.
   *   You may still await its promise.
   * - If the wait has a `then` callback, it takes a signal that comes while the handler waits for something else.
   * - If the wait is inside an async function, Ratchet cannot see the race. The wait can then take a signal before the next
   *   wait for that signal begins.
   */
  abstract waitForSignal<Payload>(
    name: string,
    signal: SignalDefinition<Payload> | SignalWait<Payload>,
    options?: WaitForSignalOptions & { timeout?: undefined },
  ): Promise<Payload>;
  abstract waitForSignal<Payload>(
    name: string,
    signal: SignalDefinition<Payload> | SignalWait<Payload>,
    options: WaitForSignalOptions,
  ): Promise<Payload | null>;
  /**
   * Waits for the first of several signals or timers. Returns its `key` in `waits`, and its `value`.
   *
   * A call can have up to 100 signals and timers.
   *
   * @example
   * const end = await ctx.waitForAny('delivery', { delivered: Delivered.for(order.id), late: ctx.timer('3d') });
   */
  abstract waitForAny<Waits extends Record<string, Wait>>(
    name: string,
    waits: Waits,
    options?: RenameOptions,
  ): Promise<WaitAnswer<Waits>>;
  /** Creates a timer to pass to `waitForAny`. The timer is not a promise. To pause the job, use `sleep`. */
  abstract timer(time: SleepTime | Date | { until: Date | string }): TimerWait;
  /**
   * Marks a point of no return. The steps before this call are never undone, even if the job fails or is canceled
   * later.
   */
  abstract commit(name: string, options?: RenameOptions): Promise<void>;
  /**
   * Lets you add code to a handler while its jobs are in progress. Returns false for a job that had already passed this
   * point when the call was added, and true for every other job. The result is recorded, so replays take the same
   * branch.
   *
   * The name must differ from the names of the job's steps. The call can take 5 s the first time that it returns false, because
   * the replay waits that long for parallel branches.
   *
   * A job whose replay does not reach a recorded step is held. It calls no failure handler, and no `catch` or `finally` block
   * runs. A node waits 5 s for the missing step in its first such replay, and up to 10 s if the handler has parallel branches.
   * Later replays end at once, and are spread over time, so held jobs do not block their lane. Other jobs of a limit start
   * between those replays, whatever their priority.
   */
  abstract changed(name: string, options?: RenameOptions): Promise<boolean>;
  /**
   * Enqueues a child job for each payload, and waits until all of them have ended, without using a slot. After a crash,
   * only the payloads that have no job yet are enqueued, even if the list has changed.
   *
   * - Each child stands for one equal payload. So after an interruption, a row whose fields have changed gets a second child,
   *   and a child stays in the batch if its payload has left the list. To look up items by `index`, read the list in a step.
   * - Payloads with the current time or a random id are recognized by their other fields, if the list is otherwise the same. If
   *   the list has also changed, the execution fails, because Ratchet cannot tell which payloads are missing.
   * - The iterable must not call `ctx.step`. Create a new generator for each batch.
   * - If the iterable throws, or a payload is rejected, the execution fails whatever you catch, because a replay might not get
   *   the same error.
   * - The children are committed in groups of 1 000. A batch can have 67 108 863 children.
   *
   * @throws BatchFailedError if more jobs have failed than the options allow.
   */
  abstract all<In, Out, Result>(
    name: string,
    definition: JobDefinition<In, Out, Result>,
    payloads: BatchPayloads<NoInfer<In>>,
    options?: BatchOptions & RenameOptions,
  ): Promise<BatchResult<Result>>;
  /**
   * Runs one child job, with its own lane, limits and retries, and returns its result. This job uses no slot meanwhile.
   * If this job is canceled or fails permanently, the child is canceled. Every replay gets the same result or error.
   *
   * - Each of the errors below has the properties `step`, `jobId` and `jobName`. A redrive of this job redrives a failed child.
   *   It starts a new child if the child was canceled, or if its result was too large.
   * - A cancel reaches the child within about a second, and needs no free slot.
   * - A child that loses a race keeps running, even after this job has succeeded. A child that has succeeded is not undone with
   *   this job.
   * - The two jobs can share a lane or a limit, even with one slot or permit. But a waiting job keeps its ordered key, and
   *   `concurrency: 1` is ordered by default. The call refuses a child that would wait for that key.
   * - `history: 'drop'` does not delete the child, because this job needs its result.
   * - An invalid payload fails the execution, whatever you catch.
   *
   * @throws JobFailedError if the child has failed permanently. Unless you catch it, this job fails without a retry.
   * @throws JobCanceledError if the child was canceled.
   * @throws `RESULT_NOT_KEPT` if the child's result is larger than `limits.resultBytes`.
   *
   * @example
   * const text = await ctx.call('parse', ParseDocument, { documentId });
   */
  abstract call<In, Out, Result>(
    name: string,
    definition: JobDefinition<In, Out, Result>,
    ...args: EnqueueArgs<NoInfer<In>, CallOptions>
  ): Promise<StoredResult<Result>>;
  /**
   * Runs `cleanup` when this execution ends for any reason. That includes a job that is suspended for a sleep, a signal
   * or a long retry delay, when `finally` blocks do not run. Cleanups run in reverse order, and each is awaited for up
   * to 5 s. An error in a cleanup is logged, and does not change the outcome of the job.
   *
   * Any handler can use this, even without steps. The cleanups run after the execution's steps and compensations, each in the
   * async context of its `defer` call.
   *
   * @throws `INVALID_STEP` if `cleanup` is not a function.
   *
   * @example
   * const release = await mutex.acquire();
   * ctx.defer(release);
   */
  abstract defer(cleanup: () => unknown): void;
  /**
   * Cancels this job from inside its handler, for an expected end such as a declined card. The compensations of the
   * completed steps run, and the job ends as `canceled` with `reason`. The job is not retried, does not go to the dead
   * letter, and calls no failure handler.
   *
   * The call throws to stop the handler. The job is canceled even if the handler catches that error.
   *
   * In a handler with compensations, write the call without `return` or `throw`. If the replay for the undo reaches the call
   * before a recorded step, the call returns, so that the replay can find that step's compensation. If the handler ends at that
   * point, the job fails with `UNDO_FAILED`. Then correct the handler, and redrive the job to finish the undo.
   *
   * - The reason appears in `explain`, as `cancelReason` of `get`, and as `reason` of `JobCanceledError` and of the event
   *   `job.canceled`.
   * - Later steps and calls of `ctx.enqueue` reject. Steps that are already running finish, and are then undone. A step that
   *   this call stops is recorded as failed, so only `compensateAlways` undoes that step.
   * - A transactional handler is rolled back.
   * - The live children of an open `ctx.call` or `ctx.all` are canceled. Jobs from `ctx.enqueue` are not.
   * - A job that has already failed permanently stays `failed`.
   * - Inside a compensation, or once the execution has ended or was aborted, the call throws without canceling the job.
   *
   * @example
   * if (charge.declined) ctx.cancel('The card was declined.');
   */
  abstract cancel(reason: string): never;
  /**
   * Ends this job as a success, and in the same commit enqueues a successor: a job of the same definition, with this payload
   * and no recorded steps. The successor gets the job's business key, its options and the signals that the job has not received.
   * Use this in a loop that would otherwise reach the limit of 10 000 steps. `result()` of a handle waits for the last successor.
   *
   * The promise never resolves, so `finally` blocks do not run. An invalid payload fails the execution, as an error of the handler does.
   *
   * - The call counts as the handler's return: unfinished steps end first, and no compensation runs later.
   * - The business key is never free in between. The successor keeps the lane, priority, tags, metadata, tenant, context and
   *   retry options, but not the idempotency key.
   * - For the signals of `scheduler.signal`, each successor reads past all that its predecessors have received in the last 30
   *   days. So use `signalOrStart` for a busy key.
   * - `get`, `explain` and `watch` give the successor as `continuedAs`, and its `parentId` is this job. A cancel reaches the
   *   live successor, also by the id of an earlier job, and a pause carries over. With `history: 'drop'`, no id leads to the
   *   successor, so use the business key.
   * - Where the call is not available, enqueue the next job with another business key.
   *
   * @throws `STEPS_UNSUPPORTED` inside a step, wherever steps are not available, and in the job of a schedule, of a batch, of
   * `ctx.call` or of a failure handler.
   *
   * @example
   * if (handled === 500) return ctx.continue({ accountId, balance });
   */
  abstract continue(payload: P): Promise<never>;
}

/**
 * The context of a handler with the option `transactional`. {@link JobContext.enqueue} enqueues child jobs in the
 * handler's transaction, unless the call passes another transaction or `false`.
 *
 * @typeParam P - The payload that the handler receives.
 */
// oxlint-disable-next-line typescript/no-unsafe-declaration-merging -- see the interface below
export abstract class TransactionalJobContext<out P = unknown> extends JobContext<P> {
  /**
   * The `EntityManager` of the transaction that also commits the job's outcome. The manager is valid until the handler
   * ends, so await every query. Do not commit or roll back yourself, because Ratchet ends the transaction. Use
   * `manager.transaction(…)` for a nested transaction.
   */
  abstract readonly manager: EntityManager;
  /**
   * The handler's transaction. This is the same object as `manager`, unless the module option `handlerTransactions`
   * selects another database client. The type is `unknown` until you declare it in `RatchetTypes`.
   */
  abstract readonly transaction: DeclaredTransaction<unknown>;
}

/**
 * The context of a transactional handler for any database client. For TypeORM, see {@link TransactionalJobContext}.
 *
 * @typeParam Transaction - The transaction type of the client in the module option `handlerTransactions`. Ratchet does
 * not check that the two match. The default is the type that the app has declared in `RatchetTypes`.
 * @typeParam P - The payload that the handler receives.
 */
export abstract class JobTransactionContext<
  out Transaction = DeclaredTransaction,
  out P = unknown,
> extends JobContext<P> {
  /**
   * The transaction that also commits the job's outcome. The transaction is valid until the handler ends, so await
   * every query. Do not commit or roll back yourself, because Ratchet ends the transaction.
   */
  abstract readonly transaction: Transaction;
}

/**
 * The context of a `@Recurring` method. It adds the details of the occurrence to the job context.
 *
 * This is an abstract class, because an interface in the signature of a decorated method fails to load under swc with
 * ESM.
 *
 * @typeParam P - The type of the decorator's `payload` option, or `undefined` if there is no payload.
 */
export abstract class RecurringContext<out P = unknown> extends JobContext<P> implements Recurrence {
  abstract readonly scheduleId: string;
  /** The planned time of the previous run. `undefined` for the first run. */
  abstract readonly previous: Date | undefined;
  /**
   * The planned time of the latest run that had succeeded when this job was created, or `undefined` if no run had. A
   * report that starts at this time also covers the periods of failed runs. A retry or redrive gets the same value.
   */
  abstract readonly lastSucceeded: Date | undefined;
  /** The number of occurrences since the previous run that were missed and will not run. */
  abstract readonly missed: number;
}

/** The type of a handler's context, which depends on whether the handler has the option `transactional`. */
export type ContextFor<T, P> = [T] extends [Transactional] ? TransactionalJobContext<P> : JobContext<P>;

/**
 * The context type against which the compiler checks a `@Job` handler. Unless the app has declared its transaction type,
 * `transaction` has the type `never`, so that the handler can declare any transaction type.
 */
export type OfferedContext<T, P> = [T] extends [Transactional]
  ? ContextFor<T, P> & { readonly transaction: DeclaredTransaction<never> }
  : JobContext<P>;

/** The type of the context that the handler of a definition receives. */
export type ContextOf<Definition extends JobDefinition> = JobContext<PayloadOf<Definition>>;

/** The signature of a method that handles a job. The method may declare fewer parameters. */
export type JobHandler<Out, Result, Context = JobContext<Out>> = (
  payload: Out,
  context: Context,
) => Result | PromiseLike<Result>;

/**
 * The decorator that `@Job(definition)` returns. It compiles only on a method that takes the definition's payload and
 * returns its result, directly or in a promise or an Observable.
 */
export type JobDecorator<Out, Result, Context = JobContext<Out>> = <
  Method extends (payload: Out, context: Context) => Result | Observed<Result>,
  Given = Method,
>(
  target: object,
  key: HandlerKey<Given, Method, HandlerFault<Given, Out, Result>>,
  descriptor: TypedPropertyDescriptor<Method> & InferMethod<Given>,
) => void;
