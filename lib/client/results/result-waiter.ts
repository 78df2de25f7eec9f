/**
 * Implements `handle.result()` and `scheduler.watch()`. One loop per process polls the database for both.
 * Events and cluster messages only make a poll happen sooner. The outcome of a job is always read from the database.
 */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { ratchetError } from '../../errors/catalogue.js';
import { describeError, errorMessage } from '../../errors/describe-error.js';
import { isKeyUnavailable } from '../../errors/encryption-error.js';
import {
  accept,
  type InputRefusal,
  type ReadFields,
  readInput,
  type RulesFor,
} from '../../support/input/reader.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import {
  abortReason,
  isAborted,
  isAbortSignal,
  isUuid,
  MAX_DURATION_MS,
} from '../../support/input/values.js';
import type { JobArrival } from '../../store/transactions/transaction-end.js';
import type { ResultOptions } from '../../jobs/definition/enqueue-options.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { JobContext, TransactionalJobContext } from '../../jobs/definition/job-context.js';
import { OwnTransaction } from '../../jobs/own-transaction.js';
import { resultOutsideCallback } from './callback-result.js';
import type { JobStatus } from '../../jobs/job-status.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import { FaultLog } from '../../store/faults/fault-log.js';
import type { EndedAnswer } from '../../store/jobs/job-control.js';
import type { WatchedAnswer } from '../../store/jobs/watched-jobs.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import { Alarm, callersContext, type Clock, inOwnContext, within } from '../../support/timing/clock.js';
import { faultDelayMs } from '../../support/timing/retry.js';
import { successorIn } from '../../jobs/values/continuation.js';
import { currentJob } from '../../jobs/current-job.js';
import { AwaitAnnouncer } from './await-announcer.js';
import { AwaitedJobs, type Awaiter, ResultCall } from './awaited-jobs.js';
import { JobUpdates, type JobWatch, Watcher, type WatchOptions } from './job-watch.js';
import { type KnownJob, LaneWaits } from './lane-waits.js';
import { MAX_IDS_PER_POLL, type Poll, PollPlanner } from './poll-planner.js';
import { STALL_CHECK_MS, type StalledWaits } from './stalled-waits.js';
import { WatchedBatches } from './watched-batches.js';
import { onJobEnd } from '../../cluster/awaited-ends.js';

export interface ResultWaiterParts {
  readonly store: Pick<JobRecords, 'get' | 'ended' | 'watched' | 'progressOfBatches'>;
  /** The clock for the callers' timeouts. */
  readonly clock: Clock;
  /**
   * The clock for polls, if it differs from `clock`. The test kit passes real time, so that polls continue while its
   * virtual clock is stopped.
   */
  readonly pacing?: Clock;
  readonly events: EngineEvents;
  readonly messages: Pick<ClusterMessages, 'onSignal' | 'signal'>;
  readonly settings: Pick<WorkerSettings, 'lanes' | 'concurrency' | 'encryption'>;
  /** Used to find out which jobs are deleted when they succeed (`history: 'drop'`). */
  readonly handlers?: Pick<HandlerRegistry, 'find'>;
  /** Returns false if this process certainly does not run the jobs of that name. */
  readonly mayRun?: (name: string) => boolean;
  /** Returns false if the messages of other nodes do not reach this process. */
  readonly isNotified?: () => boolean;
  /** Called the first time that any code in this process waits for a job. */
  readonly onFirstWait?: () => void;
  /** Absent in the test kit, where a job waits until the test runs it. */
  readonly stalls?: StalledWaits;
}

/** The job whose result is awaited, as far as its handle knows it without a database query. */
export interface AwaitedJob {
  readonly id: string;
  readonly about?: KnownJob | undefined;
  readonly within?: JobArrival | undefined;
  readonly scope?: JobScope | undefined;
}

