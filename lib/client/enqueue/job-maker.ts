/**
 * Validates the arguments of an enqueue and builds the `NewJob` for the store. This file also reads the options
 * `durability` and `transaction`, which decide how the job is saved.
 * `JobScheduler`, `ctx.enqueue`, batches, signals and schedules call this file, which does no I/O.
 */
import { setImmediate } from 'node:timers';
import { types } from 'node:util';
import { isRatchetError, ratchetError, type RatchetErrorOf } from '../../errors/catalogue.js';
import { defined } from '../../support/collections/defined.js';
import { pick } from '../../support/collections/pick.js';
import { accept, type Input, isPlainObject, readInput, type RulesFor } from '../../support/input/reader.js';
import { hasMethods } from '../../support/input/shapes.js';
import { newId } from '../../support/randomness.js';
import { realTime } from '../../support/timing/clock.js';
import { andThen, type MaybePromise } from '../../support/timing/maybe-promise.js';
import { makeDefinition } from '../../jobs/definition/define-job.js';
import type { EnqueueItemOptions, EnqueueManyItem } from '../../jobs/definition/enqueue-options.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import { PLAIN_ATTRIBUTES } from '../../jobs/definition/job-attributes.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { CallersTenant } from '../../jobs/replayable-call.js';
import type { JobExtras } from '../../jobs/values/job-extras.js';
import { enqueueRefusal, JOB_RULES, NO_RETRIES_AT_MOST_ONCE } from '../../jobs/rules/job-rules.js';
import {
  requireLimitsApplied,
  requireSchemaApplied,
  unknownToHandler,
} from '../../jobs/rules/inline-definitions.js';
import { readNewLane } from '../../jobs/rules/lane-names.js';
import type { AllTags } from '../../jobs/definition/job-tags.js';
import { CapturedPayload, captureEarly, type EarlyPayload } from '../../jobs/values/captured-payload.js';
import { findGenerated } from '../../jobs/values/generated-values.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import { encodeCaptured, encodeMetadata, encodePayload } from '../../jobs/values/payload-codec.js';
import { rankOf } from '../../jobs/definition/priority.js';
import { RECURRING_SUFFIX } from '../../jobs/definition/recurrence.js';
import { readLimitKey } from '../../jobs/definition/limits.js';
import type { JobOverrides } from '../../settings/job-overrides.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import { type DraftJob, JobCompleter } from './job-completer.js';
import { type JobOrigin, JobOrigins, type OriginOptions } from './job-origin.js';
import { requireTenant, type TenantId } from '../../jobs/rules/tenants.js';
import type { InstanceRoute } from '../../jobs/rules/instance-route.js';
import { transactionRule } from './transaction-option.js';

export interface JobMakerOptions extends OriginOptions {
  readonly payloadBytes: number;
  readonly idempotencyExpiryMs: number;
  /** The handlers of this process. `enqueueNamed` looks up a job's definition here. */
  readonly handlers?: Pick<HandlerRegistry, 'find' | 'findRemoved' | 'firstUserOf'> &
    Partial<Pick<HandlerRegistry, 'findElsewhere'>>;
  readonly overrides?: JobOverrides;
  /** Without a route, as in a handler that a test calls directly, the jobs of every instance are accepted. */
  readonly route?: InstanceRoute;
}

/** The fields of a new job that come from the enqueue options and the definition. */
type EnqueueSettings = Omit<DraftJob, 'id' | 'name' | 'version' | 'payload' | 'parent'>;

/** A job of a call, as it was when the app handed it over. The schema has not run yet. */
interface CapturedJob {
  readonly id: string;
  readonly payload: CapturedPayload;
  readonly settings: EnqueueSettings;
}

/** What the jobs of one call share. */
interface JobCall {
  readonly definition: JobDefinition;
  readonly calledAtMs: number;
  readonly origin: JobOrigin | undefined;
}

/** Receives what a call asks for, in the tick of that call. It stays empty if an option is invalid. */
export interface CallFacts {
  name?: string;
  tenant?: CallersTenant;
  jobs?: readonly CapturedJob[];
}

/** Builds the jobs of one chunk of a batch. `idOf` gets the position in that chunk. */
export type ChunkMaker = (
  payloads: readonly CapturedPayload[],
  origin: JobOrigin | undefined,
  idOf: (at: number) => string,
) => Promise<NewJob[]>;

