/**
 * Runs the actions on jobs: cancel, abandon, pause, resume, redrive, reschedule, move and discard. `JobScheduler` calls this
 * file, and `Waker` calls it to cancel the jobs of a stopped batch.
 * Events and wakeups are sent only after the change is committed.
 */
import { ratchetError } from '../../errors/catalogue.js';
import type { WakeupHint } from '../../store/nodes/cluster-coordinator.js';
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { JobRowHeldError } from '../../errors/control-errors.js';
import { BusinessKeyHeldError } from '../../errors/enqueue-errors.js';
import { at } from '../../support/input/shapes.js';
import { isAborted, throwIfAborted } from '../../support/input/values.js';
import { newId } from '../../support/randomness.js';
import { realTime, within } from '../../support/timing/clock.js';
import type { MaybePromise } from '../../support/timing/maybe-promise.js';
import { jobStorage } from '../../jobs/current-job.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import type { InstanceRoute } from '../../jobs/rules/instance-route.js';
import type { BulkOutcome, BulkPreview } from '../../jobs/job-filter.js';
import { ACTS_ON, leavesOutWaiting, TERMINAL_STATUSES } from '../../jobs/job-status.js';
import { TransactionCallback } from '../../jobs/transaction-callback.js';
import { priorityOf, rankOf } from '../../jobs/definition/priority.js';
import type { EngineEvents } from '../../events/engine-events.js';
import {
  type ControlAction,
  type ControlledJob,
  type ControlStep,
  isMoved,
  type JobQuery,
  type JobView,
  type Move,
  narrowedTo,
} from '../../store/jobs/job-control.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import { LIMITS_LANE } from '../../store/limits/limit-store.js';
import { lastOfChain } from './chain-end.js';
import { isLockTimeout } from '../../store/faults/store-fault.js';
import {
  isSingleJob,
  readActionFilter,
  readBulkOptions,
  readJobId,
  requireNamedJobs,
  splitCancelOptions,
} from '../job-arguments.js';
import { ChildRedrives } from '../../store/steps/child-redrives.js';
import type { DebounceOrder } from './debounce-order.js';
import { addUp, type Chunk, chunksOf, type RunChunk } from './bulk-chunks.js';
import type { Intake } from '../enqueue/intake/intake.js';
import type { Results } from '../results/result-waiter.js';
import { changeWithin, isPassed } from '../enqueue/transaction-option.js';
import { bareKey, FEATURE_LIMIT } from '../../jobs/rules/job-rules.js';
import { keyConflictError } from '../../errors/tenant-error.js';
import type { BucketStore } from '../../store/buckets/bucket-store.js';
import { warnIfUnserved } from './ratchet-buckets.js';
import { announceCancel, type CanceledJob } from './cancel-news.js';
import type { ActionReach } from './action-reach.js';

export type ControlStore = Pick<
  JobRecords,
  | 'get'
  | 'find'
  | 'count'
  | 'discard'
  | 'cancel'
  | 'cancelWithin'
  | 'redrive'
  | 'holderOf'
  | 'control'
  | 'countControllable'
  | 'countWorkflows'
  | 'leftOutAmong'
  | 'failedWorkflows'
  | 'failedInBatches'
  | 'now'
>;

/**
 * How many times an action tries to change a locked job. Each try waits briefly for the lock. A row that is still
 * locked after all tries is held by a long transaction, so the action throws `JobRowHeldError`.
 */
const MAX_TRIES = 5;
/** How often a cancel by business key is tried in a transaction, if it changes no job. */
const KEY_TRIES = 2;
/** After a cancel by filter, this many of the newest live jobs are searched for successors. */
const MAX_SUCCESSORS = 100;
const REDRIVE = { kind: 'redrive' } as const;
/** A cancel in a transaction waits only this long for a count, because the app's pool may have no further connection. */
const SECOND_CONNECTION_MS = 2_000;

/**
 * Applies an action to one job, or to all jobs that match a filter. After the commit, this class notifies this process
 * and the cluster, so that a canceled handler is aborted and new work is claimed quickly. A lost notification only
 * causes a delay.
 */
