/** Creates the usual forms of the error `TRANSACTION_NOT_ACTIVE`, which the stores and their clients share. */
import { ratchetError } from './catalogue.js';
import type { RatchetError } from './ratchet-error.js';

/**
 * Creates the error for a database client that was passed in place of one of its transactions.
 * @param what - The name of the client, without an article.
 * @param wanted - The object to pass instead, as a noun phrase that follows "Pass".
 */
export function notATransactionError(what: string, wanted: string): RatchetError {
  return ratchetError(
    'TRANSACTION_NOT_ACTIVE',
    what,
    'has no active transaction, so its writes would commit on their own',
    `Pass ${wanted}. To work without a transaction, pass transaction: false.`,
  );
}

/** Creates the error for a `QueryRunner` whose connection was lost or released before the commit. */
export function lostTransactionError(): RatchetError {
  return ratchetError(
    'TRANSACTION_NOT_ACTIVE',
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
export function endedTransactionError(): RatchetError {
  return ratchetError(
    'TRANSACTION_NOT_ACTIVE',
    'transaction or savepoint of this call',
    'ended before the call could write',
    'Await the call, as in "await scheduler.enqueue(...)", before the commit or rollback. ' +
      'If you already do, check that the transaction was started with BEGIN, and has not reached a timeout ' +
      '(5 s by default in Prisma). Repeat the call if you still need it.',
  );
}
