/** The variants of `ExecutionContext` for a transactional handler and for a run without a job. `assembleExecution` chooses among them. */
import { ratchetError } from '../../errors/catalogue.js';
import type { JobHandle } from '../../jobs/definition/enqueue-options.js';
import type { TransactionalJobContext } from '../../jobs/definition/job-context.js';
import type { DeclaredTransaction, EntityManager } from '../../jobs/definition/transaction-types.js';
import type { ParentClaim } from '../../jobs/handler-registry.js';
import type { AppTransaction } from '../../store/transactions/transactions.js';
import { ExecutionContext } from './context.js';

/** The context of an execution that runs in a transaction. */
export class TransactionalExecutionContext extends ExecutionContext implements TransactionalJobContext {
  transaction: DeclaredTransaction<unknown>;
  declare manager: EntityManager;

  /** Sets `ctx.transaction` and `ctx.manager`. Called after the transaction has started and before the handler runs. */
  enter({ handle, manager }: Pick<AppTransaction, 'handle' | 'manager'>): void {
    this.transaction = handle;
    const refuse = (): never => {
      throw ratchetError('NO_ENTITY_MANAGER', this.name);
    };
    if (manager) this.manager = manager;
    else Object.defineProperty(this, 'manager', { get: refuse });
  }

  /** A transactional handler cannot have steps. */
  override callRecorder(): undefined {
    return undefined;
  }

  protected override parent(): ParentClaim {
    return { ...super.parent(), transaction: this.transaction };
  }
}

/**
 * The context for a run of a schedule with scope `node`. Such a run has no stored job, so methods that need a job fail,
 * and progress is not saved.
 */
export class NodeRunContext extends ExecutionContext {
  protected override emitHere(): void {
    throw ratchetError('NODE_RUN_HAS_NO_JOB', 'emit', this.scheduleId, 'enqueue a job that emits the values');
  }

  override snooze(): void {
    throw ratchetError('NODE_RUN_HAS_NO_JOB', 'snooze', this.scheduleId, 'return, and wait for the next run');
  }

  override cancel(): never {
    throw ratchetError('NODE_RUN_HAS_NO_JOB', 'cancel', this.scheduleId, 'return, and wait for the next run');
  }

  override enqueue<Result>(): Promise<JobHandle<Result>> {
    const fix = 'inject JobScheduler and enqueue with that';
    return Promise.reject(ratchetError('NODE_RUN_HAS_NO_JOB', 'enqueue', this.scheduleId, fix));
  }
}