type Mutable<T> = { -readonly [Key in keyof T]: T[Key] };

/**
 * The validation rule for each option of a job. An option that has the same name in `NewJob` is copied there
 * automatically, and needs no code besides the rule.
 */
export const ENQUEUE_RULES = {
  priority: (input) => rankOf(JOB_RULES.priority(input)),
  lane: readNewLane,
  tags: JOB_RULES.tags,
  ...pick(JOB_RULES, PLAIN_ATTRIBUTES),
  backoff: JOB_RULES.backoff,
  timeout: JOB_RULES.timeout,
  expiresIn: JOB_RULES.expiresIn,
  metadata: accept.anything,
  businessKey: JOB_RULES.key,
  onConflict: accept.oneOf(['reject', 'return', 'replace', 'interrupt']),
  idempotencyKey: readIdempotencyKey,
  limitKey: readLimitKey,
  delay: accept.duration,
  runAt: JOB_RULES.runAt,
} satisfies RulesFor<EnqueueItemOptions>;

/** The options that `enqueueNamed` takes besides those of `ENQUEUE_RULES`. */
export const NAMED_OPTIONS = ['transaction', 'durability', 'version', 'orderKey'];

/** The number of captured jobs that are validated before yielding to the event loop. */
const JOBS_PER_TICK = 1_000;

/**
 * Builds a new job from a definition, a payload and options, and throws if any argument is invalid.
 * Settings such as retries and the timeout are stored with the job only if the call passes those options. Otherwise the
 * job follows its definition, including changes in a later deployment.
 */
export class JobMaker {
  /** Caches, for each definition, the settings of a job that is enqueued without options. */
  readonly #defaults = new WeakMap<JobDefinition, EnqueueSettings>();

  /**
   * The placeholder definitions that `definitionByName` created for jobs without a handler in this process. The limits
   * of such a job are unknown here, because only the node that runs the job has the real definition.
   */
  readonly #placeholders = new WeakSet<JobDefinition>();

  readonly #completer: JobCompleter;
  readonly origins: JobOrigins;

  constructor(private readonly options: JobMakerOptions) {
    this.#completer = new JobCompleter(options);
    this.origins = new JobOrigins(options);
  }

  /** The module option `context`. */
  get context(): JobMakerOptions['context'] {
    return this.options.context;
  }

  /** Returns a maker whose jobs belong to this tenant, whatever the caller's context says. */
  forTenant(tenant: TenantId): JobMaker {
    this.requireTenant('forTenant', tenant);
    return new JobMaker({ ...this.options, asTenant: tenant, isForAllTenants: false });
  }

  /** True if `forAllTenants` has returned this maker. */
  get isForAllTenants(): boolean {
    return this.options.isForAllTenants === true;
  }

  /** Returns a maker that ignores the caller's tenant, so that its jobs have none. */
  forAllTenants(): JobMaker {
    return new JobMaker({ ...this.options, asTenant: undefined, isForAllTenants: true });
  }

  /** @throws `INVALID_TENANT` if the id is invalid, or if the module has no tenants. */
  requireTenant(call: string, tenant: TenantId): void {
    if (this.context?.tenant === undefined)
      throw ratchetError(
        'INVALID_TENANT',
        `${call}() needs the module option context.tenant, as in context: { capture, run, tenant: 'tenantId' }. ` +
          "With nestjs-cls, write ...fromCls({ tenant: 'tenantId' }).",
      );
    requireTenant(`The id for ${call}()`, tenant);
  }

  get route(): InstanceRoute | undefined {
    return this.options.route;
  }

  /** Throws if the definition's jobs belong to another instance, or if their handler would ignore their limits. */
  requireOwn(definition: JobDefinition): void {
    this.#requireDefinition(definition);
    this.route?.requireOwnJob(definition);
    const { handlers } = this.options;
    if (handlers) requireLimitsApplied(this.overridden(definition), handlers);
  }

