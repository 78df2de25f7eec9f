/**
 * Declares `StartupCoordinator`, which apps inject to run a startup task on only one replica. `RatchetModule` provides
 * the implementation that uses leases, and the test kit provides the implementation for a single process.
 */
import { randomInt } from 'node:crypto';
import { ratchetError } from '../errors/catalogue.js';
import { accept, type InputRefusal, type InputRule, readInput } from '../support/input/reader.js';
import type { Duration } from '../support/input/values.js';
import type { NodeRef } from '../store/nodes/membership.js';
import type { LockStore } from '../store/locks/lock-store.js';

/**
 * Lets a single replica run a startup task that would be wasteful, or cause too much load, if every replica ran it. You
 * can call it from any lifecycle hook, also with `worker: false`.
 *
 * This class only saves work, and does not guarantee mutual exclusion. After `ttl`, another replica may start the task
 * even if the first replica is still running it.
 *
 * @example One replica fills the cache. Replicas that start within the next ten minutes skip this task.
 * ```ts
 * @Injectable()
 * class CacheWarmer implements OnApplicationBootstrap {
 *   constructor(
 *     private readonly startup: StartupCoordinator,
 *     private readonly cache: ProductCache,
 *   ) {}
 *
 *   async onApplicationBootstrap(): Promise<void> {
 *     if (!(await this.startup.tryAcquire('warm products', '10m'))) return;
 *     try {
 *       await this.cache.fill();
 *     } catch (error) {
 *       // Let the next replica try at once.
 *       await this.startup.release('warm products');
 *       throw error;
 *     }
 *   }
 * }
 * ```
 */
export abstract class StartupCoordinator {
  /**
   * Tries to reserve a task for this process. Returns `true` if this process should run the task. If this process
   * already holds the reservation, the result is `true` and the reservation is extended to `ttl` from now.
   *
   * @param action - The name of the task, with at most 200 characters. All replicas must use the same name.
   * @param ttl - How long other processes are kept from the task, unless you call `release`. A number of milliseconds
   * or a string such as `'10m'`, at least 1 ms.
   * @throws `INVALID_STARTUP_ACTION` if an argument is invalid.
   * @throws StoreError if the database is unreachable.
   */
  abstract tryAcquire(action: string, ttl: Duration): Promise<boolean>;
  /**
   * Releases the reservation, so that another process may run the task. Does nothing if this process does not hold the
   * reservation.
   *
   * @throws `INVALID_STARTUP_ACTION` if `action` is invalid.
   * @throws StoreError if the database is unreachable.
   */
  abstract release(action: string): Promise<void>;
}

const ACTION_LENGTH = 200;
/** The prefix of the lease names, which keeps the app's task names from colliding with Ratchet's own leases. */
const PREFIX = 'startup:';
/**
 * The exclusive upper bound for the random number that `processRef` uses in place of a node's epoch. It is within the
 * range that `randomInt` accepts.
 */
const EPOCHS = 2 ** 47;

/**
 * Returns the identity under which this process holds leases. A lease owner is normally a node id plus an epoch, which
 * the node gets when it registers. At startup, or with `worker: false`, there is no epoch, so a random negative number
 * is used. Real epochs are positive, so this number never matches a real node.
 */
export function processRef(nodeId: string): NodeRef {
  return { id: nodeId, epoch: String(-randomInt(1, EPOCHS)) };
}

/** The default `StartupCoordinator`, which reserves each task with a lease in the `LockStore`. */
export class LeaseStartupCoordinator extends StartupCoordinator {
  readonly #locks: LockStore;
  readonly #process: NodeRef;

  constructor(locks: LockStore, nodeId: string) {
    super();
    this.#locks = locks;
    this.#process = processRef(nodeId);
  }

  override async tryAcquire(action: string, ttl: Duration): Promise<boolean> {
    const name = nameOf(action);
    const allowed =
      "a duration of at least 1 ms (a number of milliseconds, or a string such as '30s' or '10m')";
    const ttlMs = readArgument('ttl', ttl, accept.durationIn(1, Infinity, allowed));
    return this.#locks.tryLock(name, ttlMs, this.#process);
  }

  override async release(action: string): Promise<void> {
    await this.#locks.release(nameOf(action), this.#process);
  }
}

/**
 * A `StartupCoordinator` for tests without a database. It assumes a single process, so `tryAcquire` always succeeds.
 */
export class LoneStartupCoordinator extends StartupCoordinator {
  override tryAcquire(): Promise<boolean> {
    return Promise.resolve(true);
  }

  override release(): Promise<void> {
    return Promise.resolve();
  }
}

function nameOf(action: unknown): string {
  return PREFIX + readArgument('action', action, accept.text(ACTION_LENGTH));
}

function readArgument<T>(name: 'action' | 'ttl', given: unknown, rule: InputRule<T>): T {
  const refusal: InputRefusal = (_, value, allowed) =>
    ratchetError('INVALID_STARTUP_ACTION', name, value, allowed);
  return readInput(given, name, refusal, rule);
}
