/**
 * Keeps a transaction callback from waiting for a job or batch that cannot end before the callback's own commit.
 * `result()` of both kinds of handle calls this file. The callback may still take the promise, to await it afterwards.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { currentJob } from '../../jobs/current-job.js';
import { TransactionCallback } from '../../jobs/transaction-callback.js';
import type { JobArrival } from '../../store/transactions/transaction-end.js';

/** Returns the promise of `wait`. Code inside a callback that holds `id` gets `RESULT_OF_UNCOMMITTED` if it awaits that promise. */
export function resultOutsideCallback<T>(
  id: string,
  arrival: JobArrival | undefined,
  wait: () => Promise<T>,
): Promise<T> {
  const isHeld = (): boolean => TransactionCallback.holds(id, (handle) => arrival?.holds(id, handle));
  if (!TransactionCallback.hasAny || !isHeld()) return wait();
  let waiting: Promise<T> | undefined;
  return new ChosenPromise(() =>
    isHeld()
      ? Promise.reject(ratchetError('RESULT_OF_UNCOMMITTED', id, currentJob()?.name))
      : (waiting ??= wait()),
  );
}

/** Stands for the promise that `choose` returns in the async context of each caller. `await` calls `then` on a subclass. */
class ChosenPromise<T> extends Promise<T> {
  static override readonly [Symbol.species] = Promise;

  constructor(private readonly choose: () => Promise<T>) {
    super(() => undefined);
  }

  // oxlint-disable-next-line unicorn/no-thenable
  override then<Value = T, Caught = never>(
    onValue?: ((value: T) => Value | PromiseLike<Value>) | null,
    onError?: ((reason: unknown) => Caught | PromiseLike<Caught>) | null,
  ): Promise<Value | Caught> {
    return this.choose().then(onValue, onError);
  }
}
