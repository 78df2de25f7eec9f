/**
 * Decides which transaction a call uses: the one that was passed, or else the innermost one that the app has begun,
 * or else that of the calling handler or step. The app's transaction is the one that the module option `transaction`
 * finds, or that of a callback such as `dataSource.transaction()`. `Intake` calls this file for the app's writes.
 * A call that stays outside an open transaction, without `transaction: false`, must cause a warning.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { RatchetError } from '../../errors/ratchet-error.js';
import { OwnTransaction } from '../../jobs/own-transaction.js';
import { TransactionCallback } from '../../jobs/transaction-callback.js';
import { at } from '../../support/input/shapes.js';
import type { EngineEvents } from '../../events/engine-events.js';

export interface JoiningCall {
  /** The method as the app knows it, such as `scheduler.enqueue`. */
  readonly name: string;
  /** True for a change other than a new job, batch or signal. */
  readonly isAction?: true;
  readonly isSignal?: true;
  /** True for `ctx.enqueue`, which is bound to the transaction of its handler or step. */
  readonly isChild?: true;
  /** True for a batch, whose write cannot be repeated, because it may read its payloads from a generator. */
  readonly isBatch?: true;
  /** True for `durability: 'buffered'`, which never joins a callback. */
  readonly isBuffered?: boolean;
}

/** Finds the transactions that the app has begun around the calling code. */
export interface AppsTransactions {
  /** Returns the open transaction that the module option `transaction` finds. */
  ambient(): unknown;
  callback(): TransactionCallback | undefined;
  /** Joins a transaction without writing. Rejects as a write would if the transaction cannot take one. */
  probe(handle: unknown): Promise<void>;
}

/** Makes the writes of a call in the transaction of a handle, or separately for `false`. */
export type JoiningWrite<T> = (transaction: unknown) => Promise<T>;

const OPT_OUT = 'To commit separately on purpose, pass transaction: false.';
const OTHER_INSTANCE =
  'The job belongs to another instance of Ratchet. Make the call from a child job, which runs after the commit.';
const CANNOT_JOIN = 'This call cannot join a transaction, so make the call after the commit.';

export class TransactionChoice {
  /** @param events - Also identifies the instance. See `OwnTransaction.instance`. */
  constructor(
    private readonly app: AppsTransactions,
    private readonly events: EngineEvents,
  ) {}

