/**
 * `RatchetLimits`, the service for inspecting and changing the limits of the cluster at runtime. Apps inject it, and
 * the dashboard and the command line use it too.
 */
import type { ClusterMessages } from '../cluster/cluster-messages.js';
import { InvalidLimitError, LimitNotFoundError } from '../errors/limit-errors.js';
import { showValue } from '../errors/wording.js';
import {
  accept,
  type Input,
  type InputRule,
  isPlainObject,
  readInput,
  type RulesFor,
} from '../support/input/reader.js';
import type { Duration } from '../support/input/values.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { isInternalLimit, LIMIT_RULES, readLimitKey } from '../jobs/limits.js';
import { rankOf } from '../jobs/priority.js';
import type { EngineEvents } from '../events/engine-events.js';
import {
  declaredLimits,
  type LimitChange,
  type LimitInfo,
  type LimitKeyInfo,
  type LimitNumbers,
  LIMITS_LANE,
  type LimitStore,
} from '../store/limit-store.js';

/** Identifies a limit: its name, the result of `defineLimit`, or the definition of a job that has its own limit. */
export type LimitName = string | { readonly name: string };

/**
 * Values for {@link RatchetLimits.set}, which override the values in your code. You cannot override how a limit derives
 * its keys, or the order in which it runs jobs.
 */
export interface LimitOverride {
  /** The maximum number of jobs that run at once in the cluster, per key if the limit has keys. */
  concurrency?: number | { limit: number } | undefined;
  /** At most `max` jobs start within each `duration` in the cluster, per key if the limit has keys. */
  rateLimit?: { max: number; duration: Duration } | undefined;
}

export interface RatchetLimitsParts {
  readonly store: LimitStore;
  readonly messages: Pick<ClusterMessages, 'newWork'>;
  readonly events?: Pick<EngineEvents, 'emit'>;
  /**
   * The job handlers of this process. A limit that they use can be changed even before any worker has stored it in the
   * database.
   */
  readonly handlers?: Pick<HandlerRegistry, 'all'>;
}

const readKeyOption = (input: Input) => input.orEmpty().fields({ key: readLimitKey });

const DEFAULT_KEY_COUNT = 20;
const MAX_KEY_COUNT = 1_000;

/**
 * Shows the limits of the cluster, and changes them for all nodes at once. A change is stored in the database, and
 * overrides your code until you clear it. A change never stops running jobs. This service works in any process,
 * even with `worker: false`.
 *
 * Every method that takes a limit throws `LimitNotFoundError` if no worker has declared that limit, and
 * `InvalidLimitError` if an argument is invalid.
 *
 * @hideconstructor
 */
export class RatchetLimits {
  readonly #parts: RatchetLimitsParts;

  /** @internal Inject this service instead of constructing it. */
  constructor(parts: RatchetLimitsParts) {
    this.#parts = parts;
  }

  /** Returns all limits, sorted by name. */
  async list(): Promise<readonly LimitInfo[]> {
    await this.#names();
    return await this.#parts.store.list();
  }

  /** Returns the settings and the current usage of one limit, summed over all of its keys. */
  async get(limit: LimitName): Promise<LimitInfo> {
    const name = await this.#requireKnown('get', limit);
    const [info] = await this.#parts.store.list(name);
    if (!info) throw new LimitNotFoundError(name, []);
    return info;
  }

  /**
   * Returns the keys of a limit that have the most jobs.
   *
   * @param options - `key`: returns only this key. `limit`: the number of keys to return, from 1 to 1000 (default 20).
   */
  async keys(
    limit: LimitName,
    options?: { key?: string | number | undefined; limit?: number | undefined },
  ): Promise<readonly LimitKeyInfo[]> {
    const { key, limit: most = DEFAULT_KEY_COUNT } = read('keys', 'options', options, (input) =>
      input.orEmpty().fields({ key: readLimitKey, limit: accept.integer(1, MAX_KEY_COUNT) }),
    );
    return await this.#parts.store.keys(await this.#requireKnown('keys', limit), { most, key });
  }

  /**
   * Stops jobs with this limit from starting until you call {@link RatchetLimits.resume}. Returns false if the limit
   * was already paused.
   */
  pause(limit: LimitName): Promise<boolean> {
    return this.#change('pause', limit, { kind: 'pause' });
  }

  /**
   * Lets the jobs of a limit start again after `pause` or `hold`. Returns false if the limit was neither paused nor
   * held.
   *
   * @param options - `key`: ends only the hold of this key. A pause or a hold of the whole limit stays in effect.
   */
  async resume(limit: LimitName, options?: { key?: string | number | undefined }): Promise<boolean> {
    const { key } = read('resume', 'options', options, readKeyOption);
    return await this.#change('resume', limit, { kind: 'resume', key });
  }

