/**
 * Reports a tenant, key or name that matches nothing, and has white space or a control character at one end, or single quotes
 * at both. Such a value usually comes from a list with Windows line ends, or from cmd.exe, which keeps those quotes. It must not be trimmed, because the result could be another tenant.
 * execute.ts checks the results of all commands. A command that would store such a value checks before it writes.
 */
import { showValue } from '../errors/wording.js';
import type { CommandContext, CommandResult } from './command.js';
import { Failure } from './failure.js';

const PADDED = /^[\s\p{Cc}\p{Cf}]|[\s\p{Cc}\p{Cf}]$/u;
const QUOTED = /^'.*'$/s;
/** `showValue` leaves these characters as they are, such as a byte order mark, although a terminal does not show them. */
const INVISIBLE = /[^\S ]|\p{Cf}/gu;

export function hasMatchedNothing({ isEmpty, counts, page }: CommandResult): boolean {
  if (page) return page.rows.length === 0 && !page.partial;
  return isEmpty ?? (counts !== undefined && Object.values(counts).every((count) => count === 0));
}

/** Returns one line for each of the values that is padded. */
export function describePadded(values: readonly (string | undefined)[]): string[] {
  const escape = (character: string): string => `\\u{${character.codePointAt(0)?.toString(16) ?? ''}}`;
  return values.flatMap((value = '') => {
    const shown = showValue(value, 200).replace(INVISIBLE, escape);
    if (QUOTED.test(value))
      return `${shown} includes its single quotes. If you did not mean them, use double quotes, as cmd.exe needs.`;
    return PADDED.test(value)
      ? `${shown} starts or ends with white space or a control character. ` +
          'If you did not mean that character, remove it. A file with Windows line ends adds "\\r".'
      : [];
  });
}

/** Throws if one of the values is padded and `isInUse` finds nothing, unless the user has passed `--yes`. */
export async function refusePadded(
  { flags }: CommandContext,
  values: readonly (string | undefined)[],
  isInUse = () => Promise.resolve(false),
): Promise<void> {
  const lines = describePadded(values);
  if (lines.length === 0 || flags.has('yes') || (await isInUse())) return;
  throw new Failure('refused', ...lines, 'Nothing was changed. To use the value as it is, add --yes.');
}
