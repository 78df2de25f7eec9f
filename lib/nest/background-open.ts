/**
 * Opens the store for `startup.onDatabaseDown: 'continue'`: at boot if the database replies, and otherwise in the
 * background. store-providers.ts calls this file. No request may reach the store before its migrations and checks have
 * passed, so `guard` makes every earlier request fail as it would in an outage.
 */
import { missingOptionError } from '../encryption/option-check.js';
import { ratchetError } from '../errors/catalogue.js';
import { describeError, errorMessage } from '../errors/describe-error.js';
import type { FencedLeases } from '../store/locks/lock-store.js';
import type { Examination } from '../store/operations/reason-store.js';
import { isOutage, StoreError } from '../store/faults/store-fault.js';
import type { StoreConnection } from '../store/store.js';
import type { Transactions } from '../store/transactions/transactions.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { Alarm, realTime, Waiters, within } from '../support/timing/clock.js';
import { retryDelayMs, type RetryPace } from '../support/timing/retry.js';
import { type Treatments, withTreatments } from '../support/with-members.js';
import type { ResolvedOptions } from './resolve-options.js';

/** The boot waits this long for the first reply of the database. */
const FIRST_REPLY_MS = 3_000;
const AFTER_OUTAGE: RetryPace = { firstMs: 100, maxMs: 2_000, jitter: 0.5 };
/** Somebody must fix an error such as a wrong password, and each attempt adds a line to the server's log. */
const AFTER_FAULT: RetryPace = { firstMs: 500, maxMs: 15_000, jitter: 0.5 };
const KEEP_ALIVE_MS = 60_000;

/** The reasons why a member of the store needs no guard. */
type Unguarded = 'sends no request' | 'opens or closes' | 'needs a running node' | 'is for tests';
type Exception = Unguarded | 'is a part' | 'returns a part';

type GuardedPart =
  | StoreConnection[Exclude<keyof StoreConnection, 'name' | 'migrations' | 'transactions' | 'testing'>]
  | Examination
  | FencedLeases;
type KeysWithoutPromise<Part> = Part extends object
  ? {
      [Key in keyof Part]-?: NonNullable<Part[Key]> extends (...parameters: never[]) => Promise<unknown>
        ? never
        : Key;
    }[keyof Part]
  : never;

/**
 * In a guarded part, every method that returns a promise rejects until the store is open. Any other member does not
 * compile until it is listed here.
 */
const EXCEPTIONS: Partial<Record<PropertyKey, Exception>> = {
  features: 'sends no request',
  travel: 'sends no request',
  watchFailovers: 'sends no request',
  noteCommitted: 'sends no request',
  examination: 'is a part',
  fencedLeases: 'returns a part',
} satisfies Record<KeysWithoutPromise<GuardedPart>, Exception>;

export class BackgroundOpen {
  readonly #retry = new Alarm(realTime, { background: true });
  readonly #keepAlive = new Alarm(realTime);
  readonly #opened = new Waiters();
  #state: 'booting' | 'waiting' | 'open' | 'closed' = 'booting';
  #waitingSinceMs = 0;
  /** The error of the last attempt, unless that error was an outage. */
  #fault: Error | undefined;

  constructor(
    private readonly options: Pick<ResolvedOptions, 'startup' | 'encryption' | 'mayLackKeys' | 'spool'>,
    private readonly logger: EngineLogger,
  ) {}