export class JobControl {
  constructor(
    private readonly store: ControlStore,
    private readonly messages: Pick<ClusterMessages, 'newWork' | 'signal'>,
    private readonly events: EngineEvents,
    /** Called when a job has ended as canceled, because that job may have been the last live job of a batch. */
    private readonly onCanceled: (jobId: string) => void,
    private readonly route?: InstanceRoute,
    private readonly debounceOrder?: Pick<DebounceOrder, 'check'>,
    /** Absent for the engine's own actions, which belong to no transaction of the app. */
    private readonly intake?: Pick<Intake, 'warnCannotJoin'>,
    /** Absent if the app has no tenants. */
    private readonly reach?: ActionReach,
    /** Absent for the engine's own actions, which move no job. */
    private readonly buckets?: Pick<BucketStore, 'lanes'>,
  ) {}

  /** Applies the action to a target, which is an id or a filter. For an id, returns true if the action took effect. */
  async act(
    call: string,
    action: ControlAction,
    target: unknown,
    options: unknown,
  ): Promise<boolean | BulkOutcome | BulkPreview> {
    if (!isSingleJob(call, target, options)) return await this.bulk(call, action, target, options);
    const change = (id: string): Promise<boolean> => this.#changeOne(call, action, id);
    const id = readJobId(call, target);
    return await (action.kind === 'cancel' ? this.#alongChain(id, change) : change(id));
  }

  async cancel(id: string): Promise<boolean> {
    if (this.reach && !(await this.reach.one(id))) return false;
    const canceled = await this.#withRowHeldError('cancel', id, () => this.store.cancel(id));
    if (canceled.outcome !== 'canceled' && canceled.outcome !== 'canceled_running') return false;
    this.#notifyCanceled({ ...canceled, id });
    this.#wakeLimits([canceled]);
    return true;
  }

  /** Implements `JobScheduler.cancel`, whose target is an id or a filter, and whose options may have a transaction. */
  async cancelTarget(
    intake: Pick<Intake, 'within' | 'inTransaction' | 'choose'>,
    target: unknown,
    options: unknown,
  ): Promise<boolean | BulkOutcome | BulkPreview> {
    const { transaction, rest } = splitCancelOptions(options, () => intake.inTransaction());
    const id = isSingleJob('cancel', target, rest) ? readJobId('cancel', target) : undefined;
    const filter = id ? { id } : target;
    const given = transaction ?? (this.#canCancelJoin(filter, rest) ? undefined : false);
    return await intake.choose({ name: 'scheduler.cancel', isAction: true }, given, async (chosen) => {
      if (!isPassed(chosen))
        return id
          ? await this.#alongChain(id, (each) => this.cancel(each))
          : await this.bulk('cancel', { kind: 'cancel' }, target, rest);
      if (!id) return await this.#cancelWithin(intake, chosen, filter, rest);
      const cancel = async (each: string) =>
        (await this.#cancelWithin(intake, chosen, { id: each }, rest)).changed > 0;
      // Open transactions may hold every connection of the app's pool.
      return await this.#alongChain(id, cancel, SECOND_CONNECTION_MS);
    });
  }

  /** Applies an action to a job, or to its live successor if the job has called `ctx.continue`. */
  async #alongChain(id: string, act: (id: string) => Promise<boolean>, readMs?: number): Promise<boolean> {
    for (let current = id; !(await act(current));) {
      const reading = lastOfChain(this.store, current);
      const last =
        readMs === undefined || (await within(realTime, readMs, reading)) ? await reading : undefined;
      if (!last || last.id === current.toLowerCase() || last.endedAt) return false;
      current = last.id;
    }
    return true;
  }

  /** A job can continue between a cancel's search and its write. Cancels the successors that match, and returns their number. */
  async #cancelSuccessors(action: ControlAction, query: JobQuery): Promise<number> {
    const live = narrowedTo(ACTS_ON.cancel, query);
    const { jobs } = live.statuses?.length
      ? await this.store.find(live, { limit: MAX_SUCCESSORS })
      : { jobs: [] };
    let count = 0;
    for (const { id } of jobs.filter(({ metadata }) => extrasOf(metadata)?.chain))
      if (await this.#alongChain(id, (each) => this.#changeOnce(action, each))) count += 1;
    return count;
  }

  async #changeOnce(action: ControlAction, id: string): Promise<boolean> {
    const { changed } = await this.store.control(action, { ids: [id] });
    this.#notify(action, changed);
    return changed.length > 0;
  }

  /** True if a cancel can join a transaction that was not passed to it. Warns if the cancel must commit separately. */
  #canCancelJoin(filter: unknown, options: unknown): boolean {
    const query = readActionFilter('cancel', 'cancel', filter, this.route);
    if (readBulkOptions('cancel', options).preview) return false;
    let fix: string | undefined;
    if (!(query.ids ?? query.businessKeys))
      fix = 'To join, cancel by id or businessKey. To commit separately on purpose, pass transaction: false.';
    else if (namesCallingJob(query)) fix = 'To cancel the running job, call ctx.cancel().';
    else if (this.store.cancelWithin) return true;
    this.intake?.warnCannotJoin('scheduler.cancel', fix);
    return false;
  }

