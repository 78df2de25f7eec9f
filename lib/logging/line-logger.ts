import { Logger } from '@nestjs/common';

/** What the engine says to people. */
export interface LineLogger {
  /** Steps that people look at when something is wrong. */
  debug?(message: string): void;
  log(message: string): void;
  warn(message: string): void;
  error(message: string, stack?: string): void;
}

/** A way to tell people something, made unable to throw: one that fails must not stop a bucket, a drain, or the process. */
export function neverThrowing<Told extends unknown[]>(
  tell: (...told: Told) => void,
): (...told: Told) => void {
  return (...told) => {
    try {
      tell(...told);
    } catch {
      // There is nobody left to tell.
    }
  };
}

/** The application's logger, made unable to throw. A level that it lacks is silent. */
export function guardedLogger(logger: Partial<LineLogger>): Required<LineLogger> {
  // Only the arguments that were given go on: Nest prints an `undefined` as a line of its own.
  const say = (level: keyof LineLogger) =>
    neverThrowing((...line: [message: string]) => logger[level]?.(...line));
  return { debug: say('debug'), log: say('log'), warn: say('warn'), error: say('error') };
}

/** Nest's logger under a context, guarded. */
export function loggerOf(context: string): Required<LineLogger> {
  return guardedLogger(new Logger(context));
}
