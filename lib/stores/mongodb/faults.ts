/**
 * Turns the errors of the MongoDB driver into `StoreError`s. `Database.request` calls it. Errors are recognized by
 * their shape, because the app may have another copy of the driver. When in doubt a failed request counts as `unknown`,
 * because a request consists of several commands, and `updateMany` can fail after it has changed some documents.
 */
import type { BulkWriteResult } from 'mongodb';
import { describeError, errorMessage } from '../../errors/describe-error.js';
import { driverMessage } from '../../errors/driver-error.js';
import { command } from '../../store/findings/fixes.js';
import { StoreError, type StoreFaultKind, type StoreFaultReason } from '../../store/faults/store-fault.js';
import { at } from '../../support/input/shapes.js';

/** The server's error codes that the store reacts to. */
export const CODE = {
  unauthorized: 13,
  authenticationFailed: 18,
  lockTimeout: 24,
  namespaceNotFound: 26,
  namespaceExists: 48,
  timeLimit: 50,
  writeConcernFailed: 64,
  immutableField: 66,
  writeConflict: 112,
  parallelInTransaction: 117,
  noSuchTransaction: 251,
  movePrimaryInProgress: 319,
  transactionTooLarge: 388,
  /** The free and Flex tiers of Atlas have this one code for everything that they refuse. */
  refusedByAtlas: 8_000,
  duplicateKey: 11_000,
  notMember: 13_436,
} as const;

/** The server is unreachable, is shutting down, or is no longer the primary. */
const SERVER_GONE = Object.values({
  ...{
    hostUnreachable: 6,
    hostNotFound: 7,
    networkTimeout: 89,
    socketException: 9_001,
    exceededTimeLimit: 262,
    writeResultsUnavailable: 83,
  },
  ...{ shutdownInProgress: 91, interruptedAtShutdown: 11_600, interrupted: 11_601, replStateChange: 11_602 },
  ...{
    primarySteppedDown: 189,
    notWritablePrimary: 10_107,
    notPrimaryNoSecondaryOk: 13_435,
    notMember: CODE.notMember,
  },
  ...{
    writeConcernFailed: CODE.writeConcernFailed,
    unsatisfiableWriteConcern: 100,
    noServerForReadPreference: 133,
    noMajorityYet: 134,
  },
});
/** Atlas blocks writes when a disk is nearly full, and `movePrimary` blocks them while it copies the database. */
const OUT_OF_RESOURCES = Object.values({
  ...{ outOfDisk: 14_031, writesBlocked: 371, cacheFull: 365, rateLimited: 462 },
  ...{ tooManySessions: 261, tooManyFiles: 264, movePrimaryInProgress: CODE.movePrimaryInProgress },
});
/** The request, its data or the set-up is wrong, so waiting cannot help. */
const WRONG_REQUEST = Object.values({
  ...{ badValue: 2, failedToParse: 9, typeMismatch: 14, illegalOperation: 20, unknownCommand: 59 },
  ...{ invalidOptions: 72, invalidNamespace: 73, unsupportedCommand: 115, failedValidation: 121 },
  ...{ notInTransactions: 263, sortTooLarge: 292, differentCase: 13_297 },
});
/** A document, or the result of an update, is larger than 16 MB. */
const TOO_LARGE = [10_334, 17_419, 17_420];
const ADVICE: Partial<Record<number, string>> = {
  [CODE.parallelInTransaction]:
    ' (In a MongoDB transaction, await each call before the next one, and do not use Promise.all.)',
  [CODE.movePrimaryInProgress]:
    ' (MongoDB is moving a database to another shard, and refuses writes to it until the move ends)',
};
const MAX_CAUSES = 8;
/** The server has no error code of its own for a command that names a missing index. */
const UNKNOWN_HINT = 'hint provided does not correspond to an existing index';
const INDEX_MISSING =
  'The database lacks an index that Ratchet needs, because it was never migrated, was dropped, or was restored without ' +
  `indexes. Start the app with the option migrations set to "auto", or run ${command('migrate')}.`;

export function codeOf(error: unknown): number | undefined {
  const code = at(error, 'code') === 'STORE_FAULT' ? at(error, 'cause', 'code') : at(error, 'code');
  // With the client's option `promoteValues: false`, the code is an object of the class `Int32`.
  const plain = at(code, 'value') ?? code;
  return typeof plain === 'number' ? plain : undefined;
}

/** Returns the server's code of a `StoreError` that is fatal only because this file does not know the code. */
export function unlistedCodeOf(error: unknown): number | undefined {
  const code = at(error, 'kind') === 'fatal' ? codeOf(error) : undefined;
  return [...Object.values(CODE), ...WRONG_REQUEST].includes(code ?? 0) ? undefined : code;
}

/** True if the server has refused a command for lack of space or capacity, or because it blocks writes. */
export function lacksResources(error: unknown): boolean {
  const code = codeOf(error);
  // The driver also gives the label to every connection that it cannot open.
  if (code === undefined) return false;
  if (code === CODE.refusedByAtlas) return /quota/i.test(describeError(error).message);
  // The code of a bulk write is only that of its first failed operation.
  const codes = [code, ...(writeErrorsOf(error)?.values() ?? [])];
  return codes.some((each) => OUT_OF_RESOURCES.includes(each)) || hasLabel(error, 'SystemOverloadedError');
}

export function isDriverError(error: unknown): boolean {
  return /^(Mongo|BSON|PoolCleared|WaitQueue)/.test(String(at(error, 'name')));
}

