/**
 * `createJobContext` and `createChunk`, which users call to test a handler without a Nest module. The context checks
 * its arguments as the real context does, and records the handler's calls instead of writing to a store.
 */
import { setMaxListeners } from 'node:events';
import type { LoggerService } from '@nestjs/common';
import { JobMaker, transactionOf } from '../../client/enqueue/job-maker.js';
import { ratchetError } from '../../errors/catalogue.js';
import { type AbortKind, RatchetAbort } from '../../errors/execution-errors.js';
import type { BatchResult } from '../../jobs/definition/batches.js';
import { jobStorage } from '../../jobs/current-job.js';
import { ownKeyError } from '../../client/enqueue/own-key.js';
import { bareKey } from '../../jobs/rules/job-rules.js';
import type { JobHandle } from '../../jobs/definition/enqueue-options.js';
import { CONTEXT_ATTRIBUTES } from '../../jobs/definition/job-attributes.js';
import { JobContext } from '../../jobs/definition/job-context.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { JOB_RULES } from '../../jobs/rules/job-rules.js';
import { combineTags, derivedTags } from '../../jobs/definition/job-tags.js';
import { readTenant, tenantText } from '../../jobs/rules/tenants.js';
import { runLazy } from '../../jobs/values/lazy-values.js';
import { readReportedCost, reportedLimits } from '../../jobs/rules/costs.js';
import type { JobLimit, LimitDefinition } from '../../jobs/definition/limits.js';
import { encodeProgress } from '../../jobs/values/result-codec.js';
import type { JobPriority } from '../../jobs/definition/priority.js';
import type { Recurrence } from '../../jobs/definition/recurrence.js';
import type { TimerWait } from '../../jobs/definition/steps.js';
import { DEFAULTS } from '../../settings/defaults.js';
import type { JobLogLevel } from '../../store/jobs/job-logs.js';
import {
  accept,
  type InputRule,
  isPlainObject,
  readInput,
  type RulesFor,
} from '../../support/input/reader.js';
import { EngineLogger } from '../../support/logging/engine-logger.js';
import { warningsOf } from '../../jobs/current-job.js';
import { hasMethods } from '../../support/input/shapes.js';
import type { Duration } from '../../support/input/values.js';
import { newId } from '../../support/randomness.js';
import { realTime, wallClockMs } from '../../support/timing/clock.js';
import { readCancelReason, readCleanup, readSnoozeMs, timerWait } from '../../worker/steps/step-arguments.js';
import type {
  DefinitionOf,
  RecordedCalls,
  TestChunk,
  TestChunkItem,
  TestContextOptions,
  TestJobContext,
  TestSignal,
} from './context-types.js';
import { type CallLists, DirectSteps } from './direct-steps.js';
import { pick } from '../../support/collections/pick.js';
import { argumentRefusal } from '../../support/input/option-section.js';

/**
 * Creates a context for calling a handler directly in a unit test. Steps run once, sleeps return immediately, and
 * `recorded` shows what the handler has done.
 *
 * - A step's result goes through JSON. If the step throws or exceeds its `timeout` in real time, `ctx.step` rejects with
 *   `StepFailedError`.
 * - `ctx.cancel` throws, as in production, so expect the handler to reject. `ctx.continue` resolves, unlike in production.
 * - Child jobs are validated, but do not run. Only `RatchetTestingModule` fully checks their instance or group.
 *
 * @param definition - Supplies the type of the payload, and the defaults for the name, lane, priority, retries and deadline.
 * @throws `INVALID_OPTION` if an option is unknown or invalid.
 *
 * @example
 * ```ts
 * const ctx = createJobContext(SendInvoice, { payload: { orderId: '7' }, failures: 1 });
 * await new InvoiceJobs(mailer).send(ctx.payload, ctx);
 * expect(ctx.recorded.progress).toEqual([100]);
 * ```
 */
