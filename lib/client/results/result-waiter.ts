/** `handle.result()` and `scheduler.watch()`: their options, and the one loop that asks the database for both. */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { describeError } from '../../errors/describe-error.js';
import {
  InvalidResultOptionError,
  ResultAbandonedError,
  ResultOfItselfError,
  ResultOfUncommittedError,
  ResultTimeoutError,
} from '../../errors/result-errors.js';
import {
  accept,
  type InputRefusal,
  type ReadFields,
  readInput,
  type RulesFor,
} from '../../support/input/reader.js';
import {
  abortReason,
  isAborted,
  isAbortSignal,
  isUuid,
  MAX_DURATION_MS,
} from '../../support/input/values.js';
import type { JobArrival } from '../../store/transaction-end.js';
import type { ResultOptions } from '../../jobs/enqueue-options.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import type { JobContext, TransactionalJobContext } from '../../jobs/job-definition.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import { FaultLog } from '../../store/fault-log.js';
import type { EndedAnswer } from '../../store/job-control.js';
import type { WatchedAnswer } from '../../store/watched-jobs.js';
import type { JobRecords } from '../../store/job-records.js';
import { Alarm, type Clock, inOwnContext, within } from '../../support/timing/clock.js';
import { faultDelayMs } from '../../support/timing/retry.js';
import { currentJob } from '../../jobs/current-job.js';
import {
  AwaitAnnouncer,
  AwaitedJobs,
  type Awaiter,
  type Question,
  Questions,
  ResultCall,
} from './awaited-jobs.js';
import { JobUpdates, type JobWatch, Watcher, type WatchOptions } from './job-watch.js';
import { type AboutJob, LaneWaits } from './lane-waits.js';

export interface ResultWaiterParts {
  readonly store: Pick<JobRecords, 'ended' | 'watched'>;
  /** Of timeouts. */
  readonly clock: Clock;
  /** Of the questions, when that is another one: where the clock stands still, ends have to be noticed all the same. */
  readonly pacing?: Clock;
  readonly events: EngineEvents;
  readonly messages: Pick<ClusterMessages, 'onSignal' | 'signal'>;
  readonly settings: Pick<WorkerSettings, 'lanes' | 'concurrency'>;
  /** Says which jobs leave nothing behind when they succeed. */
  readonly handlers?: Pick<HandlerRegistry, 'find'>;
  /** Somebody begins to await a result, for the first time. */
  readonly onFirstWait?: () => void;
}

/** The job whose result is awaited, and what its handle knows of it. */
export interface AwaitedJob {
  readonly id: string;
  readonly about?: AboutJob | undefined;
  readonly within?: JobArrival | undefined;
}

/** What handles and the scheduler need. */
export type Results = Pick<ResultWaiter, 'result' | 'watch'>;

/** How long a result is awaited of a job that cannot be there yet (inside its own open transaction) before that is worth a line. */
const NOT_THERE_MS = 5_000;
const APPEAR_WITHIN_MS = 2_000;
/** How long a question out of turn is waited for: by the tester, and by a shutdown. */
const CATCH_UP_MS = 5_000;
const LAST_LOOK_MS = 250;
const WHERE = 'the question for awaited results';

/**
 * Learns how awaited jobs ended and where watched ones stand, for the whole process: one statement asks for all of them
 * ({@link Questions} says when), on the application's connections. While nobody waits it does nothing and has no timer.
 *
 * What ends in this process, or is told by a signal, is asked for at once. That only hastens: what counts is the answer of the
 * database. While that is away they wait on. `close` leaves nobody waiting.
 */
export class ResultWaiter {
  readonly #logger = loggerOf('RatchetResults');
  readonly #parts: ResultWaiterParts;
  readonly #pacing: Clock;
  readonly #faults: FaultLog;
  readonly #laneWaits: LaneWaits;
  readonly #awaited = new AwaitedJobs();
  /** Those of them who watch, and which job. */
  readonly #watchers = new Map<Watcher, string>();
  readonly #questions = new Questions(() => this.#watchers.size > 0);
  readonly #subscriberLines: Throttle;
  readonly #aborts = new AbortListeners();
  readonly #announcer: AwaitAnnouncer;
  /** Whose handles were waited for too long, and were said to be. */
  readonly #told = new WeakSet<JobArrival>();
  readonly #nextQuestion: Alarm;
  #asking: Promise<void> | undefined;
  #watchesEnded: Promise<void> | undefined;
  #failures = 0;
  #unsubscribes: (() => void)[] = [];
  #stopHearingSignals: (() => void) | undefined;
  #closed = false;
  #wasAwaited = false;

