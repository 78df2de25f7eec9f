/**
 * `RatchetLimits`, the service for inspecting and changing the limits of the cluster at runtime. Apps inject it, and
 * the dashboard and the command line use it too.
 */
import { recordActions } from '../replayable-actions.js';
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import { rejectTransactions } from '../../support/input/no-transaction.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import {
  accept,
  type Input,
  type InputRefusal,
  type InputRule,
  isPlainObject,
  readInput,
  type RulesFor,
} from '../../support/input/reader.js';
import type { Duration } from '../../support/input/values.js';
import type { HandlerRegistry } from '../../jobs/handler-registry.js';
import { isInternalLimit, LIMIT_RULES, readLimitKey } from '../../jobs/definition/limits.js';
import { rankOf } from '../../jobs/definition/priority.js';
import type { TransactionOption } from '../../jobs/definition/transaction-types.js';
import type { EngineEvents } from '../../events/engine-events.js';
import {
  declaredLimits,
  type LimitChange,
  type LimitInfo,
  type LimitKeyInfo,
  type LimitNumbers,
  LIMITS_LANE,
  type LimitShape,
  type LimitStore,
  type NumbersOverride,
} from '../../store/limits/limit-store.js';
import type { Intake } from '../enqueue/intake/intake.js';
import { changeWithin, isPassed, transactionRule } from '../enqueue/transaction-option.js';
import { type LimitTarget, storedKeyOf } from './limit-target.js';
import { shownKey, tenantKey } from '../../jobs/rules/permits.js';
import type { JobMaker } from '../enqueue/job-maker.js';
import { readTenant, refuseUnsetTenant, tenantField, type TenantId } from '../../jobs/rules/tenants.js';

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

/** Selects one key of a limit, such as a customer id. */
export interface LimitKeyOption {
  key?: string | number | bigint | undefined;
  /** Selects one tenant of a `perTenant` limit. An empty value throws, and so does a limit that is not `perTenant`. */
  tenant?: TenantId;
}

/** The options of {@link RatchetLimits.set} and {@link RatchetLimits.clear}. */
export interface LimitChangeOptions extends LimitKeyOption {
  /**
   * Makes the change part of this transaction, so that both are committed or rolled back together.
   *
   * @defaultValue the transaction that an enqueue would join
   */
  transaction?: TransactionOption | undefined;
}

export interface RatchetLimitsParts {
  readonly store: LimitStore;
  readonly intake: Pick<Intake, 'within' | 'inTransaction' | 'choose' | 'warnCannotJoin'>;
  readonly messages: Pick<ClusterMessages, 'newWork'>;
  readonly maker?: Pick<JobMaker, 'context'>;
  readonly events?: Pick<EngineEvents, 'emit'>;
  readonly logger: EngineLogger;
  /**
   * The job handlers of this process. A limit that they use can be changed even before any worker has stored it in the
   * database.
   */
  readonly handlers?: Pick<HandlerRegistry, 'all'>;
}

const TARGET_RULES = { key: readLimitKey, tenant: readTenant };

const readKeyOption = (input: Input): LimitTarget => refuseUnsetTenant(input).orEmpty().fields(TARGET_RULES);

/** A key that is `undefined` by mistake, such as a missing customer id, must not change the limit for all keys. */
function readChange(input: Input, intake: RatchetLimitsParts['intake']) {
  const transaction = transactionRule(() => intake.inTransaction());
  const options = refuseUnsetTenant(input)
    .orEmpty()
    .fields({ ...TARGET_RULES, transaction });
  if (options.key === undefined && isPlainObject(input.value) && 'key' in input.value)
    input.at('key').refuse('is undefined. Pass a key, or leave out the option to change the whole limit.');
  return options;
}

const DEFAULT_KEY_COUNT = 20;
const MAX_KEY_COUNT = 1_000;

/**
 * Shows the limits of the cluster, and changes them for all nodes at once. A change is stored in the database, and
 * overrides your code until you clear it. A change never stops running jobs. This service works in any process,
 * even with `worker: false`.
 *
 * Every method that takes a limit throws `LIMIT_NOT_FOUND` if no worker has declared that limit, and
 * `INVALID_LIMIT` if an argument is invalid.
 *
 * @hideconstructor
 */
export class RatchetLimits {
  static {
    rejectTransactions(this.prototype, ['pause', 'unblock'], limitRefusal);
    const inTransaction = (self: RatchetLimits): boolean => self.#parts.intake.inTransaction();
    recordActions(this.prototype, ['set', 'clear'], { label: 'limits', inTransaction });
    recordActions(this.prototype, ['pause', 'resume', 'hold', 'unblock'], { label: 'limits' });
  }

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

