/**
 * Removes the values of a request from the error of a database driver. Every `StoreError` passes its `cause` through
 * here, whichever store and client it comes from. Clients attach the parameters of a statement, and servers quote the
 * refused row, so the copy has only the fields that are known to hold no values.
 */
import { REDACTED } from './credentials.js';
import { describeError, errorMessage, propertyOf } from './describe-error.js';
import { RATCHET_ERROR_MARK } from './ratchet-error.js';

/** The fields that say what has failed and where. They are copied if they are strings, numbers or booleans. */
const FACTS = [
  ...['code', 'errno', 'syscall', 'address', 'hostname', 'port'],
  // PostgreSQL
  ...['severity', 'routine', 'schema', 'table', 'column', 'dataType', 'constraint'],
  // MongoDB
  ...['codeName', 'index'],
];
/** The fields that hold further errors, or lists of them. */
const INNER_ERRORS = ['cause', 'driverError', 'errors', 'writeErrors'];
const MAX_DEPTH = 5;
/** A bulk write may fail for each of thousands of documents. */
const MAX_INNER_ERRORS = 100;
const LOCK_NOT_AVAILABLE = '55P03';

/**
 * Returns a copy of a driver's error without the values of the request. The copy has the same class, code and labels,
 * because the retries of apps and drivers read them. Ratchet's own errors are returned unchanged.
 */
export function withoutValues(error: unknown, depth = MAX_DEPTH): unknown {
  if (typeof error === 'string') return driverMessage(error);
  if (typeof error !== 'object' || error === null || propertyOf(error, RATCHET_ERROR_MARK)) return error;
  if (Array.isArray(error)) return error.slice(0, MAX_INNER_ERRORS).map((one) => withoutValues(one, depth));
  const { name, stack = '' } = describeError(error);
  const message = driverMessage(error);
  const frames = stack.match(/\n {4}at .*/g) ?? [];
  // Only the classes of errors are kept. The getters of other classes would read fields that the copy does not have.
  const copy = new Error();
  if (Error.isError(error)) Object.setPrototypeOf(copy, Object.getPrototypeOf(error) as object);
  const set = (key: string, value: unknown, enumerable = true): void => {
    if (value !== undefined)
      Object.defineProperty(copy, key, { value, enumerable, writable: true, configurable: true });
  };
  set('name', name, false);
  set('message', message, false);
  set('stack', `${name}: ${message}${frames.join('')}`, false);
  for (const key of FACTS) set(key, primitive(propertyOf(error, key)));
  for (const key of depth > 0 ? INNER_ERRORS : []) set(key, withoutValues(propertyOf(error, key), depth - 1));
  set('where', awaitedLock(error));
  // MongoDB's driver keeps its labels in a set. After a failed search for a server, `reason` describes the servers.
  const labels = propertyOf(error, 'errorLabelSet') ?? propertyOf(error, 'errorLabels');
  if (labels) set('errorLabelSet', new Set(labels as Iterable<string>));
  if (labels && !('errorLabels' in copy)) set('errorLabels', [...(labels as Iterable<string>)]);
  if (propertyOf(propertyOf(error, 'reason'), 'servers')) set('reason', propertyOf(error, 'reason'), false);
  return copy;
}

/** With the option `promoteValues: false` of a MongoDB client, a number is an object with a `value`. */
function primitive(given: unknown): unknown {
  const value = propertyOf(given, 'value') ?? given;
  return ['string', 'number', 'boolean'].includes(typeof value) ? value : undefined;
}

/** Returns the line of PostgreSQL's `where` that names the index or the row behind a lock timeout. Other lines quote values. */
function awaitedLock(error: object): string | undefined {
  const where = propertyOf(error, 'where');
  if (propertyOf(error, 'code') !== LOCK_NOT_AVAILABLE || typeof where !== 'string') return undefined;
  const [line = ''] = where.split('\n', 1);
  return line.includes("'") ? undefined : line;
}

/** Matches the detail that Prisma and MikroORM append to a message, and the parameters that Drizzle appends. */
const APPENDED_VALUES =
  /(?:\n|, | - )(?: - )?(?:detail|hint|where|params|parameters): [^]*|Failing row contains[^]*/i;
/**
 * Matches JSON or a document of MongoDB, and all that follows. The start of a refused command stays, because it names
 * the collection. So does the start of an error that Prisma's own engine has printed, because it has the code.
 */
const DOCUMENT = /(?:[{[]\\*"|(?<!command |Error )\{ )[^]*/;
/** Matches the statement that Knex and MikroORM put before the server's message. They may fill in its parameters. */
const LEADING_STATEMENT = /^\s*(?:with|select|insert|update|delete)\s[^]* - /;
/** The SQLSTATEs of a value that cannot be converted. Their messages quote that value. */
const BAD_VALUE = /^(?:22P02|2200[378])$/;

/** Returns the message of a driver's error without the values that it quotes. */
export function driverMessage(error: unknown, code = propertyOf(error, 'code')): string {
  // The write errors of MongoDB are not instances of `Error`, and have `errmsg` instead of `message`.
  const given =
    typeof error === 'string' ? error : (propertyOf(error, 'message') ?? propertyOf(error, 'errmsg'));
  if (typeof given !== 'string') return 'no reason given';
  let text = given.replace(APPENDED_VALUES, '').replace(LEADING_STATEMENT, '').replace(DOCUMENT, REDACTED);
  // MongoDB repeats a command that the user may not run.
  text = text.replace(/(command \{ \w+: [^,]{0,300}),[^]*/, '$1 }');
  if (typeof code === 'string' && BAD_VALUE.test(code)) text = text.replace(/"[^]*/, REDACTED);
  return errorMessage(text);
}
