import { defined } from '../support/collections/defined.js';
import { accept, type InputRefusal, readInput } from '../support/input/reader.js';
import type { Duration } from '../support/input/values.js';
import type { JobDefinition } from '../jobs/job-definition.js';
import { jobInfo } from '../client/job-info.js';
import { RatchetRuntime } from '../worker/runtime.js';
import { isToRun, nothingDue, obstacleOf, type RunnerFacts } from './nothing-due.js';
import {
  type EnqueuedJob,
  eventLoopTurns,
  type RanJob,
  type RatchetTesterParts,
  TestExecutions,
} from './test-executions.js';
import { TestSchedules } from './test-schedules.js';
import { EndlessDrainError, InvalidTravelError, NoTesterError } from './testing-errors.js';

/** Occurrences that one move of the clock stops at; those beyond them fire at its end. */
const MOST_STEPS = 250;
const NOTHING: Awaited<ReturnType<TestSchedules['look']>> = { fired: false };

/** What a `TestingModule` or an `INestApplication` has. */
export interface AppUnderTest {
  get<T>(token: abstract new (...parameters: never[]) => T, options: { strict: false }): T;
}

/** What the context of an occurrence says. */
export interface FireOptions {
  /** `ctx.scheduledFor`. @defaultValue now */
  readonly at?: Date;
  /** `ctx.previous`. @defaultValue the last occurrence that became a job */
  readonly previous?: Date;
  /** `ctx.missed`. @defaultValue `0` */
  readonly missed?: number;
}

export interface ClearOptions {
  /** Every job in the schema, also those of tests that run beside this one. @defaultValue `false` */
  readonly all?: boolean;
}

export interface DrainJobsOptions {
  /** More executions than this are taken for an endless loop. @defaultValue `1000` */
  readonly limit?: number;
  /** Moves the clock from due time to due time for so long: retries, sleeps, delayed jobs and those behind a rate or a hold run too. @defaultValue none: the clock stands */
  readonly within?: Duration;
}

/**
 * Runs the jobs of an application under test: one at a time, and only when it is told to. The same for
 * `RatchetTestingModule` (jobs in memory, no database) and `manualRatchet` (the app's real database).
 *
 * The executor, the payload codec and the retry policy are the engine's own. Timeouts and delays pass when
 * {@link RatchetTester.advance} moves the clock. Lanes do not run side by side: the default lane goes first, then the
 * others; within a lane the order is the engine's.
 *
 * @example
 * ```ts
 * const tester = RatchetTester.of(app);
 * await app.get(SignUp).register('ana@example.com');
 * await tester.advance('1d');
 * expect(await tester.runNext(SendReminder)).toMatchObject({ outcome: 'succeeded' });
 * ```
 */
export class RatchetTester {
  readonly #parts: RatchetTesterParts;
  readonly #executions: TestExecutions;
  readonly #schedules: TestSchedules;
  readonly #unsubscribes: readonly (() => void)[];
  /** The last thing asked of the source: one at a time. */
  #tail: Promise<unknown> = Promise.resolve();
  #closing: Promise<void> | undefined;

