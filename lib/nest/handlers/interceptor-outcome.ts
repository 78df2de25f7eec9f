/**
 * Keeps an interceptor that was written for requests, such as a cache or one that turns errors into responses, from
 * making a job succeed without its work. interception.ts wraps each interceptor with this file. Only an interceptor that
 * asks what it is called for may skip a handler or hide its error.
 */
import type { CallHandler, ExecutionContext, NestInterceptor } from '@nestjs/common';
import { concat, defer, EMPTY, tap, throwError } from 'rxjs';
import { ratchetError } from '../../errors/catalogue.js';

/** Returns an interceptor that fails if the given one completes although the rest of the chain has not succeeded. */
export function keepingOutcome(interceptor: NestInterceptor, owner: string): NestInterceptor {
  return {
    intercept: async (context, next) => {
      let knowsOfJobs = false;
      /** The outcome of the latest call. An interceptor may call the handler again after an error. */
      let outcome: 'succeeded' | { readonly error: unknown } | undefined;
      const succeed = (): void => void (outcome = 'succeeded');
      const fail = (error: unknown): void => void (outcome = { error });
      const handler: CallHandler<unknown> = {
        handle: () => next.handle().pipe(tap({ next: succeed, complete: succeed, error: fail })),
      };
      const watched = onCallOf(context, ['getType', 'getArgs'], () => (knowsOfJobs = true));
      const check = defer(() => {
        if (outcome === 'succeeded' || knowsOfJobs) return EMPTY;
        const error = outcome ? outcome.error : ratchetError('HANDLER_SKIPPED', owner, nameOf(interceptor));
        return throwError(() => error);
      });
      return concat(await interceptor.intercept(watched, handler), check);
    },
  };
}

/** Returns a view of the context that reports the calls of some methods. */
export function onCallOf<Name extends 'getType' | 'getArgs' | 'switchToHttp'>(
  context: ExecutionContext,
  names: readonly Name[],
  listener: (name: Name) => void,
): ExecutionContext {
  const view = Object.create(context) as ExecutionContext;
  for (const name of names) {
    const original: (this: ExecutionContext) => unknown = context[name];
    const value = (): unknown => {
      listener(name);
      return original.call(view);
    };
    Object.defineProperty(view, name, { value, writable: true, configurable: true });
  }
  return view;
}

function nameOf({ constructor }: object): string {
  return constructor.name === 'Object' ? 'An interceptor' : `The interceptor ${constructor.name}`;
}
