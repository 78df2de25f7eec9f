/**
 * Finds numbers that `JSON.parse` would round without an error, such as a long id. All code that reads JSON typed by a
 * person, in the dashboard or on the command line, must check the numbers here.
 */

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Returns the first number in `json` that parsing would change, as it is written in `json`. The JSON must be valid. */
export function findInexactNumber(json: string): string | undefined {
  for (const [token] of json.matchAll(STRING_OR_NUMBER)) {
    if (!token.startsWith('"') && !isExact(token)) return token;
  }
  return undefined;
}

/** True if an already parsed number is so large that the parser may have rounded it. */
export function mayBeRounded(value: unknown): boolean {
  return typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER;
}

/**
 * True if parsing keeps the value of a number literal. A fraction such as 0.1 counts as exact, because it is printed
 * with the same digits again.
 */
function isExact(literal: string): boolean {
  const value = Number(literal);
  if (!Number.isFinite(value) || normalized(literal) !== normalized(String(value))) return false;
  return !/^-?\d+$/.test(literal) || BigInt(literal) === BigInt(value);
}

/** Returns a canonical spelling of a number without its sign: `1.50`, `15e-1` and `0.15E1` all become `15e-1`. */
function normalized(literal: string): string {
  const [mantissa = '', exponent = '0'] = literal.replace(/^-/, '').split(/e/i);
  const [whole = '', fraction = ''] = mantissa.split('.');
  const digits = (whole + fraction).replace(/^0+/, '');
  const significant = digits.replace(/(?<!0)0+$/, '');
  const power = Number(exponent) - fraction.length + digits.length - significant.length;
  return significant === '' ? '0' : `${significant}e${power}`;
}
