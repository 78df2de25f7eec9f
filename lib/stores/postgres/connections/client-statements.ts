/**
 * Sends Ratchet's statements through a database client of the app, for the code in `transactions/`. Each client treats
 * arrays, JSON, numbers and errors differently, but all treat strings alike. So every parameter is sent as text and
 * cast by the server, and every error is converted to the form that pg uses.
 */
import { endedTransactionError } from '../../../errors/inactive-transaction.js';
import type { ClientTransaction, FirstInsertOptions } from '../clients/client.js';
import { at } from '../../../support/input/shapes.js';
import { driverMessage } from '../../../errors/driver-error.js';
import { describeError } from '../../../errors/describe-error.js';
import type { TransactionFault } from '../../../store/transactions/transactions.js';
import type { Row } from '../sql/statements.js';
import { lacksResources } from './classify-fault.js';

type Scalar = string | number | boolean | null | undefined;

const PARAMETER = /(\$\d+)(::\w+\[\])?/g;
/** Matches a SQLSTATE. Prisma's own codes (P1001 and up) have the same format, and are excluded. */
const SQLSTATE = /^(?!P[1-9])[0-9A-Z]{5}$/;
/**
 * Matches the errors with which Prisma, Kysely, postgres.js and Ratchet report that a transaction has already ended.
 * The pattern is tested against the code, a space and the message, because Kysely's errors have no code.
 */
const TRANSACTION_ENDED =
  /^(P2028|UNSAFE_TRANSACTION|TRANSACTION_(NOT_ACTIVE|OVER|ROLLED_BACK)) |^ Transaction is already/;
/** Matches the codes with which Prisma and postgres.js report a lost connection. */
const CONNECTION_LOST = /^(P1017|CONNECTION_(CLOSED|DESTROYED|ENDED))$/;
const PRISMA_ENGINE_CODE = /PostgresError \{ code: "(\w{5})"/;
const MAX_WRAPPERS = 5;

/**
 * Sends a statement into a transaction of the app. The client receives the statement before this function returns.
 *
 * @throws `TRANSACTION_NOT_ACTIVE` if the client reports that the transaction has ended.
 */
export async function sendThrough(
  transaction: ClientTransaction,
  text: string,
  parameters: readonly unknown[],
  firstInsert?: FirstInsertOptions,
): Promise<Row[]> {
  const statement = asTextStatement(text, parameters);
  try {
    return await transaction.query(statement.text, statement.values, firstInsert);
  } catch (thrown) {
    const error = driverErrorOf(thrown);
    throw TRANSACTION_ENDED.test(`${error.code ?? ''} ${error.message}`) ? endedTransactionError() : error;
  }
}

/** The last result of `asTextStatement`. A busy app sends the same statement again and again. */
let lastRewritten = { text: '', cast: '' };

/** Rewrites a statement so that all of its parameters are of type `text`. */
export function asTextStatement(
  text: string,
  parameters: readonly unknown[],
): { readonly text: string; readonly values: (string | null)[] } {
  if (text !== lastRewritten.text) {
    // The subquery makes PostgreSQL parse an array parameter once, instead of once for each row.
    const cast = text.replace(PARAMETER, (_, name: string, array?: string) =>
      array ? `(select ${name}::text${array})${array}` : `${name}::text`,
    );
    lastRewritten = { text, cast };
  }
  return { text: lastRewritten.cast, values: (parameters as (Scalar | Scalar[])[]).map(asText) };
}

function asText(value: Scalar | Scalar[]): string | null {
  if (!Array.isArray(value)) return value?.toString() ?? null;
  const items = value
    .map(asText)
    .map((item) => (item === null ? 'null' : `"${item.replace(/["\\]/g, '\\$&')}"`));
  return `{${items.join()}}`;
}

/**
 * Returns the error of the server or socket without the client's wrapper errors. The wrappers may show the parameters
 * of the statement, which contain job payloads.
 */
export function driverErrorOf(thrown: unknown): Error & { readonly code?: string } {
  let inner = thrown;
  for (let depth = 0; depth < MAX_WRAPPERS; depth += 1) inner = causeOf(inner) ?? inner;
  const field = (...names: string[]): string | undefined =>
    names.map((name) => at(inner, name)).find((value) => typeof value === 'string');
  const code = field('originalCode', 'code') ?? describeError(thrown).code;
  const isServerReply = SQLSTATE.test(code ?? '') && !field('syscall');
  return Object.assign(
    new Error(driverMessage(field('originalMessage', 'message', 'kind') ?? thrown, code)),
    {
      code: CONNECTION_LOST.test(code ?? '') ? '08006' : code,
      // Some clients drop the error's `severity`. The placeholder `untold` still marks the error as a reply from the
      // server. `isRefusal` then uses the error code to decide whether the session is still open.
      severity: field('severity') ?? (isServerReply ? 'untold' : undefined),
      routine: field('routine'),
      constraint: field('constraint', 'constraint_name'),
      syscall: field('syscall'),
    },
  );
}

/**
 * Recognizes a database error in any value that a handler has thrown, even if a client has wrapped the error. Never
 * throws.
 */
export function faultIn(thrown: unknown): TransactionFault | undefined {
  try {
    const error = driverErrorOf(thrown);
    // When Prisma uses its own query engine instead of a driver adapter, the SQLSTATE appears only in the message.
    const code = PRISMA_ENGINE_CODE.exec(error.message)?.[1] ?? at(thrown, 'sourceCode') ?? error.code;
    // Errors of other services can have numeric codes, and some of those numbers look like a SQLSTATE.
    if (typeof at(thrown, 'code') === 'number') return undefined;
    if (code === '25006') return 'read_only';
    if (lacksResources({ code, routine: at(error, 'routine') })) return 'out_of_resources';
    const described = describeError(thrown);
    // A serialization failure at COMMIT comes straight from the client, and is not wrapped in a `StoreError`.
    if (described.code === '40001') return 'conflict';
    if (code === '25P02') return 'aborted';
    // An app may rethrow only the message of an error, perhaps with a code of its own. The server's error has a routine.
    const isRethrown = at(error, 'routine') === undefined;
    return isRethrown && described.message.includes('transaction is aborted') ? 'aborted' : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Returns the error that a wrapper error contains. Prisma keeps the inner error in `meta`, either as the error of the
 * driver adapter, or as a code and a message from Prisma's own query engine. Sequelize keeps it in `original`.
 */
function causeOf(error: unknown): unknown {
  const meta = at(error, 'meta');
  return (
    at(meta, 'driverAdapterError') ??
    (at(meta, 'code') ? meta : (at(error, 'cause') ?? at(error, 'original')))
  );
}
