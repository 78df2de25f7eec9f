/**
 * Runs the schema of a definition, for the files that store and read payloads. Each function returns or throws
 * immediately unless the schema is asynchronous, so that a job can join a transaction in the tick of its call.
 */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import { ratchetError } from '../../errors/catalogue.js';
import { describeError, errorMessage } from '../../errors/describe-error.js';
import type { PayloadIssue } from '../../errors/table/enqueue-errors.js';
import { andThen, isThenable, type MaybePromise } from '../../support/timing/maybe-promise.js';
import type { JobDefinition } from '../definition/job-definition.js';
import { pathText } from './json-writer.js';
import { wallClockMs } from '../../support/timing/clock.js';

type Checked = Pick<JobDefinition, 'name' | 'schema'>;
type SchemaResult = StandardSchemaV1.Result<unknown>;

/** One successful run of a schema. */
export interface Validated {
  readonly input: unknown;
  readonly output: unknown;
  /** When the run started, on the wall clock. */
  readonly startedAtMs: number;
}

/**
 * Validates a payload in its stored form.
 *
 * @param hint - Text to add to the error's message.
 * @param root - The name of the payload in the paths of error messages.
 * @throws `PAYLOAD_INVALID`
 */
export function validateStored(
  definition: Checked,
  input: unknown,
  hint = '',
  root = 'payload',
): MaybePromise<Validated> {
  const startedAtMs = wallClockMs();
  return andThen(runOnStored(definition, input, root), (result) => ({
    input,
    output: outputOf(definition.name, result, root, hint),
    startedAtMs,
  }));
}

/** Works like `validateStored`, but returns undefined if the schema rejects the payload or throws. */
export function tryStored(
  definition: Checked,
  input: unknown,
): MaybePromise<{ readonly value: unknown } | undefined> {
  const ifValid = (result: SchemaResult) => (result.issues === undefined ? result : undefined);
  try {
    const result = runOnStored(definition, input, 'payload');
    return isThenable(result) ? Promise.resolve(result).then(ifValid, () => undefined) : ifValid(result);
  } catch {
    return undefined;
  }
}

/** A missing payload is stored as `null`, so if the schema rejects `null`, `undefined` is tried too. */
function runOnStored(definition: Checked, stored: unknown, root: string): MaybePromise<SchemaResult> {
  return andThen(runSchema(definition, stored, root), (result) => {
    if (stored !== null || result.issues === undefined) return result;
    return andThen(runSchema(definition, undefined, root), (absent) =>
      absent.issues === undefined ? absent : result,
    );
  });
}

/**
 * Returns the output of a successful validation.
 *
 * @throws `PAYLOAD_INVALID` with the path and the message of each issue, if the validation failed.
 */
export function outputOf(jobName: string, result: SchemaResult, root: string, hint?: string): unknown {
  if (result.issues === undefined) return result.value;
  const issues = result.issues.map((issue) => toIssue(issue, root));
  throw ratchetError('PAYLOAD_INVALID', jobName, issues, hint);
}

/**
 * Without a schema, every value is valid and is its own output.
 *
 * @throws `PAYLOAD_INVALID` if the schema throws.
 */
export function runSchema(
  { name, schema }: Checked,
  value: unknown,
  root: string,
): MaybePromise<SchemaResult> {
  if (!schema) return { value };
  const reject = (error: unknown): never => {
    const { message } = describeError(error);
    const issue = { path: root, message: `The schema threw an error: ${message}` };
    throw ratchetError('PAYLOAD_INVALID', name, [issue], '', { cause: error });
  };
  try {
    const result = schema['~standard'].validate(value);
    return isThenable(result) ? Promise.resolve(result).catch(reject) : result;
  } catch (error) {
    return reject(error);
  }
}

function toIssue({ message, path = [] }: StandardSchemaV1.Issue, root: string): PayloadIssue {
  const keys = path.map((part) => (typeof part === 'object' ? part.key : part));
  return { path: pathText(root, keys), message: errorMessage(message) };
}