  /** Cancels the jobs that match a filter with `id` or `businessKey`, as part of the caller's transaction. */
  async #cancelWithin(
    intake: Pick<Intake, 'within'>,
    transaction: unknown,
    filter: unknown,
    options: unknown,
  ): Promise<BulkOutcome> {
    const { store } = this;
    let query = this.#queryOf('cancel', 'cancel', filter);
    const { preview, signal } = readBulkOptions('cancel', options);
    requireNamedJobs(query, preview);
    refuseOwnJob(query, transaction);
    if (isAborted(signal)) return { matched: 0, changed: 0, aborted: true };
    let waiting: Pick<BulkOutcome, 'waitingLeftOut'> = {};
    const cancel = async (inside: unknown): Promise<Pick<ControlStep, 'matched' | 'changed'>> => {
      if (this.reach) query = await this.reach.narrow('cancel', query, inside);
      if (leavesOutWaiting(query.statuses)) {
        const counting = this.#countWaiting(query);
        if (await within(realTime, SECOND_CONNECTION_MS, counting)) waiting = await counting;
      }
      if (!store.cancelWithin)
        throw ratchetError('STORE_UNSUPPORTED', 'custom', 'cancel in a transaction', 'a cancelWithin method');
      // The holder of a key can continue while the cancel waits for its row. The next try then finds the successor.
      for (let tries = 1; ; tries += 1) {
        const step = await store.cancelWithin(query, inside);
        if (!query.businessKeys || step.changed.length > 0 || tries === KEY_TRIES) return step;
      }
    };
    const { matched, changed } = await changeWithin(intake, transaction, cancel, (step) =>
      this.#notify({ kind: 'cancel' }, step.changed),
    );
    const holder = TransactionCallback.holderOf(transaction);
    for (const { id } of changed) holder?.noteHeld(id);
    // The check is not awaited, because open transactions may hold every connection of the app's pool.
    if (matched === 0) this.#warnIfUnseen(query).catch(() => undefined);
    return { matched, changed: changed.length, aborted: false, ...waiting };
  }

  /** A transaction with a snapshot cannot cancel a job that was committed after that snapshot. */
  async #warnIfUnseen(query: JobQuery): Promise<void> {
    const cancelable = narrowedTo(ACTS_ON.cancel, query);
    if (!cancelable.statuses?.length) return;
    // Ids rise with time, so a job that the caller enqueues after its cancel does not count.
    const idAtCancel = newId();
    const { jobs } = await this.store.find(cancelable, { limit: 1 });
    if (jobs.some(({ id }) => id < idAtCancel))
      this.events.logger.named('RatchetTransaction').warn('CANCEL_OUTSIDE_SNAPSHOT');
  }

  async redrive(id: string): Promise<void> {
    this.intake?.warnCannotJoin('scheduler.redrive');
    const query = await this.#queryOfOne(id);
    if (!query) throw ratchetError('JOB_NOT_FOUND', id);
    const { children } = await this.#addUp('redrive', undefined, this.#redriveChildrenOf(id, query));
    const redriven = await this.#withRowHeldError('redrive', id, () =>
      this.store.redrive(id).catch((cause: unknown) => {
        throw children && !isLockTimeout(cause)
          ? ratchetError('BULK_INTERRUPTED', 'redrive', 0, 0, { cause }, children)
          : cause;
      }),
    );
    switch (redriven.outcome) {
      case 'redriven':
        this.#announceReserved([redriven]);
        this.messages.newWork(redriven.lane, redriven.priority, { behind: true });
        return;
      case 'not_failed':
        throw ratchetError('JOB_NOT_FAILED', id, redriven.status);
      case 'held':
        throw await this.#keyHeldError(id, bareKey(redriven.businessKey), redriven.holder);
      case 'not_found':
        throw ratchetError('JOB_NOT_FOUND', id);
    }
  }

  async *#redriveChildrenOf(id: string, query: JobQuery): AsyncGenerator<Chunk> {
    const search = new ChildRedrives(this.store).within(query);
    const parent = await search.workflow(id);
    if (!parent || (await search.isKeyHeld(parent))) return;
    for (const { jobs } of search.childrenOf([await search.repairOf(parent)]))
      for await (const { changed, failure } of this.#changeAll(REDRIVE, jobs))
        yield { matched: 0, changed: 0, children: changed, failure, hasMore: true };
  }

  /** The error must not show the id of another tenant's job. */
  async #keyHeldError(id: string, key: string, holder: string | undefined): Promise<Error> {
    if (holder && (await this.reach?.areOfOtherTenants(id, holder)))
      return keyConflictError('redrive', 'businessKey', key);
    const needsAllTenants = !!holder && (await this.reach?.isOutOfReach(holder));
    const holderIs = needsAllTenants ? 'without tenant' : undefined;
    return new BusinessKeyHeldError(key, holder, false, undefined, id, false, undefined, holderIs);
  }

  /** Applies the action to all jobs that match the filter. With `preview: true`, only counts those jobs. */
  async bulk(
    call: string,
    action: ControlAction,
    filter: unknown,
    options: unknown,
  ): Promise<BulkOutcome | BulkPreview> {
    let query = this.#queryOf(call, action.kind, filter);
    const { preview, signal } = readBulkOptions(call, options);
    // `cancelTarget` has its own warning, which `transaction: false` turns off.
    if (!preview && call !== 'cancel') this.intake?.warnCannotJoin(`scheduler.${call}`);
    if (this.reach) query = await this.reach.narrow(action.kind, query);
    if (action.kind === 'move') await this.#checkDestination(action, query, preview);
    // The count comes first, because a reschedule can turn pending jobs into waiting jobs.
    const waiting =
      leavesOutWaiting(query.statuses) && !isAborted(signal) && (await this.#countWaiting(query));
    if (preview) return { ...(await this.#preview(action, query, signal)), ...waiting };
    const chunks =
      action.kind === 'redrive' ? this.#redriveAll(query, signal) : this.#changeAll(action, query, signal);
    const outcome = { ...(await this.#addUp(action.kind, signal, chunks)), ...waiting };
    if (action.kind !== 'cancel' || outcome.aborted || outcome.changed >= outcome.matched) return outcome;
    const changed = outcome.changed + (await this.#cancelSuccessors(action, query));
    return { ...outcome, changed, matched: Math.max(outcome.matched, changed) };
  }

  /** Rejects a move that would give a job a priority which is disabled in the job's lane. */
  async #checkDestination(move: Move, query: JobQuery, preview = false): Promise<void> {
    const lanes = (await this.buckets?.lanes()) ?? [];
    for (const { name: lane, disabled, nodes } of lanes.filter(({ name }) => name === (move.lane ?? name))) {
      for (const priority of disabled.filter((rank) => rank === (move.priority ?? rank))) {
        // A job keeps the value that the move does not set, so the job must have that value already.
        const arriving = {
          ...query,
          ...(move.lane === undefined && { lanes: only(query.lanes, lane) }),
          ...(move.priority === undefined && { priorities: only(query.priorities, priority) }),
        };
        if ((await this.store.countControllable('move', arriving)) > 0)
          throw ratchetError('PRIORITY_DISABLED', 'move', lane, priorityOf(priority), nodes);
      }
    }
    if (move.lane && !preview) warnIfUnserved(this.events.logger.named('RatchetBuckets'), move.lane, lanes);
  }

  #queryOf(call: string, action: ControlAction['kind'] | 'discard', filter: unknown): JobQuery {
    return readActionFilter(call, action, filter, this.route);
  }

  /** Returns undefined if the job is not the caller's. */
  #queryOfOne(id: string): MaybePromise<JobQuery | undefined> {
    return this.reach ? this.reach.one(id) : { ids: [id] };
  }

  #addUp(
    action: string,
    signal: AbortSignal | undefined,
    chunks: AsyncIterable<Chunk>,
  ): Promise<BulkOutcome> {
    return addUp(action, signal, chunks, (changed) => this.events.emit('bulk_progress', { action, changed }));
  }

  #changeAll(action: ControlAction, query: JobQuery, signal?: AbortSignal): AsyncGenerator<Chunk> {
    return chunksOf(async (cursor) => {
      const step = await this.store.control(action, query, cursor, signal);
      await this.debounceOrder?.check(action, step.changed);
      this.#notify(action, step.changed);
      return { ...step, changed: step.changed.length };
    });
  }

  /** Redrives the failed children of the matching parents, and then the matching jobs. */
  async *#redriveAll(query: JobQuery, signal: AbortSignal | undefined): AsyncGenerator<Chunk> {
    let startedAt: Date | undefined;
    const search = new ChildRedrives(this.store, { signal });
    for await (const repairs of search.repairsOf(query)) {
      yield {
        matched: 0,
        changed: 0,
        failAgain: repairs.filter(({ failsAgain }) => failsAgain).length,
        hasMore: true,
      };
      const groups = search.childrenOf(repairs);
      const counts: number[] = [];
      for (const { jobs } of groups) counts.push(await search.countMatching(query, jobs));
      // The store itself redrives matching children before their parent.
      if (groups.every(({ failed }, index) => counts[index] === failed)) continue;
      for (const [index, { jobs }] of groups.entries()) {
        let matching = counts[index] ?? 0;
        if (matching > 0) startedAt ??= await this.store.now();
        for await (const { changed, failure } of this.#changeAll(REDRIVE, jobs, signal)) {
          const matched = Math.min(matching, changed);
          matching -= matched;
          yield { matched, changed: matched, children: changed - matched, failure, hasMore: true };
        }
      }
    }
    // A child that matches the filter may already have failed again, and must not be redriven a second time.
    const until =
      startedAt && new Date(Math.min(startedAt.getTime() + 1, Number(query.ended?.until ?? Infinity)));
    yield* this.#changeAll(REDRIVE, until ? { ...query, ended: { ...query.ended, until } } : query, signal);
  }

  async #countWaiting(query: JobQuery): Promise<Pick<BulkOutcome, 'waitingLeftOut'>> {
    const waitingLeftOut = await this.store.count({ ...query, statuses: ['waiting'] });
    return waitingLeftOut > 0 ? { waitingLeftOut } : {};
  }

  /** Returns true if the job was deleted. */
  async discard(id: string, results: Results): Promise<boolean> {
    this.intake?.warnCannotJoin('scheduler.discard');
    const query = await this.#queryOfOne(id);
    if (!query) return false;
    const discardChunk = this.#discarder(query, results);
    const { matched, changed, leftOut } = await discardChunk(undefined);
    if (matched === 0 || changed > 0 || leftOut) return changed > 0;
    // The job was either locked, or was redriven or deleted in the meantime.
    if ((await this.store.get(id))?.endedAt) throw await this.#rowHeldError('discard', id);
    return false;
  }

  /** Deletes all ended jobs that match the filter. With `preview: true`, only counts those jobs. */
  async discardAll(filter: unknown, options: unknown, results: Results): Promise<BulkOutcome | BulkPreview> {
    const given = this.#queryOf('discard', 'discard', filter);
    const query = {
      statuses: TERMINAL_STATUSES,
      ...(this.reach ? await this.reach.narrow('discard', given) : given),
    };
    const { preview, signal } = readBulkOptions('discard', options);
    const discardChunk = this.#discarder(query, results, signal);
    if (preview) {
      throwIfAborted(signal);
      return { matched: await this.store.count(query) };
    }
    this.intake?.warnCannotJoin('scheduler.discard');
    return await this.#addUp('discard', signal, chunksOf(discardChunk));
  }

  /** Returns the function that discards one chunk of jobs. */
  #discarder(query: JobQuery, results: Results, signal?: AbortSignal): RunChunk {
    return async (cursor) => {
      if (!cursor) await results.deliverOutcomes(query.ids);
      const step = await this.store.discard(query, cursor, signal);
      this.#wakeLimits([step]);
      return { ...step, changed: step.deleted };
    };
  }

  /** A partial count would understate what the action does, so an aborted preview throws. */
  async #preview(
    action: ControlAction,
    query: JobQuery,
    signal: AbortSignal | undefined,
  ): Promise<BulkPreview> {
    throwIfAborted(signal);
    const matched = await this.store.countControllable(action.kind, query);
    const hasWorkflows =
      action.kind === 'redrive' ||
      action.kind === 'reschedule' ||
      (action.kind === 'cancel' && !action.abandon);
    if (!hasWorkflows || matched === 0) return { matched };
    throwIfAborted(signal);
    return {
      matched,
      ...(await this.store.countWorkflows(action.kind, query)),
      ...(action.kind === 'redrive' && (await new ChildRedrives(this.store, { signal }).count(query))),
    };
  }

  /** Applies an action to one job, and retries while the job's row is locked. */
  async #changeOne(call: string, action: ControlAction, id: string): Promise<boolean> {
    this.intake?.warnCannotJoin(`scheduler.${call}`);
    const query = await this.#queryOfOne(id);
    if (!query) return false;
    if (action.kind === 'move') await this.#checkDestination(action, query);
    for (let tries = 0; tries < MAX_TRIES; tries += 1) {
      const { changed, leftOut, failure } = await this.store.control(action, query);
      await this.debounceOrder?.check(action, changed);
      this.#notify(action, changed);
      if (changed.length > 0) return true;
      if (leftOut) return false;
      if (failure) throw failure.cause;
      const job = await this.store.get(id);
      // A resume reports whether the job was paused. A pause and a move report the state in which the job is now.
      if (job && !job.endedAt && needsNoChange(job, action)) return action.kind !== 'resume';
      // If the action still applies, the row was locked, or the job's status has changed in the meantime.
      if (!job || !ACTS_ON[action.kind].includes(job.status)) return false;
    }
    throw await this.#rowHeldError(action.kind, id);
  }

  /** Runs `work`, and converts a lock timeout into a `JobRowHeldError`, which names the session that holds the lock. */
  async #withRowHeldError<T>(action: ControlAction['kind'], id: string, work: () => Promise<T>): Promise<T> {
    try {
      return await work();
    } catch (error) {
      throw isLockTimeout(error) ? await this.#rowHeldError(action, id, error) : error;
    }
  }

  async #rowHeldError(action: string, id: string, cause?: unknown): Promise<JobRowHeldError> {
    // The lock holder is only extra detail for the error. The lock may be gone by now, and a failed lookup is ignored.
    const holder = await this.store.holderOf?.(id).catch(() => undefined);
    return new JobRowHeldError(action, id, holder, cause === undefined ? undefined : { cause });
  }

  #notify(action: ControlAction, changed: readonly ControlledJob[]): void {
    this.#wakeLimits(changed);
    if (action.kind === 'redrive' || action.kind === 'resume') this.#announceReserved(changed);
    switch (action.kind) {
      case 'cancel':
        for (const job of changed) this.#notifyCanceled(job);
        return;
      case 'pause':
        // A node may have claimed a job in advance without starting it yet. This wakeup makes the node check such jobs
        // against the database, so that it notices the pause.
        this.#wake(changed.filter(isClaimed), { behind: true });
        return;
      case 'resume':
      case 'redrive':
      case 'reschedule':
      case 'move':
        this.#wake(
          changed.filter((job) => !isClaimed(job)),
          hintOf(action),
        );
    }
  }

  /** Wakes the jobs that wait for a permit. Any change to a job with limits may let another job start, in any lane. */
  #wakeLimits(changed: readonly Pick<ControlledJob, 'limited'>[]): void {
    if (changed.some(({ limited }) => limited)) this.messages.newWork(LIMITS_LANE, rankOf('normal'));
  }

  /** A job with permits may be reserved, and a node without limits has stopped looking for such jobs if none was waiting. */
  #announceReserved(changed: readonly Pick<ControlledJob, 'limited'>[]): void {
    if (changed.some(({ limited }) => limited)) this.messages.newWork(FEATURE_LIMIT, rankOf('normal'));
  }

  /** Sends one wakeup for each combination of lane and priority among the changed jobs. */
  #wake(changed: readonly ControlledJob[], hint: WakeupHint): void {
    const streams = new Map(changed.map((job) => [`${job.priority} ${job.lane}`, job] as const));
    for (const { lane, priority } of streams.values()) this.messages.newWork(lane, priority, hint);
  }

  #notifyCanceled(job: CanceledJob): void {
    if (!job.undoing) this.onCanceled(job.id);
    announceCancel(this.messages, this.events, job);
  }
}