  /** Checks that the argument is a definition, and returns it with the module option `overrides` applied. */
  overridden(definition: JobDefinition): JobDefinition {
    this.#requireDefinition(definition);
    const { overrides } = this.options;
    if (!overrides || overrides.isEmpty || this.#placeholders.has(definition)) return definition;
    return overrides.apply(definition);
  }

  /**
   * Builds a single job. The result is a promise only if the schema is asynchronous or an argument is invalid, so that
   * the job can usually be sent into a transaction in the same tick. This method never throws, but rejects the promise.
   *
   * @param allow - Further option keys to accept. The caller reads these options separately.
   * @param parent - For a child job, the extras of its parent.
   */
  make(
    id: string,
    original: JobDefinition,
    payload: unknown,
    options: unknown,
    allow: readonly string[],
    parent?: JobExtras,
    facts?: CallFacts,
  ): MaybePromise<NewJob> {
    const calledAtMs = realTime.monotonicMs();
    try {
      const definition = this.overridden(original);
      const settings = this.#settings(definition, options, allow);
      const origin = this.options.context || parent ? this.originOf(definition, parent) : undefined;
      const captured = { id, payload: this.capture(definition, payload), settings };
      if (facts)
        Object.assign(facts, { name: definition.name, tenant: this.tenantOf(origin), jobs: [captured] });
      const job = this.#build({ definition, calledAtMs, origin }, captured);
      return types.isPromise(job) ? awaitedLater(job) : job;
    } catch (error) {
      const refusal = error as Error;
      return awaitedLater(Promise.reject(refusal));
    }
  }

  /** Captures a payload now, so that it can be validated later. Never throws for an invalid payload. */
  capture({ schema }: JobDefinition, payload: unknown, root?: string): CapturedPayload {
    return new CapturedPayload(payload, schema !== undefined, this.options.payloadBytes, root);
  }

  /** Works like `capture`, if the definition is not known yet. */
  captureEarly(payload: unknown): EarlyPayload {
    return captureEarly(payload, this.options.payloadBytes);
  }

  /** Validates the payload of a signal as `enqueue` does, and returns the JSON. */
  async payload(definition: JobDefinition, payload: unknown): Promise<string> {
    return await encodePayload(definition, payload, this.options.payloadBytes);
  }

  /** Validates the payload of a schedule as `enqueue` does, and returns the JSON. */
  async schedulePayload(
    definition: JobDefinition,
    { withSchema, withoutSchema }: EarlyPayload,
  ): Promise<string> {
    this.#requireDefinition(definition);
    return (await encodeCaptured(definition, definition.schema ? withSchema : withoutSchema)).text;
  }

  /** Captures what a job takes over from its caller and its parent. See `JobOrigins.of`. */
  originOf(definition: JobDefinition, parent?: JobExtras): JobOrigin | undefined {
    return this.origins.of(nameOf(definition), parent);
  }

  tenantOf(origin: Pick<JobOrigin, 'tenant'> | undefined): CallersTenant {
    return this.context?.tenant === undefined ? undefined : (origin?.tenant ?? null);
  }

  /** Returns the tags for the jobs of a schedule: the given tags, and those of the definition. */
  tagsOf(...args: Parameters<JobCompleter['tagsOf']>): Promise<AllTags> {
    return this.#completer.tagsOf(...args);
  }

  /** Builds the jobs of `enqueueMany`. Like `make`, this method captures all its arguments at once, and never throws. */
  makeMany(
    original: JobDefinition,
    items: readonly EnqueueManyItem<unknown>[],
    shared: object | undefined,
    facts?: CallFacts,
  ): Promise<NewJob[]> {
    const calledAtMs = realTime.monotonicMs();
    const captureAndBuild = async (): Promise<NewJob[]> => {
      const definition = this.overridden(original);
      const origin = this.originOf(definition);
      const given = itemsOf(definition.name, items);
      const common = this.#settings(definition, shared, ['transaction', 'durability']);
      const captured = given.map((item, index): CapturedJob => {
        const path = `items[${index}]`;
        const { payload, options } = itemOf(definition.name, item, path, shared);
        const settings = options ? this.#settings(definition, options, [], `${path}.options`) : common;
        return { id: newId(), payload: this.capture(definition, payload, `${path}.payload`), settings };
      });
      if (facts)
        Object.assign(facts, { name: definition.name, tenant: this.tenantOf(origin), jobs: captured });
      return await this.#buildAll({ definition, calledAtMs, origin }, captured);
    };
    return awaitedLater(captureAndBuild());
  }

  /**
   * Captures the options of a batch, and returns the function that builds its jobs.
   *
   * @throws `INVALID_ENQUEUE_OPTION`
   */
  forBatch(original: JobDefinition, options: object): ChunkMaker {
    const calledAtMs = realTime.monotonicMs();
    const definition = this.overridden(original);
    const settings = this.#settings(definition, options, []);
    return (payloads, origin, idOf) =>
      this.#buildAll(
        { definition, calledAtMs, origin },
        payloads.map((payload, at) => ({ id: idOf(at), payload, settings })),
      );
  }

