/**
 * Turns the stored payload of a job into the value that its handler receives: adds the job's pins (pins.ts), converts an
 * older version with `upcast`, and returns the schema's output. Every reader of a stored job must use this file, so that
 * the handler, the functions of its definition and its failure handler all see the same value.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { andThen, type MaybePromise } from '../../support/timing/maybe-promise.js';
import { FAILURE_SUFFIX } from '../definition/define-job.js';
import type { JobDefinition } from '../definition/job-definition.js';
import { payloadVersion } from '../definition/steps.js';
import { guardGaps } from './gap-guards.js';
import { findGenerated, withOutputs } from './generated-values.js';
import { extrasOf } from './job-extras.js';
import { tryStored, type Validated, validateStored } from './payload-schema.js';
import { type InputPin, type Pins, pinsOf, withInputs } from './pins.js';
import { versionOfUnknown } from './unknown-version.js';
import { copyOfPlain, valueAt } from './value-differences.js';
import { wallClockMs } from '../../support/timing/clock.js';

export interface StoredPayload {
  readonly payload: unknown;
  /** The version as it is stored, which includes an offset if the job has recorded steps. */
  readonly version: number;
  readonly metadata?: unknown;
}

export interface Decoded {
  readonly payload: unknown;
  /** All pins of the job, if it needs more than it has. They must be stored before anything acts on `payload`. */
  readonly newPins?: Pins | undefined;
}

/** False if the handler receives the stored payload as it is. */
export function needsDecoding(definition: JobDefinition, job: StoredPayload): boolean {
  return (
    definition.schema !== undefined ||
    payloadVersion(job.version, definition.version) < definition.version ||
    extrasOf(job.metadata)?.pins !== undefined
  );
}

/**
 * Returns the payload that the handler receives. Without a schema, that is the result of `upcast`, which does not have to
 * be JSON. Returns or throws immediately, unless the schema is asynchronous or the payload has an older version.
 *
 * @param pins - The job's pins, if they are newer than its metadata.
 * @throws `PAYLOAD_INVALID`, `PAYLOAD_UPCAST_FAILED`, `PAYLOAD_NOT_JSON`
 */
export function decodeStored(
  definition: JobDefinition,
  job: StoredPayload,
  pins: Pins = pinsOf(job.metadata),
): MaybePromise<Decoded> {
  // The job of a failure handler inherits the extras of the failed job, whose pins describe another payload.
  if (definition.name.endsWith(FAILURE_SUFFIX))
    return andThen(validateStored(definition, job.payload), ({ output }) => ({ payload: output }));
  const version = payloadVersion(job.version, definition.version);
  // A job that has recorded steps without a pinned version was started by a handler that took its stored version.
  const isUnknown =
    definition.upcast &&
    pins.version === undefined &&
    job.version < definition.version &&
    extrasOf(job.metadata)?.hasNoVersion;
  if (!isUnknown) return decodeAs(definition, job.payload, pins.version ?? version, pins);
  return versionOfUnknown(definition, job.payload, version).then(async (found) => {
    const withVersion = { ...pins, version: found };
    const { payload, newPins = withVersion } = await decodeAs(
      definition,
      job.payload,
      found ?? version,
      withVersion,
    );
    return { payload, newPins };
  });
}

/** Works like `decodeStored`, for a reader that stores no pins. */
export async function decodePayload(definition: JobDefinition, job: StoredPayload): Promise<unknown> {
  return (await decodeStored(definition, job)).payload;
}

/** Returns the schema's output for the payload of a schedule. Each run of the schedule generates its own defaults. */
export async function decodeTemplate(definition: JobDefinition, json: string): Promise<unknown> {
  return (await validateStored(definition, JSON.parse(json))).output;
}

/** Returns the stored payload with the defaults that were generated for its format. */
export function shownPayload({ payload, version, metadata }: StoredPayload): unknown {
  const { version: pinned = payloadVersion(version), inputs = [] } = pinsOf(metadata);
  return withInputs(payload, inputs.filter(hasVersion(pinned)));
}

const hasVersion = (version: number) => (pin: InputPin) => pin[2] === version;

function decodeAs(
  definition: JobDefinition,
  parsed: unknown,
  version: number,
  pins: Pins,
): MaybePromise<Decoded> {
  const { inputs = [], gaps } = pins;
  const stored = gaps
    ? guardGaps(copyOfPlain(parsed), gaps, () => `job "${definition.name}"`, 'payload')
    : parsed;
  if (version >= definition.version || !definition.upcast)
    return validate(definition, stored, inputs, version, pins);
  // `upcast` gets the defaults that were generated for the old format, and so can carry them over.
  const later = inputs.filter((pin) => !hasVersion(version)(pin));
  return upcast(definition, withInputs(stored, inputs.filter(hasVersion(version))), version).then((current) =>
    validate(definition, current, later, version, pins),
  );
}

async function upcast(definition: JobDefinition, stored: unknown, fromVersion: number): Promise<unknown> {
  try {
    return await definition.upcast?.(stored, fromVersion);
  } catch (error) {
    const { message } = describeError(error);
    throw ratchetError('PAYLOAD_UPCAST_FAILED', definition.name, fromVersion, definition.version, message, {
      cause: error,
    });
  }
}

function validate(
  definition: JobDefinition,
  payload: unknown,
  inputs: readonly InputPin[],
  version: number,
  pins: Pins,
): MaybePromise<Decoded> {
  if (!definition.schema) return { payload: withInputs(payload, inputs) };
  const hint = version < definition.version ? olderHint(definition, version) : '';
  return andThen(validateWithInputs(definition, payload, inputs, hint), (validated) =>
    andThen(findGenerated(definition, validated, pins.outputs), (found) => ({
      payload: pins.outputs ? withOutputs(validated, pins.outputs) : validated.output,
      newPins: found && mergePins(pins, found),
    })),
  );
}

/**
 * The schema of another deploy may not know a pinned default, and a strict schema then rejects it. The payload is
 * valid all the same, so only the defaults that this schema has are kept.
 */
function validateWithInputs(
  definition: JobDefinition,
  payload: unknown,
  inputs: readonly InputPin[],
  hint: string,
): MaybePromise<Validated> {
  if (inputs.length === 0) return validateStored(definition, payload, hint);
  const startedAtMs = wallClockMs();
  const input = withInputs(payload, inputs);
  return andThen(tryStored(definition, input), (result) => {
    if (result) return { input, output: result.value, startedAtMs };
    return andThen(validateStored(definition, payload, hint), ({ output }) => {
      const known = inputs.filter(([path]) => valueAt(output, path) !== undefined);
      return validateStored(definition, withInputs(payload, known), hint);
    });
  });
}

function mergePins(pins: Pins, found: Pins): Pins {
  return {
    ...pins,
    inputs: found.inputs ? [...(pins.inputs ?? []), ...found.inputs] : pins.inputs,
    outputs: found.outputs ? [...(pins.outputs ?? []), ...found.outputs] : pins.outputs,
  };
}

/**
 * Returns a hint to add to a validation error if the payload has an older version than its definition. Without the
 * hint, someone who inspects the failed job could not see that.
 */
function olderHint(definition: JobDefinition, version: number): string {
  const how = definition.upcast ? 'It was validated after upcast.' : 'The definition has no upcast function.';
  return ` (The payload was stored with version ${version}, and the current version is ${definition.version}. ${how})`;
}
