/**
 * Adds the fields of a job to the lines that Nest's logger writes. `ctx.logger` and the worker's lines about a job use
 * this. Nest has no way to pass fields that all loggers understand: a text logger would print an extra argument, and
 * pino would drop it. So the fields are added inside the structured loggers, and all other loggers see no difference.
 */
import { Logger } from '@nestjs/common';
import { at, hasMethods } from '../input/shapes.js';

/** The job's name is in `jobName`, because pino uses `name` for the name of the logger. */
export interface LogFields {
  readonly jobId: string;
  readonly jobName: string;
  readonly tenant?: string;
  readonly execution: number | undefined;
}

type Method = (...parameters: unknown[]) => unknown;

const PINO_LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal'] as const;

const nestLogger = new Logger();

/** Calls `write`, and adds `fields` to the lines that it logs synchronously. */
export function withLogFields(fields: LogFields, write: () => void): void {
  const logger: object | undefined = nestLogger.localInstance;
  // `ConsoleLogger` builds each JSON line in this method, which is meant to be overridden.
  if (at(logger, 'options', 'json') && hasMethods(logger, 'getJsonLogObject')) {
    const build = at(logger, 'getJsonLogObject') as (...parameters: unknown[]) => object;
    const buildWithFields: Method = (...parameters) => ({ ...build.apply(logger, parameters), ...fields });
    return withMember(logger, 'getJsonLogObject', buildWithFields, write);
  }
  // Early versions of Nest 11 lack that method, but pass each line to this replacer of `JSON.stringify`.
  if (at(logger, 'options', 'json') && hasMethods(logger, 'stringifyReplacer')) {
    const replace = at(logger, 'stringifyReplacer') as Method;
    const replaceWithFields: Method = (key, value) => {
      const isLine = key === '' && at(value, 'pid') === process.pid;
      return replace.call(logger, key, isLine ? { ...(value as object), ...fields } : value);
    };
    return withMember(logger, 'stringifyReplacer', replaceWithFields, write);
  }
  // The loggers of nestjs-pino pass each line to the `PinoLogger` in `logger`, with an object of fields first.
  const pino = at(logger, 'logger');
  if (!hasMethods(pino, 'assign', 'setContext', ...PINO_LEVELS)) return write();
  const pinoWithFields = Object.create(pino as object) as Record<string, Method>;
  for (const level of PINO_LEVELS) {
    pinoWithFields[level] = (first, ...rest) =>
      (at(pino, level) as Method).apply(pino, withFieldsFirst(fields, first, rest));
  }
  withMember(logger, 'logger', pinoWithFields, write);
}

function withFieldsFirst(fields: LogFields, first: unknown, rest: unknown[]): unknown[] {
  const isFields = at(first, 'constructor', 'name') === 'Object';
  return [isFields ? { ...(first as object), ...fields } : first, ...rest];
}

/** Replaces a member of `target` while `work` runs. A frozen target is left as it is. */
function withMember(target: object, key: string, value: unknown, work: () => void): void {
  const own = Object.getOwnPropertyDescriptor(target, key);
  if (!Reflect.defineProperty(target, key, { value, configurable: true, writable: true })) return work();
  try {
    work();
  } finally {
    if (own) Reflect.defineProperty(target, key, own);
    else Reflect.deleteProperty(target, key);
  }
}
