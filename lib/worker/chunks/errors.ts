/** The errors of handlers with the option `chunk`. Apps recognize them by their codes, so they are not exported. */
import { RatchetError } from '../../errors/ratchet-error.js';
import { showValue, withFullStop } from '../../errors/wording.js';

/**
 * The `key` function of `chunk` threw, or returned an object or a promise. Only that job fails. Return a string or a
 * number.
 */
export class InvalidChunkKeyError extends RatchetError {
  override readonly code = 'INVALID_CHUNK_KEY';

  /** @param problem - Completes the sentence "chunk.key …". */
  constructor(jobName: string, problem: string, options?: { cause?: unknown }) {
    super(
      `INVALID_CHUNK_KEY: Job ${showValue(jobName)}: chunk.key ${withFullStop(problem)} ` +
        'Make it return a string or a number for every payload.',
      options,
    );
  }
}

/**
 * A method such as `enqueue` or `progress` was called on the context of a whole chunk. Call it on the `ctx` of an item.
 */
export class NeedsChunkItemError extends RatchetError {
  override readonly code = 'NEEDS_CHUNK_ITEM';

  constructor(jobName: string, method: string) {
    super(
      `NEEDS_CHUNK_ITEM: Job ${showValue(jobName)}: ctx.${method} concerns one job, but this context stands for a ` +
        `whole chunk. Call ${method} on the ctx of an item.`,
    );
  }
}
