/**
 * Converts a job's payload and metadata to the JSON that is stored, and reads payloads back. The client and the worker
 * call it. An invalid payload or metadata is rejected at enqueue.
 */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import type { PayloadIssue } from '../../errors/table/enqueue-errors.js';
import { andThen, isThenable, type MaybePromise } from '../../support/timing/maybe-promise.js';
import type { JobDefinition } from '../definition/job-definition.js';
import { CapturedPayload } from './captured-payload.js';
import { EXTRAS_KEY } from './job-extras.js';
import { JOB_LIMITS } from '../rules/job-rules.js';
import { JsonFault, JsonTooLarge, JsonWriter, pathText } from './json-writer.js';
import { RECURRENCE_KEYS } from '../definition/recurrence.js';

/**
 * Validates a payload with the definition's schema, if there is one, and returns the JSON text of the schema's *input*.
 * Without a schema, an accepted payload is read back unchanged, with three exceptions: `-0` becomes `0`, `undefined`
 * properties are dropped, and so are non-enumerable symbol properties. A class instance that has nothing but fields is
 * read back as a plain object.
 *
 * @param root - The name of the payload in the paths of error messages.
 * @throws `PAYLOAD_INVALID`, `PAYLOAD_NOT_JSON`, `PAYLOAD_TOO_LARGE`
 */
export async function encodePayload(
  definition: JobDefinition,
  value: unknown,
  maxBytes: number,
  root = 'payload',
): Promise<string> {
  const captured = new CapturedPayload(value, definition.schema !== undefined, maxBytes, root);
  return await encodeCaptured(definition, captured);
}

/**
 * Works like `encodePayload` for a payload that was captured earlier. Returns or throws immediately unless the schema is
 * asynchronous.
 */
export function encodeCaptured(
  { name, schema }: JobDefinition,
  captured: CapturedPayload,
): MaybePromise<string> {
  if (!schema) return captured.requireJson(name);
  const { value, json, differsAsJson, root } = captured;
  if (json !== undefined && !differsAsJson) {
    // The schema gets a copy, because an asynchronous schema may read its input after the caller has changed it.
    const copy: unknown = value === undefined ? undefined : JSON.parse(json);
    return andThen(runSchema(name, schema, copy, root), (result) => {
      outputOf(name, result, root);
      return json;
    });
  }
  return andThen(runSchema(name, schema, value, root), (result) => {
    const isOutdated = result.issues !== undefined && captured.isOutdated();
    if (!isOutdated) outputOf(name, result, root);
    const text = captured.requireJson(name);
    // Each execution validates the stored JSON form. A schema that accepts only the original value would fail every
    // execution, so check that form here too.
    const hint = isOutdated ? '' : STORED_HINT;
    return andThen(validateStored(name, schema, JSON.parse(text), root, hint), () => text);
  });
}

/**
 * Returns the same text as `encodePayload`, but synchronously and without running the schema. This function is for
 * callers that cannot await, and that validate the payload later.
 *
 * @throws `PAYLOAD_NOT_JSON`, `PAYLOAD_TOO_LARGE`
 */
export function payloadText({ name, schema }: JobDefinition, value: unknown, maxBytes: number): string {
  return new CapturedPayload(value, schema !== undefined, maxBytes).requireJson(name);
}

const STORED_HINT =
  ' (The schema accepts the payload as you passed it, but rejects the JSON form in which it is stored. ' +
  'Make the schema accept that form. For a Date, use z.coerce.date(), or @Type(() => Date) in a class.)';

/**
 * Returns the payload that the handler receives, which is the schema's *output* for the stored payload. A payload of an
 * older version goes through `upcast` first. The result of `upcast` does not have to be JSON. Without a schema, the
 * handler receives that result unchanged.
 *
 * @throws `PAYLOAD_INVALID`, `PAYLOAD_UPCAST_FAILED`
 */
export async function decodePayload(
  definition: JobDefinition,
  stored: unknown,
  version: number,
): Promise<unknown> {
  const { name, schema } = definition;
  const older = version < definition.version;
  const current = older ? await upcast(definition, stored, version) : stored;
  if (!schema) return current;
  return validateStored(name, schema, current, 'payload', older ? olderHint(definition, version) : '');
}

/**
 * Works like `decodePayload` for a payload of the definition's own version, but returns or throws immediately unless
 * the schema is asynchronous.
 */
export function decodePayloadNow({ name, schema }: JobDefinition, stored: unknown): MaybePromise<unknown> {
  return schema ? validateStored(name, schema, stored, 'payload', '') : stored;
}

/**
 * Returns a hint to add to a validation error if the payload has an older version than its definition. Without the
 * hint, someone who inspects the failed job could not see that.
 */