  /** Returns the definition of a stored job, if this process has or had its handler. */
  knownDefinition(name: string): JobDefinition | undefined {
    const { handlers } = this.options;
    const handler = handlers?.find(name) ?? handlers?.findRemoved?.(name);
    return handler?.definition;
  }

  /**
   * Returns the definition with this name and version if this process has or had its handler. Otherwise returns a
   * placeholder definition with default settings.
   */
  definitionByName(name: string, version: unknown): JobDefinition {
    const handler = this.options.handlers?.find(name) ?? this.options.handlers?.findRemoved?.(name);
    // Apps must not enqueue the jobs of failure handlers or schedules. `makeDefinition` below rejects such names.
    const isReserved = handler?.failureOf || handler?.definition.name.endsWith(RECURRING_SUFFIX);
    const known = isReserved ? undefined : handler?.definition;
    if (known && (version === undefined || version === known.version)) return known;
    // The name of a job that another instance of this process runs must not bypass the routing.
    const elsewhere = handler ? undefined : this.options.handlers?.findElsewhere?.(name);
    if (elsewhere) this.requireOwn(elsewhere);
    // The other overrides need the real definition, so the node that runs the job applies them.
    const { lane, priority } = this.options.overrides?.byJob.get(name) ?? {};
    try {
      const placeholder = makeDefinition(name, {
        lane,
        priority,
        version,
        instance: this.route?.name,
        perTenant: known?.perTenant,
      });
      this.#placeholders.add(placeholder);
      return placeholder;
    } catch (error) {
      if (!isRatchetError(error, 'INVALID_JOB_DEFINITION')) throw error;
      // The name and the version came from `enqueueNamed`, not from `defineJob`, so report an invalid enqueue option.
      const label = error.key === 'name' ? 'enqueueNamed' : name;
      throw ratchetError('INVALID_ENQUEUE_OPTION', label, error.key, error.value, error.allowed);
    }
  }

