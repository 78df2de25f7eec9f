/** Which failures count as the same: those of one job name whose errors begin alike, apart from ids, numbers and addresses. */

export const ERROR_GROUP = {
  /** Characters of the first line that are read. */
  readLength: 240,
  /** A word with a digit or an at sign. Databases must read the pattern as JavaScript does. */
  varying: '[A-Za-z_.+-]*[0-9@][A-Za-z0-9@_.+-]*',
  /** Characters that are compared. Fewer than are read, since a longer number moves the place where a long line is cut. */
  comparedLength: 120,
  /** Hex digits of a group's hash. */
  hashLength: 16,
} as const;

export function isErrorGroup(value: unknown): value is string {
  return typeof value === 'string' && value.length === ERROR_GROUP.hashLength && /^[0-9a-f]+$/i.test(value);
}
