/**
 * Prints how long a new process takes to import `@nestjs/core`, and then Ratchet. `@nestjs/common` is loaded first and
 * counts for neither. Ratchet's time includes `pg`, if Ratchet loads it.
 */
async function timeImport(specifier) {
  const start = performance.now();
  await import(specifier);
  return performance.now() - start;
}

await import('@nestjs/common');
const nestMs = await timeImport('@nestjs/core');
const importMs = await timeImport(process.argv[2] ?? 'nestjs-ratchet');
console.log(JSON.stringify({ importMs, nestMs }));