  async #buildAll(call: JobCall, captured: readonly CapturedJob[]): Promise<NewJob[]> {
    const jobs: NewJob[] = [];
    for (const one of captured) {
      const job = this.#build(call, one);
      jobs.push(types.isPromise(job) ? await job : job);
      if (jobs.length % JOBS_PER_TICK === 0) await new Promise(setImmediate);
    }
    return jobs;
  }

  #build(
    { definition, calledAtMs, origin }: JobCall,
    { id, payload, settings }: CapturedJob,
  ): MaybePromise<NewJob> {
    const { name, version } = definition;
    const { gaps } = payload;
    return andThen(encodeCaptured(definition, payload), ({ text, validated }) =>
      andThen(validated ? findGenerated(definition, validated) : gaps && { gaps }, (found) => {
        if (validated && this.options.handlers)
          requireSchemaApplied(definition, validated, this.options.handlers);
        const job = { id, name, version, payload: text, calledAtMs, ...settings };
        if (!found && isComplete(definition, job, origin)) return job;
        const checked = { validated, pins: found ? jsonText(found) : undefined };
        return this.#completer.complete(
          definition,
          job,
          origin,
          !this.#placeholders.has(definition),
          checked,
        );
      }),
    );
  }

  #requireDefinition(definition: unknown): asserts definition is JobDefinition {
    const given = definition as Partial<JobDefinition> | undefined | null;
    if (typeof given === 'object' && typeof given?.name === 'string' && typeof given.version === 'number')
      return;
    throw ratchetError(
      'INVALID_ENQUEUE_OPTION',
      'enqueue',
      'definition',
      definition,
      'a job definition from defineJob(). To enqueue a job by its name, use enqueueNamed().',
    );
  }

  /**
   * Validates the options of a call, and merges them over the default settings of the definition.
   *
   * @param path - For an item of `enqueueMany`, the path of its options in error messages, such as `items[3].options`.
   */
  #settings(
    definition: JobDefinition,
    options: unknown,
    allow: readonly string[],
    path?: string,
  ): EnqueueSettings {
    const defaults = this.#defaultSettings(definition);
    if (options === undefined) return defaults;
    const prefix = path ? `${path}.` : '';
    const read = (input: Input): EnqueueSettings => {
      const given = input.fields(ENQUEUE_RULES, { also: allow, onUnknown: refuseWithHint });
      const { delay, timeout, expiresIn, metadata, idempotencyKey, ...sameName } = given;
      if (given.runAt && delay !== undefined)
        input.at('runAt').refuse('cannot be combined with delay. Pass only one of them.');
      if (given.onConflict && !given.businessKey) input.at('onConflict').refuse('needs a businessKey.');
      if (definition.debounce) refuseForDebounce(input, given);
      if (definition.atMostOnce && given.maxRetries) input.at('maxRetries').refuse(NO_RETRIES_AT_MOST_ONCE);
      // `Object.assign` is faster than a spread here, because V8 is slow to add keys to an object that a spread has
      // cloned.
      const settings: Mutable<EnqueueSettings> = Object.assign({}, defaults, sameName);
      const orderKey = allow.includes('orderKey') ? input.at('orderKey') : undefined;
      if (orderKey?.value !== undefined) settings.orderKey = readLimitKey(orderKey);
      if (delay) settings.delayMs = delay;
      if (timeout) settings.timeoutMs = timeout;
      if (expiresIn) settings.expiresInMs = expiresIn;
      if (metadata !== undefined)
        settings.metadata = encodeMetadata(definition.name, metadata, `${prefix}metadata`);
      if (idempotencyKey) {
        const { key, expiresIn: expiresInMs } = idempotencyKey;
        settings.idempotencyKey = expiresInMs
          ? { key, expiresInMs }
          : { key, expiresInMs: this.options.idempotencyExpiryMs, lastsWhileLive: true };
        settings.keyCheck = 'strict';
      }
      if (!idempotencyKey && !given.businessKey) return settings;
      if (this.#placeholders.has(definition) && definition.perTenant === undefined)
        settings.isScopeUnknown = true;
      if (this.context?.tenant) settings.tenantField = this.context.tenant;
      return settings;
    };
    return readInput(options, path ?? 'options', enqueueRefusal(definition.name), read, prefix);
  }

  #defaultSettings(definition: JobDefinition): EnqueueSettings {
    let settings = this.#defaults.get(definition);
    if (!settings) {
      // The check is here so that it runs only once for each definition that passes.
      this.requireOwn(definition);
      settings = { lane: definition.lane, priority: rankOf(definition.priority), tags: [], delayMs: 0 };
      // A job that is enqueued by name may have only a placeholder definition here. Its real definition is unknown, and
      // may have `history: 'drop'`.
      if (this.#placeholders.has(definition)) settings = { ...settings, mayDropHistory: true };
      if (definition.history === 'drop') settings = { ...settings, mayDropHistory: true, dropsHistory: true };
      settings = { ...settings, ...unknownToHandler(definition, this.options.handlers) };
      if (definition.encrypted === false) settings = { ...settings, isPlain: true };
      this.#defaults.set(definition, settings);
    }
    return settings;
  }
}

/** A call may first have to wait for the end of a transaction. A refusal must not count as unhandled until then. */
function awaitedLater<T>(making: Promise<T>): Promise<T> {
  making.catch(() => undefined);
  return making;
}

/** True if the job needs nothing from `JobCompleter`. */
function isComplete(definition: JobDefinition, job: DraftJob, origin: JobOrigin | undefined): boolean {
  return !(
    origin ??
    definition.limits ??
    definition.atMostOnce ??
    definition.tags ??
    (definition.perTenant || undefined) ??
    definition.expiresInMs ??
    job.limitKey ??
    job.orderKey ??
    job.expiresInMs
  );
}