  /** True if an enqueue without the option `transaction` would join a transaction. */
  wouldJoin(call?: Pick<JoiningCall, 'isBuffered'>): boolean {
    const ambient = this.app.ambient();
    if (!call?.isBuffered && this.#callbackToJoin(ambient)) return true;
    const own = ownUnlessNested(ambient);
    return own && this.#mayJoin(own) ? own.isOpen : ambient !== undefined;
  }

  /** Calls `write` in the same tick, while the caller's transaction is current, unless that transaction is committing. */
  run<T>(call: JoiningCall, given: unknown, write: JoiningWrite<T>): Promise<T> {
    if (!TransactionCallback.hasAny) return this.#run(call, given, write);
    return this.#run(call, given, async (transaction) => {
      const callback = TransactionCallback.of(transaction);
      const result = await write(transaction);
      if (callback) for (const id of idsOfCreated(call, result)) callback.noteHeld(id);
      return result;
    });
  }

  /** Warns if an action that always commits separately is called inside a transaction. */
  warnCannotJoin(name: string, fix = CANNOT_JOIN): void {
    const ambient = this.#ambientOfAction(false);
    this.#warn(name, this.#callbackToJoin(ambient)?.handle ?? ambient, fix);
  }

  async #run<T>(call: JoiningCall, given: unknown, write: JoiningWrite<T>): Promise<T> {
    if (given !== undefined) {
      const own = ownUnlessNested(given);
      if (call.isChild && own?.isLeft && !own.isOpen) throw tooLateForChild(own);
      return await (own?.isOpen && this.#mayJoin(own) ? joinOwn(own, call, write) : write(given));
    }
    const ambient = call.isAction ? this.#ambientOfAction(true) : this.app.ambient();
    const callback = call.isBuffered ? undefined : this.#callbackToJoin(ambient);
    if (callback) return await this.#joinCallback(callback, call, write);
    const own = ownUnlessNested(ambient);
    if (own && (this.#mayJoin(own) || (ambient !== undefined && own.isCommitting)))
      return await joinOwn(own, call, write);
    if (ambient !== undefined) return await write(ambient);
    this.#warn(call.name, ambient, `${OTHER_INSTANCE} ${OPT_OUT}`);
    return await write(false);
  }

  /** Returns the surrounding callback, unless the module option `transaction` has found that transaction or an inner one. */
  #callbackToJoin(ambient: unknown): TransactionCallback | undefined {
    const callback = this.app.callback();
    return callback && !callback.isReadOnly && innermost(callback, ambient) !== ambient
      ? callback
      : undefined;
  }

  async #joinCallback<T>(
    callback: TransactionCallback,
    call: JoiningCall,
    write: JoiningWrite<T>,
  ): Promise<T> {
    const { handle } = callback;
    try {
      return await callback.track(
        call.isBatch ? this.app.probe(handle).then(() => write(handle)) : write(handle),
      );
    } catch (error) {
      // The statement that joins a transaction also shows whether the transaction is read-only, and writes nothing then.
      if (!callback.isReadOnly) throw error;
      return await this.#run(call, undefined, write);
    }
  }

  #mayJoin(own: OwnTransaction): boolean {
    return own.instance === this.events;
  }

  /** Apps also take actions at boot, and their option `transaction` may throw outside a request. */
  #ambientOfAction(wouldJoin: boolean): unknown {
    try {
      return this.app.ambient();
    } catch (error) {
      if (wouldJoin && error instanceof RatchetError) throw error;
      return undefined;
    }
  }

  #warn(name: string, ambient: unknown, fix: string): void {
    const own = ownUnlessNested(ambient);
    if (!own && ambient === undefined) return;
    const where = own ? `the transaction of job "${own.jobName}"` : 'a transaction';
    this.events.logger
      .named('RatchetTransaction')
      .warn('COMMITS_SEPARATELY', { call: `${name} was called inside ${where}`, fix });
  }
}

/** Returns the handle of the inner one of two transactions around the calling code. Either one may be missing. */
export function innermost(callback: TransactionCallback | undefined, ambient: unknown): unknown {
  return callback && (ambient === undefined || callback.isInside(ambient)) ? callback.handle : ambient;
}

/** An enqueue returns one or more handles. The handle of a batch has no `created`, because a batch is always new. */
function idsOfCreated(call: JoiningCall, result: unknown): string[] {
  const created = call.isAction ? [] : [result].flat().filter((handle) => at(handle, 'created') !== false);
  return created.map((handle) => at(handle, 'id')).filter((id) => typeof id === 'string');
}

/** Returns the transaction of the calling handler or step, unless `handle` is another one or the caller has left it. */
function ownUnlessNested(handle: unknown): OwnTransaction | undefined {
  const own = OwnTransaction.current();
  return (handle === undefined ? !own?.isLeft : handle === own?.handle) ? own : undefined;
}

function tooLateForChild({ jobName }: OwnTransaction): Error {
  return ratchetError(
    'TRANSACTION_NOT_ACTIVE',
    `transaction of job "${jobName}"`,
    'has ended, so ctx.enqueue has saved nothing',
    'In a hook after the commit or rollback, and in work that nobody awaits, use JobScheduler instead.',
  );
}

async function joinOwn<T>(own: OwnTransaction, call: JoiningCall, write: JoiningWrite<T>): Promise<T> {
  if (own.isOpen) {
    if (call.isSignal) own.hasSignal = true;
    const result = await own.track(write(own.handle));
    for (const id of idsOfCreated(call, result)) own.noteHeld(id);
    return result;
  }
  if (!own.isAborted && (await own.committed)) return await write(false);
  throw ratchetError(
    'TRANSACTION_NOT_ACTIVE',
    `transaction of job "${own.jobName}"`,
    `was rolled back or aborted, so ${call.name} has saved nothing`,
    `Await the call inside the handler or step. ${OPT_OUT}`,
  );
}
