import { setImmediate } from 'node:timers';
import { uuidv7 } from 'uuidv7';
import { InvalidEnqueueOptionError } from '../errors/enqueue-errors.js';
import { InvalidJobDefinitionError } from '../errors/handler-errors.js';
import { reading } from '../errors/reading.js';
import { ArgumentCheck, type Given } from '../jobs/argument-check.js';
import { makeDefinition } from '../jobs/define-job.js';
import { type EnqueueItemOptions, type EnqueueManyItem } from '../jobs/enqueue-options.js';
import { type HandlerRegistry } from '../jobs/handler-registry.js';
import { type JobDefinition } from '../jobs/job-definition.js';
import { JOB_LIMITS } from '../jobs/job-rules.js';
import { encodeMetadata, encodePayload, payloadText } from '../jobs/payload-codec.js';
import { JOB_PRIORITIES, rankOf } from '../jobs/priority.js';
import { RECURRING_SUFFIX } from '../jobs/recurrence.js';
import { type NewJob } from '../store/job-store.js';

export interface JobMakerOptions {
  readonly payloadBytes: number;
  readonly idempotencyExpiryMs: number;
  /** The definitions that this process has handlers of, for `enqueueNamed`. */
  readonly handlers?: Pick<HandlerRegistry, 'find'> | undefined;
}

/** Jobs checked at a time before the event loop gets its turn. */
const AT_A_TIME = 1_000;

/**
 * Makes the row of a job from definition, payload and options, and refuses what is wrong with any of them. No I/O.
 * What the options do not say and the row need not say is left out, so that a later deploy of the definition counts.
 */
export class JobMaker {
  /** Of calls without options. */
  readonly #usual = new WeakMap<JobDefinition, EnqueueSettings>();

  constructor(private readonly options: JobMakerOptions) {}

  /** @param allow - options that the caller reads itself. */
  async make(
    id: string,
    definition: JobDefinition,
    payload: unknown,
    options: unknown,
    allow: readonly string[],
  ): Promise<NewJob> {
    this.#requireDefinition(definition);
    const { idempotencyExpiryMs, payloadBytes } = this.options;
    const settings =
      options === undefined
        ? this.#usualSettings(definition)
        : resolveEnqueue(definition, options, idempotencyExpiryMs, { allow });
    const text = definition.schema
      ? await encodePayload(definition, payload, payloadBytes)
      : payloadText(definition, payload, payloadBytes);
    return { id, name: definition.name, version: definition.version, payload: text, ...settings };
  }

  /** The payload alone, for jobs that are made later: as JSON text, checked as that of an enqueue. */
  async payload(definition: JobDefinition, payload: unknown): Promise<string> {
    this.#requireDefinition(definition);
    return await encodePayload(definition, payload, this.options.payloadBytes);
  }

  async makeMany(
    definition: JobDefinition,
    items: readonly EnqueueManyItem<unknown>[],
    shared: object | undefined,
  ): Promise<NewJob[]> {
    this.#requireDefinition(definition);
    const { name, version } = definition;
    const given = itemsOf(name, items);
    const { idempotencyExpiryMs, payloadBytes } = this.options;
    const common = resolveEnqueue(definition, shared, idempotencyExpiryMs, {
      allow: ['transaction', 'durability'],
    });
    const jobs: NewJob[] = [];
    const ids = given.map(() => uuidv7());
    for (const [index, id] of ids.entries()) {
      const place = `items[${index}]`;
      const item = itemOf(name, given[index], place, shared);
      const settings = item.options
        ? resolveEnqueue(definition, item.options, idempotencyExpiryMs, { prefix: `${place}.options.` })
        : common;
      const root = `${place}.payload`;
      const payload = definition.schema
        ? await encodePayload(definition, item.payload, payloadBytes, root)
        : payloadText(definition, item.payload, payloadBytes, root);
      jobs.push({ id, name, version, payload, ...settings });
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
      return makeDefinition(name, { version });
    } catch (error) {
      if (!(error instanceof InvalidJobDefinitionError)) throw error;
      // Nobody called defineJob: name and version are what this call was given.
      const label = error.key === 'name' ? 'enqueueNamed' : name;
      throw new InvalidEnqueueOptionError(label, error.key, error.value, error.allowed);
    }
  }

