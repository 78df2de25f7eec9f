/**
 * `RatchetLimits`, the service for inspecting and changing the limits of the cluster at runtime. Apps inject it, and
 * the dashboard and the command line use it too.
 */
import { recordActions } from '../replayable-actions.js';
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import { isRatchetError, ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import { rejectTransactions } from '../../support/input/no-transaction.js';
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
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import {
  isInternalLimit,
  LIMIT_RULES,
  type LimitDefinition,
  readLimitKey,
} from '../../jobs/definition/limits.js';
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
} from '../../store/limits/limit-store.js';
import type { Intake } from '../enqueue/intake/intake.js';
import { changeWithin, isPassed, transactionRule } from '../enqueue/transaction-option.js';
import { type LimitTarget, shownUnder, storedKeyOf } from './limit-target.js';
import {
  keysOfTenant,
  limitOfKey,
  limitOfTenant,
  MAX_KEY_COUNT,
  pausedAtOf,
  TENANT_PAUSE_MS,
} from './tenant-limits.js';
import { frontsOfTenant, isFailedEntry } from '../../store/rules/limit-keys.js';
import { tenantKey } from '../../jobs/rules/permits.js';
import type { JobMaker } from '../enqueue/job-maker.js';
import { readTenant, refuseUnsetTenant, type TenantId } from '../../jobs/rules/tenants.js';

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
  /**
   * Selects one tenant of a `perTenant` limit. An empty value throws, and so does a limit that is not `perTenant`.
   *
   * A key function divides a tenant's limit further. `set`, `clear`, `hold` and `unblock` then need `key`, and `pause` throws.
   * `get`, `keys` and `resume` cover all keys of the tenant. A job with a `limitKey` follows only the values and holds of that
   * key.
   *
   * @defaultValue the tenant of the caller's context. Without one, the call covers all tenants.
   */
  tenant?: TenantId;
}

/** The options of {@link RatchetLimits.set} and {@link RatchetLimits.clear}. */
export interface LimitChangeOptions extends LimitKeyOption {
  /**
   * Makes the change part of this transaction, so that both are committed or rolled back together.
   *
   * The old values apply until you commit. On PostgreSQL, another change of the same key, or of the same whole limit, waits
   * until then.
   *
   * @defaultValue the transaction that an enqueue would join
   */
  transaction?: TransactionOption | undefined;
}

export interface RatchetLimitsParts {
  readonly store: LimitStore;
  readonly intake: Pick<Intake, 'within' | 'inTransaction' | 'choose' | 'warnCannotJoin'>;
  readonly messages: Pick<ClusterMessages, 'newWork'>;
  /** Knows the caller's tenant. Without it, the service ignores the surrounding tenant. */
  readonly maker?: Pick<JobMaker, 'origins'> | undefined;
  /** The module option `context.tenant`. */
  readonly tenantField: string | undefined;
  readonly events?: Pick<EngineEvents, 'emit'>;
  /**
   * The job handlers of this process. A limit that they use can be changed even before any worker has stored it in the
   * database.
   */
  readonly handlers?: Pick<HandlerRegistry, 'all' | 'firstUserOf'>;
}

/** Returns what a call is about. That depends on the limit's declaration, which the call must first read. */
type TargetIn = (shape: LimitShape | undefined) => LimitTarget;

interface Override {
  readonly call: 'set' | 'clear';
  readonly name: string;
  readonly numbers: LimitNumbers | undefined;
  readonly targetIn: TargetIn;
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

/**
 * Shows the limits of the cluster, and changes them for all nodes at once. A change is stored in the database, and
 * overrides your code until you clear it. A change never stops running jobs. This service works in any process,
 * even with `worker: false`.
 *
 * In a tenant's context, each method reads or changes only that tenant's part of a `perTenant` limit. The option `tenant`
 * names another tenant, and {@link RatchetLimits.forAllTenants} reaches all. A shared limit ignores the surrounding tenant.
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
    const rules = {
      label: 'limits',
      tenantOf: (self: RatchetLimits) => self.#parts.maker?.origins.callerTenant(),
    };
    recordActions(this.prototype, ['set', 'clear'], { ...rules, inTransaction });
    recordActions(this.prototype, ['pause', 'resume', 'hold', 'unblock'], rules);
  }

  readonly #parts: RatchetLimitsParts;

  /** @internal Inject this service instead of constructing it. */
  constructor(parts: RatchetLimitsParts) {
    this.#parts = parts;
  }

