/** The errors of a running job and of its transaction. row.ts explains the format. */
import { RatchetAbort, UnrecoverableError } from '../execution-errors.js';
import { showValue, withFullStop, wrongValue } from '../wording.js';
import type { ErrorTable, WithCause } from './row.js';

export const HANDLER_ERRORS = {
  /**
   * The definition's `upcast` function threw. Fix the function, and redrive the job.
   *
   * `upcast` converts a payload from an older version. The error also means that a job without a version fits two formats.
   */
  PAYLOAD_UPCAST_FAILED: {
    name: 'PayloadUpcastError',
    describe: (
      jobName: string,
      fromVersion: number,
      toVersion: number,
      /** The message of the error that `upcast` threw, or why the version is in doubt. */
      reason: string,
      { isVersionUnknown, ...options }: { cause?: unknown; isVersionUnknown?: true },
    ) => ({
      text: isVersionUnknown
        ? `Job ${showValue(jobName)} was enqueued without a version, and its payload may have version ${fromVersion} or ` +
          `${toVersion}: ${withFullStop(reason)} Pass the option version where you enqueue the job. For the jobs that exist, ` +
          'set defaultVersion in the definition to the version that they have, and redrive them.'
        : `Job ${showValue(jobName)}: upcast from version ${fromVersion} to ${toVersion} threw ` +
          `an error: ${withFullStop(reason)} Fix upcast, and then redrive the jobs that it has sent to the dead letter.`,
      fields: {
        jobName,
        /** The version of the definition that stored the payload. */
        fromVersion,
        /** The version of the definition in this process. */
        toVersion,
      },
      options,
    }),
  },
  UNRECOVERABLE: { class: UnrecoverableError },
  /**
   * The execution exceeded its `timeout`. Raise `timeout`, or divide the work into steps.
   * See docs/handlers.md#retries-and-timeouts.
   *
   * A timeout counts as a normal failure, so retries and backoff apply.
   */
  JOB_TIMEOUT: {
    name: 'JobTimeoutError',
    describe: (jobName: string, timeoutMs: number) => ({
      text:
        `Job ${showValue(jobName)} ran longer than its timeout of ${timeoutMs} ms. ` +
        'Make the handler stop when ctx.signal is aborted, do less work in one job, or raise the timeout.',
      fields: { jobName, timeoutMs },
    }),
  },
  /**
   * A job or step with `atMostOnce` was interrupted, so its work may or may not have taken effect. Check that before you
   * redrive the job. See docs/handlers.md#at-most-once.
   */
  OUTCOME_UNKNOWN: {
    name: 'OutcomeUnknownError',
    describe: (
      /** Names the job or the step at the start of the message. */
      subject: string,
      /** The cause is the error of the timeout, if there was one. */
      options: WithCause | undefined,
    ) => ({
      text:
        `${subject} ${options ? 'timed out' : 'was interrupted'}, and does not run again because of atMostOnce. ` +
        'Its work may or may not have taken effect. If it has not, you can redrive the job.',
      options,
    }),
  },
  JOB_ABORTED: { class: RatchetAbort },
  /**
   * The job was canceled, released or taken over by another node. The handler should stop.
   *
   * The execution no longer owns its job, so the call had no effect.
   */
  CLAIM_LOST: {
    name: 'ClaimLostError',
    describe: (jobId: string, claimSeq: string) => ({
      text:
        `This execution (claim ${claimSeq}) no longer owns job ${jobId}. The job was canceled, released ` +
        'or taken over. Make the handler stop when ctx.signal is aborted.',
      fields: { jobId, claimSeq },
    }),
  },
  /** The argument of `ctx.snooze` is not a valid duration or date. */
  INVALID_SNOOZE: {
    name: 'InvalidSnoozeError',
    describe: (
      jobName: string,
      value: unknown,
      /** The valid values, as a noun phrase that follows "must be". */
      allowed: string,
    ) => `Job ${showValue(jobName)}: The delay of ctx.snooze ${wrongValue(value, allowed)}`,
  },
  /** A job's cost is above the `max` of its rate, so the job could never start. See docs/limits.md#a-budget-of-tokens. */
  COST_ABOVE_LIMIT: {
    name: 'CostAboveLimitError',
    describe: (
      jobName: string,
      { limit, cost, max }: { readonly limit: string; readonly cost: number; readonly max: number },
      { key, tenant }: { readonly key?: string; readonly tenant?: string },
    ) => {
      const owners = [key && `the key ${showValue(key)}`, tenant && `the tenant ${showValue(tenant)}`];
      const owner = owners.filter(Boolean).join(' of ');
      return {
        text:
          `Job ${showValue(jobName)} has a cost of ${cost}, but the rate of the limit ${showValue(limit)} has a max of ` +
          `${max}${owner && ` for ${owner}`}, so the job could never start. Split the work into smaller jobs, or raise max and redrive the job.`,
        fields: { jobName, limit, cost, max },
      };
    },
  },
  /** An interceptor ended without a result of the handler, as a cache does. See docs/handlers.md#guards-and-interceptors. */
  HANDLER_SKIPPED: {
    name: 'HandlerSkippedError',
    describe: (owner: string, interceptor: string) =>
      `${owner}: ${interceptor} ended without a result of the handler, so the job's work may not be done. ` +
      "Return next.handle() when context.getType() === 'ratchet'. " +
      'An interceptor that is meant to skip jobs must check context.getType() too.',
  },
  /** A guard returned `false`. See docs/handlers.md#guards-and-interceptors. */
  GUARD_REFUSED: {
    name: 'GuardRefusedError',
    describe: (owner: string, options: { cause: unknown }) => ({
      text:
        `${owner}: A guard rejected the job (Forbidden resource), so the handler was not called. ` +
        "To allow jobs, return true from the guard when context.getType() === 'ratchet'. " +
        'To reject a job without retries, throw an UnrecoverableError.',
      options,
    }),
  },
  /** `ctx.manager` needs TypeORM. With `handlerTransactions` or on MongoDB, use `ctx.transaction` instead. */
  NO_ENTITY_MANAGER: {
    name: 'NoEntityManagerError',
    describe: (jobName: string) =>
      `Job ${showValue(jobName)}: ctx.manager is only available with TypeORM, but this ` +
      'transaction is a MongoDB session, or comes from the option handlerTransactions. Use ctx.transaction instead.',
  },
  /**
   * A transactional handler caught a database error and continued, so its transaction cannot commit. See
   * docs/clients.md#what-to-avoid.
   */
  TRANSACTION_BROKEN: {
    name: 'TransactionBrokenError',
    describe: (
      owner: string,
      options?: WithCause,
      fix = 'Rethrow the error, or run statements that may fail in a nested transaction with manager.transaction(…).',
    ) => {
      const { sourceCode = '25P02' } = (options?.cause ?? {}) as { sourceCode?: string };
      return {
        text:
          `${owner}: A statement failed inside the handler's transaction, but the handler continued. ` +
          `The database has aborted the transaction (${sourceCode}), so nothing can be committed. ${fix}`,
        options,
      };
    },
  },
  /** The handler returned while a nested transaction was open. Await `manager.transaction(…)` before you return. */
  NESTED_TRANSACTION_OPEN: {
    name: 'NestedTransactionOpenError',
    describe: (owner: string) =>
      `${owner}: A nested transaction was still open when the handler returned. ` +
      'Await every manager.transaction(…), and commit or roll back after every startTransaction().',
  },
  /**
   * A transactional handler or step lost its connection before the commit. A first loss postpones the job, and
   * further losses in a row can use retries. See docs/handlers.md#what-a-failure-costs.
   *
   * Nothing in the transaction was saved.
   */
  TRANSACTION_CUT_OFF: {
    name: 'TransactionCutOffError',
    describe: (owner: string, options?: WithCause) => ({
      text:
        `${owner}: The database connection was lost before the commit, so nothing in the ` +
        'transaction was saved. If this repeats, check for a timeout of idle transactions on the server or the pooler.',
      options,
    }),
  },
  /**
   * A transactional handler tried to end its own transaction. Return from the handler to commit, or throw to roll back.
   */
  TRANSACTION_ENDED_BY_HANDLER: {
    name: 'TransactionEndedByHandlerError',
    describe: (
      owner: string,
      /** The action that ends the transaction, as a singular noun phrase, such as `release()`. */
      how: string,
      canNest = true,
    ) =>
      `${owner}: The handler must not end its transaction, but ${how} ends it. ` +
      "Ratchet commits the job's outcome in that transaction. Return from the handler to commit, or throw to " +
      `roll back.${canNest ? ' To roll back only a part of the work, use manager.transaction(…).' : ''}`,
  },
  /**
   * `ctx.manager` or `ctx.transaction` was used after the handler ended. Await every query before the handler returns.
   *
   * The statement was not sent.
   */
  TRANSACTION_OVER: {
    name: 'TransactionOverError',
    describe: (owner: string, statement: unknown) =>
      `${owner}: The handler and its transaction have already ended, so this statement was not ` +
      `sent: ${showValue(statement, 200)}. Await everything that the handler starts in its transaction.`,
  },
  /**
   * A handler or step returned work that has not started, such as a function or a generator. Run the work, and return
   * its result.
   *
   * This error is not retried.
   */
  LAZY_VALUE: {
    name: 'LazyValueError',
    describe: (subject: string, problem: string) => `${subject} returned ${problem}`,
  },
  /**
   * The `key` function of `chunk` threw, or returned an object or a promise. Only that job fails. Return a string or a
   * number.
   */
  INVALID_CHUNK_KEY: {
    name: 'InvalidChunkKeyError',
    describe: (
      jobName: string,
      /** Completes the sentence "chunk.key …". */
      problem: string,
      options?: WithCause,
    ) => ({
      text:
        `Job ${showValue(jobName)}: chunk.key ${withFullStop(problem)} ` +
        'Make it return a string or a number for every payload.',
      options,
    }),
  },
  /**
   * A method such as `enqueue` or `progress` was called on the context of a whole chunk. Call it on the `ctx` of an
   * item.
   */
  NEEDS_CHUNK_ITEM: {
    name: 'NeedsChunkItemError',
    describe: (jobName: string, method: string) =>
      `Job ${showValue(jobName)}: ctx.${method} concerns one job, but this context stands for a ` +
      `whole chunk. Call ${method} on the ctx of an item.`,
  },
  /** The job did not start within its `expiresIn`. The job is not retried. See docs/enqueueing.md#expiry. */
  JOB_EXPIRED: {
    name: 'JobExpiredError',
    describe: (
      jobName: string,
      expiresIn: string,
      /** The first line of the error of the job's last attempt, if there was one. */
      lastError: string | undefined,
    ) => ({
      text:
        `Job ${showValue(jobName)} has expired, because it was first due more than ${expiresIn} ago. ` +
        'To run the job anyway, redrive it. To give such jobs more time, raise expiresIn.',
      options: lastError === undefined ? undefined : { cause: lastError },
    }),
  },
  /** The module option `context.run` ended without calling `next`. Make it return `next()`. */
  CONTEXT_RUN_FAILED: {
    name: 'ContextRunError',
    describe: (jobName: string) =>
      `Job ${showValue(jobName)} did not run, because the option context.run ended without ` +
      'calling next. Call next and return its promise, as in (saved, ctx, next) => storage.run(saved, next).',
  },
  /** A guard or interceptor has removed the job's tenant from the context. Make it leave the context of a job as it is. */
  TENANT_LOST: {
    name: 'TenantLostError',
    describe: (owner: string, tenant: string, field: string) =>
      `${owner} did not run, because a guard or interceptor has removed the job's tenant ${showValue(tenant, 200)} from ` +
      `the field ${field} of context.capture(). Make that guard or interceptor keep the context when ` +
      "context.getType() is 'ratchet'. To work across tenants, use forAllTenants().",
  },
} satisfies ErrorTable;
