/** Implements `RatchetInstances`, through which an app reaches its instances by name, by group or by key. */
import { JobScheduler } from '../../client/job-scheduler.js';
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import type { RatchetEventName } from '../../events/ratchet-event-map.js';
import { type RatchetEventListener, RatchetEvents } from '../../events/ratchet-events.js';
import { DEFAULT_INSTANCE, knownNames } from '../../jobs/rules/instance-route.js';
import { hasMethods } from '../../support/input/shapes.js';
import { type DrainOptions, RatchetRuntime } from '../../worker/runtime.js';
import type { InstanceDirectory, InstanceEntry } from './instance-directory.js';
import { pickByKey } from './rendezvous.js';
import { argumentRefusal } from '../../support/input/option-section.js';

/** One instance of Ratchet, which one call of `RatchetModule.forRoot` created. Get it from {@link RatchetInstances}. */
export interface RatchetInstance {
  /** The option `name`, or `'default'` for the instance without a name. */
  readonly name: string;
  /** The option `group`, if the instance has one. */
  readonly group: string | undefined;
  readonly scheduler: JobScheduler;
  /**
   * Returns this instance's own provider, such as its `RecurringScheduler`, `RatchetLimits` or `RatchetMonitor`. Throws
   * if the token is not one of Ratchet's.
   */
  get<T>(token: string | symbol | (abstract new (...parameters: never[]) => T)): T;
}

/**
 * Gives access to all instances of Ratchet in this app. Every app can inject it, even an app with a single instance.
 *
 * @example
 * ```ts
 * await instances.get('billing').scheduler.enqueue(Charge, { invoiceId });
 * await instances.pick('shards', accountId).scheduler.enqueue(SyncAccount, { accountId });
 * ```
 *
 * @hideconstructor
 */
export class RatchetInstances {
  readonly #directory: InstanceDirectory;
  readonly #byName: ReadonlyMap<string, RatchetInstance>;

  constructor(directory: InstanceDirectory) {
    this.#directory = directory;
    this.#byName = new Map(directory.entries.map((entry) => [entry.name, instanceOf(entry)]));
  }

  /**
   * Returns the instance with this name. Without a name, returns the default instance.
   *
   * @throws An error with the code `UNKNOWN_INSTANCE` if the app has no such instance.
   */
  get(name: string = DEFAULT_INSTANCE): RatchetInstance {
    return this.#byName.get(this.#directory.entry(name).name) as RatchetInstance;
  }

  /**
   * Returns all instances, or the instances of one group. The default instance comes first, and the others follow by
   * name.
   *
   * @throws An error with the code `UNKNOWN_INSTANCE` if the app has no such group.
   */
  list(group?: string): RatchetInstance[] {
    return group === undefined ? [...this.#byName.values()] : this.#membersOf(group);
  }

  /**
   * Returns the instance of a group that is responsible for a key, even if its database is down. The result depends
   * only on the key and on the names in the group, so it is the same in every process and in every release. A new
   * instance takes over an equal share of the keys, and all other keys stay where they are.
   *
   * The chosen instance is the one with the highest SHA-256 of `<name>:<key>`.
   *
   * @param key - A non-empty string, an integer or an ObjectId. Each is the same key as its string, as with `7` and `'7'`.
   * @throws `INVALID_OPTION` if the key is invalid.
   * @throws An error with the code `UNKNOWN_INSTANCE` if the app has no such group.
   */
  pick(group: string, key: string | number | bigint | { toHexString(): string }): RatchetInstance {
    const members = this.#membersOf(group);
    const id = hasMethods(key, 'toHexString') ? (key as { toHexString(): unknown }).toHexString() : key;
    if (typeof id === 'string' ? id !== '' : typeof id === 'bigint' || Number.isSafeInteger(id))
      return pickByKey(members, String(id));
    const allowed = 'a non-empty string, a safe integer, a bigint or an ObjectId';
    throw argumentRefusal('RatchetInstances.pick')('key', key, allowed);
  }

  /**
   * Works like {@link RatchetEvents.on}, but for the events of all instances. The events of a named instance have its
   * name in `instance`.
   *
   * @returns A function that removes the listener.
   */
  on<N extends RatchetEventName>(name: N, listener: RatchetEventListener<N>): () => void {
    const removers = this.list().map((instance) => instance.get(RatchetEvents).on(name, listener));
    return () => {
      for (const remove of removers) remove();
    };
  }

  /** Calls {@link RatchetRuntime.drain} on all instances at the same time. Never rejects. */
  async drain(options?: DrainOptions): Promise<void> {
    await Promise.all(this.list().map((instance) => instance.get(RatchetRuntime).drain(options)));
  }

  #membersOf(group: string): RatchetInstance[] {
    const members = this.list().filter(
      (instance) => instance.group !== undefined && instance.group === group,
    );
    if (members.length > 0) return members;
    throw ratchetError(
      'UNKNOWN_INSTANCE',
      `This app has no group named ${showValue(group)}. Set the option group in RatchetModule.forRoot(). ` +
        knownNames(this.#directory.entries, group, 'groups'),
    );
  }
}

function instanceOf(entry: InstanceEntry): RatchetInstance {
  const get: RatchetInstance['get'] = (token) => entry.get(token);
  return Object.freeze({ name: entry.name, group: entry.group, scheduler: get(JobScheduler), get });
}
