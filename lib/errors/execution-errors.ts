/**
 * The errors of a running job: errors for handlers to throw, abort reasons, and problems with a handler's transaction.
 * Most are thrown by lib/worker and by the transaction code of the PostgreSQL store.
 */
import { RatchetError } from './ratchet-error.js';
import { asSentence, showValue, wrongValue } from './wording.js';

/**
 * The reason why `ctx.signal` was aborted.
 * - `timeout`: the execution ran longer than its timeout.
 * - `canceled`: the job was canceled.
 * - `shutdown`: the node is shutting down, and has released the job.
 * - `lost`: the execution no longer owns the job, and another node may be running it.
 */
export type AbortKind = 'timeout' | 'canceled' | 'shutdown' | 'lost';

/**
 * A handler throws `UnrecoverableError` when a retry cannot help. The job goes to the dead letter at once.
 *
 * A subclass, or any error with `code: 'UNRECOVERABLE'`, has the same effect.
 *
 * @example
 * throw new UnrecoverableError('the account is closed', { cause: error });
 */
export class UnrecoverableError extends RatchetError {
  override readonly code = 'UNRECOVERABLE';
}

/**
 * The execution exceeded its `timeout`. Raise `timeout`, or divide the work into steps.
 * See docs/handlers.md#retries-and-timeouts.
 *
 * A timeout counts as a normal failure, so retries and backoff apply.
 */
export class JobTimeoutError extends RatchetError {
  override readonly code = 'JOB_TIMEOUT';

  constructor(
    readonly jobName: string,
    readonly timeoutMs: number,
  ) {
    super(
      `JOB_TIMEOUT: Job ${showValue(jobName)} ran longer than its timeout of ${timeoutMs} ms. ` +
        'Make the handler stop when ctx.signal is aborted, do less work in one job, or raise the timeout.',
    );
  }
}

const ABORT_EXPLANATIONS: Record<AbortKind, string> = {
  timeout: 'it ran longer than its timeout',
  canceled: 'the job was canceled',
  shutdown: 'the node is shutting down and has released the job',
  lost: 'this execution no longer owns the job, and another node may be running it',
};

/**
 * `ctx.signal` was aborted. Let the error end the handler.
 *
 * This error is the `reason` of the signal. Calls that were given the signal, such as `fetch`, reject with this error.
 * Its `name` is `AbortError`.
 */
export class RatchetAbort extends RatchetError {
  override readonly code = 'JOB_ABORTED';

  constructor(
    readonly reason: AbortKind,
    readonly jobName: string,
    readonly jobId: string,
  ) {
    super(
      `JOB_ABORTED: Job ${showValue(jobName)} (${jobId}) was aborted, because ${ABORT_EXPLANATIONS[reason]}. ` +
        'The outcome of this execution will be ignored.',
    );
    // Libraries recognize an abort by the name `AbortError`, which Node.js uses for its own abort errors.
    this.name = 'AbortError';
  }
}

/**
 * The job was canceled, released or taken over by another node. The handler should stop.
 *
 * The execution no longer owns its job, so the call had no effect.
 */
export class ClaimLostError extends RatchetError {
  override readonly code = 'CLAIM_LOST';

  constructor(
    readonly jobId: string,
    readonly claimSeq: string,
  ) {
    super(
      `CLAIM_LOST: This execution (claim ${claimSeq}) no longer owns job ${jobId}. The job was canceled, released ` +
        'or taken over. Make the handler stop when ctx.signal is aborted.',
    );
  }
}

/** The argument of `ctx.snooze` is not a valid duration or date. */
export class InvalidSnoozeError extends RatchetError {
  override readonly code = 'INVALID_SNOOZE';

  /** @param allowed - The valid values, as a noun phrase that follows "must be". */
  constructor(jobName: string, value: unknown, allowed: string) {
    super(`INVALID_SNOOZE: Job ${showValue(jobName)}: The delay of ctx.snooze ${wrongValue(value, allowed)}`);
  }
}

/**
 * A guard returned `false`. See docs/jobs/enhancers.md.
 *
 * Guards only run with `enhancers: { guards: true }`.
 */
export class GuardRefusedError extends RatchetError {
  override readonly code = 'GUARD_REFUSED';

  constructor(owner: string, options: { cause: unknown }) {
    super(
      `GUARD_REFUSED: ${owner}: A guard rejected the job (Forbidden resource), so the handler was not called. ` +
        "To allow jobs, return true from the guard when context.getType() === 'ratchet'. " +
        'To reject a job without retries, throw an UnrecoverableError.',
      options,
    );
  }
}

/**
 * Ratchet cannot open a transaction for a transactional handler or step. Set the module option `dataSource` or
 * `handlerTransactions`. On MongoDB, pass `client` to `mongoStore`.
 */
export class TransactionalNeedsDataSourceError extends RatchetError {
  override readonly code = 'TRANSACTIONAL_NEEDS_DATA_SOURCE';

  constructor(
    owners: readonly string[],
    fix = 'For TypeORM, set the option dataSource instead of connection or database. For other clients, set ' +
      'handlerTransactions, for example to fromPrisma(prisma) or fromDrizzle(db).',
  ) {
    super(
      `TRANSACTIONAL_NEEDS_DATA_SOURCE: ${owners.join(', ')}: A transactional handler or step needs the database ` +
        `client of your app, but RatchetModule was not given one. ${fix} ` +
        'If you do not need a transaction, remove the option transactional.',
    );
  }
}

