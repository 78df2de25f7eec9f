/** Tells a user of the command line what a refusal of the server means. */
import { describeError } from '../../errors/describe-error.js';
import { StoreError } from '../../store/store-fault.js';

/** By SQLSTATE. */
const REFUSALS = new Map([
  [
    '42501',
    'This database role may not do that. To read, it needs USAGE on the schema and SELECT on its tables; to act, also INSERT, UPDATE and DELETE.',
  ],
  ['25006', 'This connection is read-only. To act, connect to the primary with a role that may write.'],
]);

/** Returns the lines to print, or `undefined` for any other error. */
export function explainRefusal(error: unknown): string[] | undefined {
  const refusal = error instanceof StoreError && REFUSALS.get(error.sourceCode ?? '');
  return refusal ? [refusal, `PostgreSQL said: ${describeError(error.cause).message}`] : undefined;
}