  #requireDefinition(definition: unknown): asserts definition is JobDefinition {
    const given = definition as Partial<JobDefinition> | undefined | null;
    if (
      typeof given === 'object' &&
      given !== null &&
      typeof given.name === 'string' &&
      typeof given.version === 'number'
    ) {
      return;
    }
    throw new InvalidEnqueueOptionError(
      'enqueue',
      'definition',
      definition,
      'what defineJob() returned; for a name alone use enqueueNamed()',
    );
  }

  #usualSettings(definition: JobDefinition): EnqueueSettings {
    let settings = this.#usual.get(definition);
    if (!settings)
      this.#usual.set(
        definition,
        (settings = resolveEnqueue(definition, undefined, this.options.idempotencyExpiryMs)),
      );
    return settings;
  }
}

/** What options and definition make of a job, before it has an id and a payload. */
type EnqueueSettings = Omit<NewJob, 'id' | 'name' | 'version' | 'payload' | 'parent'>;

const ITEM_KEYS: readonly string[] = [
  'priority',
  'lane',
  'tags',
  'maxRetries',
  'backoff',
  'timeout',
  'metadata',
  'businessKey',
  'onConflict',
  'idempotencyKey',
  'delay',
  'runAt',
] satisfies (keyof EnqueueItemOptions)[];

const CONFLICT_ANSWERS = ['reject', 'return', 'replace'] as const;

/**
 * Checks what `enqueue` was given beside the payload. Takes `unknown`: options arrive from JavaScript and from files too.
 *
 * @param idempotencyExpiryMs - of keys that do not say it.
 * @param place.allow - keys that the caller has read itself.
 * @param place.prefix - where in the call these options are.
 * @throws InvalidEnqueueOptionError for the first option that is wrong: key, value, what is allowed.
 */
function resolveEnqueue(
  definition: JobDefinition,
  options: unknown,
  idempotencyExpiryMs: number,
  place: { readonly allow?: readonly string[]; readonly prefix?: string } = {},
): EnqueueSettings {
  const { allow = [], prefix = '' } = place;
  return reading(
    () => settingsOf(definition, options, idempotencyExpiryMs, allow, prefix),
    (allowed, cause) =>
      new InvalidEnqueueOptionError(
        definition.name,
        prefix === '' ? 'options' : prefix.slice(0, -1),
        options,
        allowed,
        { cause },
      ),
  );
}

function settingsOf(
  definition: JobDefinition,
  options: unknown,
  idempotencyExpiryMs: number,
  allow: readonly string[],
  prefix: string,
): EnqueueSettings {
  const check = new ArgumentCheck(
    (path, value, allowed) => new InvalidEnqueueOptionError(definition.name, prefix + path, value, allowed),
  );
  const given = check.object('options', options === undefined ? {} : options, [...ITEM_KEYS, ...allow], '');
  const lane = check.optionalText('lane', given['lane'], JOB_LIMITS.laneLength);
  const priority = check.optional('priority', given['priority'], (path, value) =>
    check.oneOf(path, value, JOB_PRIORITIES),
  );
  const maxRetries = check.optional('maxRetries', given['maxRetries'], (path, value) =>
    check.count(path, value, 0, JOB_LIMITS.maxRetries),
  );
  const timeoutMs = check.optional('timeout', given['timeout'], (path, value) => check.span(path, value));
  const backoff = check.optional('backoff', given['backoff'], (_, value) => check.backoff(value));
  const metadata = encodeMetadata(definition.name, given['metadata'], `${prefix}metadata`);
  return {
    lane: lane ?? definition.lane,
    priority: rankOf(priority ?? definition.priority),
    tags: check.optional('tags', given['tags'], (path, value) => check.tags(path, value)) ?? [],
    ...when(check, given),
    ...keys(check, given, idempotencyExpiryMs),
    ...(maxRetries === undefined ? {} : { maxRetries }),
    ...(timeoutMs === undefined ? {} : { timeoutMs }),
    ...(backoff === undefined ? {} : { backoff }),
    ...(metadata === undefined ? {} : { metadata }),
  };
}

function when(check: ArgumentCheck, given: Given): Pick<NewJob, 'delayMs' | 'runAt'> {
  const { delay, runAt } = given;
  if (runAt === undefined) {
    return { delayMs: delay === undefined ? 0 : check.duration('delay', delay) };
  }
  if (delay !== undefined) check.refuse('runAt', runAt, 'delay or runAt, not both');
  return { delayMs: 0, runAt: check.runAt('runAt', runAt) };
}

