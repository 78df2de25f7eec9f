/** `handle.result()`: its options, and the one loop that asks the database how awaited jobs ended. */
import { isEntityManager } from '../../clients/typeorm.js';
import { type ClusterMessages } from '../../cluster/cluster-messages.js';
import {
  InvalidResultOptionError,
  ResultAbandonedError,
  ResultOfItselfError,
  ResultOfUncommittedError,
  ResultTimeoutError,
} from '../../errors/result-errors.js';
import { accept, type InputRefusal, readInput, type RulesFor } from '../../input/reader.js';
import { abortReason, isAborted, isAbortSignal, MAX_DURATION_MS } from '../../input/values.js';
import { type JobArrival } from '../../intake/transaction-end.js';
import { type ResultOptions } from '../../jobs/enqueue-options.js';
import { type TransactionalJobContext } from '../../jobs/job-definition.js';
import { loggerOf } from '../../logging/line-logger.js';
import { type EngineEvents } from '../../observability/engine-events.js';
import { type WorkerSettings } from '../../options/worker-settings.js';
import { FaultLog } from '../../store/fault-log.js';
import { type EndedAnswer, type JobStore } from '../../store/job-store.js';
import { Alarm, type Clock, inOwnContext } from '../../timing/clock.js';
import { faultDelayMs } from '../../timing/retry.js';
import { currentJob } from '../../worker/execution/context.js';
import { AwaitAnnouncer, AwaitedJobs, type Question, Questions, type Waiting } from './awaited-jobs.js';
import { type AboutJob, LaneWaits } from './lane-waits.js';

export interface ResultWaiterParts {
  readonly store: Pick<JobStore, 'ended'>;
  /** Of timeouts. */
  readonly clock: Clock;
  /** Of the questions, when that is another one: where the clock stands still, ends have to be noticed all the same. */
  readonly pacing?: Clock;
  readonly events: EngineEvents;
  readonly messages: Pick<ClusterMessages, 'onSignal' | 'signal'>;
  readonly settings: Pick<WorkerSettings, 'lanes' | 'concurrency'>;
  /** Somebody begins to await a result, for the first time. */
  readonly onFirstWait?: () => void;
}

/** The job whose result is awaited, and what its handle knows of it. */
export interface AwaitedJob {
  readonly id: string;
  readonly about?: AboutJob | undefined;
  readonly within?: JobArrival | undefined;
}

/** What handles need. */
export type Results = Pick<ResultWaiter, 'result'>;

/** How long a result is awaited of a job that cannot be there yet (inside its own open transaction) before that is worth a line. */
const NOT_THERE_MS = 5_000;
const WHERE = 'the question for awaited results';

