/**
 * Creates Ratchet's schema and enqueues a backlog, with the build that will run the jobs. A process can load only one copy
 * of Ratchet, so this file runs itself in a new process for the baseline.
 */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { BASELINE_PACKAGE } from './baseline.mjs';
import { fillInBatches } from './sql-storage.mjs';

export function prepare(adapter, settings, jobs = 0) {
  if (settings.build !== BASELINE_PACKAGE) return prepareHere(adapter, settings, jobs);
  return promisify(execFile)(process.execPath, [
    import.meta.filename,
    JSON.stringify([adapter, settings, jobs]),
  ]);
}

async function prepareHere(adapter, settings, jobs) {
  const { open } = await import(`./systems/${adapter}.mjs`);
  await fillInBatches(await open(settings), jobs);
}

// The adapter imports this file, so an await here would never end.
if (import.meta.main) void prepareHere(...JSON.parse(process.argv[2]));
