/** Says in a boot error which named instance has failed. */
import { isRatchetError } from './catalogue.js';
import { RatchetError } from './ratchet-error.js';
import { withFullStop } from './wording.js';

/**
 * Adds the name of a named instance to the message of a boot error, and returns the same error. Shards often have
 * databases of the same name, so the error would not say which one failed.
 */
export function withInstanceName(error: unknown, instance: string | undefined): unknown {
  if (
    instance === undefined ||
    !(error instanceof RatchetError) ||
    isRatchetError(error, 'INSTANCE_CONFLICT')
  )
    return error;
  const { message, stack } = error;
  error.message = `${withFullStop(message)} This error is from the instance "${instance}".`;
  if (stack) error.stack = stack.replace(message, () => error.message);
  return error;
}
