/** Errors of putting a job into the queue: its options, keys, transaction and payload. */
import { RatchetError } from './ratchet-error.js';
import { showValue, wrongValue } from './wording.js';

/** An option of `enqueue` or `enqueueMany` that cannot be right. */
export class InvalidEnqueueOptionError extends RatchetError {
  override readonly code = 'INVALID_ENQUEUE_OPTION';

  constructor(
    readonly jobName: string,
    /** The path of the option: `backoff.delay`. */
    readonly option: string,
    readonly value: unknown,
    readonly allowed: string,
    options?: { cause?: unknown },
  ) {
    super(
      `INVALID_ENQUEUE_OPTION: Job ${showValue(jobName)}: ${option} ${wrongValue(value, allowed)}`,
      options,
    );
  }
}

/** A live job holds the business key. The caller's transaction stays usable. */
export class BusinessKeyHeldError extends RatchetError {
  override readonly code = 'BUSINESS_KEY_HELD';

  constructor(
    readonly businessKey: string,
    /** The job that holds the key; `undefined` when it ended meanwhile, or is not visible to this transaction. */
    readonly holder: string | undefined,
    /** The holder is running, or has steps to undo, so that `onConflict: 'replace'` left it alone. */
    readonly running = false,
    /** Two items of one `enqueueMany` have the key: nobody holds it. */
    readonly items?: readonly [number, number],
    /** The job that was to be redriven, and stays in the dead letter. */
    readonly redriven?: string,
  ) {
    super(
      `BUSINESS_KEY_HELD: businessKey: ${showValue(businessKey, 200)} is ` +
        (items ? twice(items) : heldBy(holder) + mendOf(holder, running, redriven)),
    );
  }
}

function heldBy(holder: string | undefined): string {
  return `held by ${holder === undefined ? 'another live job' : `job ${holder}`}`;
}

function mendOf(holder: string | undefined, running: boolean, redriven: string | undefined): string {
  if (redriven !== undefined) {
    const stop = holder === undefined ? 'cancel that job' : `cancel('${holder}')`;
    return `; job ${redriven} stays in the dead letter: ${stop}, or wait until it has ended, and redrive again`;
  }
  return running
    ? ', which is running, or has steps to undo, and is not replaced; cancel it or wait, and enqueue again when it has ended'
    : "; wait until it has ended, or set onConflict to 'return' or 'replace'";
}

function twice([one, other]: readonly [number, number]): string {
  return (
    `the key of items[${one}] and items[${other}] of the same call; leave one of them out, ` +
    `or set onConflict of items[${other}] to 'return', which gives it the job of the first`
  );
}

/**
 * Another transaction stood in the way: a serialization failure, a deadlock, or (outside a transaction of yours) a key that an
 * open transaction holds for longer than the lock timeout.
 */
export class EnqueueConflictError extends RatchetError {
  override readonly code = 'ENQUEUE_CONFLICT';
  override readonly retryable = true;

  constructor(options: { cause: unknown }) {
    super(
      'ENQUEUE_CONFLICT: enqueue: another transaction stood in the way (40001, 40P01, or a key that it holds uncommitted); ' +
        'try again, and inside a transaction roll it back and run all of it again',
      options,
    );
  }
}

/** What is given as `transaction` is not inside one, its connection was lost, or it ended before the job's turn: nothing was written. */
export class TransactionNotActiveError extends RatchetError {
  override readonly code = 'TRANSACTION_NOT_ACTIVE';

  constructor(
    what: string,
    problem = 'has no active transaction',
    mend = 'give the manager that dataSource.transaction() hands to its callback, a transaction of Prisma, Drizzle, Kysely, Knex, MikroORM or pg, or leave the option out',
  ) {
    super(`TRANSACTION_NOT_ACTIVE: options.transaction: the ${what} ${problem}; ${mend}`);
  }

  /** A client's handle outside of a transaction. */
  static root(what: string, wanted: string): TransactionNotActiveError {
    return new TransactionNotActiveError(
      what,
      'has no active transaction, so its writes would commit on their own',
      `give ${wanted}, or leave the option out`,
    );
  }

  /** Its connection was lost, or given back, before a commit. */
  static cutOff(): TransactionNotActiveError {
    return new TransactionNotActiveError(
      'QueryRunner',
      undefined,
      'its connection was lost or released before the commit, so that nothing of the transaction is kept; run all of it again',
    );
  }

  /** Committed or rolled back, or a savepoint of it was, between the call and its turn on the connection. */
  static ended(): TransactionNotActiveError {
    return new TransactionNotActiveError(
      'transaction or savepoint of this call',
      'ended before the job was written or the schedule changed (Prisma ends one at its timeout, 5 s by default), or never had its BEGIN',
      'await the call before you send COMMIT, ROLLBACK or ROLLBACK TO, and make it again where it is still wanted',
    );
  }
}

