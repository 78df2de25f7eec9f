/** Reads the flags that Node was started with, for the heartbeat's thread and for the size of the heap. */

/** Lists each word as a flag, with the value after its `=`, or else with the next word. A later flag overrides an earlier one. */
export function nodeFlags(): { flag: string; value: string }[] {
  const words = [...wordsOf(process.env['NODE_OPTIONS'] ?? ''), ...process.execArgv];
  return words.map((word, index) => {
    const [name = '', value = words[index + 1] ?? ''] = word.split(/=(.*)/);
    return { flag: name.replaceAll('_', '-'), value };
  });
}

/**
 * Splits NODE_OPTIONS as Node does. Spaces separate words, except inside double quotes, where a backslash escapes the
 * next character.
 */
function wordsOf(options: string): string[] {
  const unquote = (quoted: string): string => quoted.slice(1, -1).replace(/\\(.)/g, '$1');
  const words = options.match(/(?:[^\s"]|"(?:\\.|[^"\\])*")+/g) ?? [];
  return words.map((word) => word.replace(/"(?:\\.|[^"\\])*"/g, unquote));
}