  /**
   * Returns the settings and the current usage of one limit, summed over all of its keys.
   *
   * @param options - `key`: returns the values, the usage and the breaker that apply to this key. `changed` then has
   * the values that were set for the key.
   */
  async get(limit: LimitName, options?: LimitKeyOption): Promise<LimitInfo> {
    const target = read('get', 'options', options, readKeyOption);
    const name = await this.#requireKnown('get', limit);
    const { store } = this.#parts;
    const [info] = await store.list(name);
    if (!info) throw ratchetError('LIMIT_NOT_FOUND', name, []);
    const key = storedKeyOf('get', info, target);
    const [ofKey] = key === undefined ? [] : await store.keys(name, { maxKeys: 1, key });
    if (!ofKey) return info;
    const { running, waiting, approximate, heldUntil, nextFreeAt, changed } = ofKey;
    return {
      ...info,
      concurrency: changed?.concurrency ?? info.concurrency,
      rateLimit: changed?.rateLimit ?? info.rateLimit,
      changed,
      breaker: info.breaker && { ...info.breaker, ...ofKey.breaker },
      running,
      waiting,
      approximate,
      heldUntil,
      nextFreeAt,
    };
  }

  /**
   * Returns the keys of a limit that have the most jobs. Keys without jobs follow, if they are stopped or have their own
   * values.
   *
   * @param options - `key`: returns only this key. `limit`: the number of keys to return, from 1 to 1000 (default 20).
   */
  async keys(
    limit: LimitName,
    options?: LimitKeyOption & { limit?: number | undefined },
  ): Promise<readonly LimitKeyInfo[]> {
    const { limit: maxKeys = DEFAULT_KEY_COUNT, ...target } = read('keys', 'options', options, (input) =>
      refuseUnsetTenant(input)
        .orEmpty()
        .fields({ ...TARGET_RULES, limit: accept.integer(1, MAX_KEY_COUNT) }),
    );
    const { name, shape } = await this.#find('keys', limit);
    const keys = await this.#parts.store.keys(name, { maxKeys, key: storedKeyOf('keys', shape, target) });
    return keys.map((info) => ({ ...info, key: '', ...shownUnder(shape, info.key) }));
  }

  /**
   * Stops jobs with this limit from starting until you call {@link RatchetLimits.resume}. Returns false if the limit
   * was already paused.
   */
  pause(limit: LimitName): Promise<boolean> {
    return this.#change(limit, { kind: 'pause' });
  }

  /**
   * Lets the jobs of a limit start again after `pause` or `hold`, and closes its circuit breakers. Returns false if
   * nothing was stopping the limit.
   *
   * @param options - `key`: affects only the hold and breaker of this key. A pause or a hold of the whole limit stays in effect.
   */
  async resume(limit: LimitName, options?: LimitKeyOption): Promise<boolean> {
    return await this.#release('resume', limit, read('resume', 'options', options, readKeyOption));
  }

  /**
   * Stops jobs with this limit from starting for the given duration. An existing hold that lasts longer is not
   * shortened.
   *
   * @param options - `key`: stops only the jobs with this key. If the rate limit is counted per key, pass one of its
   * keys. Otherwise, pass a key of the concurrency limit.
   */
  async hold(limit: LimitName, duration: Duration, options?: LimitKeyOption): Promise<void> {
    const forMs = read('hold', 'duration', duration, LIMIT_RULES.hold);
    const target = read('hold', 'options', options, readKeyOption);
    const { name, shape } = await this.#find('hold', limit);
    const key = storedKeyOf('hold', shape, target, ['rateLimit']) ?? '';
    if (key && !holdsByKey(shape ?? (await this.get(name)))) {
      const why =
        `cannot be used, because the limit ${showValue(name)} has no keys for its rate or its concurrency. ` +
        'Leave key out to hold the whole limit.';
      throw ratchetError('INVALID_LIMIT', 'RatchetLimits.hold', 'options.key', key, why);
    }
    if (!key) await this.#warnOfAllTenants('hold', name, shape);
    await this.#parts.store.hold(name, key, forMs);
    this.#wakeNodes();
    this.#parts.events?.emit('limit_held', { limit: name, ...shownUnder(shape, key), forMs });
  }

  /**
   * Overrides the concurrency or the rate of a limit. A value that you leave out stays unchanged. Returns false if the
   * same values were already set.
   *
   * @param options - `key`: sets the values only for this key. They take precedence over the values of the whole limit.
   *
   * @example
   * await limits.set('stripe', { concurrency: 5, rateLimit: { max: 10, duration: '1s' } });
   * await limits.set('plan', { concurrency: 50 }, { tenant: customer.id, transaction });
   */
  async set(limit: LimitName, numbers: LimitOverride, options?: LimitChangeOptions): Promise<boolean> {
    return await this.#override('set', limit, read('set', 'numbers', numbers, readNumbers), options);
  }

