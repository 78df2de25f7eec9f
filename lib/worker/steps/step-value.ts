/**
 * Encodes and decodes the result of a step, for `Attempts`, `Undo` and the test kit. The handler continues with the stored
 * value, in the first run as in a replay. So a result that cannot be stored as a whole fails the step, and is never
 * replaced by a placeholder.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import { cleanText, withFullStop } from '../../errors/wording.js';
import { writeResult } from '../../jobs/values/gap-finder.js';
import { readResult } from '../../jobs/values/gap-guards.js';
import { type Gap, withGaps } from '../../jobs/values/gaps.js';
import type { ParsedResult } from '../../jobs/values/parsed-result.js';
import type { StepRecord } from '../../store/steps/step-store.js';
import { JsonFault, JsonTooLarge, jsonText } from '../../jobs/values/json-writer.js';

/** The record from which a call is answered. A result from the node's cache is in `parsed`, instead of `value`. */
export type AnswerRecord = StepRecord & { readonly parsed?: ParsedResult };

/** A query that has not run is work that the step has left undone, so it fails the step even if nobody reads it. */
const STEP_OPTIONS = { refuses: ['mongo', 'depth'] } as const;

/** The largest value that `limits.resultBytes` can have, which every store accepts. */
const MAX_UNDO_BYTES = 1_000_000;

/** The ever stricter limits under which a result is tried for its compensation. `length` is for a string. */
const UNDO_LIMITS = [
  { length: Infinity, members: Infinity, depth: Infinity },
  { length: 10_000, members: 1_000, depth: 20 },
  { length: 1_000, members: 100, depth: 5 },
  { length: 1_000, members: 100, depth: 2 },
  { length: 1_000, members: 500, depth: 1 },
];

/**
 * Returns the text to store for the result, or undefined if the result is undefined.
 *
 * @throws `INVALID_STEP` if the result is too large, is nested too deeply, or cannot be read.
 */
export function encodeStepValue(step: string, result: unknown, maxBytes: number): string | undefined {
  if (result === undefined) return undefined;
  try {
    return writeResult(result, maxBytes, STEP_OPTIONS);
  } catch (error) {
    throw refusalOf(step, error, maxBytes);
  }
}

/**
 * Returns as much as can be stored of a result that `encodeStepValue` has refused. A compensation usually needs only an
 * id, so the large parts are left out first. They throw when they are read. Never throws.
 */
export function encodeForUndo(result: unknown): string {
  let lost: Gap['lost'] = 'size';
  for (const { length, members, depth } of UNDO_LIMITS) {
    const omits = (value: unknown, level: number): boolean => {
      if (typeof value === 'string') return value.length > length;
      if (typeof value !== 'object' || value === null || members === Infinity) return false;
      return level >= depth || memberCountOf(value) > members;
    };
    try {
      return writeResult(result, MAX_UNDO_BYTES, { omits });
    } catch (error) {
      if (error instanceof JsonFault && members === Infinity) {
        lost = 'hidden';
        break;
      }
    }
  }
  return withGaps('null', jsonText([{ lost }]));
}

/** Returns the value that the handler or a compensation gets for the stored text of a step's result. */
export function decodeStepValue(step: string, stored: ParsedResult | string | undefined): unknown {
  return readStored(stored, () => `step ${JSON.stringify(step)}`);
}

export function readStored(stored: ParsedResult | string | undefined, owner: () => string): unknown {
  return typeof stored === 'object' ? stored.read(owner) : readResult(stored, owner);
}

function memberCountOf(value: object): number {
  if (ArrayBuffer.isView(value)) return value.byteLength;
  return Array.isArray(value) ? value.length : Object.keys(value).length;
}

function refusalOf(step: string, error: unknown, maxBytes: number): unknown {
  const call = `ctx.step(${JSON.stringify(step)})`;
  if (error instanceof JsonTooLarge) {
    const allowed =
      `is larger than the ${maxBytes} bytes that limits.resultBytes allows. ` +
      'Store the data elsewhere, and return its id from the step.';
    return ratchetError('INVALID_STEP', call, 'result', `larger than ${maxBytes} bytes`, allowed);
  }
  if (!(error instanceof JsonFault)) return error;
  const allowed =
    `is not storable as JSON, because it ${withFullStop(error.problem)} ` +
    'Return only the plain data that the handler needs.';
  return ratchetError('INVALID_STEP', call, error.path, error.problem, allowed, { cause: error.cause });
}

/** Returns the value of a failed step's record, from which each replay builds the same `StepFailedError`. */
export function failureValue(error: unknown, earlier?: object): string {
  const { name, message, code } = describeError(error);
  return JSON.stringify({
    name: cleanText(name, 200),
    message: cleanText(message, 2_000),
    code: code && cleanText(code, 200),
    earlier,
  });
}
