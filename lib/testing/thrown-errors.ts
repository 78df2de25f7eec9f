/**
 * Captures the original errors of one execution, because the store only keeps an error as a string. `TestExecutions`
 * uses this to fill `RanJob.error`.
 */

import { errorText } from '../errors/describe-error.js';
import { cleanText } from '../errors/wording.js';
import type { HandlerRegistry, RegisteredHandler } from '../jobs/handler-registry.js';
import type { RetryPolicy } from '../jobs/definition/retry-policy.js';
import type { Settlement } from '../store/queue/exchange.js';

export class ThrownErrors {
  /** The app's retry policy, wrapped to capture the error that is passed to it. */
  readonly retryPolicy: RetryPolicy;
  /**
   * The app's handlers, wrapped to capture the error that they throw. Wrapping the retry policy is not enough, because
   * the policy is not called when a handler rethrows the error of a failed step or of failed child jobs.
   */
  readonly handlers: Pick<HandlerRegistry, 'find'>;
  #passedToPolicy: unknown;
  #thrownByHandler: unknown;

  constructor(
    policy: RetryPolicy,
    handlers: HandlerRegistry,
    private readonly errorBytes: number,
  ) {
    this.retryPolicy = {
      nextDelayMs: (execution) => {
        this.#passedToPolicy = execution.error;
        return policy.nextDelayMs(execution);
      },
    };
    // `SettlementMaker` recognizes the default policy by its class.
    Object.setPrototypeOf(this.retryPolicy, policy);
    this.handlers = {
      find: (name) => {
        const handler = handlers.find(name);
        return handler && this.watched(handler);
      },
    };
  }

  /**
   * Returns the error object that the handler threw. The recorded outcome has only its text. If Ratchet itself failed
   * the job, returns a new `Error` with that text.
   *
   * @param undoCause - If this execution ran the job's compensations, the error that made the job fail in an earlier
   * execution.
   */
  originalErrorOf({ error: text, steps }: Settlement, undoCause: unknown): unknown {
    const isRecorded = (error: unknown): boolean =>
      error !== undefined && cleanText(errorText(error), this.errorBytes) === text;
    const found = [undoCause, this.#passedToPolicy, this.#thrownByHandler].find(isRecorded);
    if (found !== undefined) return found;
    // No retry policy is asked about a job with `atMostOnce`.
    if (text?.includes(': OUTCOME_UNKNOWN: Job '))
      return Object.assign(new Error(text), { code: 'OUTCOME_UNKNOWN' });
    return steps === 'final' ? new Error(text) : this.#passedToPolicy;
  }

  /** Wraps a handler, to capture the error that it throws. */
  watched(handler: RegisteredHandler): RegisteredHandler {
    return {
      ...handler,
      invoke: (payload, context) => {
        const ending = Promise.resolve(handler.invoke(payload, context));
        ending.catch((error: unknown) => (this.#thrownByHandler = error));
        return ending;
      },
    };
  }
}
