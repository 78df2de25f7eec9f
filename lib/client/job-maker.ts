/**
 * From the arguments of an enqueue to a job for the store: `JobMaker`, the items of `enqueueMany`, and the options that decide
 * how it is saved (`durability`, `transaction`).
 */
import { performance } from 'node:perf_hooks';
import { setImmediate } from 'node:timers';
import { uuidv7 } from 'uuidv7';
import { defined } from '../support/collections/defined.js';
import { InvalidEnqueueOptionError } from '../errors/enqueue-errors.js';
import { InvalidJobDefinitionError } from '../errors/handler-errors.js';
import { LimitsUnsupportedError } from '../errors/limit-errors.js';
import {
  accept,
  type Input,
  type InputRefusal,
  isPlainObject,
  readInput,
  type RulesFor,
} from '../support/input/reader.js';
import { makeDefinition } from '../jobs/define-job.js';
import type { EnqueueItemOptions, EnqueueManyItem } from '../jobs/enqueue-options.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import type { JobDefinition } from '../jobs/job-definition.js';
import { JOB_RULES } from '../jobs/job-rules.js';
import { decodePayload, encodeMetadata, encodePayload, payloadText } from '../jobs/payload-codec.js';
import { rankOf } from '../jobs/priority.js';
import { RECURRING_SUFFIX } from '../jobs/recurrence.js';
import { readRetry } from '../jobs/retry-option.js';
import { readLimitKey } from '../jobs/limits.js';
import { hasKeyFunction, takesLimitKey, turnsOf } from '../jobs/turns.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { NewJob } from '../store/new-job.js';

export interface JobMakerOptions {
  readonly payloadBytes: number;
  readonly idempotencyExpiryMs: number;
  /** The definitions that this process has handlers of, for `enqueueNamed`. */
  readonly handlers?: Pick<HandlerRegistry, 'find'>;
  /** The store cannot keep limits. */
  readonly refusesLimits?: boolean;
}

/** What options and definition make of a job, before it has an id and a payload. */
type EnqueueSettings = Omit<NewJob, 'id' | 'name' | 'version' | 'payload' | 'parent'>;
type Unfinished<T> = { -readonly [Key in keyof T]: T[Key] };

/** The options of one job. One that has the same name in {@link NewJob} gets there by its line here. */
const ENQUEUE_RULES = {
  priority: (input) => rankOf(JOB_RULES.priority(input)),
  lane: JOB_RULES.lane,
  tags: JOB_RULES.tags,
  maxRetries: JOB_RULES.maxRetries,
  backoff: JOB_RULES.backoff,
  retry: readRetry,
  timeout: JOB_RULES.timeout,
  metadata: accept.anything,
  businessKey: JOB_RULES.key,
  onConflict: accept.oneOf(['reject', 'return', 'replace']),
  idempotencyKey: readIdempotencyKey,
  limitKey: readLimitKey,
  delay: accept.duration,
  runAt: JOB_RULES.runAt,
} satisfies RulesFor<EnqueueItemOptions>;

/** Jobs checked at a time before the event loop gets its turn. */
const AT_A_TIME = 1_000;

/**
 * Makes the row of a job from definition, payload and options, and refuses what is wrong with any of them. No I/O.
 * What the options do not say and the row need not say is left out, so that a later deploy of the definition counts.
 */
export class JobMaker {
  /** What each definition gives a job whose call says nothing. */
  readonly #usual = new WeakMap<JobDefinition, EnqueueSettings>();

  /** Those that {@link JobMaker.named} made up: only the node that runs such a job knows its limits. */
  readonly #bare = new WeakSet<JobDefinition>();

  constructor(private readonly options: JobMakerOptions) {}

  /** @param allow - options that the caller reads itself. */
  async make(
    id: string,
    definition: JobDefinition,
    payload: unknown,
    options: unknown,
    allow: readonly string[],
  ): Promise<NewJob> {
    const calledAtMs = performance.now();
    this.#requireDefinition(definition);
    const { payloadBytes } = this.options;
    const settings = this.#settings(definition, options, allow);
    const text = definition.schema
      ? await encodePayload(definition, payload, payloadBytes)
      : payloadText(definition, payload, payloadBytes);
    const job = {
      id,
      name: definition.name,
      version: definition.version,
      payload: text,
      calledAtMs,
      ...settings,
    };
    return isLimited(definition, job) ? await this.#withTurns(definition, job) : job;
  }

