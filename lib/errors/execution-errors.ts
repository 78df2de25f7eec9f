/** Errors of a running job: what handlers throw, why they are aborted, and what goes wrong with their transactions. */
import { RatchetError } from './ratchet-error.js';
import { showValue, wrongValue } from './wording.js';

/** Why an execution's signal was aborted. */
export type AbortKind = 'timeout' | 'canceled' | 'shutdown' | 'lost';

/**
 * Throw it in a handler (or a subclass, or anything with `code: 'UNRECOVERABLE'`) when no retry can help: the job goes to
 * the dead letter at once.
 *
 * @example
 * throw new UnrecoverableError('the account is closed', { cause: error });
 */
export class UnrecoverableError extends RatchetError {
  override readonly code = 'UNRECOVERABLE';
}

/** The execution ran longer than its timeout. It is a failure like any other: retries and backoff apply. */
export class JobTimeoutError extends RatchetError {
  override readonly code = 'JOB_TIMEOUT';

  constructor(
    readonly jobName: string,
    readonly timeoutMs: number,
  ) {
    super(
      `JOB_TIMEOUT: ${showValue(jobName)}: the handler ran longer than its timeout of ${timeoutMs} ms; ` +
        'let it stop at ctx.signal, do less in one job, or raise the timeout',
    );
  }
}

const ABORT_WORDS: Record<AbortKind, string> = {
  timeout: 'it ran longer than its timeout',
  canceled: 'the job was canceled',
  shutdown: 'the node shuts down; the job has been given back',
  lost: 'the job is no longer this execution’s: another node may be running it',
};

/** The reason of `ctx.signal` when it is aborted; what waits on the signal rejects with it. */
export class RatchetAbort extends RatchetError {
  override readonly code = 'JOB_ABORTED';

  constructor(
    readonly reason: AbortKind,
    readonly jobName: string,
    readonly jobId: string,
  ) {
    super(
      `JOB_ABORTED: ${showValue(jobName)} (${jobId}): ${ABORT_WORDS[reason]}; its outcome no longer counts`,
    );
    // As with the platform's own, so that libraries that look for an abort find one.
    this.name = 'AbortError';
  }
}

/** The execution no longer owns its job: what it asked for was not done. */
export class ClaimLostError extends RatchetError {
  override readonly code = 'CLAIM_LOST';

  constructor(
    readonly jobId: string,
    readonly claimSeq: string,
  ) {
    super(
      `CLAIM_LOST: job ${jobId} is no longer held by claim ${claimSeq}: it was canceled, given back or taken over; stop at ctx.signal`,
    );
  }
}

/** `ctx.snooze` was given no duration. */
export class InvalidSnoozeError extends RatchetError {
  override readonly code = 'INVALID_SNOOZE';

  constructor(jobName: string, value: unknown, allowed: string) {
    super(`INVALID_SNOOZE: ${showValue(jobName)}: ctx.snooze ${wrongValue(value, allowed)}`);
  }
}

/** With `enhancers: { guards: true }`: a guard of the app returned false, so the handler was not called. */
export class GuardRefusedError extends RatchetError {
  override readonly code = 'GUARD_REFUSED';

  constructor(owner: string, options: { cause: unknown }) {
    super(
      `GUARD_REFUSED: ${owner}: a guard refused the execution: Forbidden resource; let the guard pass ` +
        `what has context.getType() === 'ratchet', or throw an UnrecoverableError where no retry can help`,
      options,
    );
  }
}

/** A transactional handler in an app whose module has no `dataSource` or `handlerTransactions`: there is no transaction that it could run in. */
export class TransactionalNeedsDataSourceError extends RatchetError {
  override readonly code = 'TRANSACTIONAL_NEEDS_DATA_SOURCE';

  constructor(owners: readonly string[]) {
    super(
      `TRANSACTIONAL_NEEDS_DATA_SOURCE: ${owners.join(', ')}: a transactional handler or step runs in a transaction of the app's database ` +
        'client, and RatchetModule was given none; for TypeORM give it the option dataSource (instead of connection or database), for ' +
        'other clients handlerTransactions: fromPrisma(prisma), fromDrizzle(db) or the like, or leave transactional out',
    );
  }
}

