/**
 * The logger for all of Ratchet's own log lines. It removes credentials from URLs, escapes control characters, and
 * keeps each message on one line. Other secrets are not removed here, so code that logs an error must read the error
 * through `describe-error.ts`.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { Logger } from '@nestjs/common';
import { withoutUrlCredentials } from '../../errors/credentials.js';
import { escapeControls } from '../../errors/wording.js';
import { isolated } from '../timing/clock.js';

/** The logger that Ratchet writes its own log lines to. */
export interface LineLogger {
  /** Logs details that help with troubleshooting. */
  debug?(message: string): void;
  log(message: string): void;
  warn(message: string): void;
  /** Logs an error. Pass the stack as the second argument, because line breaks in `message` become spaces. */
  error(message: string, stack?: string): void;
}

/**
 * Wraps a callback that logs or reports something, and ignores its errors. A broken logger or listener must not stop a
 * bucket, a drain or the process.
 */
export function neverThrowing<Args extends unknown[]>(
  callback: (...args: Args) => void,
): (...args: Args) => void {
  return (...args) => {
    try {
      callback(...args);
    } catch {
      // The error is dropped, because the callback that would report it is the one that failed.
    }
  };
}

/** Wraps a logger so that it never throws. Calls to a level that the logger does not have are ignored. */
export function guardedLogger(logger: Partial<LineLogger>): Required<LineLogger> {
  // Forward only the arguments that were passed, because Nest prints an `undefined` argument as an extra line.
  const guardLevel = (level: keyof LineLogger) =>
    neverThrowing((...line: [message: string]) => isolated(() => logger[level]?.(...line)));
  return {
    debug: guardLevel('debug'),
    log: guardLevel('log'),
    warn: guardLevel('warn'),
    error: guardLevel('error'),
  };
}

/** Only an app with named instances ever enters this storage, so other apps do not pay for it. */
const loggingInstance = new AsyncLocalStorage<string>();

/** Runs `create`. Each logger that it creates, even after an `await`, names the instance in all of its lines. */
export function withInstanceLoggers<T>(instance: string | undefined, create: () => T): T {
  return instance === undefined ? create() : loggingInstance.run(instance, create);
}

/**
 * Returns a logger for `context` that never throws. Warnings need an `EngineLogger`.
 * The logger of a named instance has a context such as
 * `RatchetStore:billing`, so do not share a logger between instances in a static field.
 */
export function loggerOf(
  context: string,
  instance = loggingInstance.getStore(),
): Omit<Required<LineLogger>, 'warn'> {
  return guardedLogger(nestLogger(context, instance));
}

/** Returns a Nest logger that cleans every message. */
export function nestLogger(context: string, instance: string | undefined): Required<LineLogger> {
  const logger = new Logger(instance === undefined ? context : `${context}:${instance}`);
  return {
    debug: (message) => logger.debug(cleanLine(message)),
    log: (message) => logger.log(cleanLine(message)),
    warn: (message) => logger.warn(cleanLine(message)),
    error: (message, stack) => logger.error(cleanLine(message), ...(stack ? [cleanStack(stack)] : [])),
  };
}

/**
 * Matches the line breaks to keep in a stack: before a stack frame, and before a cause or inner error that `errorText`
 * added.
 */
const STACK_BREAK = /\n(?= +at |caused by | {2}holds | {2}and \d+ more$)/;

function cleanLine(message: string): string {
  return oneLine(withoutUrlCredentials(message));
}

/** Removes unexpected line breaks. A stack starts with the error's message, whose line breaks could forge a log line. */
function cleanStack(stack: string): string {
  return stack.split(STACK_BREAK).map(oneLine).join('\n');
}

function oneLine(text: string): string {
  return escapeControls(text.replace(/\r?\n|\t/g, ' '));
}
