/**
 * The errors about the options, keys, transaction and payload of a job that is being enqueued. The worker also throws
 * the payload errors when it reads a stored payload.
 */
import { RatchetError } from './ratchet-error.js';
import { asSentence, showValue, withFullStop, wrongValue } from './wording.js';

/** An option of `enqueue` or `enqueueMany` is invalid. See docs/enqueueing.md#options. */
export class InvalidEnqueueOptionError extends RatchetError {
  override readonly code = 'INVALID_ENQUEUE_OPTION';

  constructor(
    readonly jobName: string,
    /** The path of the option, such as `backoff.delay`. */
    readonly option: string,
    readonly value: unknown,
    /** The valid values, such as `a string`, or the rule that was broken, such as `cannot be empty`. */
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    // If the definition or name itself is invalid, there is no job name. `jobName` then holds the name of the method
    // that was called.
    const isMethod = /^(enqueue|enqueueNamed|handle)$/.test(jobName) && /^(definition|name)$/.test(option);
    const subject = isMethod ? `${jobName}()` : `Job ${showValue(jobName)}`;
    super(`INVALID_ENQUEUE_OPTION: ${subject}: ${option} ${wrongValue(value, allowed)}`, options);
  }
}

/**
 * A live job (`error.holder`) already has this business key, or two items of one `enqueueMany` call (`error.items`)
 * share the key. See docs/enqueueing.md#keys.
 *
 * This error does not abort a transaction that you passed.
 */
export class BusinessKeyHeldError extends RatchetError {
  override readonly code = 'BUSINESS_KEY_HELD';

  constructor(
    readonly businessKey: string,
    /**
     * The id of the job that has the key. `undefined` if that job has just ended, or is not visible to your
     * transaction.
     */
    readonly holder: string | undefined,
    /**
     * True if `onConflict: 'replace'` could not replace the other job, because that job is running or has steps to
     * undo.
     */
    readonly running = false,
    /** The indexes of two items in one `enqueueMany` call that share the key. In this case there is no `holder`. */
    readonly items?: readonly [number, number],
    /** The id of the job that could not be redriven because of the key. That job stays in the dead letter. */
    readonly redriven?: string,
    isIrreplaceable = running,
  ) {
    super(
      `BUSINESS_KEY_HELD: businessKey ${showValue(businessKey, 200)} is ` +
        (items
          ? describeDuplicateItems(items)
          : heldBy(holder) + describeFix(holder, isIrreplaceable, redriven)),
    );
  }
}

function heldBy(holder: string | undefined): string {
  return `held by ${holder === undefined ? 'another live job' : `job ${holder}`}`;
}

function describeFix(holder: string | undefined, running: boolean, redriven: string | undefined): string {
  if (redriven !== undefined) {
    const stop = holder === undefined ? 'Cancel the job that holds the key' : `Call cancel('${holder}')`;
    return (
      `, so job ${redriven} stays in the dead letter. ${stop} or wait until that job has ended, ` +
      'and then redrive again.'
    );
  }
  return running
    ? '. That job cannot be replaced, because it is running or has steps to undo. ' +
        'Cancel it or let it finish, and enqueue again when it has ended.'
    : ". To get that job instead of this error, set onConflict to 'return'. " +
        "To cancel that job and enqueue yours, set onConflict to 'replace'.";
}

function describeDuplicateItems([first, second]: readonly [number, number]): string {
  return (
    `used by both items[${first}] and items[${second}] of the same call. Remove one of the two items, ` +
    `or set onConflict of items[${second}] to 'return' to get the job of items[${first}] for both.`
  );
}

/**
 * The enqueue conflicted with another transaction, for example in a deadlock. Repeat your whole transaction.
 *
 * The cause is a serialization failure or a deadlock. If you passed no transaction, the cause can also be a key that an
 * open transaction holds for longer than the lock timeout.
 */
export class EnqueueConflictError extends RatchetError {
  override readonly code = 'ENQUEUE_CONFLICT';
  override readonly retryable = true;

  constructor(options: { cause: unknown }) {
    super(
      'ENQUEUE_CONFLICT: The enqueue conflicted with another transaction. The cause is a concurrent change of ' +
        'the same data, a deadlock, or a key that the other transaction has not committed yet. Try again. ' +
        'If you enqueue inside a transaction, roll it back and run the whole transaction again.',
      options,
    );
  }
}

/**
 * The object in the `transaction` option has no open transaction. Await `enqueue` before the transaction ends.
 *
 * The transaction was never started, lost its connection, or ended before the job was written. Nothing was written.
 */
export class TransactionNotActiveError extends RatchetError {
  override readonly code = 'TRANSACTION_NOT_ACTIVE';

