#!/usr/bin/env node
/**
 * The executable behind `npx nestjs-ratchet`. It connects `run` to the arguments, output and signals of the process.
 * Every crash must be handled here. Node would exit with code 1, and scripts read that code as "migrations are
 * missing".
 */
import { crashOf, EXIT } from './failure.js';
import { run } from './run.js';
import { safeLines } from './text.js';

function crash(error: unknown): never {
  process.stderr.write(safeLines(crashOf(error).lines));
  process.exit(EXIT.crash);
}

function createInterruptSignal(): AbortSignal {
  const stop = new AbortController();
  // Listen only once, so that a second Ctrl-C ends the process as usual.
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => stop.abort());
  return stop.signal;
}

const out = process.stdout.write.bind(process.stdout);
const err = process.stderr.write.bind(process.stderr);
// Redirect all other output to stderr. The `--config` file may print something, as dotenv does, and that text must not
// end up in the JSON on stdout.
process.stdout.write = err;
process.on('uncaughtException', crash);
for (const stream of [process.stdout, process.stderr]) {
  stream.on('error', (error: NodeJS.ErrnoException) => {
    // EPIPE means that a reader such as `head` has closed the pipe. That must not stop an action or change the exit
    // code.
    if (error.code !== 'EPIPE') crash(error);
  });
}

const code = await run(process.argv.slice(2), {
  env: process.env,
  out,
  err,
  isTty: process.stderr.isTTY,
  interruption: createInterruptSignal,
});
// Flush stdout and stderr, and then exit explicitly. The `--config` file may have left a socket or timer open, which
// would keep the process alive.
await Promise.all([out, err].map((write) => new Promise((resolve) => write('', resolve))));
process.exit(code);
