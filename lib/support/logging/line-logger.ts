/**
 * Every log line of Ratchet's own passes through here. A line has no credentials in its URLs, cannot steer a terminal, and stays one line.
 * Whoever puts an error text into a line hides its other secrets first, with the functions of `redact-error.ts`.
 */
import { Logger } from '@nestjs/common';
import { withoutUrlCredentials } from '../../errors/credentials.js';
import { escapeControls } from '../../errors/wording.js';
import { redactErrorText } from './redact-error.js';

/** What the engine says to people. */
export interface LineLogger {
  /** Steps that people look at when something is wrong. */
  debug?(message: string): void;
  log(message: string): void;
  warn(message: string): void;
  /** Pass a stack as the second argument, because the line breaks of a message become spaces. */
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

/** Nest's logger under a context. It cannot throw, and cleans what it logs. */
export function loggerOf(context: string): Required<LineLogger> {
  const logger = new Logger(context);
  return guardedLogger({
    debug: (message) => logger.debug(cleanLine(message)),
    log: (message) => logger.log(cleanLine(message)),
    warn: (message) => logger.warn(cleanLine(message)),
    error: (message, stack) => logger.error(cleanLine(message), ...(stack ? [cleanStack(stack)] : [])),
  });
}

/** A line break before a frame, or before a cause that `errorText` has added. */
const STACK_BREAK = /\n(?= +at |caused by | {2}holds | {2}and \d+ more$)/;

function cleanLine(message: string): string {
  return oneLine(withoutUrlCredentials(message));
}

/** A stack begins with the error's message, whose line breaks could forge a line of the log. */
function cleanStack(stack: string): string {
  return redactErrorText(stack).split(STACK_BREAK).map(oneLine).join('\n');
}

function oneLine(text: string): string {
  return escapeControls(text.replace(/\r?\n|\t/g, ' '));
}
