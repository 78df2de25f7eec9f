/** Keeps what one execution has thrown, for the test to look at: what is stored of an error is text. */

import { errorText } from '../errors/describe-error.js';
import { cleanText } from '../errors/wording.js';
import type { HandlerRegistry, RegisteredHandler } from '../jobs/handler-registry.js';
import type { RetryPolicy } from '../jobs/retry-policy.js';
import type { Settlement } from '../store/exchange.js';

export class ThrownErrors {
  /** The app's own, watched. */
  readonly retryPolicy: RetryPolicy;
  /** Likewise: no policy is asked about the failure of a step or a batch that escapes its handler. */
  readonly handlers: Pick<HandlerRegistry, 'find'>;
  #judged: unknown;
  #escaped: unknown;

  constructor(
    policy: RetryPolicy,
    handlers: HandlerRegistry,
    private readonly errorBytes: number,
  ) {
    this.retryPolicy = {
      nextDelayMs: (execution) => {
        this.#judged = execution.error;
        return policy.nextDelayMs(execution);
      },
    };
    this.handlers = {
      find: (name) => {
        const handler = handlers.find(name);
        return handler && this.#watched(handler);
      },
    };
  }

  /**
   * The one that a failure has recorded. Where the engine has failed the job by itself, an error with its text.
   *
   * @param undoCause - what an earlier execution threw, if this one has undone the job for that.
   */
  behind({ error: text, steps }: Settlement, undoCause: unknown): unknown {
    const isRecorded = (error: unknown): boolean =>
      error !== undefined && cleanText(errorText(error), this.errorBytes) === text;
    const found = [undoCause, this.#judged, this.#escaped].find(isRecorded);
    return found ?? (steps === 'final' ? new Error(text) : this.#judged);
  }

  #watched(handler: RegisteredHandler): RegisteredHandler {
    return {
      ...handler,
      invoke: (payload, context) => {
        const ending = Promise.resolve(handler.invoke(payload, context));
        ending.catch((error: unknown) => (this.#escaped = error));
        return ending;
      },
    };
  }
}