  /** Returns this service without the surrounding tenant, so that a call without the option `tenant` covers all tenants. */
  forAllTenants(): RatchetLimits {
    return this.#parts.maker ? new RatchetLimits({ ...this.#parts, maker: undefined }) : this;
  }

  /** Returns all limits, sorted by name. */
  async list(): Promise<readonly LimitInfo[]> {
    const { store } = this.#parts;
    const tenantUnder = this.#surroundingTenant();
    await this.#names();
    const limits: LimitInfo[] = [];
    for (const info of await store.list()) {
      const tenant = tenantUnder(info);
      limits.push(tenant === undefined ? info : await limitOfTenant(store, info, tenant));
    }
    return limits;
  }

  /**
   * Returns the settings and the current usage of one limit, summed over all of its keys.
   *
   * @param options - `key`: returns the values, the usage and the breaker that apply to this key. `changed` then has
   * the values that were set for the key.
   */
  async get(limit: LimitName, options?: LimitKeyOption): Promise<LimitInfo> {
    const targetIn = this.#targetOf(limit, read('get', 'options', options, readKeyOption));
    const name = await this.#requireKnown('get', limit);
    const { store } = this.#parts;
    const [info] = await store.list(name);
    if (!info) throw ratchetError('LIMIT_NOT_FOUND', name, []);
    const target = targetIn(info);
    if (isWholeTenant(info, target)) return await limitOfTenant(store, info, target.tenant);
    const key = storedKeyOf('get', info, target);
    return key === undefined ? info : await limitOfKey(store, info, key);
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
    const { limit: maxKeys = DEFAULT_KEY_COUNT, ...given } = read('keys', 'options', options, (input) =>
      refuseUnsetTenant(input)
        .orEmpty()
        .fields({ ...TARGET_RULES, limit: accept.integer(1, MAX_KEY_COUNT) }),
    );
    const { store } = this.#parts;
    const { name, shape, target } = await this.#find('keys', limit, this.#targetOf(limit, given));
    const keys =
      shape && isWholeTenant(shape, target)
        ? await keysOfTenant(store, shape, target.tenant, maxKeys)
        : await store.keys(name, { maxKeys, key: storedKeyOf('keys', shape, target) });
    return keys.map((info) => ({ ...info, key: '', ...shownUnder(shape, info.key) }));
  }

  /**
   * Stops jobs with this limit from starting until you call {@link RatchetLimits.resume}. Returns false if the limit
   * was already paused. In a tenant's context, the pause of a `perTenant` limit is a hold of that tenant for 100 years.
   *
   * A `resume` of the whole limit also ends the pause of each tenant.
   */
  async pause(limit: LimitName): Promise<boolean> {
    const { store, intake } = this.#parts;
    intake.warnCannotJoin('limits.pause');
    const { name, shape, target } = await this.#find('pause', limit, this.#targetOf(limit, {}));
    const key = storedKeyOf('pause', shape, target, ['rateLimit']);
    if (key === undefined) return await this.#change(name, { kind: 'pause' });
    const [state] = await store.keys(name, { maxKeys: 1, key });
    if (state && pausedAtOf(state)) return false;
    await store.hold(name, key, TENANT_PAUSE_MS);
    this.#notifyChanged(name, 'pause', target);
    return true;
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
    const given = read('hold', 'options', options, readKeyOption);
    const { name, shape, target } = await this.#find('hold', limit, this.#targetOf(limit, given));
    const key = storedKeyOf('hold', shape, target, ['rateLimit']) ?? '';
    if (key && !holdsByKey(shape ?? (await this.get(name)))) {
      const why =
        `cannot be used, because the limit ${showValue(name)} has no keys for its rate or its concurrency. ` +
        'Leave key out to hold the whole limit.';
      throw ratchetError('INVALID_LIMIT', 'RatchetLimits.hold', 'options.key', key, why);
    }
    await this.#parts.store.hold(name, key, forMs);
    this.#wakeNodes();
    this.#parts.events?.emit('limit_held', { limit: name, ...shownUnder(shape, key), forMs });
  }

