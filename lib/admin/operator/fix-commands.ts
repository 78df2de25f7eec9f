/**
 * Finds the shell commands in the advice of a finding or an explanation, so that the dashboard can show each command as
 * a button or a link. It reverses `command` of store/findings/fixes.ts. The dashboard's page imports this file, so it
 * must also run in a browser.
 */

export interface FixCommand {
  /** The name of the command, such as `resume`. */
  readonly verb: string;
  /** The arguments that are not flags. */
  readonly words: readonly string[];
  /** The flags by their names in camel case. A placeholder for the user's choice is `undefined`. */
  readonly flags: Readonly<Record<string, string | undefined>>;
}

const PROGRAM = 'npx nestjs-ratchet ';
/** Matches one piece of a shell word: escaped bytes, a quoted string, an escaped quote, or plain characters. */
const PIECE = /\$'((?:\\x[\da-f]{2})+)'|'([^']*)'|\\(')|([^\s'\\$]+)/g;
const WORD = new RegExp(`(?:${PIECE.source})+`, 'g');
/** The advice uses these words for values that the user must choose. */
const PLACEHOLDER = /^(N|JSON|MAX\/DURATION|DURATION)$/;

/** Parses the text between two backticks. Returns `undefined` if the text is not a command of Ratchet. */
export function parseFixCommand(code: string): FixCommand | undefined {
  if (!code.startsWith(PROGRAM)) return undefined;
  const [verb = '', ...rest] = (code.slice(PROGRAM.length).match(WORD) ?? []).map(unquote);
  const words: string[] = [];
  const flags: Record<string, string | undefined> = {};
  for (let word = rest.shift(); word !== undefined; word = rest.shift()) {
    const [, flag, value] = /^--([\w-]+)(?:=(.*))?$/s.exec(word) ?? [];
    if (word === '--') words.push(...rest.splice(0));
    else if (flag === undefined) words.push(word);
    else flags[flag.replace(/-(.)/g, (_, letter: string) => letter.toUpperCase())] = value;
    if (flag !== undefined && value === undefined && PLACEHOLDER.test(rest[0] ?? '')) rest.shift();
  }
  return { verb, words, flags };
}

function unquote(word: string): string {
  return word.replace(PIECE, (_, bytes?: string, quoted?: string, quote?: string, plain?: string) =>
    bytes ? decodeURIComponent(bytes.replaceAll('\\x', '%')) : (quoted ?? quote ?? plain ?? ''),
  );
}
