/**
 * The format of the table of errors. Each key is a code, and each file of this folder is one section of docs/errors.md.
 * `npm run docs:tables` copies the first paragraph of a row's doc comment to that page.
 *
 * A parameter or field named `allowed` is the part of the message that says which values are valid (such as
 * `a string`), or which rule was broken (such as `cannot be empty`).
 */
import type { RatchetError } from '../ratchet-error.js';
import { wrongValue } from '../wording.js';

export type ErrorTable = Record<string, ErrorRow | ClassRow>;

export interface ErrorRow {
  /** Becomes `error.name`. Jobs store the name as a part of their error, so a released name must never change. */
  readonly name: string;
  /** Set if the same call may succeed when it is repeated unchanged. */
  readonly retryable?: true;
  readonly http?: HttpAnswer;
  /** Set if the text is the whole message. Otherwise the message is the code, a colon and the text. */
  readonly isVerbatim?: true;
  /** Gets the arguments that follow the code in a call of `ratchetError`. Returns the text, alone or with more. */
  readonly describe: (...args: never[]) => string | ErrorParts;
}

export interface ErrorParts {
  readonly text: string;
  /** Become properties of the error. Apps read them after `isRatchetError`. */
  readonly fields?: object;
  readonly options?: WithCause | undefined;
}

export interface WithCause {
  readonly cause?: unknown;
}

/** The row of an error whose class is public. The class has the name, the text and the doc comment. */
export interface ClassRow {
  readonly class: new (...args: never[]) => RatchetError;
  readonly http?: HttpAnswer;
}

/**
 * The response of `RatchetExceptionFilter`. Its message is fixed, because the error's own message may quote a key or a
 * payload. Without an answer, a retryable error gives `UNAVAILABLE`. Any other error is a mistake in the app or a failed
 * job, which Nest logs and answers with 500.
 */
export type HttpAnswer = readonly [status: number, message: string];

export const INVALID: HttpAnswer = [400, 'The request has an invalid value.'];
export const UNAVAILABLE: HttpAnswer = [503, 'The service is unavailable. Try again later.'];

/** Describes an invalid argument or option of a call. Several rows have this text and these fields. */
export function invalidArgument(
  call: string,
  path: string,
  value: unknown,
  allowed: string,
  options?: WithCause,
) {
  return {
    text: `${call}: ${path} ${wrongValue(value, allowed, path)}`,
    fields: {
      /** The call that failed, such as `find`, `defineLimit("stripe")` or `ctx.step("charge")`. */
      call,
      /** The path of the invalid value, such as `status[1]` or `options.limit`. */
      path,
      value,
      allowed,
    },
    options,
  };
}
