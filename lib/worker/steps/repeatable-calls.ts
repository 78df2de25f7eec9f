/**
 * Remembers the steps that a handler has called inside a transaction whose callback the database driver may repeat. After
 * a rollback, the handler uses their names again, which `JobSteps` would otherwise refuse.
 */
import type { StepRecord } from '../../store/steps/step-store.js';
import { whenSettled } from './promise-uses.js';
import type { Replay } from './replay.js';
import type { SurroundingTransactions } from './surrounding-transactions.js';

/** The latest call with a name. */
interface RepeatableCall {
  readonly wasRolledBack: () => boolean;
  /** The record of the name before the call. If the record is still the same, the call has run nothing. */
  readonly before: StepRecord | undefined;
  isPending: boolean;
}

export class RepeatableCalls {
  #byName: Map<string, RepeatableCall> | undefined;

  constructor(
    private readonly replay: Replay,
    private readonly surrounding: Pick<SurroundingTransactions, 'watchRollback'>,
  ) {}

  note(name: string, transaction: unknown, before: StepRecord | undefined, result: Promise<unknown>): void {
    const wasRolledBack = this.surrounding.watchRollback(transaction);
    if (!wasRolledBack) return void this.#byName?.delete(name);
    const call = { wasRolledBack, before, isPending: true };
    const ended = (): void => void (call.isPending = false);
    whenSettled(result, ended);
    (this.#byName ??= new Map()).set(name, call);
  }

  /** Returns the earlier call with this name, if the transaction of that call was rolled back. */
  rolledBack(name: string): RepeatableCall | undefined {
    const earlier = this.#byName?.get(name);
    return earlier?.wasRolledBack() ? earlier : undefined;
  }

  /** Returns the record for a name that comes again after a rollback. A step that ran in that transaction must run again. */
  useAgain(name: string, earlier: RepeatableCall): StepRecord | undefined {
    const { records } = this.replay;
    const record = records.get(name);
    if (record?.needsCommit && record !== earlier.before) records.put({ ...record, isRolledBack: true });
    return records.get(name);
  }
}
