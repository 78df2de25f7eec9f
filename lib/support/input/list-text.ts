/**
 * Writes and parses comma-separated lists of names, such as `mail, video`, for the filters of the command line and the
 * dashboard. White space around an item is ignored. A backslash escapes a comma, or white space at either end of an
 * item. The dashboard's page imports this file, so it must also run in a browser.
 */

/** Escapes a name for use in a comma-separated list, so that `splitList` returns the name unchanged. */
export function listItem(name: string): string {
  return name
    .replaceAll(',', '\\,')
    .replace(/\s$/, '\\$&')
    .replace(/^\\*\s/, '\\$&');
}

export function splitList(text: string): string[] {
  return text.split(/(?<!\\),/).map((part) => {
    const item = part.trimStart().replace(/^\\(?=\\*\s)/, '');
    const trimmed = item.trimEnd();
    const protectedSpace = trimmed.endsWith('\\') ? item.charAt(trimmed.length) : '';
    return (protectedSpace ? trimmed.slice(0, -1) + protectedSpace : trimmed).replaceAll('\\,', ',');
  });
}
