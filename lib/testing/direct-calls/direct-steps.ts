/**
 * Implements steps, waits and batches for the context of `createJobContext`. Nothing is stored and nothing waits. A
 * handler must see the same values and errors as in production, so results go through JSON and errors are wrapped.
 */
import { types } from 'node:util';
import { isRatchetError, ratchetError } from '../../errors/catalogue.js';
import { readCallOptions } from '../../client/workflows/batch-request.js';
import { JobFailedError } from '../../errors/result-errors.js';
import { describeError, errorText } from '../../errors/describe-error.js';
import { RatchetAbort } from '../../errors/execution-errors.js';
import { BatchFailedError, StepFailedError, usedTwice } from '../../errors/step-errors.js';
import { showValue } from '../../errors/wording.js';
import {
  type BatchItem,
  type BatchOptions,
  type BatchResult,
  newBatchId,
} from '../../jobs/definition/batches.js';
import { jobStorage, warningsOf } from '../../jobs/current-job.js';
import type { JobContext } from '../../jobs/definition/job-context.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { runLazy } from '../../jobs/values/lazy-values.js';
import { encodeResult, withEncodedResult } from '../../jobs/values/result-codec.js';
import {
  readStepInput,
  readStepName,
  type RenameOptions,
  type StepContext,
} from '../../jobs/definition/steps.js';
import { encodeStreamValue } from '../../jobs/values/stream-value.js';
import { DEFAULTS } from '../../settings/defaults.js';
import { inTime, isolated, realTime, wallClockMs } from '../../support/timing/clock.js';
import { NO_STEPS_AT_MOST_ONCE } from '../../worker/execution/once-guard.js';
import { unknownOutcomeOf } from '../../worker/steps/once-mark.js';
import type { Step } from '../../worker/steps/step.js';
import {
  type Branch,
  readBranches,
  readFormerly,
  readSignalBranches,
  readStep,
  readTimer,
  requireMeantTimes,
  requireTenantFor,
} from '../../worker/steps/step-arguments.js';
import { requireUnused } from '../../worker/steps/step-names.js';
import { decodeStepValue, encodeForUndo, encodeStepValue } from '../../worker/steps/step-value.js';
import type { RecordedCalls, TestContextOptions, TestSignal } from './context-types.js';

/** `RecordedCalls`, as the context writes it. */
export type CallLists = {
  -readonly [Key in keyof RecordedCalls]: RecordedCalls[Key] extends readonly (infer Item)[]
    ? Item[]
    : RecordedCalls[Key];
};

/** A step or compensation that is running. */
interface RunningStep {
  readonly name: string;
  /** The jobs that the step has enqueued. A transactional step that fails takes them back. */
  readonly childIds: Set<string>;
  readonly isTransactional: boolean;
  readonly signal: AbortSignal;
  isOver: boolean;
  hasFailed?: true;
}

const { resultBytes } = DEFAULTS.limits;
const afterJson = (value: unknown): unknown => {
  const json = encodeResult(value, Infinity)?.text;
  return json === undefined ? undefined : JSON.parse(json);
};

export class DirectSteps {
  readonly #signals: TestSignal[];
  readonly #compensations: (() => Promise<unknown>)[] = [];
  /** The method that has used each name, such as `step`. */
  readonly #methods = new Map<string, string>();
  /** The oldest name of each renamed step, which gives the step its idempotency key. */
  readonly #keyNames = new Map<string, string>();

  constructor(
    private readonly context: JobContext,
    private readonly options: TestContextOptions,
    private readonly recorded: CallLists,
    private readonly isChunkItem: boolean,
    private readonly definition: JobDefinition | undefined,
  ) {
    this.#signals = [...(options.signals ?? [])];
  }

  /** Returns the step that the calling code runs in. */
  current(): RunningStep | undefined {
    const scope = jobStorage.getStore();
    const step = scope?.job === this.context ? (scope.step as RunningStep | undefined) : undefined;
    return step?.isOver ? undefined : step;
  }

  /** As on a node, a step that has failed keeps its values so far, and its later values are ignored. */
  emit(value: unknown, step = jobStorage.getStore()?.step as RunningStep | undefined): void {
    if (value === undefined || step?.hasFailed || step?.signal.aborted) return;
    this.recorded.emitted.push(JSON.parse(encodeStreamValue(value)));
  }

