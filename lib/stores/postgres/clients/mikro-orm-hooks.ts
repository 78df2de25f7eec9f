/**
 * Fires the transaction hooks of MikroORM for a transactional handler or step. `mikro-orm.ts` calls this file. MikroORM
 * begins and ends the transaction outside the job's context, so each hook is moved to where a request would have it. A hook
 * fires once, in the usual order, and with the arguments that the app's version of MikroORM gives it.
 */
import type { MikroOrmHandle } from '../../../jobs/definition/transaction-types.js';
import type { EventManager } from '../../../store/transactions/mikro-orm-ends.js';
import { type FireHooks, logFailedHook } from './client.js';

export interface Fork extends MikroOrmHandle {
  flush(): Promise<void>;
  /** The fork of a transaction has an event manager of its own. */
  getEventManager(): EventManager;
  setTransactionContext(transaction: unknown): void;
}

export class TransactionHooks {
  readonly #dispatch: EventManager['dispatchEvent'];
  /** The arguments of the hooks of the start, by event. Later hooks get the same arguments as `afterTransactionStart`. */
  readonly #startArguments = new Map<string, unknown>();
  #started: Promise<void> | undefined;
  #fireAtEnd: FireHooks | undefined;
  /** True while hooks run without the job's transaction. A flush then has a transaction of its own, with the usual hooks. */
  #isDetached = false;

  /** Call this before MikroORM begins the transaction. */
  constructor(private readonly fork: Fork) {
    const events = fork.getEventManager();
    this.#dispatch = events.dispatchEvent.bind(events);
    events.dispatchEvent = (event, ...rest) =>
      this.#isDetached || !event.includes('Transaction')
        ? this.#dispatch(event, ...rest)
        : this.#intercept(event, rest[0]);
  }

  /** Fires the hooks of the start. Only the first call has an effect. */
  start(fire: FireHooks): Promise<void> {
    return (this.#started ??= this.#detached(async () => {
      for (const [event, args] of this.#startArguments) await fire(() => this.#dispatch(event, args));
    }));
  }

  async beforeCommit(): Promise<void> {
    await this.#dispatch('beforeTransactionCommit', this.#startArguments.get('afterTransactionStart'));
  }

  /** Makes the remaining hooks run through `fire`. Call this directly before the commit or rollback. */
  bind(fire: FireHooks): void {
    this.#fireAtEnd = fire;
    // MikroORM flushes before its commit. That flush has already run, and nothing may follow the job's outcome.
    this.fork.flush = () => Promise.resolve();
  }

  #intercept(event: string, args: unknown): unknown {
    if (event.endsWith('Start')) return void this.#startArguments.set(event, args);
    // A transaction that no job has got has fired no hook of the start, so it fires none of the end.
    if (event === 'beforeTransactionCommit' || !this.#started) return undefined;
    return this.#fireAtEnd?.(async () => {
      Reflect.deleteProperty(this.fork, 'flush');
      const fireHooks = () => this.#dispatch(event, args);
      try {
        await (event === 'beforeTransactionRollback' ? fireHooks() : this.#detached(fireHooks));
      } catch (error) {
        logFailedHook(event, error);
      }
    });
  }

  /** The fork has no transaction before its start. After its end, MikroORM would leave the ended transaction there. */
  async #detached(work: () => unknown): Promise<void> {
    const transaction = this.fork.getTransactionContext();
    this.fork.setTransactionContext(undefined);
    this.#isDetached = true;
    try {
      await work();
    } finally {
      this.#isDetached = false;
      this.fork.setTransactionContext(transaction);
    }
  }
}