  /**
   * Overrides the concurrency or the rate of a limit. A value that you leave out stays unchanged. Returns false if the
   * same values were already set.
   *
   * - Values without `key` apply to each key. A rate that your code does not have uses the keys of `concurrency.key`.
   * - With `key`, the call rejects a setting that all keys share. It also rejects `{ key: undefined }`, so that a missing id
   *   cannot change the limit for everyone.
   * - If you raise an ordered limit above 1, its jobs stop running in order until the limit is 1 again.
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
   * @param key - The key of the blocked jobs. Omit it for a limit without keys. To name the tenant of a `perTenant`
   * limit, pass `{ tenant, key }`.
   */
  async unblock(limit: LimitName, key?: string | number | LimitKeyOption): Promise<boolean> {
    const target = read('unblock', 'key', key, (input) =>
      key === undefined || isPlainObject(key) ? readKeyOption(input) : { key: readLimitKey(input) },
    );
    return await this.#release('unblock', limit, target);
  }

  async #release(kind: 'resume' | 'unblock', limit: LimitName, given: LimitTarget): Promise<boolean> {
    const { store, intake } = this.#parts;
    intake.warnCannotJoin(`limits.${kind}`);
    const { name, shape, target } = await this.#find(kind, limit, this.#targetOf(limit, given));
    const { tenant, key } = target;
    if (kind === 'resume' && !(key ?? tenant)) return await this.#change(name, { kind });
    const release = async (key = ''): Promise<boolean> => {
      const hasChanged = await store.change(name, { kind, key });
      if (hasChanged) this.#notifyChanged(name, kind, shownUnder(shape, key));
      return hasChanged;
    };
    if (kind === 'resume' && shape && isWholeTenant(shape, target)) {
      const stopped = (await keysOfTenant(store, shape, target.tenant))
        .filter(isStopped)
        .map((one) => one.key);
      let hasChanged = false;
      for (const one of new Set(shape.keyed.rateLimit ? stopped : [tenantKey(tenant), ...stopped]))
        if (await release(one)) hasChanged = true;
      return hasChanged;
    }
    // Jobs from before `perTenant` was turned on or off can be stopped in the other scope.
    if (shape?.perTenant && !tenant && ((await release(key)) || (await release(tenantKey(tenant, key)))))
      return true;
    if (!shape?.perTenant && tenant && key && (await release(tenantKey(tenant, key)))) return true;
    if (await release(storedKeyOf(kind, shape, target, [kind === 'resume' ? 'rateLimit' : 'concurrency'])))
      return true;
    if (kind === 'resume' || !tenant) return false;
    const globalQueue = { limit: name, key: key ?? '' };
    const failed = (await frontsOfTenant(store, globalQueue, tenant, this.#parts.tenantField)).find(
      isFailedEntry,
    );
    if (failed?.unreadable) throw failed.unreadable;
    return failed !== undefined && (await release(key));
  }

