/**
 * A list of names in one string, as filters take it on the command line and in the dashboard: `mail, video`. White space around an
 * item does not count. A backslash protects a comma, and white space at either end of an item. The dashboard's page imports this file.
 */

/** A name as one item of such a list. {@link splitList} gives any name back unchanged. */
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
