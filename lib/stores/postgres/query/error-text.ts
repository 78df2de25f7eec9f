/**
 * SQL fragments that extract the first line of a stored error, and compute its error group (see jobs/rules/error-group.ts).
 * Job searches and the statistics of the dead letter use these fragments.
 */
import { ERROR_GROUP, TEXT_DIGITS } from '../../../jobs/rules/error-group.js';
import { HEADLINE_LENGTH } from '../../../store/rules/error-groups.js';
import { quoteLiteral } from '../sql/statements.js';

/**
 * Returns SQL for the first line of an error, cut to `length`. With `substr`, PostgreSQL decompresses only the start of
 * a large value.
 */
const firstLine = (error: string, length: number): string =>
  `split_part(substr(${error}, 1, ${length}), chr(10), 1)`;

/**
 * Returns SQL for the first line of an error, for display. When a long line is cut, its last word is removed
 * completely, because redaction would not recognize a secret that was cut in half.
 */
export function headline(error: string): string {
  const line = firstLine(error, HEADLINE_LENGTH);
  return `case when length(${line}) < ${HEADLINE_LENGTH} then ${line} else regexp_replace(${line}, '(^| )[^ ]*$', ' ...') end`;
}

/** Returns SQL for the start of an error's first line. Pass the result to `errorGroup` as its argument `line`. */
export const groupedLine = (error: string, length: number = ERROR_GROUP.readLength): string =>
  `coalesce(${firstLine(error, length)}, '') collate "C"`;

/**
 * Returns SQL for the id of a job's error group. The id is computed at query time instead of being stored, so grouping
 * works for the rows of every release.
 */
export function errorGroup(name: string, line: string): string {
  // PostgreSQL has another name for the boundary of a word.
  const pattern = quoteLiteral(ERROR_GROUP.codes.replaceAll('\\b', '\\y'));
  const codes = `array_to_string(array(select m[1] from regexp_matches(${line}, ${pattern}, 'gi') m), '')`;
  return `left(${hashOf(name, line)}, ${TEXT_DIGITS}) || right(${hashOf(name, line, codes)}, -${TEXT_DIGITS})`;
}

/** Returns an SQL condition for the array `ids`. The search for codes is slow, so the start of the id is compared first. */
export function isInErrorGroups(name: string, line: string, ids: string): string {
  const starts = `array(select left(one, ${TEXT_DIGITS}) from unnest(${ids}) one)`;
  return `case when left(${hashOf(name, line)}, ${TEXT_DIGITS}) = any (${starts}) then ${errorGroup(name, line)} = any (${ids}) else false end`;
}

function hashOf(name: string, line: string, codes = "''"): string {
  const { varying, comparedLength, hashLength } = ERROR_GROUP;
  const compared = `left(regexp_replace(${line}, '${varying}', '#', 'g'), ${comparedLength}) || ${codes}`;
  return `lpad(to_hex(hashtextextended(${compared}, hashtextextended(${name}, 0))), ${hashLength}, '0')`;
}
