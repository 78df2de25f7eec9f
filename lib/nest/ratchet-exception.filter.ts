/**
 * Turns the errors of Ratchet's calls into HTTP responses, if an app registers the filter. A response must only contain
 * a code and a fixed sentence, because the message of an error may quote a key, a payload or the database.
 */
import { type ArgumentsHost, Catch, type ExceptionFilter, HttpException, Inject } from '@nestjs/common';
import { BaseExceptionFilter, HttpAdapterHost } from '@nestjs/core';
import { type Observable, throwError } from 'rxjs';
import type { RatchetErrorCode } from '../errors/error-code.js';
import { RatchetError } from '../errors/ratchet-error.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { redactedHeadline } from '../support/logging/redact-error.js';

type Answer = readonly [status: number, message: string];

const INVALID: Answer = [400, 'The request has an invalid value.'];
const UNAVAILABLE: Answer = [503, 'The service is unavailable. Try again later.'];
/** Any other code is a mistake in the app or a failed job, which Nest logs and answers with 500. */
const ANSWERS: Partial<Record<RatchetErrorCode, Answer>> = {
  INVALID_ENQUEUE_OPTION: INVALID,
  INVALID_JOB_FILTER: INVALID,
  INVALID_RECURRING_OPTION: INVALID,
  INVALID_TENANT: INVALID,
  PAYLOAD_INVALID: INVALID,
  PAYLOAD_NOT_JSON: INVALID,
  RECURRING_BAD_PAYLOAD: INVALID,
  INVALID_JOB_ID: [400, 'The job id is invalid.'],
  RECURRING_BAD_EXPRESSION: [400, 'The cron expression or interval is invalid.'],
  RECURRING_BAD_TIME_ZONE: [400, 'The time zone is invalid.'],
  BATCH_NOT_FOUND: [404, 'The batch does not exist.'],
  JOB_NOT_FOUND: [404, 'The job does not exist.'],
  RECURRING_SCHEDULE_NOT_FOUND: [404, 'The schedule does not exist.'],
  BUSINESS_KEY_HELD: [409, 'Such a job is already queued or running.'],
  IDEMPOTENCY_KEY_HELD: [409, 'The idempotency key was used for something else.'],
  JOB_CANCELED: [409, 'The job was canceled.'],
  JOB_NOT_FAILED: [409, 'Only a failed job can be retried.'],
  RECURRING_BUSINESS_KEY_HELD: [409, 'Such a schedule already exists.'],
  RECURRING_SCHEDULE_ANNOTATED: [409, 'This schedule cannot be changed.'],
  RECURRING_SCHEDULE_EXISTS: [409, 'The schedule already exists.'],
  TENANT_CONFLICT: [409, 'The key or id is not available.'],
  PAYLOAD_TOO_LARGE: [413, 'The request is too large.'],
  RESULT_ABANDONED: UNAVAILABLE,
  STORE_CLOSED: UNAVAILABLE,
  RESULT_TIMEOUT: [504, 'The job has not ended in time, and continues.'],
};

function answerTo(error: unknown): Answer | undefined {
  if (!(error instanceof RatchetError)) return undefined;
  return ANSWERS[error.code as RatchetErrorCode] ?? (error.retryable ? UNAVAILABLE : undefined);
}

/** Nest chooses a filter with `instanceof`. This class leaves the errors without an answer to the app's other filters. */
abstract class AnsweredError {
  static [Symbol.hasInstance](error: unknown): boolean {
    return answerTo(error) !== undefined;
  }
}

/**
 * Answers Ratchet's errors with the fitting HTTP status, on Express and Fastify. For example, an unknown job gives 404, a
 * held business key 409, and an invalid time zone 400. The body is `{ statusCode, code, message }`, and quotes no value.
 *
 * @example
 * providers: [{ provide: APP_FILTER, useClass: RatchetExceptionFilter }]
 */
@Catch(AnsweredError)
export class RatchetExceptionFilter implements ExceptionFilter<RatchetError> {
  readonly #logger = loggerOf('RatchetExceptionFilter');

  constructor(@Inject(HttpAdapterHost) private readonly adapters: HttpAdapterHost) {}

  catch(error: RatchetError, host: ArgumentsHost): Observable<never> | undefined {
    const [statusCode, message] = answerTo(error) ?? [500, 'Internal server error'];
    const line = `A request failed with status ${statusCode}: ${redactedHeadline(error)}`;
    if (statusCode >= 500) this.#logger.error(line);
    else this.#logger.debug(line);
    const body = { statusCode, code: error.code, message };
    // A microservice sends its client the error of an Observable. A thrown error would be an unhandled rejection there.
    if (host.getType() === 'rpc') return throwError(() => body);
    const exception = new HttpException(body, statusCode);
    // A GraphQL resolver has no response to write to.
    if (host.getType() !== 'http') throw exception;
    new BaseExceptionFilter(this.adapters.httpAdapter).catch(exception, host);
    return undefined;
  }
}
