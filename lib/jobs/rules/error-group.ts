/**
 * Defines how the stores group the failures in the dead letter. Two failures are in the same group if their jobs have
 * the same name and their errors start with the same text, ignoring ids, numbers and addresses.
 */

export const ERROR_GROUP = {
  /** The number of characters that are read from the first line of the error. */
  readLength: 240,
  /**
   * Matches the words to ignore: those with a digit or an at sign. The pattern must mean the same in SQL and in
   * JavaScript.
   */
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

export function isErrorGroup(value: unknown): value is string {
  return typeof value === 'string' && value.length === ERROR_GROUP.hashLength && /^[0-9a-f]+$/i.test(value);
}