/** The jobs that a caller may see. Any other job is reported as missing. */
export interface JobScope {
  readonly tenant: string;
  /** Returns the tenant of each of these jobs that exists. */
  ownersOf(ids: readonly string[]): Promise<ReadonlyMap<string, string | undefined>>;
}

/** The part of `ResultWaiter` that job handles and the scheduler use. */
export type Results = Pick<ResultWaiter, 'result' | 'status' | 'watch' | 'deliverOutcomes'>;

/**
 * A warning is logged if a caller waits this long for a job that is not saved yet. That happens, for example, if
 * `result()` is awaited inside the transaction that enqueued the job.
 */
const UNSAVED_WARNING_MS = 5_000;
const APPEAR_WITHIN_MS = 2_000;
/** How long the test kit or a discard waits for an extra poll. */
const CATCH_UP_TIMEOUT_MS = 5_000;
/** How long a shutdown waits for the final poll of the awaited or watched jobs. */
const FINAL_POLL_TIMEOUT_MS = 250;
const POLL_OPERATION = 'the poll for job results';

/**
 * Finds out how awaited jobs ended, and tracks the state of watched jobs. One query on the application's connections
 * covers all such jobs of the process, and `PollPlanner` decides when to send it. While no caller waits, there are no
 * queries and no timers.
 *
 * A job that ends in this process, or that another node reports as ended, is polled immediately. While the database is
 * unreachable, callers keep waiting. `endWaits` and `close` end all waits.
 */