  /** Says how long the app has run without its store, and why. Undefined once the store is open. */
  get waiting(): { readonly sinceMs: number; readonly fault: string | undefined } | undefined {
    if (this.#state !== 'waiting') return undefined;
    const sinceMs = Math.round(realTime.monotonicMs() - this.#waitingSinceMs);
    return { sinceMs, fault: this.#fault && errorMessage(this.#fault) };
  }

  /** Resolves when the store is open, and never if the store is closed first. */
  whenOpen(keepsProcessAlive: boolean): Promise<void> {
    if (keepsProcessAlive && this.#state === 'waiting') this.#holdProcess();
    return this.#opened.wait(this.#state === 'open');
  }

  /** Returns a connection whose requests fail until the store is open. Its `open` does not wait for an outage to end. */
  guard(store: StoreConnection): StoreConnection {
    return withTreatments(store, {
      name: 'sends no request',
      databaseName: 'sends no request',
      jobs: this.#guardPart(store.jobs),
      queue: this.#guardPart(store.queue),
      nodes: this.#guardPart(store.nodes),
      locks: this.#guardPart(store.locks),
      buckets: this.#guardPart(store.buckets),
      schedules: this.#guardPart(store.schedules),
      limits: this.#guardPart(store.limits),
      steps: this.#guardPart(store.steps),
      streams: this.#guardPart(store.streams),
      waitGraph: this.#guardPart(store.waitGraph),
      statistics: this.#guardPart(store.statistics),
      tallies: this.#guardPart(store.tallies),
      reasons: this.#guardPart(store.reasons),
      actions: this.#guardPart(store.actions),
      dataKeys: this.#guardPart(store.dataKeys),
      archive: this.#guardPart(store.archive),
      transactions: store.transactions && this.#guardTransactions(store.transactions),
      migrations: 'opens or closes',
      location: 'opens or closes',
      disconnect: 'opens or closes',
      testing: 'is for tests',
      heartbeatThread: 'needs a running node',
      upkeep: 'needs a running node',
      coordinator: 'sends no request',
      repairFor: 'sends no request',
      load: 'sends no request',
      watchRequests: 'sends no request',
      countConnections: async (coordinator) =>
        this.#state === 'open' ? await store.countConnections?.(coordinator) : undefined,
      open: () => this.#openAtBoot(store),
      close: () => {
        if (this.#state !== 'open') this.#state = 'closed';
        this.#retry.clear();
        this.#keepAlive.clear();
        return store.close();
      },
    } satisfies Treatments<StoreConnection, Unguarded>);
  }

  #guardTransactions(transactions: Transactions): Transactions {
    return withTreatments(transactions, {
      join: (handle, job) => {
        if (this.#state !== 'open') throw this.#refusal();
        return transactions.join(handle, job);
      },
      forHandlers: 'needs a running node',
      close: 'opens or closes',
      isOpen: 'sends no request',
      pin: 'sends no request',
      continuationOf: 'sends no request',
      context: 'sends no request',
      surroundingCallback: 'sends no request',
      openedByHandler: 'sends no request',
      watchRollback: 'sends no request',
      setUpError: 'sends no request',
      faultIn: 'sends no request',
    } satisfies Treatments<Transactions, Unguarded>);
  }

  #guardPart<Part extends object>(part: Part): Part {
    // A `Proxy` may not replace the members of a frozen target.
    return new Proxy(Object.isFrozen(part) ? (Object.create(part) as Part) : part, {
      get: (_, key): unknown => {
        const member: unknown = Reflect.get(part, key);
        if (key in Object.prototype) return member;
        const exception = EXCEPTIONS[key];
        if (exception === 'is a part') return this.#guardPart(member as object);
        if (typeof member !== 'function') return member;
        return (...parameters: unknown[]): unknown => {
          if (this.#state !== 'open' && !exception) return Promise.reject(this.#refusal());
          const result: unknown = Reflect.apply(member, part, parameters);
          return exception === 'returns a part' ? this.#guardPart(result as object) : result;
        };
      },
    });
  }

  #refusal(): Error {
    if (this.#state === 'closed') return ratchetError('STORE_CLOSED');
    const message =
      'STORE_FAULT: The database cannot be reached: it has not been available since the app started. ' +
      'Ratchet keeps trying to connect.';
    return this.#fault ?? new StoreError('unavailable', message, undefined);
  }

  /** A database that replies gets up to `startup.timeout` for its migrations, so that a normal boot ends with an open store. */
  async #openAtBoot(store: StoreConnection): Promise<void> {
    const { timeoutMs } = this.options.startup;
    const reply = firstReply(store);
    const attempt = reply.then(() => this.#open(store));
    const isInTime =
      (await within(realTime, Math.min(FIRST_REPLY_MS, timeoutMs), store.migrations ? reply : attempt)) &&
      (await within(realTime, timeoutMs, attempt));
    let cause = 'It has not replied in time.';
    try {
      if (isInTime) await attempt;
    } catch (error) {
      if (!isDown(error)) throw error;
      cause = `The error was: ${errorMessage(error)}`;
    }
    if (this.#state !== 'booting') return;
    this.#state = 'waiting';
    this.#waitingSinceMs = realTime.monotonicMs();
    this.logger.warn('DATABASE_UNREACHABLE', {
      spool: this.options.spool && 'New jobs go to the spool.',
      cause,
    });
    this.#retryAfter(attempt, store, 1);
  }

  async #open(store: StoreConnection): Promise<void> {
    await store.open();
    if (this.#state === 'waiting') await this.#checkEncryption(store);
    if (this.#state === 'closed') return;
    if (this.#state === 'waiting') this.logger.log('The database is available now, so Ratchet starts.');
    this.#state = 'open';
    this.#keepAlive.clear();
    this.#opened.notify();
  }

  /**
   * A normal boot fails if the database is encrypted and the option `encryption` is missing. This app is already
   * running, and its enqueues would store plain values, so the store must keep rejecting all calls instead.
   */
  async #checkEncryption({ dataKeys }: StoreConnection): Promise<void> {
    if (this.options.encryption || this.options.mayLackKeys) return;
    // As at boot, a role without the grant for the data keys may still enqueue.
    const keys = await dataKeys.list().catch((error: unknown) => {
      if (isSetUpFault(error)) return [];
      throw error;
    });
    if (keys.length > 0) throw missingOptionError();
  }

  #retryAfter(attempt: Promise<void>, store: StoreConnection, failures: number): void {
    attempt.catch((error: unknown) => {
      if (this.#state !== 'waiting') return;
      const fault = isDown(error) ? undefined : (error as Error);
      const isNew = fault && errorMessage(fault) !== this.waiting?.fault;
      if (isNew) {
        this.logger.error(
          'The database is reachable now, but Ratchet cannot use it, so no jobs run and calls fail. ' +
            `Fix this error. Ratchet keeps trying. The error was: ${errorMessage(fault)}`,
        );
      }
      this.#fault = fault;
      const count = isNew ? 1 : failures;
      const tryAgain = (): void => {
        const next = firstReply(store).then(() => this.#open(store));
        this.#retryAfter(next, store, count + 1);
      };
      this.#retry.set(retryDelayMs(fault ? AFTER_FAULT : AFTER_OUTAGE, count), tryAgain);
    });
  }

  /** A worker without an HTTP server has nothing else that keeps its process running between two attempts. */
  #holdProcess(): void {
    this.#keepAlive.set(KEEP_ALIVE_MS, () => this.#holdProcess());
  }
}

/** Resolves when the database has replied, even with an error. `open` then decides whether that error matters. */
async function firstReply({ migrations }: StoreConnection): Promise<void> {
  try {
    await migrations?.version();
  } catch (error) {
    if (isDown(error)) throw error;
  }
}

function isDown(error: unknown): boolean {
  return isOutage(error) || describeError(error).code === 'DATABASE_UNAVAILABLE';
}

function isSetUpFault(error: unknown): boolean {
  return (error as Partial<StoreError> | undefined)?.refused === 'set_up';
}
