/**
 * Lists every error of Ratchet by its code, and creates and recognizes the errors. Apps compare codes and read fields,
 * and jobs store the name and the message, so never rename a released code, name or field.
 */
import { propertyOf } from './describe-error.js';
import { RATCHET_ERROR_MARK, RatchetError } from './ratchet-error.js';
import { BOOT_ERRORS } from './table/boot-errors.js';
import { DEFINITION_ERRORS } from './table/definition-errors.js';
import { ENCRYPTION_ERRORS } from './table/encryption-errors.js';
import { ENQUEUE_ERRORS } from './table/enqueue-errors.js';
import { HANDLER_ERRORS } from './table/handler-errors.js';
import { NODE_ERRORS } from './table/node-errors.js';
import { RESULT_ERRORS } from './table/result-errors.js';
import type { ErrorParts, ErrorRow } from './table/row.js';
import { SCHEDULE_ERRORS } from './table/schedule-errors.js';
import { STEP_ERRORS } from './table/step-errors.js';
import { STREAM_ERRORS } from './table/stream-errors.js';
import { TESTING_ERRORS } from './table/testing-errors.js';

type Rows = typeof BOOT_ERRORS &
  typeof DEFINITION_ERRORS &
  typeof ENQUEUE_ERRORS &
  typeof HANDLER_ERRORS &
  typeof STEP_ERRORS &
  typeof STREAM_ERRORS &
  typeof RESULT_ERRORS &
  typeof SCHEDULE_ERRORS &
  typeof NODE_ERRORS &
  typeof ENCRYPTION_ERRORS &
  typeof TESTING_ERRORS;

export const ERRORS: Rows = {
  ...BOOT_ERRORS,
  ...DEFINITION_ERRORS,
  ...ENQUEUE_ERRORS,
  ...HANDLER_ERRORS,
  ...STEP_ERRORS,
  ...STREAM_ERRORS,
  ...RESULT_ERRORS,
  ...SCHEDULE_ERRORS,
  ...NODE_ERRORS,
  ...ENCRYPTION_ERRORS,
  ...TESTING_ERRORS,
};

/**
 * The `code` of every error that Ratchet throws. Later releases add codes, so a `switch` over it needs a `default`.
 *
 * @example
 * const TAKEN: RatchetErrorCode = 'BUSINESS_KEY_HELD';
 */
export type RatchetErrorCode = keyof Rows;

/**
 * The error that has this code, with its fields.
 *
 * @example
 * function idsInDoubt(error: RatchetErrorOf<'ENQUEUE_IN_DOUBT'>) {
 *   return error.ids;
 * }
 */
export type RatchetErrorOf<Code extends RatchetErrorCode> = Code extends unknown
  ? Rows[Code] extends { class: new (...args: never[]) => infer Instance }
    ? Instance
    : RatchetError & { readonly code: Code } & (Rows[Code] extends {
          describe: (...args: never[]) => { fields: infer Fields };
        }
          ? Readonly<Fields>
          : unknown)
  : never;

/**
 * True if `error` is an error of Ratchet with this code. TypeScript then knows the fields of that code. Unlike
 * `instanceof`, this also works inside Jest, and for an error from another copy of this version.
 *
 * @example
 * if (isRatchetError(error, 'PAYLOAD_INVALID')) console.log(error.issues);
 */
export function isRatchetError<Code extends RatchetErrorCode>(
  error: unknown,
  code: Code,
): error is RatchetErrorOf<Code>;
/** True if `error` is any error of Ratchet. */
export function isRatchetError(error: unknown): error is RatchetError;
export function isRatchetError(error: unknown, code?: RatchetErrorCode): boolean {
  if (propertyOf(error, RATCHET_ERROR_MARK) !== true) return false;
  return code === undefined || propertyOf(error, 'code') === code;
}

/**
 * Creates the error that has this code. The other arguments depend on the code. An error whose class is exported, such
 * as `StoreError`, is created with `new` instead.
 *
 * @example
 * throw ratchetError('STORE_CLOSED');
 */
export function ratchetError<Code extends RatchetErrorCode>(
  code: Code,
  ...args: Rows[Code] extends { describe: (...args: infer Args) => unknown } ? Args : never
): RatchetErrorOf<Code> {
  const { name, retryable = false, isVerbatim, describe } = ERRORS[code] as ErrorRow;
  const parts = describe(...(args as unknown as never[]));
  const { text, fields, options }: ErrorParts = typeof parts === 'string' ? { text: parts } : parts;
  // The class is abstract only to make an app's subclass declare a code. A subclass here would add its own name to logs.
  const error = Reflect.construct(RatchetError, [isVerbatim ? text : `${code}: ${text}`, options]) as Error;
  Object.assign(error, { name, code, retryable }, fields);
  const value = propertyOf(fields, 'value');
  // A rejected string or object may be a payload. Loggers print the fields of an error, but skip a hidden getter.
  if (typeof value === 'string' || (typeof value === 'object' && value !== null))
    Object.defineProperty(error, 'value', { get: () => value, enumerable: false });
  // The stack starts at the caller, and its first line has the name.
  Error.captureStackTrace(error, ratchetError);
  return error as RatchetErrorOf<Code>;
}
