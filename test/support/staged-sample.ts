/** Compiles the samples for specs that run them as processes. The specs do not touch the build's `dist` folder. */
import { cpSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { compileFolder } from './compile.mjs';

const ROOT = join(import.meta.dirname, '..', '..');

/** Writes `sample/dist` into `stage`, with the library installed as a package. `stage` must lie inside the repository. */
export function stageSamples(stage: string): void {
  rmSync(stage, { recursive: true, force: true });
  compileFolder(join(ROOT, 'sample'), join(stage, 'sample', 'dist'));
  compileFolder(join(ROOT, 'lib'), join(stage, 'node_modules', 'nestjs-ratchet', 'dist'));
  cpSync(join(ROOT, 'package.json'), join(stage, 'node_modules', 'nestjs-ratchet', 'package.json'));
  writeFileSync(join(stage, 'package.json'), '{ "name": "shop", "type": "module" }');
}
