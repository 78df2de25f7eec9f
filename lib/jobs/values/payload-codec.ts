/**
 * Converts a job's payload and metadata to the JSON that is stored. `stored-payload.ts` reads payloads back.
 * An invalid payload or metadata is rejected at enqueue.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { andThen, type MaybePromise } from '../../support/timing/maybe-promise.js';
import type { JobDefinition } from '../definition/job-definition.js';
import { CapturedPayload } from './captured-payload.js';
import { EXTRAS_KEY } from './job-extras.js';
import { JOB_LIMITS } from '../rules/job-rules.js';
import { JsonFault, JsonTooLarge, JsonWriter } from './json-writer.js';
import { requireNoLostMember } from './lost-members.js';
import { outputOf, runSchema, type Validated, validateStored } from './payload-schema.js';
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
  return (await encodeCaptured(definition, captured)).text;
}

/** A payload that is ready to be stored. */
export interface Encoded {
  readonly text: string;
  /** The schema's run on the stored form. Undefined without a schema. */
  readonly validated?: Validated;
}

/**
 * Works like `encodePayload` for a payload that was captured earlier. Returns or throws immediately unless the schema is
 * asynchronous.
 */
export function encodeCaptured(definition: JobDefinition, captured: CapturedPayload): MaybePromise<Encoded> {
  const { name, schema } = definition;
  if (!schema) return { text: captured.requireJson(name) };
  const { value, json, differsAsJson, root } = captured;
  // The schema gets a copy, because an asynchronous schema may read its input after the caller has changed it.
  const validateText = (text: string, hint = ''): MaybePromise<Encoded> =>
    andThen(validateStored(definition, JSON.parse(text), hint, root), (validated) => ({ text, validated }));
  if (json !== undefined && !differsAsJson && value !== undefined) return validateText(json);
  return andThen(runSchema(definition, value, root), (result) => {
    if (result.issues !== undefined && captured.isOutdated()) return validateText(captured.requireJson(name));
    const output = outputOf(name, result, root);
    const text = captured.requireJson(name);
    // Each execution validates the stored JSON form. A schema that accepts only the original value would fail every
    // execution, so check that form here too.
    return andThen(requireNoLostMember(definition, captured, output), () => validateText(text, STORED_HINT));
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
