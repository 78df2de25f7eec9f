/**
 * An Observable that catches the errors of its subscribers and passes them to a callback, even after `pipe()`.
 * `events$` and `watch()` use it. If a subscriber throws or has no `error` callback, plain RxJS rethrows the error
 * asynchronously, which ends the process. A bug in a subscriber, such as a progress bar, must not crash a worker.
 */
import {
  Observable,
  type Observer,
  type Subscriber,
  type Subscription,
  type TeardownLogic,
  type UnaryFunction,
} from 'rxjs';

type Report = (error: unknown) => void;
type Operator = UnaryFunction<Observable<never>, Observable<unknown>>;

export class GuardedObservable<T> extends Observable<T> {
  readonly #report: Report;

  constructor(produce: (subscriber: Subscriber<T>) => TeardownLogic, report: Report) {
    super(produce);
    this.#report = report;
  }

  override pipe(...operators: Operator[]): Observable<never> {
    const piped = super.pipe(...(operators as [])) as Observable<never>;
    return new GuardedObservable((subscriber) => piped.subscribe(subscriber), this.#report);
  }

  override subscribe(
    first?: Partial<Observer<T>> | ((value: T) => void) | null,
    error?: Report | null,
    complete?: (() => void) | null,
  ): Subscription {
    // An RxJS operator subscribes with its own `Subscriber`. That object must not be wrapped, because the operator
    // unsubscribes through it. The operator passes errors on by itself.
    if (first && 'add' in first && 'closed' in first) return super.subscribe(first);
    const observer = typeof first === 'function' || !first ? { next: first, error, complete } : first;
    const report = this.#report;
    return super.subscribe({
      next: (value) => callGuarded(() => observer.next?.(value), report),
      error: (reason) => callGuarded(() => (observer.error ?? report).call(observer, reason), report),
      complete: () => callGuarded(() => observer.complete?.(), report),
    });
  }
}

/** Calls the application's code. If that code throws or returns a promise that rejects, the error goes to `report`. */
export function callGuarded(call: () => unknown, report: Report): void {
  try {
    const result = call();
    if (typeof result === 'object' && result !== null) Promise.resolve(result).then(undefined, report);
  } catch (error) {
    report(error);
  }
}
