/**
 * Converts the result and the progress of a job to the text that is stored, and a stored result to what its readers get.
 * A finished job must not fail on account of its result. So a result that cannot be stored is replaced by a marker, and
 * it is the reader who gets an error. No reader may take that marker, or `undefined`, for the result.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { showValue } from '../../errors/wording.js';
import { JOB_LIMITS } from '../rules/job-rules.js';
import { writeResult } from './gap-finder.js';
import { guardGaps, guardOf } from './gap-guards.js';
import { gapsIn } from './gaps.js';
import { JsonTooLarge, JsonWriter, jsonText } from './json-writer.js';

/** The JSON text of a cleaned value. Every database accepts this text, whatever the original value was. */
export interface CleanJson {
  readonly text: string;
  /** Why a marker was stored instead of the value. Absent if the value itself was stored. */
  readonly replaced?: string;
}

/** A job with its stored result, parsed from JSON. */
export interface JobWithResult {
  readonly id: string;
  readonly name: string;
  readonly result: unknown;
  readonly resultGaps?: string | undefined;
}

/** Takes the place of a result that is not known. `encodeResult` stores a marker with the reason. */
export class UnknownResult {
  constructor(readonly reason: string) {}
}

/** Returns the text to store for a handler's result, or undefined if there is no result. Never throws. */
export function encodeResult(value: unknown, maxBytes: number): CleanJson | undefined {
  if (value === undefined) return undefined;
  try {
    if (value instanceof UnknownResult) return markerFor('result', value.reason);
    return { text: writeResult(value, maxBytes) };
  } catch (error) {
    return markerFor('result', reasonOf(error, maxBytes));
  }
}

/** Returns a `ctx.progress()` value as JSON text. Progress is only shown, so it has no gaps. Never throws. */
export function encodeProgress(value: unknown): CleanJson {
  try {
    return { text: new JsonWriter('clean', 'progress', JOB_LIMITS.progressBytes).write(value) };
  } catch (error) {
    return markerFor('progress', reasonOf(error, JOB_LIMITS.progressBytes));
  }
}

/** Returns why `encodeResult` stored a marker instead of the result, or undefined if the result itself was stored. */
export function whyNotKept(result: unknown): string | undefined {
  if (typeof result !== 'object' || result === null) return undefined;
  const { ratchet, reason, ...rest } = result as Readonly<Record<string, unknown>>;
  const isMarker = ratchet === notKept('result') && typeof reason === 'string';
  return isMarker && Object.keys(rest).length === 0 ? reason : undefined;
}

/** Returns the value that a reader gets for a result that was kept. This changes `job.result`. */
export function guardedResult({ id, name, result, resultGaps }: JobWithResult): unknown {
  return guardGaps(result, resultGaps, () => `job ${showValue(name, 200)} (${id})`);
}

/**
 * Adds the field `result` to an object that describes a job, such as the item of a batch. If the result was not kept,
 * reading that field throws `RESULT_NOT_KEPT`, and `resultNotKept` gives the reason.
 */
export function withResult<Holder extends object>(holder: Holder, job: JobWithResult): Holder & ResultFields {
  const reason = whyNotKept(job.result);
  return reason === undefined
    ? Object.assign(holder, { result: guardedResult(job) })
    : withoutResult(holder, job, reason);
}

/** Works like `withResult` for a job whose result is known to be missing. */
export function withoutResult<Holder extends object>(
  holder: Holder,
  { id, name }: Pick<JobWithResult, 'id' | 'name'>,
  reason: string,
): Holder & ResultFields {
  const guard = guardOf('result', () => ratchetError('RESULT_NOT_KEPT', id, name, reason));
  Object.defineProperty(holder, 'result', guard);
  return Object.assign(holder as Holder & ResultFields, { resultNotKept: reason });
}

/** Works like `withResult` for the text that `encodeResult` has returned. */
export function withEncodedResult<Holder extends object>(
  holder: Holder,
  { id, name }: Pick<JobWithResult, 'id' | 'name'>,
  text: string | undefined,
): Holder & ResultFields {
  const result: unknown = text === undefined ? undefined : JSON.parse(text);
  return withResult(holder, { id, name, result, resultGaps: gapsIn(text) });
}

interface ResultFields {
  readonly result: unknown;
  readonly resultNotKept?: string;
}

function reasonOf(error: unknown, maxBytes: number): string {
  return error instanceof JsonTooLarge
    ? `larger than ${maxBytes} bytes`
    : `not readable: ${describeError(error).message}`;
}

function markerFor(what: string, replaced: string): CleanJson {
  return { text: jsonText({ ratchet: notKept(what), reason: replaced.slice(0, 300) }), replaced };
}

function notKept(what: string): string {
  return `the ${what} was not kept`;
}
