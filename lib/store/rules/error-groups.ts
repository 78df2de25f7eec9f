/**
 * Computes the error group of a failed job, for the memory store and the MongoDB store. Errors are grouped as in the
 * PostgreSQL store, but the hash values differ. MongoDB stores the hash, so it must not change.
 */
import { createHash } from 'node:crypto';
import { ERROR_GROUP } from '../../jobs/rules/error-group.js';

const HEADLINE_LENGTH = 500;

function firstLine(error = ''): string {
  return error.split('\n', 1).join();
}

/**
 * Returns the first line of an error, for display. When a long line is cut, its last word is removed completely, because
 * redaction would not recognize a secret that was cut in half.
 */
export function headlineOf(error: string | undefined): string {
  const line = firstLine(error).slice(0, HEADLINE_LENGTH);
  return line.length < HEADLINE_LENGTH ? line : line.replace(/(^| )[^ ]*$/, ' ...');
}

/** Returns a hash that is the same for similar errors of one job name. */
export function errorGroupOf(name: string, error: string | undefined): string {
  const { readLength, varying, comparedLength, hashLength } = ERROR_GROUP;
  const line = firstLine(error).slice(0, readLength).replace(new RegExp(varying, 'g'), '#');
  return createHash('sha256')
    .update(`${name}\n${line.slice(0, comparedLength)}`)
    .digest('hex')
    .slice(0, hashLength);
}