export function createJobContext<Payload>(
  definition: DefinitionOf<Payload>,
  options?: TestContextOptions<NoInfer<Payload>>,
): TestJobContext<Payload>;
/** Creates a context without a definition. If there is no `payload`, the context fits a handler of any payload. */
export function createJobContext<Payload = never>(
  options?: TestContextOptions<Payload>,
): TestJobContext<Payload>;
export function createJobContext(first?: object, second?: object): TestJobContext {
  const [definition, options] = isDefinition(first) ? [first, second] : [undefined, first];
  return new DirectContext(definition, readOptions('createJobContext', options));
}

/**
 * Creates the two arguments for calling a handler with the option `chunk` directly in a unit test.
 *
 * An item's `error` is only set by `fail`. If the handler returns promises or rejects, check those yourself.
 *
 * @param options - The fields that the contexts of all items share.
 * @throws `INVALID_OPTION` if an argument is invalid.
 *
 * @example
 * ```ts
 * const { items, chunk } = createChunk(IndexProduct, [{ id: 1 }, { id: 2 }]);
 * await new SearchJobs(index).index(items, chunk);
 * expect(items.map((item) => item.error)).toEqual([undefined, undefined]);
 * ```
 */
export function createChunk<Payload>(
  definition: DefinitionOf<Payload>,
  payloads: readonly NoInfer<Payload>[],
  options?: Omit<
    TestContextOptions,
    'jobId' | 'payload' | 'transaction' | 'steps' | 'signals' | 'batches'
  > & {
    /** The saved `context` of each item. */
    readonly context?: unknown;
  },
): TestChunk<Payload> {
  readArgument('createChunk', 'definition', definition, accept.when(isDefinition, 'a job definition'));
  readArgument('createChunk', 'payloads', payloads, accept.when(Array.isArray, 'an array'));
  const shared = readOptions('createChunk', options);
  const chunk = new DirectContext(definition, shared);
  const items = payloads.map((payload) => {
    const errors: unknown[] = [];
    return {
      payload,
      context: shared.context,
      ctx: new DirectContext(definition, { ...shared, payload, signal: chunk.signal }, true),
      fail: (error: unknown) => void errors.push(error),
      get error() {
        return errors[0];
      },
    };
  });
  return { items: items as TestChunkItem<Payload>[], chunk };
}

/** `name` and `lane` are also options, but only a definition has a `version`. */
const isDefinition = (value: unknown): value is JobDefinition => isPlainObject(value) && 'version' in value;

const readString = accept.when((value): value is string => typeof value === 'string', 'a string');
const isSignal = (value: unknown): value is TestSignal =>
  isPlainObject(value) && hasMethods(value['signal'], 'for');

const OPTION_RULES = {
  tenant: readTenant,
  context: accept.anything,
  jobId: readString,
  name: readString,
  payload: accept.anything,
  execution: accept.integer(1, Number.MAX_SAFE_INTEGER),
  failures: accept.integer(0, Number.MAX_SAFE_INTEGER),
  createdAt: accept.date,
  maxRetries: JOB_RULES.maxRetries,
  isLastAttempt: accept.flag,
  claimSeq: readString,
  lane: JOB_RULES.lane,
  priority: JOB_RULES.priority,
  tags: JOB_RULES.tags,
  metadata: accept.anything,
  businessKey: readString,
  idempotencyKey: readString,
  ...pick(JOB_RULES, CONTEXT_ATTRIBUTES),
  traceId: readString,
  scheduledFor: accept.date,
  deadline: accept.date,
  signal: accept.when(
    (value): value is AbortSignal => hasMethods(value, 'throwIfAborted'),
    'an AbortSignal. For the signals of ctx.waitForSignal, use the option signals.',
  ),
  scheduleId: readString,
  previous: accept.date,
  lastSucceeded: accept.date,
  missed: accept.integer(0, Number.MAX_SAFE_INTEGER),
  transaction: accept.anything,
  steps: accept.when(isPlainObject, 'an object with a result for each step name'),
  signals: accept.when(
    (value): value is TestSignal[] => Array.isArray(value) && value.every(isSignal),
    'an array such as [{ signal: Approved, payload }]',
  ),
  batches: accept.when(
    (value): value is TestContextOptions['batches'] =>
      isPlainObject(value) && Object.values(value).every((stub) => typeof stub === 'function'),
    'an object with a function for each name of a ctx.all call',
  ),
} satisfies RulesFor<TestContextOptions>;