/** Rejects the options that would contradict the merging of a debounced definition's calls. */
function refuseForDebounce(input: Input, given: Partial<Record<keyof typeof ENQUEUE_RULES, unknown>>): void {
  if (given.businessKey !== undefined)
    input
      .at('businessKey')
      .refuse('cannot be combined with debounce, which has its own key. Remove businessKey.');
  for (const option of ['delay', 'runAt'] as const) {
    if (given[option] !== undefined)
      input
        .at(option)
        .refuse(`cannot be combined with debounce, which decides when the job is due. Remove ${option}.`);
  }
}

/** Mongoose and the MongoDB driver call their option `session`. */
function refuseWithHint(input: Input, key: string): void {
  if (key === 'session')
    input.refuse('is not a known key. To enqueue in a transaction, pass transaction: session.');
  if (key === 'tenant') input.refuse('is not a known key. Use scheduler.forTenant(id).enqueue(…).');
}

function readIdempotencyKey(input: Input): { key: string; expiresIn?: number } {
  if (typeof input.value === 'string') return { key: JOB_RULES.key(input) };
  const allowed = 'a string or an object { key, expiresIn }';
  if (hasMethods(input.value, 'toHexString'))
    input.refuse(`${allowed}. For an ObjectId, pass id.toString().`);
  const { key, expiresIn } = input.fields(
    { key: JOB_RULES.key, expiresIn: accept.positiveDuration },
    { allowed },
  );
  return { key: key ?? input.refuse(allowed), expiresIn };
}

const ITEM_SHAPE = '{ payload, options }';

/**
 * Returns the `items` array without holes, which `map` would skip.
 *
 * @throws `INVALID_ENQUEUE_OPTION`
 */
function itemsOf(jobName: string, items: unknown): readonly unknown[] {
  return readInput(items, 'items', enqueueRefusal(jobName), (input) =>
    Array.isArray(items) ? Array.from<unknown>(items) : input.refuse(`an array of ${ITEM_SHAPE}`),
  );
}

const ITEM_RULES = { payload: accept.anything, options: accept.when(isPlainObject, 'an object') };

/** Validates an item of `enqueueMany`, and merges the item's options over the shared options of the call. */
function itemOf(
  jobName: string,
  item: unknown,
  itemPath: string,
  shared: object = {},
): { payload: unknown; options?: object } {
  const read = (input: Input) => {
    const { payload, options } = input.fields(ITEM_RULES, {
      allowed: `an object ${ITEM_SHAPE}`,
      onUnknown: (unknownKey) =>
        unknownKey.refuse(
          `is not a known key. An item is ${ITEM_SHAPE}. Put the job's options inside options.`,
        ),
    });
    return { payload, options: options && overlay(shared, options) };
  };
  return readInput(item, itemPath, enqueueRefusal(jobName), read, `${itemPath}.`);
}

/**
 * Merges an item's options over the shared options. An item's `delay` also replaces a shared `runAt`, and vice versa.
 */
function overlay(shared: object, own: Readonly<Record<string, unknown>>): object {
  const common: Record<string, unknown> = { ...shared };
  delete common['transaction'];
  delete common['durability'];
  if (own['delay'] !== undefined || own['runAt'] !== undefined) {
    delete common['delay'];
    delete common['runAt'];
  }
  return { ...common, ...defined(own) };
}

/**
 * Reads an option that is needed before the other options are validated. This function is synchronous, and throws
 * before any work has started.
 *
 * @throws `INVALID_ENQUEUE_OPTION` if reading the option throws, for example in a getter.
 */
export function optionOf(jobName: string, options: unknown, key: string): unknown {
  if (options === undefined || options === null) return undefined;
  return readInput(undefined, key, enqueueRefusal(jobName), () => (options as Record<string, unknown>)[key]);
}

/**
 * True if the call has `durability: 'buffered'`, and so resolves before its jobs are saved.
 *
 * @param inTransaction - Returns true if the call would join a transaction even without a `transaction` option.
 * @throws `INVALID_ENQUEUE_OPTION` if `durability` is invalid, or is `'buffered'` inside a transaction.
 */