/** `ctx.manager` needs TypeORM. With `handlerTransactions` or on MongoDB, use `ctx.transaction` instead. */
export class NoEntityManagerError extends RatchetError {
  override readonly code = 'NO_ENTITY_MANAGER';

  constructor(jobName: string) {
    super(
      `NO_ENTITY_MANAGER: Job ${showValue(jobName)}: ctx.manager is only available with TypeORM, but this ` +
        'transaction is a MongoDB session, or comes from the option handlerTransactions. Use ctx.transaction instead.',
    );
  }
}

/** Your connection pool is too small for transactional handlers. Raise `poolSize` (or `extra.max`) to at least 3. */
export class TransactionalPoolTooSmallError extends RatchetError {
  override readonly code = 'TRANSACTIONAL_POOL_TOO_SMALL';

  constructor(owners: readonly string[], size: number, least: number, option = 'dataSource') {
    const setting =
      option === 'dataSource' ? 'poolSize (or extra.max) of the DataSource' : "the size of the client's pool";
    super(
      `TRANSACTIONAL_POOL_TOO_SMALL: ${option}.poolSize is ${size}, which is too small for ${owners.join(', ')}. ` +
        'Each transactional handler holds one connection, and two connections must stay free for other queries. ' +
        `Set ${setting} to at least ${least}.`,
    );
  }
}

/**
 * A transactional handler caught a database error and continued, so its transaction cannot commit. See
 * docs/jobs/transactional.md#what-to-avoid.
 */
export class TransactionBrokenError extends RatchetError {
  override readonly code = 'TRANSACTION_BROKEN';

  constructor(
    owner: string,
    options?: { cause?: unknown },
    fix = 'Rethrow the error, or run statements that may fail in a nested transaction with manager.transaction(…).',
  ) {
    const { sourceCode = '25P02' } = (options?.cause ?? {}) as { sourceCode?: string };
    super(
      `TRANSACTION_BROKEN: ${owner}: A statement failed inside the handler's transaction, but the handler continued. ` +
        `The database has aborted the transaction (${sourceCode}), so nothing can be committed. ${fix}`,
      options,
    );
  }
}

/** The handler returned while a nested transaction was open. Await `manager.transaction(…)` before you return. */
export class NestedTransactionOpenError extends RatchetError {
  override readonly code = 'NESTED_TRANSACTION_OPEN';

  constructor(owner: string) {
    super(
      `NESTED_TRANSACTION_OPEN: ${owner}: A nested transaction was still open when the handler returned. ` +
        'Await every manager.transaction(…), and commit or roll back after every startTransaction().',
    );
  }
}

/**
 * A transactional handler or step lost its connection before the commit. A first loss postpones the job, and
 * further losses in a row can use retries. See docs/handlers.md#what-a-failure-costs.
 *
 * Nothing in the transaction was saved.
 */
export class TransactionCutOffError extends RatchetError {
  override readonly code = 'TRANSACTION_CUT_OFF';

  constructor(owner: string, options?: { cause?: unknown }) {
    super(
      `TRANSACTION_CUT_OFF: ${owner}: The database connection was lost before the commit, so nothing in the ` +
        'transaction was saved. If this repeats, check for a timeout of idle transactions on the server or the pooler.',
      options,
    );
  }
}

/**
 * A transactional handler tried to end its own transaction. Return from the handler to commit, or throw to roll back.
 */
export class TransactionEndedByHandlerError extends RatchetError {
  override readonly code = 'TRANSACTION_ENDED_BY_HANDLER';

  /** @param how - The action that ends the transaction, as a singular noun phrase, such as `release()`. */
  constructor(owner: string, how: string, canNest = true) {
    super(
      `TRANSACTION_ENDED_BY_HANDLER: ${owner}: The handler must not end its transaction, but ${how} ends it. ` +
        "Ratchet commits the job's outcome in that transaction. Return from the handler to commit, or throw to " +
        `roll back.${canNest ? ' To roll back only a part of the work, use manager.transaction(…).' : ''}`,
    );
  }
}

/**
 * `ctx.manager` or `ctx.transaction` was used after the handler ended. Await every query before the handler returns.
 *
 * The statement was not sent.
 */
export class TransactionOverError extends RatchetError {
  override readonly code = 'TRANSACTION_OVER';

  constructor(owner: string, statement: unknown) {
    super(
      `TRANSACTION_OVER: ${owner}: The handler and its transaction have already ended, so this statement was not ` +
        `sent: ${showValue(statement, 200)}. Await everything that the handler starts in its transaction.`,
    );
  }
}

/** A schedule with `scope: 'node'` runs without a job, so its method cannot use `ctx.enqueue` or `ctx.snooze`. */
export class NodeRunError extends RatchetError {
  override readonly code = 'NODE_RUN_HAS_NO_JOB';

  constructor(
    /** The method of `ctx` that was called, such as `snooze`. */
    readonly method: string,
    readonly scheduleId: string,
    /** The fix, as an instruction. The message turns it into a sentence of its own. */
    mend: string,
  ) {
    super(
      `NODE_RUN_HAS_NO_JOB: Schedule ${showValue(scheduleId, 200)} cannot use ctx.${method}, because its scope is ` +
        `'node'. Each node runs such a schedule directly, without creating a job. ${asSentence(mend)} ` +
        "Alternatively, give the schedule the scope 'cluster'.",
    );
  }
}
