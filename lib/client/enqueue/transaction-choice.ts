/**
 * Decides which transaction a call uses: the one that was passed, or else the one that the module option `transaction`
 * finds, or else that of the calling handler or step. `Intake` calls this file for the app's writes.
 * A call that stays outside an open transaction, without `transaction: false`, must cause a warning.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { RatchetError } from '../../errors/ratchet-error.js';
import { OwnTransaction } from '../../jobs/own-transaction.js';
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
    private readonly ambient: () => unknown,
    private readonly events: EngineEvents,
  ) {}

  /** True if an enqueue without the option `transaction` would join a transaction. */
  wouldJoin(): boolean {
    const ambient = this.ambient();
    const own = ownUnlessNested(ambient);
    return own && this.#mayJoin(own) ? own.isOpen : ambient !== undefined;
  }

  /** Calls `write` in the same tick, while the caller's transaction is current, unless that transaction is committing. */
  async run<T>(call: JoiningCall, given: unknown, write: JoiningWrite<T>): Promise<T> {
    if (given !== undefined) {
      const own = ownUnlessNested(given);
      if (call.isChild && own?.isLeft && !own.isOpen) throw tooLateForChild(own);
      return await (own?.isOpen && this.#mayJoin(own) ? joinOwn(own, call, write) : write(given));
    }
    const ambient = call.isAction ? this.#ambientOfAction(true) : this.ambient();
    const own = ownUnlessNested(ambient);
    if (own && (this.#mayJoin(own) || (ambient !== undefined && own.isCommitting)))
      return await joinOwn(own, call, write);
    if (ambient !== undefined) return await write(ambient);
    this.#warn(call.name, ambient, `${OTHER_INSTANCE} ${OPT_OUT}`);
    return await write(false);
  }

  /** Warns if an action that always commits separately is called inside a transaction. */
  warnCannotJoin(name: string, fix = CANNOT_JOIN): void {
    this.#warn(name, this.#ambientOfAction(false), fix);
  }

  #mayJoin(own: OwnTransaction): boolean {
    return own.instance === this.events;
  }

  /** Apps also take actions at boot, and their option `transaction` may throw outside a request. */
  #ambientOfAction(wouldJoin: boolean): unknown {
    try {
      return this.ambient();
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
    // An enqueue returns one or more handles. The handle of a batch has no `created`, because a batch is always new.
    for (const handle of call.isAction ? [] : [result].flat()) {
      const id = at(handle, 'id');
      if (typeof id === 'string' && at(handle, 'created') !== false) own.noteHeld(id);
    }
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
