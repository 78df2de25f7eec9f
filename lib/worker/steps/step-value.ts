/**
 * Encodes the result of a step as JSON, for the class `Attempts`. The handler continues with the stored value. So a
 * result that cannot be stored fails the step, and is never replaced by a placeholder. If the conversion to JSON loses
 * data, one warning is logged.
 */
import { types } from 'node:util';
import { ratchetError } from '../../errors/catalogue.js';
import { withFullStop } from '../../errors/wording.js';
import {
  type JsonChange,
  JsonFault,
  JsonTooLarge,
  JsonWriter,
  pathText,
} from '../../jobs/values/json-writer.js';
import { hasMethod, isObservable } from '../../jobs/values/lazy-values.js';
import type { JobWarnings } from '../../support/logging/engine-logger.js';

export interface StepValueParts {
  readonly log: JobWarnings;
  readonly resultBytes: number;
}

interface Loss {
  readonly path: string;
  readonly problem: string;
}

/**
 * Returns the result as JSON text, or undefined if the result is undefined.
 *
 * @throws `INVALID_STEP` if the result is too large, is nested too deeply, or cannot be read.
 */
export function encodeStepValue(step: string, result: unknown, parts: StepValueParts): string | undefined {
  if (result === undefined) return undefined;
  // `runLazy` has already warned that the step returned a function.
  if (typeof result === 'function') return 'null';
  let loss: Loss | undefined;
  const writer = new JsonWriter('clean', 'result', parts.resultBytes, (change, value, path) => {
    const problem = loss ? undefined : problemOf(change, value);
    if (problem !== undefined) loss = { path: pathText('result', path), problem };
  });
  let text: string;
  try {
    text = writer.write(result);
  } catch (error) {
    throw refusalOf(step, error, parts.resultBytes);
  }
  if (loss) parts.log.warn('STEP_RESULT_CHANGED', { ...loss, step });
  return text;
}

function refusalOf(step: string, error: unknown, maxBytes: number): unknown {
  const call = `ctx.step(${JSON.stringify(step)})`;
  if (error instanceof JsonTooLarge) {
    const allowed =
      `is larger than the ${maxBytes} bytes that limits.resultBytes allows. ` +
      'Store the data elsewhere, and return its id from the step.';
    return ratchetError('INVALID_STEP', call, 'result', `larger than ${maxBytes} bytes`, allowed);
  }
  if (!(error instanceof JsonFault)) return error;
  const allowed =
    `is not storable as JSON, because it ${withFullStop(error.problem)} ` +
    'Return only the plain data that the handler needs.';
  return ratchetError('INVALID_STEP', call, error.path, error.problem, allowed, { cause: error.cause });
}

const PROBLEMS: Readonly<Record<Exclude<JsonChange, 'instance'>, string>> = {
  bigint:
    'is a bigint, and comes back as a string. Return String(value), and convert it with BigInt() after the step.',
  number: 'is NaN or infinite, and comes back as null. Return a finite number or null.',
  function: 'is a function, which is not recorded. Return only the data that the handler needs.',
  symbol: 'is a symbol, which is not recorded. Return a string.',
  characters:
    'has a NUL character or half of a surrogate pair, which databases cannot store. Return it as base64.',
  circular:
    'refers to an object that contains it, and comes back as "[circular]". Return the data without that reference.',
  collection:
    'is a Map or a Set, and comes back as an array. Return [...value], and rebuild the collection after the step.',
  error:
    'is an Error, so only its name and message are recorded. Throw the error, or return the fields that you need.',
  date: 'is an invalid Date, and comes back as null. Return a valid Date or null.',
  bytes:
    'is a Buffer or a typed array, and comes back as a plain object. Return it as base64, or as an array.',
  request:
    'is part of an HTTP request and may contain credentials, so it is recorded as null. ' +
    'Return only the data of the response.',
  body:
    'is a fetch Response, whose body is not recorded. Read the body inside the step, ' +
    'for example with response.json().',
};

/**
 * Describes the data that a value lost in the conversion to JSON, and how to avoid the loss. Returns undefined if no
 * data was lost.
 */
function problemOf(change: JsonChange, value: unknown): string | undefined {
  return change === 'instance' ? instanceProblemOf(value as object) : PROBLEMS[change];
}

/**
 * Describes the data that a class instance loses in JSON, if any. Methods do not count as lost, because the type
 * `Recorded` already omits them.
 */
function instanceProblemOf(instance: object): string | undefined {
  if (isObservable(instance))
    return (
      'is an Observable that is never subscribed to. Return the Observable directly, ' +
      'or combine several with forkJoin.'
    );
  if (types.isPromise(instance)) return 'is a promise that is never awaited. Await it inside the step.';
  const tag = Object.prototype.toString.call(instance).slice(8, -1);
  if (tag !== 'Object' && Object.keys(instance).length === 0)
    return `is an instance of ${tag}, and comes back as an empty object. Return its content as plain data.`;
  const getter = firstGetterOf(instance);
  // Do not warn about the `saved` getter of the handle that `ctx.enqueue` returns. The recorded fields are all that a
  // handler needs.
  if (getter === undefined || (getter === 'saved' && hasMethod(instance, 'result'))) return undefined;
  return (
    `has the getter "${getter}", which is not recorded. Return a plain object with that value, ` +
    'or give the class a toJSON method.'
  );
}

/** Caches the getter names of each prototype, because a result often contains many instances of the same class. */
const gettersByPrototype = new WeakMap<object, readonly string[]>();

function firstGetterOf(instance: object): string | undefined {
  return gettersOf(Object.getPrototypeOf(instance) as object | null).find(
    (name) => !Object.hasOwn(instance, name),
  );
}

function gettersOf(prototype: object | null): readonly string[] {
  if (prototype === null) return [];
  let getters = gettersByPrototype.get(prototype);
  if (!getters) {
    const own = Object.entries(Object.getOwnPropertyDescriptors(prototype))
      .filter(([name, descriptor]) => descriptor.get !== undefined && name !== '__proto__')
      .map(([name]) => name);
    getters = [...own, ...gettersOf(Object.getPrototypeOf(prototype) as object | null)];
    gettersByPrototype.set(prototype, getters);
  }
  return getters;
}