  constructor(parts: ResultWaiterParts) {
    const { clock, pacing = clock, events, messages, settings } = parts;
    this.#parts = parts;
    this.#pacing = pacing;
    this.#nextQuestion = new Alarm(pacing);
    this.#faults = new FaultLog(pacing, this.#logger, events);
    this.#subscriberLines = new Throttle({ clock: pacing, gapMs: 1_000 });
    this.#announcer = new AwaitAnnouncer(pacing, messages);
    this.#laneWaits = new LaneWaits(settings, pacing, this.#logger);
  }

  /** The promise of `JobHandle.result()`. */
  result(job: AwaitedJob, options: unknown): Promise<unknown> {
    const result = new Promise((resolve, reject) => {
      // What throws in here rejects.
      const settings = resultSettings(options);
      const running: (JobContext & Partial<TransactionalJobContext>) | undefined = currentJob();
      if (running?.jobId === job.id) throw new ResultOfItselfError(job.id, running.name);
      if (running && job.within?.holds(job.id, running.transaction))
        throw new ResultOfUncommittedError(job.id, running.name);
      if (this.#closed) throw new ResultAbandonedError(job.id);
      if (settings.signal && isAborted(settings.signal)) {
        const reason = abortReason(settings.signal) as Error;
        return reject(reason);
      }
      const left = running && this.#laneWaits.enter(running, job.about);
      const call = new ResultCall(job.about?.name, job.within, resolve, reject);
      inOwnContext(() => this.#wait(job, settings, call, left));
    });
    // How a job ended is no news that should end a process: who does not look at the promise yet may look later.
    result.catch(() => undefined);
    return result;
  }

  /**
   * The Observable of `JobScheduler.watch()`.
   *
   * @throws InvalidResultOptionError
   */
  watch(id: string, options: unknown): JobWatch {
    const settings = watchSettings(options);
    return new JobUpdates((subscriber) => {
      const untilMs = this.#pacing.monotonicMs() + (settings.appearWithin ?? APPEAR_WITHIN_MS);
      const watcher = new Watcher(
        subscriber,
        () => this.#pacing.monotonicMs() < untilMs,
        this.#parts.handlers,
      );
      if (!isUuid(id)) return watcher.miss(id);
      if (this.#watchesEnded) return watcher.abandon();
      if (settings.signal && isAborted(settings.signal)) return watcher.fail(abortReason(settings.signal));
      this.#watchers.set(watcher, id);
      subscriber.add(() => this.#leave(id, watcher));
      inOwnContext(() => this.#wait({ id }, settings, watcher, () => this.#watchers.delete(watcher)));
    }, this.#subscriberFailed);
  }

  /** Asks for the watched jobs now, out of turn. Never rejects. */
  async catchUp(patienceMs = CATCH_UP_MS): Promise<void> {
    if (this.#watchers.size === 0) return;
    const ask = async (): Promise<void> => {
      // One at a time: an older answer must not overtake a newer one.
      while (this.#asking) await this.#asking;
      await this.#ask({ ids: [...new Set(this.#watchers.values())], hurried: 0, everywhere: true });
    };
    await within(this.#pacing, patienceMs, inOwnContext(ask));
  }

  /** Completes every watch, after a last look; later ones complete at once. Idempotent. */
  endWatches(): Promise<void> {
    return (this.#watchesEnded ??= this.catchUp(LAST_LOOK_MS).then(() => {
      for (const [watcher, id] of this.#watchers) this.#dismiss(id, watcher, () => watcher.abandon());
    }));
  }

  /** Everybody who still waits is told so. Idempotent. */
  async close(): Promise<void> {
    this.#closed = true;
    await this.endWatches();
    for (const id of this.#awaited.ids()) {
      for (const awaiter of this.#awaited.of(id)) this.#dismiss(id, awaiter, () => awaiter.abandon(id));
    }
    this.#stopHearingSignals?.();
    this.#stopHearingSignals = undefined;
  }

  readonly #subscriberFailed = (error: unknown): void => {
    if (!this.#subscriberLines.allows()) return;
    const { stack } = describeError(error);
    this.#logger.error(
      `a subscriber of watch() threw, or has no error callback: ${redactedMessage(error)}`,
      stack,
    );
  };

  /** @param left - called when it waits no more. */
  #wait(
    { id, within: arrival }: AwaitedJob,
    { timeout: timeoutMs, signal }: ResultSettings,
    awaiter: Awaiter,
    left: (() => void) | undefined,
  ): void {
    if (!this.#wasAwaited) this.#parts.onFirstWait?.();
    this.#wasAwaited = true;
    const undo: (() => void)[] = left ? [left] : [];
    const giveUp = (reason: unknown): void => this.#dismiss(id, awaiter, () => awaiter.fail(reason));
    // First: what cannot be listened to must leave nothing behind.
    if (signal) undo.push(this.#listenTo(signal, left, () => giveUp(abortReason(signal))));
    if (timeoutMs !== undefined) {
      undo.push(this.#parts.clock.timer(timeoutMs, () => giveUp(new ResultTimeoutError(id, timeoutMs))));
    }
    if (arrival && !arrival.isOver) undo.push(this.#warnIfLate(id, arrival));
    this.#awaited.add(id, awaiter, () => undo.forEach((one) => one()));
    this.#questions.add(id, this.#pacing.monotonicMs());
    this.#announcer.add(id);
    this.#listen();
    this.#arm();
  }

  /** @throws InvalidResultOptionError */
  #listenTo(signal: AbortSignal, left: (() => void) | undefined, call: () => void): () => void {
    try {
      return this.#aborts.on(signal, call);
    } catch (cause) {
      left?.();
      const allowed = 'an AbortSignal that can be listened to';
      throw new InvalidResultOptionError('signal', signal, allowed, { cause });
    }
  }

  /** Says it, once, when a job is awaited where it cannot come to be before the waiting is over. */
  #warnIfLate(id: string, arrival: JobArrival): () => void {
    const say = (): void => {
      if (arrival.isOver || this.#told.has(arrival)) return;
      this.#told.add(arrival);
      this.#logger.warn(
        `the result of job ${id} has been awaited for ${String(NOT_THERE_MS / 1_000)} s while ${arrival.reason}`,
      );
    };
    return this.#pacing.timer(NOT_THERE_MS, say, true);
  }

  #listen(): void {
    if (this.#unsubscribes.length > 0) return;
    const { events, messages } = this.#parts;
    this.#unsubscribes = [
      events.on('settled', ({ jobId, outcome }) => {
        if (outcome === 'succeeded' || outcome === 'failed') this.#hurry(jobId);
      }),
      events.on('buried', ({ jobId }) => this.#hurry(jobId)),
      events.on('withdrawn', ({ jobId }) => this.#hurry(jobId)),
      events.on('canceled', ({ jobId }) => this.#hurry(jobId)),
    ];
    this.#stopHearingSignals ??= messages.onSignal((signal) => {
      // A running job that is canceled ends at once: only its handler goes on.
      if (signal.kind === 'ended' || signal.kind === 'cancel') this.#hurry(signal.jobId);
    });
  }

  /** It is told to have ended. */
  #hurry(id: string): void {
    if (!this.#awaited.has(id)) return;
    this.#questions.hurry(id);
    this.#arm();
  }

  /** Out of the books first: a subscriber is told synchronously, and may subscribe again, or throw in its teardown. */
  #dismiss(id: string, awaiter: Awaiter, tell: () => void): void {
    this.#leave(id, awaiter);
    try {
      tell();
    } catch (error) {
      this.#subscriberFailed(error);
    }
  }

  #leave(id: string, awaiter: Awaiter): void {
    this.#awaited.remove(id, awaiter);
    if (this.#awaited.has(id)) return;
    this.#questions.remove(id);
    this.#announcer.remove(id);
    if (this.#awaited.size === 0) this.#rest();
  }

  /** Nobody waits. */
  #rest(): void {
    this.#nextQuestion.clear();
    for (const off of this.#unsubscribes.splice(0)) off();
    this.#faults.forget('');
  }

  #arm(): void {
    if (this.#asking || this.#closed) return;
    const dueInMs = this.#questions.dueInMs(this.#pacing.monotonicMs());
    if (dueInMs !== undefined) this.#nextQuestion.setIfSooner(dueInMs, () => void this.#ask());
  }

  /** Never rejects. */
  async #ask(question = this.#questions.next(this.#pacing.monotonicMs())): Promise<void> {
    if (question.ids.length > 0) {
      this.#nextQuestion.clear();
      this.#asking = this.#put(question);
      await this.#asking;
      this.#asking = undefined;
    }
    this.#arm();
  }

  async #put(question: Question): Promise<void> {
    const { ids, everywhere } = question;
    const { store } = this.#parts;
    const askers = this.#askersOf(ids);
    try {
      const answer = await (askers.marks.size > 0
        ? store.watched(ids, everywhere, askers.marks)
        : store.ended(ids, everywhere));
      this.#failures = 0;
      this.#faults.worked(WHERE);
      this.#take(question, answer, askers);
    } catch (error) {
      if (this.#closed) return;
      this.#failures += 1;
      const delayMs = faultDelayMs(this.#failures);
      if (this.#awaited.size > 0) this.#faults.failed(WHERE, error, delayMs);
      this.#questions.failed(question, this.#pacing.monotonicMs(), delayMs);
    }
  }

  #askersOf(ids: readonly string[]): Askers {
    const askers: Askers = { decided: new Map(), watchers: new Map(), marks: new Map() };
    for (const id of ids) {
      const all = this.#awaited.of(id);
      askers.decided.set(
        id,
        all.filter(({ expectsArrival }) => !expectsArrival),
      );
      const watchers = all.filter((awaiter) => awaiter instanceof Watcher);
      if (watchers.length === 0) continue;
      askers.watchers.set(id, watchers);
      // The newest knows nothing yet, or what all know.
      askers.marks.set(id, watchers.at(-1)?.mark);
    }
    return askers;
  }

  #take(
    question: Question,
    { ended, absent, postponed, live = [] }: EndedAnswer & Partial<WatchedAnswer>,
    { decided, watchers }: Askers,
  ): void {
    for (const job of live) for (const watcher of watchers.get(job.id) ?? []) watcher.see(job);
    for (const job of ended) {
      const calls = this.#awaited.of(job.id).filter((awaiter) => awaiter instanceof ResultCall);
      for (const [index, awaiter] of [...calls, ...(watchers.get(job.id) ?? [])].entries())
        this.#dismiss(job.id, awaiter, () => awaiter.end(job, index > 0));
    }
    for (const id of postponed) this.#questions.hurry(id);
    for (const id of absent) {
      for (const awaiter of decided.get(id) ?? []) {
        if (question.everywhere) this.#dismiss(id, awaiter, () => awaiter.miss(id));
        else this.#questions.doubt(id);
      }
    }
    const ids = ended.map(({ id }) => id);
    this.#questions.answered(question, ids, this.#pacing.monotonicMs());
  }
}

/**
 * Who waited when a question was sent. A transaction that ends while it is on its way may have brought the job, and for a watcher who
 * comes meanwhile the answer is not the present state.
 */
interface Askers {
  /** Those for whom it settles the matter when the job is not there. */
  readonly decided: Map<string, readonly Awaiter[]>;
  readonly watchers: Map<string, readonly Watcher[]>;
  readonly marks: Map<string, string | undefined>;
}

/** The options of `result()`, checked. */
type ResultSettings = ReadFields<typeof RESULT_RULES>;

const RESULT_RULES = {
  timeout: accept.durationIn(
    1,
    MAX_DURATION_MS,
    `milliseconds or '30s', from 1 ms to ${MAX_DURATION_MS / 86_400_000} days; to wait without a limit leave it out`,
  ),
  signal: accept.when(isAbortSignal, 'an AbortSignal'),
} satisfies RulesFor<ResultOptions>;

/** Options that threw when they were read are not shown. */
function refusalOf(call: 'result' | 'watch'): InputRefusal {
  return (path, value, allowed, thrown) =>
    new InvalidResultOptionError(path, thrown ? undefined : value, allowed, { ...thrown, call });
}

const WATCH_RULES = { ...RESULT_RULES, appearWithin: accept.duration } satisfies RulesFor<WatchOptions>;

/** @throws InvalidResultOptionError */
function watchSettings(options: unknown): ReadFields<typeof WATCH_RULES> {
  return readInput(options, 'options', refusalOf('watch'), (input) =>
    input.orEmpty().fields(WATCH_RULES, { allowed: '{ timeout, signal, appearWithin }, or nothing' }),
  );
}

/** @throws InvalidResultOptionError */
function resultSettings(options: unknown): ResultSettings {
  if (options === undefined) return {};
  return readInput(options, 'options', refusalOf('result'), (input) =>
    input.fields(RESULT_RULES, { allowed: '{ timeout, signal }, or nothing' }),
  );
}

/**
 * Hears of aborts, with one listener on each signal, however many wait by it: Node warns of a leak at the eleventh, and a
 * handler may await a thousand children by its `ctx.signal`.
 */
class AbortListeners {
  readonly #bySignal = new Map<AbortSignal, { readonly calls: Set<() => void>; readonly off: () => void }>();

  /** Calls back once the signal is aborted; throws what a signal that cannot be listened to throws. Returns the function that takes that back. */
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
    const heard = { calls, off: () => signal.removeEventListener('abort', onAbort) };
    this.#bySignal.set(signal, heard);
    return heard;
  }

  #stopListening(signal: AbortSignal): void {
    const heard = this.#bySignal.get(signal);
    this.#bySignal.delete(signal);
    try {
      heard?.off();
    } catch {
      // A signal of somebody's own making: it calls back to nobody.
    }
  }
}
