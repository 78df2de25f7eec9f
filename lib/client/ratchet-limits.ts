/** `RatchetLimits`: what apps inject to see and steer the limits of the cluster. */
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
import { LIMIT_RULES, readLimitKey } from '../jobs/limits.js';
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

/** The name of a limit, what `defineLimit` returned, or the definition of a job with a limit of its own. */
export type LimitName = string | { readonly name: string };

/** Numbers that beat those of the code. Keys and order stay as the code has them. */
export interface LimitOverride {
  concurrency?: number | { limit: number } | undefined;
  rateLimit?: { max: number; duration: Duration } | undefined;
}

export interface RatchetLimitsParts {
  readonly store: LimitStore;
  readonly messages: Pick<ClusterMessages, 'newWork'>;
  readonly events?: Pick<EngineEvents, 'emit'>;
  /** Their limits are known here before a worker has declared them. */
  readonly handlers?: Pick<HandlerRegistry, 'all'>;
}

const readKeyOption = (input: Input) => input.orEmpty().fields({ key: readLimitKey });

const USUAL_KEYS = 20;
const MOST_KEYS = 1_000;

/**
 * Shows the limits of the cluster, and changes them for all nodes at once. What is changed here is kept in the database, and beats the
 * code until it is cleared. Running jobs are never stopped by it. Works in any process, also with `worker: false`.
 *
 * Each method that takes a limit throws `LimitNotFoundError` for one that no worker has declared, and `InvalidLimitError` for a wrong
 * argument.
 */
export class RatchetLimits {
  readonly #parts: RatchetLimitsParts;

  /** @internal Inject it. */
  constructor(parts: RatchetLimitsParts) {
    this.#parts = parts;
  }

  /** All limits, by name. */
  async list(): Promise<readonly LimitInfo[]> {
    await this.#names();
    return await this.#parts.store.list();
  }

  /** One limit, over all of its keys. */
  async get(limit: LimitName): Promise<LimitInfo> {
    const name = await this.#known('get', limit);
    const [info] = await this.#parts.store.list(name);
    if (!info) throw new LimitNotFoundError(name, []);
    return info;
  }

  /**
   * The keys of a limit that have the most jobs, or one key.
   *
   * @param options - `limit`: how many, 1 to 1 000; 20 by default.
   */
  async keys(
    limit: LimitName,
    options?: { key?: string | number | undefined; limit?: number | undefined },
  ): Promise<readonly LimitKeyInfo[]> {
    const { key, limit: most = USUAL_KEYS } = read('keys', 'options', options, (input) =>
      input.orEmpty().fields({ key: readLimitKey, limit: accept.integer(1, MOST_KEYS) }),
    );
    return await this.#parts.store.keys(await this.#known('keys', limit), { most, key });
  }

  /** No job under it starts until {@link RatchetLimits.resume}. False: it was paused already. */
  pause(limit: LimitName): Promise<boolean> {
    return this.#change('pause', limit, { kind: 'pause' });
  }

  /**
   * Ends a pause, and all holds. False: there was nothing to end.
   *
   * @param options - `key`: ends only the hold of that key. A pause or a hold of the whole limit stays.
   */
  async resume(limit: LimitName, options?: { key?: string | number | undefined }): Promise<boolean> {
    const { key } = read('resume', 'options', options, readKeyOption);
    return await this.#change('resume', limit, { kind: 'resume', key });
  }

  /**
   * No job under it, or of one `key`, starts for so long. A longer hold that stands is not shortened.
   *
   * @param options - `key`: one of the rate, or of the concurrency if the rate has no keys.
   */
  async hold(
    limit: LimitName,
    duration: Duration,
    options?: { key?: string | number | undefined },
  ): Promise<void> {
    const forMs = read('hold', 'duration', duration, LIMIT_RULES.hold);
    const { key = '' } = read('hold', 'options', options, readKeyOption);
    const name = await this.#known('hold', limit);
    if (key && !holdsByKey(await this.get(name))) {
      const why = `none: holds go by the key of the rate or the concurrency, and the limit ${showValue(name)} has no such keys; hold all of it`;
      throw new InvalidLimitError('RatchetLimits.hold', 'options.key', key, why);
    }
    await this.#parts.store.hold(name, key, forMs);
    this.#tell();
    this.#parts.events?.emit('limit_held', { limit: name, ...(key && { key }), forMs });
  }

  /**
   * Sets its numbers; a part that is left out stays as it is. False: they were set so already.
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

  /** The numbers of the code count again. False: none were set. */
  clear(limit: LimitName): Promise<boolean> {
    return this.#change('clear', limit, { kind: 'clear' });
  }

  /**
   * Lets a line go on that a failed job holds by `onFailure: 'hold'`. That job stays in the dead letter. False: none held it.
   *
   * @param key - left out for a limit without keys.
   */
  async unblock(limit: LimitName, key?: string | number): Promise<boolean> {
    const text = key === undefined ? '' : read('unblock', 'key', key, readLimitKey);
    return await this.#change('unblock', limit, { kind: 'unblock', key: text });
  }

  async #change(call: string, limit: LimitName, change: LimitChange): Promise<boolean> {
    const name = await this.#known(call, limit);
    if (!(await this.#parts.store.change(name, change))) return false;
    this.#tell();
    const key = 'key' in change ? change.key : '';
    this.#parts.events?.emit('limit_changed', { limit: name, change: change.kind, ...(key && { key }) });
    return true;
  }

  #tell(): void {
    this.#parts.messages.newWork(LIMITS_LANE, rankOf('normal'), { behind: true });
  }

  async #known(call: string, limit: LimitName): Promise<string> {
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
    const undeclared = declaredLimits(handlers?.all() ?? []).filter(({ name }) => !names.includes(name));
    if (undeclared.length > 0) await store.declare(undeclared);
    return [...names, ...undeclared.map(({ name }) => name)];
  }
}

/** A job's own limit without key functions can have keys by `limitKey`. */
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
