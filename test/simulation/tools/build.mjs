/** Compiles the library and the simulation for a process without Jest, which runs the seeds faster. */
import { cpSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { compileFolder } from '../../support/compile.mjs';

export const ROOT = fileURLToPath(new URL('../../..', import.meta.url));

/** Returns the compiled copy's folder and its command. The folder is deleted when the process exits. */
export function buildSimulation() {
  mkdirSync(join(ROOT, '.ratchet'), { recursive: true });
  const folder = mkdtempSync(join(ROOT, '.ratchet', 'simulation-build-'));
  process.on('exit', () => rmSync(folder, { recursive: true, force: true }));
  for (const part of ['lib', 'test/simulation', 'test/support'])
    compileFolder(join(ROOT, part), join(folder, part));
  cpSync(join(ROOT, 'test/simulation/saved'), join(folder, 'test/simulation/saved'), { recursive: true });
  return { folder, command: join(folder, 'test/simulation/tools/command.js') };
}
