/** Compares the output that a page shows with the output of a real run, for the tests of the README and the guide. */

export const JOB_ID = /[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}/g;

/** Removes what differs between two runs: ids, times, milliseconds and the widths of columns. */
export function tidy(output: string): string {
  return output
    .replaceAll(JOB_ID, '<id>')
    .replaceAll(/\d{4}-\d\d-\d\dT[\d:]+Z/g, '<time>')
    .replaceAll(/\d+ ms\b/g, '<ms>')
    .split('\n')
    .map((line) => line.trim().replaceAll(/ +/g, ' '))
    .filter((line) => line !== '')
    .map((line) => `${line}\n`)
    .join('');
}

/** Matches a whole tidied output. `…` stands for a part of its line, or for any number of lines if it stands alone. */
export function patternOf(shown: string): RegExp {
  const escaped = tidy(shown).replaceAll(/[$()*+.?[\\\]^{|}]/g, '\\$&');
  return new RegExp(`^${escaped.replaceAll(/^…\n/gm, '(?:.*\n)*').replaceAll('…', '.*')}$`);
}

/** Returns all lines of a Nest log that come from the loggers in `shown`, so that a line too many is noticed too. */
export function linesOfShownLoggers(log: string, shown: string): string {
  const starts = shown.match(/^[A-Z]+ \[[^\]…]+/gm) ?? [];
  return log
    .split('\n')
    .map((line) => line.replace(/^\[Nest\] .*? (?=[A-Z]+ \[)/, ''))
    .filter((line) => starts.some((start) => line.startsWith(start)))
    .join('\n');
}
