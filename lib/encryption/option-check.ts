/**
 * Keeps a process that lacks the option `encryption` from storing plain values in an encrypted database. The store itself
 * rejects a worker without the option, so this check is for processes with `worker: false`. It reads the data keys once:
 * at boot, or else at the first write.
 *
 * A process that started before encryption did is not checked again, because a deploy must not fail the app's requests.
 */
import type { OnApplicationBootstrap } from '@nestjs/common';
import { ratchetError, type RatchetErrorOf } from '../errors/catalogue.js';
import type { ScheduleStore, SchedulesWithin } from '../store/schedules/schedule-store.js';
import { isOutage } from '../store/faults/store-fault.js';
import type { StoreConnection } from '../store/store.js';
import { realTime, within } from '../support/timing/clock.js';
import { withMembers } from '../support/with-members.js';
import type { KeyRing } from './key-ring.js';
import { type ScheduleWrappers, type WithinWrappers, wrapStore } from './wrap-store.js';

/** The boot, and a write before the check has ended, wait at most this long for the check. */
const MAX_WAIT_MS = 1_000;

export class EncryptionOptionCheck implements OnApplicationBootstrap {
  #refusal: Error | undefined;
  #reading: Promise<void> | undefined;
  #isDone = false;

  /** @param connectsLazily - True if the app's start must send no request to the database. */
  constructor(
    private readonly keys: KeyRing,
    private readonly connectsLazily: boolean,
  ) {}

  async onApplicationBootstrap(): Promise<void> {
    if (this.connectsLazily) return;
    await within(realTime, MAX_WAIT_MS, this.#start());
    if (this.#refusal) throw missingOptionError();
  }

  guardStore(store: StoreConnection): StoreConnection {
    const { jobs, steps, transactions } = store;
    return wrapStore<'client writes'>(store, {
      jobs: {
        insert: (given, transaction) => this.#before(transaction, () => jobs.insert(given, transaction)),
        restore: (given) => this.#before(undefined, () => jobs.restore(given)),
      },
      steps: {
        signal: (signal, transaction) => this.#before(transaction, () => steps.signal(signal, transaction)),
        post: (signal, transaction) => this.#before(transaction, () => steps.post(signal, transaction)),
      },
      transactions: transactions && {
        join: (handle, job) => {
          void this.#start();
          // Without the job, the engine calls `insert` afterwards, which rejects.
          return transactions.join(handle, this.#refusal ? undefined : job);
        },
      },
    });
  }

  guardSchedules(store: ScheduleStore): ScheduleStore {
    const within = store.within?.bind(store);
    return withMembers(store, {
      write: (writes) => this.#before(undefined, () => store.write(writes)),
      trigger: (request) => this.#before(undefined, () => store.trigger(request)),
      within:
        within &&
        (async (transaction): Promise<SchedulesWithin> => {
          const inside = await within(transaction);
          return withMembers(inside, {
            write: (writes) => this.#before(transaction, () => inside.write(writes)),
            trigger: (request) => this.#before(transaction, () => inside.trigger(request)),
          } satisfies WithinWrappers<'client writes'>);
        }),
    } satisfies ScheduleWrappers<'client writes'>);
  }

  /** A write in a transaction does not wait, because that transaction may hold the only connection of the pool. */
  async #before<T>(transaction: unknown, write: () => Promise<T>): Promise<T> {
    const reading = this.#start();
    if (!this.#isDone && transaction === undefined) await within(realTime, MAX_WAIT_MS, reading);
    if (this.#refusal) throw this.#refusal;
    return await write();
  }

  /** Starts the check unless it has been started. Never rejects. */
  #start(): Promise<void> {
    return (this.#reading ??= this.#read());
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

export function missingOptionError(): RatchetErrorOf<'INVALID_OPTION'> {
  const problem =
    'is missing, but the jobs in this database are encrypted. Set the option as in the other processes of the app. ' +
    'To stop using encryption, see "Turning encryption off" in node_modules/nestjs-ratchet/docs/security.md.';
  return ratchetError('INVALID_OPTION', [{ option: 'encryption', problem }]);
}