/** Too much waits for the database already: the process takes in more than can be saved. Try again later, or use `enqueueMany`. */
export class IntakeFullError extends RatchetError {
  override readonly code = 'INTAKE_FULL';
  override readonly retryable = true;

  constructor(waiting: number) {
    super(
      `INTAKE_FULL: ${waiting} jobs wait to be saved; await some enqueue() calls before making more, or use enqueueMany()`,
    );
  }
}

/** The transaction given is over, and its QueryRunner released: the connection may be in other hands. */
export class TransactionReleasedError extends RatchetError {
  override readonly code = 'TRANSACTION_RELEASED';

  constructor() {
    super(
      'TRANSACTION_RELEASED: options.transaction: the transaction is over and its QueryRunner released; make and await the call inside, before the commit',
    );
  }
}

/** The transaction given belongs to a database that does not hold Ratchet's tables: nothing could be committed together. */
export class ForeignTransactionError extends RatchetError {
  override readonly code = 'FOREIGN_TRANSACTION';

  constructor(readonly database: string) {
    super(
      `FOREIGN_TRANSACTION: options.transaction: the transaction is one of the ${database}, which is not where Ratchet keeps its jobs; ` +
        'give the manager of the DataSource that RatchetModule uses, a transaction of another client on that database, or make the call after the commit',
    );
  }
}

/** The database was lost while jobs were being saved: nobody can say whether they were. */
export class EnqueueInDoubtError extends RatchetError {
  override readonly code = 'ENQUEUE_IN_DOUBT';

  constructor(
    readonly ids: readonly string[],
    options: { cause: unknown },
  ) {
    super(
      `ENQUEUE_IN_DOUBT: the database was lost while ${ids.length === 1 ? `job ${String(ids[0])}` : `${ids.length} jobs`} were being saved, and they may or may not be there; ` +
        'ask get(id) once it is back, or enqueue with an idempotencyKey, which may be repeated safely',
      options,
    );
  }
}

/** The application stopped before a job of `durability: 'buffered'` was saved: it is not there. */
export class EnqueueAbandonedError extends RatchetError {
  override readonly code = 'ENQUEUE_ABANDONED';

  constructor(options?: { cause: unknown }) {
    super(
      "ENQUEUE_ABANDONED: enqueue.durability: the application stopped before this 'buffered' job was saved, so it is not there; " +
        "enqueue it again, and without 'buffered' where it must not be lost",
      options,
    );
  }
}

/** The payload holds something that JSON or a database would refuse or change in silence. */
export class PayloadNotJsonError extends RatchetError {
  override readonly code = 'PAYLOAD_NOT_JSON';

  constructor(
    readonly jobName: string,
    /** Where: `payload.lines[2].due`. */
    readonly path: string,
    problem: string,
    options?: { cause?: unknown },
  ) {
    super(`PAYLOAD_NOT_JSON: ${showValue(jobName)}: ${path} ${problem}`, options);
  }
}

/** One thing that a schema found wrong. */
export interface PayloadIssue {
  /** `payload.lines[2].count` */
  readonly path: string;
  readonly message: string;
}

/** The payload does not pass the definition's schema. */
export class PayloadInvalidError extends RatchetError {
  override readonly code = 'PAYLOAD_INVALID';

  constructor(
    readonly jobName: string,
    readonly issues: readonly PayloadIssue[],
    hint = '',
    options?: { cause?: unknown },
  ) {
    const shown = issues.slice(0, 10).map(({ path, message }) => `${path}: ${message.slice(0, 500)}`);
    if (issues.length > shown.length) shown.push(`and ${issues.length - shown.length} more`);
    super(`PAYLOAD_INVALID: ${showValue(jobName)}: ${shown.join('; ')}${hint}`, options);
  }
}

/** The payload is larger than `limits.payloadBytes`. */
export class PayloadTooLargeError extends RatchetError {
  override readonly code = 'PAYLOAD_TOO_LARGE';

  constructor(
    readonly jobName: string,
    readonly maxBytes: number,
    path = 'payload',
  ) {
    super(
      `PAYLOAD_TOO_LARGE: ${showValue(jobName)}: ${path} is larger than ${maxBytes} bytes; ` +
        'store the data elsewhere and pass its key, or raise limits.payloadBytes',
    );
  }
}

/** The definition's `upcast` failed on a payload that an older version had stored. */
export class PayloadUpcastError extends RatchetError {
  override readonly code = 'PAYLOAD_UPCAST_FAILED';

  constructor(
    readonly jobName: string,
    /** The version that stored the payload. */
    readonly fromVersion: number,
    /** The version of the definition here. */
    readonly toVersion: number,
    reason: string,
    options: { cause: unknown },
  ) {
    super(
      `PAYLOAD_UPCAST_FAILED: ${showValue(jobName)}: upcast from version ${fromVersion} to ${toVersion} threw: ${reason}; ` +
        'mend upcast, and redrive what it has put in the dead letter',
      options,
    );
  }
}