  constructor(parts: RatchetTesterParts) {
    this.#parts = parts;
    this.#executions = new TestExecutions(parts, (work) => this.#turn(work));
    this.#schedules = new TestSchedules(parts);
    this.#unsubscribes = [
      parts.messages.onSignal((signal) => {
        if (signal.kind === 'cancel') this.#executions.cancel(signal.jobId, signal.claimSeq);
      }),
      // By `RecurringScheduler`. Where the database fails, the test hears it from its next call.
      parts.events.on(
        'schedule_used',
        () => void this.#turn(() => parts.source.holdSchedules()).catch(() => {}),
      ),
    ];
  }

  /**
   * The tester of an application.
   *
   * @param app - what `Test.createTestingModule(…).compile()` or `createNestApplication()` returned.
   * @throws NoTesterError when its engine runs by itself.
   */
  static of(app: AppUnderTest): RatchetTester {
    try {
      // A ManualRuntime has one.
      const runtime = app.get(RatchetRuntime, { strict: false });
      if ('tester' in runtime && runtime.tester instanceof RatchetTester) return runtime.tester;
    } catch {
      // Nest knows no such provider.
    }
    throw new NoTesterError();
  }

  /** Executions whose handlers have not returned. */
  get running(): number {
    return this.#executions.running;
  }

  /**
   * The jobs of a definition that wait to be run, due or not, in the order in which this application enqueued them. One with limits that
   * is due is `waiting`, and its `waitingFor` says whether they hold it back; so is one that has left at a wait.
   *
   * @param definition - all jobs when left out.
   */
  async enqueued<In = unknown, Out = unknown, Result = unknown>(
    definition?: JobDefinition<In, Out, Result>,
  ): Promise<EnqueuedJob<In>[]> {
    await this.#parts.steps?.whenIdle();
    const jobs = await this.#parts.source.jobs();
    return jobs
      .filter((job) => isToRun(job) && (!definition || job.name === definition.name))
      .map((job) => jobInfo(job) as EnqueuedJob<In>);
  }

  /**
   * Runs the job that is due, allowed by its limits and first in order, and waits for its end. A handler that throws does not make it reject:
   * that is an outcome.
   *
   * @param definition - the next one of this definition.
   * @throws NothingDueError when there is none: its message says which jobs wait, and for what.
   */
  async runNext<In = unknown, Out = unknown, Result = unknown>(
    definition?: JobDefinition<In, Out, Result>,
  ): Promise<RanJob<In, Result>> {
    const started = await this.#start(definition?.name);
    if (started.ran) return (await started.ran) as RanJob<In, Result>;
    const { source } = this.#parts;
    const jobs = await source.jobs();
    throw nothingDue(jobs, await this.#facts(), definition?.name, await source.shared?.others(jobs));
  }

  /**
   * Runs jobs, one after another, until none is due; what they enqueue runs too.
   *
   * @returns what ran, in order; none is fine.
   * @throws EndlessDrainError after `limit` executions.
   *
   * @example
   * // All retries, down to the dead letter.
   * await tester.drain({ within: '1d' });
   */
  async drain({ limit = 1_000, within = 0 }: DrainJobsOptions = {}): Promise<RanJob[]> {
    const ran: RanJob[] = [];
    let leftMs = travelMs('drain.within', within);
    for (;;) {
      if (ran.length >= limit && (await this.#isAnyDue())) throw new EndlessDrainError(limit, busiest(ran));
      const started = await this.#start();
      if (started.ran) {
        ran.push(await started.ran);
        continue;
      }
      const { fired, nextInMs = Infinity } = leftMs > 0 ? await this.#look() : NOTHING;
      if (fired) continue;
      const waitMs = Math.ceil(Math.min(started.nextDueInMs ?? Infinity, nextInMs));
      if (waitMs > leftMs) return ran;
      leftMs -= waitMs;
      await this.#advance(waitMs);
    }
  }

  /**
   * An occurrence of a recurring schedule now, whatever its plan says, and also while a job of it is live: a job that `runNext` or
   * `drain` runs. With what the context shall say it is one beside the plan, which `RecurringScheduler.occurrences` does not know.
   *
   * @param scheduleId - of a `@Recurring` or of `RecurringScheduler.create`, of scope `node` too.
   * @throws RecurringScheduleNotFoundError
   *
   * @example
   * await tester.fire('daily-digest', { at: new Date('2027-03-28T06:00:00Z'), missed: 3 });
   * expect(await tester.runNext()).toMatchObject({ outcome: 'succeeded' });
   */
  async fire(scheduleId: string, { at, previous, missed }: FireOptions = {}): Promise<EnqueuedJob> {
    const id = await this.#scheduleTurn(() =>
      this.#schedules.fire(
        scheduleId,
        defined({ scheduledFor: at ?? undefined, previous: previous ?? undefined, missed }),
      ),
    );
    const job = (await this.#parts.source.jobs()).find((one) => one.id === id);
    if (!job) throw new TypeError(`the job of schedule ${scheduleId} is not there`);
    return jobInfo(job);
  }

  /**
   * Moves the clock on. Timeouts and progress reports of running handlers happen on the way; jobs that become due wait for
   * `runNext` or `drain`. Recurring schedules fire on the way, each occurrence at its time.
   *
   * @throws InvalidTravelError
   *
   * @example
   * // A handler that hangs meets its timeout.
   * const run = tester.runNext(SlowReport);
   * await tester.advance('2m');
   * expect((await run).outcome).toBe('retried');
   */
  async advance(duration: Duration): Promise<void> {
    await this.#advance(travelMs('advance', duration));
  }

  /**
   * Moves the clock on to a date.
   *
   * @throws InvalidTravelError when that date has passed.
   */
  async travelTo(date: Date): Promise<void> {
    const ms = await this.#parts.source.until(date);
    if (!(ms >= 0)) {
      const now = await this.now();
      throw new InvalidTravelError(
        'travelTo',
        date,
        `a Date from now (${now.toISOString()}) on: time only moves on`,
      );
    }
    await this.#advance(ms);
  }

  /** The time by which jobs are due: it moves with {@link RatchetTester.advance}; on a database it also passes. */
  async now(): Promise<Date> {
    return this.#parts.source.store.jobs.now();
  }

  /**
   * Deletes the jobs of this application, live or ended, with their children and steps, and the signals and batches that it has sent, and frees their keys and the rates and holds that
   * it has used. Handlers that run are aborted. Schedules, the clock, and limits that were paused or set stay as they are.
   * With a `JobStore` of your own, the application's live jobs are canceled instead.
   *
   * @example
   * afterEach(() => tester.clear());
   */
  async clear({ all = false }: ClearOptions = {}): Promise<void> {
    // A claim that is under way has started its handler after this.
    await this.#turn(() => Promise.resolve());
    await this.#executions.release();
    await this.#turn(() => this.#parts.source.clear(all));
  }

  /** Brings the annotated schedules of the application to where its schedules are. `app.init()` calls it. */
  async register(): Promise<void> {
    await this.#turn(() => this.#parts.source.register());
  }

  /** Gives back what still runs and aborts it. `app.close()` calls it. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    for (const off of this.#unsubscribes) off();
    await this.#executions.release();
    await this.#turn(() => this.#parts.source.close());
  }

  /** Claims in one turn with the start: who moves the clock behind it meets a running handler. */
  #start(name?: string): Promise<{ ran?: Promise<RanJob>; nextDueInMs: number | undefined }> {
    return this.#turn(async () => {
      await this.#schedules.promote();
      for (let isSwept = false; ;) {
        const { job, nextDueInMs } = await this.#parts.source.claim(name);
        if (!job && !isSwept && (await this.#parts.steps?.sweep())) {
          isSwept = true;
          continue;
        }
        if (!job) return { nextDueInMs };
        const verdict = await this.#executions.sendToWait(job);
        if (verdict === 'waits') continue;
        if (verdict !== 'run') return { ran: Promise.resolve(verdict), nextDueInMs };
        await this.#executions.requireRunnable(job);
        return { ran: this.#executions.start(job), nextDueInMs };
      }
    });
  }

  async #isAnyDue(): Promise<boolean> {
    const facts = await this.#facts();
    return (await this.#parts.source.jobs()).some((job) => obstacleOf(job, facts) === undefined);
  }

  async #facts(): Promise<RunnerFacts> {
    return { now: await this.now(), lanes: this.#parts.source.lanes, handlers: this.#parts.handlers };
  }

  /** From occurrence to occurrence of recurring schedules. */
  async #advance(ms: number): Promise<void> {
    let leftMs = ms;
    for (let steps = 0; steps < MOST_STEPS; steps += 1) {
      const { nextInMs = Infinity } = await this.#look();
      if (nextInMs > leftMs) return await this.#move(leftMs);
      const stepMs = Math.max(1, nextInMs);
      await this.#move(stepMs);
      leftMs -= stepMs;
    }
    await this.#move(Math.max(0, leftMs));
    await this.#look();
  }

  async #move(ms: number): Promise<void> {
    await eventLoopTurns();
    await this.#turn(async () => {
      await this.#parts.source.shared?.travel(ms);
      this.#parts.clock.advance(ms);
    });
    await eventLoopTurns();
  }

  #look(): ReturnType<TestSchedules['look']> {
    return this.#scheduleTurn(() => this.#schedules.look());
  }

  #scheduleTurn<T>(work: () => Promise<T>): Promise<T> {
    return this.#turn(async () => {
      await this.#parts.source.register();
      await this.#parts.source.holdSchedules();
      return work();
    });
  }

  #turn<T>(work: () => Promise<T>): Promise<T> {
    // Watchers see each step, however quickly the test takes them.
    const { results, steps } = this.#parts;
    const watched = async (): Promise<T> => {
      await steps?.whenIdle();
      await results.catchUp();
      return work().finally(() => results.catchUp());
    };
    const turn = this.#tail.then(watched, watched);
    this.#tail = turn;
    return turn;
  }
}

function travelMs(call: string, duration: Duration): number {
  const refusal: InputRefusal = (_, value, allowed) => new InvalidTravelError(call, value, allowed);
  return readInput(duration, call, refusal, accept.duration);
}

function busiest(ran: readonly RanJob[]): string {
  const counts = new Map<string, number>();
  for (const { name } of ran) counts.set(name, (counts.get(name) ?? 0) + 1);
  const [most] = [...counts].sort(([, one], [, other]) => other - one);
  return most ? `${most[0]} (${most[1]})` : 'no job';
}