/** Returns the error of the driver that is `error` or one of its causes. Never throws. */
export function driverErrorOf(error: unknown): unknown {
  try {
    for (let depth = 0, inner = error; inner && depth < MAX_CAUSES; depth += 1, inner = at(inner, 'cause'))
      if (isDriverError(inner) && !String(at(inner, 'name')).startsWith('Mongoose')) return inner;
  } catch {
    // A handler can throw any value, such as one whose getters throw.
  }
  return undefined;
}

export function hasLabel(error: unknown, label: string): boolean {
  const labels = at(error, 'errorLabels');
  return Array.isArray(labels) && labels.includes(label);
}

/** True if the server has rolled back a transaction, and the same transaction may succeed when it is repeated. */
export function isConflict(error: unknown): boolean {
  const code = codeOf(error);
  if (code === CODE.writeConflict || code === CODE.lockTimeout || code === CODE.noSuchTransaction)
    return true;
  // An outage gets this label too, but a quick repeat does not help against an outage.
  if (code === undefined || SERVER_GONE.includes(code) || lacksResources(error)) return false;
  return hasLabel(driverErrorOf(error), 'TransientTransactionError');
}

/** Returns an error of the driver as a `StoreError`, and any other error unchanged. */
export function toStoreError(error: unknown): unknown {
  // The driver passes on the socket's own error if the connection breaks while a command is being sent.
  if (at(error, 'syscall') === 'read' || at(error, 'syscall') === 'write')
    return new StoreError('unknown', describeError(error).message, String(at(error, 'code')), {
      cause: error,
    });
  if (!isDriverError(error)) return error;
  const code = codeOf(error);
  const [kind, reason] = classify(error, code);
  const advice = ADVICE[code ?? 0] ?? '';
  const message = driverMessage(error) + advice;
  const sourceCode = code === undefined ? String(at(error, 'name')) : `MongoDB ${code}`;
  const setUpError = (text: string): StoreError =>
    new StoreError('fatal', text, sourceCode, { cause: error, refused: 'set_up' });
  // The server gives this reason after the query, which `message` leaves out.
  if (errorMessage(error).includes(UNKNOWN_HINT)) return setUpError(INDEX_MISSING);
  if (code === CODE.unauthorized)
    return setUpError(
      `MongoDB refused a command: ${message}. Connect as a database user with the role "readWrite".`,
    );
  return new StoreError(kind, message, sourceCode, { cause: error, reason });
}

function classify(error: unknown, code: number | undefined): [StoreFaultKind, StoreFaultReason?] {
  const name = String(at(error, 'name'));
  if (isConflict(error)) return ['rolled_back'];
  if (code === CODE.movePrimaryInProgress) return ['unknown', 'read_only'];
  if (lacksResources(error)) return ['unknown', 'out_of_resources'];
  if (code === CODE.duplicateKey || TOO_LARGE.includes(code ?? 0) || name.startsWith('BSON'))
    return ['bad_row'];
  if (code === CODE.timeLimit) return ['unknown', 'timed_out'];
  if (SERVER_GONE.includes(code ?? 0) || name === 'MongoWriteConcernError') return ['unknown'];
  if (code !== undefined && hasLabel(error, 'RetryableWriteError')) return ['unknown'];
  // The driver reports a retry that found no server with the error of the first attempt, so nothing was sent here.
  if (/ServerSelection|WaitQueue|NotConnected|TopologyClosed/.test(name)) return ['unavailable'];
  if (/Network|PoolCleared|Timeout|Closed/.test(name)) return ['unknown'];
  // A bulk write wraps a network error in an error without a code.
  return [name === 'MongoBulkWriteError' && code === undefined ? 'unknown' : 'fatal'];
}

/** Returns the error code of each failed operation of an unordered bulk write by its position, or undefined if the whole command failed. */
export function writeErrorsOf(error: unknown): Map<number, number> | undefined {
  const list = at(error, 'writeErrors');
  if (!Array.isArray(list) || list.length === 0) return undefined;
  // Without a confirmation, an election may undo the document that an operation has met. The error of a single write
  // holds the server's plain reply, and only the result of a bulk write has methods.
  const { result } = error as { result?: Partial<BulkWriteResult> };
  if (at(result, 'writeConcernError') ?? result?.getWriteConcernError?.()) return undefined;
  return new Map((list as { index: number; code: number }[]).map(({ index, code }) => [index, code]));
}

/**
 * If a bulk write has run all of its `count` operations, and its time limit has only ended the wait for the secondaries,
 * returns what `writeErrorsOf` returns for a confirmed write. The map is empty if no operation has failed.
 */
export function unconfirmedErrorsOf(error: unknown, count: number): Map<number, number> | undefined {
  const { result } = error as { result?: Partial<BulkWriteResult> };
  if (result?.getWriteConcernError?.()?.code !== CODE.timeLimit) return undefined;
  const codes = new Map(result.getWriteErrors?.().map(({ index, code }) => [index, code]));
  const done = (result.matchedCount ?? 0) + (result.insertedCount ?? 0) + codes.size;
  return done === count && ![...codes.values()].includes(CODE.timeLimit) ? codes : undefined;
}

/** Returns the lines that the command line prints for a missing privilege, or `undefined` for any other error. */
export function explainMongoRefusal(error: unknown): string[] | undefined {
  if (at(error, 'code') !== 'STORE_FAULT' || codeOf(error) !== CODE.unauthorized) return undefined;
  return [
    'The database user lacks the privileges for this command. Reading needs the role "read" on the database, and changes need "readWrite".',
    `MongoDB reported: ${errorMessage(at(error, 'cause'))}`,
  ];
}
