/**
 * Finds the steps that use a transaction which their handler has begun by hand, with `queryRunner.startTransaction()`.
 * `callers-transactions.ts` calls this file. Such a transaction has no callback that shows which code belongs to it. So a
 * step belongs to the transaction from its first statement on the runner, and steps beside the transaction notice nothing.
 */
import { jobStorage, type TransactionUser } from '../../../jobs/current-job.js';
import type { QueryRunnerShape } from '../clients/typeorm.js';

type Method<Result> = (...given: unknown[]) => Result;

interface Runner {
  readonly isTransactionActive: boolean;
  startTransaction: Method<Promise<void>>;
  query: Method<Promise<unknown>>;
}

interface Watched {
  /** The runner's method as it was before this file wrapped it. */
  readonly query: Method<Promise<unknown>>;
  /** The job whose handler has begun the runner's latest transaction. Undefined if a step has begun it. */
  job: object | undefined;
}

const watched = new WeakMap<object, Watched>();

/** Several apps may share a DataSource, and the last one that closes restores its method. */
const wrappings = new WeakMap<object, { readonly users: Set<object>; readonly restore: () => void }>();

/** Watches each runner that a handler creates outside its steps. Returns a function that stops this, and is safe to call twice. */
export function watchRunners(dataSource: object): () => void {
  const wrapping = wrappings.get(dataSource) ?? { users: new Set(), restore: wrapCreation(dataSource) };
  wrappings.set(dataSource, wrapping);
  const stop = (): void => {
    if (!wrapping.users.delete(stop) || wrapping.users.size > 0) return;
    wrappings.delete(dataSource);
    wrapping.restore();
  };
  wrapping.users.add(stop);
  return stop;
}

function wrapCreation(dataSource: object): () => void {
  const name = 'createQueryRunner';
  const own = Reflect.getOwnPropertyDescriptor(dataSource, name);
  function createQueryRunner(this: unknown, ...given: unknown[]): Runner {
    const original = (own?.value ??
      Reflect.get(Object.getPrototypeOf(dataSource) as object, name)) as Method<Runner>;
    const runner = original.apply(this, given);
    if (jobOutsideSteps()) watchStarts(runner);
    return runner;
  }
  Reflect.defineProperty(dataSource, name, { value: createQueryRunner, configurable: true, writable: true });
  return () => {
    // If other code has wrapped the method since, the wrapper stays.
    if (Reflect.get(dataSource, name) !== createQueryRunner) return;
    if (own) Reflect.defineProperty(dataSource, name, own);
    else Reflect.deleteProperty(dataSource, name);
  };
}

/** Ties the calling step to the runner's transaction, if the step's handler has begun that transaction. */
export function enterCallingStep(runner: {
  readonly isTransactionActive: boolean;
}): Promise<unknown> | undefined {
  const job = watched.get(runner)?.job;
  const scope = job && runner.isTransactionActive ? jobStorage.getStore() : undefined;
  if (!scope || scope.job !== job) return undefined;
  return (scope.step as TransactionUser | undefined)?.useTransaction?.(runner);
}

/** Sends a statement of Ratchet, which must not wait for `enterCallingStep`, because that call queues behind Ratchet's calls. */
export function sendDirectly(
  runner: QueryRunnerShape,
  ...given: Parameters<QueryRunnerShape['query']>
): ReturnType<QueryRunnerShape['query']> {
  const query = watched.get(runner)?.query as QueryRunnerShape['query'] | undefined;
  return query ? query(...given) : runner.query(...given);
}

function jobOutsideSteps(): object | undefined {
  const scope = jobStorage.getStore();
  return scope?.step === undefined && scope?.own === undefined ? scope?.job : undefined;
}

function watchStarts(runner: Runner): void {
  const start = runner.startTransaction.bind(runner);
  runner.startTransaction = (...given) => {
    if (!runner.isTransactionActive) (watched.get(runner) ?? watchStatements(runner)).job = jobOutsideSteps();
    return start(...given);
  };
}

function watchStatements(runner: Runner): Watched {
  const query = runner.query.bind(runner);
  runner.query = (...given) => enterCallingStep(runner)?.then(() => query(...given)) ?? query(...given);
  const state = { query, job: undefined };
  watched.set(runner, state);
  return state;
}
