/**
 * `RatchetTester`, which users call to run jobs and move the clock in their tests. Claims, settlements and clock moves
 * go through one mutex, so they never overlap. Handlers run outside that mutex.
 */
import { ratchetError, type RatchetErrorOf } from '../errors/catalogue.js';
import { defined } from '../support/collections/defined.js';
import { accept, type InputRefusal, isDate, readInput } from '../support/input/reader.js';
import type { Duration } from '../support/input/values.js';
import type { JobDefinition } from '../jobs/definition/job-definition.js';
import { jobInfo } from '../client/job-info.js';
import { RatchetRuntime } from '../worker/runtime.js';
import type { TestChunks } from './test-chunks.js';
import { isWaitingToRun, nothingDue, obstacleOf, type RunnerFacts } from './nothing-due.js';
import {
  type EnqueuedJob,
  waitForTicks,
  type RanJob,
  type RatchetTesterParts,
  TestExecutions,
} from './test-executions.js';
import { type ScheduleFilter, TestSchedules } from './test-schedules.js';
import { getRatchetToken } from '../nest/instances/instance-tokens.js';
import { RatchetInstances } from '../nest/instances/ratchet-instances.js';
import { byFrequency } from '../errors/wording.js';

/**
 * While the test clock moves forward, it stops each time a recurring schedule is due, at most this many times per move.
 * Any remaining runs fire at the end of the move.
 */
const MAX_CLOCK_STOPS = 250;
const NOTHING: Awaited<ReturnType<TestSchedules['fireDue']>> = { fired: false };

/** The part of a `TestingModule` or an `INestApplication` that {@link RatchetTester.of} uses. */
export interface AppUnderTest {
  get<T>(token: abstract new (...parameters: never[]) => T, options: { strict: false }): T;
}

/** The options of {@link RatchetTester.fire}. They set the values that the handler sees in its context. */
export interface FireOptions {
  /** The value of `ctx.scheduledFor`. @defaultValue the tester's current time */
  readonly at?: Date;
  /** The value of `ctx.previous`. @defaultValue the time of the last occurrence that became a job */
  readonly previous?: Date;
  /** The value of `ctx.lastSucceeded`. @defaultValue the value of `ctx.previous`, if you pass any other option */
  readonly lastSucceeded?: Date;
  /** The value of `ctx.missed`. @defaultValue `0` */
  readonly missed?: number;
}

/** The options of {@link RatchetTester.clear}. */
export interface ClearOptions {
  /** Deletes every job in the schema, including the jobs of tests that run in parallel. @defaultValue `false` */
  readonly all?: boolean;
}

/** The options of {@link RatchetTester.drain}. */
export interface DrainJobsOptions {
  /**
   * The maximum number of executions. If a job is still due after that many, `drain` assumes an endless loop and throws
   * `TESTING_ENDLESS_DRAIN`.
   *
   * @defaultValue `1000`
   */
  readonly limit?: number;
  /**
   * How far `drain` moves the clock, even if no job is left. The clock stops at each due time on the way, so retries,
   * sleeps, delayed jobs and jobs that wait for a rate limit or a hold also run.
   *
   * @defaultValue `0`, so the clock is not moved
   */
  readonly within?: Duration;
}

/**
 * Runs the jobs of an application under test, one at a time and only when you call it. It works with both
 * `RatchetTestingModule` (jobs in memory, no database) and `manualRatchet` (the app's real database).
 *
 * Handlers, payloads and retries go through the same code as in production. Timeouts and delays expire when
 * {@link RatchetTester.advance} moves the clock. Lanes do not run in parallel: the default lane goes first, and then
 * the other lanes. Within a lane, jobs run in the same order as in production.
 *
 * These details differ from production:
 *
 * - Every retry of a step ends the execution, so the functions of `ctx.defer` run before each retry.
 * - A replay must reach each recorded step within 1 second of real time, instead of 5 seconds.
 * - The `timeout` of `result()` follows the tester's clock for a job, but real time for a batch.
 * - A schedule's job with limits is `pending`, not `waiting`, until the tester first tries to run it.
 *
 * @example
 * ```ts
 * const tester = RatchetTester.of(app);
 * await app.get(SignUp).register('ana@example.com');
 * await tester.advance('1d');
 * expect(await tester.runNext(SendReminder)).toMatchObject({ outcome: 'succeeded' });
 * ```
 *
 * @hideconstructor
 */
