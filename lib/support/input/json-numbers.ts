/** Finds the numbers that `JSON.parse` changes without an error. Every place that reads JSON from a person checks them here. */

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** The first number in valid JSON that JavaScript would turn into another number, as it is written there. */
export function findInexactNumber(json: string): string | undefined {
  for (const [token] of json.matchAll(STRING_OR_NUMBER)) {
    if (!token.startsWith('"') && !isExact(token)) return token;
  }
  return undefined;
}

/** Whether a number that somebody else has parsed is so large that it may have been rounded. */
export function mayBeRounded(value: unknown): boolean {
  return typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER;
}

/** A fraction such as 0.1 counts as exact, because it is written back with the same digits. */
function isExact(literal: string): boolean {
  const value = Number(literal);
  if (!Number.isFinite(value) || normalized(literal) !== normalized(String(value))) return false;
  return !/^-?\d+$/.test(literal) || BigInt(literal) === BigInt(value);
}

/** One spelling for all ways to write a magnitude: `1.50`, `15e-1` and `0.15E1` all give `15e-1`. */
function normalized(literal: string): string {
  const [mantissa = '', exponent = '0'] = literal.replace(/^-/, '').split(/e/i);
  const [whole = '', fraction = ''] = mantissa.split('.');
  const digits = (whole + fraction).replace(/^0+/, '');
  const significant = digits.replace(/(?<!0)0+$/, '');
  const power = Number(exponent) - fraction.length + digits.length - significant.length;
  return significant === '' ? '0' : `${significant}e${power}`;
}