/**
 * Learns how awaited jobs ended, for all handles of the process: one statement asks for all of them ({@link Questions} says
 * when), on the application's connections. While nobody waits it does nothing and has no timer.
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
  readonly #questions = new Questions();
  readonly #aborts = new AbortListeners();
  readonly #announcer: AwaitAnnouncer;
  /** Whose handles were waited for too long, and were said to be. */
  readonly #told = new WeakSet<JobArrival>();
  readonly #nextQuestion: Alarm;
  #asking = false;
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
    this.#announcer = new AwaitAnnouncer(pacing, messages);
    this.#laneWaits = new LaneWaits(settings, pacing, this.#logger);
  }

  /** The promise of `JobHandle.result()`. */
  result(job: AwaitedJob, options: unknown): Promise<unknown> {
    const result = new Promise((resolve, reject) => {
      // What throws in here rejects.
      const settings = resultSettings(options);
      const running = currentJob();
      if (running?.jobId === job.id) throw new ResultOfItselfError(job.id, running.name);
      if (running && job.within?.holds(job.id, connectionOf(running)))
        throw new ResultOfUncommittedError(job.id, running.name);
      if (this.#closed) throw new ResultAbandonedError(job.id);
      if (settings.signal && isAborted(settings.signal)) {
        const reason = abortReason(settings.signal) as Error;
        return reject(reason);
      }
      const left = running && this.#laneWaits.enter(running, job.about);
      inOwnContext(() => this.#wait(job, settings, { resolve, reject, left }));
    });
    // How a job ended is no news that should end a process: who does not look at the promise yet may look later.
    result.catch(() => undefined);
    return result;
  }

  /** Everybody who still waits is told so. Idempotent. */
  close(): Promise<void> {
    this.#closed = true;
    this.#awaited.abandon((id) => new ResultAbandonedError(id));
    this.#rest();
    this.#stopHearingSignals?.();
    this.#stopHearingSignals = undefined;
    return Promise.resolve();
  }

  #wait(
    { id, about, within }: AwaitedJob,
    { timeoutMs, signal }: ResultSettings,
    ends: Pick<Waiting, 'resolve' | 'reject'> & { readonly left: (() => void) | undefined },
  ): void {
    if (!this.#wasAwaited) this.#parts.onFirstWait?.();
    this.#wasAwaited = true;
    const undo: (() => void)[] = ends.left ? [ends.left] : [];
    const waiting: Waiting = { ...ends, name: about?.name, within, stop: () => undo.forEach((one) => one()) };
    const giveUp = (reason: () => unknown): void => {
      this.#awaited.remove(id, waiting);
      if (!this.#awaited.has(id)) this.#forget(id);
      waiting.reject(reason());
    };
    // First: what cannot be listened to must leave nothing behind.
    if (signal) undo.push(this.#listenTo(signal, ends.left, () => giveUp(() => abortReason(signal))));
    if (timeoutMs !== undefined) {
      undo.push(
        this.#parts.clock.timer(timeoutMs, () => giveUp(() => new ResultTimeoutError(id, timeoutMs))),
      );
    }
    if (within && !within.isOver) undo.push(this.#watch(id, within));
    this.#awaited.add(id, waiting);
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
  #watch(id: string, within: JobArrival): () => void {
    const say = (): void => {
      if (within.isOver || this.#told.has(within)) return;
      this.#told.add(within);
      this.#logger.warn(
        `the result of job ${id} has been awaited for ${String(NOT_THERE_MS / 1_000)} s while ${within.reason}`,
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
    if (!this.#questions.has(id)) return;
    this.#questions.hurry(id);
    this.#arm();
  }

  #forget(id: string): void {
    this.#questions.remove(id);
    this.#announcer.remove(id);
    if (this.#awaited.size === 0) this.#rest();
  }

  /** Nobody waits. */
  #rest(): void {
    this.#nextQuestion.clear();
    for (const off of this.#unsubscribes.splice(0)) off();
    this.#announcer.clear();
    this.#faults.forget('');
  }

  #arm(): void {
    if (this.#asking || this.#closed) return;
    const dueInMs = this.#questions.dueInMs(this.#pacing.monotonicMs());
    if (dueInMs !== undefined) this.#nextQuestion.setIfSooner(dueInMs, () => void this.#ask());
  }

  /** Never rejects. */
  async #ask(): Promise<void> {
    const question = this.#questions.next(this.#pacing.monotonicMs());
    if (question.ids.length > 0) {
      this.#asking = true;
      await this.#put(question);
      this.#asking = false;
    }
    this.#arm();
  }

  async #put(question: Question): Promise<void> {
    // Before the question is sent: a transaction that ends while it is on its way may have brought the job.
    const decided = new Map(question.ids.map((id) => [id, this.#awaited.decided(id)]));
    try {
      const answer = await this.#parts.store.ended(question.ids, question.everywhere);
      this.#failures = 0;
      this.#faults.worked(WHERE);
      this.#take(question, answer, decided);
    } catch (error) {
      if (this.#closed) return;
      this.#failures += 1;
      const delayMs = faultDelayMs(this.#failures);
      if (this.#awaited.size > 0) this.#faults.failed(WHERE, error, delayMs);
      this.#questions.failed(question, this.#pacing.monotonicMs(), delayMs);
    }
  }

  #take(
    question: Question,
    { ended, absent, postponed }: EndedAnswer,
    decided: ReadonlyMap<string, readonly Waiting[]>,
  ): void {
    for (const job of ended) {
      this.#awaited.end(job);
      this.#forget(job.id);
    }
    for (const id of postponed) this.#questions.hurry(id);
    for (const id of absent) {
      const them = decided.get(id) ?? [];
      if (them.length === 0) continue;
      if (question.everywhere) this.#miss(id, them);
      else this.#questions.doubt(id);
    }
    const ids = ended.map(({ id }) => id);
    this.#questions.answered(question, ids, this.#pacing.monotonicMs());
  }

  #miss(id: string, them: readonly Waiting[]): void {
    this.#awaited.miss(id, them);
    if (!this.#awaited.has(id)) this.#forget(id);
  }
}

/** Of the transaction that a job runs in. */
function connectionOf(running: Partial<TransactionalJobContext>): unknown {
  const { transaction } = running;
  return isEntityManager(transaction) ? transaction.queryRunner : transaction;
}

/** The options of `result()`, checked. */
interface ResultSettings {
  readonly timeoutMs: number | undefined;
  readonly signal: AbortSignal | undefined;
}

const NONE: ResultSettings = { timeoutMs: undefined, signal: undefined };

const RESULT_RULES = {
  timeout: accept.durationIn(
    1,
    MAX_DURATION_MS,
    `milliseconds or '30s', from 1 ms to ${MAX_DURATION_MS / 86_400_000} days; to wait without a limit leave it out`,
  ),
  signal: accept.when(isAbortSignal, 'an AbortSignal'),
} satisfies RulesFor<ResultOptions>;

/** Options that threw when they were read are not shown. */
const resultRefusal: InputRefusal = (path, value, allowed, thrown) =>
  new InvalidResultOptionError(path, thrown ? undefined : value, allowed, thrown);

/** @throws InvalidResultOptionError */
function resultSettings(options: unknown): ResultSettings {
  if (options === undefined) return NONE;
  const { timeout, signal } = readInput(options, 'options', resultRefusal, (input) =>
    input.fields(RESULT_RULES, { allowed: '{ timeout, signal }, or nothing' }),
  );
  return { timeoutMs: timeout, signal };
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
