/**
 * Reads the payload of the commands `enqueue` and `signal`, from `--payload` or `--payload-file`.
 * A payload can hold secrets, so no message may quote it.
 */
import { createReadStream, existsSync } from 'node:fs';
import { readPayload } from '../admin/operator/signal-action.js';
import { ratchetError } from '../errors/catalogue.js';
import { describeError } from '../errors/describe-error.js';
import { decodeFile } from '../support/input/decode-file.js';
import { readInput } from '../support/input/reader.js';
import type { CommandContext } from './command.js';
import { Failure, SHELL_QUOTES } from './failure.js';
import { failureOf } from './failure-of.js';

/**
 * Returns the payload as valid JSON text, or `undefined` if the command has no payload.
 *
 * @param ifTooLarge - The advice for a file that is larger than `maxBytes`.
 */
export async function readPayloadText(
  { flags, throwUsageError }: CommandContext,
  maxBytes: number,
  ifTooLarge: string,
): Promise<string | undefined> {
  const file = flags.text('payloadFile');
  if (file && flags.has('payload')) throwUsageError('--payload cannot be combined with --payload-file.');
  // The error of the file system would quote the payload as a path.
  if (file && /^\s*[{[]/.test(file) && !existsSync(file))
    throwUsageError('--payload-file must be the path of a file, but it looks like JSON. Use --payload.');
  const text = file ? await readFile(file, maxBytes, ifTooLarge) : flags.text('payload');
  try {
    readInput(text, 'payload', (...fault) => ratchetError('INVALID_ACTION', ...fault), readPayload);
  } catch (error) {
    throw new Failure('usage', ...failureOf(error).lines, ...(file ? [] : [SHELL_QUOTES]));
  }
  return text;
}

async function readFile(file: string, maxBytes: number, ifTooLarge: string): Promise<string> {
  const chunks: Buffer[] = [];
  // UTF-16 needs at most twice the bytes of UTF-8, and a byte order mark.
  let bytesLeft = 2 * maxBytes + 2;
  try {
    for await (const chunk of (file === '-'
      ? process.stdin
      : createReadStream(file)) as AsyncIterable<Buffer>) {
      if ((bytesLeft -= chunk.length) < 0) break;
      chunks.push(chunk);
    }
    // Without `fatal`, the letters of a file in another encoding would be replaced silently.
    const text = bytesLeft < 0 ? undefined : decodeFile(Buffer.concat(chunks), { fatal: true });
    if (text !== undefined && Buffer.byteLength(text) <= maxBytes) return text;
  } catch (error) {
    const { code, message } = describeError(error);
    const fix = code === 'ERR_ENCODING_INVALID_ENCODED_DATA' ? '. Save the file as UTF-8.' : '';
    throw new Failure('usage', `--payload-file cannot be read: ${message}${fix}`);
  }
  throw new Failure('usage', `--payload-file is larger than the limit of ${maxBytes} bytes. ${ifTooLarge}`);
}