  /**
   * @param what - The thing that was passed, as a noun without an article, such as `EntityManager`.
   * @param problem - Completes the sentence "The `what` …".
   * @param mend - The fix, as one or more sentences.
   */
  constructor(
    what: string,
    problem = 'has no active transaction',
    mend = 'Pass the manager that dataSource.transaction() gives to its callback, or a transaction of Prisma, ' +
      'Drizzle, Kysely, Knex, MikroORM, Sequelize or pg. To work without a transaction, pass transaction: false.',
  ) {
    super(
      `TRANSACTION_NOT_ACTIVE: options.transaction: The ${what} ${withFullStop(problem)} ${asSentence(mend)}`,
    );
  }

  /**
   * Creates the error for a database client that was passed in place of one of its transactions.
   * @param what - The name of the client, without an article.
   * @param wanted - The object to pass instead, as a noun phrase that follows "Pass".
   */
  static root(what: string, wanted: string): TransactionNotActiveError {
    return new TransactionNotActiveError(
      what,
      'has no active transaction, so its writes would commit on their own',
      `Pass ${wanted}. To work without a transaction, pass transaction: false.`,
    );
  }

  /** Creates the error for a `QueryRunner` whose connection was lost or released before the commit. */
  static cutOff(): TransactionNotActiveError {
    return new TransactionNotActiveError(
      'QueryRunner',
      undefined,
      'Its connection was lost or released before the commit, so nothing in the transaction was saved. ' +
        'Run the whole transaction again.',
    );
  }

  /**
   * Creates the error for a transaction or savepoint that was committed or rolled back after the call was made, but
   * before Ratchet could send its statement.
   */
  static ended(): TransactionNotActiveError {
    return new TransactionNotActiveError(
      'transaction or savepoint of this call',
      'ended before the call could write',
      'Await the call, as in "await scheduler.enqueue(...)", before the commit or rollback. ' +
        'If you already do, check that the transaction was started with BEGIN, and has not reached a timeout ' +
        '(5 s by default in Prisma). Repeat the call if you still need it.',
    );
  }
}

/** You enqueue faster than the database saves. Await your calls, or use `enqueueMany`. */
export class IntakeFullError extends RatchetError {
  override readonly code = 'INTAKE_FULL';
  override readonly retryable = true;

  constructor(waiting: number) {
    super(
      `INTAKE_FULL: Too many jobs (${waiting}) are already waiting to be saved, so this job was not enqueued. ` +
        'Await some enqueue() calls before you make more, or use enqueueMany().',
    );
  }
}

/**
 * The `QueryRunner` in the `transaction` option was already released.
 *
 * Other code may already be using the connection.
 */
export class TransactionReleasedError extends RatchetError {
  override readonly code = 'TRANSACTION_RELEASED';

  constructor() {
    super(
      'TRANSACTION_RELEASED: options.transaction: The transaction has ended, and its QueryRunner was released. ' +
        'Make the call inside the transaction, and await it before the commit.',
    );
  }
}

/**
 * The transaction belongs to a database that does not have Ratchet's tables, or to another `MongoClient` than that of
 * `mongoStore`. Open the transaction on Ratchet's database, and on MongoDB with the same client.
 */
export class ForeignTransactionError extends RatchetError {
  override readonly code = 'FOREIGN_TRANSACTION';

  constructor(
    /** The database of the transaction, as a noun without an article, such as `mysql database "shop"`. */
    readonly database: string,
    /** Replaces the usual explanation and its fix. */
    problem?: string,
  ) {
    super(
      problem !== undefined
        ? `FOREIGN_TRANSACTION: options.transaction: ${problem}`
        : `FOREIGN_TRANSACTION: options.transaction: The transaction belongs to the ${database}, but Ratchet stores ` +
            'its jobs in another database. Pass the manager of the DataSource that RatchetModule uses, or a transaction ' +
            "of another client on Ratchet's database. With several instances, use the scheduler of the instance on that " +
            'database. Otherwise, make the call after the commit.',
    );
  }
}

/**
 * The connection was lost, and the jobs (`error.ids`) may or may not be saved. Check with `scheduler.get`. If you
 * passed an `idempotencyKey`, you can safely repeat the call. A debounced call may have been merged into a job with
 * another id, so repeat it with the current payload.
 */
export class EnqueueInDoubtError extends RatchetError {
  override readonly code = 'ENQUEUE_IN_DOUBT';

