/**
 * Turns the errors of Ratchet's calls into HTTP responses, if an app registers the filter. A response must only contain
 * a code and a fixed sentence, because the message of an error may quote a key, a payload or the database.
 */
import { type ArgumentsHost, Catch, type ExceptionFilter, HttpException, Inject } from '@nestjs/common';
import { ApplicationConfig, BaseExceptionFilter, HttpAdapterHost, ModulesContainer } from '@nestjs/core';
import { type Observable, throwError } from 'rxjs';
import { ERRORS } from '../errors/catalogue.js';
import { RatchetError } from '../errors/ratchet-error.js';
import { type ErrorTable, type HttpAnswer, UNAVAILABLE } from '../errors/table/row.js';
import { errorHeadline } from '../errors/describe-error.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { otherGlobalFilter, removeFromGateways } from './other-filters.js';

const SERVED_TRANSPORTS = ['http', 'rpc', 'graphql'];

function answerTo(error: unknown): HttpAnswer | undefined {
  if (!(error instanceof RatchetError)) return undefined;
  // An app's subclass of RatchetError has a code without a row.
  const row = (ERRORS as ErrorTable)[error.code];
  return row?.http ?? (error.retryable ? UNAVAILABLE : undefined);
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
 * A microservice and a GraphQL resolver fail with the same body. Other transports, such as a gateway, answer as without this filter.
 *
 * The log gets the error's real message, at the level `debug` below status 500. Errors without a fitting status, such as
 * `JOB_FAILED`, go to your other filters. If one of those catches everything, list it before this filter.
 *
 * @example
 * providers: [{ provide: APP_FILTER, useClass: RatchetExceptionFilter }]
 */
@Catch(AnsweredError)
export class RatchetExceptionFilter implements ExceptionFilter<RatchetError> {
  readonly #logger = loggerOf('RatchetExceptionFilter');

  // These two are properties, because a subclass would inherit the tokens of further parameters.
  @Inject(ApplicationConfig) private readonly applicationConfig?: ApplicationConfig;
  static {
    Inject(ModulesContainer)(this.prototype, 'modulesContainer');
  }

  constructor(@Inject(HttpAdapterHost) private readonly adapters: HttpAdapterHost) {}

  /** Nest reads the filters of the gateways before it calls any lifecycle hook, but after it has injected this. */
  protected set modulesContainer(modules: ModulesContainer) {
    removeFromGateways(modules, RatchetExceptionFilter);
  }

  catch(error: RatchetError, host: ArgumentsHost): Observable<never> | Promise<void> | undefined {
    const transport = host.getType<string>();
    if (transport === 'ws') return answerAsNestDoes(error, host);
    // Without another filter, the result is undefined, and Nest then handles the error itself.
    if (!SERVED_TRANSPORTS.includes(transport)) {
      const other =
        this.applicationConfig && otherGlobalFilter(this.applicationConfig, RatchetExceptionFilter, error);
      return other?.catch(error, host) as Promise<void> | undefined;
    }
    const [statusCode, message] = answerTo(error) ?? [500, 'Internal server error'];
    const line = `A request failed with status ${statusCode}: ${errorHeadline(error)}`;
    if (statusCode >= 500) this.#logger.error(line);
    else this.#logger.debug(line);
    const body = { statusCode, code: error.code, message };
    // A microservice sends its client the error of an Observable. A thrown error would be an unhandled rejection there.
    if (transport === 'rpc') return throwError(() => body);
    const exception = new HttpException(body, statusCode);
    // A GraphQL resolver has no response to write to.
    if (transport === 'graphql') throw exception;
    new BaseExceptionFilter(this.adapters.httpAdapter).catch(exception, host);
    return undefined;
  }
}

/** A subclass or an instance of the filter stays on its gateway, which then sends only what the filter sends. */
async function answerAsNestDoes(error: RatchetError, host: ArgumentsHost): Promise<void> {
  const { BaseWsExceptionFilter } = await import('@nestjs/websockets');
  new BaseWsExceptionFilter().catch(error, host);
}