  /**
   * Stops jobs with this limit from starting for the given duration. An existing hold that lasts longer is not
   * shortened.
   *
   * @param options - `key`: stops only the jobs with this key. If the rate limit is counted per key, pass one of its
   * keys. Otherwise, pass a key of the concurrency limit.
   */
  async hold(
    limit: LimitName,
    duration: Duration,
    options?: { key?: string | number | undefined },
  ): Promise<void> {
    const forMs = read('hold', 'duration', duration, LIMIT_RULES.hold);
    const { key = '' } = read('hold', 'options', options, readKeyOption);
    const name = await this.#requireKnown('hold', limit);
    if (key && !holdsByKey(await this.get(name))) {
      const why =
        `cannot be used, because the limit ${showValue(name)} has no keys for its rate or its concurrency. ` +
        'Leave key out to hold the whole limit.';
      throw new InvalidLimitError('RatchetLimits.hold', 'options.key', key, why);
    }
    await this.#parts.store.hold(name, key, forMs);
    this.#wakeNodes();
    this.#parts.events?.emit('limit_held', { limit: name, ...(key && { key }), forMs });
  }

  /**
   * Overrides the concurrency or the rate of a limit. A value that you leave out stays unchanged. Returns false if the
   * same values were already set.
   *
   * @example
   * await limits.set('stripe', { concurrency: 5, rateLimit: { max: 10, duration: '1s' } });
   */
  async set(limit: LimitName, numbers: LimitOverride): Promise<boolean> {
    return await this.#change('set', limit, {
      kind: 'set',
      numbers: read('set', 'numbers', numbers, readNumbers),
    });
  }

  /**
   * Removes the values from {@link RatchetLimits.set}, so that the values in your code apply again. Returns false if no
   * values were set.
   */
  clear(limit: LimitName): Promise<boolean> {
    return this.#change('clear', limit, { kind: 'clear' });
  }

  /**
   * With `onFailure: 'hold'`, a failed job blocks the later jobs that have the same key. This method lets those jobs
   * run. The failed job stays in the dead letter. Returns false if no failed job was blocking them.
   *
   * @param key - The key of the blocked jobs. Omit it for a limit without keys.
   */
  async unblock(limit: LimitName, key?: string | number): Promise<boolean> {
    const text = key === undefined ? '' : read('unblock', 'key', key, readLimitKey);
    return await this.#change('unblock', limit, { kind: 'unblock', key: text });
  }

  async #change(call: string, limit: LimitName, change: LimitChange): Promise<boolean> {
    const name = await this.#requireKnown(call, limit);
    if (!(await this.#parts.store.change(name, change))) return false;
    this.#wakeNodes();
    const key = 'key' in change ? change.key : '';
    this.#parts.events?.emit('limit_changed', { limit: name, change: change.kind, ...(key && { key }) });
    return true;
  }

  #wakeNodes(): void {
    this.#parts.messages.newWork(LIMITS_LANE, rankOf('normal'), { behind: true });
  }

  async #requireKnown(call: string, limit: LimitName): Promise<string> {
    const name = read(call, 'limit', limit, (input) =>
      LIMIT_RULES.name(isPlainObject(input.value) ? input.at('name') : input),
    );
    const names = await this.#names();
    if (!names.includes(name)) throw new LimitNotFoundError(name, names);
    return name;
  }

  async #names(): Promise<readonly string[]> {
    const { store, handlers } = this.#parts;
    const names = await store.names();
    const undeclared = declaredLimits(handlers?.all() ?? []).filter(
      ({ name }) => !names.includes(name) && !isInternalLimit(name),
    );
    if (undeclared.length > 0) await store.declare(undeclared);
    return [...names, ...undeclared.map(({ name }) => name)];
  }
}

/**
 * True if `hold` can be called for a single key of this limit. This is always true for a limit that is declared inside
 * a job's definition, because the enqueue option `limitKey` can give such jobs a key.
 */
function holdsByKey({ keyed, jobs, name }: LimitInfo): boolean {
  return keyed.rateLimit || keyed.concurrency || jobs.includes(name);
}

function read<T>(call: string, path: string, value: unknown, rule: InputRule<T>): T {
  return readInput(value, path, (...fault) => new InvalidLimitError(`RatchetLimits.${call}`, ...fault), rule);
}

function readNumbers(input: Input): LimitNumbers {
  const { count, duration } = LIMIT_RULES;
  const rules = {
    concurrency: (given) =>
      isPlainObject(given.value)
        ? given.fields({ limit: count }, { required: ['limit'] }).limit
        : count(given),
    rateLimit: (given) => {
      const rate = given.fields({ max: count, duration }, { required: ['max', 'duration'] });
      return { max: rate.max, durationMs: rate.duration };
    },
  } satisfies RulesFor<LimitOverride>;
  const numbers = input.fields(rules);
  return (numbers.concurrency ?? numbers.rateLimit)
    ? numbers
    : input.refuse('an object with concurrency, rateLimit or both');
}
