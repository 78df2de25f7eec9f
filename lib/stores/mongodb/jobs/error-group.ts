/**
 * The expressions that compute the id of a failed job's error group, for job filters and the summary of the dead letter.
 * The stored field `errorGroup` ignores the codes in the error, as in every release. The server adds the codes when it reads
 * the job, so the groups do not depend on the release that has written the job.
 */
import type { Document, Filter } from 'mongodb';
import { ERROR_GROUP, TEXT_DIGITS } from '../../../jobs/rules/error-group.js';
import type { JobDocument } from '../documents.js';

const CODE_DIGITS = ERROR_GROUP.hashLength - TEXT_DIGITS;

/** Returns the first line of the field `error`, cut to `length`. */
export function errorLine(length: number): Document {
  return { $first: { $split: [{ $substrCP: [{ $ifNull: ['$error', ''] }, 0, length] }, '\n'] } };
}

const CODES = {
  $reduce: {
    input: {
      $regexFindAll: { input: errorLine(ERROR_GROUP.readLength), regex: ERROR_GROUP.codes, options: 'i' },
    },
    initialValue: '',
    in: { $concat: ['$$value', '$$this.match'] },
  },
};
const HASH = { $toHashedIndexKey: { $concat: ['$errorGroup', '$$codes'] } };
/** Adding a power of ten pads the number with zeros. */
const PADDED_HASH = {
  $toString: { $add: [{ $abs: { $mod: [HASH, 10 ** CODE_DIGITS] } }, 10 ** CODE_DIGITS] },
};

/** Computes the id from the fields `errorGroup` and `error`. */
export const GROUP_ID: Document = {
  $let: {
    vars: { codes: CODES },
    in: {
      $cond: [
        { $eq: ['$$codes', ''] },
        '$errorGroup',
        {
          $concat: [
            { $substrCP: ['$errorGroup', 0, TEXT_DIGITS] },
            { $substrCP: [PADDED_HASH, 1, CODE_DIGITS] },
          ],
        },
      ],
    },
  },
};

/** The condition on the stored field spares the server from searching the errors of other groups for codes. */
export function inErrorGroups(ids: readonly string[]): Filter<JobDocument> {
  const starts = ids.map((id) => new RegExp(`^${id.slice(0, TEXT_DIGITS)}`));
  return { status: 'failed', errorGroup: { $in: starts }, $expr: { $in: [GROUP_ID, { $literal: ids }] } };
}
