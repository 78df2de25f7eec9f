/**
 * Our statements through a client of the app's. Each has its own idea of arrays, JSON, numbers and errors, and all agree on
 * text: so parameters travel as text and are cast by the server, and errors are brought back to the form that pg gives them.
 */
import type { ClientTransaction } from '../clients/client.js';
import { at } from '../../../support/input/shapes.js';
import { describeError } from '../../../errors/describe-error.js';
import { TransactionNotActiveError } from '../../../errors/enqueue-errors.js';
import type { TransactionFault } from '../../../store/transactions.js';
import type { Row } from '../sql.js';
import { lacksResources } from './classify-fault.js';

type Scalar = string | number | boolean | null | undefined;

const PARAMETER = /(\$\d+)(::\w+\[\])?/g;
/** Prisma's own codes, P1001 and up, look like one. */
const SQLSTATE = /^(?!P[1-9])[0-9A-Z]{5}$/;
/** How Prisma, Kysely, postgres.js and we ourselves say that a transaction is over. */
const OVER =
  /^(P2028|UNSAFE_TRANSACTION|TRANSACTION_(NOT_ACTIVE|OVER|ROLLED_BACK)) |^ Transaction is already/;
/** How Prisma and postgres.js say that the connection is gone. */
const LOST = /^(P1017|CONNECTION_(CLOSED|DESTROYED|ENDED))$/;
const PRISMA_ENGINE_CODE = /PostgresError \{ code: "(\w{5})"/;
const MOST_WRAPPERS = 5;

/** Sends within the call. @throws TransactionNotActiveError when the client knows that the transaction is over. */
export async function sendThrough(
  transaction: ClientTransaction,
  text: string,
  parameters: readonly unknown[],
): Promise<Row[]> {
  const statement = asTextStatement(text, parameters);
  try {
    return await transaction.query(statement.text, statement.values);
  } catch (thrown) {
    const error = driverErrorOf(thrown);
    throw OVER.test(`${error.code ?? ''} ${error.message}`) ? TransactionNotActiveError.ended() : error;
  }
}

/** Rewrites a statement so that all of its parameters are of type `text`. */
export function asTextStatement(
  text: string,
  parameters: readonly unknown[],
): { readonly text: string; readonly values: (string | null)[] } {
  // As a subquery an array is parsed once, and not for each row.
  const cast = text.replace(PARAMETER, (_, name: string, array?: string) =>
    array ? `(select ${name}::text${array})${array}` : `${name}::text`,
  );
  return { text: cast, values: (parameters as (Scalar | Scalar[])[]).map(asText) };
}

function asText(value: Scalar | Scalar[]): string | null {
  if (!Array.isArray(value)) return value?.toString() ?? null;
  const items = value
    .map(asText)
    .map((item) => (item === null ? 'null' : `"${item.replace(/["\\]/g, '\\$&')}"`));
  return `{${items.join()}}`;
}

/** What the server or the socket said, without the wrappers around it: they may show the parameters, and so payloads. */
export function driverErrorOf(thrown: unknown): Error & { readonly code?: string } {
  let inner = thrown;
  for (let depth = 0; depth < MOST_WRAPPERS; depth += 1) inner = causeOf(inner) ?? inner;
  const field = (...names: string[]): string | undefined =>
    names.map((name) => at(inner, name)).find((value) => typeof value === 'string');
  const code = field('originalCode', 'code') ?? describeError(thrown).code;
  const isAnswer = SQLSTATE.test(code ?? '') && !field('syscall');
  return Object.assign(
    new Error(field('originalMessage', 'message', 'kind') ?? describeError(thrown).message),
    {
      code: LOST.test(code ?? '') ? '08006' : code,
      // Without its word, the code tells whether the session goes on.
      severity: field('severity') ?? (isAnswer ? 'untold' : undefined),
      routine: field('routine'),
      constraint: field('constraint', 'constraint_name'),
      syscall: field('syscall'),
    },
  );
}

/** Finds a fault of the server behind whatever a handler has thrown, through the wrappers of its client. Never throws. */
export function faultIn(thrown: unknown): TransactionFault | undefined {
  try {
    const error = driverErrorOf(thrown);
    // With an engine of its own, Prisma has the code only in its message.
    const code = PRISMA_ENGINE_CODE.exec(error.message)?.[1] ?? at(thrown, 'sourceCode') ?? error.code;
    // Other services number their errors too, and some of those numbers look like a SQLSTATE.
    if (typeof at(thrown, 'code') === 'number') return undefined;
    if (code === '25006') return 'read_only';
    if (lacksResources({ code, routine: at(error, 'routine') })) return 'out_of_resources';
    const described = describeError(thrown);
    // A COMMIT raises serialization_failure without our wrapping.
    if (described.code === '40001') return 'conflict';
    return described.message.includes('transaction is aborted') ? 'aborted' : undefined;
  } catch {
    return undefined;
  }
}

/** Prisma keeps it in `meta`: as its adapter's error, or, with an engine of its own, as code and message. */
function causeOf(error: unknown): unknown {
  const meta = at(error, 'meta');
  return at(meta, 'driverAdapterError') ?? (at(meta, 'code') ? meta : at(error, 'cause'));
}