  /**
   * Removes the values from {@link RatchetLimits.set}, so that the values in your code apply again. Keys keep their own
   * values. Returns false if no values were set.
   *
   * @param options - `key`: removes only the values of this key, so that the values of the whole limit apply to it.
   */
  async clear(limit: LimitName, options?: LimitChangeOptions): Promise<boolean> {
    return await this.#override('clear', limit, undefined, options);
  }

  /**
   * With `onFailure: 'hold'`, a failed job blocks the later jobs that have the same key. This method lets those jobs
   * run. The failed job stays in the dead letter. Returns false if no failed job was blocking them.
   *
   * @param key - The key of the blocked jobs. Omit it for a limit without keys. For a `perTenant` limit, pass
   * `{ tenant, key }`.
   */
  async unblock(limit: LimitName, key?: string | number | LimitKeyOption): Promise<boolean> {
    const target = read('unblock', 'key', key, (input) =>
      key === undefined || isPlainObject(key) ? readKeyOption(input) : { key: readLimitKey(input) },
    );
    return await this.#release('unblock', limit, target);
  }

  async #release(kind: 'resume' | 'unblock', limit: LimitName, target: LimitTarget): Promise<boolean> {
    if (kind === 'resume' && !(target.key ?? target.tenant)) return await this.#change(limit, { kind });
    this.#parts.intake.warnCannotJoin(`limits.${kind}`);
    const { name, shape } = await this.#find(kind, limit);
    const release = async (key = ''): Promise<boolean> => {
      const hasChanged = await this.#parts.store.change(name, { kind, key });
      if (hasChanged) this.#notifyChanged(name, kind, shownUnder(shape, key));
      return hasChanged;
    };
    // Jobs from before `perTenant` was turned on or off can be stopped in the other scope.
    const { tenant, key } = target;
    if (shape?.perTenant && !tenant && ((await release(key)) || (await release(tenantKey(tenant, key)))))
      return true;
    if (!shape?.perTenant && tenant && key && (await release(tenantKey(tenant, key)))) return true;
    return await release(storedKeyOf(kind, shape, target, [kind === 'resume' ? 'rateLimit' : 'concurrency']));
  }

  async #change(limit: LimitName, change: LimitChange): Promise<boolean> {
    const call = change.kind;
    if (call !== 'set' && call !== 'clear') this.#parts.intake.warnCannotJoin(`limits.${call}`);
    const name = await this.#requireKnown(call, limit);
    await this.#warnOfAllTenants(call, name);
    if (!(await this.#parts.store.change(name, change))) return false;
    this.#notifyChanged(name, call);
    return true;
  }

  /** Sets the numbers of a limit or a key, or removes them if `numbers` is undefined. */
  async #override(
    call: 'set' | 'clear',
    limit: LimitName,
    numbers: LimitNumbers | undefined,
    options: unknown,
  ): Promise<boolean> {
    const { store, intake } = this.#parts;
    const { transaction, ...target } = read(call, 'options', options, (input) => readChange(input, intake));
    const name = readName(call, limit);
    if (transaction === undefined && !store.within) intake.warnCannotJoin(`limits.${call}`);
    const given = transaction ?? (store.within ? undefined : false);
    return await intake.choose({ name: `limits.${call}`, isAction: true }, given, (chosen) =>
      this.#writeOverride(call, { limit: name, ...target, numbers }, chosen),
    );
  }

  async #writeOverride(
    call: 'set' | 'clear',
    override: NumbersOverride & LimitTarget,
    transaction: unknown,
  ): Promise<boolean> {
    const { store, intake } = this.#parts;
    const { limit: name, key, tenant, numbers } = override;
    const notify = (hasChanged: boolean): boolean => {
      if (hasChanged) this.#notifyChanged(name, call, override);
      return hasChanged;
    };
    if (isPassed(transaction)) {
      const change = (inside: unknown) => this.#overrideWithin(call, override, inside);
      return await changeWithin(intake, transaction, change, notify);
    }
    if ((key ?? tenant) === undefined)
      return await this.#change(name, numbers ? { kind: 'set', numbers } : { kind: 'clear' });
    const { shape } = await this.#find(call, name);
    // Values from before `perTenant` was turned on or off stay in the other scope, and must be removable.
    const isLeftover = !numbers && key && !tenant !== !shape?.perTenant;
    if (isLeftover && (await store.changeKey(name, tenant ? tenantKey(tenant, key) : key, undefined)))
      return notify(true);
    return notify(await store.changeKey(name, overriddenKey(call, shape, override) ?? '', numbers));
  }

  async #overrideWithin(
    call: string,
    override: NumbersOverride & LimitTarget,
    transaction: unknown,
  ): Promise<boolean> {
    const { limit: name, numbers } = override;
    const joined = await this.#parts.store.within?.(transaction);
    if (!joined)
      throw ratchetError('LIMITS_UNSUPPORTED', `RatchetLimits.${call}`, 'changes in a transaction');
    // A limit of this process's handlers is declared outside the transaction, so that no worker waits for the commit.
    const info = (await joined.find(name)) ?? (await joined.find(await this.#requireKnown(call, name)));
    if (!info) {
      const why =
        'cannot be changed in this transaction, whose snapshot is older than the limit. Run the transaction again.';
      throw ratchetError('INVALID_LIMIT', `RatchetLimits.${call}`, 'limit', name, why);
    }
    if (!(override.key ?? override.tenant)) await this.#warnOfAllTenants(call, name, info);
    return await joined.override({ limit: name, key: overriddenKey(call, info, override), numbers });
  }

  async #warnOfAllTenants(call: string, name: string, shape?: LimitShape): Promise<void> {
    const context = this.#parts.maker?.context;
    try {
      if (!context?.tenant || tenantField(context.capture(), context.tenant) === undefined) return;
    } catch {
      // A change of a limit needs no context, so a `capture` that throws outside a request must not fail it.
      return;
    }
    const { perTenant } = shape ?? (await this.#parts.store.declarationOf(name)) ?? {};
    if (!perTenant) return;
    const instead = call === 'pause' ? 'hold' : call;
    this.#parts.logger
      .named('RatchetTenants')
      .warn('LIMIT_CHANGED_FOR_ALL_TENANTS', { call, limit: name, instead });
  }

  #notifyChanged(limit: string, change: LimitChange['kind'], { key, tenant }: LimitTarget = {}): void {
    this.#wakeNodes();
    this.#parts.events?.emit('limit_changed', {
      limit,
      change,
      ...(key && { key }),
      ...(tenant && { tenant }),
    });
  }

  #wakeNodes(): void {
    this.#parts.messages.newWork(LIMITS_LANE, rankOf('normal'), { behind: true });
  }

  /** Like `#requireKnown`, but also returns the declaration. */
  async #find(call: string, limit: LimitName): Promise<{ name: string; shape: LimitShape | undefined }> {
    const { store } = this.#parts;
    const name = readName(call, limit);
    const shape = await store.declarationOf(name);
    if (!shape) await this.#requireKnown(call, name);
    return { name, shape: shape ?? (await store.declarationOf(name)) };
  }

  async #requireKnown(call: string, limit: LimitName): Promise<string> {
    const name = readName(call, limit);
    const names = await this.#names();
    if (!names.includes(name)) throw ratchetError('LIMIT_NOT_FOUND', name, names);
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
function holdsByKey({ keyed, jobs, name, perTenant }: LimitShape): boolean {
  return perTenant === true || keyed.rateLimit || keyed.concurrency || jobs.includes(name);
}

