/**
 * Defines how the stores group the failures in the dead letter. Two failures are in the same group if their jobs have
 * the same name, and their errors start with the same text and have the same codes. Other ids, numbers and addresses are ignored.
 * The patterns must mean the same in JavaScript, PostgreSQL and MongoDB, and must find no code in an encrypted error.
 */

/** The words before a code, as in "status code 503", "HTTP/1.1 429", "SQLSTATE[40P01]" and "(code 7)", but not "zip code 10115". */
const LABEL = `(?:status|error|exit|response|return|with)[ _-]?code|[:,;("'{[] ?code|status(?: of)?|exited with|http(?:/[0-9.]+)?|sqlstate|errno|signal|exit`;
const SEPARATOR = `[ :="'(#[]`;
/** The usual error statuses of HTTP and SMTP. Other numbers without a label are more likely to be counts. */
const STATUS = '(?:4[0-259][0-9]|5[0-35][0-9])';

const CODE_FORMS = [
  String.raw`(?:(?:${LABEL})${SEPARATOR}|\bcode[:=])${SEPARATOR}*-?[a-z]?[a-z]?[0-9][0-9a-z]{0,4}`,
  // "ERROR 1062"
  'error [0-9]{3,5}',
  // "RateLimitError: 429 Too many requests", "The server returned 503", "Request failed (503)"
  `(?:(?:error|exception|failed|failed with|returned|responded with|responded|response|answered|replied):? | [([]|": )${STATUS}`,
  // "POST /v1/charges 503", "Got 503 from the proxy"
  `/[a-z]+:? ${STATUS}|got ${STATUS} from`,
  String.raw`\b(?:e1100[01]|ora-[0-9]{5}|p20[0-9][0-9])`,
];
/** A code is not the start of a longer id, a date or a time. */
const CODE_END = '(?:$|[^a-z0-9@_+.:/-]|[.:](?:$|[^0-9]))';

export const ERROR_GROUP = {
  /**
   * Matches status and error codes, if letter case is ignored. The first form is the property `code` of an error, which
   * `errorText` stores as `[23505] ` or `[cause 23505] ` in front. PostgreSQL runs this pattern for each failed job. Measure before you extend
   * it, because lookarounds and more counted repeats have made it ten times slower there.
   */
  codes: String.raw`(?:^|failed: )\[(?:cause )?[a-z_.-]*[0-9][a-z0-9_.-]*\]|(?:${CODE_FORMS.join('|')})${CODE_END}`,
  /** The number of characters that are read from the first line of the error. */
  readLength: 240,
  /** Matches the words to ignore in the text: those with a digit or an at sign. */
  varying: '[A-Za-z_.+-]*[0-9@][A-Za-z0-9@_.+-]*',
  /**
   * Errors are grouped by this many characters, counted after ids and numbers are masked. The value is less than
   * `readLength` on purpose. A longer id makes the cut at `readLength` fall on an earlier word, so similar errors can
   * differ at the end.
   */
  comparedLength: 120,
  /** The number of hex digits in the hash that identifies a group. */
  hashLength: 16,
} as const;

/** In a database, this many digits at the start of a group's id do not depend on the codes. */
export const TEXT_DIGITS = ERROR_GROUP.hashLength / 2;

const VARYING = new RegExp(ERROR_GROUP.varying, 'g');
const CODES = new RegExp(ERROR_GROUP.codes, 'gi');

/** Returns the two parts of an error that decide its group. */
export function groupedPartsOf(error = ''): { readonly text: string; readonly codes: string } {
  const line = error.slice(0, ERROR_GROUP.readLength).split('\n', 1).join();
  return {
    text: line.replace(VARYING, '#').slice(0, ERROR_GROUP.comparedLength),
    codes: line.match(CODES)?.join('') ?? '',
  };
}

export function isErrorGroup(value: unknown): value is string {
  return typeof value === 'string' && value.length === ERROR_GROUP.hashLength && /^[0-9a-f]+$/i.test(value);
}
