/**
 * RxJS rethrows from a timer what a subscriber throws, and any error that it has no callback for, which ends the process. A worker
 * must not die of a progress bar: this Observable, and all that is piped from it, reports them instead.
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
    // That of an operator, which passes errors on, and unsubscribes through this very object.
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

/** Calls the application's code, and reports what it throws or its promise rejects with. */
export function callGuarded(call: () => unknown, report: Report): void {
  try {
    const result = call();
    if (typeof result === 'object' && result !== null) Promise.resolve(result).then(undefined, report);
  } catch (error) {
    report(error);
  }
}
