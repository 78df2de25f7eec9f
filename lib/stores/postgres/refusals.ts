/**
 * Explains PostgreSQL's errors about missing privileges, read-only connections and timeouts to users of the command line.
 * cli/failure-of.ts prints the result.
 */
import { describeError } from '../../errors/describe-error.js';
import { StoreError } from '../../store/faults/store-fault.js';

/** The explanation for each SQLSTATE code. */
const REFUSALS = new Map([
  [
    '42501',
    'The database role lacks the privileges for this command. To read, the role needs USAGE on the schema and ' +
      'SELECT on its tables. To make changes, it also needs INSERT, UPDATE and DELETE.',
  ],
  [
    '25006',
    'This connection is read-only. To make changes, connect to the primary server with a role that may write.',
  ],
  [
    '57014',
    'The database has canceled a query, probably because the query took too long. If the command has a filter, narrow it ' +
      'with --status, --tenant or --ended-from.',
  ],
]);

/** Returns the lines to print for an error in `REFUSALS`, and `undefined` for any other error. */
export function explainRefusal(error: unknown): string[] | undefined {
  const refusal = error instanceof StoreError && REFUSALS.get(error.sourceCode ?? '');
  return refusal ? [refusal, `PostgreSQL reported: ${describeError(error.cause).message}`] : undefined;
}
