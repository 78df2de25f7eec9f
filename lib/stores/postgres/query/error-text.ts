/** Errors in SQL: their first lines, and the groups of jobs/error-group.ts. */
import { ERROR_GROUP } from '../../../jobs/error-group.js';

const HEADLINE_LENGTH = 500;

/** `substr` unpacks no more of a large value than it needs. */
const firstLine = (error: string, length: number): string =>
  `split_part(substr(${error}, 1, ${length}), chr(10), 1)`;

/** The first line, for people. A long one loses its last word whole: half a secret would not be recognized as one. */
export function headline(error: string): string {
  const line = firstLine(error, HEADLINE_LENGTH);
  return `case when length(${line}) < ${HEADLINE_LENGTH} then ${line} else regexp_replace(${line}, '(^| )[^ ]*$', ' ...') end`;
}

/** What {@link errorGroup} needs of an error. */
export const groupedLine = (error: string): string =>
  `coalesce(${firstLine(error, ERROR_GROUP.readLength)}, '') collate "C"`;

/** Computed when asked, so that it holds for the rows of older nodes too. */
export function errorGroup(name: string, line: string): string {
  const { varying, comparedLength, hashLength } = ERROR_GROUP;
  const compared = `left(regexp_replace(${line}, '${varying}', '#', 'g'), ${comparedLength})`;
  return `lpad(to_hex(hashtextextended(${compared}, hashtextextended(${name}, 0))), ${hashLength}, '0')`;
}