export class ResultWaiter {
  readonly #logger: EngineLogger;
  readonly #parts: ResultWaiterParts;
  readonly #pacing: Clock;
  readonly #faults: FaultLog;
  readonly #laneWaits: LaneWaits;
  readonly #batches: WatchedBatches;
  readonly #awaited = new AwaitedJobs();
  /** The subscribers of `watch()`, each with the id of the watched job. */
  readonly #watchers = new Map<Watcher, string>();
  readonly #planner = new PollPlanner(
    () => this.#watchers.size > 0,
    () => this.#isNotified,
  );
  readonly #subscriberThrottle: Throttle;
  readonly #aborts = new AbortListeners();
  readonly #announcer: AwaitAnnouncer;
  /** The open transactions and buffered inserts for which `#warnIfLate` has already logged a warning. */
  readonly #warnedArrivals = new WeakSet<JobArrival>();
  /** The callers whose job has ended, but cannot be decrypted yet. Their timeout names the missing key. */
  readonly #keyErrors = new WeakMap<Awaiter, Error>();
  /** The callers whose job has not been found in their scope yet. No poll may show them anything about that job. */
  readonly #unconfirmed = new Map<Awaiter, JobScope>();
  readonly #nextPoll: Alarm;
  #pollInFlight: Promise<void> | undefined;
  #isPollQueued = false;
  #watchesEnded: Promise<void> | undefined;
  #failures = 0;
  #stallCheckAtMs: number | undefined;
  #unsubscribes: (() => void)[] = [];
  #stopListeningToSignals: (() => void) | undefined;
  #hasEndedWaits = false;
  #closed = false;
  #wasAwaited = false;

  constructor(parts: ResultWaiterParts) {
    const { clock, pacing = clock, events, messages, settings } = parts;
    this.#parts = parts;
    this.#pacing = pacing;
    this.#logger = events.logger.named('RatchetResults');
    this.#nextPoll = new Alarm(pacing);
    this.#faults = new FaultLog(pacing, this.#logger, events);
    this.#subscriberThrottle = new Throttle({ clock: pacing, gapMs: 1_000 });
    this.#announcer = new AwaitAnnouncer(pacing, messages, (jobId) => this.#pollSoon(jobId));
    this.#batches = new WatchedBatches(parts.store, pacing);
    this.#laneWaits = new LaneWaits(settings, pacing, this.#logger);
  }

  /** True if the shutdown has no time left for waits. A caller then gets only a result that is already stored. */
  get hasEndedWaits(): boolean {
    return this.#hasEndedWaits || this.#closed;
  }

  get #isNotified(): boolean {
    return this.#parts.isNotified?.() ?? true;
  }

  /** Reads the status of a committed job, outside the caller's transaction. */
  async status(id: string): Promise<JobStatus | undefined> {
    return (await this.#parts.store.get(id))?.status;
  }

  /** Returns the promise for `JobHandle.result()`. */
  result(job: AwaitedJob, options: unknown): Promise<unknown> {
    return resultOutsideCallback(job.id, job.within, () => this.#result(job, options));
  }

  #result(job: AwaitedJob, options: unknown): Promise<unknown> {
    const result = new Promise((resolve, reject) => {
      // An error that is thrown in this executor rejects the promise, so `result()` never throws synchronously.
      const settings = resultSettings(options);
      const running: (JobContext & Partial<TransactionalJobContext>) | undefined = currentJob();
      if (running?.jobId === job.id) throw ratchetError('RESULT_OF_ITSELF', job.id, running.name);
      if (
        running &&
        (job.within?.holds(job.id, running.transaction) || OwnTransaction.current()?.holds(job.id))
      )
        throw ratchetError('RESULT_OF_UNCOMMITTED', job.id, running.name);
      if (this.#closed) throw ratchetError('RESULT_ABANDONED', job.id);
      if (settings.signal && isAborted(settings.signal)) {
        const reason = abortReason(settings.signal) as Error;
        return reject(reason);
      }
      const onLeave = running && this.#laneWaits.enter(running, job.about);
      const startedMs = this.#parts.clock.monotonicMs();
      // The result of a job that has continued is that of its successor, within the same timeout.
      const follow = (value: unknown): void => {
        const id = successorIn(value);
        if (id === undefined) return resolve(value);
        const usedMs = this.#parts.clock.monotonicMs() - startedMs;
        const timeout = settings.timeout && Math.max(1, Math.round(settings.timeout - usedMs));
        resolve(inOwnContext(() => this.#result({ id, about: job.about }, { ...settings, timeout })));
      };
      const call = new ResultCall(this.#withHistory(job.about), job.within, follow, reject);
      inOwnContext(() => this.#wait(job, settings, call, onLeave));
      if (this.#hasEndedWaits) void this.#abandonAfterPoll([[job.id, call]]);
    });
    // A failed job must not crash the process with an unhandled rejection, because the caller may await the promise
    // later.
    result.catch(() => undefined);
    return result;
  }

  /** The handler's definition decides whether a job is deleted, and the caller may know only the job's name. */
  #withHistory(job: KnownJob | undefined): KnownJob | undefined {
    const definition = job && this.#parts.handlers?.find(job.name)?.definition;
    return definition?.history === 'drop' && job ? { ...job, dropsHistory: true } : job;
  }

  /**
   * Returns the Observable for `JobScheduler.watch()`.
   *
   * @param succeedsByVanishing - Called when a live job disappears without a discard. By default, the handler's definition decides.
   * @throws `INVALID_RESULT_OPTION`
   */
  watch(
    id: string,
    options: unknown,
    scope?: JobScope,
    succeedsByVanishing = (name: string) => this.#parts.handlers?.find(name)?.definition.history === 'drop',
  ): JobWatch {
    const settings = watchSettings(options);
    const inCallersContext = callersContext();
    return new JobUpdates((subscriber) => {
      const untilMs = this.#pacing.monotonicMs() + (settings.appearWithin ?? APPEAR_WITHIN_MS);
      const watcher = new Watcher(
        subscriber,
        inCallersContext,
        () => this.#pacing.monotonicMs() < untilMs,
        succeedsByVanishing,
      );
      if (!isUuid(id)) return watcher.miss(id, false);
      if (this.#watchesEnded) return watcher.abandon();
      if (settings.signal && isAborted(settings.signal)) return watcher.fail(abortReason(settings.signal));
      this.#watchers.set(watcher, id);
      subscriber.add(() => this.#leave(id, watcher));
      inOwnContext(() => this.#wait({ id, scope }, settings, watcher, () => this.#watchers.delete(watcher)));
    }, this.reportSubscriber);
  }

  /** Polls the watched jobs now, outside the usual schedule. Never rejects. */
  async catchUp(timeoutMs = CATCH_UP_TIMEOUT_MS): Promise<void> {
    if (this.#watchers.size === 0) return;
    await this.#pollNow([...new Set(this.#watchers.values())], timeoutMs);
  }

  /**
   * Polls the awaited jobs now, so that their callers get the outcomes before a discard deletes them. Never rejects.
   *
   * @param ids - The jobs that may be deleted. By default, any job may be.
   */
  async deliverOutcomes(ids: readonly string[] = this.#awaited.ids()): Promise<void> {
    const awaited = ids.filter((id) => this.#awaited.has(id));
    if (awaited.length > 0) await this.#pollNow(awaited, CATCH_UP_TIMEOUT_MS);
  }

  async #pollNow(ids: readonly string[], timeoutMs: number): Promise<void> {
    const pollAll = async (): Promise<void> => {
      for (let from = 0; from < ids.length; from += MAX_IDS_PER_POLL) {
        // Only one poll may run at a time, so that an older reply cannot arrive after a newer reply.
        while (this.#pollInFlight) await this.#pollInFlight;
        const some = ids.slice(from, from + MAX_IDS_PER_POLL).filter((id) => this.#awaited.has(id));
        await this.#poll({ ids: some, urgentCount: 0, everywhere: true, isCatchUp: true });
      }
    };
    await within(this.#pacing, timeoutMs, inOwnContext(pollAll));
  }

  /**
   * Polls one last time and then completes every watch. Watches that start later complete immediately. Safe to call
   * more than once.
   */
  endWatches(): Promise<void> {
    return (this.#watchesEnded ??= this.catchUp(FINAL_POLL_TIMEOUT_MS).then(() => {
      for (const [watcher, id] of this.#watchers) this.#dismiss(id, watcher, () => watcher.abandon());
    }));
  }

  /**
   * Polls one last time and then rejects the pending `result()` calls with `RESULT_ABANDONED`. Later calls also get
   * only one poll. Never rejects.
   */
  endWaits(): Promise<void> {
    this.#hasEndedWaits = true;
    return this.#abandonAfterPoll(
      this.#awaited.ids().flatMap((id) => this.#awaited.of(id).map((awaiter) => [id, awaiter] as const)),
    );
  }

  async #abandonAfterPoll(waits: readonly (readonly [id: string, awaiter: Awaiter])[]): Promise<void> {
    await this.#pollNow([...new Set(waits.map(([id]) => id))], FINAL_POLL_TIMEOUT_MS);
    for (const [id, awaiter] of waits) {
      if (this.#awaited.of(id).includes(awaiter)) this.#dismiss(id, awaiter, () => awaiter.abandon(id));
    }
  }

  /**
   * Completes all watches, and rejects all pending `result()` calls with `RESULT_ABANDONED`. Safe to call more than
   * once.
   */
  async close(): Promise<void> {
    this.#closed = true;
    await this.endWatches();
    for (const id of this.#awaited.ids()) {
      for (const awaiter of this.#awaited.of(id)) this.#dismiss(id, awaiter, () => awaiter.abandon(id));
    }
    this.#stopListeningToSignals?.();
    this.#stopListeningToSignals = undefined;
  }

  /** Logs the error of a subscriber, which must not end the process. */
  readonly reportSubscriber = (error: unknown): void => {
    if (!this.#subscriberThrottle.allows()) return;
    const { stack } = describeError(error);
    this.#logger.error(
      `A subscriber of watch() or stream() threw an error, or received an error and has no error callback: ${errorMessage(error)}`,
      stack,
    );
  };

  /**
   * Registers a caller that is waiting for a job, and schedules a poll for that job.
   *
   * @param onLeave - Called when the caller stops waiting.
   */
  #wait(
    { id, about, within: arrival, scope }: AwaitedJob,
    { timeout: timeoutMs, signal }: ResultSettings,
    awaiter: Awaiter,
    onLeave: (() => void) | undefined,
  ): void {
    if (!this.#wasAwaited) this.#parts.onFirstWait?.();
    this.#wasAwaited = true;
    const cleanups: (() => void)[] = onLeave ? [onLeave] : [];
    const giveUp = (reason: unknown): void => this.#dismiss(id, awaiter, () => awaiter.fail(reason));
    // Add the abort listener first. Adding it can throw, and no timer or other registration must be left behind in that
    // case.
    if (signal) cleanups.push(this.#listenTo(signal, onLeave, () => giveUp(abortReason(signal))));
    if (timeoutMs !== undefined) {
      const timeOut = (): void =>
        giveUp(ratchetError('RESULT_TIMEOUT', id, timeoutMs, this.#keyErrors.get(awaiter)));
      cleanups.push(this.#parts.clock.timer(timeoutMs, timeOut));
    }
    if (arrival && !arrival.isOver) cleanups.push(this.#warnIfLate(id, arrival));
    if (scope) this.#unconfirmed.set(awaiter, scope);
    this.#awaited.add(id, awaiter, () => cleanups.forEach((cleanup) => cleanup()));
    this.#planner.add(id, this.#pacing.monotonicMs());
    this.#listen();
    if (this.#isNotified) this.#announcer.add(id, about && this.#parts.mayRun?.(about.name) === false);
    this.#arm();
  }

  /** @throws `INVALID_RESULT_OPTION` */
  #listenTo(signal: AbortSignal, onLeave: (() => void) | undefined, call: () => void): () => void {
    try {
      return this.#aborts.on(signal, call);
    } catch (cause) {
      onLeave?.();
      const allowed = 'an AbortSignal with a working addEventListener()';
      throw ratchetError('INVALID_RESULT_OPTION', 'signal', signal, allowed, { cause });
    }
  }

  /**
   * Logs one warning if a caller waits a long time for a job that is not saved yet. Returns the function that cancels
   * the timer.
   */
  #warnIfLate(id: string, arrival: JobArrival): () => void {
    const warn = (): void => {
      if (arrival.isOver || this.#warnedArrivals.has(arrival)) return;
      this.#warnedArrivals.add(arrival);
      this.#logger.warn('RESULT_OF_UNSAVED_JOB', {
        seconds: UNSAVED_WARNING_MS / 1_000,
        id,
        reason: arrival.reason,
      });
    };
    return this.#pacing.timer(UNSAVED_WARNING_MS, warn, true);
  }

  #listen(): void {
    if (this.#unsubscribes.length > 0) return;
    const { events, messages } = this.#parts;
    this.#unsubscribes = onJobEnd(events, (jobId) => this.#pollSoon(jobId));
    this.#stopListeningToSignals ??= messages.onSignal((signal) => {
      // A cancel message also means that the job has ended. A running job is canceled at once, even if its handler
      // keeps running.
      if (signal.kind === 'ended' || signal.kind === 'cancel') this.#pollSoon(signal.jobId);
    });
  }

  /** Polls for a job as soon as possible, because an event or message reported that the job has ended. */
  #pollSoon(id: string): void {
    if (!this.#awaited.has(id)) return;
    this.#planner.markUrgent(id);
    this.#arm();
  }

  /**
   * Removes a waiting caller, and only then notifies it. The order matters, because a subscriber of `watch()` is called
   * synchronously, and may subscribe again or throw in its teardown.
   */
  #dismiss(id: string, awaiter: Awaiter, notify: () => void): void {
    this.#leave(id, awaiter);
    try {
      notify();
    } catch (error) {
      this.reportSubscriber(error);
    }
  }

  #leave(id: string, awaiter: Awaiter): void {
    this.#awaited.remove(id, awaiter);
    this.#unconfirmed.delete(awaiter);
    if (awaiter instanceof Watcher && !this.#isWatched(id)) this.#batches.forget(id);
    if (this.#awaited.has(id)) return;
    this.#planner.remove(id);
    this.#announcer.remove(id);
    if (this.#awaited.size === 0) this.#goIdle();
  }

  #isWatched(id: string): boolean {
    return this.#awaited.of(id).some((awaiter) => awaiter instanceof Watcher);
  }

  /** Stops the poll timer and the event listeners when no caller is waiting any more. */
  #goIdle(): void {
    this.#stallCheckAtMs = undefined;
    this.#nextPoll.clear();
    for (const off of this.#unsubscribes.splice(0)) off();
    this.#faults.forget('');
  }

  #arm(): void {
    const dueInMs = this.#dueInMs();
    if (dueInMs === undefined || this.#isPollQueued) return;
    if (dueInMs > 0) return this.#nextPoll.setIfSooner(dueInMs, () => void this.#poll());
    // A timer would add a millisecond. The microtask still lets the waits and ends of one tick share a poll.
    this.#isPollQueued = true;
    void inOwnContext(() => Promise.resolve().then(() => this.#pollIfDue()));
  }

  #pollIfDue(): void {
    this.#isPollQueued = false;
    if (this.#dueInMs() === 0) void this.#poll();
    else this.#arm();
  }

  #dueInMs(): number | undefined {
    return this.#pollInFlight || this.#closed ? undefined : this.#planner.dueInMs(this.#pacing.monotonicMs());
  }

  /** Sends one poll and schedules the next. Never rejects. */
  async #poll(poll = this.#planner.next(this.#pacing.monotonicMs())): Promise<void> {
    if (poll.ids.length > 0) {
      this.#nextPoll.clear();
      this.#pollInFlight = this.#sendPoll(poll);
      await this.#pollInFlight;
      this.#pollInFlight = undefined;
    }
    this.#arm();
  }

  async #sendPoll(poll: Poll): Promise<void> {
    const { ids, everywhere } = poll;
    const { store } = this.#parts;
    try {
      if (this.#unconfirmed.size > 0) await this.#confirmScopes(ids);
      const awaiters = this.#snapshotAwaiters(ids);
      const reply: EndedAnswer & Partial<WatchedAnswer> = await (awaiters.marks.size > 0
        ? store.watched(ids, everywhere, awaiters.marks)
        : store.ended(ids, everywhere));
      for (const job of reply.live ?? []) if (this.#isWatched(job.id)) this.#batches.note(job);
      if (awaiters.marks.size > 0 && !this.#batches.isEmpty)
        await this.#batches.count(awaiters.marks.keys(), poll.isCatchUp === true);
      this.#failures = 0;
      this.#faults.worked(POLL_OPERATION);
      this.#applyReply(poll, reply, awaiters);
      if (this.#awaited.size > 0) this.#checkForStalls();
    } catch (error) {
      if (this.#closed) return;
      this.#failures += 1;
      const delayMs = faultDelayMs(this.#failures);
      if (this.#awaited.size > 0) this.#faults.failed(POLL_OPERATION, error, delayMs);
      this.#planner.failed(poll, this.#pacing.monotonicMs(), delayMs);
    }
  }

  /** Looks for the jobs of unconfirmed callers, with one lookup for each tenant. */
  async #confirmScopes(ids: readonly string[]): Promise<void> {
    const groups = new Map<string, { scope: JobScope; waits: Map<Awaiter, string> }>();
    for (const id of ids) {
      for (const awaiter of this.#awaited.of(id)) {
        const scope = this.#unconfirmed.get(awaiter);
        if (!scope) continue;
        const waits = groups.get(scope.tenant)?.waits ?? new Map<Awaiter, string>();
        groups.set(scope.tenant, { scope, waits: waits.set(awaiter, id) });
      }
    }
    for (const { scope, waits } of groups.values()) {
      const decided = new Set([...waits.keys()].filter(({ expectsArrival }) => !expectsArrival));
      const owners = await scope.ownersOf([...waits.values()]);
      for (const [awaiter, id] of waits) {
        if (owners.get(id) === scope.tenant) this.#unconfirmed.delete(awaiter);
        else if (owners.has(id) && owners.get(id) === undefined)
          this.#dismiss(id, awaiter, () => awaiter.fail(ratchetError('JOB_NOT_FOUND', id, 'without tenant')));
        else if (decided.has(awaiter)) this.#dismiss(id, awaiter, () => awaiter.miss(id, false));
      }
    }
  }

  #confirmedOf(id: string): Awaiter[] {
    return this.#awaited.of(id).filter((awaiter) => !this.#unconfirmed.has(awaiter));
  }

  #checkForStalls(): void {
    const nowMs = this.#pacing.monotonicMs();
    if (nowMs < (this.#stallCheckAtMs ??= nowMs + STALL_CHECK_MS)) return;
    this.#stallCheckAtMs = undefined;
    const hasCall = (id: string): boolean => this.#awaited.of(id).some((one) => one instanceof ResultCall);
    void this.#parts.stalls?.check(this.#awaited.ids().filter(hasCall));
  }

  #snapshotAwaiters(ids: readonly string[]): PollAwaiters {
    const awaiters: PollAwaiters = { decided: new Map(), watchers: new Map(), marks: new Map() };
    for (const id of ids) {
      const all = this.#confirmedOf(id);
      awaiters.decided.set(
        id,
        all.filter(({ expectsArrival }) => !expectsArrival),
      );
      const watchers = all.filter((awaiter) => awaiter instanceof Watcher);
      if (watchers.length === 0) continue;
      awaiters.watchers.set(id, watchers);
      // `mark` identifies the last job state that a watcher has seen, and the store omits a job that is still in that
      // state. One `mark` serves all watchers of the job: each watcher has seen either nothing yet or the same
      // state as the others.
      awaiters.marks.set(
        id,
        watchers.every(({ mark }) => mark !== undefined) ? watchers.at(-1)?.mark : undefined,
      );
    }
    return awaiters;
  }

  #applyReply(
    poll: Poll,
    { ended: reported, absent, postponed, live = [], discarded }: EndedAnswer & Partial<WatchedAnswer>,
    { decided, watchers }: PollAwaiters,
  ): void {
    const ended = this.#parts.settings.encryption ? this.#withoutMissingKeys(reported) : reported;
    const changed = new Map(live.map((job) => [job.id, job]));
    for (const [id, all] of watchers) {
      const [job, batch] = [changed.get(id), this.#batches.of(id)];
      if (job ?? batch) for (const watcher of all) watcher.update(job, batch);
    }
    for (const job of ended) {
      const calls = this.#confirmedOf(job.id).filter((awaiter) => awaiter instanceof ResultCall);
      for (const [index, awaiter] of [...calls, ...(watchers.get(job.id) ?? [])].entries())
        this.#dismiss(job.id, awaiter, () => awaiter.end(job, index > 0));
    }
    for (const id of postponed) this.#planner.markUrgent(id);
    const discardedIds = new Set(discarded);
    for (const id of absent) {
      for (const awaiter of decided.get(id) ?? []) {
        if (poll.everywhere) this.#dismiss(id, awaiter, () => awaiter.miss(id, discardedIds.has(id)));
        else this.#planner.markMissing(id);
      }
    }
    const ids = ended.map(({ id }) => id);
    this.#planner.succeeded(poll, ids, this.#pacing.monotonicMs());
  }

  /** A key that is only unavailable can come back, so the callers of such jobs keep waiting, as during a database outage. */
  #withoutMissingKeys(ended: EndedAnswer['ended']): EndedAnswer['ended'] {
    return ended.filter(({ id, unreadable }) => {
      if (!unreadable || !isKeyUnavailable(unreadable)) return true;
      for (const awaiter of this.#confirmedOf(id)) this.#keyErrors.set(awaiter, unreadable);
      return false;
    });
  }
}

/**
 * The callers that were already waiting when a poll was sent. The reply may be out of date for callers that start to
 * wait later, because a job can be committed or changed while the poll is in flight.
 */
interface PollAwaiters {
  /**
   * For each job, the waiting callers that expect the job to be saved already. These callers get an error if the job is
   * not found.
   */
  readonly decided: Map<string, readonly Awaiter[]>;
  readonly watchers: Map<string, readonly Watcher[]>;
  readonly marks: Map<string, string | undefined>;
}

/** The validated options of `result()`. */
type ResultSettings = ReadFields<typeof RESULT_RULES>;

const RESULT_RULES = {
  timeout: accept.durationIn(
    1,
    MAX_DURATION_MS,
    `a duration from 1 ms to ${MAX_DURATION_MS / 86_400_000} days, such as 30000 or '30s'. ` +
      'Leave the option out to wait without a time limit',
  ),
  signal: accept.when(isAbortSignal, 'an AbortSignal'),
} satisfies RulesFor<ResultOptions>;

/** Builds the error for an invalid option. If reading the option threw an error, the value is left out. */
export function refusalOf(call: 'result' | 'watch' | 'stream'): InputRefusal {
  return (path, value, allowed, thrown) =>
    ratchetError('INVALID_RESULT_OPTION', path, thrown ? undefined : value, allowed, { ...thrown, call });
}

export const WATCH_RULES = {
  ...RESULT_RULES,
  appearWithin: accept.duration,
} satisfies RulesFor<WatchOptions>;

/** @throws `INVALID_RESULT_OPTION` */
function watchSettings(options: unknown): ReadFields<typeof WATCH_RULES> {
  return readInput(options, 'options', refusalOf('watch'), (input) =>
    input
      .orEmpty()
      .fields(WATCH_RULES, { allowed: 'an object with the optional keys timeout, signal and appearWithin' }),
  );
}

/** @throws `INVALID_RESULT_OPTION` */
function resultSettings(options: unknown): ResultSettings {
  if (options === undefined) return {};
  return readInput(options, 'options', refusalOf('result'), (input) =>
    input.fields(RESULT_RULES, { allowed: 'an object with the optional keys timeout and signal' }),
  );
}

/**
 * Shares one abort listener among all callers that pass the same signal. Node warns of a leak above 10 listeners, and a
 * handler may wait for 1000 child jobs with its `ctx.signal`.
 */
class AbortListeners {
  readonly #bySignal = new Map<AbortSignal, { readonly calls: Set<() => void>; readonly off: () => void }>();

  /**
   * Calls `call` when the signal is aborted, and returns a function that unregisters it. Throws if `addEventListener`
   * throws.
   */
  on(signal: AbortSignal, call: () => void): () => void {
    const { calls } = this.#bySignal.get(signal) ?? this.#listen(signal);
    calls.add(call);
    return () => {
      calls.delete(call);
      if (calls.size === 0) this.#stopListening(signal);
    };
  }

  #listen(signal: AbortSignal): { readonly calls: Set<() => void>; readonly off: () => void } {
    const calls = new Set<() => void>();
    const onAbort = (): void => {
      for (const call of [...calls]) call();
    };
    signal.addEventListener('abort', onAbort, { once: true });
    const listener = { calls, off: () => signal.removeEventListener('abort', onAbort) };
    this.#bySignal.set(signal, listener);
    return listener;
  }

  #stopListening(signal: AbortSignal): void {
    const listener = this.#bySignal.get(signal);
    this.#bySignal.delete(signal);
    try {
      listener?.off();
    } catch {
      // A custom signal may throw here. That is harmless, because the remaining listener has no callbacks to call.
    }
  }
}
