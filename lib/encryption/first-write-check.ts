/**
 * Keeps a process that lacks the option `encryption` from storing plain jobs in an encrypted database. Most such processes
 * are stopped at boot. A process with `worker: false` and `migrations: 'off'` sends no request at boot, so `encryptedStore`
 * gives it this wrapper, which reads the data keys once, at the first job or signal.
 *
 * A process that started before encryption did is not checked again, because a deploy must not fail the app's requests.
 */
import { isOutage } from '../store/store-fault.js';
import type { StoreConnection } from '../store/store.js';
import { realTime, within } from '../support/timing/clock.js';
import type { KeyRing } from './key-ring.js';
import { override } from './override.js';

/** The first write waits at most this long for the check. */
const MAX_WAIT_MS = 1_000;

export function withFirstWriteCheck(store: StoreConnection, keys: KeyRing): StoreConnection {
  const { jobs, steps, transactions } = store;
  const check = new FirstWriteCheck(keys);
  return override(store, {
    jobs: override(jobs, {
      insert: (given, transaction) => check.before(transaction, () => jobs.insert(given, transaction)),
    }),
    steps:
      steps &&
      override(steps, {
        signal: (signal, transaction) => check.before(transaction, () => steps.signal(signal, transaction)),
      }),
    transactions:
      transactions &&
      override(transactions, {
        // Without the job, the engine inserts it afterwards, through `insert`.
        join: (handle, job) => transactions.join(handle, check.start() ? undefined : job),
      }),
  });
}

class FirstWriteCheck {
  #refusal: Error | undefined;
  #reading: Promise<void> | undefined;
  #isDone = false;

  constructor(private readonly keys: KeyRing) {}

  /** Starts the check unless it has been started. Returns the error for writes if the database is known to be encrypted. */
  start(): Error | undefined {
    this.#reading ??= this.#read();
    return this.#refusal;
  }

  /** A write in a transaction does not wait, because that transaction may hold the only connection of the pool. */
  async before<T>(transaction: unknown, write: () => Promise<T>): Promise<T> {
    this.start();
    if (this.#reading && !this.#isDone && transaction === undefined)
      await within(realTime, MAX_WAIT_MS, this.#reading);
    if (this.#refusal) throw this.#refusal;
    return await write();
  }

  /** After an outage, the next write checks again. Any other failure, such as a missing grant, ends the check. */
  async #read(): Promise<void> {
    try {
      const key = await this.keys.resolveWriteKey();
      if (key !== 'plain') this.#refusal = key as Error;
    } catch (error) {
      if (isOutage(error)) return void (this.#reading = undefined);
    }
    this.#isDone = true;
  }
}