function keys(
  check: ArgumentCheck,
  given: Given,
  idempotencyExpiryMs: number,
): Pick<NewJob, 'businessKey' | 'onConflict' | 'idempotencyKey'> {
  const businessKey = check.optionalText('businessKey', given['businessKey'], JOB_LIMITS.keyLength);
  const onConflict = check.optional('onConflict', given['onConflict'], (path, value) =>
    check.oneOf(path, value, CONFLICT_ANSWERS),
  );
  if (onConflict !== undefined && businessKey === undefined) {
    check.refuse('onConflict', onConflict, 'only together with businessKey');
  }
  const asked = given['idempotencyKey'];
  const named: Given =
    asked === undefined || typeof asked === 'string'
      ? { key: asked }
      : check.object('idempotencyKey', asked, ['key', 'expiresIn']);
  const key = check.optionalText(
    asked === named['key'] ? 'idempotencyKey' : 'idempotencyKey.key',
    named['key'],
    JOB_LIMITS.keyLength,
  );
  if (key === undefined && asked !== undefined)
    check.refuse('idempotencyKey', asked, 'a text, or { key, expiresIn }');
  const expiresInMs =
    check.optional('idempotencyKey.expiresIn', named['expiresIn'], (path, value) =>
      check.span(path, value),
    ) ?? idempotencyExpiryMs;
  return {
    ...(businessKey === undefined ? {} : { businessKey }),
    ...(onConflict === undefined ? {} : { onConflict }),
    ...(key === undefined ? {} : { idempotencyKey: { key, expiresInMs } }),
  };
}

const SHAPE = '{ payload, options }';

/**
 * The items of one call, copied: they are checked over many turns of the event loop.
 *
 * @throws InvalidEnqueueOptionError
 */
function itemsOf(jobName: string, items: unknown): readonly unknown[] {
  const refuse = (allowed: string, cause?: unknown): InvalidEnqueueOptionError =>
    new InvalidEnqueueOptionError(jobName, 'items', items, allowed, { cause });
  return reading(() => {
    if (!Array.isArray(items)) throw refuse(`an array of ${SHAPE}`);
    return Array.from(items as readonly unknown[]);
  }, refuse);
}

/** One item; its options are laid over those of the call. */
export interface ManyItem {
  readonly payload: unknown;
  readonly options: object | undefined;
}

/** @throws InvalidEnqueueOptionError */
function itemOf(jobName: string, item: unknown, place: string, shared: object | undefined): ManyItem {
  const refuse = (
    path: string,
    value: unknown,
    allowed: string,
    cause?: unknown,
  ): InvalidEnqueueOptionError => new InvalidEnqueueOptionError(jobName, path, value, allowed, { cause });
  return reading(
    () => {
      if (!isObject(item)) throw refuse(place, item, SHAPE);
      const { payload, options, ...rest } = item;
      const [stray] = Object.entries(rest).filter(([, value]) => value !== undefined);
      if (stray) {
        throw refuse(`${place}.${stray[0]}`, stray[1], `${SHAPE}, with the options of the job in options`);
      }
      if (options === undefined) return { payload, options };
      if (!isObject(options)) throw refuse(`${place}.options`, options, 'an object');
      return { payload, options: overlay(shared ?? {}, options) };
    },
    (allowed, cause) => refuse(place, item, allowed, cause),
  );
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** What an item says counts more; its delay replaces a common runAt, and the other way round. */
function overlay(shared: object, own: Readonly<Record<string, unknown>>): object {
  const common: Record<string, unknown> = { ...shared };
  delete common['transaction'];
  delete common['durability'];
  if (own['delay'] !== undefined || own['runAt'] !== undefined) {
    delete common['delay'];
    delete common['runAt'];
  }
  const said = Object.entries(own).filter(([, value]) => value !== undefined);
  return { ...common, ...Object.fromEntries(said) };
}

/**
 * One option that is needed before the others are checked. Throws in the call itself, so nothing is under way yet.
 *
 * @throws InvalidEnqueueOptionError when it cannot be read.
 */
export function optionOf(jobName: string, options: unknown, key: string): unknown {
  return reading(
    () => (options as Readonly<Record<string, unknown>> | undefined | null)?.[key],
    (allowed, cause) => new InvalidEnqueueOptionError(jobName, key, undefined, allowed, { cause }),
  );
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
    'the EntityManager or QueryRunner of a transaction; to enqueue outside of one leave it out, or undefined',
  );
}

/** What is no definition is refused a moment later, by who makes the job of it. */
function nameOf(definition: JobDefinition): string {
  return (definition as Partial<JobDefinition> | undefined | null)?.name ?? 'enqueue';
}
