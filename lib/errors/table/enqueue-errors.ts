/**
 * The errors about the options, keys, tenant, transaction and payload of a new job, and about the spool. row.ts
 * explains the format.
 */
import { BusinessKeyHeldError, CONTINUE_INSTEAD } from '../enqueue-errors.js';
import { asSentence, counted, listFirst, showValue, withFullStop, wrongValue } from '../wording.js';
import { type ErrorTable, INVALID, type WithCause } from './row.js';

/** One problem that the schema found in a payload. */
export interface PayloadIssue {
  /** The path of the invalid value, such as `payload.lines[2].count`. */
  readonly path: string;
  /** The message of the schema library. */
  readonly message: string;
}

export const ENQUEUE_ERRORS = {
  /**
   * All nodes of the lane have turned this priority off. See docs/lanes.md#buckets-by-priority.
   *
   * If you passed a transaction to the call, that transaction is still usable.
   */
  PRIORITY_DISABLED: {
    name: 'PriorityDisabledError',
    describe: (
      what: string,
      lane: string,
      priority: 'lowest' | 'low' | 'normal' | 'high' | 'critical',
      nodes: readonly string[],
    ) => ({
      text:
        `${showValue(what)}: Priority "${priority}" of lane ${showValue(lane)} is turned off on ` +
        `${describeNodes(nodes)}, so jobs with this priority would never run. Use another priority or lane, ` +
        'or give this priority at least 1 bucket in the "buckets" option of the lane on one of those nodes.',
      fields: {
        /** The name of the rejected job, or `moveLane` or `move` if that call was rejected. */
        what,
        lane,
        priority,
        /** The ids of the nodes that serve the lane. */
        nodes,
      },
    }),
  },
  /** An option of `enqueue` or `enqueueMany` is invalid. See docs/enqueueing.md#options. */
  INVALID_ENQUEUE_OPTION: {
    name: 'InvalidEnqueueOptionError',
    http: INVALID,
    describe: (jobName: string, option: string, value: unknown, allowed: string, options?: WithCause) => {
      // If the definition or name itself is invalid, there is no job name. `jobName` then holds the name of the method
      // that was called.
      const isMethod = /^(enqueue|enqueueNamed|handle)$/.test(jobName) && /^(definition|name)$/.test(option);
      const subject = isMethod ? `${jobName}()` : `Job ${showValue(jobName)}`;
      return {
        text: `${subject}: ${option} ${wrongValue(value, allowed, option)}`,
        fields: {
          jobName,
          /** The path of the option, such as `backoff.delay`. */
          option,
          value,
          allowed,
        },
        options,
      };
    },
  },
  BUSINESS_KEY_HELD: { class: BusinessKeyHeldError, http: [409, 'Such a job is already queued or running.'] },
  /**
   * A running job has enqueued a job with its own name and business key, and with `onConflict: 'return'` or `'interrupt'`.
   * Use `ctx.continue` instead. This error fails the job without retries.
   */
  OWN_BUSINESS_KEY: {
    name: 'OwnBusinessKeyError',
    describe: (jobName: string, businessKey: string, onConflict: 'return' | 'interrupt') => ({
      text:
        `Job "${jobName}": businessKey ${showValue(businessKey, 200)} is held by the job that makes this call, so ` +
        `onConflict: '${onConflict}' would ${onConflict === 'return' ? 'return' : 'cancel'} that same job. ${CONTINUE_INSTEAD}`,
      fields: { businessKey },
    }),
  },
  /**
   * A job with `onConflict: 'interrupt'` did not start, because the undo of the job that it interrupted has failed or takes too
   * long. Repair that job, and then redrive this job. See docs/enqueueing.md#interrupting-a-running-job.
   */
  PREDECESSOR_NOT_UNDONE: {
    name: 'PredecessorNotUndoneError',
    describe: (
      jobName: string,
      predecessorId: string,
      /** Set if the undo is that of a child of the interrupted job. */
      childId?: string,
      /** How long the job has waited for an undo that is still in progress. */
      waited?: string,
    ) => ({
      text:
        `Job "${jobName}" did not start, because it has interrupted job ${predecessorId}, ` +
        (childId === undefined ? 'whose undo ' : `and the undo of its child job ${childId} `) +
        (waited === undefined
          ? 'has failed. Redrive that job to finish its undo, or discard it.'
          : `has not finished within ${waited}. Let that undo finish, or abandon that job.`) +
        ' Then redrive this job.',
      fields: {
        /** The id of the interrupted job. */
        predecessorId,
        /** The id of the interrupted job's child, if the undo is that child's. */
        childId,
      },
    }),
  },
  /**
   * The enqueue conflicted with another transaction, for example in a deadlock. Repeat your whole transaction.
   *
   * The cause is a serialization failure or a deadlock. If you passed no transaction, the cause can also be a key that
   * an open transaction holds for longer than the lock timeout.
   */
  ENQUEUE_CONFLICT: {
    name: 'EnqueueConflictError',
    retryable: true,
    describe: (options: { cause: unknown }) => ({
      text:
        'The enqueue conflicted with another transaction. The cause is a concurrent change of ' +
        'the same data, a deadlock, or a key that the other transaction has not committed yet. Try again. ' +
        'If you enqueue inside a transaction, roll it back and run the whole transaction again.',
      options,
    }),
  },
  /**
   * The object in the `transaction` option has no open transaction. Await `enqueue` before the transaction ends.
   *
   * The transaction was never started, lost its connection, or ended before the job was written. Nothing was written.
   */
  TRANSACTION_NOT_ACTIVE: {
    name: 'TransactionNotActiveError',
    describe: (
      /** The thing that was passed, as a noun without an article, such as `EntityManager`. */
      what: string,
      /** Completes the sentence "The `what` …". */
      problem = 'has no active transaction',
      /** The fix, as one or more sentences. */
      fix = 'Pass the manager that dataSource.transaction() gives to its callback, or a transaction of Prisma, ' +
        'Drizzle, Kysely, Knex, MikroORM, Sequelize or pg. To work without a transaction, pass transaction: false.',
    ) => `options.transaction: The ${what} ${withFullStop(problem)} ${asSentence(fix)}`,
  },
  /** You enqueue faster than the database saves. Await your calls, or use `enqueueMany`. */
  INTAKE_FULL: {
    name: 'IntakeFullError',
    retryable: true,
    describe: (waiting: number) =>
      `Too many jobs (${waiting}) are already waiting to be saved, so this job was not enqueued. ` +
      'Await some enqueue() calls before you make more, or use enqueueMany().',
  },
  /**
   * The `QueryRunner` in the `transaction` option was already released.
   *
   * Other code may already be using the connection.
   */
  TRANSACTION_RELEASED: {
    name: 'TransactionReleasedError',
    describe: () =>
      'options.transaction: The transaction has ended, and its QueryRunner was released. ' +
      'Make the call inside the transaction, and await it before the commit.',
  },
  /**
   * The transaction belongs to a database that does not have Ratchet's tables, or to another `MongoClient` than that of
   * `mongoStore`. Open the transaction on Ratchet's database, and on MongoDB with the same client.
   */
  FOREIGN_TRANSACTION: {
    name: 'ForeignTransactionError',
    describe: (
      database: string,
      /** Replaces the usual explanation and its fix. */
      problem?: string,
    ) => ({
      text:
        problem !== undefined
          ? `options.transaction: ${problem}`
          : `options.transaction: The transaction belongs to the ${database}, but Ratchet stores ` +
            'its jobs in another database. Pass the manager of the DataSource that RatchetModule uses, or a transaction ' +
            "of another client on Ratchet's database. With several instances, use the scheduler of the instance on that " +
            'database. Otherwise, make the call after the commit.',
      fields: {
        /** The database of the transaction, as a noun without an article, such as `mysql database "shop"`. */
        database,
      },
    }),
  },
  /**
   * The connection was lost, and the jobs (`error.ids`) may or may not be saved. Check with `scheduler.get`. If you
   * passed an `idempotencyKey`, you can safely repeat the call. A debounced call may have been merged into a job with
   * another id, so repeat it with the current payload.
   */
  ENQUEUE_IN_DOUBT: {
    name: 'EnqueueInDoubtError',
    describe: (
      ids: readonly string[],
      options: { cause: unknown },
      /** Replaces the usual advice. */
      advice = 'Check with get(id) when the database is back. An enqueue that has an idempotencyKey can be repeated safely.',
    ) => {
      const reason = (options.cause as { reason?: unknown } | undefined)?.reason;
      let what = 'The connection to the database was lost';
      if (reason === 'out_of_resources') what = 'The database lacked space or capacity';
      if (reason === 'read_only') what = 'The database refused writes';
      return {
        text:
          `${what} during the enqueue, so ` +
          `${ids.length === 1 ? `job ${String(ids[0])}` : `${ids.length} jobs`} may or may not have been saved. ` +
          advice,
        fields: {
          /**
           * The ids of the jobs in doubt. Pass each id to `get` to find out whether the job was saved. A debounced call
           * that was merged has no job with its id, so repeat such a call instead.
           */
          ids,
        },
        options,
      };
    },
  },
  /** The application stopped before a job with `durability: 'buffered'` was saved, so the job does not exist. */
  ENQUEUE_ABANDONED: {
    name: 'EnqueueAbandonedError',
    describe: (options?: { cause: unknown }) => ({
      text:
        "The application stopped before this job with durability 'buffered' was saved, so the job " +
        "does not exist. Enqueue it again. Do not use 'buffered' for jobs that must not be lost.",
      options,
    }),
  },
  /**
   * The payload is not plain JSON. See docs/jobs/defining.md#payloads.
   *
   * The payload contains a value that JSON or the database would reject, or would change without a warning.
   */
  PAYLOAD_NOT_JSON: {
    name: 'PayloadNotJsonError',
    http: INVALID,
    describe: (
      jobName: string,
      path: string,
      /** Completes a sentence whose subject is the path, such as `is a bigint`. A fix may follow. */
      problem: string,
      options?: WithCause,
    ) => ({
      text: `Job ${showValue(jobName)}: ${path} ${withFullStop(problem)}`,
      fields: {
        jobName,
        /** The path of the value, such as `payload.lines[2].due`. */
        path,
      },
      options,
    }),
  },
  /**
   * The payload does not match the schema. Correct the payload. For jobs from older code, see
   * docs/jobs/defining.md#changing-a-definition.
   *
   * `issues` lists the problems.
   */
  PAYLOAD_INVALID: {
    name: 'PayloadInvalidError',
    http: INVALID,
    describe: (
      jobName: string,
      issues: readonly PayloadIssue[],
      /** A remark that is appended to the last issue, so it must start with a space or with punctuation. */
      hint = '',
      options?: WithCause,
    ) => {
      const shown = issues.slice(0, 10).map(({ path, message }) => `${path}: ${message.slice(0, 500)}`);
      if (issues.length > shown.length) shown.push(`and ${issues.length - shown.length} more`);
      return {
        text: `Job ${showValue(jobName)} has an invalid payload. ${shown.join('; ')}${hint}`,
        fields: { jobName, issues },
        options,
      };
    },
  },
  /** The payload exceeds `limits.payloadBytes`. Store the data elsewhere, and put its id in the payload. */
  PAYLOAD_TOO_LARGE: {
    name: 'PayloadTooLargeError',
    http: [413, 'The request is too large.'],
    describe: (jobName: string, maxBytes: number, path = 'payload') => ({
      text:
        `Job ${showValue(jobName)}: ${path} is larger than the limit of ${maxBytes} bytes. ` +
        'Store the data elsewhere and pass its id, or raise limits.payloadBytes.',
      fields: { jobName, maxBytes },
    }),
  },
  /**
   * The idempotency key was used for another job name (`error.holderName`). Start each key with a prefix for its job.
   * See docs/enqueueing.md#keys.
   */
  IDEMPOTENCY_KEY_HELD: {
    name: 'IdempotencyKeyHeldError',
    http: [409, 'The idempotency key was used for something else.'],
    describe: (jobName: string, idempotencyKey: string, holder: string, holderName: string) => ({
      text:
        `Job ${showValue(jobName, 200)} does not run, because its idempotencyKey ` +
        `${showValue(idempotencyKey, 200)} was already used for ${showValue(holderName, 200)} (job ${holder}). All job names ` +
        `share one set of keys, so start the key with a prefix, as in ${showValue(`${jobName}:${idempotencyKey}`, 200)}.`,
      fields: {
        jobName,
        idempotencyKey,
        /** The id of the job that the key refers to. */
        holder,
        holderName,
      },
    }),
  },
  /** The `cost` function of a rate threw or returned no cost, or a call of `reportCost` is invalid. See docs/limits.md#a-budget-of-tokens. */
  INVALID_COST: {
    name: 'InvalidCostError',
    describe: (jobName: string, problem: string, fix: string, options?: WithCause) => ({
      text: `Job ${showValue(jobName)}: ${withFullStop(problem)} ${fix}`,
      fields: { jobName },
      options,
    }),
  },
  /** The `key` function of a limit or of `debounce` threw, or returned no key. See docs/limits.md#options. */
  INVALID_LIMIT_KEY: {
    name: 'InvalidLimitKeyError',
    describe: (
      jobName: string,
      limit: string,
      /** Completes the sentence "The key function of the limit X …". */
      problem: string,
      options?: WithCause,
    ) => {
      const [subject, fix] =
        limit === `${jobName}#debounce`
          ? ['The function debounce.key', 'Fix the payload or the function.']
          : [
              `The key function of the limit ${showValue(limit)}`,
              'Fix the payload or the function, or enqueue the job with a limitKey.',
            ];
      return {
        text: `Job ${showValue(jobName)}: ${subject} ${withFullStop(problem)} ${fix}`,
        fields: { jobName, limit },
        options,
      };
    },
  },
  /**
   * Your database client, or Node.js, lacks a private member that Ratchet needs to keep transactions safe. Upgrade
   * Ratchet, or go back to an earlier version of that library.
   */
  UNSUPPORTED_LIBRARY: {
    name: 'UnsupportedLibraryError',
    describe: (problem: string) => problem,
  },
  /**
   * The database is unavailable, and this kind of job cannot go to the spool. Enqueue it again later. See
   * docs/spool.md.
   */
  ENQUEUE_NOT_SPOOLED: {
    name: 'NotSpooledError',
    retryable: true,
    describe: (text: string, options?: WithCause) => ({ text, options }),
  },
  /**
   * Neither the database nor the spool has confirmed the enqueue. With an `idempotencyKey`, you can safely repeat the
   * call.
   */
  SPOOL_UNAVAILABLE: {
    name: 'SpoolUnavailableError',
    retryable: true,
    describe: (text: string, options?: WithCause) => ({ text, options }),
  },
  /**
   * `restore` got something other than an entry of the spool, or the entry was changed. Pass exactly what `put`
   * received.
   */
  SPOOL_ENTRY_INVALID: {
    name: 'InvalidEntryError',
    describe: (text: string, options?: WithCause) => ({ text, options }),
  },
  /**
   * The database rejects a job of the entry, or the entry belongs to another instance. Fix the cause in the message,
   * and restore the entry again.
   */
  SPOOL_ENTRY_REFUSED: {
    name: 'EntryRefusedError',
    describe: (text: string, options?: WithCause) => ({ text, options }),
  },
  /** A newer release wrote the entry. Keep the entry, and upgrade the process that restores it. */
  SPOOL_ENTRY_TOO_NEW: {
    name: 'EntryTooNewError',
    retryable: true,
    describe: (text: string, options?: WithCause) => ({ text, options }),
  },
  /**
   * The call has no tenant, but the job, limit or signal is `perTenant`, or a tenant holds the key. Use `forTenant(id)`. See
   * docs/tenants.md.
   */
  TENANT_REQUIRED: {
    name: 'TenantRequiredError',
    describe: (
      /** The definition that is `perTenant`, such as `The job "export"`. */
      subject: string,
      problem = 'the call has no tenant. Use forTenant(id), or make the call in a context that has the field which ' +
        'the module option context.tenant names. With createJobContext, pass its option tenant.',
      reason = 'is perTenant',
    ) => `${subject} ${reason}, but ${problem}`,
  },
  /** The tenant is empty, or is neither a string nor an integer. Or the module option `context.tenant` is missing. */
  INVALID_TENANT: {
    name: 'InvalidTenantError',
    http: INVALID,
    describe: (message: string) => message,
  },
  /**
   * The call would affect another tenant, for example through a key that all tenants share. The message names the fix.
   *
   * The message must not name the other tenant.
   */
  TENANT_CONFLICT: {
    name: 'TenantConflictError',
    http: [409, 'The key or id is not available.'],
    describe: (message: string) => message,
  },
} satisfies ErrorTable;

const MAX_NAMED_NODES = 5;

function describeNodes(nodes: readonly string[]): string {
  if (nodes.length === 0) return 'every node that serves the lane';
  return `every node that serves the lane (${counted(nodes.length, 'node')}: ${listFirst(nodes, MAX_NAMED_NODES)})`;
}