function olderHint(definition: JobDefinition, version: number): string {
  const how = definition.upcast ? 'It was validated after upcast.' : 'The definition has no upcast function.';
  return ` (The payload was stored with version ${version}, and the current version is ${definition.version}. ${how})`;
}

async function upcast(definition: JobDefinition, stored: unknown, fromVersion: number): Promise<unknown> {
  if (!definition.upcast) return stored;
  try {
    return await definition.upcast(stored, fromVersion);
  } catch (error) {
    const { message } = describeError(error);
    throw ratchetError('PAYLOAD_UPCAST_FAILED', definition.name, fromVersion, definition.version, message, {
      cause: error,
    });
  }
}

/**
 * Validates a stored payload and returns the schema's output. A missing payload is stored as `null`, so if the schema
 * rejects `null`, `undefined` is tried too.
 */
function validateStored(
  jobName: string,
  schema: StandardSchemaV1,
  stored: unknown,
  root: string,
  hint: string,
): MaybePromise<unknown> {
  return andThen(runSchema(jobName, schema, stored, root), (result) => {
    if (stored !== null || result.issues === undefined) return outputOf(jobName, result, root, hint);
    return andThen(runSchema(jobName, schema, undefined, root), (absent) =>
      outputOf(jobName, absent.issues === undefined ? absent : result, root, hint),
    );
  });
}

/**
 * Returns the output of a successful validation.
 *
 * @throws `PAYLOAD_INVALID` with the path and the message of each issue, if the validation failed.
 */
function outputOf(
  jobName: string,
  result: StandardSchemaV1.Result<unknown>,
  root: string,
  hint?: string,
): unknown {
  if (result.issues === undefined) return result.value;
  const issues = result.issues.map((issue) => toIssue(issue, root));
  throw ratchetError('PAYLOAD_INVALID', jobName, issues, hint);
}

function runSchema(
  jobName: string,
  schema: StandardSchemaV1,
  value: unknown,
  root: string,
): MaybePromise<StandardSchemaV1.Result<unknown>> {
  const reject = (error: unknown): never => {
    const { message } = describeError(error);
    const issue = { path: root, message: `The schema threw an error: ${message}` };
    throw ratchetError('PAYLOAD_INVALID', jobName, [issue], '', { cause: error });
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
  return { path: pathText(root, keys), message };
}

/**
 * Returns the `metadata` option as JSON text, or undefined if there is no metadata.
 *
 * @param option - The path of the option, for error messages.
 * @throws `INVALID_ENQUEUE_OPTION` if the metadata is not JSON, is too large, or has a reserved key.
 */
export function encodeMetadata(jobName: string, value: unknown, option = 'metadata'): string | undefined {
  requireUnreserved(jobName, value, option);
  return encodeOptionValue(jobName, value, option);
}

/**
 * Returns the JSON of a small value that is stored with a job, such as its metadata or its context.
 *
 * @throws `INVALID_ENQUEUE_OPTION` if the value is not JSON, or is too large.
 */
export function encodeOptionValue(jobName: string, value: unknown, option: string): string | undefined {
  if (value === undefined) return undefined;
  try {
    return new JsonWriter('strict', option, JOB_LIMITS.metadataBytes).write(value);
  } catch (error) {
    if (error instanceof JsonTooLarge) {
      throw ratchetError(
        'INVALID_ENQUEUE_OPTION',
        jobName,
        option,
        value,
        `JSON of at most ${JOB_LIMITS.metadataBytes} bytes`,
      );
    }
    if (!(error instanceof JsonFault)) throw error;
    throw ratchetError(
      'INVALID_ENQUEUE_OPTION',
      jobName,
      option,
      value,
      `JSON. The value at ${error.message}`,
    );
  }
}

/**
 * Rejects the metadata keys that Ratchet uses to mark a job as created by a schedule. A job with such a key would count
 * as an unfinished job of that schedule, and could block the schedule's next runs.
 */
function requireUnreserved(jobName: string, value: unknown, option: string): void {
  if (typeof value !== 'object' || value === null) return;
  if (Object.hasOwn(value, EXTRAS_KEY)) {
    const allowed = 'cannot be set, because Ratchet reserves this key. Choose another key.';
    throw ratchetError('INVALID_ENQUEUE_OPTION', jobName, `${option}["${EXTRAS_KEY}"]`, value, allowed);
  }
  const reserved = Object.values(RECURRENCE_KEYS).find((key) => Object.hasOwn(value, key));
  if (reserved === undefined) return;
  throw ratchetError(
    'INVALID_ENQUEUE_OPTION',
    jobName,
    `${option}["${reserved}"]`,
    (value as Readonly<Record<string, unknown>>)[reserved],
    'cannot be set, because this key is reserved for the jobs of recurring schedules. ' +
      'Remove the key when you pass on the metadata of such a job.',
  );
}

export { encodeResult } from './result-codec.js';
