/**
 * Holds the advice that `explain` and `diagnose` share, and builds the shell commands that they and the command line
 * suggest. Users paste these commands into a shell, so every name must be quoted as a single argument.
 * The dashboard turns the commands into buttons, so a new kind of command needs a case in admin/operator/fix-controls.ts.
 */
import { shellWord } from '../../errors/wording.js';

export const PROGRAM = 'npx nestjs-ratchet';

/** Returns a `nestjs-ratchet` command in backticks, with each argument quoted for a POSIX shell. */
export function command(...words: readonly string[]): string {
  return `\`${PROGRAM} ${words.map(shellWord).join(' ')}\``;
}

/**
 * Returns the command-line arguments for passing a name. A name that starts with a dash gets `--` before it, so that it
 * is not parsed as a flag.
 */
export function asPositional(name: string): string[] {
  return name.startsWith('-') ? ['--', name] : [name];
}

/**
 * Returns a command with a name and flags. If the name needs `--` before it, the flags come first, because no flag is
 * parsed after `--`.
 */
export function commandOn(verb: string, name: string, ...flags: string[]): string {
  const words = asPositional(name);
  return words.length > 1 ? command(verb, ...flags, ...words) : command(verb, ...words, ...flags);
}

/** Returns the flags that select a key and a tenant. Each value is attached, so that the dashboard can find it. */
export function keyFlags({ key, tenant }: { readonly key?: string; readonly tenant?: string }): string[] {
  return Object.entries({ tenant, key }).flatMap(([flag, value]) =>
    value === undefined ? [] : `--${flag}=${value}`,
  );
}

export const START_A_WORKER =
  'Start a process of your app with `worker: true` that uses this database and schema.';

export const STOP_AT_SIGNAL =
  'Restart the process to free the slots, and pass `ctx.signal` to everything that the handler awaits.';

export const FREE_AWAITED_JOBS =
  'Start another node, or raise `concurrency`. To prevent this, wait with `ctx.all`, which frees the slot, ' +
  'or give the awaited jobs their own lane with `reserved` slots.';

export const FREE_STUCK_JOB =
  'If the job hangs, restart its process, and give the job a `timeout`. ' +
  'If the job is only slow, call `ctx.progress`, and leave enough time between the runs of a schedule.';

export const freeStuckJob = (job: { readonly jobId: string; readonly status?: string }): string =>
  (job.status ?? 'running') === 'running'
    ? FREE_STUCK_JOB
    : `Run ${command('explain', job.jobId)} to see what the job waits for. Let it continue, cancel it, or set the schedule's \`overlap\` to 'allow'.`;

export const AWAIT_RESCUE = "Any live node will recover this node's jobs. Start a node if none is running.";

export const ENLARGE_POOL = "Increase the size of your app's connection pool, or lower `concurrency`.";
export const UNBLOCK_EVENT_LOOP =
  'Move CPU-heavy work to a worker thread, and keep bootstrap hooks short. Restart the process if it does not recover.';

export const undrain = (node: string): string => `Run ${command('resume', 'node', ...asPositional(node))}.`;

export const CHECK_TRANSACTIONS =
  'Check that the database server has enough disk space and memory. Check that the client in `dataSource`, ' +
  '`handlerTransactions` or `mongoStore` reaches the primary and can run a transaction. ' +
  'With Prisma Accelerate, pass a `timeout` to `fromPrisma`.';