  /** The payload alone, for jobs that are made later: as JSON text, checked as that of an enqueue. */
  async payload(definition: JobDefinition, payload: unknown): Promise<string> {
    this.#requireDefinition(definition);
    return await encodePayload(definition, payload, this.options.payloadBytes);
  }

  /** @param batch - they are jobs of one, from an index on. */
  async makeMany(
    definition: JobDefinition,
    items: readonly EnqueueManyItem<unknown>[],
    shared: object | undefined,
    batch?: { readonly first: number; readonly calledAtMs: number; idOf(index: number): string },
  ): Promise<NewJob[]> {
    const calledAtMs = batch?.calledAtMs ?? performance.now();
    this.#requireDefinition(definition);
    const { name, version } = definition;
    const given = itemsOf(name, items);
    const { payloadBytes } = this.options;
    const common = this.#settings(definition, shared, ['transaction', 'durability']);
    // Retries have two spellings, so an item inherits them as they were read, and all else as it was given.
    const { maxRetries, backoff } = common;
    const inherited = { ...this.#usualSettings(definition), ...defined({ maxRetries, backoff }) };
    const jobs: NewJob[] = [];
    const ids = given.map((_, index) => batch?.idOf(batch.first + index) ?? uuidv7());
    for (const [index, id] of ids.entries()) {
      const place = `items[${index}]`;
      const item = itemOf(name, given[index], place, shared);
      const settings = item.options
        ? this.#settings(definition, item.options, [], `${place}.options`, inherited)
        : common;
      const root = batch ? `payloads[${batch.first + index}]` : `${place}.payload`;
      const payload = definition.schema
        ? await encodePayload(definition, item.payload, payloadBytes, root)
        : payloadText(definition, item.payload, payloadBytes, root);
      const job = { id, name, version, payload, calledAtMs, ...settings };
      jobs.push(isLimited(definition, job) ? await this.#withTurns(definition, job) : job);
      if (index % AT_A_TIME === AT_A_TIME - 1) await new Promise(setImmediate);
    }
    return jobs;
  }

  /** The definition of that name if this process handles it, else one with nothing but the name. */
  named(name: string, version: unknown): JobDefinition {
    const handler = this.options.handlers?.find(name);
    // Jobs of failure handlers and of schedules are not for anybody to enqueue: their name is refused below.
    const isReserved = handler?.failureOf || handler?.definition.name.endsWith(RECURRING_SUFFIX);
    const known = isReserved ? undefined : handler?.definition;
    if (known && (version === undefined || version === known.version)) return known;
    try {
      const bare = makeDefinition(name, { version });
      this.#bare.add(bare);
      return bare;
    } catch (error) {
      if (!(error instanceof InvalidJobDefinitionError)) throw error;
      // Nobody called defineJob: name and version are what this call was given.
      const label = error.key === 'name' ? 'enqueueNamed' : name;
      throw new InvalidEnqueueOptionError(label, error.key, error.value, error.allowed);
    }
  }

  /** Key functions get the payload as the handler will. */
  async #withTurns(definition: JobDefinition, job: NewJob): Promise<NewJob> {
    const { name, version, limitKey } = job;
    if (this.options.refusesLimits) throw new LimitsUnsupportedError(name);
    if (this.#bare.has(definition)) return job;
    if (limitKey !== undefined && !takesLimitKey(definition)) {
      const allowed =
        'only for a job with a concurrency or rateLimit of its own, or a limit that has a key function';
      throw new InvalidEnqueueOptionError(name, 'limitKey', limitKey, allowed);
    }
    const needsPayload = limitKey === undefined && hasKeyFunction(definition);
    const payload = needsPayload
      ? await decodePayload(definition, JSON.parse(job.payload), version)
      : undefined;
    return { ...job, limits: turnsOf(definition, payload, limitKey) };
  }

  #requireDefinition(definition: unknown): asserts definition is JobDefinition {
    const given = definition as Partial<JobDefinition> | undefined | null;
    if (typeof given === 'object' && typeof given?.name === 'string' && typeof given.version === 'number')
      return;
    throw new InvalidEnqueueOptionError(
      'enqueue',
      'definition',
      definition,
      'what defineJob() returned; for a name alone use enqueueNamed()',
    );
  }

  /**
   * Lays the options of a call over the usual settings of the definition.
   *
   * @param path - of the options of an item of `enqueueMany`.
   */
  #settings(
    definition: JobDefinition,
    options: unknown,
    allow: readonly string[],
    path?: string,
    usual = this.#usualSettings(definition),
  ): EnqueueSettings {
    if (options === undefined) return usual;
    const prefix = path ? `${path}.` : '';
    const read = (input: Input): EnqueueSettings => {
      const given = input.fields(ENQUEUE_RULES, { also: allow });
      const { delay, timeout, retry, metadata, idempotencyKey, ...sameName } = given;
      if (given.runAt && delay !== undefined) input.at('runAt').refuse('delay or runAt, not both');
      if (given.onConflict && !given.businessKey)
        input.at('onConflict').refuse('only together with businessKey');
      // Not a spread: V8 is slow to add keys to an object that it has cloned.
      const settings: Unfinished<EnqueueSettings> = Object.assign({}, usual, sameName, retry);
      if (delay) settings.delayMs = delay;
      if (timeout) settings.timeoutMs = timeout;
      if (metadata !== undefined)
        settings.metadata = encodeMetadata(definition.name, metadata, `${prefix}metadata`);
      if (idempotencyKey) {
        const { key, expiresIn = this.options.idempotencyExpiryMs } = idempotencyKey;
        settings.idempotencyKey = { key, expiresInMs: expiresIn };
      }
      return settings;
    };
    return readInput(options, path ?? 'options', enqueueRefusal(definition.name), read, prefix);
  }

