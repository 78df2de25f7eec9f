#!/usr/bin/env node
/** The process around `run`. Node ends a crash with exit code 1, which here means "migrate": so no crash is left to Node. */
import { EXIT, failureOf } from './failure.js';
import { safeLines } from './text.js';

function crash(error: unknown): never {
  process.stderr.write(safeLines(failureOf(error).lines));
  process.exit(EXIT.crash);
}

function interruption(): AbortSignal {
  const stop = new AbortController();
  // Once: a second Ctrl-C ends the process as usual.
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => stop.abort());
  return stop.signal;
}

const out = process.stdout.write.bind(process.stdout);
const err = process.stderr.write.bind(process.stderr);
// What the file of `--config` prints, as dotenv does, must not end up in the JSON.
process.stdout.write = err;
process.on('uncaughtException', crash);
for (const stream of [process.stdout, process.stderr]) {
  stream.on('error', (error: NodeJS.ErrnoException) => {
    // `head` has read enough, which must neither stop an action nor change the exit code.
    if (error.code !== 'EPIPE') crash(error);
  });
}

// Only now: a peer that is not installed is a crash too.
const { run } = await import('./run.js');
const code = await run(process.argv.slice(2), {
  env: process.env,
  out,
  err,
  interruption,
});
// The file of `--config` may have left something open, so the process ends itself, once its pipes have taken everything.
await Promise.all([out, err].map((write) => new Promise((resolve) => write('', resolve))));
process.exit(code);
