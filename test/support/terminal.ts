import type { Terminal } from '../../lib/cli/output.js';
import { run } from '../../lib/cli/run.js';

export interface Ran {
  code: number;
  out: string;
  err: string;
}

/** Runs a command in this process. A string is split into arguments at its spaces. */
export async function cli(
  url: string | undefined,
  line: string | readonly string[],
  terminal: Partial<Terminal> = {},
): Promise<Ran> {
  const printed = { out: '', err: '' };
  const code = await run(typeof line === 'string' ? line.split(' ') : line, {
    env: { DATABASE_URL: url },
    out: (text) => (printed.out += text),
    err: (text) => (printed.err += text),
    interruption: () => new AbortController().signal,
    ...terminal,
  });
  return { code, ...printed };
}