  constructor(
    /**
     * The ids of the jobs in doubt. Pass each id to `get` to find out whether the job was saved. A debounced call that was
     * merged has no job with its id, so repeat such a call instead.
     */
    readonly ids: readonly string[],
    options: { cause: unknown },
    /** Replaces the usual advice. */
    advice = 'Check with get(id) when the database is back. An enqueue that has an idempotencyKey can be repeated safely.',
  ) {
    const reason = (options.cause as { reason?: unknown } | undefined)?.reason;
    let what = 'The connection to the database was lost';
    if (reason === 'out_of_resources') what = 'The database lacked space or capacity';
    if (reason === 'read_only') what = 'The database refused writes';
    super(
      `ENQUEUE_IN_DOUBT: ${what} during the enqueue, so ` +
        `${ids.length === 1 ? `job ${String(ids[0])}` : `${ids.length} jobs`} may or may not have been saved. ` +
        advice,
      options,
    );
  }
}

/** The application stopped before a job with `durability: 'buffered'` was saved, so the job does not exist. */
export class EnqueueAbandonedError extends RatchetError {
  override readonly code = 'ENQUEUE_ABANDONED';

  constructor(options?: { cause: unknown }) {
    super(
      "ENQUEUE_ABANDONED: The application stopped before this job with durability 'buffered' was saved, so the job " +
        "does not exist. Enqueue it again. Do not use 'buffered' for jobs that must not be lost.",
      options,
    );
  }
}

/**
 * The payload is not plain JSON. See docs/jobs/defining.md#payloads.
 *
 * The payload contains a value that JSON or the database would reject, or would change without a warning.
 */
export class PayloadNotJsonError extends RatchetError {
  override readonly code = 'PAYLOAD_NOT_JSON';

  constructor(
    readonly jobName: string,
    /** The path of the value, such as `payload.lines[2].due`. */
    readonly path: string,
    /** Completes a sentence whose subject is the path, such as `is a bigint`. A fix may follow. */
    problem: string,
    options?: { cause?: unknown },
  ) {
    super(`PAYLOAD_NOT_JSON: Job ${showValue(jobName)}: ${path} ${withFullStop(problem)}`, options);
  }
}

/** One problem that the schema found in a payload. */
export interface PayloadIssue {
  /** The path of the invalid value, such as `payload.lines[2].count`. */
  readonly path: string;
  /** The message of the schema library. */
  readonly message: string;
}

/**
 * The payload does not match the schema. Correct the payload. For jobs from older code, see
 * docs/jobs/changing-definitions.md.
 *
 * `issues` lists the problems.
 */
export class PayloadInvalidError extends RatchetError {
  override readonly code = 'PAYLOAD_INVALID';

  constructor(
    readonly jobName: string,
    readonly issues: readonly PayloadIssue[],
    /** A remark that is appended to the last issue, so it must start with a space or with punctuation. */
    hint = '',
    options?: { cause?: unknown },
  ) {
    const shown = issues.slice(0, 10).map(({ path, message }) => `${path}: ${message.slice(0, 500)}`);
    if (issues.length > shown.length) shown.push(`and ${issues.length - shown.length} more`);
    super(
      `PAYLOAD_INVALID: Job ${showValue(jobName)} has an invalid payload. ${shown.join('; ')}${hint}`,
      options,
    );
  }
}

/** The payload exceeds `limits.payloadBytes`. Store the data elsewhere, and put its id in the payload. */
export class PayloadTooLargeError extends RatchetError {
  override readonly code = 'PAYLOAD_TOO_LARGE';

  constructor(
    readonly jobName: string,
    readonly maxBytes: number,
    path = 'payload',
  ) {
    super(
      `PAYLOAD_TOO_LARGE: Job ${showValue(jobName)}: ${path} is larger than the limit of ${maxBytes} bytes. ` +
        'Store the data elsewhere and pass its id, or raise limits.payloadBytes.',
    );
  }
}

/**
 * The definition's `upcast` function threw. Fix the function, and redrive the job.
 *
 * `upcast` converts a payload from an older version.
 */
export class PayloadUpcastError extends RatchetError {
  override readonly code = 'PAYLOAD_UPCAST_FAILED';

  constructor(
    readonly jobName: string,
    /** The version of the definition that stored the payload. */
    readonly fromVersion: number,
    /** The version of the definition in this process. */
    readonly toVersion: number,
    /** The message of the error that `upcast` threw. */
    reason: string,
    options: { cause: unknown },
  ) {
    super(
      `PAYLOAD_UPCAST_FAILED: Job ${showValue(jobName)}: upcast from version ${fromVersion} to ${toVersion} threw ` +
        `an error: ${withFullStop(reason)} Fix upcast, and then redrive the jobs that it has sent to the dead letter.`,
      options,
    );
  }
}