function readOptions(call: string, options: unknown): TestContextOptions {
  return readArgument(call, 'options', options, (input) => input.orEmpty().fields(OPTION_RULES));
}

function readArgument<T>(call: string, name: string, given: unknown, rule: InputRule<T>): T {
  return readInput(given, name, argumentRefusal(call), rule);
}

const LOG_LEVELS: readonly JobLogLevel[] = ['verbose', 'debug', 'log', 'warn', 'error', 'fatal'];

class DirectContext extends JobContext implements TestJobContext {
  override readonly jobId: string;
  override readonly name: string;
  override readonly payload: unknown;
  override readonly execution: number;
  override readonly failures: number;
  override readonly createdAt: Date;
  override readonly maxRetries: number;
  override readonly isLastAttempt: boolean;
  override readonly claimSeq: string;
  override readonly lane: string;
  override readonly instance: string;
  override readonly priority: JobPriority;
  override readonly tags: readonly string[];
  override readonly metadata: unknown;
  override readonly businessKey: string | undefined;
  override readonly idempotencyKey: string | undefined;
  override readonly traceId: string | undefined;
  override readonly scheduledFor: Date;
  override readonly recurrence: Recurrence | undefined;
  override readonly deadline: Date | undefined;
  override readonly logger: LoggerService;
  readonly #engineLogger = new EngineLogger();
  readonly scheduleId: string;
  readonly previous: Date | undefined;
  readonly lastSucceeded: Date | undefined;
  readonly missed: number;
  readonly recorded: CallLists = {
    progress: [],
    emitted: [],
    snoozeMs: undefined,
    cancelReason: undefined,
    continued: undefined,
    children: [],
    logs: [],
    steps: [],
    sleptMs: {},
    holds: [],
    costs: [],
  };
  readonly #definition: JobDefinition | undefined;
  override readonly tenant: string | undefined;
  readonly #saved: unknown;
  readonly #isChunkItem: boolean;
  readonly #steps: DirectSteps;
  readonly #controller = new AbortController();
  readonly #cleanups: (() => unknown)[] = [];
  readonly #maker = new JobMaker({ payloadBytes: DEFAULTS.limits.payloadBytes, idempotencyExpiryMs: 0 });

