/**
 * Converts a value of `ctx.emit` to JSON text, for the worker and the test kit. A reader must get exactly the text that was
 * emitted, so every character is kept. A model can end a token in the middle of a surrogate pair.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { withFullStop } from '../../errors/wording.js';
import { type ChangeListener, JsonFault, JsonTooLarge, JsonWriter } from './json-writer.js';

/** The limits of one value, and of the values of one job that have not been dropped. Sizes are those of the JSON text. */
export const STREAM_LIMITS = Object.freeze({ valueBytes: 1_000_000, bytes: 100_000_000, values: 5_000_000 });

/** JSON would turn these values into `{}` or `null`, and the reader would never get what the handler meant. */
const LISTENER: ChangeListener = {
  keepsCharacters: true,
  note(change, value, path) {
    const refuse = (problem: string): never => {
      throw new JsonFault(['value', ...path].join('.'), problem);
    };
    if (change !== 'object') return;
    if ('then' in (value as object) && typeof (value as PromiseLike<unknown>).then === 'function')
      refuse('is a promise. Await the promise, and emit its value.');
    if (Symbol.asyncIterator in (value as object))
      refuse('is a stream. Read the stream with for await, and emit each of its values.');
  },
};

/** @throws `INVALID_STREAM_VALUE` */
export function encodeStreamValue(value: unknown): string {
  const { valueBytes } = STREAM_LIMITS;
  try {
    if (typeof value === 'function' || typeof value === 'symbol')
      throw new JsonFault('value', `is a ${typeof value}, which JSON cannot represent.`);
    return new JsonWriter('clean', 'value', valueBytes, LISTENER).write(value);
  } catch (error) {
    const problem =
      error instanceof JsonTooLarge
        ? `value is larger than ${valueBytes} bytes as JSON. Emit it in parts, or store it elsewhere and emit its id.`
        : withFullStop((error as JsonFault).message);
    throw ratchetError('INVALID_STREAM_VALUE', problem);
  }
}
