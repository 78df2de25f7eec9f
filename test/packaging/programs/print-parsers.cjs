/** Preloaded into the command line. At the end, it prints the packages of the databases that the process has loaded. */
process.on('exit', () => {
  const names = Object.keys(require.cache).flatMap(
    (file) => /.*node_modules[\\/]((?:pg|mongodb)[^\\/]*)/.exec(file)?.[1] ?? [],
  );
  require('node:fs').writeSync(1, [...new Set(names)].join());
  process.exitCode = 0;
});
