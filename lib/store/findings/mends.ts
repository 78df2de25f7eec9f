/** The advice that reasons and findings share. What users wrote stays one word in a command that somebody pastes. */
import { shellWord } from '../../errors/wording.js';

export const PROGRAM = 'npx nestjs-ratchet';

/** A call of the command line, for a POSIX shell. */
export function command(...words: readonly string[]): string {
  return `\`${PROGRAM} ${words.map(shellWord).join(' ')}\``;
}

/** A name that must not be read as a flag. */
export function asWord(name: string): string[] {
  return name.startsWith('-') ? ['--', name] : [name];
}

/** A call with a name and flags, which cannot follow the `--` before a name that looks like one. */
export function commandOn(verb: string, name: string, ...flags: string[]): string {
  const words = asWord(name);
  return words.length > 1 ? command(verb, ...flags, ...words) : command(verb, ...words, ...flags);
}

export const START_A_WORKER = 'Start a process of your app with `worker: true`, on this database and schema.';

export const STOP_AT_SIGNAL =
  'Restart the process to free the slots, and pass `ctx.signal` to everything that the handler awaits.';

export const AWAIT_RESCUE = 'Any live node takes its jobs back; start one if there is none.';

export const ENLARGE_POOL = "Raise the size of your app's pool, or lower `concurrency`.";
export const UNSTALL =
  'Move CPU work to a worker thread, and keep bootstrap hooks short. Restart the process if it does not recover.';

export const undrain = (node: string): string => `Run ${command('resume', 'node', ...asWord(node))}.`;

export const CHECK_TRANSACTIONS =
  'Check that the server has disk and memory, and that the client in `dataSource` or `handlerTransactions` reaches the primary ' +
  'and can run a transaction. With Prisma Accelerate, give `fromPrisma` a `timeout`.';