  constructor(definition: JobDefinition | undefined, options: TestContextOptions, isChunkItem = false) {
    super();
    const { scheduleId, previous, missed = 0, scheduledFor = realTime.now(), signal } = options;
    const timeoutMs = definition?.timeoutMs;
    this.jobId = options.jobId ?? newId();
    this.name = options.name ?? definition?.name ?? 'test';
    this.payload = options.payload;
    this.failures = options.failures ?? 0;
    this.createdAt = new Date(options.createdAt ?? scheduledFor);
    this.maxRetries = options.maxRetries ?? definition?.maxRetries ?? DEFAULTS.maxRetries;
    this.isLastAttempt = options.isLastAttempt ?? this.failures >= this.maxRetries;
    this.execution = options.execution ?? this.failures + 1;
    this.claimSeq = options.claimSeq ?? String(this.execution);
    this.instance = definition?.instance ?? 'default';
    this.lane = options.lane ?? definition?.lane ?? 'default';
    this.priority = options.priority ?? definition?.priority ?? 'normal';
    this.tenant = tenantText(options.tenant);
    const derived =
      options.payload === undefined
        ? []
        : derivedTags(this.name, definition?.tags, options.payload, { ...options, tenant: this.tenant });
    this.tags = combineTags(options.tags ?? [], derived).tags;
    this.#saved = options.context;
    this.metadata = options.metadata;
    this.businessKey = options.businessKey;
    this.idempotencyKey = options.idempotencyKey;
    Object.assign(this, pick(options, CONTEXT_ATTRIBUTES));
    this.traceId = options.traceId;
    this.scheduledFor = scheduledFor;
    this.scheduleId = scheduleId ?? '';
    this.previous = previous;
    const { lastSucceeded = previous } = options;
    this.lastSucceeded = lastSucceeded;
    this.missed = missed;
    this.recurrence =
      scheduleId === undefined
        ? undefined
        : { scheduleId, scheduledFor, previous, missed, ...(lastSucceeded && { lastSucceeded }) };
    this.deadline =
      options.deadline ?? (timeoutMs === undefined ? undefined : new Date(wallClockMs() + timeoutMs));
    setMaxListeners(Infinity, this.#controller.signal);
    const follow = (): void => this.#controller.abort(signal?.reason);
    if (signal?.aborted) follow();
    else signal?.addEventListener('abort', follow, { once: true });
    this.logger = recordingLogger(this.recorded.logs);
    this.#definition = definition;
    this.#isChunkItem = isChunkItem;
    this.#steps = new DirectSteps(this, options, this.recorded, isChunkItem, definition);
  }

  override get signal(): AbortSignal {
    return this.#steps.current()?.signal ?? this.#controller.signal;
  }

  get transaction(): never {
    return this.#steps.transactionFor('ctx.transaction') as never;
  }

  get manager(): never {
    return this.#steps.transactionFor('ctx.manager') as never;
  }

  abort(reason: AbortKind = 'canceled'): void {
    this.#controller.abort(new RatchetAbort(reason, this.name, this.jobId));
  }

  async run<Result>(handler: () => Result): Promise<Awaited<Result>> {
    return await jobStorage.run({ job: this, step: undefined }, async (): Promise<Awaited<Result>> => {
      try {
        return await handler();
      } finally {
        for (const cleanup of this.#cleanups.splice(0).reverse()) await this.#cleanUp(cleanup);
      }
    });
  }

  undo(): Promise<void> {
    return this.#steps.undo();
  }

  override progress(value: unknown): void {
    this.recorded.progress.push(JSON.parse(encodeProgress(value ?? null).text));
  }

  override readonly emit = (value: unknown): void => this.#steps.emit(value);

  override snooze(delay: Duration | Date): void {
    const ms = readSnoozeMs(this.name, delay, wallClockMs());
    const step = this.#steps.current();
    const allowed = `cannot be set inside step "${step?.name}". Call ctx.snooze outside the step.`;
    if (step) throw ratchetError('INVALID_STEP', 'ctx.snooze', 'delay', delay, allowed);
    this.recorded.snoozeMs = ms;
  }

  override continue(payload?: unknown): Promise<never> {
    this.recorded.continued ??= { payload };
    return Promise.resolve(undefined as never);
  }

  override cancel(reason: string): never {
    const text = readCancelReason(reason);
    this.recorded.cancelReason ??= text;
    this.abort();
    // The handler of a chunk continues with its other jobs, so the call does not throw there.
    if (this.#isChunkItem) return undefined as never;
    throw new RatchetAbort('canceled', this.name, this.jobId);
  }

  override limit(limit: string | LimitDefinition): JobLimit {
    const name = typeof limit === 'string' ? limit : limit.name;
    // Without a definition, the job's limits are unknown, so every name is accepted.
    const known = this.#definition && (this.#definition.limits ?? []).map((one) => one.name);
    if (known && !known.includes(name)) throw ratchetError('LIMIT_NOT_FOUND', name, known, this.name);
    return {
      hold: (duration) => Promise.resolve(void this.recorded.holds.push({ limit: name, duration })),
      reportCost: (actual) => this.#reportCost(actual, name),
    };
  }

  override reportCost(actual: unknown): Promise<void> {
    return this.#reportCost(actual, undefined);
  }

  #reportCost(actual: unknown, limit: string | undefined): Promise<void> {
    if (this.#definition) {
      const estimates = (this.#definition.limits ?? []).flatMap(({ name, rateLimit }) =>
        // The option `payload` may be left out, and the estimates are then unknown.
        rateLimit?.cost
          ? {
              limit: name,
              cost: this.payload === undefined ? 0 : Number(rateLimit.cost(this.payload, this.#saved)),
            }
          : [],
      );
      reportedLimits(this.name, estimates, limit);
    }
    const cost = readReportedCost(this.name, actual);
    if (cost !== undefined) this.recorded.costs.push({ ...(limit !== undefined && { limit }), cost });
    return Promise.resolve();
  }

  override async enqueue<Result>(
    definition: JobDefinition,
    ...[payload, options = {}]: unknown[]
  ): Promise<JobHandle<Result>> {
    // Other mismatches may be valid, because this context does not know which instances belong to which group.
    if (
      this.instance !== 'default' &&
      (definition as Partial<JobDefinition> | undefined)?.name &&
      !definition.instance
    ) {
      throw ratchetError(
        'WRONG_INSTANCE',
        `The job "${definition.name}" belongs to the default instance, but its parent "${this.name}" belongs to ` +
          `"${this.instance}". A child stays on the instance of its parent. Give both the same option instance, or ` +
          'enqueue the job with the JobScheduler of the default instance.',
      );
    }
    const step = this.#steps.current();
    const transaction = transactionOf(definition, options, () => step?.isTransactional === true);
    const {
      id,
      name,
      payload: text,
      ...job
    } = await this.#maker.make(newId(), definition, payload, options, ['transaction', 'durability'], {
      tenant: this.tenant,
      context: this.#saved,
    });
    if (name === this.name && this.businessKey !== undefined && bareKey(job.businessKey) === this.businessKey)
      throw ownKeyError({ ...job, name }, this.jobId);
    const stored: unknown = payload === undefined ? undefined : JSON.parse(text);
    this.recorded.children.push({ id, name, payload: stored, options: options as object });
    if (transaction !== false) step?.childIds.add(id);
    const fix = 'To run child jobs, use RatchetTestingModule.';
    return {
      id,
      created: true,
      name,
      saved: Promise.resolve(),
      status: 'pending',
      result: () =>
        Promise.reject(ratchetError('TESTING_NOT_SUPPLIED', `result() of "${name}"`, 'a worker', fix)),
    };
  }

  override step(name: string, run: unknown, options?: unknown): Promise<never> {
    return this.#steps.step(name, run, options) as Promise<never>;
  }

  override sleep(name: string, time: unknown, options?: unknown): Promise<void> {
    return this.#steps.sleep(name, time, options);
  }

  override waitForSignal(name: string, signal: unknown, options?: unknown): Promise<never> {
    return this.#steps.waitForSignal(name, signal, options) as Promise<never>;
  }

  override waitForAny(name: string, waits: unknown, options?: unknown): Promise<never> {
    return this.#steps.waitForAny(name, waits, options) as Promise<never>;
  }

  override timer(time: unknown): TimerWait {
    return timerWait(time);
  }

  override commit(name: string, options?: unknown): Promise<void> {
    return this.#steps.commit(name, options);
  }

  override changed(name: string, options?: unknown): Promise<boolean> {
    return this.#steps.changed(name, options);
  }

  override all<Result>(
    name: string,
    definition: JobDefinition,
    payloads: unknown,
    options?: unknown,
  ): Promise<BatchResult<Result>> {
    return this.#steps.all(name, definition, payloads, options) as Promise<BatchResult<Result>>;
  }

  override call(name: string, definition: JobDefinition, ...[payload, options]: unknown[]): Promise<never> {
    return this.#steps.call(name, definition, payload, options) as Promise<never>;
  }

  engineLogger(): EngineLogger {
    return this.#engineLogger;
  }

  override defer(cleanup: unknown): void {
    this.#cleanups.push(readCleanup(cleanup));
  }

  /** As in production, a cleanup that fails is logged, and does not change the result of the handler. */
  async #cleanUp(cleanup: () => unknown): Promise<void> {
    try {
      await runLazy(cleanup(), { subject: 'A function given to ctx.defer', log: warningsOf(this) });
    } catch (error) {
      this.logger.error('A function given to ctx.defer failed.', error);
    }
  }
}

function recordingLogger(lines: RecordedCalls['logs'][number][]): LoggerService {
  const methods = LOG_LEVELS.map((level) => [
    level,
    (message: unknown, ...parameters: unknown[]) => void lines.push({ level, message, parameters }),
  ]);
  return Object.fromEntries(methods) as LoggerService;
}