  #usualSettings(definition: JobDefinition): EnqueueSettings {
    let settings = this.#usual.get(definition);
    if (!settings) {
      settings = { lane: definition.lane, priority: rankOf(definition.priority), tags: [], delayMs: 0 };
      // A bare definition does not say what the handler's definition keeps.
      if (definition.history === 'drop' || this.#bare.has(definition))
        settings = { ...settings, mayDropHistory: true };
      this.#usual.set(definition, settings);
    }
    return settings;
  }
}

function isLimited({ limits }: JobDefinition, { limitKey }: NewJob): boolean {
  return limits !== undefined || limitKey !== undefined;
}

function enqueueRefusal(jobName: string): InputRefusal {
  return (...fault) => new InvalidEnqueueOptionError(jobName, ...fault);
}

function readIdempotencyKey(input: Input): { key: string; expiresIn?: number } {
  if (typeof input.value === 'string') return { key: JOB_RULES.key(input) };
  const { key, expiresIn } = input.fields({ key: JOB_RULES.key, expiresIn: accept.positiveDuration });
  return { key: key ?? input.refuse('a text, or { key, expiresIn }'), expiresIn };
}

const ITEM_SHAPE = '{ payload, options }';

/**
 * The items of one call, copied: they are checked over many turns of the event loop.
 *
 * @throws InvalidEnqueueOptionError
 */
function itemsOf(jobName: string, items: unknown): readonly unknown[] {
  return readInput(items, 'items', enqueueRefusal(jobName), (input) =>
    Array.isArray(items) ? Array.from<unknown>(items) : input.refuse(`an array of ${ITEM_SHAPE}`),
  );
}

const ITEM_RULES = { payload: accept.anything, options: accept.when(isPlainObject, 'an object') };

/** One item, its options laid over those of the call. */
function itemOf(
  jobName: string,
  item: unknown,
  place: string,
  shared: object = {},
): { payload: unknown; options?: object } {
  const read = (input: Input) => {
    const { payload, options } = input.fields(ITEM_RULES, {
      allowed: ITEM_SHAPE,
      onUnknown: (stray) => stray.refuse(`${ITEM_SHAPE}, with the options of the job in options`),
    });
    return { payload, options: options && overlay(shared, options) };
  };
  return readInput(item, place, enqueueRefusal(jobName), read, `${place}.`);
}