export class RatchetTester {
  readonly #parts: RatchetTesterParts;
  readonly #executions: TestExecutions;
  readonly #schedules: TestSchedules;
  readonly #unsubscribes: readonly (() => void)[];
  /** The last operation that was queued by `#runExclusive`. The next operation waits for it. */
  #tail: Promise<unknown> = Promise.resolve();
  #closing: Promise<void> | undefined;

  constructor(parts: RatchetTesterParts & { readonly fires: ScheduleFilter }) {
    this.#parts = parts;
    this.#executions = new TestExecutions(parts, (work) => this.#runExclusive(work));
    this.#schedules = new TestSchedules(parts);
    parts.handlers.watch({
      added: () => this.#declareHandlers(),
      removed: async ({ definition }) => {
        await Promise.all([this.#executions.withdraw(definition.name), this.#declareHandlers()]);
      },
    });
    this.#unsubscribes = [
      parts.messages.onSignal((signal) => {
        if (signal.kind === 'cancel') this.#executions.cancel(signal.jobId, signal.claimSeq);
      }),
      // `RecurringScheduler` emits this event. A database error can be ignored here, because the test's next call to
      // the tester reports it.
      parts.events.on(
        'schedule_used',
        () => void this.#runExclusive(() => parts.source.holdSchedules()).catch(() => {}),
      ),
    ];
  }

  /**
   * Returns the tester of an application.
   *
   * @param app - The result of `Test.createTestingModule(…).compile()` or of `createNestApplication()`.
   * @param instance - The name of the instance. Each instance has its own tester, with its own clock.
   * @throws `TESTING_NO_TESTER` if the application uses neither `RatchetTestingModule` nor `manualRatchet`.
   * @throws An error with the code `UNKNOWN_INSTANCE` if the application has no such instance.
   */
  static of(app: AppUnderTest, instance?: string): RatchetTester {
    const token = getRatchetToken(RatchetRuntime, instance) as typeof RatchetRuntime;
    try {
      // Only a `ManualRuntime` has a `tester` property.
      const runtime = app.get(token, { strict: false });
      if ('tester' in runtime && runtime.tester instanceof RatchetTester) return runtime.tester;
    } catch {
      // `app.get` throws if the app has no Ratchet module. That case also ends in `TESTING_NO_TESTER`.
    }
    // If the name is wrong, `get` throws an error that lists the app's instances.
    instancesOf(app)?.get(instance);
    throw ratchetError('TESTING_NO_TESTER');
  }

  /** The number of executions whose handlers have not returned yet. */
  get running(): number {
    return this.#executions.running;
  }

  /**
   * Returns the jobs that are waiting to run, due or not, in the order in which this application enqueued them.
   *
   * A due job with limits has the status `waiting`, and its `waitingFor` shows whether a limit is blocking it. A job
   * that is suspended in a call such as `ctx.sleep` also has the status `waiting`.
   *
   * @param definition - Returns only the jobs of this definition. Leave it out to get all jobs.
   */
  async enqueued<In = unknown, Out = unknown, Result = unknown>(
    definition?: JobDefinition<In, Out, Result>,
  ): Promise<EnqueuedJob<In>[]> {
    this.#requireOwn(definition);
    await this.#parts.steps.whenIdle();
    const jobs = await this.#parts.source.jobs();
    return jobs
      .filter((job) => isWaitingToRun(job) && (!definition || job.name === definition.name))
      .map((job) => jobInfo(job) as EnqueuedJob<In>);
  }

  /**
   * Runs the next job that is due and allowed by its limits, and waits until the execution ends. If the handler throws,
   * this method does not reject. The result has the `outcome` and the `error` instead.
   *
   * If the job's handler has the option `chunk`, the due jobs that fit into the same chunk run in the same call, without
   * waiting for more. The result is that of the first job.
   *
   * @param definition - Runs the next job of this definition. Leave it out to run the next job of any definition.
   * @throws `TESTING_NOTHING_DUE` if no job can run now. The message lists the waiting jobs and what they are waiting
   * for.
   */
  async runNext<In = unknown, Out = unknown, Result = unknown>(
    definition?: JobDefinition<In, Out, Result>,
  ): Promise<RanJob<In, Result>> {
    this.#requireOwn(definition);
    const ran = await this.#executions.withChunks(
      async (chunks) => (await this.#start(chunks, 'at once', definition?.name)).ran,
    );
    if (ran) return ran[0] as RanJob<In, Result>;
    const { source } = this.#parts;
    const jobs = await source.jobs();
    throw nothingDue(jobs, await this.#facts(), definition?.name, await source.shared?.others(jobs));
  }

  /**
   * Runs jobs one after another until no job is due. This includes jobs that the handlers enqueue.
   *
   * A chunk that is not full runs when no other job is due. If `within` allows it, the chunk first waits for its `wait`.
   *
   * The clock does not advance while a handler runs, until a handler or step has exceeded its `timeout` in real time, and has
   * run for at least a second. To let a long timeout expire at once, use `runNext` and `advance`.
   *
   * @returns The executions in the order in which they ran. The array is empty if no job was due.
   * @throws `TESTING_ENDLESS_DRAIN` if a job is still due after `limit` executions.
   *
   * @example
   * // Runs all retries, until the job succeeds or is moved to the dead letter.
   * await tester.drain({ within: '1d' });
   */
  async drain({ limit = 1_000, within = 0 }: DrainJobsOptions = {}): Promise<RanJob[]> {
    const withinMs = travelMs('drain.within', within);
    return await this.#executions.withChunks((chunks) => this.#drain(chunks, limit, withinMs));
  }

  async #drain(chunks: TestChunks, limit: number, withinMs: number): Promise<RanJob[]> {
    const ran: RanJob[] = [];
    let leftMs = withinMs;
    const finish = async (running: Promise<RanJob[]>): Promise<void> => {
      for (let ms; (ms = await this.#executions.timeoutExceededBy(running)) !== undefined;) {
        leftMs = Math.max(0, leftMs - ms);
        await this.#advance(ms);
      }
      ran.push(...(await running));
    };
    for (;;) {
      if (ran.length >= limit && (await this.#isAnyDue())) throw this.#endless(limit, ran);
      const started = await this.#start(chunks, 'when full');
      if (started.ran) {
        await finish(started.ran);
        continue;
      }
      const { fired, nextInMs = Infinity } = leftMs > 0 ? await this.#fireDueSchedules() : NOTHING;
      if (fired) continue;
      await this.#runExclusive(() => chunks.checkLimits());
      const waitMs = Math.ceil(Math.min(started.nextDueInMs ?? Infinity, nextInMs, chunks.dueInMs));
      const chunk = waitMs > leftMs || chunks.dueInMs === 0 ? chunks.takeNext() : undefined;
      if (chunk) {
        await finish(this.#executions.startChunk(chunk));
        continue;
      }
      if (waitMs > leftMs && leftMs === 0) return ran;
      const moveMs = Math.min(waitMs, leftMs);
      leftMs -= moveMs;
      await this.#advance(moveMs);
    }
  }

  /**
   * Enqueues a job for a recurring schedule now, even if the schedule is not due or still has a live job. Run the job
   * with `runNext` or `drain`.
   *
   * If you pass an option, the job is not recorded as an occurrence, so
   * `RecurringScheduler.occurrences` does not list it.
   *
   * @param scheduleId - The id of a schedule from `@Recurring` or `RecurringScheduler.create`. Its scope may be `node`.
   * @throws `RECURRING_SCHEDULE_NOT_FOUND` if no schedule has this id.
   *
   * @example
   * await tester.fire('daily-digest', { at: new Date('2027-03-28T06:00:00Z'), missed: 3 });
   * expect(await tester.runNext()).toMatchObject({ outcome: 'succeeded' });
   */
  async fire(
    scheduleId: string,
    { at, previous, lastSucceeded, missed }: FireOptions = {},
  ): Promise<EnqueuedJob> {
    const id = await this.#runExclusiveWithSchedules(() =>
      this.#schedules.fire(
        scheduleId,
        defined({ scheduledFor: at ?? undefined, previous: previous ?? undefined, lastSucceeded, missed }),
      ),
    );
    const job = (await this.#parts.source.jobs()).find((one) => one.id === id);
    if (!job)
      throw new TypeError(`Schedule "${scheduleId}" was fired, but its job was not found in the store.`);
    return jobInfo(job);
  }

  /**
   * Moves the clock forward. During the move, running handlers time out and report progress, and recurring schedules
   * fire each occurrence at its time. Jobs that become due do not run until you call `runNext` or `drain`.
   *
   * The first job of a schedule therefore stays `pending`, and a schedule with `overlap: 'skip'` skips all later
   * occurrences. To run each occurrence, use `drain` with `within`.
   *
   * @throws `TESTING_INVALID_TRAVEL` if `duration` is negative or is not a duration.
   *
   * @example
   * // A handler that hangs reaches its timeout.
   * const run = tester.runNext(SlowReport);
   * await tester.advance('2m');
   * expect((await run).outcome).toBe('retried');
   */
  async advance(duration: Duration): Promise<void> {
    await this.#advance(travelMs('advance', duration));
  }

  /**
   * Moves the clock forward to a date, with the same effects as {@link RatchetTester.advance}.
   *
   * @throws `TESTING_INVALID_TRAVEL` if `date` is not a Date, or has already passed.
   */
  async travelTo(date: Date): Promise<void> {
    if (!isDate(date)) throw ratchetError('TESTING_INVALID_TRAVEL', 'travelTo', date, 'a Date');
    const ms = await this.#parts.source.until(date);
    if (!(ms >= 0)) {
      const now = await this.now();
      throw ratchetError(
        'TESTING_INVALID_TRAVEL',
        'travelTo',
        date,
        `a Date no earlier than the current time (${now.toISOString()}). The clock can only move forward.`,
      );
    }
    await this.#advance(ms);
  }

  /**
   * Returns the time that decides which jobs are due. {@link RatchetTester.advance} moves this time forward. With
   * `manualRatchet`, real time also passes.
   */
  async now(): Promise<Date> {
    return this.#parts.source.store.jobs.now();
  }

  /**
   * Deletes this application's live and ended jobs with their children and steps, and the signals and batches that it
   * created. This frees the jobs' keys, and resets the rate limits and holds that the application used. Running
   * handlers are aborted.
   *
   * Schedules, the clock, and limits that you paused or changed are not reset.
   *
   * @example
   * afterEach(() => tester.clear());
   */
  async clear({ all = false }: ClearOptions = {}): Promise<void> {
    // Wait for any claim in progress to start its handler, so that the release below includes that job.
    await this.#runExclusive(() => Promise.resolve());
    await this.#executions.release();
    await this.#runExclusive(() => this.#parts.source.clear(all));
  }

  /** Writes the application's limits and `@Recurring` schedules to the store. `app.init()` calls this for you. */
  async register(): Promise<void> {
    await this.#runExclusive(() => this.#parts.source.register());
  }

  /**
   * Releases the running jobs and aborts their handlers. With `manualRatchet`, it also removes the `@Recurring` schedules
   * that only tests have declared, and resets the other schedules that it used. `app.close()` calls this for you.
   *
   * A schedule stays if another running app declares it. A schedule that is reset returns to the real time, and loses the
   * test's jobs that have not run. A paused schedule stays paused.
   */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  #requireOwn(definition: JobDefinition | undefined): void {
    const fix = 'Use the tester of the right instance, which RatchetTester.of(app, name) returns.';
    if (definition) this.#parts.route.requireOwnJob(definition, fix);
  }

  async #declareHandlers(): Promise<void> {
    const { source } = this.#parts;
    if (!source.noteHandlerChange() || this.#closing) return;
    // After an error, the next claim declares the handlers again, and reports the error if it remains.
    await this.#runExclusive(() => source.declareHandlers()).catch(() => undefined);
  }

  async #close(): Promise<void> {
    for (const off of this.#unsubscribes) off();
    await this.#executions.release();
    await this.#runExclusive(() => this.#parts.source.close());
  }

  /**
   * Claims a job and starts its handler without releasing the mutex in between. If the test moves the clock right after
   * `runNext`, the handler is therefore already running.
   */
  #start(
    chunks: TestChunks,
    startsChunk: 'at once' | 'when full',
    name?: string,
  ): Promise<{ ran?: Promise<RanJob[]>; nextDueInMs: number | undefined }> {
    return this.#runExclusive(async () => {
      await this.#schedules.promote();
      for (let isSwept = false; ;) {
        const complete = chunks.takeComplete();
        if (complete) return { ran: this.#executions.startChunk(complete), nextDueInMs: undefined };
        const { job, nextDueInMs } = await this.#parts.source.claim(name);
        if (!job && !isSwept && (await this.#parts.steps.sweep())) {
          isSwept = true;
          continue;
        }
        if (!job) return { nextDueInMs };
        const verdict = await this.#executions.passGate(job);
        if (verdict === 'waits') continue;
        if (verdict !== 'run') return { ran: Promise.resolve([verdict]), nextDueInMs };
        await this.#executions.requireRunnable(job);
        const chunk = await chunks.gather(job);
        if (!this.#parts.handlers.find(job.name)) {
          // The handler was unregistered during the claim.
          chunks.takeJobs(({ id }) => id === job.id);
          await this.#parts.source.settle({ id: job.id, claimSeq: job.claimSeq, outcome: 'released' });
          continue;
        }
        if (!chunk) return { ran: this.#executions.start(job).then((ran) => [ran]), nextDueInMs };
        if (startsChunk === 'when full') continue;
        await this.#executions.fill(chunks, chunk);
        if (chunks.take(chunk)) return { ran: this.#executions.startChunk(chunk), nextDueInMs };
      }
    });
  }

  #endless(limit: number, ran: readonly RanJob[]): RatchetErrorOf<'TESTING_ENDLESS_DRAIN'> {
    const [job] = byFrequency(ran.map(({ name }) => name));
    const [schedule] = byFrequency(ran.flatMap(({ id }) => this.#schedules.scheduleOf(id) ?? []));
    return ratchetError(
      'TESTING_ENDLESS_DRAIN',
      limit,
      job ? `${job.name} (${job.count})` : 'no job',
      schedule,
    );
  }

  async #isAnyDue(): Promise<boolean> {
    const facts = await this.#facts();
    return (await this.#parts.source.jobs()).some((job) => obstacleOf(job, facts) === undefined);
  }

  async #facts(): Promise<RunnerFacts> {
    return { now: await this.now(), lanes: this.#parts.source.lanes, handlers: this.#parts.handlers };
  }

  /** Moves the clock in steps, and stops at each occurrence of a recurring schedule to fire it. */
  async #advance(ms: number): Promise<void> {
    let leftMs = ms;
    for (let steps = 0; steps < MAX_CLOCK_STOPS; steps += 1) {
      const { nextInMs = Infinity } = await this.#fireDueSchedules();
      if (nextInMs > leftMs) return await this.#move(leftMs);
      const stepMs = Math.max(1, nextInMs);
      await this.#move(stepMs);
      leftMs -= stepMs;
    }
    await this.#move(Math.max(0, leftMs));
    await this.#fireDueSchedules();
  }

  async #move(ms: number): Promise<void> {
    await waitForTicks();
    await this.#runExclusive(async () => {
      await this.#parts.source.shared?.travel(ms);
      this.#parts.clock.advance(ms);
    });
    await waitForTicks();
  }

  #fireDueSchedules(): ReturnType<TestSchedules['fireDue']> {
    return this.#runExclusiveWithSchedules(() => this.#schedules.fireDue());
  }

  #runExclusiveWithSchedules<T>(work: () => Promise<T>): Promise<T> {
    return this.#runExclusive(async () => {
      await this.#parts.source.register();
      await this.#parts.source.holdSchedules();
      return work();
    });
  }

  #runExclusive<T>(work: () => Promise<T>): Promise<T> {
    // Update the callers that watch a job before and after each operation, so that they see every change, however fast
    // the test is.
    const { results, steps } = this.#parts;
    const watched = async (): Promise<T> => {
      await steps.whenIdle();
      await results.catchUp();
      return work().finally(() => results.catchUp());
    };
    const queued = this.#tail.then(watched, watched);
    this.#tail = queued;
    return queued;
  }
}

function instancesOf(app: AppUnderTest): RatchetInstances | undefined {
  try {
    return app.get(RatchetInstances, { strict: false });
  } catch {
    return undefined;
  }
}

function travelMs(call: string, duration: Duration): number {
  const refusal: InputRefusal = (_, value, allowed) =>
    ratchetError('TESTING_INVALID_TRAVEL', call, value, allowed);
  return readInput(duration, call, refusal, accept.duration);
}