/** The transaction of a handler or step commits only while its job is running, so that job would run again for ever. */
function refuseOwnJob(query: JobQuery, transaction: unknown): void {
  const { job, step } = jobStorage.getStore() ?? {};
  if (!job || !namesCallingJob(query)) return;
  if (![step, job].some((owner) => at(owner, 'transaction') === transaction)) return;
  const allowed =
    `cannot be used to cancel job ${job.jobId}, because it is that job's own transaction. ` +
    'To cancel the running job, call ctx.cancel().';
  throw ratchetError('INVALID_JOB_FILTER', 'cancel', 'options.transaction', undefined, allowed);
}

function namesCallingJob({ ids, businessKeys, statuses, tenant }: JobQuery): boolean {
  const job = jobStorage.getStore()?.job;
  if (!job || statuses?.includes('running') === false || (tenant ?? job.tenant) !== job.tenant) return false;
  return (ids?.includes(job.jobId) ?? true) && (businessKeys?.includes(job.businessKey ?? '') ?? true);
}

/** True if the job is already as the action would leave it. */
function needsNoChange(job: JobView, action: ControlAction): boolean {
  const isPaused = job.status === 'paused' || job.pauseRequested;
  if (action.kind === 'move') return isMoved(job, action);
  return action.kind === 'pause' ? isPaused : action.kind === 'resume' && !isPaused;
}

/** Narrows a condition of a query to one value. */
function only<T>(values: readonly T[] | undefined, value: T): T[] {
  return values?.includes(value) === false ? [] : [value];
}

function isClaimed({ claimSeq }: ControlledJob): boolean {
  return claimSeq !== undefined;
}

/**
 * Returns the hint that tells a woken node when the changed jobs are due. A `runAt` is not converted to a delay,
 * because this process's clock may differ from the database's. The woken node queries the next due time instead.
 */
function hintOf(action: ControlAction): WakeupHint {
  return action.kind === 'reschedule' && !action.runAt && action.delayMs > 0
    ? { dueInMs: action.delayMs }
    : { behind: true };
}