/** Returns one of the given settings that all keys of the limit share, if there is one. */
function sharedSetting({ name, keyed, jobs }: LimitShape, numbers: LimitNumbers): string | undefined {
  // A job's own limit without any key function gets both keys from the enqueue option `limitKey`.
  if (!keyed.concurrency && !keyed.rateLimit && jobs.includes(name)) return undefined;
  return (['concurrency', 'rateLimit'] as const).find((setting) => numbers[setting] && !keyed[setting]);
}

function shownUnder(limit: LimitShape | undefined, stored: string): ReturnType<typeof shownKey> {
  return shownKey(stored, limit?.perTenant && !(limit.keyed.concurrency && limit.keyed.rateLimit));
}

/** Returns the stored key. Rejects a value for one key if all keys share that setting, because it would have no effect. */
function overriddenKey(
  call: string,
  limit: LimitShape | undefined,
  { numbers = {}, ...target }: NumbersOverride & LimitTarget,
): string | undefined {
  const settings = (['concurrency', 'rateLimit'] as const).filter((setting) => numbers[setting]);
  const key = storedKeyOf(call, limit, target, settings);
  const shared = key && limit && !limit.perTenant && sharedSetting(limit, numbers);
  if (!shared) return key;
  const why =
    `cannot be used, because all jobs share the ${shared} of the limit ${showValue(limit.name)}. ` +
    `Give ${shared} a key function, or leave key out to change the whole limit.`;
  throw ratchetError('INVALID_LIMIT', 'RatchetLimits.set', 'options.key', key, why);
}

function readName(call: string, limit: LimitName): string {
  return read(call, 'limit', limit, (input) =>
    LIMIT_RULES.name(isPlainObject(input.value) ? input.at('name') : input),
  );
}

function read<T>(call: string, path: string, value: unknown, rule: InputRule<T>): T {
  return readInput(value, path, limitRefusal(call), rule);
}

function limitRefusal(call: string): InputRefusal {
  return (...fault) => ratchetError('INVALID_LIMIT', `RatchetLimits.${call}`, ...fault);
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