  /** @throws `TESTING_NOT_SUPPLIED` if the test has not set the option `transaction`. */
  transactionFor(call: string): unknown {
    if (this.options.transaction !== undefined) return this.options.transaction;
    throw ratchetError(
      'TESTING_NOT_SUPPLIED',
      call,
      'a transaction',
      'Pass a mock, as in createJobContext({ transaction }).',
    );
  }

  async step(givenName: unknown, run: unknown, options: unknown): Promise<unknown> {
    const { name, call, supplied } = this.#reach('step', givenName, options);
    const step = readStep(call, name, run, options, undefined);
    const { compensate, transactional } = step;
    const transactionOf = (): unknown => transactional && this.transactionFor(call);
    const key = step.compensatesFailure && { stepIdempotencyKey: this.#keyOf(name) };
    const owe = (json?: string): void => {
      const undo = (given: StepContext) => compensate?.(decodeStepValue(name, json), { ...given, ...key });
      const compensation = { ...step, name: `@undo ${name}`, run: undo, atMostOnce: false };
      this.#compensations.push(() => this.#attempt(compensation, transactionOf(), () => undefined));
    };
    let returned: { readonly result: unknown } | undefined;
    const encode = (result: unknown): string | undefined => {
      if (compensate && !transactional) returned = { result };
      return encodeStepValue(name, result, resultBytes);
    };
    try {
      const json = this.#isSupplied(supplied)
        ? encode(this.options.steps?.[supplied])
        : await this.#attempt(step, transactionOf(), encode);
      if (compensate) owe(json);
      return decodeStepValue(name, json);
    } catch (error) {
      // As on a node, a step whose result cannot be stored has had its effect.
      if (returned) owe(encodeForUndo(returned.result));
      else if (step.compensatesFailure) owe();
      throw error;
    }
  }

  sleep(givenName: unknown, time: unknown, options: unknown): Promise<void> {
    return answer(() => {
      const { name, call } = this.#reach('sleep', givenName, options);
      const timer = readTimer(call, time);
      requireMeantTimes(call, [timer]);
      this.recorded.sleptMs = { ...this.recorded.sleptMs, [name]: delayMsOf(timer) };
    });
  }

  waitForSignal(givenName: unknown, signal: unknown, options: unknown): Promise<unknown> {
    return answer(() => {
      const { call } = this.#reach('waitForSignal', givenName, options);
      const { key, value } = this.#firstOf(call, readSignalBranches(call, signal, options));
      return key === 'signal' ? (value ?? undefined) : null;
    });
  }

  waitForAny(givenName: unknown, waits: unknown, options: unknown): Promise<unknown> {
    return answer(() => {
      const { call } = this.#reach('waitForAny', givenName, options);
      return this.#firstOf(call, readBranches(call, waits));
    });
  }

  commit(givenName: unknown, options: unknown): Promise<void> {
    return answer(() => {
      this.#reach('commit', givenName, options);
      this.#compensations.length = 0;
    });
  }

  changed(givenName: unknown, options: unknown): Promise<boolean> {
    return answer(() => this.options.steps?.[this.#reach('changed', givenName, options).supplied] !== false);
  }

  async all(
    givenName: unknown,
    definition: JobDefinition,
    payloads: unknown,
    options: unknown,
  ): Promise<BatchResult> {
    const { name, call } = this.#reach('all', givenName, options);
    const { batches = {} } = this.options;
    const stub = Object.hasOwn(batches, name) ? batches[name] : undefined;
    const fix = `Pass a function, as in createJobContext({ batches: { ${showValue(name)}: (payload) => result } }).`;
    if (!stub) throw ratchetError('TESTING_NOT_SUPPLIED', call, 'the results of its jobs', fix);
    const {
      onFailure,
      maxFailures,
      formerly: _,
      ...shared
    } = (options ?? {}) as BatchOptions & RenameOptions;
    const allowed = onFailure === 'continue' ? Infinity : (maxFailures ?? 0);
    const failsFast = onFailure === 'failFast' || maxFailures !== undefined;
    const counts = { total: 0, succeeded: 0, failed: 0, canceled: 0 };
    const items: BatchItem[] = [];
    const enqueue = async (payload: unknown) => {
      const given = afterJson(payload);
      return { given, id: (await this.context.enqueue(definition, payload, shared)).id };
    };
    // As on a node, a list is captured at the call, and any other iterable item by item.
    const isList = Array.isArray(payloads) || types.isSet(payloads);
    const children = isList ? await Promise.all(Array.from(payloads as Iterable<unknown>, enqueue)) : [];
    if (!isList)
      for await (const payload of payloads as AsyncIterable<unknown>) children.push(await enqueue(payload));
    for (const { id, given } of children) {
      const index = counts.total++;
      const isStopped = failsFast && counts.failed > allowed;
      const end = isStopped ? CANCELED : await endOf(() => stub(given, index));
      counts[end.status] += 1;
      const { status, text, error } = end;
      items.push(withEncodedResult({ index, id, status, error }, { id, name: definition.name }, text));
    }
    const id = newBatchId();
    if (counts.failed > allowed) throw new BatchFailedError(id, counts, name);
    return {
      id,
      ...counts,
      page: ({ from = 0, limit = 100 } = {}) =>
        Promise.resolve({
          items: items.slice(from, from + limit),
          next: from + limit < items.length ? from + limit : undefined,
        }),
      // oxlint-disable-next-line typescript/require-await -- the items are already in memory
      async *[Symbol.asyncIterator]() {
        yield* items;
      },
    };
  }

  async call(
    givenName: unknown,
    definition: JobDefinition,
    payload: unknown,
    options: unknown,
  ): Promise<unknown> {
    const { name, call, supplied } = this.#reach('call', givenName, options);
    const { batches = {}, steps } = this.options;
    const enqueueOptions = readCallOptions(call, definition, options);
    if (this.#isSupplied(supplied))
      return decodeStepValue(name, encodeStepValue(name, steps?.[supplied], resultBytes));
    const stub = Object.hasOwn(batches, name) ? batches[name] : undefined;
    const fix =
      `Pass the result, as in createJobContext({ steps: { ${showValue(name)}: result } }), ` +
      `or a function, as in createJobContext({ batches: { ${showValue(name)}: (payload) => result } }).`;
    if (!stub) throw ratchetError('TESTING_NOT_SUPPLIED', call, 'the result of its job', fix);
    const given = afterJson(payload);
    const { id } = await this.context.enqueue(definition, payload, enqueueOptions);
    const { text, error } = await endOf(() => stub(given, 0));
    if (error === undefined) return withEncodedResult({}, { id, name: definition.name }, text).result;
    throw new JobFailedError(
      { jobId: id, jobName: definition.name, error, executions: 1, failures: 1, crashes: 0 },
      name,
    );
  }

  async undo(): Promise<void> {
    for (const compensate of this.#compensations.splice(0).reverse()) await compensate();
  }

  /** Runs the checks that all steps and waits share, and records the name. `supplied` is the name to look up in the option `steps`. */
  #reach(
    method: string,
    givenName: unknown,
    options: unknown,
  ): Readonly<Record<'name' | 'call' | 'supplied', string>> {
    if (this.isChunkItem)
      throw ratchetError(
        'STEPS_UNSUPPORTED',
        `ctx.${method}`,
        'cannot be used in a handler with the option chunk.',
      );
    if (this.definition?.atMostOnce)
      throw ratchetError('STEPS_UNSUPPORTED', `ctx.${method}`, NO_STEPS_AT_MOST_ONCE);
    this.context.signal.throwIfAborted();
    const name = readStepInput(`ctx.${method}`, 'name', givenName, readStepName);
    const call = `ctx.${method}(${JSON.stringify(name)})`;
    const outer = this.current();
    const refuse = (problem: string): never => {
      throw ratchetError('INVALID_STEP', call, 'name', name, problem);
    };
    if (outer)
      refuse(`cannot be used inside the step "${outer.name}". Move this call into the handler itself.`);
    const firstMethod = this.#methods.get(name);
    if (firstMethod)
      refuse(`${usedTwice(name, firstMethod, method)} To call the handler again, create a new context.`);
    const formerly = readFormerly(method, call, name, options);
    requireUnused(call, formerly, this.#methods);
    for (const used of [name, ...formerly]) this.#methods.set(used, method);
    this.#keyNames.set(name, formerly[0] ?? name);
    this.recorded.steps.push(name);
    return { name, call, supplied: [name, ...formerly].find((one) => this.#isSupplied(one)) ?? name };
  }

  #keyOf(name: string): string {
    return `${this.context.jobId}:${this.#keyNames.get(name) ?? name}`;
  }

  #isSupplied(name: string): boolean {
    return Object.hasOwn(this.options.steps ?? {}, name);
  }

  /**
   * Calls the function of a step or compensation once, and returns its result as JSON.
   *
   * @throws StepFailedError, as if the step had no retries left.
   */
  async #attempt(
    { name, run, atMostOnce, timeoutMs = this.definition?.timeoutMs }: Step,
    transaction: unknown,
    encode: (result: unknown) => string | undefined,
  ): Promise<string | undefined> {
    const { context, recorded } = this;
    const isUndo = name.startsWith('@');
    // A compensation runs in a later execution, whose signal the cancel has not aborted.
    const jobSignal = isUndo ? new AbortController().signal : context.signal;
    const timer = new AbortController();
    const signal = timeoutMs === undefined ? jobSignal : AbortSignal.any([jobSignal, timer.signal]);
    const timeOut = (): Error => {
      timer.abort(new RatchetAbort('timeout', context.name, context.jobId, name));
      const timeout = ratchetError('STEP_TIMEOUT', name, timeoutMs ?? 0);
      return atMostOnce ? unknownOutcomeOf(name, timeout) : timeout;
    };
    const given = {
      idempotencyKey: this.#keyOf(name),
      attempt: 1,
      signal,
      emit: (value: unknown) => this.emit(value, step),
    };
    if (transaction !== undefined) Object.assign(given, { transaction });
    const step: RunningStep = {
      name,
      childIds: new Set(),
      isTransactional: transaction !== undefined,
      signal,
      isOver: false,
    };
    const source = { subject: `Step "${name}"`, log: warningsOf(context), abortedBy: given };
    try {
      const calling = Promise.resolve(
        isolated(() => jobStorage.run({ job: context, step }, () => runLazy(run(given), source))),
      );
      const result = await (timeoutMs === undefined
        ? calling
        : inTime(realTime, timeoutMs, calling, timeOut));
      jobSignal.throwIfAborted();
      return encode(result);
    } catch (error) {
      step.hasFailed = true;
      if (transaction !== undefined)
        recorded.children = recorded.children.filter(({ id }) => !step.childIds.has(id));
      jobSignal.throwIfAborted();
      if (isRatchetError(error, 'TESTING_NOT_SUPPLIED')) throw error;
      const { name: kind, message, code } = describeError(error);
      const failure = { name: kind, message, ...(code !== undefined && { code }), text: errorText(error) };
      throw new StepFailedError(name, 1, failure);
    } finally {
      step.isOver = true;
    }
  }

  /** Ends a wait with the first matching signal of the test, or else with its earliest timer. */
  #firstOf(call: string, branches: readonly Branch[]): { readonly key: string; readonly value: unknown } {
    requireTenantFor(branches, this.context.tenant);
    requireMeantTimes(call, branches);
    for (const [index, { signal, key, payload }] of this.#signals.entries()) {
      const match = branches.find(
        (branch) => branch.signal === signal.name && (key === undefined || String(key) === branch.key),
      );
      if (!match) continue;
      this.#signals.splice(index, 1);
      return { key: match.branch, value: afterJson(payload) ?? null };
    }
    const [timer] = branches
      .filter(({ signal }) => signal === undefined)
      .sort((one, other) => delayMsOf(one) - delayMsOf(other));
    if (timer) return { key: timer.branch, value: null };
    const wanted = branches.map(
      ({ signal, key }) => `the signal ${showValue(signal)}${key ? ` with the key ${showValue(key)}` : ''}`,
    );
    const fix = 'Pass the signal, as in createJobContext({ signals: [{ signal, payload }] }).';
    throw ratchetError('TESTING_NOT_SUPPLIED', call, wanted.join(' or '), fix);
  }
}

/** Turns an error of `work` into a rejection, as the methods of the real context do. */
function answer<T>(work: () => T): Promise<T> {
  return new Promise((resolve) => resolve(work()));
}

function delayMsOf({ delayMs = 0, until }: Pick<Branch, 'delayMs' | 'until'>): number {
  return until ? Math.max(0, until.getTime() - wallClockMs()) : delayMs;
}

interface ChildEnd {
  readonly status: 'succeeded' | 'failed' | 'canceled';
  /** The text that a node would store for the result. */
  readonly text?: string | undefined;
  readonly error?: string;
}

const CANCELED: ChildEnd = { status: 'canceled' };

async function endOf(child: () => unknown): Promise<ChildEnd> {
  try {
    return { status: 'succeeded', text: encodeResult(await child(), resultBytes)?.text };
  } catch (error) {
    return { status: 'failed', error: errorText(error) };
  }
}
