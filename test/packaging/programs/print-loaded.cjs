/** Preloaded into the command line. Instead of the command's output, it prints the packages and the bytes that were loaded. */
const { statSync, writeSync } = require('node:fs');
const { fileURLToPath } = require('node:url');

const files = new Set();
require('node:module').registerHooks({
  load(url, context, nextLoad) {
    if (url.startsWith('file:')) files.add(fileURLToPath(url));
    return nextLoad(url, context);
  },
});
process.stdout.write = process.stderr.write.bind(process.stderr);
process.on('exit', () => {
  const names = [...files].map((file) => /.*node_modules[\\/]([^\\/]+)/.exec(file)?.[1] ?? file);
  const bytes = [...files].reduce((sum, file) => sum + statSync(file).size, 0);
  writeSync(1, JSON.stringify({ packages: [...new Set(names)].join(), bytes }));
  process.exitCode = 0;
});