  async #change(name: string, change: LimitChange): Promise<boolean> {
    if (!(await this.#parts.store.change(name, change))) return false;
    this.#notifyChanged(name, change.kind);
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
    const override = { call, name: readName(call, limit), numbers, targetIn: this.#targetOf(limit, target) };
    if (transaction === undefined && !store.within) intake.warnCannotJoin(`limits.${call}`);
    const given = transaction ?? (store.within ? undefined : false);
    return await intake.choose({ name: `limits.${call}`, isAction: true }, given, (chosen) =>
      isPassed(chosen) ? this.#overrideWithin(override, chosen) : this.#writeOverride(override),
    );
  }

  async #writeOverride({ call, name, numbers, targetIn }: Override): Promise<boolean> {
    const { store } = this.#parts;
    const { shape, target } = await this.#find(call, name, targetIn);
    const { key, tenant } = target;
    if ((key ?? tenant) === undefined)
      return await this.#change(name, numbers ? { kind: 'set', numbers } : { kind: 'clear' });
    // Values from before `perTenant` was turned on or off stay in the other scope, and must be removable.
    const isLeftover = !numbers && key && !tenant !== !shape?.perTenant;
    const hasChanged =
      (isLeftover && (await store.changeKey(name, tenant ? tenantKey(tenant, key) : key, undefined))) ||
      (await store.changeKey(name, overriddenKey(call, shape, target, numbers) ?? '', numbers));
    if (hasChanged) this.#notifyChanged(name, call, target);
    return hasChanged;
  }

  async #overrideWithin({ call, name, numbers, targetIn }: Override, transaction: unknown): Promise<boolean> {
    const { store, intake } = this.#parts;
    let target: LimitTarget | undefined;
    const change = async (inside: unknown): Promise<boolean> => {
      const joined = await store.within?.(inside);
      if (!joined)
        throw ratchetError('LIMITS_UNSUPPORTED', `RatchetLimits.${call}`, 'changes in a transaction');
      // A limit of this process's handlers is declared outside the transaction, so that no worker waits for the commit.
      const shape = (await joined.find(name)) ?? (await joined.find(await this.#requireKnown(call, name)));
      if (!shape) {
        const why =
          'cannot be changed in this transaction, whose snapshot is older than the limit. Run the transaction again.';
        throw ratchetError('INVALID_LIMIT', `RatchetLimits.${call}`, 'limit', name, why);
      }
      target = targetIn(shape);
      return await joined.override({
        limit: name,
        key: overriddenKey(call, shape, target, numbers),
        numbers,
      });
    };
    return await changeWithin(intake, transaction, change, (hasChanged) => {
      if (hasChanged) this.#notifyChanged(name, call, target);
      return hasChanged;
    });
  }

  /** Captures the caller's tenant in the tick of the call. Returns a function that gives that tenant for a `perTenant` limit. */
  #surroundingTenant(): (limit: { readonly perTenant?: boolean | undefined }) => string | undefined {
    try {
      const tenant = this.#parts.maker?.origins.callerTenant();
      return ({ perTenant }) => (perTenant ? tenant : undefined);
    } catch (error) {
      // A call on a limit needs no context, so a `capture` that throws outside a request must not fail it.
      return ({ perTenant }) => {
        if (perTenant && isRatchetError(error, 'INVALID_TENANT')) throw error;
        return undefined;
      };
    }
  }

  /** Adds the surrounding tenant to a target that names none, once the limit's declaration is known. */
  #targetOf(limit: LimitName, given: LimitTarget): TargetIn {
    if (given.tenant !== undefined) return () => given;
    const tenantUnder = this.#surroundingTenant();
    return (shape) => {
      // During a deploy, an older worker can still declare the limit as shared. The call must then not reach all tenants.
      const perTenant =
        shape?.perTenant === true || isPerTenantIn(limit) || this.#isPerTenantHere(shape?.name);
      const tenant = tenantUnder({ perTenant });
      return tenant === undefined ? given : { ...given, tenant, isSurrounding: true };
    };
  }

  #isPerTenantHere(name = ''): boolean {
    const user = this.#parts.handlers?.firstUserOf?.(name);
    return user !== undefined && isPerTenantIn({ name, limits: user.definition.limits } as LimitName);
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

  /** Like `#requireKnown`, but also returns the declaration, and the call's target under that declaration. */
  async #find(call: string, limit: LimitName, targetIn: TargetIn) {
    const { store } = this.#parts;
    const name = readName(call, limit);
    const shape =
      (await store.declarationOf(name)) ?? (await store.declarationOf(await this.#requireKnown(call, name)));
    return { name, shape, target: targetIn(shape) };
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

/** True if the definition of a limit or job says that the limit with its name is `perTenant`. */
function isPerTenantIn(limit: LimitName): boolean {
  if (typeof limit === 'string') return false;
  const { name, limits = [] } = limit as Pick<JobDefinition, 'name' | 'limits'>;
  const own = 'concurrency' in limit ? (limit as LimitDefinition) : limits.find((one) => one.name === name);
  return own?.perTenant === true;
}

function isWholeTenant(limit: LimitShape, target: LimitTarget): target is LimitTarget & { tenant: string } {
  return limit.perTenant === true && target.tenant !== undefined && target.key === undefined;
}

function isStopped({ heldUntil, breaker }: LimitKeyInfo): boolean {
  return (heldUntil ?? breaker) !== undefined;
}

/** Returns the stored key. Rejects a value for one key if all keys share that setting, because it would have no effect. */
function overriddenKey(
  call: string,
  limit: LimitShape | undefined,
  target: LimitTarget,
  numbers: LimitNumbers = {},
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
