/** Turns any value that a command throws into an exit code and a message. execute.ts prints the result. */
import { isRatchetError } from '../errors/catalogue.js';
import { RatchetError } from '../errors/ratchet-error.js';
import { wrongValue } from '../errors/wording.js';
import { explainRefusal } from '../nest/store-by-url.js';
import { crashOf, Failure } from './failure.js';
import { kebab } from './text.js';

export function failureOf(error: unknown): Failure {
  if (error instanceof Failure) return error;
  if (isRatchetError(error, 'INVALID_JOB_FILTER') || isRatchetError(error, 'INVALID_ACTION')) {
    const name = kebab(error.path.replace(/^options\.|\[\d+\]/g, ''));
    return new Failure('usage', `${name} ${wrongValue(error.value, error.allowed)}`);
  }
  if (!(error instanceof RatchetError)) return crashOf(error);
  const refusal = explainRefusal(error);
  if (refusal) return new Failure('database', ...refusal);
  if (error.code === 'BULK_INTERRUPTED')
    return new Failure('database', error.message, ...failureOf(error.cause).lines);
  if (/^(STORE|SCHEMA|DATABASE)_/.test(error.code)) return new Failure('database', error.message);
  const failure = new Failure(error.code.startsWith('INVALID_') ? 'usage' : 'refused', error);
  return Object.assign(failure, { isNotFound: error.code.endsWith('_NOT_FOUND') });
}