export function isBuffered(
  definition: JobDefinition,
  options: unknown,
  inTransaction: () => boolean,
): boolean {
  const name = nameOf(definition);
  const durability = optionOf(name, options, 'durability');
  if (durability === undefined || durability === 'saved') return false;
  const refuse = (allowed: string): RatchetErrorOf<'INVALID_ENQUEUE_OPTION'> =>
    ratchetError('INVALID_ENQUEUE_OPTION', name, 'durability', durability, allowed);
  if (durability !== 'buffered') throw refuse("'saved' or 'buffered'");
  const transaction = transactionOf(definition, options, inTransaction);
  if (transaction === undefined ? inTransaction() : transaction !== false) {
    throw refuse(
      'cannot be used inside a transaction, because the job is saved when the transaction commits. ' +
        "Use 'saved', or pass transaction: false.",
    );
  }
  return true;
}

/**
 * Rejects `durability: 'buffered'` for a child job. A child can be saved only while its parent holds its claim, so the
 * insert cannot be postponed.
 *
 * @throws `INVALID_ENQUEUE_OPTION`
 */
export function requireSaved(definition: JobDefinition, options: unknown): void {
  const name = nameOf(definition);
  const durability = optionOf(name, options, 'durability');
  if (durability === undefined || durability === 'saved') return;
  const allowed =
    "'saved' for a child job. A child can only be saved while its parent is still running. " +
    "To use 'buffered', call JobScheduler.enqueue() instead.";
  throw ratchetError('INVALID_ENQUEUE_OPTION', name, 'durability', durability, allowed);
}

/**
 * Rejects buffered jobs that have a business key, an idempotency key or a `debounce` key. Only the database knows
 * whether a key is taken, and a buffered call does not wait for the database.
 *
 * @throws `INVALID_ENQUEUE_OPTION` for the first job that has a key.
 */
export function requireKeyless(jobs: readonly NewJob[]): readonly NewJob[] {
  for (const [index, { name, businessKey, idempotencyKey, debounce }] of jobs.entries()) {
    const key = debounce
      ? 'debounce'
      : businessKey === undefined
        ? idempotencyKey && 'idempotencyKey'
        : 'businessKey';
    if (!key) continue;
    const where = jobs.length > 1 && !debounce ? `${key} of items[${index}]` : key;
    throw ratchetError(
      'INVALID_ENQUEUE_OPTION',
      name,
      'durability',
      'buffered',
      `cannot be combined with ${where}, because the call must wait for the database to check the key. Use 'saved'.`,
    );
  }
  return jobs;
}

/**
 * Returns the `transaction` option of an enqueue: a handle, `false` or `undefined`.
 *
 * @param inTransaction - Returns true if the call would join a transaction even without a `transaction` option.
 * @throws `INVALID_ENQUEUE_OPTION` for `null` inside such a transaction.
 */
export function transactionOf(
  definition: JobDefinition,
  options: unknown,
  inTransaction: () => boolean,
): unknown {
  const name = nameOf(definition);
  const given = optionOf(name, options, 'transaction');
  if (given === undefined) return undefined;
  return readInput(given, 'transaction', enqueueRefusal(name), transactionRule(inTransaction));
}

/** Submits the jobs of one call. If tracing is enabled, the jobs are linked to the caller's trace. */
export function submitTraced<Made extends NewJob | readonly NewJob[], Answer>(
  events: EngineEvents,
  validating: Promise<Made>,
  submit: (validating: Promise<Made>) => Promise<Answer>,
): Promise<Answer> {
  return events.tracer ? events.tracer.enqueue(validating, submit) : submit(validating);
}

/** Works like `submitTraced` for the result of `JobMaker.make`, but submits an already built job in the same tick. */
export function submitOneTraced<Answer>(
  events: EngineEvents,
  made: MaybePromise<NewJob>,
  submit: (made: MaybePromise<NewJob>) => Promise<Answer>,
): Promise<Answer> {
  const { tracer } = events;
  if (!tracer) return submit(made);
  if (types.isPromise(made) || !tracer.enqueueNow) return tracer.enqueue(Promise.resolve(made), submit);
  return tracer.enqueueNow(made, () => submit(made));
}

/**
 * Returns the job name for error messages. The argument may not be a valid definition, because `JobMaker` checks that
 * only later.
 */
function nameOf(definition: JobDefinition): string {
  return (definition as Partial<JobDefinition> | undefined | null)?.name ?? 'enqueue';
}