/** A handler asked for TypeORM's manager, and runs in a transaction of another client. */
export class NoEntityManagerError extends RatchetError {
  override readonly code = 'NO_ENTITY_MANAGER';

  constructor(jobName: string) {
    super(
      `NO_ENTITY_MANAGER: ${showValue(jobName)}: ctx.manager is TypeORM's, and the transaction comes from the option handlerTransactions; use ctx.transaction`,
    );
  }
}

/** The app's pool is too small for transactional handlers. */
export class TransactionalPoolTooSmallError extends RatchetError {
  override readonly code = 'TRANSACTIONAL_POOL_TOO_SMALL';

  constructor(owners: readonly string[], size: number, least: number, option = 'dataSource') {
    const setting =
      option === 'dataSource' ? 'poolSize (or extra.max) of the DataSource' : "the size of the client's pool";
    super(
      `TRANSACTIONAL_POOL_TOO_SMALL: ${option}.poolSize: ${size} connections are too few for ${owners.join(', ')}: each transactional ` +
        `handler holds one, and two are left for what runs beside them; set ${setting} to at least ${least}`,
    );
  }
}

/** A statement of a transactional handler failed, the handler went on, and the database has given its transaction up. */
export class TransactionBrokenError extends RatchetError {
  override readonly code = 'TRANSACTION_BROKEN';

  constructor(owner: string, options?: { cause?: unknown }) {
    const { sourceCode = '25P02' } = (options?.cause ?? {}) as { sourceCode?: string };
    super(
      `TRANSACTION_BROKEN: ${owner}: a statement failed within the handler's transaction and the handler went on, so that nothing of it ` +
        `can be committed (${sourceCode}); let the error out, or run what may fail in a nested transaction: manager.transaction(…)`,
      options,
    );
  }
}

/** A transactional handler returned before a nested transaction of its own had ended. */
export class NestedTransactionOpenError extends RatchetError {
  override readonly code = 'NESTED_TRANSACTION_OPEN';

  constructor(owner: string) {
    super(
      `NESTED_TRANSACTION_OPEN: ${owner}: a nested transaction was open when the handler returned; await manager.transaction(…), ` +
        'and end what startTransaction() began',
    );
  }
}

/** The connection of a transactional handler was lost before the commit: nothing of it is kept. */
export class TransactionCutOffError extends RatchetError {
  override readonly code = 'TRANSACTION_CUT_OFF';

  constructor(owner: string, options?: { cause?: unknown }) {
    super(
      `TRANSACTION_CUT_OFF: ${owner}: the connection of its transaction was lost before the commit, so that nothing of it is kept; ` +
        'it is tried again like any failure',
      options,
    );
  }
}

/** A transactional handler ended the transaction that it runs in. */
export class TransactionEndedByHandlerError extends RatchetError {
  override readonly code = 'TRANSACTION_ENDED_BY_HANDLER';

  constructor(owner: string, how: string) {
    super(
      `TRANSACTION_ENDED_BY_HANDLER: ${owner}: ${how} ends the transaction that the job's outcome is committed with; leave its end to ` +
        'Ratchet: return to commit, throw to roll back; for a part of it use manager.transaction(…)',
    );
  }
}

/** Something was sent on the manager of a transactional handler after the handler had ended. */
export class TransactionOverError extends RatchetError {
  override readonly code = 'TRANSACTION_OVER';

  constructor(owner: string, statement: unknown) {
    super(
      `TRANSACTION_OVER: ${owner}: the handler has ended, and so has its transaction; not sent: ${showValue(statement, 200)}; ` +
        'await everything that the handler starts on ctx.manager or ctx.transaction',
    );
  }
}

/** A run of a schedule of scope `node` asked its context for what only a job can have. */
export class NodeRunError extends RatchetError {
  override readonly code = 'NODE_RUN_HAS_NO_JOB';

  constructor(
    /** Of the context. */
    readonly method: string,
    readonly scheduleId: string,
    mend: string,
  ) {
    super(
      `NODE_RUN_HAS_NO_JOB: ${showValue(scheduleId, 200)}: ctx.${method}: each node runs this schedule for itself (scope 'node'), and no ` +
        `job is made of it; ${mend}, or give it the scope 'cluster'`,
    );
  }
}