/** What an item says counts more; its delay replaces a common runAt, and the other way round. */
function overlay(shared: object, own: Readonly<Record<string, unknown>>): object {
  const common: Record<string, unknown> = { ...shared };
  delete common['transaction'];
  delete common['durability'];
  delete common['retry'];
  delete common['maxRetries'];
  delete common['backoff'];
  if (own['delay'] !== undefined || own['runAt'] !== undefined) {
    delete common['delay'];
    delete common['runAt'];
  }
  return { ...common, ...defined(own) };
}

/**
 * One option that is needed before the others are checked. Throws in the call itself, so nothing is under way yet.
 *
 * @throws InvalidEnqueueOptionError when it cannot be read.
 */
export function optionOf(jobName: string, options: unknown, key: string): unknown {
  if (options === undefined || options === null) return undefined;
  return readInput(undefined, key, enqueueRefusal(jobName), () => (options as Record<string, unknown>)[key]);
}

/**
 * Whether the call is to resolve before its jobs are saved.
 *
 * @param inTransaction - whether the call would join a transaction if nothing is said.
 * @throws InvalidEnqueueOptionError for another value, and inside a transaction.
 */
export function isBuffered(
  definition: JobDefinition,
  options: unknown,
  inTransaction: () => boolean,
): boolean {
  const name = nameOf(definition);
  const durability = optionOf(name, options, 'durability');
  if (durability === undefined || durability === 'saved') return false;
  const refuse = (allowed: string): InvalidEnqueueOptionError =>
    new InvalidEnqueueOptionError(name, 'durability', durability, allowed);
  if (durability !== 'buffered') throw refuse("'saved', 'buffered'");
  if (optionOf(name, options, 'transaction') !== undefined || inTransaction()) {
    throw refuse("'saved' in a transaction: what it writes is there when it is committed, and not before");
  }
  return true;
}

/**
 * Of a child, which is refused once its parent's claim is over: it cannot be saved later.
 *
 * @throws InvalidEnqueueOptionError
 */
export function requireSaved(definition: JobDefinition, options: unknown): void {
  const name = nameOf(definition);
  const durability = optionOf(name, options, 'durability');
  if (durability === undefined || durability === 'saved') return;
  const allowed =
    "'saved' for a child, which is there only if its parent's claim still stands; JobScheduler.enqueue takes 'buffered'";
  throw new InvalidEnqueueOptionError(name, 'durability', durability, allowed);
}

/**
 * A key is asked for its answer, which a buffered call does not wait for.
 *
 * @throws InvalidEnqueueOptionError for the first of the jobs that has one.
 */
export function requireKeyless(jobs: readonly NewJob[]): readonly NewJob[] {
  for (const [index, { name, businessKey, idempotencyKey }] of jobs.entries()) {
    const key = businessKey === undefined ? idempotencyKey && 'idempotencyKey' : 'businessKey';
    if (!key) continue;
    const where = jobs.length > 1 ? `${key} of items[${index}]` : key;
    throw new InvalidEnqueueOptionError(
      name,
      'durability',
      'buffered',
      `'saved' with a key (${where}): the caller must hear whether it was free`,
    );
  }
  return jobs;
}

/**
 * The `transaction` option; `undefined` for none.
 *
 * @throws InvalidEnqueueOptionError for `null`: a variable that nobody has set, where a commit of its own would be a surprise.
 */
export function transactionOf(definition: JobDefinition, options: unknown): unknown {
  const name = nameOf(definition);
  const transaction = optionOf(name, options, 'transaction');
  if (transaction !== null) return transaction;
  throw new InvalidEnqueueOptionError(
    name,
    'transaction',
    null,
    'the EntityManager or QueryRunner of a transaction, or the transaction of another client; to enqueue outside of one leave it out, or undefined',
  );
}

/** Submits the jobs of one call, with the caller's trace where there is tracing. */
export function submitTraced<Made extends NewJob | readonly NewJob[], Answer>(
  events: EngineEvents,
  making: Promise<Made>,
  submit: (making: Promise<Made>) => Promise<Answer>,
): Promise<Answer> {
  return events.tracer ? events.tracer.enqueue(making, submit) : submit(making);
}

/** It may be no definition at all: `JobMaker` refuses that a moment later. */
function nameOf(definition: JobDefinition): string {
  return (definition as Partial<JobDefinition> | undefined | null)?.name ?? 'enqueue';
}
