/**
 * Keeps an error in a listener on `ctx.signal` from ending the process. `ExecutionContext` applies this to each signal
 * that it creates.
 */
import { setMaxListeners } from 'node:events';
import { describeError, errorHeadline } from '../../errors/describe-error.js';

type Listener = Parameters<AbortSignal['addEventListener']>[1];
type Options = Parameters<AbortSignal['addEventListener']>[2];

/** Prepares a signal for the app's code. */
export function guardSignal(signal: AbortSignal, log: { error(line: string): void }): AbortSignal {
  // Turn off Node's warning about too many listeners. A handler may pass the signal to many parallel requests, and
  // the listeners cannot leak, because the signal lives only as long as the execution.
  setMaxListeners(Number.POSITIVE_INFINITY, signal);
  return guardListeners(signal, (error) => {
    const [callSite = ''] = /(?<=\n {3}) at .*/.exec(describeError(error).stack ?? '') ?? [];
    log.error(
      'A listener on ctx.signal failed. This does not change the outcome of the job. ' +
        `${errorHeadline(error)}${callSite}`,
    );
  });
}

/**
 * Wraps every listener that is added to the signal, so that its errors and rejections go to `onError`. Node rethrows a
 * listener's error in a separate tick, where no code can catch it. One faulty listener would then end the process with
 * all of its jobs.
 *
 * The signal remains a real `AbortSignal`, so libraries, `AbortSignal.any` and `instanceof` work as usual.
 */
export function guardListeners(signal: AbortSignal, onError: (error: unknown) => void): AbortSignal {
  // Each listener always gets the same wrapper, so that removing a listener, or adding it twice, works as usual.
  const wrappers = new WeakMap<object, (event: Event) => void>();
  const wrapped = (listener: Listener): ((event: Event) => void) => {
    const wrapper =
      wrappers.get(listener) ??
      function (this: unknown, event: Event): void {
        try {
          const ended: unknown =
            typeof listener === 'function'
              ? listener.call(this as never, event)
              : listener.handleEvent(event);
          Promise.resolve(ended).catch(onError);
        } catch (error) {
          onError(error);
        }
      };
    wrappers.set(listener, wrapper);
    return wrapper;
  };
  const own = <T>(value: T): PropertyDescriptor => ({ value, writable: true, configurable: true });
  let onabort: AbortSignal['onabort'] = null;
  const add = signal.addEventListener.bind(signal);
  const remove = signal.removeEventListener.bind(signal);
  const setHandler = (handler: unknown): boolean =>
    Reflect.set(AbortSignal.prototype, 'onabort', handler, signal);
  return Object.defineProperties(signal, {
    addEventListener: own((type: string, listener: unknown, options?: Options) =>
      add(type, isListener(listener) ? wrapped(listener) : (listener as Listener), options),
    ),
    removeEventListener: own((type: string, listener: unknown, options?: Options) =>
      remove(
        type,
        (isListener(listener) ? wrappers.get(listener) : undefined) ?? (listener as Listener),
        options,
      ),
    ),
    onabort: {
      configurable: true,
      get: () => onabort,
      set: (handler: unknown) => {
        onabort = typeof handler === 'function' ? (handler as AbortSignal['onabort']) : null;
        setHandler(onabort === null ? null : wrapped(onabort));
      },
    },
  });
}

function isListener(value: unknown): value is Listener {
  return typeof value === 'function' || (typeof value === 'object' && value !== null);
}
