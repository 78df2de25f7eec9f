/** Finds the place at which JSON that a person typed is broken. Node's own message often leaves the position out. */

/** Returns the place of the first mistake in text that `JSON.parse` rejects, as in "line 3, column 7". */
export function findJsonMistake(text: string): string {
  // The binary search finds the longest start of the text that could still be continued to valid JSON.
  let [good, bad] = [0, text.length + 1];
  while (bad - good > 1) {
    const middle = Math.floor((good + bad) / 2);
    if (canContinue(text.slice(0, middle))) good = middle;
    else bad = middle;
  }
  const lines = text.slice(0, good).split('\n');
  return `line ${lines.length}, column ${(lines.at(-1)?.length ?? 0) + 1}`;
}

function canContinue(start: string): boolean {
  try {
    JSON.parse(start);
    return true;
  } catch (error) {
    const { message } = error as SyntaxError;
    const position = / JSON at position (\d+)( \(.*\))?$/.exec(message)?.[1];
    return position === undefined ? message.startsWith('Unexpected end') : Number(position) >= start.length;
  }
}
